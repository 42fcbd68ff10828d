//! Versions that become unreadable as a side effect of another change.

use super::*;

#[test]
fn pruned_versions_are_reported_as_destroyed() {
    on_a_node(async |worker, _| {
        let limit = async |versions: u64| {
            root(worker, "POST", "secret/metadata/app/db", json!({ "max_versions": versions })).await;
        };
        let write = async || root(worker, "POST", "secret/data/app/db", json!({ "data": {} })).await;
        limit(3).await;
        for _ in 0..3 {
            write().await;
        }
        let start = worker.app.events.now().to_string();
        write().await;
        write().await;
        limit(1).await;
        write().await;
        // The events do not depend on the present state of the secret.
        let mut client = Client::open(worker, "root", "", &start).await;
        let events = client.events().await;
        let expected = [
            "version_destroyed app/db 1",
            "version_created app/db 4",
            "version_destroyed app/db 2",
            "version_created app/db 5",
            "version_destroyed app/db",
            "version_created app/db 6",
        ];
        assert_eq!(events.iter().map(|(_, event)| summary(event)).collect::<Vec<_>>(), expected);

        let mut interrupted = Client::open(worker, "root", "", &events[4].0).await;
        assert_eq!(interrupted.so_far(worker).await, expected[4..]);
    });
}

#[test]
fn a_promotion_reports_the_version_that_it_disables() {
    on_a_node(async |worker, _| {
        let secret = native_secret(worker).await;
        root(worker, "POST", &format!("{secret}/versions"), json!({ "value": "b", "status": "PENDING" })).await;
        let mut client = Client::open(worker, "root", "", "").await;
        let promotion = json!({ "version": 2, "expectedPreviousVersion": 1, "demote": "disable" });
        root(worker, "POST", &format!("{secret}/aliases/current"), promotion).await;
        assert_eq!(client.so_far(worker).await, ["alias_moved app/db 2", "version_disabled app/db 1"]);
    });
}

#[test]
fn the_largest_bulk_request_names_every_secret() {
    on_a_node(async |worker, _| {
        let uri = |folder: &str, number: usize| format!("keyward+kv2://secret/app/{folder}/{number}");
        let bulk = async |operations: Vec<Value>| {
            root(worker, "POST", "bulk", json!({ "atomic": true, "operations": operations })).await;
        };
        let set = |number| json!({ "op": "set", "uri": uri("old", number), "value": "b", "expected_version": 0 });
        bulk((0..200).map(set).collect()).await;
        let mut client = Client::open(worker, &token(worker, "app", READER).await, "", "").await;
        bulk((0..200).map(|it| json!({ "op": "move", "from": uri("old", it), "to": uri("new", it) })).collect()).await;
        let seen = client.so_far(worker).await;
        assert_eq!(seen.len(), 400);
        for number in 0..200 {
            for start in [format!("secret_deleted app/old/{number}"), format!("version_created app/new/{number}")] {
                assert!(seen.iter().any(|event| format!("{event} ").starts_with(&format!("{start} "))), "{start}");
            }
        }
    });
}

#[test]
fn a_change_without_its_path_is_a_resync() {
    on_a_node(async |worker, _| {
        let mut client = Client::open(worker, &token(worker, "app", READER).await, "", "").await;
        let mut audit = keyward_core::audit::record::AuditContext::for_server(&worker.app.barrier);
        audit.set(keyward_model::event::EventKind::SecretDeleted, "delete", "kv2");
        audit.resource_ref = Some("rr1.1.x".to_owned());
        let many_rows = |draft: &mut keyward_state::Draft<'_>| {
            (0..1025).try_for_each(|_| keyward_core::runtime::events::mark_secret_path(draft, Id::ZERO, "a"))
        };
        worker.write(&audit.into(), many_rows).await.unwrap();
        assert_eq!(client.so_far(worker).await, ["resync"]);
    });
}
