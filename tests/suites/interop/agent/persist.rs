//! `cache.persist`, by which a sidecar continues the token and the leases of its init container.

use keyward_tests::database::{Database, Product, ROLE};

use super::*;

const CACHE: &str = "cache/keyward-agent-cache.json";
const KEY: &str = "cache/keyward-agent-cache.key";
const SINK: &str = r#"sink "file" { config = { path = "sink" } }"#;
const ACCOUNT: &str = r#"template {
  destination = "user"
  contents    = "{{ with secret \"database/creds/app\" }}{{ .Data.username }}{{ end }}"
}"#;

/// Runs an init container to its end.
fn initialised(server: &Server, template: &str, settings: &str) -> Process {
    let mut agent = configured(server, template, settings);
    run_with(&mut agent, "-exit-after-auth", 0);
    agent
}

/// Like [`initialised`], with a bound token and no sink.
fn initialised_with_binding(server: &Server, template: &str, settings: &str) -> Process {
    let mut agent = configured(server, template, settings);
    edit(&agent, "vault {", "vault { bind_token = true");
    edit(&agent, SINK, "");
    run_with(&mut agent, "-exit-after-auth", 0);
    agent
}

fn configured(server: &Server, template: &str, settings: &str) -> Process {
    let mut root = server.client();
    root.post("sys/auth/userpass", &json!({"type": "userpass"})).expect(204);
    let user = json!({"password": "a made-up phrase", "token_policies": ["app", "accounts"]});
    assert!(root.post("auth/userpass/users/app", &user).status < 300);

    let config = format!(
        r#"vault {{ address = "{}" }}
           auto_auth {{
             method "userpass" {{ config = {{ username = "app", password_file_path = "phrase" }} }}
             {SINK}
           }}
           cache {{ persist "kubernetes" {{ path = "cache" {settings} }} }}
           {template}"#,
        server.address
    );
    Process::with(&[("agent.hcl", &config), ("phrase", "a made-up phrase")])
}

fn edit(agent: &Process, old: &str, new: &str) {
    agent.write("agent.hcl", &agent.read("agent.hcl").replace(old, new));
}

fn saved_token(agent: &Process) -> String {
    text(&serde_json::from_str::<Value>(&agent.read(CACHE)).unwrap()["token"])
}

fn run_with(agent: &mut Process, flag: &str, code: i32) {
    agent.start(binary(), &["agent", "-config=agent.hcl", flag]);
    agent.expect_exit(code);
}

fn server_with_accounts(database: &Database) -> Server {
    let server = server();
    let mut root = server.client();
    root.put("sys/mounts/database", &json!({"type": "database"})).expect(204);
    assert!(root.put("database/config/main", &database.config()).status < 300);
    root.put("database/roles/app", &json!({"db_name": "main", "member_of": ROLE, "default_ttl": 12})).expect(204);
    let policy = r#"path "database/creds/app" { capabilities = ["read"] }"#;
    root.put("sys/policies/acl/accounts", &json!({"policy": policy})).expect(204);
    server
}

/// Runs a sidecar until it has renewed the account, and starts it once more.
fn assert_keeps_account(agent: &mut Process, database: &Database) {
    let user = agent.read("user");

    agent.start(binary(), &["agent", "-config=agent.hcl"]);
    wait_until("a renewal", || database.statement_log().contains(&format!("ALTER ROLE \"{user}\" VALID UNTIL")));
    agent.wait("log", "the agent is ready");
    agent.signal("TERM");
    agent.expect_exit(0);

    run_with(agent, "-exit-after-auth", 0);
    assert_eq!(agent.read("user"), user);
}

#[test]
fn the_first_account_is_renewed_unless_it_was_revoked() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = server_with_accounts(&database);
    let mut agent = initialised(&server, ACCOUNT, "");
    let user = agent.read("user");
    assert_keeps_account(&mut agent, &database);
    assert!(!agent.path(KEY).exists());

    assert!(server.client().put("sys/leases/revoke-prefix/database/creds/app", &json!({})).status < 300);
    run_with(&mut agent, "-exit-after-auth", 0);
    assert_ne!(agent.read("user"), user);
}

#[test]
fn the_first_account_of_a_bound_token_is_renewed_and_never_given_up_for_lack_of_its_key() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = server_with_accounts(&database);
    let mut agent = initialised_with_binding(&server, ACCOUNT, "");
    assert_keeps_account(&mut agent, &database);

    fs::remove_file(agent.path(KEY)).unwrap();
    run_with(&mut agent, "-exit-after-auth", 1);
    agent.wait("log", "is bound to a key that this agent does not have");
}

#[test]
fn a_bound_token_is_passed_on_apart_from_its_key() {
    let server = server();
    let mut agent = initialised_with_binding(&server, PASSWORD, "");
    let token = saved_token(&agent);
    assert_eq!(agent.mode(KEY), 0o600);
    assert!(!agent.read(CACHE).contains(&agent.read(KEY)));

    let mut copy = keyward_tests::client::Client::new(&server.address, &token);
    assert_eq!(copy.get("auth/token/lookup-self").status, 401);

    run_with(&mut agent, "-exit-after-auth", 0);
    assert_eq!(saved_token(&agent), token);

    // Without leases, nothing is lost with the key.
    fs::remove_file(agent.path(KEY)).unwrap();
    run_with(&mut agent, "-exit-after-auth", 0);
    assert_ne!(saved_token(&agent), token);
}

#[test]
fn the_key_is_removed_with_the_file() {
    let server = server();
    let mut agent = initialised_with_binding(&server, PASSWORD, "keep_after_import = false");
    assert!(agent.path(KEY).exists());

    run_with(&mut agent, "-exit-after-auth", 0);
    assert!(!agent.path(KEY).exists());
}

#[test]
fn the_key_is_not_for_the_readers_of_a_sink() {
    let server = server();
    let mut agent = configured(&server, PASSWORD, "");
    edit(&agent, "vault {", "vault { bind_token = true");

    run_with(&mut agent, "-exit-after-auth", 1);
    agent.wait("log", "its key must be in a file");
    assert!(!agent.path(KEY).exists());
}

#[test]
fn a_revoked_token_or_a_damaged_file_leads_to_a_login() {
    let server = server();
    let mut agent = initialised(&server, PASSWORD, "");
    assert_eq!(agent.mode(CACHE), 0o600);
    assert!(!agent.read(CACHE).contains("hunter1"));

    server.client().post("auth/token/revoke", &json!({"token": agent.read("sink")})).expect(204);
    run_with(&mut agent, "-exit-after-auth", 0);
    agent.wait("log", "its leases are replaced");

    agent.write(CACHE, "{");
    run_with(&mut agent, "-exit-after-auth", 0);
    agent.wait("log", "is damaged");
}

#[test]
fn another_role_does_not_get_the_token() {
    let server = server();
    let mut agent = initialised(&server, PASSWORD, "exit_on_err = true");

    edit(&agent, "\"app\"", "\"other\"");
    run_with(&mut agent, "-exit-after-auth", 1);
    agent.wait("log", "of another user, server or role");
}

#[test]
fn the_file_can_be_removed_after_its_import() {
    let server = server();
    let mut agent = initialised(&server, PASSWORD, "keep_after_import = false");
    let token = agent.read("sink");

    run_with(&mut agent, "-exit-after-auth", 0);
    assert_eq!(agent.read("sink"), token);
    assert!(!agent.path(CACHE).exists());
}

#[test]
fn the_startup_probe_needs_every_file() {
    let server = server();
    let mut agent = initialised(&server, PASSWORD, "");
    run_with(&mut agent, "-check-files", 0);

    fs::remove_file(agent.path("password")).unwrap();
    run_with(&mut agent, "-check-files", 1);
    agent.wait("log", "`password` is not written yet");
}
