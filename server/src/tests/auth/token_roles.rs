use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::{on_a_node, send_request};

async fn post_ok(worker: &Rc<Worker>, path: &str, body: &Value) -> Value {
    let (status, response) = send_request(worker, "root", "POST", path, &body.to_string()).await;
    assert!(matches!(status, 200 | 204), "{path}: {response}");
    response
}

#[test]
fn renewal_uses_stricter_of_token_and_role_max_ttl() {
    on_a_node(async |worker, _| {
        for (token_max, role_max, seconds) in
            [("10m", "0", 600), ("0", "20m", 1200), ("10m", "20m", 600), ("1h", "20m", 1200)]
        {
            post_ok(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": role_max })).await;
            let params = json!({ "policies": ["default"], "ttl": "1m", "explicit_max_ttl": token_max });
            let created = post_ok(worker, "auth/token/create/r", &params).await;
            assert_eq!(created["auth"]["lease_duration"], 60);
            let token = &created["auth"]["client_token"];
            let renewed = post_ok(worker, "auth/token/renew", &json!({ "token": token, "increment": "5h" })).await;
            assert_eq!(renewed["auth"]["lease_duration"], seconds, "{token_max} {role_max}");
        }
        // The role becomes stricter after the token was issued.
        let created = post_ok(worker, "auth/token/create/r", &json!({ "policies": ["default"], "ttl": "1m" })).await;
        post_ok(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": "5m" })).await;
        let token = json!({ "token": created["auth"]["client_token"], "increment": "5h" });
        assert_eq!(post_ok(worker, "auth/token/renew", &token).await["auth"]["lease_duration"], 300);
    });
}

#[test]
fn role_grants_policies_caller_lacks_except_root() {
    on_a_node(async |worker, _| {
        let policy = r#"path "auth/token/create/*" { capabilities = ["update"] }"#;
        post_ok(worker, "sys/policies/acl/starter", &json!({ "policy": policy })).await;
        post_ok(worker, "auth/token/create", &json!({ "id": "ci", "policies": ["starter"] })).await;
        post_ok(
            worker,
            "auth/token/roles/batch",
            &json!({ "token_type": "batch", "orphan": true, "renewable": false }),
        )
        .await;
        post_ok(worker, "auth/token/roles/any", &json!({ "disallowed_policies": "x", "path_suffix": "wave" })).await;
        for (role, policies, status) in [
            ("any", json!(["app"]), 200),
            ("any", json!(["root"]), 400),
            ("batch", json!(["app"]), 400),
            ("none", json!([]), 400),
        ] {
            let body = json!({ "policies": policies }).to_string();
            let (actual, response) =
                send_request(worker, "ci", "POST", &format!("auth/token/create/{role}"), &body).await;
            assert_eq!(actual, status, "{role} {policies}: {response}");
        }
        let created = send_request(worker, "ci", "POST", "auth/token/create/batch", "{}").await.1;
        assert_eq!((&created["auth"]["token_type"], &created["auth"]["orphan"]), (&json!("batch"), &json!(true)));
        assert_eq!(send_request(worker, "root", "GET", "auth/token/roles/none", "").await.0, 404);
        assert_eq!(
            send_request(worker, "root", "LIST", "auth/token/roles", "").await.1["data"]["keys"],
            json!(["any", "batch"])
        );
    });
}
