use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::{ask, on_a_node};

async fn done(worker: &Rc<Worker>, path: &str, body: &Value) -> Value {
    let (status, answer) = ask(worker, "root", "POST", path, &body.to_string()).await;
    assert!(matches!(status, 200 | 204), "{path}: {answer}");
    answer
}

#[test]
fn renewal_uses_stricter_of_token_and_role_max_ttl() {
    on_a_node(async |worker, _| {
        for (own, of_role, seconds) in [("10m", "0", 600), ("0", "20m", 1200), ("10m", "20m", 600), ("1h", "20m", 1200)]
        {
            done(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": of_role })).await;
            let call = json!({ "policies": ["default"], "ttl": "1m", "explicit_max_ttl": own });
            let made = done(worker, "auth/token/create/r", &call).await;
            assert_eq!(made["auth"]["lease_duration"], 60);
            let token = &made["auth"]["client_token"];
            let renewed = done(worker, "auth/token/renew", &json!({ "token": token, "increment": "5h" })).await;
            assert_eq!(renewed["auth"]["lease_duration"], seconds, "{own} {of_role}");
        }
        // The role becomes stricter after the token was issued.
        let made = done(worker, "auth/token/create/r", &json!({ "policies": ["default"], "ttl": "1m" })).await;
        done(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": "5m" })).await;
        let token = json!({ "token": made["auth"]["client_token"], "increment": "5h" });
        assert_eq!(done(worker, "auth/token/renew", &token).await["auth"]["lease_duration"], 300);
    });
}

#[test]
fn role_grants_policies_caller_lacks_except_root() {
    on_a_node(async |worker, _| {
        let policy = r#"path "auth/token/create/*" { capabilities = ["update"] }"#;
        done(worker, "sys/policies/acl/starter", &json!({ "policy": policy })).await;
        done(worker, "auth/token/create", &json!({ "id": "ci", "policies": ["starter"] })).await;
        done(worker, "auth/token/roles/batch", &json!({ "token_type": "batch", "orphan": true, "renewable": false }))
            .await;
        done(worker, "auth/token/roles/any", &json!({ "disallowed_policies": "x", "path_suffix": "wave" })).await;
        for (role, policies, status) in [
            ("any", json!(["app"]), 200),
            ("any", json!(["root"]), 400),
            ("batch", json!(["app"]), 400),
            ("none", json!([]), 400),
        ] {
            let body = json!({ "policies": policies }).to_string();
            let (came, answer) = ask(worker, "ci", "POST", &format!("auth/token/create/{role}"), &body).await;
            assert_eq!(came, status, "{role} {policies}: {answer}");
        }
        let made = ask(worker, "ci", "POST", "auth/token/create/batch", "{}").await.1;
        assert_eq!((&made["auth"]["token_type"], &made["auth"]["orphan"]), (&json!("batch"), &json!(true)));
        assert_eq!(ask(worker, "root", "GET", "auth/token/roles/none", "").await.0, 404);
        assert_eq!(
            ask(worker, "root", "LIST", "auth/token/roles", "").await.1["data"]["keys"],
            json!(["any", "batch"])
        );
    });
}
