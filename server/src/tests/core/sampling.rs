use std::rc::Rc;

use keyward_cedar::{Document, Language};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::change::Edit;
use keyward_core::tables::rules::rows::Text;
use keyward_state::tenant::Tenant;
use serde_json::{Value, json};

use super::rules;
use crate::testing::{execute_request, on_a_node_with, records, request_with, send_request};

/// So rare that the seeded entropy chooses no event for a record.
const NEVER: u32 = 1_000_000;

async fn call(worker: &Rc<Worker>, token: &str, method: &str, path: &str, body: &str) -> Value {
    let (status, body) = send_request(worker, token, method, path, body).await;
    assert!(status < 300, "{method} {path}: {status} {body}");
    body
}

/// Creates the secrets `open`, `ruled` and `sensitive`, the KV 1 mount `old`, the role `web` and the user `ann`.
async fn prepare(worker: &Rc<Worker>) {
    let policy = json!({ "policy": r#"path "*" { capabilities = ["read", "list", "update"] }"# }).to_string();
    let role = json!({ "role_id": "id", "bind_secret_id": false, "token_bound_cidrs": "127.0.0.1/32",
                       "token_policies": "all", "token_type": "batch" });
    for (path, body) in [
        ("secret/data/open", r#"{"data":{"a":"b"}}"#),
        ("secret/data/ruled", r#"{"data":{"a":"b"}}"#),
        ("secret/data/sensitive", r#"{"data":{"a":"b"}}"#),
        ("sys/mounts/old", r#"{"type":"kv"}"#),
        ("old/db", r#"{"a":"b"}"#),
        ("sys/policies/acl/all", &policy),
        ("sys/auth/approle", r#"{"type":"approle"}"#),
        ("auth/approle/role/web", &role.to_string()),
        ("sys/auth/userpass", r#"{"type":"userpass"}"#),
        ("auth/userpass/users/ann", r#"{"password":"p","token_policies":"all"}"#),
    ] {
        call(worker, "root", "POST", path, body).await;
    }
    let found = call(worker, "root", "GET", "secrets?prefix=keyward%2Bkv2://secret/", "").await;
    let id = found["secrets"][2]["secretId"].as_str().unwrap();
    call(worker, "root", "PUT", &format!("secrets/{id}/classification"), r#"{"classification":3}"#).await;
}

async fn activate(worker: &Rc<Worker>, rule: &Value) {
    let document = Document { name: "full".into(), language: Language::Json, text: rule.to_string() };
    let edit = Edit::Write(Text::of(&Tenant::DEFAULT, document, 1, &|_| Some("keyward+kv2".to_owned())).unwrap().0);
    rules::apply(worker, &[("full", edit)]).await.unwrap();
}

async fn log_in(worker: &Rc<Worker>) -> Value {
    call(worker, "", "POST", "auth/approle/login", r#"{"role_id":"id"}"#).await["auth"].take()
}

async fn issue_grant(worker: &Rc<Worker>, token: &str, secret: &str, max_uses: Option<u32>) -> String {
    let body = json!({ "uri": format!("keyward+kv2://secret/{secret}"), "max_uses": max_uses });
    call(worker, token, "POST", "grants", &body.to_string()).await["handle"].as_str().unwrap().to_owned()
}

async fn use_grant(worker: &Rc<Worker>, token: &str, secret: &str, handle: &str) {
    let (headers, uri) =
        ([("x-vault-token", token), ("keyward-grant", handle)], format!("keyward+kv2://secret/{secret}"));
    let request = request_with(worker, &headers, "POST", "secrets/read", &json!({ "uri": uri }).to_string());
    let (status, body) = execute_request(worker, request).await;
    assert_eq!(status, 200, "{body}");
}

/// Returns the number of records of requests that `action` adds.
async fn recorded(worker: &Rc<Worker>, action: impl AsyncFnOnce()) -> usize {
    let count = || records(worker).iter().filter(|record| record["request_id"].is_string()).count();
    let before = count();
    action().await;
    count() - before
}

#[test]
fn only_routine_requests_of_workloads_are_left_out() {
    on_a_node_with(
        |config| config.audit.sample_one_in = NEVER,
        async |worker, _| {
            prepare(worker).await;
            let login = log_in(worker).await;
            let web = login["client_token"].as_str().unwrap();
            let ann = call(worker, "", "POST", "auth/userpass/login/ann", r#"{"password":"p"}"#).await["auth"].take();
            let ann = ann["client_token"].as_str().unwrap();
            let send = async |token: &str, method: &str, path: &str| {
                recorded(worker, async || drop(send_request(worker, token, method, path, "").await)).await
            };
            for (method, path, of_workload) in [
                ("GET", "secret/metadata/open", 0),
                ("GET", "secret/aliases/open", 0),
                ("LIST", "secret/metadata/", 0),
                ("GET", "secrets?prefix=keyward%2Bkv2://secret/", 0),
                ("GET", "secret/data/open", 1),
                ("GET", "secret/subkeys/open", 1),
                ("GET", "secret/metadata/sensitive", 1),
                ("GET", "secret/metadata/absent", 1),
                ("LIST", "secret/metadata/absent/", 1),
                ("LIST", "secret/detailed-metadata/", 1),
                ("GET", "secret/config", 1),
                ("LIST", "old/", 1),
                ("GET", "sys/readers/secret/open", 1),
                ("LIST", "auth/token/accessors", 1),
            ] {
                assert_eq!(send(web, method, path).await, of_workload, "{method} {path}");
                for other in [ann, "root", "invalid"] {
                    assert_eq!(send(other, method, path).await, 1, "{method} {path}");
                }
            }

            // The rule comes after the first use of the grant that it applies to.
            let ruled = issue_grant(worker, web, "ruled", None).await;
            use_grant(worker, web, "ruled", &ruled).await;
            let rule = json!({ "effect": "allow", "principal": "policy:all", "resources": ["secret/ruled"],
                "actions": ["secrets:read", "secrets:read-metadata"],
                "obligations": [{ "type": "custom", "properties": { "vendor": "keyward", "name": "audit_full" } }] });
            for (token, secret, max_uses, expected) in
                [(web, "open", None, 1), (web, "open", Some(5), 3), (web, "sensitive", None, 3), (ann, "open", None, 3)]
            {
                let handle = issue_grant(worker, token, secret, max_uses).await;
                let uses = async || {
                    for _ in 0..3 {
                        use_grant(worker, token, secret, &handle).await;
                    }
                };
                assert_eq!(recorded(worker, uses).await, expected, "{secret}, {max_uses:?}");
            }
            assert_eq!(recorded(worker, async || use_grant(worker, web, "ruled", &ruled).await).await, 0);
            activate(worker, &rule).await;
            for _ in 0..2 {
                assert_eq!(recorded(worker, async || use_grant(worker, web, "ruled", &ruled).await).await, 1);
            }
            assert_eq!(send(web, "GET", "secret/metadata/ruled").await, 1);
            assert_eq!(send(web, "GET", "secret/metadata/open").await, 0);

            // With an alias that people use, the entity may be a person.
            assert_eq!(recorded(worker, async || drop(log_in(worker).await)).await, 0);
            let methods = call(worker, "root", "GET", "sys/auth", "").await;
            let alias = json!({ "name": "bob", "canonical_id": login["entity_id"],
                                "mount_accessor": methods["data"]["userpass/"]["accessor"] });
            call(worker, "root", "POST", "identity/entity-alias", &alias.to_string()).await;
            assert_eq!(recorded(worker, async || drop(log_in(worker).await)).await, 1);
            assert_eq!(send(web, "GET", "secret/metadata/open").await, 1);
        },
    );
}

#[test]
fn records_and_rollups_add_up_to_the_requests() {
    const ROUNDS: u64 = 40;
    on_a_node_with(
        |config| config.audit.sample_one_in = 4,
        async |worker, _| {
            prepare(worker).await;
            let login = log_in(worker).await;
            let web = login["client_token"].as_str().unwrap();
            let handle = issue_grant(worker, web, "open", None).await;
            let before = records(worker).len();
            for round in 0..ROUNDS {
                log_in(worker).await;
                use_grant(worker, web, "open", &handle).await;
                call(worker, web, "GET", "secret/metadata/open", "").await;
                call(worker, web, "LIST", "secret/metadata/", "").await;
                if round == ROUNDS / 2 {
                    worker.app.write_rollups();
                }
            }
            let metrics = call(worker, "root", "GET", "sys/metrics", "").await;
            call(worker, "root", "PUT", "sys/seal", "").await;

            let all = records(worker).split_off(before);
            for event in ["AUTH_SUCCESS", "GRANT_USED", "METADATA_READ", "LISTED"] {
                let kept: Vec<_> = all.iter().filter(|record| record["event"] == event).collect();
                let rollups: Vec<_> = all.iter().filter(|record| record["rollup"]["event"] == event).collect();
                let left_out: u64 = rollups.iter().map(|record| record["rollup"]["count"].as_u64().unwrap()).sum();
                assert_eq!((kept.len() as u64 + left_out, rollups.len()), (ROUNDS, 2), "{event}");
                assert!((3..=20).contains(&kept.len()), "{event}: {}", kept.len());
                let unmarked = kept.iter().filter(|record| record["sample_rate"] != 4 || record["sampled"] != true);
                assert_eq!(unmarked.count(), usize::from(event == "GRANT_USED"), "only the first use");
                for rollup in rollups {
                    assert_eq!(rollup["event"], "AUDIT_ROLLUP");
                    assert_eq!(
                        (&rollup["subject"], &rollup["resource_ref"]),
                        (&kept[0]["subject"], &kept[0]["resource_ref"])
                    );
                }
                let counters = metrics["Counters"].as_array().unwrap().iter();
                let mut of_event = counters.filter(|counter| counter["Labels"]["event"] == event);
                let counter = of_event.find(|counter| counter["Name"].as_str().unwrap().contains("sampled_out"));
                assert_eq!(counter.unwrap()["Sum"].as_f64(), Some(left_out as f64), "{event}");
            }
        },
    );
}
