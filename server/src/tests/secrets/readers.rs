use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::{execute_request, on_a_node, on_a_node_with, request_with, send_request};

async fn call(worker: &Rc<Worker>, token: &str, method: &str, path: &str, body: &str) -> Value {
    let (status, body) = send_request(worker, token, method, path, body).await;
    assert!(status < 300, "{method} {path}: {status} {body}");
    body
}

/// The readers of a secret as sorted lines: version, subject, reads.
pub(super) async fn readers(worker: &Rc<Worker>, path: &str) -> Vec<String> {
    let body = call(worker, "root", "GET", &format!("sys/readers/{path}"), "").await;
    assert_eq!(body["data"]["incomplete"], false, "{body}");
    let line = |of: &Value| format!("{} {} {}", of["version"], of["subject"].as_str().unwrap(), of["reads"]);
    let mut lines: Vec<_> = body["data"]["readers"].as_array().unwrap().iter().map(line).collect();
    lines.sort();
    lines
}

#[test]
fn every_way_to_a_value_is_counted_once() {
    on_a_node(async |worker, _| {
        const URI: &str = r#"{"uri":"keyward+kv2://secret/prod/db"}"#;
        for _ in 0..2 {
            call(worker, "root", "POST", "secret/data/prod/db", r#"{"data":{"a":"b"}}"#).await;
        }
        call(worker, "root", "GET", "secret/metadata/prod/db", "").await;
        assert_eq!(send_request(worker, "root", "GET", "secret/data/prod/db?version=3", "").await.0, 404);
        assert_eq!(readers(worker, "secret/prod/db").await, [""; 0]);

        call(worker, "root", "GET", "secret/data/prod/db", "").await;
        call(worker, "root", "GET", "secret/data/prod/db?version=1", "").await;
        call(worker, "root", "GET", "secrets/prod/db", "").await;
        call(worker, "root", "POST", "secrets/read", URI).await;
        let wrapped = [("x-vault-token", "root"), ("x-vault-wrap-ttl", "60")];
        assert_eq!(
            execute_request(worker, request_with(worker, &wrapped, "GET", "secret/data/prod/db", "")).await.0,
            200
        );
        let grant = call(worker, "root", "POST", "grants", URI).await;
        let granted = [("x-vault-token", "root"), ("keyward-grant", grant["handle"].as_str().unwrap())];
        assert_eq!(execute_request(worker, request_with(worker, &granted, "POST", "secrets/read", URI)).await.0, 200);
        assert_eq!(readers(worker, "secret/prod/db").await, ["1 token 1", "2 token 5"]);

        call(worker, "root", "DELETE", "secret/metadata/prod/db", "").await;
        assert_eq!(send_request(worker, "root", "GET", "sys/readers/secret/prod/db", "").await.0, 404);
        call(worker, "root", "POST", "secret/data/prod/db", r#"{"data":{"a":"b"}}"#).await;
        assert_eq!(readers(worker, "secret/prod/db").await, [""; 0]);
    });
}

#[test]
fn the_tokens_of_a_role_are_one_subject() {
    on_a_node(async |worker, _| {
        let policy = json!({ "policy": r#"path "secret/data/db" { capabilities = ["read"] }"# }).to_string();
        call(worker, "root", "POST", "secret/data/db", r#"{"data":{"a":"b"}}"#).await;
        call(worker, "root", "PUT", "sys/policies/acl/web", &policy).await;
        call(worker, "root", "POST", "sys/auth/approle", r#"{"type":"approle"}"#).await;
        for kind in ["service", "batch"] {
            let role = json!({ "role_id": "id", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.1/32",
                               "token_policies": "web", "token_type": kind });
            call(worker, "root", "POST", "auth/approle/role/web", &role.to_string()).await;
            let login = call(worker, "", "POST", "auth/approle/login", r#"{"role_id":"id"}"#).await;
            let token = login["auth"]["client_token"].as_str().unwrap();
            call(worker, token, "GET", "secret/data/db", "").await;
            assert_eq!(send_request(worker, token, "GET", "sys/readers/secret/db", "").await.0, 403);
        }
        assert_eq!(readers(worker, "secret/db").await, ["1 approle role web 2"]);
    });
}

#[test]
fn a_node_that_does_not_count_says_so() {
    on_a_node_with(
        |config| config.usage.enabled = false,
        async |worker, _| {
            call(worker, "root", "POST", "secret/data/db", r#"{"data":{"a":"b"}}"#).await;
            call(worker, "root", "GET", "secret/data/db", "").await;
            let found = call(worker, "root", "GET", "sys/readers/secret/db", "").await["data"].take();
            assert_eq!((&found["readers"], &found["incomplete"]), (&json!([]), &json!(true)));
            assert!(found["gaps"][0].as_str().unwrap().contains("`usage.enabled` is false"), "{found}");
        },
    );
}
