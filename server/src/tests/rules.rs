mod explain;
mod owner;
mod resources;
mod review;

use std::rc::Rc;

use http::{HeaderValue, header};
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_model::Id;
use serde_json::{Value, json};

use crate::testing::{on_a_node, records, request};

/// Sends a request with a JSON body.
async fn call(worker: &Rc<Worker>, token: &str, method: &str, path: &str, body: Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut asked = request(worker, token, method, path, &body);
    asked.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let response = pep::enforce(worker, &Rc::new(asked)).await.unwrap();
    (response.status, serde_json::from_slice(&response.body(Id::ZERO)).unwrap_or_default())
}

/// Sends a request as root and asserts the status.
async fn root(worker: &Rc<Worker>, status: u16, method: &str, path: &str, body: Value) -> Value {
    let (got, response) = call(worker, "root", method, path, body).await;
    assert_eq!(got, status, "{method} {path}: {response}");
    response
}

/// Drafts and activates changes.
async fn activate(worker: &Rc<Worker>, changes: Value, force: bool) -> (u16, Value) {
    let draft = root(worker, 201, "POST", "policies/drafts", json!({ "changes": changes })).await;
    let path = format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap());
    call(worker, "root", "POST", &path, json!({ "force": force })).await
}

async fn token(worker: &Rc<Worker>, name: &str, policy: &str) {
    root(worker, 204, "PUT", &format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await;
    let token = json!({ "id": name, "policies": [name], "no_default_policy": true });
    root(worker, 200, "POST", "auth/token/create", token).await;
}

fn deny(id: &str, resource: &str) -> Value {
    let text = json!({ "id": id, "effect": "deny", "principal": "group:policy:app", "actions": ["secrets:read"],
        "resources": [resource] });
    json!({ "name": id, "text": text.to_string() })
}

const APP: &str = "path \"secret/*\" { capabilities = [\"read\", \"list\"] }";

/// A rule whose scheme differs from its mount's would forbid nothing.
#[test]
fn rules_and_mounts_agree_on_the_scheme() {
    on_a_node(async |worker, _| {
        token(worker, "app", APP).await;
        let elsewhere = "openbao+kv2://secret/prod/*";
        let found = json!({ "changes": [deny("no-prod", elsewhere)] });
        let found = root(worker, 200, "POST", "policies/validate", found).await;
        assert_eq!(found["valid"], false);
        let text = "openbao+kv2://secret/ names no secrets: those of secret/ begin with keyward+kv2://secret/";
        assert_eq!(found["errors"][0]["text"], text, "{found}");

        // A permit may precede its mount; a mount with another scheme cannot then take that path.
        let mut permit = deny("no-old", "openbao+kv2://old/*");
        permit["text"] = permit["text"].as_str().unwrap().replace("deny", "allow").into();
        let (status, response) = activate(worker, json!([permit]), false).await;
        assert_eq!(status, 200, "{response}");
        let response = root(worker, 400, "POST", "sys/mounts/old", json!({ "type": "kv-v2" })).await;
        assert!(
            response["errors"][0].as_str().unwrap().starts_with("the rules in `no-old` name secrets of old/"),
            "{response}"
        );
        root(worker, 400, "POST", "sys/remount", json!({ "from": "secret", "to": "old" })).await;
        root(worker, 204, "POST", "sys/mounts/new", json!({ "type": "kv-v2" })).await;
    });
}

#[test]
fn rule_is_validated_drafted_activated_and_rolled_back() {
    on_a_node(async |worker, _| {
        root(worker, 200, "POST", "secret/data/prod/db", json!({ "data": { "x": "1" } })).await;
        token(worker, "app", APP).await;
        let changes = json!([deny("no-prod", "prod/*")]);

        let found = root(worker, 200, "POST", "policies/validate", json!({ "changes": changes })).await;
        assert_eq!((&found["valid"], &found["base_version"]), (&json!(true), &json!("pv_0")), "{found}");
        assert_eq!(found["readings"], json!([{ "given": "prod/*", "read_as": "keyward+kv2://secret/prod/*" }]));
        assert_eq!((&found["errors"], &found["loses_own"]), (&json!([]), &json!(false)));

        let draft =
            root(worker, 201, "POST", "policies/drafts", json!({ "changes": changes, "base_version": "pv_0" })).await;
        let path = format!("policies/drafts/{}", draft["id"].as_str().unwrap());
        let stored = root(worker, 200, "GET", &path, Value::Null).await;
        assert_eq!(stored["changes"][0]["language"], "json");
        let again = json!({ "changes": stored["changes"] });
        assert_eq!(
            root(worker, 200, "POST", "policies/validate", again).await["valid"],
            true,
            "a draft's changes are in the request format"
        );
        assert_eq!(
            call(worker, "app", "GET", "secret/data/prod/db", Value::Null).await.0,
            200,
            "a draft has no effect"
        );
        assert_eq!(
            root(worker, 200, "POST", &format!("{path}/activate"), json!({})).await,
            json!({ "version": "pv_1" })
        );
        root(worker, 404, "POST", &format!("{path}/activate"), json!({})).await;
        for (path, status) in [("secret/data/prod/db", 403), ("secrets/prod/db", 403), ("secret/metadata/prod/db", 200)]
        {
            assert_eq!(call(worker, "app", "GET", path, Value::Null).await.0, status, "{path}");
        }
        assert_eq!(root(worker, 200, "GET", "secret/data/prod/db", Value::Null).await["data"]["data"]["x"], "1");

        let active = root(worker, 200, "GET", "policies/active", Value::Null).await;
        let document = json!({ "name": "no-prod", "language": "json", "policies": ["no-prod#0"], "since": "pv_1" });
        assert_eq!(active, json!({ "version": "pv_1", "documents": [document] }));
        let text = root(worker, 200, "GET", "policies/documents/no-prod", Value::Null).await;
        assert_eq!((&text["text"], &text["version"]), (&changes[0]["text"], &json!("pv_1")));

        let back = json!({ "reason": "too wide" });
        assert_eq!(root(worker, 200, "POST", "policies/rollback", back).await, json!({ "version": "pv_2" }));
        assert_eq!(call(worker, "app", "GET", "secret/data/prod/db", Value::Null).await.0, 200);
        assert_eq!(root(worker, 200, "POST", "policies/rollback", json!({ "to": "pv_1" })).await["version"], "pv_3");
        assert_eq!(call(worker, "app", "GET", "secret/data/prod/db", Value::Null).await.0, 403);
        let versions = root(worker, 200, "GET", "policies/versions", Value::Null).await;
        let names: Vec<_> = versions["versions"].as_array().unwrap().iter().map(|one| &one["version"]).collect();
        assert_eq!(names, ["pv_3", "pv_2", "pv_1"]);
        assert_eq!(
            (&versions["versions"][1]["reason"], &versions["versions"][1]["from"]),
            (&json!("too wide"), &json!("pv_0"))
        );
        let second = root(worker, 200, "GET", "policies/versions/pv_2", Value::Null).await;
        assert_eq!(
            (&second["changes"][0]["before"]["text"], &second["changes"][0]["after"]),
            (&changes[0]["text"], &Value::Null)
        );

        let response = records(worker);
        let of = |event: &str| response.iter().find(|record| record["event"] == event).cloned().unwrap();
        let (drafted, activated, back) = (of("POLICY_DRAFTED"), of("POLICY_ACTIVATED"), of("POLICY_ROLLED_BACK"));
        let hash = &activated["change"]["after_sha256"];
        assert!(hash.is_string() && activated["change"]["before_sha256"].is_null(), "{activated}");
        assert_eq!((&drafted["change"]["after_sha256"], &back["change"]["before_sha256"]), (hash, hash));
    });
}

#[test]
fn invalid_change_reports_position_and_changes_nothing() {
    on_a_node(async |worker, _| {
        token(worker, "app", APP).await;
        let broken = json!([{ "name": "a", "text": "@id(\"a\")\nforbid (principal, action);" }, { "name": "b", "remove": true }]);
        let found = root(worker, 200, "POST", "policies/validate", json!({ "changes": broken })).await;
        assert_eq!(
            (&found["valid"], &found["errors"][0]["name"], &found["errors"][0]["line"]),
            (&json!(false), &json!("a"), &json!(2)),
            "{found}"
        );
        assert_eq!(found["errors"][1], json!({ "name": "b", "text": "there is no such document" }));
        let twice = json!([deny("one", "a/*"), { "name": "two", "text": deny("one", "b/*")["text"] }]);
        let found = root(worker, 200, "POST", "policies/validate", json!({ "changes": twice })).await;
        assert_eq!(found["errors"][0]["name"], "two", "{found}");

        for (status, code, method, path, body) in [
            (422, "POLICY_INVALID", "POST", "drafts", json!({ "changes": broken })),
            (
                409,
                "POLICY_VERSION_CONFLICT",
                "POST",
                "drafts",
                json!({ "changes": [deny("a", "b/*")], "base_version": "pv_7" }),
            ),
            (400, "INVALID_FIELD", "POST", "drafts", json!({ "changes": [] })),
            (400, "INVALID_FIELD", "POST", "drafts", json!({ "changes": [{ "name": "A B", "text": "" }] })),
            (400, "INVALID_FIELD", "POST", "drafts", json!({ "changes": [{ "name": "a", "text": "", "x": 1 }] })),
            (400, "INVALID_FIELD", "POST", "drafts", json!({ "changes": [{ "name": "a" }] })),
            (400, "UNKNOWN_FIELD", "POST", "drafts", json!({ "change": [] })),
            (400, "INVALID_FIELD", "POST", "rollback", json!({ "to": "1" })),
            (404, "POLICY_NOT_FOUND", "POST", "rollback", json!({})),
            (404, "POLICY_NOT_FOUND", "GET", "documents/a", Value::Null),
            (404, "POLICY_NOT_FOUND", "GET", "versions/pv_1", Value::Null),
            (404, "POLICY_NOT_FOUND", "GET", "drafts/pd_x", Value::Null),
            (404, "POLICY_NOT_FOUND", "POST", "drafts/pd_x/withdraw", Value::Null),
        ] {
            let response = root(worker, status, method, &format!("policies/{path}"), body).await;
            assert_eq!(response["code"], code, "{method} {path}: {response}");
        }
        assert_eq!(root(worker, 200, "GET", "policies/active", Value::Null).await["version"], "pv_0");
    });
}

#[test]
fn acl_policies_control_access_to_rules() {
    on_a_node(async |worker, _| {
        let on = |words: &str| format!("path \"sys/authz/policies\" {{ capabilities = [{words}] }}");
        token(worker, "app", APP).await;
        token(worker, "looks", &on("\"read\"")).await;
        token(worker, "half", &on("\"read\", \"update\"")).await;
        token(worker, "writes", &on("\"read\", \"update\", \"sudo\"")).await;
        let body = json!({ "changes": [deny("a", "a/*")] });
        for (token, read, check, write) in [
            ("app", 403, 403, 403),
            ("looks", 200, 200, 403),
            ("half", 200, 200, 403),
            ("writes", 200, 200, 201),
            ("", 401, 401, 401),
        ] {
            for path in ["active", "drafts", "versions"] {
                let got = call(worker, token, "GET", &format!("policies/{path}"), Value::Null).await;
                assert_eq!(got.0, read, "{token} {path}: {}", got.1);
            }
            assert_eq!(call(worker, token, "POST", "policies/validate", body.clone()).await.0, check, "{token}");
            assert_eq!(call(worker, token, "POST", "policies/drafts", body.clone()).await.0, write, "{token}");
        }
    });
}

#[test]
fn lockout_rule_needs_force_and_can_be_rolled_back() {
    on_a_node(async |worker, _| {
        root(worker, 200, "POST", "secret/data/a/b", json!({ "data": { "x": "1" } })).await;
        let all = json!([{ "name": "oops", "text": "@id(\"oops\") forbid (principal, action, resource);" }]);
        let found = root(worker, 200, "POST", "policies/validate", json!({ "changes": all })).await;
        assert_eq!(found["loses_own"], true, "{found}");
        let lost = json!({ "subject": "self", "action": "read", "resource": "keyward+kv2://secret/", "why": "oops" });
        assert!(found["effects"]["loses"].as_array().unwrap().contains(&lost), "{found}");
        let (status, response) = activate(worker, all.clone(), false).await;
        assert_eq!((status, &response["code"]), (409, &json!("POLICY_NEEDS_FORCE")));
        assert_eq!(response["findings"][0]["kind"], "locks-out", "{response}");
        assert_eq!(activate(worker, all, true).await.0, 200);
        root(worker, 403, "GET", "secret/data/a/b", Value::Null).await;
        root(worker, 403, "LIST", "secret/metadata/a", Value::Null).await;
        root(worker, 200, "POST", "policies/rollback", json!({})).await;
        root(worker, 200, "GET", "secret/data/a/b", Value::Null).await;
    });
}

#[test]
fn effects_name_only_folders_the_caller_may_list() {
    on_a_node(async |worker, _| {
        root(worker, 200, "POST", "secret/data/hidden/a", json!({ "data": { "a": "b" } })).await;
        token(worker, "looks", r#"path "sys/authz/policies" { capabilities = ["read"] }"#).await;
        let text = json!({ "id": "open", "effect": "allow", "principal": "policy:default", "actions": ["secrets:read"],
            "resources": ["secret/*"] });
        let change = json!({ "changes": [{ "name": "open", "text": text.to_string() }] });
        for (caller, named) in [("root", true), ("looks", false)] {
            let (status, response) = call(worker, caller, "POST", "policies/validate", change.clone()).await;
            assert_eq!((status, &response["valid"]), (200, &json!(true)), "{response}");
            assert_eq!(response.to_string().contains("hidden"), named, "{response}");
        }
    });
}

#[test]
fn other_requests_are_served_while_rules_wait_to_be_compiled() {
    on_a_node(async |worker, _| {
        token(worker, "app", APP).await;
        let changes = json!([deny("no-prod", "prod/*")]);
        let busy = worker.app.state::<Compiler>().validations.acquire().await.unwrap();
        let others = async {
            root(worker, 200, "GET", "sys/health", Value::Null).await;
            assert_eq!(activate(worker, changes.clone(), false).await.0, 200);
            drop(busy);
        };
        let validation = root(worker, 200, "POST", "policies/validate", json!({ "changes": changes }));
        let (response, ()) = tokio::join!(biased; validation, others);
        assert_eq!(response["base_version"], "pv_1", "it ran after the activation");
    });
}
