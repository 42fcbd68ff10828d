use super::*;
use crate::testing::{execute_request, on_a_node, request_with};

const READ_SOURCE: &str = r#"path "secret/data/source" { capabilities = ["read"] }
    path "secret/metadata/source" { capabilities = ["read"] }"#;

fn set(path: &str, value: &str, expected: Value) -> Value {
    let mut set = json!({ "op": "set", "uri": uri(path), "value": { "k": value } });
    set["expected_version"] = expected;
    set
}

#[test]
fn parameter_rules_apply_to_bulk_values() {
    on_a_node(async |worker, _| {
        write(worker, "source", &["bad", "good"]).await;
        for (caller, capabilities, limit) in [
            ("denies", r#""create", "update""#, r#"denied_parameters = { data = [{ k = "bad" }] }"#),
            ("allows", r#""create", "update""#, r#"allowed_parameters = { data = [{ k = "good" }] options = [] }"#),
            ("creates", r#""create""#, r#"denied_parameters = { data = [{ k = "bad" }] }"#),
        ] {
            let own = format!("path \"secret/data/{caller}/*\" {{ capabilities = [{capabilities}] {limit} }}");
            token(worker, caller, &format!("{READ_SOURCE}\n{own}")).await;
            let (to, none) = (format!("{caller}/a"), json!({}));
            let plain = json!({ "data": { "k": "bad" } });
            assert_eq!(call(worker, caller, "POST", &format!("secret/data/{to}"), &plain).await.0, 403);

            assert_eq!(bulk(worker, caller, set(&to, "bad", json!(0))).await, 403, "{caller}");
            assert_eq!(bulk(worker, caller, copy("source?version=1", &to, &none)).await, 403, "{caller}");
            assert_ne!(bulk(worker, caller, copy("source", &to, &json!({ "all_versions": true }))).await, 200);
            assert_eq!(metadata(worker, &to).await, Value::Null, "{caller}");

            assert_eq!(bulk(worker, caller, copy("source", &to, &none)).await, 200, "{caller}");
            assert_eq!(bulk(worker, caller, set(&format!("{caller}/b"), "good", json!(0))).await, 200, "{caller}");
        }
    });
}

#[test]
fn bulk_passes_required_parameters() {
    on_a_node(async |worker, _| {
        let policy =
            r#"path "secret/data/*" { capabilities = ["create", "update"] required_parameters = ["options"] }"#;
        token(worker, "app", policy).await;
        assert_eq!(bulk(worker, "app", set("a", "one", json!(0))).await, 200);
        assert_eq!(bulk(worker, "app", set("a", "two", json!(1))).await, 200);
        assert_eq!(bulk(worker, "app", set("a", "three", Value::Null)).await, 403);
    });
}

#[test]
fn bulk_needs_create_for_a_new_secret_and_update_for_an_existing_one() {
    on_a_node(async |worker, _| {
        write(worker, "source", &["value"]).await;
        write(worker, "old", &["value"]).await;
        for capability in ["create", "update"] {
            let policy = format!("{READ_SOURCE}\npath \"secret/data/*\" {{ capabilities = [\"{capability}\"] }}");
            token(worker, capability, &policy).await;
        }
        let any = json!({ "expected_version": null });
        for operation in [set("new", "x", json!(0)), set("new#k", "x", Value::Null), copy("source", "new", &any)] {
            assert_eq!(bulk(worker, "update", operation).await, 403);
        }
        for operation in [set("old", "x", Value::Null), set("old#k", "x", Value::Null), copy("source", "old", &any)] {
            assert_eq!(bulk(worker, "create", operation).await, 403);
        }
        assert_eq!(bulk(worker, "update", set("old", "x", Value::Null)).await, 200);

        let twice = json!({ "operations": [set("new", "one", Value::Null), set("new", "two", Value::Null)] });
        call(worker, "create", "POST", "bulk", &twice).await;
        assert_eq!(metadata(worker, "new").await["current_version"], 1);
    });
}

#[test]
fn labels_change_only_where_the_metadata_route_allows_it() {
    on_a_node(async |worker, _| {
        for (path, team) in [("source", "red"), ("old", "blue")] {
            write(worker, path, &["value"]).await;
            label(worker, path, team).await;
        }
        let writer = format!("{READ_SOURCE}\npath \"secret/data/*\" {{ capabilities = [\"create\", \"update\"] }}");
        token(worker, "writer", &writer).await;
        for (caller, capability) in [("denied", "deny"), ("labeller", "update")] {
            let policy = format!("{writer}\npath \"secret/metadata/*\" {{ capabilities = [\"{capability}\"] }}");
            token(worker, caller, &policy).await;
        }
        let with_labels = json!({ "custom_metadata": true, "expected_version": null });
        for (caller, to) in [("denied", "old"), ("writer", "old"), ("denied", "new")] {
            assert_eq!(bulk(worker, caller, copy("source", to, &with_labels)).await, 403, "{caller} {to}");
        }
        let create = json!({ "environment": "prod", "path": "a", "ownerTeam": "red", "rotationStrategy": "manual" });
        assert_eq!(call(worker, "denied", "POST", "secrets", &create).await.0, 403);
        assert_eq!(metadata(worker, "old").await["custom_metadata"]["team"], "blue");

        assert_eq!(call(worker, "writer", "POST", "secrets", &create).await.0, 201);
        for (caller, to) in [("labeller", "old"), ("writer", "new")] {
            assert_eq!(bulk(worker, caller, copy("source", to, &with_labels)).await, 200, "{caller} {to}");
            assert_eq!(metadata(worker, to).await["custom_metadata"]["team"], "red");
        }
    });
}

#[test]
fn no_route_deletes_versions_that_the_delete_route_denies() {
    on_a_node(async |worker, _| {
        write(worker, "db", &["one", "two"]).await;
        let (id, before) = (id_of(worker, "db").await, metadata(worker, "db").await);
        let rights = r#"path "secret/data/*" { capabilities = ["create", "read", "delete"] }
            path "secret/metadata/*" { capabilities = ["read"] }"#;
        let limited = r#"capabilities = ["update"] denied_parameters = { versions = [1] }"#;
        for (caller, limit) in [("denied", r#"capabilities = ["deny"]"#), ("limited", limited)] {
            token(worker, caller, &format!("{rights}\npath \"secret/delete/*\" {{ {limit} }}")).await;
            assert_eq!(call(worker, caller, "POST", "secret/delete/db", &json!({ "versions": [1] })).await.0, 403);

            let delete = json!({ "op": "delete", "uri": uri("db"), "versions": [1] });
            assert_eq!(bulk(worker, caller, delete).await, 403, "{caller}");
            assert_eq!(bulk(worker, caller, copy("db", "moved", &json!({ "op": "move" }))).await, 403, "{caller}");
            for path in [format!("secrets/{id}/versions/1"), format!("secrets/{id}")] {
                assert_eq!(call(worker, caller, "DELETE", &path, &Value::Null).await.0, 403, "{caller} {path}");
            }
            assert_eq!(metadata(worker, "db").await, before);
        }
        token(worker, "deleter", r#"path "secret/delete/*" { capabilities = ["update"] }"#).await;
        assert_eq!(bulk(worker, "deleter", json!({ "op": "delete", "uri": uri("db"), "versions": [1] })).await, 200);
    });
}

#[test]
fn undeleting_a_whole_secret_obeys_parameter_rules_on_versions() {
    on_a_node(async |worker, _| {
        write(worker, "db", &["one", "two"]).await;
        root(worker, "POST", "secret/delete/db", &json!({ "versions": [1, 2] })).await;
        let policy =
            r#"path "secret/undelete/*" { capabilities = ["update"] allowed_parameters = { versions = [2] } }"#;
        token(worker, "app", policy).await;
        let path = format!("secrets/{}/undelete", id_of(worker, "db").await);
        assert_eq!(call(worker, "app", "POST", &path, &json!({})).await.0, 403);
    });
}

#[test]
fn setting_one_key_needs_patch_or_the_right_to_read_the_others() {
    on_a_node(async |worker, _| {
        for path in ["db", "egress"] {
            write(worker, path, &["value"]).await;
        }
        let classify = format!("secrets/{}/classification", id_of(worker, "egress").await);
        root(worker, "PUT", &classify, &json!({ "classification": 2, "egressOnly": true })).await;
        for (caller, capabilities, plain, egress_only) in [
            ("update", r#""update""#, 403, 403),
            ("both", r#""read", "update""#, 200, 409),
            ("patch", r#""patch""#, 200, 200),
        ] {
            token(worker, caller, &format!("path \"secret/data/*\" {{ capabilities = [{capabilities}] }}")).await;
            assert_eq!(bulk(worker, caller, set("db#host", "other", Value::Null)).await, plain, "{caller}");
            assert_eq!(bulk(worker, caller, set("egress#host", "other", Value::Null)).await, egress_only, "{caller}");
            assert_eq!(bulk(worker, caller, set("new#host", "other", Value::Null)).await, 403, "{caller}");
        }
    });
}

#[test]
fn disabling_a_version_obeys_parameter_rules() {
    on_a_node(async |worker, _| {
        write(worker, "db", &["one", "two"]).await;
        let policy =
            r#"path "secret/metadata/*" { capabilities = ["update"] allowed_parameters = { custom_metadata = [] } }"#;
        token(worker, "labeller", policy).await;
        let path = format!("secrets/{}/versions/1/disable", id_of(worker, "db").await);
        assert_eq!(call(worker, "labeller", "POST", &path, &json!({})).await.0, 403);
    });
}

#[test]
fn move_does_not_treat_partial_copy_as_complete() {
    on_a_node(async |worker, _| {
        write(worker, "history", &["one", "two"]).await;
        write(worker, "labelled", &["one"]).await;
        label(worker, "labelled", "red").await;
        for from in ["history", "labelled"] {
            let (partial, whole) = (format!("{from}-partial"), format!("{from}-whole"));
            assert_eq!(bulk(worker, "root", copy(from, &partial, &json!({}))).await, 200);
            assert_eq!(bulk(worker, "root", copy(from, &partial, &json!({ "op": "move" }))).await, 409, "{from}");
            let all = json!({ "all_versions": true, "custom_metadata": true });
            assert_eq!(bulk(worker, "root", copy(from, &whole, &all)).await, 200, "{from}");
            assert_eq!(bulk(worker, "root", copy(from, &whole, &json!({ "op": "move" }))).await, 200, "{from}");
        }
    });
}

#[test]
fn create_only_caller_can_retry_request() {
    on_a_node(async |worker, _| {
        write(worker, "source", &["value"]).await;
        token(worker, "app", r#"path "secret/data/*" { capabilities = ["create", "read"] }"#).await;
        let body = json!({ "operations": [set("new", "one", Value::Null)] }).to_string();
        for _ in 0..2 {
            assert_eq!(bulk(worker, "app", copy("source", "copy", &json!({}))).await, 200);
            let repeated =
                request_with(worker, &[("x-vault-token", "app"), ("idempotency-key", "once")], "POST", "bulk", &body);
            assert_eq!(execute_request(worker, repeated).await.1["results"][0]["version"], 1);
        }
        assert_eq!(bulk(worker, "app", copy("new", "copy", &json!({}))).await, 409);
        assert_eq!(metadata(worker, "copy").await["current_version"], 1);
    });
}

#[test]
fn denial_names_the_route_that_caused_it() {
    on_a_node(async |worker, _| {
        for (path, team) in [("source", "red"), ("old", "blue")] {
            write(worker, path, &["value"]).await;
            label(worker, path, team).await;
        }
        let policy = r#"path "secret/data/*" { capabilities = ["create", "update", "read", "delete"] }
            path "secret/metadata/*" { capabilities = ["read"] }
            path "secret/delete/*" { capabilities = ["deny"] }"#;
        token(worker, "app", policy).await;
        let batch = |operation| json!({ "operations": [operation] });
        let with_labels = json!({ "custom_metadata": true, "expected_version": null });
        for (method, path, body, hint) in [
            (
                "POST",
                "bulk".to_owned(),
                batch(copy("source", "old", &with_labels)),
                "needs `update` on secret/metadata/old",
            ),
            (
                "POST",
                "bulk".to_owned(),
                batch(copy("source", "new", &json!({ "op": "move" }))),
                "denies secret/delete/source",
            ),
            ("DELETE", format!("secrets/{}", id_of(worker, "old").await), Value::Null, "denies secret/delete/old"),
        ] {
            let (_, problem) = call(worker, "app", method, &path, &body).await;
            assert!(problem["hint"].as_str().is_some_and(|text| text.contains(hint)), "{hint}: {problem}");
        }
    });
}
