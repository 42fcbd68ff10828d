//! The routes for people, machines and entries do only what the caller could do by their steps.

use keyward_tests::client::Client;
use keyward_tests::server::Server;
use serde_json::{Value, json};

use crate::http::Request;

const ROUTES: &str = "sys/people* sys/machines* sys/groups* sys/access/*";
const FILE_ROUTES: &str = "sys/team*";
const RULES: &str = "sys/authz/policies";
const DIRECTORY: &str = "sys/directory/search";
const IDENTITY: &str = "identity/*";
const LOGINS: &str = "auth/*";
/// No right replaces it.
const INVITATION: &str = "invitation";

/// A request for each endpoint, with the rights that it needs.
fn calls(round: usize) -> Vec<(&'static str, Value, Vec<&'static str>)> {
    let entry = json!({ "who": "job", "level": "read", "path": "secret/folder" });
    let join = json!({ "join": ["crew"] });
    let machine = json!({ "name": format!("job{round}"), "address": "unused" });
    vec![
        ("sys/people", Value::Null, vec![ROUTES, DIRECTORY]),
        ("sys/people", json!({ "name": format!("ann{round}") }), vec![ROUTES, IDENTITY, LOGINS]),
        ("sys/people/ann", Value::Null, vec![ROUTES]),
        ("sys/people/ann", join.clone(), vec![ROUTES, IDENTITY]),
        ("sys/people/ann/invite", json!({}), vec![ROUTES, LOGINS]),
        ("sys/machines", Value::Null, vec![ROUTES, DIRECTORY]),
        ("sys/machines", machine, vec![ROUTES, IDENTITY, LOGINS]),
        ("sys/machines/job/rotate", json!({}), vec![ROUTES, LOGINS]),
        ("sys/machines/job/lines", json!({ "address": "unused" }), vec![ROUTES, LOGINS]),
        ("sys/machines/ci/branch", json!({ "branch": "next" }), vec![ROUTES, LOGINS]),
        ("sys/machines/job", Value::Null, vec![ROUTES]),
        ("sys/machines/job", join, vec![ROUTES, IDENTITY]),
        ("sys/groups", Value::Null, vec![ROUTES, DIRECTORY]),
        ("sys/groups", json!({ "name": format!("group{round}") }), vec![ROUTES, IDENTITY]),
        ("sys/access/entries", Value::Null, vec![ROUTES, RULES]),
        ("sys/access/renew", json!({}), vec![ROUTES, RULES]),
        // A refusal would tell a caller who cannot list that this is a folder.
        ("sys/access/allow", entry.clone(), vec![ROUTES, RULES]),
        ("sys/access/remove", entry, vec![ROUTES, RULES]),
        ("sys/invitation", Value::Null, vec![INVITATION]),
        ("sys/invitation", json!({ "password": "a-password-of-my-own" }), vec![INVITATION]),
    ]
}

pub(crate) fn requests() -> Vec<Request> {
    let file = json!({ "file": "[end]" });
    let of_files = [("sys/team", Value::Null), ("sys/team/plan", file.clone()), ("sys/team/apply", file)];
    let calls = calls(0).into_iter().map(|(path, body, _)| (path, body)).chain(of_files);
    calls.map(|(path, body)| if body.is_null() { Request::get(path) } else { Request::post(path, &body) }).collect()
}

/// Written step by step, because `sys/machines` would call an issuer.
fn add_ci_machine(root: &mut Client) {
    root.post("sys/auth/jobs", &json!({ "type": "jwt" })).expect(204);
    let role = json!({ "role_type": "jwt", "user_claim": "project_id", "bound_claims": { "ref": "main" } });
    assert!(root.post("auth/jobs/role/ci", &role).status < 300);

    let entity = root.post("identity/entity/name/ci", &json!({ "metadata": { "kind": "machine" } })).expect(200).json();
    let methods = root.get("sys/auth").expect(200).json();
    let accessor = &methods["data"]["jobs/"]["accessor"];
    let alias = json!({ "name": "42", "mount_accessor": accessor, "canonical_id": entity["data"]["id"] });
    root.post("identity/entity-alias", &alias).expect(200);
}

fn give_caller(root: &mut Client, rights: &[&str]) {
    let paths = rights.iter().flat_map(|right| right.split(' '));
    let blocks: Vec<_> = paths.map(|path| format!(r#"path "{path}" {{ policy = "sudo" }}"#)).collect();
    root.put("sys/policies/acl/caller", &json!({ "policy": blocks.join("\n") })).expect(204);
}

fn export(client: &mut Client) -> String {
    client.get("sys/team").expect(200).json()["data"]["file"].as_str().unwrap().to_owned()
}

#[test]
fn a_plan_needs_only_its_route_and_a_file_the_rights_of_its_changes() {
    let server = Server::dev();
    let mut root = server.client();
    root.post("secret/data/folder/secret-marker", &json!({ "data": { "key": "secret-marker" } })).expect(200);
    root.post("sys/machines", &json!({ "name": "job", "address": "unused" })).expect(200);
    let made = root.post("auth/token/create", &json!({ "policies": ["caller"] })).expect(200).json();
    let mut caller = root.with_token(made["auth"]["client_token"].as_str().unwrap());

    // A refusal would tell a caller who cannot list that this is a folder.
    let entry = "[access]\nweb = [{ read = \"secret/folder\" }]\n";
    let before = export(&mut root);
    let after = before.replace("job = {}\n", "job = {}\nweb = {}\n").replace("[access]\n", entry);
    let file = json!({ "file": after });

    let all = [FILE_ROUTES, RULES, IDENTITY, LOGINS];
    for lacking in all {
        let held: Vec<_> = all.into_iter().filter(|right| *right != lacking).collect();
        give_caller(&mut root, &held);
        let status = if lacking == FILE_ROUTES { 403 } else { 200 };
        for (response, expected) in [
            (caller.get("sys/team"), status),
            (caller.post("sys/team/plan", &file), status),
            (caller.post("sys/team/apply", &file), 403),
        ] {
            let text = response.text();
            assert_eq!(response.status, expected, "without {lacking}: {text}");
            assert!(!text.contains("secret-marker"), "{text}");
        }
        assert_eq!(export(&mut root), before, "without {lacking}");
    }

    give_caller(&mut root, &all);
    caller.post("sys/team/apply", &file).expect(200);
    assert_eq!(export(&mut caller), after);
}

#[test]
fn each_team_route_needs_the_rights_of_its_steps() {
    let server = Server::dev();
    let mut root = server.client();
    root.post("secret/data/folder/secret-marker", &json!({ "data": { "key": "secret-marker" } })).expect(200);
    root.post("sys/people", &json!({ "name": "ann" })).expect(200);
    root.post("sys/machines", &json!({ "name": "job", "address": "unused" })).expect(200);
    add_ci_machine(&mut root);
    root.post("sys/access/allow", &json!({ "who": "ann", "level": "read", "path": "secret/rule-marker" })).expect(200);
    let made = root.post("auth/token/create", &json!({ "policies": ["caller"] })).expect(200).json();
    let mut caller = root.with_token(made["auth"]["client_token"].as_str().unwrap());
    let all = [ROUTES, RULES, DIRECTORY, IDENTITY, LOGINS];
    for (round, lacking) in all.into_iter().enumerate() {
        let held: Vec<_> = all.into_iter().filter(|right| *right != lacking).collect();
        give_caller(&mut root, &held);
        for (path, body, needs) in calls(round) {
            let response = if body.is_null() { caller.get(path) } else { caller.post(path, &body) };
            let text = response.text();
            let status = if needs.iter().all(|right| held.contains(right)) { 200 } else { 403 };
            assert_eq!(response.status, status, "{path} without {lacking}: {text}");
            assert!(!text.contains("secret-marker"), "{path}: {text}");
            assert!(lacking != RULES || !text.contains("rule-marker"), "{path}: {text}");
        }
    }
}
