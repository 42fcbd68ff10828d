use serde_json::json;

use crate::testing::{on_a_node, send_request};

#[test]
fn a_revocation_holds_after_a_clock_that_was_ahead_is_set_back() {
    on_a_node(async |worker, clock| {
        let call = async |verb, path: &str, body: &str| send_request(worker, "root", verb, path, body).await;
        let mut tokens = Vec::new();
        for role in ["token", "accessor", "lease", "prefix", "kept"] {
            assert_eq!(call("POST", &format!("auth/token/roles/{role}"), "{}").await.0, 204);
            let body = r#"{"ttl":"30m","policies":["default"]}"#;
            tokens.push(call("POST", &format!("auth/token/create/{role}"), body).await.1["auth"].take());
        }
        let folder = "auth/token/create/lease";
        let list = async || call("GET", &format!("sys/leases/lookup/{folder}/?list=true"), "").await;
        let lease = json!({ "lease_id": format!("{folder}/{}", list().await.1["data"]["keys"][0].as_str().unwrap()) });

        clock.advance(3600);
        assert_eq!(list().await.0, 404);
        assert_eq!(call("POST", "sys/leases/lookup", &lease.to_string()).await.0, 400);
        for (path, body, status) in [
            ("auth/token/revoke", json!({ "token": tokens[0]["client_token"] }), 204),
            ("auth/token/revoke-accessor", json!({ "accessor": tokens[1]["accessor"] }), 200),
            ("sys/leases/revoke", lease, 204),
            ("sys/leases/revoke-prefix/auth/token/create/prefix", json!({}), 204),
        ] {
            assert_eq!(call("POST", path, &body.to_string()).await.0, status, "{path}");
        }

        clock.advance(-3600);
        let is_valid =
            |token: &serde_json::Value| worker.session(token["client_token"].as_str().unwrap()).unwrap().is_some();
        assert_eq!(tokens.iter().map(is_valid).collect::<Vec<_>>(), [false, false, false, false, true]);
    });
}

#[test]
fn the_lease_of_a_login_names_its_holder_to_those_who_may_see_names() {
    on_a_node(async |worker, _| {
        let post = async |token: &str, path: &str, body: serde_json::Value| {
            let (status, response) = send_request(worker, token, "POST", path, &body.to_string()).await;
            assert!(status < 300, "{path}: {response}");
            response
        };
        let added = post("root", "sys/machines", json!({ "name": "web", "address": "https://keyward.example" })).await;
        let login = json!({ "role_id": added["data"]["role_id"], "secret_id": added["data"]["secret_id"] });
        post("root", "auth/approle/login", login).await;
        let listed = send_request(worker, "root", "GET", "sys/leases/lookup/auth/approle/login/?list=true", "").await.1;
        let lease =
            json!({ "lease_id": format!("auth/approle/login/{}", listed["data"]["keys"][0].as_str().unwrap()) });
        assert_eq!(post("root", "sys/leases/lookup", lease.clone()).await["data"]["holder"], "web");

        let policy = json!({ "policy": r#"path "sys/leases/lookup" { capabilities = ["update"] }"# });
        post("root", "sys/policies/acl/leases", policy).await;
        let created = post("root", "auth/token/create", json!({ "policies": ["leases"] })).await;
        let found = post(created["auth"]["client_token"].as_str().unwrap(), "sys/leases/lookup", lease).await;
        assert_eq!((&found["data"]["path"], found["data"].get("holder")), (&json!("auth/approle/login"), None));
    });
}
