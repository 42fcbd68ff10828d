use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use keyward_core::pipeline::registry::Registry;
use keyward_core::request::Head;
use keyward_core::runtime::worker::Worker;
use keyward_http::forward::RequestLine;
use keyward_http::routes::dispatch;
use keyward_model::Id;
use serde_json::{Value, json};

use crate::testing::{on_a_node, on_a_node_with, records, send_request};

/// Sends a request to `/api/secrets` and returns the status and body.
async fn call(worker: &Rc<Worker>, token: &str, method: &str, target: &str, body: Value) -> (u16, Value) {
    let line = RequestLine { method: method.parse().unwrap(), uri: format!("/api/secrets{target}").parse().unwrap() };
    let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    headers.insert("x-vault-token", token.parse().unwrap());
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let (id, now) = (Id::random(worker.app.barrier.entropy()), worker.app.barrier.now());
    let head = Head::routed(&line.method, &line.uri).unwrap();
    let request = head.with_body(id, now, headers, body, IpAddr::V4(Ipv4Addr::LOCALHOST)).unwrap();
    let router = Registry::of(&worker.app).router(line.uri.path()).unwrap();
    let response = dispatch(worker, router, &line, &request).await;
    let status = response.status().as_u16();
    let body = response.body().whole().unwrap_or_default();
    (status, serde_json::from_slice(body).unwrap_or_default())
}

const URI: &str = "keyward+kv2://secret/app/my%20db";

#[test]
fn full_secret_lifecycle_by_uri() {
    on_a_node(async |worker, _| {
        let name = URI.replace('%', "%25");
        let (key, copy) = (format!("{URI}#b"), "keyward+kv2://secret/copy");
        for (method, target, body, status, expected) in [
            ("POST", "", json!({ "uri": URI, "value": { "a": "1" } }), 200, json!({ "uri": URI, "version": 1 })),
            ("POST", "/", json!({ "uri": key, "value": "2" }), 200, json!({ "uri": key, "version": 2 })),
            ("POST", "/", json!({ "uri": key, "value": "2" }), 200, json!({ "unchanged": true, "version": 2 })),
            (
                "GET",
                &format!("/value?uri={name}"),
                json!(null),
                200,
                json!({ "uri": URI, "data": { "a": "1", "b": "2" } }),
            ),
            (
                "GET",
                &format!("/value?uri={name}%23a&version=1"),
                json!(null),
                200,
                json!({ "version": 1, "data": { "a": "1" } }),
            ),
            ("GET", &format!("/keys?uri={name}"), json!(null), 200, json!({ "version": 2, "keys": ["a", "b"] })),
            ("GET", &format!("/metadata?uri={name}"), json!(null), 200, json!({ "current_version": 2, "labels": {} })),
            (
                "POST",
                "/metadata/owner",
                json!({ "uri": URI, "owner": "payments" }),
                200,
                json!({ "ownerTeam": "payments" }),
            ),
            ("POST", "/copy", json!({ "from": URI, "to": copy }), 200, json!({ "to": copy, "version": 1 })),
            (
                "POST",
                "/copy",
                json!({ "from": format!("{copy}3"), "to": copy }),
                404,
                json!({ "code": "SECRET_NOT_FOUND" }),
            ),
            ("POST", "/move", json!({ "from": copy, "to": format!("{copy}2") }), 200, json!({ "version": 1 })),
            ("POST", "/bulk", json!({ "operations": [{ "op": "read_metadata", "uri": URI }] }), 200, json!({})),
            ("DELETE", &format!("?uri={name}"), json!(null), 204, json!(null)),
            ("GET", &format!("/value?uri={name}"), json!(null), 410, json!({ "code": "SECRET_VERSION_DELETED" })),
            ("POST", "/undelete", json!({ "uri": URI, "versions": [2] }), 204, json!(null)),
            (
                "POST",
                "/destroy-versions",
                json!({ "uri": URI, "versions": [1] }),
                409,
                json!({ "code": "NEEDS_FORCE" }),
            ),
            (
                "POST",
                "/destroy-versions",
                json!({ "uri": URI, "versions": [1], "force": ["mistake"] }),
                204,
                json!(null),
            ),
            ("GET", &format!("/metadata/detail?uri={name}"), json!(null), 200, json!({ "uri": URI })),
            ("DELETE", &format!("?uri={name}&destroy=true"), json!(null), 409, json!({ "code": "NEEDS_FORCE" })),
            ("DELETE", &format!("?uri={name}&destroy=true&force=erases"), json!(null), 204, json!(null)),
            ("GET", &format!("/metadata?uri={name}"), json!(null), 404, json!({ "code": "SECRET_NOT_FOUND" })),
        ] {
            let (was, response) = call(worker, "root", method, target, body).await;
            assert_eq!(was, status, "{method} {target}: {response}");
            for (name, value) in expected.as_object().into_iter().flatten() {
                assert_eq!(&response[name], value, "{method} {target}: {response}");
            }
        }
    });
}

#[test]
fn invalid_request_returns_a_problem_and_is_audited() {
    on_a_node(async |worker, _| {
        let write = |uri: &str| json!({ "uri": uri, "value": {} });
        let no_value = json!({ "$serde_json::private::Number": "x" });
        for (token, method, target, body, status, code) in [
            ("root", "GET", "/nothing", json!(null), 404, "SECRET_NOT_FOUND"),
            ("root", "PATCH", "/value", json!(null), 405, "METHOD_NOT_ALLOWED"),
            ("root", "GET", "/value", json!(null), 400, "INVALID_FIELD"),
            ("root", "GET", "/value?uri=a&uri=b", json!(null), 400, "AMBIGUOUS_QUERY"),
            ("root", "GET", "/value?uri=a&x=b", json!(null), 400, "UNKNOWN_FIELD"),
            ("root", "DELETE", "?uri=keyward%2Bkv2://secret/a&destroy=yes", json!(null), 400, "INVALID_FIELD"),
            ("root", "POST", "", json!({ "uri": URI, "value": {}, "x": 1 }), 400, "UNKNOWN_FIELD"),
            ("root", "POST", "", json!({ "uri": URI, "value": 7 }), 400, "INVALID_FIELD"),
            ("root", "POST", "", json!({ "uri": URI, "value": no_value }), 400, "INVALID_FIELD"),
            ("root", "POST", "/bulk", json!({ "operations": [no_value] }), 400, "INVALID_FIELD"),
            ("root", "POST", "/rotate", json!({ "uri": URI, "value": null }), 400, "INVALID_FIELD"),
            ("root", "POST", "/rotate", json!({ "uri": URI, "value": 1.5 }), 400, "INVALID_FIELD"),
            ("root", "POST", "", write("secret/a"), 400, "MALFORMED_URI"),
            ("root", "POST", "", write("openbao+kv2://secret/a"), 403, "TENANT_MOUNT_MISMATCH"),
            ("root", "POST", "", write("keyward+kv2://nowhere/a"), 403, "TENANT_MOUNT_MISMATCH"),
            ("wrong", "POST", "", write(URI), 401, "INVALID_TOKEN"),
            ("root", "POST", "", json!({ "uri": URI, "value": {}, "expected_version": 7 }), 409, "CAS_MISMATCH"),
        ] {
            let before = records(worker).len();
            let (was, response) = call(worker, token, method, target, body).await;
            assert_eq!((was, &response["code"]), (status, &json!(code)), "{method} {target}: {response}");
            assert!(response["request_id"].is_string() && records(worker).len() == before + 1, "{method} {target}");
        }
        let made = send_request(worker, "root", "POST", "auth/token/create", r#"{"policies":["default"]}"#).await.1;
        let token = made["auth"]["client_token"].as_str().unwrap();
        let (status, response) = call(worker, token, "POST", "", write(URI)).await;
        assert_eq!((status, &response["code"]), (403, &json!("ACCESS_DENIED")), "{response}");
    });
}

#[test]
fn an_invalid_token_does_not_learn_whether_a_mount_exists() {
    on_a_node(async |worker, _| {
        for mount in ["secret", "missing"] {
            let target = format!("/metadata?uri=keyward+kv2://{mount}/a");
            let (status, problem) = call(worker, "invalid", "GET", &target, json!(null)).await;
            assert_eq!((status, &problem["code"]), (401, &json!("INVALID_TOKEN")), "{mount}");
        }
    });
}

#[test]
fn a_uri_does_not_reach_a_mount_without_versions() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/flat", r#"{"type":"kv"}"#).await.0, 204);
        let (_, problem) =
            call(worker, "root", "POST", "", json!({ "uri": "keyward+kv2://flat/a", "value": "1" })).await;
        assert_eq!(problem["code"], "TENANT_MOUNT_MISMATCH");
    });
}

#[test]
fn bulk_copy_and_move_take_a_purpose() {
    on_a_node(async |worker, _| {
        let [a, b, c] = ["a", "b", "c"].map(|path| format!("keyward+kv2://secret/{path}"));
        let set = json!({ "op": "set", "uri": a, "value": "1", "expected_version": 0 });
        for (target, mut body) in [
            ("/bulk", json!({ "operations": [set] })),
            ("/copy", json!({ "from": a, "to": b })),
            ("/move", json!({ "from": a, "to": c })),
        ] {
            body["purpose"] = json!("tidy-up");
            assert_eq!(call(worker, "root", "POST", target, body).await.0, 200, "{target}");
            assert_eq!(records(worker).pop().unwrap()["purpose_of_use"], "tidy-up", "{target}");
        }
    });
}

#[test]
fn only_a_development_server_writes_yaml_and_shows_its_audit() {
    const BEFORE: &str = "# ours\napp:\n  user: ann # admin\n";
    for development in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("s.yaml");
        std::fs::write(&file, BEFORE).unwrap();
        let set = |config: &mut keyward_node::config::Config| {
            config.enforcement.yaml_vault_path = Some(dir.path().to_owned());
        };
        on_a_node_with(set, async |worker, _| {
            worker.app.set_development(development);
            let post =
                async |path: &str, body: Value| send_request(worker, "root", "POST", path, &body.to_string()).await;
            let api = async |method: &str, target: &str, body| call(worker, "root", method, target, body).await;
            let write = async |uri: &str, value| {
                api("POST", "", json!({ "uri": format!("yaml://dev/{uri}"), "value": value })).await.0
            };
            let text = || std::fs::read_to_string(&file).unwrap();
            assert_eq!(post("sys/mounts/dev", json!({ "type": "yaml", "store": { "path": "s.yaml" } })).await.0, 204);
            assert_eq!((write("app#user", json!("x")).await, text().as_str()), (501, BEFORE));
            let made_writable = post("sys/mounts/dev/store", json!({ "writable": true })).await.0;
            if !development {
                assert_eq!(made_writable, 400);
                assert_eq!(
                    api("DELETE", "?uri=yaml://dev/app%23user", Value::Null).await.1["code"],
                    "ILLEGAL_FRAGMENT"
                );
                assert_eq!(
                    (api("GET", "/audit", Value::Null).await.0, api("POST", "/audit", Value::Null).await.0),
                    (404, 404)
                );
                assert_eq!(send_request(worker, "root", "GET", "audit/records", "").await.0, 404);
                return;
            }
            assert_eq!((write("app#user", json!("hunter2")).await, write("new#k", json!("1")).await), (200, 200));
            assert_eq!((write("app#port", json!(1)).await, write("app", json!({})).await), (400, 409));
            assert_eq!(api("POST", "", json!({ "uri": "yaml://dev/app", "value": {}, "force": true })).await.0, 400);
            assert_eq!(post("dev/data/app", json!({ "data": { "a": "b" }, "options": { "cas": 0 } })).await.0, 400);
            let set_key = async |key: &str| {
                let operation = json!({ "op": "set", "uri": format!("yaml://dev/new#{key}"), "value": "v", "expected_version": null });
                post("bulk", json!({ "operations": [operation] })).await
            };
            tokio::join!(set_key("a"), set_key("b"));
            assert_eq!(api("DELETE", "?uri=yaml://dev/new%23k", Value::Null).await.0, 204);
            assert_eq!(api("GET", "?uri=yaml://dev/new", Value::Null).await.1["data"], json!({ "a": "v", "b": "v" }));
            assert_eq!(api("DELETE", "?uri=yaml://dev/new", Value::Null).await.0, 409);
            assert_eq!(api("DELETE", "?uri=yaml://dev/new&force=erases", Value::Null).await.0, 204);

            let (status, audit) = api("GET", "/audit?limit=2", Value::Null).await;
            let shown = audit["records"].as_array().unwrap().iter();
            let shown: Vec<_> =
                shown.map(|record| json!([record["action"], record["outcome"], record["provider"]])).collect();
            assert_eq!(
                (status, json!(shown)),
                (200, json!([["delete", "success", "yaml"], ["delete", "intent", "yaml"]]))
            );
            assert!(!api("GET", "/audit", Value::Null).await.1.to_string().contains("hunter2"));
            assert_eq!(api("GET", "/audit?limit=1001", Value::Null).await.0, 400);

            // The file would keep neither earlier versions nor labels.
            for path in ["versions", "versions", "labels"] {
                post(&format!("secret/data/{path}"), json!({ "data": { "k": "v" } })).await;
            }
            post("secret/metadata/labels", json!({ "custom_metadata": { "a": "b" } })).await;
            for path in ["versions", "labels"] {
                let from = format!("keyward+kv2://secret/{path}");
                let operation = json!({ "op": "move", "from": from, "to": "yaml://dev/moved" });
                let response = post("bulk", json!({ "operations": [operation] })).await.1;
                assert!(response.to_string().contains("keeps no versions"), "{response}");
            }

            let token =
                post("auth/token/create", json!({ "policies": ["default"] })).await.1["auth"]["client_token"].take();
            for (method, target) in
                [("GET", "/audit"), ("DELETE", "?uri=yaml://dev/app"), ("DELETE", "?uri=yaml://dev/app%23user")]
            {
                assert_eq!(call(worker, token.as_str().unwrap(), method, target, Value::Null).await.0, 403, "{target}");
            }
            assert_eq!(text(), BEFORE.replace("ann", "hunter2"));
        });
    }
}
