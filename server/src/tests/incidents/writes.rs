//! A principal who has written a part of a secret, and read none of it.

use serde_json::{Value, json};

use super::{open_kinds, open_rows, with_alice};
use crate::testing::people::policy;
use crate::testing::{execute_request, request_with};

const DATA: &str = "secret/data/prod/env";
const URI: &str = "keyward+kv2://secret/prod/env";

#[test]
fn a_writer_knows_only_the_values_that_she_gave() {
    let edit = |variables: Value| json!({ "operations": [{ "op": "edit", "uri": URI, "variables": variables }] });
    let whole = json!({ "data": { "password": "pw-7Hq2xP9w", "token": "tk-3Zr8mK1v" } });
    let rotation = json!({ "path": "secret/prod/env", "value": { "token": "tk-9Ld5cX2r" }, "auto_promote": true });

    for (method, path, body, known) in [
        ("POST", "bulk", edit(json!({ "LOG_LEVEL": { "value": "debug" } })), &[][..]),
        ("POST", "bulk", edit(json!({ "token": { "remove": true } })), &[]),
        ("POST", "bulk", edit(json!({ "token": { "generate": {}, "overwrite": true } })), &[]),
        ("POST", "bulk", edit(json!({ "token": { "value": "tk-9Ld5cX2r" } })), &["token"]),
        ("PATCH", DATA, json!({ "data": { "LOG_LEVEL": "debug", "token": null } }), &[]),
        ("PATCH", DATA, json!({ "data": { "token": "tk-9Ld5cX2r" } }), &["token"]),
        ("POST", "rotations", rotation, &["token"]),
        ("POST", DATA, whole.clone(), &["password", "token"]),
    ] {
        with_alice(async |root, alice, _| {
            policy(root.worker, "all", r#"path "*" { capabilities = ["read", "update", "patch"] }"#).await;
            root.post(DATA, whole.clone()).await;
            let headers = [("x-vault-token", alice.token.as_str()), ("content-type", "application/merge-patch+json")];
            let headers = if method == "PATCH" { &headers[..] } else { &headers[..1] };
            let request = request_with(alice.worker, headers, method, path, &body.to_string());
            let (status, response) = execute_request(alice.worker, request).await;
            assert!(status < 300 && !response.to_string().contains("failed"), "{body}: {response}");

            let incident = root.open(json!({ "principal": "alice" })).await;
            let incident = root.status(&incident).await;
            let credentials = json!(open_rows(&incident, "credential")).to_string();
            let named: Vec<_> = ["password", "token"].into_iter().filter(|key| credentials.contains(key)).collect();
            assert_eq!(named, known, "{body}: {incident}");
        });
    }
}

#[test]
fn a_thiefs_removal_of_a_variable_needs_a_review() {
    with_alice(async |root, alice, _| {
        root.post(DATA, json!({ "data": { "password": "pw-7Hq2xP9w", "REQUIRE_TLS": "true" } })).await;
        let removal = json!({ "op": "edit", "uri": URI, "variables": { "REQUIRE_TLS": { "remove": true } } });
        alice.post("bulk", json!({ "operations": [removal] })).await;

        let incident = root.open(json!({ "principal": "alice" })).await;
        let incident = root.status(&incident).await;
        assert_eq!(open_kinds(&incident), "change", "{incident}");
    });
}

#[test]
fn a_password_that_is_read_under_the_name_of_a_setting_is_exposed() {
    with_alice(async |root, alice, _| {
        root.post(DATA, json!({ "data": { "DB_PASSWORD": "Summer-2027y1", "LOG_LEVEL": "info" } })).await;
        let edit =
            |change: Value| json!({ "operations": [{ "op": "edit", "uri": URI, "variables": { "COLOR": change } }] });
        alice.post("bulk", edit(json!({ "copy": { "key": "DB_PASSWORD" } }))).await;
        alice.post("secrets/read", json!({ "uri": format!("{URI}#COLOR") })).await;
        alice.post("bulk", edit(json!({ "remove": true }))).await;

        let incident = root.open(json!({ "principal": "alice" })).await;
        let incident = root.status(&incident).await;
        assert!(json!(open_rows(&incident, "credential")).to_string().contains("DB_PASSWORD"), "{incident}");
    });
}
