//! The plainest requests: a pending version, an expiry, a single value, a description.

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_model::Clock as _;
use serde_json::{Value, json};

use super::{Server, new_secret};
use crate::testing::{on_a_node, send_request};

/// 100 seconds after a test node's clock starts.
const SOON: &str = "2023-11-14T22:15:00.000Z";

async fn send(worker: &Rc<Worker>, token: &str, status: u16, request: &str, body: Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (found, response) = send_request(worker, token, method, path, &body).await;
    assert_eq!(found, status, "{request} {body}: {response}");
    response
}

async fn create(worker: &Rc<Worker>, body: Value) -> String {
    format!("secrets/{}", send(worker, "root", 201, "POST secrets", body).await["secretId"].as_str().unwrap())
}

fn transfer(op: &str, from: &str, to: &str) -> Value {
    let uri = |path| format!("keyward+kv2://secret/prod/{path}");
    json!({ "operations": [{ "op": op, "from": uri(from), "to": uri(to) }] })
}

#[test]
fn pending_version_needs_no_expectation_and_a_read_has_path_and_value() {
    on_a_node(async |worker, _| {
        let root = async |status, request: &str, body| send(worker, "root", status, request, body).await;
        let secret = create(worker, new_secret("payments/stripe-api-key")).await;
        let versions = format!("POST {secret}/versions");
        root(201, &versions, json!({ "value": "sk \"1\"", "status": "PENDING" })).await;
        root(400, &versions, json!({ "value": "x", "status": "CURRENT" })).await;
        root(409, &versions, json!({ "value": "x", "status": "PENDING", "expected_version": 7 })).await;
        root(200, &format!("POST {secret}/aliases/current"), json!({ "version": 1, "expectedPreviousVersion": null }))
            .await;

        let get = "GET secrets/prod/payments/stripe-api-key?alias=current";
        let read = root(200, get, Value::Null).await;
        assert_eq!((&read["path"], read.get("expiresAt")), (&json!("payments/stripe-api-key"), Some(&Value::Null)));
        assert_eq!((&read["value"], &read["data"]), (&json!("sk \"1\""), &json!({ "value": "sk \"1\"" })));
        for value in [json!({ "value": "a", "zone": "b" }), json!({ "values": "a" }), json!({})] {
            root(
                201,
                &versions,
                json!({ "value": value, "status": "CURRENT", "expected_version": null, "force": ["drops"] }),
            )
            .await;
            assert_eq!(root(200, get, Value::Null).await.get("value"), None);
        }
    });
}

#[test]
fn expiry_ends_a_version_and_its_copies_on_every_route() {
    on_a_node(async |worker, clock| {
        let root = async |status, request: &str, body| send(worker, "root", status, request, body).await;
        let secret = create(worker, new_secret("a")).await;
        let (versions, version) =
            (format!("POST {secret}/versions"), |at| json!({ "value": "x", "status": "PENDING", "expiresAt": at }));
        for wrong in
            [json!(clock.now().rfc3339()), json!("2030-01-01"), json!("2030-01-01T00:00:00"), json!(1_900_000_000)]
        {
            assert_eq!(root(400, &versions, version(wrong)).await["code"], "INVALID_FIELD");
        }
        assert_eq!(root(201, &versions, version(json!("2023-11-14T23:15:00+01:00"))).await["expiresAt"], SOON);
        for alias in ["blue", "current"] {
            root(
                200,
                &format!("POST {secret}/aliases/{alias}"),
                json!({ "version": 1, "expectedPreviousVersion": null }),
            )
            .await;
        }
        root(204, &format!("DELETE {secret}"), Value::Null).await;
        root(204, &format!("POST {secret}/undelete"), Value::Null).await;
        root(200, "POST bulk", transfer("copy", "a", "b")).await;
        // The same value without the expiry is not an earlier copy.
        root(200, "POST secret/data/prod/lasting", json!({ "data": { "value": "x" } })).await;
        for (to, is_unchanged) in [("b", true), ("lasting", false)] {
            let response = root(200, "POST bulk", transfer("copy", "a", to)).await;
            assert_eq!(response["results"][0]["unchanged"] == true, is_unchanged, "{response}");
        }
        root(200, "POST bulk", transfer("move", "b", "c")).await;
        for path in ["a", "c"] {
            assert_eq!(root(200, &format!("GET secrets/prod/{path}"), Value::Null).await["expiresAt"], SOON);
        }

        assert_eq!(root(404, "GET secret/data/prod/b", Value::Null).await["data"].get("expired"), None);

        clock.advance(100);
        assert_eq!(root(404, "GET secret/data/prod/a", Value::Null).await["data"]["expired"], true);
        root(409, &format!("POST {secret}/undelete"), Value::Null).await;
        root(409, &format!("POST {secret}/versions/1/undelete"), Value::Null).await;
        root(400, "POST secret/undelete/prod/a", json!({ "versions": [1] })).await;
        for target in ["a", "a?version=1", "a?alias=blue", "c"] {
            root(410, &format!("GET secrets/prod/{target}"), Value::Null).await;
            root(404, &format!("GET secret/data/prod/{target}"), Value::Null).await;
        }
        send_request(worker, "root", "POST", "bulk", &transfer("copy", "a", "d").to_string()).await;
        root(404, "GET secret/metadata/prod/d", Value::Null).await;
    });
}

#[test]
fn expiry_is_authorized_as_a_deletion() {
    on_a_node(async |worker, _| {
        let secret = create(worker, new_secret("a")).await;
        let (versions, promote) = (format!("POST {secret}/versions"), format!("POST {secret}/aliases/current"));
        for (on_data, on_delete, pending, current) in [
            (json!(["update"]), "read", 201, 403),
            (json!(["update", "delete"]), "read", 201, 201),
            (json!(["update", "delete"]), "deny", 403, 403),
        ] {
            let paths = json!({ "secret/data/*": { "capabilities": on_data }, "secret/delete/*": { "capabilities": [on_delete] },
                "secret/aliases/*": { "capabilities": ["update"] } });
            send(
                worker,
                "root",
                204,
                "POST sys/policies/acl/p",
                json!({ "policy": json!({ "path": paths }).to_string() }),
            )
            .await;
            let token = send(worker, "root", 200, "POST auth/token/create", json!({ "policies": ["p"] })).await;
            for (status, expected) in [("PENDING", pending), ("CURRENT", current)] {
                let body = json!({ "value": "x", "status": status, "expected_version": null, "expiresAt": SOON });
                send(worker, token["auth"]["client_token"].as_str().unwrap(), expected, &versions, body).await;
            }
            // A promotion is no way around that.
            for (expires, expected) in [(json!(SOON), if current == 201 { 200 } else { 403 }), (Value::Null, 200)] {
                let write = async |body| send(worker, "root", 201, &versions, body).await["version"].take();
                let before = write(json!({ "value": "x", "status": "CURRENT", "expected_version": null })).await;
                let version = write(json!({ "value": "x", "status": "PENDING", "expiresAt": expires })).await;
                let body = json!({ "version": version, "expectedPreviousVersion": before });
                send(worker, token["auth"]["client_token"].as_str().unwrap(), expected, &promote, body).await;
            }
        }
    });
}

#[test]
fn description_is_shown_changed_and_copied() {
    on_a_node(async |worker, _| {
        let root = async |status, request: &str, body| send(worker, "root", status, request, body).await;
        let described = |text: &str| {
            let mut body = new_secret("a");
            body["description"] = json!(text);
            body
        };
        for wrong in ["x".repeat(513), "a\u{1b}b".to_owned()] {
            root(400, "POST secrets", described(&wrong)).await;
        }
        let secret = create(worker, described("Stripe key")).await;
        let (show, change) = (format!("GET {secret}"), format!("PUT {secret}/description"));
        assert_eq!(root(200, &show, Value::Null).await["description"], "Stripe key");
        root(400, &change, json!({})).await;
        root(200, &change, json!({ "description": "für Zahlungen" })).await;
        root(200, "POST secret/data/prod/a", json!({ "data": { "k": "v" } })).await;
        for (op, to) in [("copy", "b"), ("move", "c")] {
            root(200, "POST bulk", transfer(op, "a", to)).await;
            let metadata = root(200, &format!("GET secret/metadata/prod/{to}"), Value::Null).await;
            assert_eq!(metadata["data"]["custom_metadata"]["description"], "für Zahlungen", "{op}");
        }
        root(200, &change, json!({ "description": null })).await;
        let shown = root(200, &show, Value::Null).await;
        assert_eq!((&shown["description"], &shown["rotationStrategy"]), (&Value::Null, &json!("manual")));
    });
}

#[test]
fn expiring_version_is_not_copied_to_a_mount_without_expiries() {
    let server = Server::dev();
    let store = json!({ "address": format!("http://{}", server.address), "mount": "secret", "token": "root" });
    server.expect_status(204, "POST", "sys/mounts/legacy", &json!({ "type": "openbao", "store": store }));
    let secret = server.secret("a");
    let body = json!({ "value": "x", "status": "CURRENT", "expected_version": 0, "expiresAt": "2200-01-01T00:00:00Z" });
    server.expect_status(201, "POST", &format!("{secret}/versions"), &body);
    server.expect_status(204, "POST", "sys/mounts/flat", &json!({ "type": "kv" }));
    let copy = json!({ "op": "copy", "from": "keyward+kv2://secret/prod/a", "to": "keyward+kv2://flat/b" });
    let result = server.root("POST", "bulk", &json!({ "operations": [copy] })).body;
    assert!(result.to_string().contains("PROVIDER_NOT_SUPPORTED"), "{result}");
    server.expect_status(404, "GET", "flat/b", &Value::Null);

    server.version(&secret, "y", "CURRENT");
    for (selector, all_versions, is_copied) in [("?version=1", false, false), ("", true, false), ("", false, true)] {
        let (from, to) = (format!("keyward+kv2://secret/prod/a{selector}"), "openbao+kv2://legacy/b");
        let copy = json!({ "op": "copy", "from": from, "to": to, "all_versions": all_versions });
        let result = server.root("POST", "bulk", &json!({ "operations": [copy] })).body;
        assert_eq!(result.to_string().contains("PROVIDER_NOT_SUPPORTED"), !is_copied, "{result}");
        server.expect_status(if is_copied { 200 } else { 404 }, "GET", "secret/metadata/b", &Value::Null);
    }
}
