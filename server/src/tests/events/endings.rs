//! The last event of a stream.

use super::*;

async fn create(worker: &Rc<Worker>, parent: &str, body: Value) -> (String, String) {
    let (status, created) = send_request(worker, parent, "POST", "auth/token/create", &body.to_string()).await;
    assert_eq!(status, 200, "{created}");
    let text = |name: &str| created["auth"][name].as_str().unwrap().to_owned();
    (text("client_token"), text("accessor"))
}

#[test]
fn revoking_an_ancestor_revokes_service_and_batch_tokens() {
    on_a_node(async |worker, _| {
        let (parent, accessor) = create(worker, "root", json!({})).await;
        let mut clients = vec![Client::open(worker, &parent, "", "").await];
        for kind in ["service", "batch"] {
            let (child, _) = create(worker, &parent, json!({ "type": kind, "policies": ["default"] })).await;
            clients.push(Client::open(worker, &child, "?prefix=keyward%2Bkv2://secret/app/", "").await);
        }
        let mut filtered = Client::open(worker, &parent, "?types=version_created", "").await;
        root(worker, "POST", "auth/token/revoke-accessor", json!({ "accessor": accessor })).await;
        for client in &mut clients {
            assert_eq!(client.rest().await, ["token_revoked"]);
        }
        assert_eq!(filtered.rest().await, NOTHING);
    });
}

#[test]
fn every_end_of_a_login_is_a_revocation() {
    for (role, method, path, body) in [
        ("web", "POST", "identity/entity/id/ENTITY", json!({ "disabled": true })),
        ("web", "DELETE", "identity/entity/id/ENTITY", Value::Null),
        ("web", "PUT", "sys/leases/revoke-prefix/auth/approle", Value::Null),
        ("web", "DELETE", "sys/auth/approle", Value::Null),
        ("batch", "POST", "identity/entity/id/ENTITY", json!({ "disabled": true })),
        ("batch", "DELETE", "sys/auth/approle", Value::Null),
    ] {
        on_a_node(async |worker, _| {
            let (token, entity) = login(worker, role).await;
            let mut client = Client::open(worker, &token, "", "").await;
            root(worker, method, &path.replace("ENTITY", &entity), body).await;
            // A heartbeat would mean that only its timer has noticed the change.
            let last = tokio::time::timeout(std::time::Duration::from_secs(14), client.rest()).await.unwrap();
            assert_eq!(last, ["token_revoked"], "{role} {method} {path}");
        });
    }
}

#[test]
fn expiry_and_stopping_are_no_revocation() {
    on_a_node(async |worker, clock| {
        let (parent, _) = create(worker, "root", json!({ "ttl": "60s" })).await;
        let (child, _) = create(worker, &parent, json!({ "ttl": "1h", "policies": ["default"] })).await;
        let mut expiring = [Client::open(worker, &parent, "", "").await, Client::open(worker, &child, "", "").await];
        let mut staying = Client::open(worker, "root", "", "").await;
        clock.advance(60);
        assert_eq!(keyward_core::identity::token::reaper::reap(worker, 9).await.unwrap(), 2);
        for client in &mut expiring {
            assert_eq!(client.rest().await, NOTHING);
        }
        worker.app.events.stop();
        assert_eq!(staying.rest().await, NOTHING);
    });
}
