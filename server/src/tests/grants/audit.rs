//! The audit records of issue, renewal and revocation.

use keyward_core::audit::references;

use super::*;

/// Sends a request, and returns its status and body with its records.
async fn recorded(
    worker: &Rc<Worker>,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> (u16, Value, Vec<Value>) {
    let request = crate::testing::request(worker, token, method, path, &body.to_string());
    let id = request.id.to_uuid();
    let (status, body) = execute_request(worker, request).await;
    (status, body, records(worker).into_iter().filter(|record| record["request_id"] == id).collect())
}

fn uri(path: &str) -> String {
    format!("keyward+kv2://secret/{path}")
}

/// One line per record: event, outcome, action, purpose, and the path behind `resource_ref`. `-` stands for none.
fn summary(worker: &Worker, records: &[Value]) -> Vec<String> {
    let keys = worker.app.barrier.keyring().unwrap();
    let line = |record: &Value| {
        let paths = ["dev/a", "dev/b", "prod/a", "prod/b", "prod/app/db"];
        let path = paths.into_iter().find(|path| {
            let references = references::of_uri(&keys, &uri(path));
            record["resource_ref"] == references.resource && record["pointer_ref"] == references.pointer
        });
        let members = ["event", "outcome", "action", "purpose_of_use"].map(|name| record[name].as_str().unwrap_or("-"));
        format!("{} {}", members.join(" "), path.unwrap_or("-"))
    };
    records.iter().map(line).collect()
}

fn batch(items: &[(&str, bool)]) -> Value {
    let items: Vec<_> =
        items.iter().map(|(path, required)| json!({ "uri": uri(path), "required": required })).collect();
    json!({ "items": items, "purpose": "start" })
}

#[test]
fn each_item_of_a_batch_has_its_own_record() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        let body = batch(&[("dev/a", false), ("prod/a", true), ("prod/b", true), ("dev/b", false)]);
        let (status, _, records) = recorded(worker, &token, "POST", "grants/batch", &body).await;
        assert_eq!(status, 201);
        assert_eq!(
            summary(worker, &records),
            [
                "SECRET_DENY deny read start dev/a",
                "SECRET_DENY deny read start dev/b",
                "GRANT_ISSUED success read start prod/a",
                "GRANT_ISSUED success read start prod/b",
            ]
        );
        assert!(
            records[..2].iter().all(|record| record["code"] == "ACCESS_DENIED" && record["decision_id"].is_string())
        );
    });
}

#[test]
fn a_refused_batch_names_no_allowed_secret() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        let body = batch(&[("dev/a", true), ("dev/b", false), ("prod/a", true)]);
        let (status, refused, records) = recorded(worker, &token, "POST", "grants/batch", &body).await;
        assert_eq!(status, 403);
        assert_eq!(
            summary(worker, &records),
            [
                "SECRET_DENY deny read start dev/a",
                "SECRET_DENY deny read start dev/b",
                "GRANT_ISSUED deny read start -"
            ]
        );
        assert!(records.iter().all(|record| record["decision_id"] == refused["decision_id"]));
    });
}

#[test]
fn a_single_issue_is_recorded_and_a_replay_names_no_grant() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        for (path, expected, has_grant) in [
            ("dev/a", "SECRET_DENY deny read demo dev/a", false),
            ("prod/a", "GRANT_ISSUED success read demo prod/a", true),
            ("prod/b", "GRANT_ISSUED error read demo prod/b", false),
        ] {
            let body = json!({ "uri": uri(path), "purpose": "demo", "jti": "once" });
            let (_, _, records) = recorded(worker, &token, "POST", "grants", &body).await;
            assert_eq!(summary(worker, &records), [expected]);
            assert_eq!(records[0].get("grant").is_some(), has_grant, "{}", records[0]);
        }
    });
}

#[test]
fn a_renewal_records_the_new_grant_as_issued_and_the_old_one_as_revoked() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        activate(worker, &renewable().to_string()).await;
        let old = issue(worker, &token, json!({})).await;
        let path = format!("{}/renew", path_of(&old));
        let (_, new, records) = recorded(worker, &token, "POST", &path, &json!({})).await;
        assert_eq!(
            summary(worker, &records),
            ["GRANT_ISSUED success read demo prod/app/db", "GRANT_REVOKED success revoke demo prod/app/db"]
        );
        assert_eq!([&records[0]["grant"]["id"], &records[1]["grant"]["id"]], [&new["grant_id"], &old["grant_id"]]);

        let (status, _, records) = recorded(worker, &token, "POST", &path, &json!({})).await;
        assert_eq!(status, 409);
        assert_eq!(summary(worker, &records), ["GRANT_ISSUED error read demo prod/app/db"]);
        assert_eq!(records[0]["grant"]["id"], old["grant_id"]);
    });
}

#[test]
fn each_revoked_grant_has_its_own_record() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        let grant = issue(worker, &token, json!({})).await;
        // The second request changes nothing, but its record still names the grant.
        for _ in 0..2 {
            let (_, _, records) = recorded(worker, &token, "DELETE", &path_of(&grant), &Value::Null).await;
            assert_eq!(summary(worker, &records), ["GRANT_REVOKED success revoke demo prod/app/db"]);
            assert_eq!(records[0]["grant"]["id"], grant["grant_id"]);
        }
        issue(worker, &token, json!({ "uri": uri("prod/a"), "purpose": "one" })).await;
        issue(worker, &token, json!({ "uri": uri("prod/b"), "purpose": "other" })).await;
        let selector = json!({ "selector": { "subject": "self" } });
        let mut lines = summary(worker, &recorded(worker, &token, "POST", "grants/revoke", &selector).await.2);
        lines.sort();
        assert_eq!(lines, ["GRANT_REVOKED success revoke one prod/a", "GRANT_REVOKED success revoke other prod/b"]);
    });
}

#[test]
fn a_refused_use_records_the_grant_and_its_purpose() {
    on_a_node(async |worker, _| {
        with_a_secret(worker).await;
        let token = reader(worker, "app").await;
        let grant = issue(worker, &token, json!({})).await;
        activate(worker, &rule("deny", &json!({})).to_string()).await;
        let before = records(worker).len();
        assert_eq!(code(&read(worker, &token, grant["handle"].as_str().unwrap(), READ).await), "ACCESS_DENIED");
        let records = &records(worker)[before..];
        assert_eq!(
            summary(worker, records),
            ["GRANT_REVOKED success revoke demo prod/app/db", "SECRET_DENY deny read demo prod/app/db"]
        );
        assert!(records.iter().all(|record| record["grant"]["id"] == grant["grant_id"]));
    });
}
