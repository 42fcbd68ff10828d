//! The HTTP binding of the AuthZEN API, and a server that takes its flags from the environment.

use std::process::Command;

use keyward_tests::client::{Client, Response};
use keyward_tests::server::{self, ROOT, Server};
use serde_json::{Value, json};

const EVALUATION: &str = "/access/v1/evaluation";
const JSON: (&str, &str) = ("Content-Type", "application/json");
const QUESTION: &str =
    r#"{"subject":{"type":"user","id":"ann"},"action":{"name":"sing"},"resource":{"type":"song","id":"1"},"new":{}}"#;

fn post(client: &mut Client, target: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let bearer = format!("Bearer {}", client.token());
    let headers = [&[("Authorization", bearer.as_str())], headers].concat();
    client.send("POST", target, &headers, Some(body.as_bytes())).unwrap()
}

#[test]
fn errors_are_plain_text_and_the_request_id_is_repeated() {
    let server = Server::dev();
    let (mut client, id) = (server.client(), ("X-Request-ID", "one of many"));
    let answer = post(&mut client, EVALUATION, &[("Content-Type", "application/json; charset=utf-8"), id], QUESTION);
    assert_eq!((answer.header("content-type"), answer.header("x-request-id")), (Some(JSON.1), Some(id.1)));
    assert_eq!(answer.expect(200).json()["decision"], false);

    let twice = QUESTION.replace("\"new\"", "\"action\"");
    for (headers, body) in [
        (&[id][..], QUESTION),
        (&[id, ("Content-Type", "text/plain")], QUESTION),
        (&[id, JSON], ""),
        (&[id, JSON], "{"),
        (&[id, JSON], "[]"),
        (&[id, JSON], "{}"),
        (&[id, JSON], &twice),
    ] {
        let refusal = post(&mut client, EVALUATION, headers, body).expect(400);
        assert_eq!(refusal.header("content-type"), Some("text/plain; charset=utf-8"), "{body}");
        assert_eq!(refusal.header("x-request-id"), Some(id.1));
    }
    let refusal = post(&mut client, EVALUATION, &[JSON, ("X-Request-ID", &"x".repeat(129))], QUESTION).expect(400);
    assert_eq!(refusal.header("x-request-id"), None);
    let refusal = post(&mut client.with_token("wrong"), EVALUATION, &[JSON], QUESTION).expect(401);
    assert!(refusal.header("www-authenticate").is_some() && refusal.text().starts_with("INVALID_TOKEN"));

    // The API takes no name from mounts.
    client.post("sys/mounts/access", &json!({ "type": "kv" })).expect(204);
    client.post("access/v1/evaluation", &json!({ "a": "b" })).expect(204);
    assert_eq!(client.get("access/v1/evaluation").expect(200).json()["data"]["a"], "b");
}

#[test]
fn the_metadata_leads_to_the_decision_point_of_a_tenant() {
    let server = Server::dev();
    let mut root = server.client();
    let created = root.post("sys/tenants/shop", &json!({})).expect(200).json();
    let mut invited = root.with_token(created["data"]["admin"]["token"].as_str().unwrap());
    let unwrapped = invited.post("sys/wrapping/unwrap", &json!({})).expect(200).json();
    let mut admin = root.with_token(unwrapped["auth"]["client_token"].as_str().unwrap());
    admin
        .post("sys/authz/store/policies/all", &json!({ "policy": "permit (principal, action, resource);" }))
        .expect(204);
    admin.post("sys/authz/store", &json!({ "profile": "generic" })).expect(204);

    let mut metadata = |suffix: &str| -> Value {
        let response = root.send("GET", &format!("/.well-known/authzen-configuration{suffix}"), &[], None).unwrap();
        assert_eq!(response.header("cache-control"), Some("max-age=3600"));
        let document = response.expect(200).json();
        assert_eq!(document["policy_decision_point"], format!("{}{suffix}", server.address));
        document
    };
    assert_eq!(metadata("")["search_action_endpoint"], format!("{}/access/v1/search/action", server.address));
    assert_eq!(metadata("/absent").as_object().unwrap().len(), 7);
    let shop = metadata("/shop")["access_evaluation_endpoint"].as_str().unwrap().replace(&server.address, "");
    for target in [shop.as_str(), EVALUATION] {
        assert_eq!(post(&mut admin, target, &[JSON], QUESTION).expect(200).json()["decision"], true);
    }
    for target in [shop.as_str(), "/absent/access/v1/evaluation"] {
        for headers in [&[JSON][..], &[JSON, ("X-Vault-Namespace", "root")]] {
            let refusal = post(&mut root, target, headers, QUESTION).expect(403);
            assert!(refusal.text().starts_with("TENANT_HEADER_MISMATCH"), "{}", refusal.text());
        }
    }
    post(&mut admin, "/default/access/v1/evaluation", &[JSON], QUESTION).expect(403);
}

#[test]
fn variables_count_only_with_the_flag() {
    let start = |flags: &[&str], environment: &str| {
        let mut command = Command::new(server::binary());
        command.args(["server", "--dev", "--dev-root-token-id", ROOT, "--dev-listen-address", "127.0.0.1:0"]);
        Server::launch(command.args(flags).env("ENVIRONMENT", environment).env("TENANT_ALLOWED_MOUNTS", ""))
    };
    let flag = ["--flags-from-environment"];
    start(&[], "staging").unwrap().client().get("secret/data/a").expect(404);
    assert!(start(&flag, "staging").err().unwrap().contains("ENVIRONMENT must be prod, dev or test"));
    let server = start(&flag, "test").unwrap();
    server.client().get("secret/data/a").expect(403);
    let records = server.client().get("audit/records").expect(200).text();
    assert!(records.contains("SYS_CONFIG") && records.contains(r#""object":"flags""#), "{records}");
}
