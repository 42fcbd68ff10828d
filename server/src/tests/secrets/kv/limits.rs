use std::cell::RefCell;

use keyward_cedar::Sender;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorizer, List};
use keyward_secrets::store::SecretStore;

use super::*;
use crate::testing::{on_a_node, request};

#[test]
fn atomic_batch_stops_at_operation_that_exceeds_size_limit() {
    on_a_node(async |worker, _| {
        let value = "x".repeat(1 << 20);
        write(worker, "large", &[value.as_str(); 3]).await;
        let all = json!({ "all_versions": true });
        let copies: Vec<_> = (0..40).map(|number| copy("large", &format!("copy/{number}"), &all)).collect();
        let body = json!({ "operations": copies, "atomic": true });
        let (status, problem) = call(worker, "root", "POST", "bulk", &body).await;
        assert_eq!(status, 413, "{problem}");
        let fitting = worker.app.barrier.node().command_bytes_max() / (3 << 20);
        assert_eq!(problem["errors"][0]["index"], fitting, "{problem}");
        assert_eq!(metadata(worker, "copy/0").await, Value::Null);
    });
}

#[test]
fn a_long_listing_lets_other_requests_run() {
    on_a_node(async |worker, _| {
        let set =
            |number| json!({ "op": "set", "uri": uri(&format!("{number}/a")), "value": "x", "expected_version": 0 });
        root(worker, "POST", "bulk", &json!({ "operations": (0..200).map(set).collect::<Vec<_>>(), "atomic": true }))
            .await;
        let (tables, audit) = (worker.tables().unwrap(), RefCell::new(AuditContext::for_server(&worker.app.barrier)));
        let (session, req) =
            (worker.session("root").unwrap().unwrap(), request(worker, "root", "GET", "sys/health", ""));
        let authorizer = Authorizer::new(worker, &session, &req, Sender::Unbound, &audit);
        let scan = authorizer.authorize(tables.mounts.get("secret/").unwrap(), "", List::Recursive).unwrap();

        let other = tokio::task::spawn_local(async {});
        assert_eq!(SecretStore::list(&scan).await.unwrap().len(), 200);
        assert!(other.is_finished());
    });
}
