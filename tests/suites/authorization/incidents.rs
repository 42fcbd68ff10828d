//! The right to `sys/incidents` shows and changes nothing that the caller's other rights do not.

use keyward_tests::server::Server;
use serde_json::{Value, json};

use crate::http::Request;

const PATH: &str = "secret/prod/zqname";
const METADATA: &str = r#"path "secret/metadata/*" { capabilities = ["read", "list"] }"#;
const ALL: &str = r#"path "secret/*" { capabilities = ["read", "list", "update"] }"#;

/// A request for each endpoint. `id` is that of an incident about a token that has read the secret.
fn calls(id: &str) -> Vec<(String, Value)> {
    let calls = [
        (String::new(), Value::Null),
        (format!("/{id}"), Value::Null),
        ("/plan".to_owned(), json!({ "principal": "reader" })),
        (format!("/{id}/retry"), json!({})),
        (format!("/{id}/confirm"), json!({ "secrets": [PATH], "reason": "a test" })),
        (format!("/{id}/rotate"), json!({ "secrets": [PATH], "overlap": "0" })),
        (format!("/{id}/contain"), json!({})),
        (format!("/{id}/end"), json!({ "items": ["it_0"] })),
        (format!("/{id}/keep"), json!({ "items": ["it_0"] })),
        (format!("/{id}/lift"), json!({})),
        (format!("/{id}/close"), json!({ "force": true, "reason": "a test" })),
        (format!("/{id}"), Value::Null),
        (String::new(), json!({ "principal": "reader" })),
        (String::new(), json!({ "secret": PATH, "generate": true })),
        (String::new(), json!({ "secret": PATH, "disable": true })),
    ];
    calls.into_iter().map(|(below, body)| (format!("sys/incidents{below}"), body)).collect()
}

pub(crate) fn requests(id: &str) -> Vec<Request> {
    calls(id)
        .into_iter()
        .map(|(path, body)| if body.is_null() { Request::get(path) } else { Request::post(path, &body) })
        .collect()
}

#[test]
fn an_incident_has_no_rights_of_its_own() {
    let server = Server::dev();
    let mut root = server.client();
    root.post("secret/data/prod/zqname", &json!({ "data": { "key": "zqvalue" } })).expect(200);
    root.put("sys/policies/acl/reader", &json!({ "policy": ALL })).expect(204);
    root.post("auth/token/roles/reader", &json!({ "allowed_policies": "reader" })).expect(204);
    root.post("sys/incidents", &json!({ "secret": PATH })).expect(200);
    let token = |path: &str, policy: &str| {
        let made = server.client().post(path, &json!({ "policies": [policy] })).expect(200).json();
        server.client().with_token(made["auth"]["client_token"].as_str().unwrap())
    };
    let mut bystander = token("auth/token/create/reader", "reader");
    bystander.get("secret/data/prod/zqname").expect(200);
    for (rights, sees, changes) in [("", false, false), (METADATA, true, false), (ALL, true, true)] {
        let policy = format!("{rights}\npath \"sys/incidents*\" {{ capabilities = [\"read\", \"update\"] }}");
        root.put("sys/policies/acl/caller", &json!({ "policy": policy })).expect(204);
        let (mut caller, stolen) = (token("auth/token/create", "caller"), token("auth/token/create/reader", "reader"));
        let opened = root.post("sys/incidents", &json!({ "principal": stolen.token() })).expect(200).json();
        let (id, mut has_seen) = (opened["data"]["summary"]["id"].as_str().unwrap(), false);
        for (path, body) in calls(id) {
            let response = if body.is_null() { caller.get(&path) } else { caller.post(&path, &body) };
            assert!(response.status < 500 && !response.text().contains("zqvalue"), "{path}: {}", response.text());
            // An error may repeat the path of the request.
            has_seen |= response.status == 200 && response.text().contains("zqname");
        }
        let is_changed = !root.get("secret/data/prod/zqname").text().contains("zqvalue");
        assert_eq!((has_seen, is_changed), (sees, changes), "{rights}");
        assert_eq!(root.get(&format!("sys/incidents/{id}")).json()["data"]["summary"]["blocked"], true);
        bystander.get("auth/token/lookup-self").expect(200);
    }
}
