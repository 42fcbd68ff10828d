//! Each kind of request changes the series that describe it.

use std::collections::BTreeMap;
use std::rc::Rc;

use keyward_core::metrics::RouteFamily;
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::samples;
use crate::plugins::REGISTRY;
use crate::sys::metrics::{grants::PAGE_ROWS, text};
use crate::testing::{execute_request, on_a_node, on_a_node_with, records, request_with, send_request};

const SECRET: &str = "secret/data/prod/app/db";
const URI: &str = "keyward+kv2://secret/prod/app/db";

/// The samples of a scrape, without the prefix and the quotes.
fn scrape(worker: &Worker) -> BTreeMap<String, f64> {
    let text = text(worker, None, false).unwrap();
    samples(&text).into_iter().map(|(name, value)| (name["keyward_".len()..].replace('"', ""), value)).collect()
}

/// Asserts that `action` adds to each series, which must have existed before.
async fn adds(worker: &Worker, expected: &[(&str, u32)], action: impl Future<Output = ()>) {
    let before = scrape(worker);
    action.await;
    let after = scrape(worker);
    for (name, added) in expected {
        let before = before.get(*name).unwrap_or_else(|| panic!("{name} does not exist from zero"));
        assert_eq!(after[*name] - before, f64::from(*added), "{name}");
    }
}

/// Sends a request that must get `status`.
async fn call(worker: &Rc<Worker>, token: &str, line: &str, body: Value, status: u16) -> Value {
    let (method, path) = line.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (found, response) = send_request(worker, token, method, path, &body).await;
    assert_eq!(found, status, "{line}: {response}");
    response
}

async fn get(worker: &Rc<Worker>, token: &str, path: &str, status: u16) {
    call(worker, token, &format!("GET {path}"), Value::Null, status).await;
}

async fn write_secret(worker: &Rc<Worker>) {
    call(worker, "root", &format!("POST {SECRET}"), json!({ "data": { "password": "x" } }), 200).await;
}

#[test]
fn every_endpoint_has_a_route_and_an_idle_node_few_series() {
    let engines = REGISTRY.engines.iter().chain(REGISTRY.native);
    for (endpoint, family) in engines.flat_map(|engine| engine.families()) {
        assert_ne!(family, RouteFamily::Unknown, "{}", endpoint.name);
    }
    on_a_node(async |worker, _| {
        let series = scrape(worker).len();
        assert!(series < 2070, "{series}");
    });
}

#[test]
fn reads_and_denials_are_counted_by_outcome() {
    on_a_node(async |worker, _| {
        let written = [("raft_commit_seconds_count", 1), ("decisions_total{effect=permit,action=write,source=pdp}", 1)];
        adds(worker, &written, write_secret(worker)).await;
        call(worker, "root", "POST auth/token/create", json!({ "id": "stranger", "policies": ["default"] }), 200).await;
        let expected = [
            ("secret_reads_total{provider=keyward,classification=2,outcome=success}", 2),
            ("secret_reads_total{provider=keyward,classification=unknown,outcome=not_found}", 1),
            ("secret_reads_total{provider=keyward,classification=unknown,outcome=deny}", 2),
            ("secret_reads_total{provider=keyward,classification=unknown,outcome=error}", 0),
            ("denies_total{reason=pdp,tenant=default}", 1),
            ("denies_total{reason=token,tenant=default}", 1),
            ("decisions_total{effect=permit,action=read,source=pdp}", 3),
            ("decisions_total{effect=deny,action=read,source=pdp}", 1),
            ("pep_duration_seconds_count{path=first}", 3),
            ("pep_duration_seconds_count{path=deny}", 1),
            ("audit_append_seconds_count{sink=file}", 5),
            ("cache_lookups_total{cache=token,outcome=miss}", 2),
            ("raft_commit_seconds_count", 0),
        ];
        adds(worker, &expected, async {
            get(worker, "root", SECRET, 200).await;
            let native = json!({ "environment": "prod", "path": "app/db" });
            call(worker, "root", "POST secrets/read", native, 200).await;
            get(worker, "root", "secret/data/absent", 404).await;
            get(worker, "stranger", SECRET, 403).await;
            get(worker, "nobody", SECRET, 403).await;
        })
        .await;
        call(worker, "root", &format!("DELETE {SECRET}"), Value::Null, 204).await;
        let deleted = [
            ("secret_reads_total{provider=keyward,classification=unknown,outcome=not_found}", 1),
            ("secret_reads_total{provider=keyward,classification=2,outcome=success}", 0),
        ];
        adds(worker, &deleted, get(worker, "root", SECRET, 404)).await;

        let mut in_file = BTreeMap::new();
        for record in records(worker).iter().filter(|record| record["event"] != "AUDIT_CHECKPOINT") {
            let [event, outcome] = ["event", "outcome"].map(|name| record[name].as_str().unwrap());
            *in_file.entry(format!("audit_events_total{{event={event},outcome={outcome}}}")).or_insert(0.0) += 1.0;
        }
        let mut counted = scrape(worker);
        counted.retain(|name, count| name.starts_with("audit_events_total") && *count > 0.0);
        assert_eq!(counted, in_file);
    });
}

#[test]
fn items_of_a_batch_count_once() {
    on_a_node(async |worker, _| {
        write_secret(worker).await;
        call(worker, "root", "POST auth/token/create", json!({ "id": "stranger", "policies": ["default"] }), 200).await;
        let copy = json!({ "operations": [{ "op": "copy", "from": URI, "to": format!("{URI}2") }] });
        let grants = json!({ "items": [{ "uri": URI }, { "uri": format!("{URI}2") }] });
        let expected = [
            ("secret_reads_total{provider=keyward,classification=2,outcome=success}", 1),
            ("secret_reads_total{provider=keyward,classification=unknown,outcome=deny}", 2),
            ("denies_total{reason=pdp,tenant=default}", 3),
            ("denies_total{reason=token,tenant=default}", 1),
        ];
        adds(worker, &expected, async {
            for (token, status) in [("root", 200), ("stranger", 403), ("nobody", 401)] {
                call(worker, token, "POST bulk", copy.clone(), status).await;
            }
            call(worker, "stranger", "POST grants/batch", grants, 403).await;
        })
        .await;
    });
}

#[test]
fn rules_and_refused_mounts_are_counted() {
    let set = |config: &mut keyward_node::config::Config| {
        config.enforcement.tenant_allowed_mounts = Some(vec!["secret".into()]);
    };
    on_a_node_with(set, async |worker, _| {
        write_secret(worker).await;
        let policy = json!({ "policy": "path \"*\" { capabilities = [\"read\"] }" });
        call(worker, "root", "POST sys/policies/acl/app", policy, 204).await;
        call(worker, "root", "POST auth/token/create", json!({ "id": "app", "policies": ["app"] }), 200).await;
        for mount in ["one", "two"] {
            call(worker, "root", &format!("POST sys/mounts/{mount}"), json!({ "type": "kv-v2" }), 204).await;
        }
        let expected = [("denies_total{reason=scope,tenant=default}", 3), ("tenant_refused_mounts", 2)];
        adds(worker, &expected, async {
            for path in ["one/data/a", "one/data/b", "two/data/a"] {
                get(worker, "app", path, 403).await;
            }
        })
        .await;

        let overflows = "@id(\"bad\") forbid (principal, action == Keyward::Action::\"read\", resource) \
                         when { 9223372036854775807 + 1 > 0 };";
        let changes = json!({ "changes": [{ "name": "test", "text": overflows }] });
        let draft = call(worker, "root", "POST policies/drafts", changes, 201).await;
        let activate = format!("POST policies/drafts/{}/activate", draft["id"].as_str().unwrap());
        call(worker, "root", &activate, json!({ "force": true }), 200).await;
        adds(worker, &[("pdp_errors_total{kind=policy_error}", 1)], get(worker, "app", SECRET, 403)).await;
        let after = scrape(worker);
        let evaluations = after["pdp_duration_seconds_count{mode=embedded}"];
        assert!(evaluations >= 1.0 && after["policy_slice_size_sum"] >= 1.0);
        assert_eq!(after["policy_slice_size_count"], evaluations);
    });
}

#[test]
fn logins_are_counted_by_method() {
    on_a_node(async |worker, _| {
        call(worker, "root", "POST sys/auth/machines", json!({ "type": "approle" }), 204).await;
        call(worker, "root", "POST auth/machines/role/web", json!({ "role_id": "web" }), 204).await;
        let made = call(worker, "root", "POST auth/machines/role/web/secret-id", json!({}), 200).await;
        let expected = [
            ("auth_total{method=approle,outcome=success}", 3),
            ("auth_total{method=approle,outcome=deny}", 1),
            ("auth_total{method=userpass,outcome=success}", 0),
            // The first login is recorded with its secret id, so the second one reads that again.
            ("cache_lookups_total{cache=secret_id,outcome=hit}", 1),
            ("cache_lookups_total{cache=secret_id,outcome=miss}", 3),
            ("denies_total{reason=pdp,tenant=default}", 0),
        ];
        adds(worker, &expected, async {
            let (right, wrong) = (&made["data"]["secret_id"], &json!("wrong"));
            for (secret, status) in [(right, 200), (right, 200), (right, 200), (wrong, 400)] {
                call(worker, "", "POST auth/machines/login", json!({ "role_id": "web", "secret_id": secret }), status)
                    .await;
            }
        })
        .await;
    });
}

#[test]
fn grants_are_counted_while_they_can_be_used() {
    on_a_node(async |worker, clock| {
        write_secret(worker).await;
        let issue = async |body: Value, status| call(worker, "root", "POST grants", body, status).await;
        let active = || scrape(worker)["grants_active{tenant=default}"];
        let once = json!({ "uri": URI, "purpose": "demo", "max_uses": 1, "jti": "0123456789abcdef" });
        let grant = issue(once.clone(), 201).await;
        assert_eq!(active(), 1.0);
        let expected = [
            ("grant_use_commit_seconds_count{protocol=A}", 1),
            ("pep_duration_seconds_count{path=grant}", 1),
            ("decisions_total{effect=permit,action=read,source=grant}", 1),
            ("decisions_total{effect=deny,action=read,source=grant}", 1),
            ("secret_reads_total{provider=keyward,classification=2,outcome=success}", 1),
            ("denies_total{reason=grant,tenant=default}", 1),
            ("denies_total{reason=replay,tenant=default}", 1),
            ("grant_replays_total{kind=issue_jti}", 1),
        ];
        adds(worker, &expected, async {
            let fields = [("x-vault-token", "root"), ("keyward-grant", grant["handle"].as_str().unwrap())];
            for status in [200, 403] {
                let read = r#"{"environment":"prod","path":"app/db"}"#;
                let request = request_with(worker, &fields, "POST", "secrets/read", read);
                assert_eq!(execute_request(worker, request).await.0, status);
            }
            issue(once, 409).await;
        })
        .await;
        assert_eq!(active(), 0.0);
        let mut replayed = scrape(worker);
        replayed.retain(|name, _| name.starts_with("replay_detected"));
        assert_eq!(replayed, BTreeMap::from([("replay_detected_total{kind=dpop}".to_owned(), 0.0)]));

        for _ in 0..=PAGE_ROWS {
            issue(json!({ "uri": URI, "purpose": "demo" }), 201).await;
        }
        let reaches = async |count: usize| {
            let counted = async {
                while active() != count as f64 {
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
            };
            tokio::time::timeout(std::time::Duration::from_secs(30), counted).await.unwrap();
        };
        reaches(PAGE_ROWS + 1).await;
        clock.advance(86_400);
        reaches(0).await;
    });
}

#[test]
fn calls_to_providers_are_timed() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("secrets.yaml"), "prod:\n  app:\n    password: x\n").unwrap();
    let set = |config: &mut keyward_node::config::Config| {
        config.enforcement.yaml_vault_path = Some(dir.path().to_owned());
    };
    on_a_node_with(set, async |worker, _| {
        let mount = json!({ "type": "yaml", "store": { "path": "secrets.yaml" } });
        call(worker, "root", "POST sys/mounts/dev", mount, 204).await;
        let expected = [
            ("provider_request_duration_seconds_count{provider=yaml,op=read,outcome=success}", 1),
            ("provider_request_duration_seconds_count{provider=yaml,op=list,outcome=success}", 1),
            ("provider_request_duration_seconds_count{provider=yaml,op=metadata,outcome=success}", 1),
            ("provider_request_duration_seconds_count{provider=yaml,op=metadata,outcome=error}", 0),
            ("secret_reads_total{provider=yaml,classification=2,outcome=success}", 1),
            ("provider_circuit_open{provider=openbao}", 0),
        ];
        adds(worker, &expected, async {
            get(worker, "root", "dev/data/prod/app", 200).await;
            get(worker, "root", "dev/metadata/prod?list=true", 200).await;
            get(worker, "root", "dev/metadata/prod/absent", 404).await;
        })
        .await;
    });
}
