//! The size limit of rows.

use std::cell::RefCell;
use std::rc::Rc;

use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::background_audit_context;
use keyward_database::role::Role;
use serde_json::{Value, json};

use crate::testing::{on_a_node, send_request};

fn large_role() -> Value {
    json!({ "db_name": "x".repeat(600 << 10), "member_of": "x".repeat(600 << 10) })
}

async fn post(worker: &Rc<Worker>, path: &str, body: &Value) -> (u16, Value) {
    send_request(worker, "root", "POST", path, &body.to_string()).await
}

#[test]
fn a_role_cannot_grow_beyond_the_limit() {
    on_a_node(async |worker, _| {
        post(worker, "sys/mounts/database", &json!({ "type": "database" })).await;
        assert_eq!(post(worker, "database/roles/web", &json!({ "db_name": "main" })).await.0, 204);
        let (status, body) = post(worker, "database/roles/web", &large_role()).await;
        assert_eq!(status, 400);
        assert!(body.to_string().contains("the limit is 1048576"), "{body}");
    });
}

#[test]
fn a_larger_role_of_an_older_release_stays_readable_and_writable() {
    on_a_node(async |worker, _| {
        post(worker, "sys/mounts/database", &json!({ "type": "database" })).await;
        let mount = worker.tables().unwrap().mounts.get("database/").unwrap().id;
        let audit = RefCell::new(background_audit_context(worker));
        let mut stored = json!(Role::default());
        stored["db_name"] = "x".repeat(2 << 20).into();
        worker.write(&audit, |draft| Folder::new("roles").put(draft, mount, "web", &stored)).await.unwrap();
        assert_eq!(send_request(worker, "root", "GET", "database/roles/web", "").await.0, 200);
        assert_eq!(post(worker, "database/roles/web", &json!({ "max_ttl": 60 })).await.0, 204);
    });
}
