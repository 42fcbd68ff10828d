use std::rc::Rc;

use keyward_api::sdk::HOLDS_MAX;
use keyward_core::runtime::worker::Worker;
use keyward_usage::holders::{self, Counters};
use serde_json::{Value, json};

use crate::testing::people::{as_root, policy};
use crate::testing::{activate_rules, on_a_node, on_a_node_with, records, send_request};

const URI: &str = "keyward+kv2://secret/app";
const READ: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;

fn body(sequence: u64, holds: &[(&str, u64)]) -> Value {
    let holds: Vec<_> = holds.iter().map(|(uri, version)| json!({ "uri": uri, "version": version })).collect();
    json!({ "instance": "0123456789abcdef0123456789ABCDEF", "sequence": sequence, "client": "go/1.2", "holds": holds })
}

fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

async fn post(worker: &Rc<Worker>, token: &str, path: &str, body: &Value) -> (u16, Value) {
    Box::pin(send_request(worker, token, "POST", path, &body.to_string())).await
}

async fn accepted(worker: &Rc<Worker>, token: &str, body: &Value) {
    assert_eq!(post(worker, token, "sdk/report", body).await, (204, Value::Null));
}

async fn root(worker: &Rc<Worker>, method: &str, path: &str, body: Value) -> Value {
    Box::pin(as_root(worker, method, path, body)).await
}

/// Creates the token `name`, whose subject is `token-<name>`, with one policy.
async fn token(worker: &Rc<Worker>, name: &str, acl: &str) {
    Box::pin(policy(worker, name, acl)).await;
    let wanted = json!({ "id": name, "display_name": name, "policies": [name], "no_default_policy": true });
    root(worker, "POST", "auth/token/create", wanted).await;
}

async fn write(worker: &Rc<Worker>) {
    root(worker, "POST", "secret/data/app", json!({ "data": { "key": "value" } })).await;
}

/// The subjects and versions that `sys/readers` shows as cached, sorted.
async fn held(worker: &Rc<Worker>) -> Vec<String> {
    let found = root(worker, "GET", "sys/readers/secret/app", Value::Null).await;
    let name = |holder: &Value| format!("{} {}", holder["subject"].as_str().unwrap(), holder["version"]);
    let mut names: Vec<_> = found["data"]["holders"].as_array().unwrap().iter().map(name).collect();
    names.sort();
    names
}

#[test]
fn any_token_may_report_but_only_readable_versions_that_exist_count() {
    on_a_node(async |worker, _| {
        write(worker).await;
        token(worker, "web", READ).await;
        token(worker, "other", r#"path "secret/metadata/*" { capabilities = ["read"] }"#).await;
        token(worker, "muted", &format!("{READ}\npath \"sdk/report\" {{ capabilities = [\"deny\"] }}")).await;
        let unknown = ["keyward+kv2://secret/absent", "keyward+kv2://nowhere/app", "keyward+db://secret/app"];
        let report = body(1, &[(URI, 1), (URI, 1), (URI, 2), (URI, 0), (unknown[0], 1), (unknown[1], 1)]);
        accepted(worker, "web", &report).await;
        accepted(worker, "other", &report).await;
        accepted(worker, "root", &body(1, &[(unknown[2], 1), ("openbao+kv2://secret/app", 1)])).await;
        for (token, status) in [("muted", 403), ("", 401), ("wrong", 401)] {
            assert_eq!(post(worker, token, "sdk/report", &report).await.0, status, "{token}");
        }
        assert_eq!(held(worker).await, ["token-web 1"]);

        accepted(worker, "other", &body(2, &[])).await;
        assert_eq!(held(worker).await, ["token-web 1"], "the instance belongs to its subject");
        accepted(worker, "web", &body(2, &[])).await;
        accepted(worker, "web", &report).await;
        assert_eq!(held(worker).await, [""; 0], "a late report changes nothing");
    });
}

#[test]
fn a_client_counts_if_it_may_read_the_version_in_some_way() {
    on_a_node(async |worker, _| {
        write(worker).await;
        write(worker).await;
        let rule = |name: &str, condition: &str| {
            format!(
                r#"@id("{name}") permit (principal in Keyward::Group::"default|policy:{name}",
                action == Keyward::Action::"read", resource is Keyward::Secret) when {{ {condition} }};"#
            )
        };
        let rules = [
            rule("pay", r#"context has purpose && context.purpose == "charge""#),
            rule("key", r#"context has key && context.key == "key""#),
            rule("alias", r#"context has alias && context.alias == "stable""#),
            rule("never", "context has purpose && context.mfa"),
        ];
        activate_rules(worker, &rules.concat()).await;
        let pinned = r#"path "secret/data/app" { capabilities = ["read"]
            required_parameters = ["version"] allowed_parameters = { version = ["1"] } }"#;
        for name in ["pay", "key", "alias", "never", "pinned"] {
            token(worker, name, if name == "pinned" { pinned } else { "# none" }).await;
            accepted(worker, name, &body(1, &[(URI, 1), (URI, 2)])).await;
        }
        let expected = ["alias 1", "alias 2", "key 1", "key 2", "pay 1", "pay 2", "pinned 1"];
        assert_eq!(held(worker).await, expected.map(|held| format!("token-{held}")));
    });
}

#[test]
fn a_report_is_audited_and_writes_nothing_not_even_a_use_of_its_token() {
    on_a_node(async |worker, _| {
        root(worker, "POST", "auth/token/create", json!({ "id": "once", "num_uses": 1 })).await;
        accepted(worker, "once", &body(1, &[(URI, 1)])).await;
        accepted(worker, "once", &body(2, &[(URI, 1)])).await;
        let all = records(worker);
        let own: Vec<_> = all.iter().filter(|record| record["engine"] == "sdk").collect();
        let summary = |record: &&Value| json!([record["event"], record["action"], record["outcome"]]);
        assert_eq!(own.iter().map(summary).collect::<Vec<_>>(), vec![json!(["SYS_READ", "report", "success"]); 2]);
        assert!(!json!(own).to_string().contains("secret/app"));
        assert_eq!(send_request(worker, "once", "GET", "auth/token/lookup-self", "").await.0, 200);
        assert_eq!(post(worker, "once", "sdk/report", &body(3, &[])).await.0, 401);
    });
}

#[test]
fn counts_are_clamped_and_reach_the_metrics_even_without_read_counts() {
    on_a_node_with(
        |config| config.usage.enabled = false,
        async |worker, _| {
            write(worker).await;
            for (sequence, stale, failed) in [(1, 3, 2), (2, 1_u64 << 50, 1_u64 << 50)] {
                let report = with(body(sequence, &[(URI, 1)]), "stale_serves", json!(stale));
                accepted(worker, "root", &with(report, "refresh_failures", json!(failed))).await;
            }
            let metrics = root(worker, "GET", "sys/metrics", Value::Null).await;
            let count = |name: &str| {
                metrics["Counters"].as_array().unwrap().iter().find(|it| it["Name"] == name).unwrap()["Count"].as_f64()
            };
            assert_eq!(count("keyward_stale_secret_serves"), Some(1_000_003.0));
            assert_eq!(count("keyward_sdk_refresh_failures"), Some(100_002.0));
            assert_eq!(held(worker).await, [""; 0]);
        },
    );
}

#[test]
fn a_malformed_report_is_refused_and_counts_nothing() {
    on_a_node(async |worker, _| {
        write(worker).await;
        let valid = with(body(1, &[(URI, 1)]), "stale_serves", json!(1));
        let holds = |holds: &[(&str, u64)]| body(1, holds)["holds"].take();
        for (name, value, code) in [
            ("instance", json!("abc"), "INVALID_FIELD"),
            ("instance", json!(format!("+{}", "1".repeat(31))), "INVALID_FIELD"),
            ("sequence", json!(-1), "INVALID_FIELD"),
            ("sequence", Value::Null, "INVALID_FIELD"),
            ("client", json!(""), "INVALID_FIELD"),
            ("client", json!("a".repeat(65)), "INVALID_FIELD"),
            ("client", json!("go\u{1b}[2J"), "INVALID_FIELD"),
            ("refresh_failures", json!(1.5), "INVALID_FIELD"),
            ("holds", json!({}), "INVALID_FIELD"),
            ("holds", json!([URI]), "INVALID_FIELD"),
            ("holds", json!([{ "uri": URI }]), "INVALID_FIELD"),
            ("holds", holds(&[(URI, 1 << 32)]), "INVALID_FIELD"),
            ("holds", holds(&[("keyward+kv2://secret/app#key", 1)]), "INVALID_FIELD"),
            ("holds", holds(&[("keyward+kv2://secret/app?version=1", 1)]), "INVALID_FIELD"),
            ("holds", holds(&vec![(URI, 1); HOLDS_MAX + 1]), "INVALID_FIELD"),
            ("holds", json!([{ "uri": URI, "version": 1, "key": "a" }]), "UNKNOWN_FIELD"),
            ("value", json!("a"), "UNKNOWN_FIELD"),
        ] {
            let (status, problem) = post(worker, "root", "sdk/report", &with(valid.clone(), name, value)).await;
            assert_eq!((status, &problem["code"]), (400, &json!(code)), "{name}: {problem}");
        }
        assert_eq!(post(worker, "root", "sdk/report", &body(1, &[("secret/app", 1)])).await.0, 400);
        assert_eq!(post(worker, "root", "sdk/report", &json!({})).await.0, 400);
        assert_eq!(post(worker, "root", "sdk/report?a=1", &valid).await.0, 400);
        assert_eq!(send_request(worker, "root", "GET", "sdk/report", "").await.0, 405);
        assert_eq!((held(worker).await.len(), holders::counters(&worker.app)), (0, Counters::default()));

        accepted(worker, "root", &body(1, &vec![(URI, 1); HOLDS_MAX])).await;
        assert_eq!(held(worker).await, ["token 1"]);
    });
}
