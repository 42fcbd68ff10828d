//! Identity templates in ACL policies, and the alias metadata that logins supply to them.

use std::process::Command;

use keyward_tests::client::Client;
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::{self, Server};
use serde_json::{Value, json};

const PROJECT: &str = "{{identity.entity.metadata.project}}";

#[test]
fn a_templated_deny_holds_whatever_the_value_contains() {
    let server = Server::dev();
    let mut root = server.client();
    let (mut user, entity) = user(&mut root);
    let text = rule("secret/data/*", "read") + &rule(&format!("secret/data/{PROJECT}/prod"), "deny");
    for wildcards in [false, true] {
        let policy = json!({ "policy": text, "allow_wildcards_in_identity_templates": wildcards });
        root.put("sys/policies/acl/app", &policy).expect(204);
        for project in ["app", "group/app", "+", "*", "a+b", "a*", "+*", "group/+/app"] {
            set_project(&mut root, &entity, project);
            assert_eq!(user.get(&format!("secret/data/{project}/prod")).status, 403, "{project} {wildcards}");
            assert_eq!(user.get(&format!("secret/data/{project}/dev")).status, 404, "{project} {wildcards}");
        }
    }
}

#[test]
fn a_narrower_templated_rule_restricts_but_does_not_grant() {
    let server = Server::dev();
    let mut root = server.client();
    let (mut user, entity) = user(&mut root);
    let text = rule("secret/data/*", "read") + &rule(&format!("secret/data/{PROJECT}/prod"), "delete");
    root.put("sys/policies/acl/app", &json!({ "policy": text })).expect(204);
    for (project, delete) in [("app", 204), ("group/app", 403), ("+", 403)] {
        set_project(&mut root, &entity, project);
        let path = format!("secret/data/{project}/prod");
        assert_eq!((user.get(&path).status, user.delete(&path).status), (403, delete), "{project}");
        user.get("secret/data/other/prod").expect(404);
    }
}

#[test]
fn explain_names_the_cause_of_a_skipped_rule() {
    let server = Server::dev();
    let mut root = server.client();
    let (mut user, entity) = user(&mut root);
    let path = format!("secret/data/{PROJECT}/*");
    root.put("sys/policies/acl/app", &json!({ "policy": rule(&path, "read") })).expect(204);
    for (project, cause, advice) in [
        (None, "no_value", "has no value"),
        (Some("a+b"), "wildcard", "allow_wildcards_in_identity_templates"),
        (Some("group/app"), "slash", "allow_slashes_in_identity_templates"),
    ] {
        if let Some(project) = project {
            set_project(&mut root, &entity, project);
        }
        let uri = format!("keyward+kv2://secret/{}/db", project.unwrap_or("app"));
        let response = root.post("policies/explain", &json!({ "subject": "user:ann", "uri": uri })).expect(200).json();
        let skipped = &response["acl"]["policies"][0]["skipped"][0];
        assert_eq!([&skipped["rule"], &skipped["template"], &skipped["cause"]], [&*path, PROJECT, cause], "{response}");

        let mut command = Command::new(server::binary());
        command.args(["authz", "explain", "-for=user:ann", &uri]).env_clear();
        let output = command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", root.token()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(advice) && text.contains(PROJECT) && !text.contains("`app` has no rule"), "{text}");
    }
    let other = json!({ "subject": "user:ann", "uri": "keyward+kv2://secret/other/db" });
    assert_eq!(root.post("policies/explain", &other).json()["acl"]["policies"][0].get("skipped"), None);

    let policy = json!({ "policy": rule(&path, "read"), "allow_slashes_in_identity_templates": true });
    root.put("sys/policies/acl/app", &policy).expect(204);
    user.get("secret/data/group/app/db").expect(404);
}

#[test]
fn approle_tokens_see_the_metadata_of_their_own_login() {
    let server = Server::dev();
    let mut root = server.client();
    let metadata = format!("identity.entity.aliases.{}.metadata", approle(&mut root));
    let text = rule("secret/data/roles/*", "read")
        + &rule(&format!("secret/data/roles/{{{{{metadata}.role_name}}}}"), "deny")
        + &rule(&format!("secret/data/zones/{{{{{metadata}.zone}}}}"), "read")
        + &rule("auth/token/create", "update");
    root.put("sys/policies/acl/app", &json!({ "policy": text })).expect(204);
    let [west, east] = ["west", "east"].map(|zone| approle_login(&mut root, &json!({ "zone": zone })));
    let [mut west, mut east] = [west, east].map(|auth| root.with_token(auth["client_token"].as_str().unwrap()));
    let child = east.post("auth/token/create", &json!({})).expect(200).json();
    let mut child = root.with_token(child["auth"]["client_token"].as_str().unwrap());
    let statuses = |client: &mut Client| {
        ["roles/web", "roles/other", "zones/west", "zones/east"]
            .map(|path| client.get(&format!("secret/data/{path}")).status)
    };
    assert_eq!(statuses(&mut west), [403, 404, 404, 403]);
    assert_eq!(statuses(&mut east), [403, 404, 403, 404]);
    assert_eq!(statuses(&mut child), [403, 404, 403, 404]);

    let query = json!({ "subject": "user:web", "uri": "keyward+kv2://secret/roles/web" });
    assert_eq!(root.post("policies/explain", &query).expect(200).json()["decision"], "deny");
    let who = root.post("policies/who-can", &json!({ "uri": "keyward+kv2://secret/zones/west" })).expect(200).json();
    let role = who["who"].as_array().unwrap().iter().find(|line| line["subject"] == "approle role web");
    assert_eq!(role.map(|line| &line["tokens"]), Some(&json!(1)), "{who}");
}

/// As in Vault. In a rule for `{{…}}*`, an empty value would grant every name.
#[test]
fn secret_ids_and_aliases_take_no_empty_value() {
    let server = Server::dev();
    let mut root = server.client();
    let accessor = approle(&mut root);
    for metadata in [r#"{"zone": ""}"#, "team=a,zone="] {
        let refused = root.post("auth/approle/role/web/secret-id", &json!({ "metadata": metadata })).expect(400);
        assert!(refused.text().contains("invalid value for key"), "{}", refused.text());
    }
    let alias = |zone: &str| json!({ "name": "a", "mount_accessor": accessor, "custom_metadata": { "zone": zone } });
    root.post("identity/entity-alias", &alias("")).expect(400);
    root.post("identity/entity-alias", &alias("west")).expect(200);
}

#[test]
fn an_approle_login_writes_its_alias_only_when_the_metadata_changes() {
    let server = Server::dev();
    let mut root = server.client();
    approle(&mut root);
    let [first, same, other] = ["west", "west", "east"].map(|zone| {
        let auth = approle_login(&mut root, &json!({ "zone": zone }));
        alias(&mut root, &auth)
    });
    assert_eq!(first, same);
    assert_eq!(other["metadata"], json!({ "role_name": "web", "zone": "east" }));
    assert_ne!(other["last_update_time"], first["last_update_time"]);
}

#[test]
fn alias_and_token_metadata_match_vault() {
    let Some(vault) = Vault::start() else { return };
    let server = Server::dev();
    let [theirs, ours] = [vault.client(), server.client()].map(|mut root| {
        approle(&mut root);
        let many: Value = (0..70).map(|n| (n.to_string(), json!("v".repeat(600)))).collect();
        let mut seen = Vec::new();
        let mut record = |root: &mut Client, auth: Value| {
            let alias = alias(root, &auth);
            seen.push(json!({ "token": auth["metadata"], "alias": alias["metadata"], "name": alias["name"] }));
        };
        for metadata in [json!({}), json!({ "zone": "west", "role_name": "forged" }), many, json!({})] {
            let auth = approle_login(&mut root, &metadata);
            record(&mut root, auth);
        }
        let auth = userpass_login(&mut root);
        record(&mut root, auth);
        root.post("auth/token/roles/ci", &json!({ "allowed_entity_aliases": "*" }));
        let token = json!({ "entity_alias": "Bob", "meta": { "job": "7" }, "policies": ["default"] });
        let auth = root.post("auth/token/create/ci", &token).expect(200).json()["auth"].take();
        record(&mut root, auth);
        seen
    });
    for (theirs, ours) in theirs.iter().zip(&ours) {
        assert_eq!(ours, theirs);
    }
}

fn rule(path: &str, capability: &str) -> String {
    format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}\n")
}

/// A client of the user `ann`, who has the policy `app`, and the id of her entity.
fn user(root: &mut Client) -> (Client, String) {
    let auth = userpass_login(root);
    (root.with_token(auth["client_token"].as_str().unwrap()), auth["entity_id"].as_str().unwrap().to_owned())
}

fn userpass_login(root: &mut Client) -> Value {
    root.post("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    root.post("auth/userpass/users/ann", &json!({ "password": "p", "token_policies": "app" })).expect(204);
    root.without_token().post("auth/userpass/login/Ann", &json!({ "password": "p" })).expect(200).json()["auth"].take()
}

fn set_project(root: &mut Client, entity: &str, project: &str) {
    root.post(&format!("identity/entity/id/{entity}"), &json!({ "metadata": { "project": project } })).expect(204);
}

/// Enables AppRole with the role `web`, and returns the mount accessor.
fn approle(root: &mut Client) -> String {
    root.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
    root.post("auth/approle/role/web", &json!({ "token_policies": "app", "role_id": "web-id" }));
    root.get("sys/auth").json()["data"]["approle/"]["accessor"].as_str().unwrap().to_owned()
}

/// Logs in with a new secret id that has this metadata.
fn approle_login(root: &mut Client, metadata: &Value) -> Value {
    let created =
        root.post("auth/approle/role/web/secret-id", &json!({ "metadata": metadata.to_string() })).expect(200);
    let credentials = json!({ "role_id": "web-id", "secret_id": created.json()["data"]["secret_id"] });
    root.without_token().post("auth/approle/login", &credentials).expect(200).json()["auth"].take()
}

fn alias(root: &mut Client, auth: &Value) -> Value {
    let entity = root.get(&format!("identity/entity/id/{}", auth["entity_id"].as_str().unwrap())).expect(200);
    entity.json()["data"]["aliases"][0].take()
}
