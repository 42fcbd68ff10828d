//! Tests of `explain` and `who-can`.

use std::rc::Rc;

use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::{activate, call, root, token};
use crate::testing::{on_a_node, records, request};

const DB: &str = "keyward+kv2://secret/prod/app/db";
const CI: &str = "path \"secret/data/dev/*\" { capabilities = [\"read\"] }";

/// A rule that permits `policy:ci` to read below `prod` for the purpose `charge`.
async fn charge(worker: &Rc<Worker>) {
    let text = json!({ "id": "payments-api-read", "effect": "allow", "principal": "group:policy:ci",
        "actions": ["secrets:read"], "resources": ["prod/*"], "conditions": { "purpose": "charge" } });
    let change = json!([{ "name": "payments", "text": text.to_string() }]);
    assert_eq!(activate(worker, change, false).await.0, 200);
}

async fn explain(worker: &Rc<Worker>, token: &str, body: Value) -> (u16, Value) {
    call(worker, token, "POST", "policies/explain", body).await
}

#[test]
fn explains_decisions_for_every_subject_kind() {
    on_a_node(async |worker, _| {
        root(worker, 200, "POST", "secret/data/prod/app/db", json!({ "data": { "x": "1" } })).await;
        token(worker, "ci", CI).await;
        charge(worker).await;
        let (status, response) = explain(worker, "root", json!({ "subject": "policy:ci", "uri": DB })).await;
        let expected = json!({
            "decision": "deny", "subject": "policy:ci", "action": "read", "uri": DB, "policy_version": "pv_1",
            "determining": [],
            "acl": { "path": "secret/data/prod/app/db", "capability": "read",
                "policies": [{ "name": "ci", "rule": null, "effect": "none" }] },
            "near_misses": response["near_misses"],
            "needs": "path \"secret/data/prod/app/db\" { capabilities = [\"read\"] }",
            "hint": "needs the purpose `charge`",
        });
        assert_eq!((status, &response), (200, &expected));
        let near = &response["near_misses"][0];
        assert_eq!((&near["id"], &near["wants"]), (&json!("payments-api-read#0"), &json!(["the purpose `charge`"])));

        let asked = json!({ "subject": "policy:ci", "uri": DB, "purpose": "charge" });
        let (_, response) = explain(worker, "root", asked).await;
        let by = json!([{ "id": "payments-api-read#0", "effect": "permit" }]);
        assert_eq!(
            (&response["decision"], &response["determining"], &response["needs"]),
            (&json!("allow"), &by, &Value::Null)
        );
        let asked = json!({ "subject": "policy:ci", "uri": DB, "context": { "purpose": "charge" } });
        assert_eq!(explain(worker, "root", asked).await.1["decision"], "allow");

        let narrow = json!({ "policy": "path \"secret/data/dev/x\" { capabilities = [\"list\"] }" });
        root(worker, 204, "PUT", "sys/policies/acl/narrow", narrow).await;
        let both = json!({ "policies": ["ci", "narrow"], "no_default_policy": true });
        let made = root(worker, 200, "POST", "auth/token/create", both).await;
        let subject = format!("token:{}", made["auth"]["accessor"].as_str().unwrap());
        let (_, response) =
            explain(worker, "root", json!({ "subject": subject, "uri": "keyward+kv2://secret/dev/x" })).await;
        let policies = json!([
            { "name": "ci", "rule": "secret/data/dev/*", "effect": "overruled" },
            { "name": "narrow", "rule": "secret/data/dev/x", "effect": "none" },
        ]);
        assert_eq!((&response["decision"], &response["acl"]["policies"]), (&json!("deny"), &policies));

        root(worker, 200, "POST", "identity/group", json!({ "name": "ops", "policies": ["ci"] })).await;
        root(worker, 200, "POST", "identity/entity", json!({ "name": "web", "policies": ["ci"] })).await;
        root(worker, 204, "POST", "sys/auth/userpass", json!({ "type": "userpass" })).await;
        let alice = json!({ "password": "p", "token_policies": ["ci"] });
        root(worker, 204, "POST", "auth/userpass/users/alice", alice).await;
        for (subject, decision) in [
            ("self", "allow"),
            ("policy:root", "allow"),
            ("group:ops", "allow"),
            ("entity:web", "allow"),
            ("user:alice", "allow"),
            ("user:userpass/alice", "allow"),
            ("policy:narrow", "deny"),
        ] {
            let asked = json!({ "subject": subject, "uri": "keyward+kv2://secret/dev/y" });
            let (status, response) = explain(worker, "root", asked).await;
            assert_eq!((status, &response["decision"]), (200, &json!(decision)), "{subject}: {response}");
        }
        root(worker, 204, "POST", "sys/mounts/old", json!({ "type": "kv" })).await;
        for (status, code, body) in [
            (400, "UNSUPPORTED_ENGINE", json!({ "uri": "keyward+kv2://old/a" })),
            (400, "INVALID_FIELD", json!({ "subject": "entity:none", "uri": DB })),
            (400, "INVALID_FIELD", json!({ "subject": "bob", "uri": DB })),
            (400, "INVALID_FIELD", json!({ "subject": "user:bob", "uri": DB })),
            (400, "INVALID_FIELD", json!({ "uri": DB, "action": "eat" })),
            (400, "INVALID_FIELD", json!({ "uri": DB, "context": { "colour": "red" } })),
            (400, "INVALID_FIELD", json!({})),
            (403, "TENANT_MOUNT_MISMATCH", json!({ "uri": "keyward+kv2://other/a" })),
            (404, "DECISION_NOT_FOUND", json!({ "decision_id": "ev_01JD5Y8E3M5P7R9T1V3X5Z7B9D" })),
            (400, "UNKNOWN_FIELD", json!({ "decision_id": "ev_1", "uri": DB })),
        ] {
            let (got, response) = explain(worker, "root", body.clone()).await;
            assert_eq!((got, &response["code"]), (status, &json!(code)), "{body}: {response}");
        }
    });
}

#[test]
fn denial_details_depend_on_caller_permissions() {
    on_a_node(async |worker, _| {
        let made = root(worker, 200, "POST", "secret/data/prod/app/db", json!({ "data": { "x": "1" } })).await;
        assert!(made["data"]["version"] == 1);
        let sees = format!("{CI} path \"secret/metadata/prod/*\" {{ capabilities = [\"read\"] }}");
        token(worker, "ci", &sees).await;
        token(worker, "blind", CI).await;
        token(worker, "audits", "path \"sys/authz/policies\" { capabilities = [\"read\"] }").await;
        charge(worker).await;

        // The Vault-compatible API reports the decision in headers.
        for (token, hint) in [("ci", Some("needs the purpose `charge`")), ("blind", None)] {
            let asked = request(worker, token, "GET", "secret/data/prod/app/db", "");
            let reply = pep::enforce(worker, &Rc::new(asked)).await.unwrap();
            let field = |name: &str| {
                let found = reply.headers.iter().find(|(known, _)| known == name);
                found.map(|(_, value)| value.to_str().unwrap().to_owned())
            };
            assert_eq!((reply.status, field("keyward-code").as_deref()), (403, Some("ACCESS_DENIED")));
            assert_eq!(field("keyward-hint").as_deref(), hint, "{token}");
            let id = field("keyward-decision").unwrap();
            assert!(id.starts_with("ev_") && id.len() == 29, "{id}");
            let denied = records(worker).into_iter().find(|record| record["decision_id"] == *id).unwrap();
            assert_eq!((&denied["event"], &denied["outcome"]), (&json!("SECRET_DENY"), &json!("deny")));

            let (status, response) = explain(worker, token, json!({ "decision_id": id })).await;
            assert_eq!(
                (status, &response["decision"], &response["subject"]),
                (200, &json!("deny"), &json!("self")),
                "{response}"
            );
            assert_eq!(response["uri"].is_string(), hint.is_some(), "{response}");
            let (_, response) = explain(worker, "audits", json!({ "decision_id": id })).await;
            assert!(response["subject"].as_str().unwrap().starts_with("token:"), "{response}");
            // The rule applies only to `policy:ci`.
            let near = json!(hint.map(|_| "payments-api-read#0"));
            assert_eq!((&response["uri"], &response["near_misses"][0]["id"]), (&json!(DB), &near));
            assert_eq!(response["needs"], "path \"secret/data/prod/app/db\" { capabilities = [\"read\"] }");
            let other = if token == "ci" { "blind" } else { "ci" };
            assert_eq!(explain(worker, other, json!({ "decision_id": id })).await.0, 404);
        }
        // The native APIs report it in the problem document.
        let (status, response) = call(worker, "ci", "POST", "grants", json!({ "uri": DB, "purpose": "demo" })).await;
        assert_eq!((status, &response["hint"]), (403, &json!("needs the purpose `charge`")), "{response}");
        let id = response["decision_id"].as_str().unwrap();
        assert_eq!(explain(worker, "ci", json!({ "decision_id": id })).await.1["purpose"], "demo");

        // The response does not reveal whether a secret id exists.
        let found = root(worker, 200, "POST", "secrets/read", json!({ "uri": DB })).await;
        let mut responses = Vec::new();
        for id in [found["secretId"].as_str().unwrap(), "01234567-89ab-4def-8123-456789abcdef"] {
            let (status, mut response) = call(worker, "blind", "POST", "secrets/read", json!({ "secretId": id })).await;
            let decision = response["decision_id"].take();
            response["request_id"].take();
            let (_, mut why) = explain(worker, "blind", json!({ "decision_id": decision })).await;
            why["decision_id"].take();
            responses.push((status, response, why));
        }
        assert_eq!(responses[0], responses[1]);
        assert_eq!((responses[0].0, &responses[0].2["decision"]), (403, &json!("deny")));

        // Callers get only the permitted details about themselves, and none about others.
        let (_, response) = explain(worker, "blind", json!({ "uri": DB })).await;
        assert_eq!((&response["decision"], response.get("acl")), (&json!("deny"), None), "{response}");
        let (_, response) = explain(worker, "ci", json!({ "uri": DB })).await;
        assert_eq!(
            (&response["hint"], &response["near_misses"][0]["failed"]),
            (&json!("needs the purpose `charge`"), &json!([]))
        );
        assert_eq!(explain(worker, "ci", json!({ "subject": "policy:blind", "uri": DB })).await.0, 403);
        assert_eq!(explain(worker, "", json!({ "uri": DB })).await.0, 401);

        // Other denials carry a code and advice, but no decision headers.
        let asked = request(worker, "ci", "GET", "sys/policies/acl/ci", "");
        let response = pep::enforce(worker, &Rc::new(asked)).await.unwrap();
        let names: Vec<_> = response.headers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["keyward-code", "keyward-advice"]);
    });
}

#[test]
fn who_can_read_a_secret() {
    on_a_node(async |worker, _| {
        let policy =
            |path: &str, word: &str| json!({ "policy": format!("path \"{path}\" {{ capabilities = [\"{word}\"] }}") });
        root(worker, 204, "PUT", "sys/policies/acl/app", policy("secret/data/prod/*", "read")).await;
        root(worker, 204, "PUT", "sys/policies/acl/spare", policy("secret/data/+/app/*", "read")).await;
        root(worker, 204, "PUT", "sys/policies/acl/no", policy("secret/data/prod/app/db", "deny")).await;
        root(worker, 204, "POST", "sys/auth/approle", json!({ "type": "approle" })).await;
        let role = json!({ "token_policies": ["app"], "bind_secret_id": false, "token_bound_cidrs": ["127.0.0.1"] });
        root(worker, 204, "POST", "auth/approle/role/web", role.clone()).await;
        root(worker, 204, "POST", "auth/approle/role/idle", role).await;
        let id =
            root(worker, 200, "GET", "auth/approle/role/web/role-id", Value::Null).await["data"]["role_id"].clone();
        for _ in 0..2 {
            root(worker, 200, "POST", "auth/approle/login", json!({ "role_id": id })).await;
        }
        for policies in [json!(["app"]), json!(["app", "no"]), json!(["default"])] {
            root(worker, 200, "POST", "auth/token/create", json!({ "policies": policies })).await;
        }
        charge(worker).await;
        let response = root(worker, 200, "POST", "policies/who-can", json!({ "uri": DB })).await;
        let line = |subject: &str, by: &str, rule: Value, tokens: Value| json!({ "subject": subject, "by": by, "rule": rule, "tokens": tokens });
        let who = json!([
            line("policy:app", "ACL policy app", json!("secret/data/prod/*"), json!(1)),
            line("policy:root", "ACL policy root", Value::Null, json!(1)),
            line("policy:spare", "ACL policy spare", json!("secret/data/+/app/*"), json!(0)),
            line("approle role idle", "ACL policy app", json!("secret/data/prod/*"), json!(0)),
            line("approle role web", "ACL policy app", json!("secret/data/prod/*"), json!(2)),
            line("group policy:ci", "rule payments-api-read#0", Value::Null, Value::Null),
        ]);
        assert_eq!(response, json!({ "who": who, "next": null }));
        let response = root(worker, 200, "POST", "policies/who-can", json!({ "uri": DB, "action": "delete" })).await;
        assert_eq!(response["who"].as_array().unwrap().len(), 1, "{response}");

        token(worker, "ci", CI).await;
        assert_eq!(call(worker, "ci", "POST", "policies/who-can", json!({ "uri": DB })).await.0, 403);
    });
}

#[test]
fn who_can_is_paginated() {
    on_a_node(async |worker, _| {
        root(worker, 204, "POST", "sys/auth/approle", json!({ "type": "approle" })).await;
        let policy = json!({ "policy": "path \"secret/*\" { capabilities = [\"read\"] }" });
        root(worker, 204, "PUT", "sys/policies/acl/app", policy).await;
        for at in 0..1005 {
            let role =
                json!({ "token_policies": ["app"], "bind_secret_id": false, "token_bound_cidrs": ["127.0.0.1"] });
            root(worker, 204, "POST", &format!("auth/approle/role/r{at}"), role).await;
        }
        let (mut body, mut seen) = (json!({ "uri": DB }), Vec::new());
        loop {
            let response = root(worker, 200, "POST", "policies/who-can", body.clone()).await;
            seen.extend(response["who"].as_array().unwrap().iter().map(|line| line["subject"].to_string()));
            if response["next"].is_null() {
                break;
            }
            assert_eq!(seen.len(), 1000);
            body["after"] = response["next"].clone();
        }
        assert_eq!(seen.len(), 1006);
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 1006);
    });
}

#[test]
fn capabilities_include_rules_on_routes_without_a_read() {
    on_a_node(async |worker, _| {
        token(worker, "ci", r#"path "sys/capabilities-self" { capabilities = ["update"] }"#).await;
        let text = json!({ "effect": "allow", "principal": "policy:ci", "actions": ["secrets:undelete"],
            "resources": ["secret/prod/*"] });
        let change = json!([{ "name": "restore", "text": text.to_string() }]);
        assert_eq!(activate(worker, change, false).await.0, 200);
        for (path, is_permitted) in [("secret/undelete/prod/db", true), ("secret/destroy/prod/db", false)] {
            let (_, response) = call(worker, "ci", "POST", "sys/capabilities-self", json!({ "path": path })).await;
            let held = response["capabilities"].as_array().unwrap();
            assert_eq!(held.contains(&json!("update")), is_permitted, "{path}: {response}");
        }
    });
}
