//! Warnings about rules that can match nothing.

use super::*;

#[test]
fn a_rule_that_matches_nothing_gets_the_right_spelling() {
    on_a_node(async |worker, _| {
        root(worker, 200, "POST", "identity/group", json!({ "name": "ops" })).await;
        for (path, kind) in [("old", "kv"), ("team/kv", "kv-v2"), ("database", "database"), ("transit", "transit")] {
            root(worker, 204, "POST", &format!("sys/mounts/{path}"), json!({ "type": kind })).await;
        }
        let role = json!({ "db_name": "main", "creation_statements": "SELECT 1" });
        root(worker, 204, "POST", "database/roles/app", role).await;
        let policy = |effect: &str, action: &str, resource: &str| {
            let actions = [format!("secrets:{action}")];
            json!({ "effect": effect, "principal": "group:ops", "actions": actions, "resources": [resource] })
                .to_string()
        };
        let cedar =
            |id: &str| format!(r#"@id("a") forbid (principal, action, resource in Keyward::Folder::"default|{id}");"#);
        for (text, expected) in [
            (policy("deny", "*", "database/creds/app"), Some("write `database/app`")),
            (policy("deny", "*", "database/static-roles/*"), Some("write `database/*`")),
            (policy("deny", "*", "transit/keys/pay/rotate"), Some("write `transit/pay`")),
            (policy("deny", "*", "transit/export/*"), Some("write `transit/*`")),
            (policy("deny", "read", "secret/data/prod/*"), Some("write `secret/prod/*`")),
            (policy("deny", "read", "sys/policies/*"), Some("only ACL policies")),
            (policy("deny", "read", "team/kv/*"), Some("keyward+kv2://team%2Fkv/")),
            (policy("deny", "read", "keyward+kv2://secrets/*"), Some("no mount `secrets`")),
            (policy("deny", "lease", "secret/app"), Some("can never apply")),
            (policy("deny", "destroy", "database/app"), Some("`secrets:issue-lease`")),
            (policy("allow", "read-break-glass", "old/prod/*"), Some("`secrets:read-break-glass` can never")),
            (cedar("keyward+db://database/creds/"), Some("write `database/*`")),
            (cedar("keyward+kv2://secret/prod"), Some("`keyward+kv2://secret/prod/`")),
            (cedar("secret/prod/"), Some("`keyward+kv2://secret/prod/`")),
            (cedar("keyward+kv2://team%2Fkv/prod/"), None),
            (policy("deny", "read", "database/app"), Some("add `secrets:issue-lease`")),
            (policy("deny", "read", "database/*"), Some("add `secrets:issue-lease`")),
            (policy("deny", "read", "database/other"), None),
            (policy("deny", "*", "database/app"), None),
            (policy("deny", "*", "transit/*"), None),
            (policy("deny", "*", "old/prod/*"), None),
            (policy("deny", "*", "prod/db"), None),
        ] {
            let change = json!({ "changes": [{ "name": "a", "text": text }] });
            let found = root(worker, 200, "POST", "policies/validate", change).await;
            assert_eq!(found["valid"], true, "{text}: {found}");
            let warnings = found["warnings"].to_string();
            assert!(expected.map_or(warnings == "[]", |part| warnings.contains(part)), "{text}: {warnings}");
        }
    });
}
