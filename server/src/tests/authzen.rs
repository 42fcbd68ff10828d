//! The AuthZEN API: the rights of its callers, batches, rates and tenants.

mod flags;
mod generic;
mod searches;
mod secrets;

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::people::{as_root, policy};
use crate::testing::{execute_request, on_a_node, on_a_node_with, records, request_with, send_request, tenant};

const DB: &str = "keyward+kv2://secret/prod/db";
const READER: &str = r#"path "secret/data/prod/*" { capabilities = ["read"] }"#;

/// Sends `body` to `/access/v1/<call>`.
async fn call(worker: &Rc<Worker>, token: &str, call: &str, body: &Value) -> (u16, Value) {
    let headers = [("x-vault-token", token), ("content-type", "application/json")];
    let mut request = request_with(worker, &headers, "POST", "bulk", &body.to_string());
    request.path = format!("access/v1/{call}");
    execute_request(worker, request).await
}

/// Like [`call`] with the root token, which must succeed.
async fn ask(worker: &Rc<Worker>, name: &str, body: &Value) -> Value {
    let (status, answer) = call(worker, "root", name, body).await;
    assert_eq!(status, 200, "{body}: {answer}");
    answer
}

/// The member `reason` of an evaluation.
async fn reason(worker: &Rc<Worker>, question: &Value) -> String {
    let answer = ask(worker, "evaluation", question).await;
    assert_eq!(answer["decision"], answer["context"]["reason"] == "permit", "{answer}");
    answer["context"]["reason"].as_str().unwrap().to_owned()
}

fn question(subject: &Value, action: &str, uri: &str) -> Value {
    let kind = if uri.ends_with('/') { "folder" } else { "secret" };
    json!({ "subject": subject, "action": { "name": action }, "resource": { "type": kind, "id": uri } })
}

/// `body` with one more member.
fn with(body: &Value, name: &str, value: Value) -> Value {
    let mut body = body.clone();
    body[name] = value;
    body
}

/// Creates a token with a policy of its own. Returns it, and the subject that stands for it.
async fn token(worker: &Rc<Worker>, name: &str, text: &str, settings: Value) -> (String, Value) {
    policy(worker, name, text).await;
    let created = as_root(worker, "POST", "auth/token/create", with(&settings, "policies", json!([name]))).await;
    let subject =
        json!({ "type": "workload", "id": format!("token:{}", created["auth"]["accessor"].as_str().unwrap()) });
    (created["auth"]["client_token"].as_str().unwrap().to_owned(), subject)
}

async fn write(worker: &Rc<Worker>, path: &str) {
    as_root(worker, "POST", &format!("secret/data/{path}"), json!({ "data": { "password": "s3cr3t" } })).await;
}

fn decisions(answer: &Value) -> Vec<bool> {
    answer["evaluations"].as_array().unwrap().iter().map(|item| item["decision"].as_bool().unwrap()).collect()
}

fn ids(answer: &Value) -> Vec<&str> {
    let results = answer["results"].as_array().unwrap().iter();
    let mut ids: Vec<_> = results.map(|it| it["id"].as_str().or(it["name"].as_str()).unwrap()).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn a_caller_needs_the_policy_and_the_scope_of_each_right() {
    on_a_node(async |worker, _| {
        let (_, reader) = token(worker, "reader", READER, json!({})).await;
        let rule = r#"@id("needs-mfa") forbid (principal, action, resource) unless { context.mfa };"#;
        crate::testing::activate_rules(worker, rule).await;
        let plain = question(&reader, "read", DB);
        let attested = with(&plain, "context", json!({ "mfa": true, "mfa_age_s": 5 }));
        let (one, all) = (
            r#"path "sys/authz/evaluate" { capabilities = ["update"] }"#,
            r#"path "sys/authz/*" { capabilities = ["read", "update"] }"#,
        );
        // The statuses of an evaluation and a search; whether attestation counts; `reason`; `reason_admin`.
        for (index, (text, scopes, expected)) in [
            (READER, json!(null), (403, 403, false, false, false)),
            (READER, json!(["pdp.evaluate", "pdp.search"]), (403, 403, false, false, false)),
            (one, json!(null), (200, 403, false, false, false)),
            (all, json!(null), (200, 200, true, true, true)),
            (all, json!(["secrets.read"]), (403, 403, false, false, false)),
            (all, json!(["pdp.search"]), (403, 200, false, false, false)),
            (all, json!(["pdp.evaluate", "pdp.attest"]), (200, 403, true, false, false)),
            (all, json!(["pdp.evaluate", "pdp.explain"]), (200, 403, false, true, false)),
        ]
        .into_iter()
        .enumerate()
        {
            let (caller, _) = token(worker, &format!("caller{index}"), text, json!({ "scopes": scopes })).await;
            let (status, denied) = call(worker, &caller, "evaluation", &plain).await;
            let found = (
                status,
                call(worker, &caller, "search/action", &plain).await.0,
                call(worker, &caller, "evaluation", &attested).await.1["decision"] == true,
                denied["context"]["reason"] == "forbidden",
                denied["context"]["reason_admin"] == json!({ "policies": ["needs-mfa"] }),
            );
            assert_eq!(found, expected, "{text} {scopes}: {denied}");
            if found.0 == 200 && !found.3 {
                assert_eq!(denied["context"].as_object().unwrap().len(), 2, "{denied}");
            }
        }
        assert_eq!(call(worker, "", "evaluation", &plain).await.0, 401);
    });
}

#[test]
fn a_batch_has_defaults_errors_and_three_semantics() {
    on_a_node(async |worker, _| {
        let (_, reader) = token(worker, "reader", READER, json!({})).await;
        let single = question(&reader, "read", DB);
        // The fourth item replaces the default as a whole, and so has no `type`.
        let items = json!([{}, { "action": { "name": "write" } }, { "action": null }, { "resource": { "id": DB } }, 7]);
        let batch = with(&single, "evaluations", items);
        let answer = ask(worker, "evaluations", &batch).await;
        assert_eq!((decisions(&answer), answer.get("decision")), (vec![true, false, true, false, false], None));
        let contexts: Vec<_> = answer["evaluations"].as_array().unwrap().iter().map(|it| &it["context"]).collect();
        let failed: Vec<_> = contexts.iter().map(|it| it["error"]["status"] == 400).collect();
        assert_eq!(failed, [false, false, false, true, true]);
        assert_ne!(contexts[0]["evaluation_id"], contexts[1]["evaluation_id"]);
        assert_eq!(records(worker).last().unwrap()["decision_id"], contexts[0]["evaluation_id"]);

        for (semantic, expected) in [("deny_on_first_deny", vec![true, false]), ("permit_on_first_permit", vec![true])]
        {
            let body = with(&batch, "options", json!({ "evaluations_semantic": semantic, "other": 1 }));
            assert_eq!(decisions(&ask(worker, "evaluations", &body).await), expected);
        }
        for body in [single.clone(), with(&single, "evaluations", json!([]))] {
            assert_eq!(ask(worker, "evaluations", &body).await["decision"], true);
        }
        let of = |count| with(&single, "evaluations", json!(vec![json!({}); count]));
        assert_eq!(decisions(&ask(worker, "evaluations", &of(100)).await), [true; 100]);
        for body in [
            of(101),
            with(&batch, "options", json!({ "evaluations_semantic": "first" })),
            with(&batch, "subject", json!("ann")),
            with(&single, "evaluations", json!({})),
            with(&single, "action", json!({ "name": 1 })),
            with(&single, "resource", Value::Null),
            with(&single, "context", json!({ "correlation_id": "x".repeat(64 << 10) })),
        ] {
            assert_eq!(call(worker, "root", "evaluations", &body).await.0, 400, "{:.300}", body.to_string());
        }
    });
}

#[test]
fn each_caller_has_a_rate_of_evaluations() {
    let limit = |config: &mut keyward_node::config::Config| {
        (config.enforcement.authzen_rate_per_s, config.enforcement.authzen_burst) = (2, 5);
    };
    on_a_node_with(limit, async |worker, clock| {
        let text = r#"path "sys/authz/evaluate" { capabilities = ["update"] }"#;
        let (other, subject) = token(worker, "pep", text, json!({})).await;
        let of = |count| with(&question(&subject, "read", DB), "evaluations", json!(vec![json!({}); count]));
        for (seconds, caller, count, status) in [
            (0, "root", 4, 200),
            (0, "root", 2, 429),
            (0, "root", 1, 200),
            (0, other.as_str(), 50, 200),
            (1, "root", 3, 429),
            (0, "root", 2, 200),
        ] {
            clock.advance(seconds);
            assert_eq!(call(worker, caller, "evaluations", &of(count)).await.0, status, "{count}");
        }
    });
}

#[test]
fn a_tenant_has_its_own_subjects_secrets_and_store() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db").await;
        let (_, outsider) = token(worker, "reader", READER, json!({})).await;
        let (shop, admin) = tenant(worker, "shop").await;
        let change = async |path: &str, body: Value| {
            let (status, response) = send_request(&shop, &admin, "POST", path, &body.to_string()).await;
            assert!(status < 300, "{path}: {response}");
        };
        change("sys/mounts/secret", json!({ "type": "kv", "options": { "version": "2" } })).await;
        change("secret/data/prod/till", json!({ "data": { "a": "b" } })).await;
        change("sys/policies/acl/all", json!({ "policy": r#"path "secret/*" { capabilities = ["read"] }"# })).await;
        change("identity/entity", json!({ "name": "till", "policies": ["all"] })).await;

        let own = question(&json!({ "type": "workload", "id": "till" }), "read", DB);
        let in_shop = async |name: &str, body: &Value| call(&shop, &admin, name, body).await.1;
        assert_eq!(in_shop("evaluation", &own).await["decision"], true);
        assert_eq!(ids(&in_shop("search/resource", &own).await), ["keyward+kv2://secret/prod/till"]);
        assert_eq!(reason(worker, &own).await, "schema");
        assert_eq!(in_shop("evaluation", &question(&outsider, "read", DB)).await["context"]["reason"], "schema");
        let for_default = with(&own, "context", json!({ "tenant_id": "default" }));
        assert_eq!(in_shop("evaluation", &for_default).await["context"]["reason"], "tenant");

        let first = in_shop("search/action", &with(&own, "page", json!({ "limit": 1 }))).await;
        let next = with(&own, "page", json!({ "token": first["page"]["next_token"] }));
        assert_eq!(ids(&in_shop("search/action", &next).await).len(), 1);
        assert_eq!(call(worker, "root", "search/action", &next).await.0, 400);

        change("sys/authz/store/policies/all", json!({ "policy": "permit (principal, action, resource);" })).await;
        change("sys/authz/store", json!({ "profile": "generic" })).await;
        let anything = question(&outsider, "sing", "song");
        assert_eq!(in_shop("evaluation", &anything).await["decision"], true);
        assert_eq!(reason(worker, &anything).await, "schema");
    });
}
