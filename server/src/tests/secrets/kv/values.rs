use super::*;
use crate::testing::on_a_node;

const OWN_FOLDER: &str = r#"path "secret/data/mine/*" { capabilities = ["create", "update", "read"] }
    path "secret/metadata/prod/*" { capabilities = ["read"] }"#;

#[test]
fn a_copy_of_all_versions_needs_the_right_to_read_each() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db", &["old", "current"]).await;
        write(worker, "prod/single", &["current"]).await;
        token(worker, "by-rule", OWN_FOLDER).await;
        rule(worker, "allow", "by-rule", &["read"], "secret/prod/*", json!({ "aliases": ["current"] })).await;
        let acl = r#"path "secret/data/prod/*" { capabilities = ["read"] denied_parameters = { version = ["1"] } }"#;
        token(worker, "by-acl", &format!("{OWN_FOLDER}\n{acl}")).await;

        let all = json!({ "all_versions": true });
        for caller in ["by-rule", "by-acl"] {
            assert_eq!(get(worker, caller, "secret/data/prod/db?version=1").await.0, 403);
            assert_eq!(bulk(worker, caller, copy("prod/db", "mine/all", &all)).await, 403, "{caller}");
            assert_eq!(metadata(worker, "mine/all").await, Value::Null);
            assert_eq!(bulk(worker, caller, copy("prod/db", &format!("mine/{caller}"), &json!({}))).await, 200);
            assert_eq!(bulk(worker, caller, copy("prod/single", &format!("mine/{caller}-1"), &all)).await, 200);
        }
    });
}

#[test]
fn the_refusal_of_an_undo_tells_nothing_of_a_version_that_the_caller_may_not_read() {
    on_a_node(async |worker, _| {
        for data in [json!({ "PASS": "1", "URL": "${PASS}" }), json!({ "URL": "x" })] {
            root(worker, "POST", "secret/data/prod/db", &json!({ "data": data })).await;
        }
        token(worker, "current", r#"path "secret/data/prod/*" { capabilities = ["patch"] }"#).await;
        token(worker, "key", "").await;
        rule(worker, "allow", "current", &["read"], "secret/prod/*", json!({ "aliases": ["current"] })).await;
        rule(worker, "allow", "key", &["read"], "secret/prod/db#URL", Value::Null).await;
        root(worker, "POST", "auth/token/create", &json!({ "id": "app", "policies": ["current", "key"] })).await;

        let undo = json!({ "op": "edit", "uri": uri("prod/db"), "variables": { "URL": { "undo": true } } });
        assert_eq!(bulk(worker, "root", undo.clone()).await, 409);
        assert_eq!(bulk(worker, "app", undo).await, 200);
    });
}

#[test]
fn a_version_that_the_same_batch_makes_old_is_not_copied() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db", &["first"]).await;
        let acl =
            r#"path "secret/data/prod/*" { capabilities = ["read", "update"] denied_parameters = { version = [] } }"#;
        token(worker, "app", &format!("{OWN_FOLDER}\n{acl}")).await;
        let set = json!({ "op": "set", "uri": uri("prod/db"), "value": "second", "expected_version": null });
        let operations = json!([set, copy("prod/db", "mine/all", &json!({ "all_versions": true }))]);
        for atomic in [true, false] {
            call(worker, "app", "POST", "bulk", &json!({ "operations": operations, "atomic": atomic })).await;
            assert_eq!(metadata(worker, "mine/all").await, Value::Null, "atomic: {atomic}");
        }
    });
}

#[test]
fn deny_on_current_version_covers_every_spelling() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db", &["old", "current"]).await;
        token(worker, "app", r#"path "secret/*" { capabilities = ["read"] }"#).await;
        rule(worker, "deny", "app", &["read"], "secret/prod/*", json!({ "aliases": ["current"] })).await;
        for family in ["data", "subkeys"] {
            for query in ["", "alias=", "alias=current", "version=0", "version=-1&alias=", "version=&alias="] {
                let path = format!("secret/{family}/prod/db?{query}");
                assert_eq!(get(worker, "app", &path).await.0, 403, "{path}");
            }
        }
        assert_eq!(get(worker, "app", "secret/data/prod/db?alias=previous").await.0, 200);
    });
}

#[test]
fn rule_cannot_override_acl_deny_on_any_route() {
    on_a_node(async |worker, _| {
        for path in ["prod/db", "dev/db"] {
            write(worker, path, &["one", "two"]).await;
        }
        token(worker, "app", DENY_PROD).await;
        let actions = ["read", "metadata", "write", "delete", "undelete", "destroy", "promote"];
        rule(worker, "allow", "app", &actions, "secret/*", Value::Null).await;
        let (versions, none) = (json!({ "versions": [1] }), Value::Null);
        let alias = json!({ "alias": "mine", "version": 2, "expected_previous_version": null });
        for (method, route, body) in [
            ("GET", "subkeys/{}/db", &none),
            ("LIST", "detailed-metadata/{}/", &none),
            ("GET", "aliases/{}/db", &none),
            ("POST", "aliases/{}/db", &alias),
            ("POST", "delete/{}/db", &versions),
            ("POST", "undelete/{}/db", &versions),
            ("POST", "destroy/{}/db", &versions),
        ] {
            let path = |folder| format!("secret/{}", route.replace("{}", folder));
            assert_eq!(call(worker, "app", method, &path("prod"), body).await.0, 403, "{method} {route}");
            assert!(call(worker, "app", method, &path("dev"), body).await.0 < 300, "{method} {route}");
        }
        let destroy = json!({ "op": "destroy", "uri": uri("prod/db"), "versions": [1] });
        assert_eq!(bulk(worker, "app", destroy).await, 403);
    });
}

#[test]
fn wildcard_does_not_expose_denied_metadata_via_non_vault_routes() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db", &["one"]).await;
        let all = r#"path "secret/*" { capabilities = ["read", "list", "update"] }"#;
        token(worker, "wide", &format!("{all}\n{DENY_PROD}")).await;
        let promote = r#"path "secret/aliases/*" { capabilities = ["read", "update"] }"#;
        token(worker, "promoter", &format!("{promote}\n{DENY_PROD}")).await;
        let alias = json!({ "alias": "mine", "version": 1, "expected_previous_version": null });

        assert_eq!(call(worker, "wide", "LIST", "secret/detailed-metadata/prod/", &Value::Null).await.0, 403);
        assert_eq!(get(worker, "wide", "secret/aliases/prod/db").await.0, 403);
        assert_eq!(call(worker, "wide", "POST", "secret/aliases/prod/db", &alias).await.0, 403);
        assert_eq!(get(worker, "promoter", "secret/aliases/prod/db").await.0, 200);
        assert_eq!(call(worker, "promoter", "POST", "secret/aliases/prod/db", &alias).await.0, 204);
    });
}

#[test]
fn wildcard_grants_no_more_than_narrower_rules_on_standard_routes() {
    on_a_node(async |worker, _| {
        root(worker, "POST", "sys/mounts/mail-aliases", &json!({ "type": "kv-v2" })).await;
        for value in ["one", "two"] {
            root(worker, "POST", "mail-aliases/data/ro/x", &json!({ "data": { "k": value } })).await;
        }
        let policy = r#"path "mail-aliases/*" { capabilities = ["read", "list", "update"] }
            path "mail-aliases/data/ro/*" { capabilities = ["read"] }
            path "mail-aliases/metadata/ro/*" { capabilities = ["read"] }"#;
        token(worker, "app", policy).await;
        let roll_back = json!({ "alias": "current", "version": 1, "expected_previous_version": 2 });
        assert_eq!(call(worker, "app", "POST", "mail-aliases/aliases/ro/x", &roll_back).await.0, 403);
        assert_eq!(call(worker, "app", "LIST", "mail-aliases/detailed-metadata/ro/", &Value::Null).await.0, 403);
        assert_eq!(get(worker, "app", "mail-aliases/aliases/ro/x").await.0, 200);

        let params = json!({ "subject": "policy:app", "action": "promote", "uri": "keyward+kv2://mail-aliases/ro/x" });
        let explained = root(worker, "POST", "policies/explain", &params).await;
        assert_eq!(explained["decision"], "deny");
        assert!(explained["other_route"].as_str().unwrap().contains("wildcard"), "{explained}");
        let params = json!({ "path": "mail-aliases/aliases/ro/x" });
        let (_, capabilities) = call(worker, "app", "POST", "sys/capabilities-self", &params).await;
        assert_eq!(capabilities["capabilities"], json!(["read"]));
    });
}

#[test]
fn alias_does_not_bypass_parameter_rule_on_version() {
    on_a_node(async |worker, _| {
        write(worker, "prod/db", &["old", "current"]).await;
        token(
            worker,
            "app",
            r#"path "secret/data/*" { capabilities = ["read"] denied_parameters = { version = [] } }"#,
        )
        .await;
        for path in ["secret/data/prod/db", "secrets/prod/db"] {
            assert_eq!(get(worker, "app", &format!("{path}?alias=previous")).await.0, 403, "{path}");
            assert_eq!(get(worker, "app", &format!("{path}?alias=current")).await.0, 200, "{path}");
        }
        token(
            worker,
            "aliases",
            r#"path "secret/data/*" { capabilities = ["read"] allowed_parameters = { alias = [] } }"#,
        )
        .await;
        assert_eq!(get(worker, "aliases", "secret/data/prod/db?alias=previous").await.0, 200);
    });
}

#[test]
fn rules_see_no_version_in_kv_version_1() {
    on_a_node(async |worker, _| {
        root(worker, "POST", "sys/mounts/flat", &json!({ "type": "kv" })).await;
        root(worker, "POST", "flat/db", &json!({ "k": "value" })).await;
        token(worker, "app", r#"path "flat/*" { capabilities = ["read"] }"#).await;
        rule(worker, "deny", "app", &["read"], "flat/*", json!({ "aliases": ["current"] })).await;
        assert_eq!(get(worker, "app", "flat/db?alias=previous").await.0, 403);
    });
}
