//! Shadow mode for rules, scopes and the decision point.

use std::time::{Duration, Instant};

use keyward_node::config::PdpMode;

use super::*;

/// The secret, the reason and the count of each row.
async fn denied(root: &Client<'_>, query: &str) -> Vec<String> {
    let report = root.get(&format!("sys/reports/denied{query}")).await.ok();
    let line = |row: &Value| format!("{} {} {}", row["secret"], row["reason"], row["denials"]).replace('"', "");
    report["data"]["rows"].as_array().unwrap().iter().map(line).collect()
}

#[test]
fn a_draft_records_what_it_would_refuse_and_decides_nothing() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let (ann, bob) = (root.person("ann", ALL).await, root.person("bob", "").await);
        let mut forbid = allow("ann", &["read"], json!({}));
        forbid["effect"] = json!("deny");
        let id = root.draft("pay", &json!([forbid, allow("bob", &["read"], json!({}))])).await;
        let path = format!("policies/drafts/{id}/shadow");
        assert_eq!(ann.post(&path, json!({})).await.status, 403);
        root.post(&path, json!({})).await.ok();

        ann.get(DB).await.ok();
        ann.read(URI).await.ok();
        ann.write("db").await;
        assert_eq!(bob.get(DB).await.status, 403);
        let expected = ["secret/prod/payments/db SHADOW_RULES 2"];
        assert_eq!(denied(&root, "?shadow=true").await, expected);
        assert!(!denied(&root, "").await.concat().contains("SHADOW"));

        root.send("DELETE", &path, "").await.ok();
        ann.get(DB).await.ok();
        root.post(&path, json!({})).await.ok();
        root.post(&format!("policies/drafts/{id}/activate"), json!({ "force": true })).await.ok();
        assert_eq!([ann.get(DB).await.status, bob.get(DB).await.status], [403, 200]);
        assert!(root.get("policies/active").await.ok()["shadow"].is_null());
        assert_eq!(denied(&root, "?shadow=true").await, expected);
    });
}

#[test]
fn the_short_names_of_a_draft_follow_the_mounts() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", ALL).await;
        let mut forbid = allow("ann", &["read"], json!({}));
        forbid["effect"] = json!("deny");
        let id = root.draft("pay", &forbid).await;
        root.post(&format!("policies/drafts/{id}/shadow"), json!({})).await.ok();
        ann.get(DB).await.ok();

        // From now on, `prod/payments/*` is in this mount and no longer in the default one.
        root.post("sys/mounts/prod", json!({ "type": "kv-v2" })).await.ok();
        ann.get(DB).await.ok();
        assert_eq!(denied(&root, "?shadow=true").await, ["secret/prod/payments/db SHADOW_RULES 1"]);

        root.post(&format!("policies/drafts/{id}/activate"), json!({ "force": true })).await.ok();
        ann.get(DB).await.ok();
    });
}

#[test]
fn a_missing_scope_is_recorded_and_the_request_is_served() {
    let set = |config: &mut Config| config.enforcement.shadow_scopes = true;
    on_a_node_with(set, async |worker, _| {
        let root = Client::root(worker).await;
        root.person("ann", ALL).await;
        root.post("auth/token/create", json!({ "id": "job", "policies": ["ann"], "scopes": ["secrets.read"] }))
            .await
            .ok();
        let job = Client { token: "job".into(), ..root.clone() };
        job.get(DB).await.ok();
        job.write("db").await;
        assert_eq!(denied(&root, "?shadow=true").await, ["secret/prod/payments/db SHADOW_SCOPE 1"]);
    });
}

#[test]
fn no_request_waits_for_an_engine_in_shadow_mode() {
    let set = |config: &mut Config| config.enforcement.pdp_mode = Some(PdpMode::Shadow);
    with_configured_engine(set, async |Scene { engine, root, ann, .. }| {
        engine.script(|call| match resource(&call.body) {
            id if id.ends_with("slow") => Reply::Hang,
            id => Reply::json(json!({ "decision": !id.ends_with("refused") })),
        });
        for name in ["slow", "refused", "permitted"] {
            ann.write(name).await;
        }
        let (deadline, mut rows) = (Instant::now() + Duration::from_secs(30), Vec::new());
        while rows.len() < 2 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(50)).await;
            rows = denied(root, "?shadow=true").await;
        }
        rows.sort();
        assert_eq!(
            rows,
            ["secret/prod/payments/refused SHADOW_PDP 1", "secret/prod/payments/slow SHADOW_PDP_UNAVAILABLE 1"]
        );
    });
}
