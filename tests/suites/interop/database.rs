//! The database engine on real databases: beside a real Vault, with third-party clients, and where it does more.

mod admin;
mod clients;
mod guide;
mod production;
mod responses;

use std::process::Command;
use std::time::Duration;

use keyward_tests::client::{Client, Response};
use keyward_tests::database::{ADMIN, Database, PASSWORD, Product, ROLE};
use keyward_tests::server::{ROOT, Server, binary};
use keyward_tests::suite;
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(30);
const CREATE: &str = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"#;

struct Account {
    lease: String,
    name: String,
    password: String,
}

/// Mounts the engine at `db/`, with the connection `main` and its role `app`.
fn set_up(root: &mut Client, database: &Database) {
    root.post("sys/mounts/db", &json!({ "type": "database" })).expect(204);
    root.post("db/config/main", &database.config()).expect(204);
    root.post("db/roles/app", &json!({ "db_name": "main", "member_of": ROLE, "verify": true })).expect(204);
}

fn issue(root: &mut Client, role: &str) -> Account {
    let issued = root.get(&format!("db/creds/{role}")).expect(200).json();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let data = &issued["data"];
    Account { lease: text(&issued["lease_id"]), name: text(&data["username"]), password: text(&data["password"]) }
}

fn revoke(root: &mut Client, account: &Account) -> Response {
    root.put("sys/leases/revoke", &json!({ "lease_id": account.lease, "sync": true }))
}

#[track_caller]
fn assert_says(response: Response, status: u16, part: &str) {
    let response = response.expect(status);
    let text = response.header("keyward-warning").map_or_else(|| response.text(), str::to_owned);
    assert!(text.contains(part) && !text.contains(PASSWORD), "{text}");
}

#[test]
fn no_account_is_left_behind() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut command = Command::new(binary());
    command.args(["server", "--dev", "--dev-root-token-id", ROOT, "--dev-listen-address", "127.0.0.1:0"]);
    let mut server = Server::launch(command.env("KEYWARD_LOG", "info,tokio_postgres=debug")).unwrap();
    let root = &mut server.client();
    set_up(root, &database);
    let noisy = [CREATE, "DO $$ BEGIN RAISE NOTICE '%', '{{password}}'; END $$"];
    root.post("db/roles/noisy", &json!({ "db_name": "main", "creation_statements": noisy })).expect(204);
    let account = issue(root, "noisy");
    revoke(root, &account).expect(204);
    for check in [
        members_can_work_and_are_capped,
        a_failed_trial_saves_nothing,
        a_lease_keeps_its_revocation_statements,
        a_taken_name_is_not_revoked,
        a_deleted_connection_still_revokes,
    ] {
        check(root, &database);
        assert_eq!(database.accounts(), [""; 0]);
    }
    server.kill();
    assert!(!server.stderr().contains(&account.password), "the log has a statement or a notice");
}

fn members_can_work_and_are_capped(root: &mut Client, database: &Database) {
    let policy = "length = 33\nrule \"charset\" { charset = \"abcdefgh\" }";
    root.post("sys/policies/password/long", &json!({ "policy": policy })).expect(204);
    root.post("db/roles/app", &json!({ "max_accounts": 1, "credential_config": "password_policy=long" })).expect(204);
    let account = issue(root, "app");
    assert_eq!(account.password.len(), 33);
    database.login(&account.name, &account.password).unwrap().query("INSERT INTO items VALUES (1)").unwrap();
    assert!(!database.statement_log().contains(&account.password));
    assert_says(root.get("db/creds/app"), 503, "max_accounts");
    revoke(root, &account).expect(204);
    let next = issue(root, "app");
    revoke(root, &next).expect(204);
    root.post("db/roles/app", &json!({ "max_accounts": 0 })).expect(204);
}

fn a_failed_trial_saves_nothing(root: &mut Client, _: &Database) {
    for (mut role, part) in [
        (json!({ "member_of": "missing" }), "trial creation"),
        (json!({ "creation_statements": [CREATE, "GRANT missing TO \"{{name}}\""] }), "trial creation"),
        (json!({ "creation_statements": CREATE, "revocation_statements": "DROP ROLE missing" }), "trial revocation"),
        (json!({ "creation_statements": CREATE, "member_of": ROLE }), "either member_of or"),
    ] {
        (role["db_name"], role["verify"]) = (json!("main"), json!(true));
        assert_says(root.post("db/roles/tried", &role), 400, part);
        root.get("db/roles/tried").expect(404);
    }
}

fn a_lease_keeps_its_revocation_statements(root: &mut Client, database: &Database) {
    let mut role =
        json!({ "db_name": "main", "creation_statements": CREATE, "revocation_statements": "DROP missing;" });
    root.post("db/roles/own", &role).expect(204);
    let first = issue(root, "own");
    assert!(revoke(root, &first).status >= 400);
    role["revocation_statements"] = json!(r#"INSERT INTO items VALUES (7); DROP ROLE "{{name}}""#);
    root.post("db/roles/own", &role).expect(204);
    revoke(root, &first).expect(204);
    let second = issue(root, "own");
    root.delete("db/roles/own").expect(204);
    revoke(root, &second).expect(204);
    assert_eq!(database.sql("SELECT count(*) FROM items WHERE id = 7"), [["2"]]);
}

fn a_taken_name_is_not_revoked(root: &mut Client, database: &Database) {
    root.post("db/config/main", &json!({ "username_template": "fixed_{{.RoleName}}" })).expect(204);
    let account = issue(root, "app");
    assert_says(root.get("db/creds/app"), 500, "exists already");
    database.login("fixed_app", &account.password).unwrap();
    revoke(root, &account).expect(204);
    root.post("db/config/main", &json!({ "username_template": "" })).expect(204);
}

fn a_deleted_connection_still_revokes(root: &mut Client, database: &Database) {
    let (first, second) = (issue(root, "app"), issue(root, "app"));
    let mut elsewhere = database.config();
    elsewhere["connection_url"] = database.connection_url().replace("127.0.0.1", "localhost").into();
    let moved = json!({ "connection_url": elsewhere["connection_url"] });
    assert_says(root.post("db/config/main", &moved), 400, "give `password` again");

    assert_says(root.delete("db/config/main"), 204, "unrevoked leases (2)");
    root.get("db/config/main").expect(404);
    root.list("db/config").expect(404);
    assert_says(root.get("db/creds/app"), 500, "failed to find entry");
    assert_says(root.post("db/config/main", &elsewhere), 400, "revoke their leases first");
    database.login(&first.name, &first.password).unwrap();
    revoke(root, &first).expect(204);
    assert_eq!(database.accounts(), [second.name]);
    root.delete("sys/mounts/db").expect(204);
}

/// MariaDB commits each statement, so the server can be killed on either side of the change.
#[test]
fn a_crash_during_rotate_root_loses_no_password() {
    let Some(database) = Database::start(Product::MariaDb) else { return };
    let folder = tempfile::tempdir().unwrap();
    let mut server = Server::durable(folder.path());
    let token = server.initialise();
    set_up(&mut server.client().with_token(&token), &database);
    let half = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT missing TO '{{name}}'@'%'";
    let role = json!({ "db_name": "main", "creation_statements": half, "verify": true });
    assert_says(server.client().with_token(&token).post("db/roles/half", &role), 400, "trial creation");
    suite::wait_for("the trial's account to be dropped", WAIT_MAX, || database.accounts().is_empty().then_some(()));
    let alter = "ALTER USER '{{username}}'@'%' IDENTIFIED BY '{{password}}'";
    for (statements, is_changed) in [(["DO SLEEP(9.1)", alter], false), ([alter, "DO SLEEP(9.2)"], true)] {
        let mut root = server.client().with_token(&token);
        root.post("db/config/main", &json!({ "root_rotation_statements": statements })).expect(204);
        let running = format!(
            "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO = '{}'",
            statements[usize::from(is_changed)]
        );
        std::thread::scope(|scope| {
            let request = scope.spawn(|| root.try_call("POST", "db/rotate-root/main", &[], None).is_ok());
            suite::wait_for("the rotation's statement", WAIT_MAX, || database.sql(&running).pop());
            server.kill();
            assert!(!request.join().unwrap());
        });
        assert_eq!(database.login(ADMIN, PASSWORD).is_err(), is_changed);
        server = Server::durable(folder.path());
        let account = issue(&mut server.client().with_token(&token), "app");
        database.login(&account.name, &account.password).unwrap();
    }

    let root = &mut server.client().with_token(&token);
    root.post("db/config/main", &json!({ "root_rotation_statements": "DO 1" })).expect(204);
    assert_says(root.post("db/rotate-root/main", &json!({})), 503, "not confirmed");
    root.post("db/config/main", &json!({ "root_rotation_statements": [] })).expect(204);
    root.post("db/rotate-root/main", &json!({})).expect(204);
    let stale = json!({ "password": PASSWORD, "verify_connection": false });
    assert_says(root.post("db/config/main", &stale), 204, "the one from rotate-root stays in use");
    issue(root, "app");
    root.put("sys/leases/revoke-prefix/db/creds/app", &json!({})).expect(204);
    assert_eq!(database.accounts(), [""; 0]);
}
