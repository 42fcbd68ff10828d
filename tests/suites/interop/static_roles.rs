//! Static roles on real databases: with one user beside a real Vault, and with two users through rotations.

mod application;
mod followers;
mod guide;
mod incidents;
mod one_user;
mod reports;
mod two_users;

use std::time::Duration;

use keyward_tests::client::{Client, Response};
use keyward_tests::database::{Database, Product};
use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Account {
    name: String,
    password: String,
}

impl Account {
    /// Reads `db/static-creds/` followed by `role`, which may have a query.
    fn read(client: &mut Client, role: &str) -> Self {
        Self::of(&client.get(&format!("db/static-creds/{role}")).expect(200).json())
    }

    fn of(response: &Value) -> Self {
        let text = |name: &str| response["data"][name].as_str().unwrap().to_owned();
        Self { name: text("username"), password: text("password") }
    }

    fn works(&self, database: &Database) -> bool {
        database.login(&self.name, &self.password).is_ok()
    }
}

/// Mounts the engine at `db/`, with the connection `main`.
fn set_up(root: &mut Client, database: &Database) {
    root.post("sys/mounts/db", &json!({ "type": "database" })).expect(204);
    assert!(root.post("db/config/main", &database.config()).status < 300);
}

#[track_caller]
fn assert_says(response: Response, status: u16, part: &str) {
    let text = response.expect(status).text();
    assert!(text.contains(part), "{text}");
}

/// Starts a rotation of a role with further members of the request, and returns its path.
fn start(root: &mut Client, role: &str, mut request: Value) -> String {
    request["path"] = json!(format!("db/static-roles/{role}"));
    format!("rotations/{}", root.post("rotations", &request).expect(201).json()["id"].as_str().unwrap())
}

/// Takes a step, and waits for the state that it leads to.
fn step(root: &mut Client, rotation: &str, name: &str, state: &str) {
    let body = if name == "complete" { json!({ "force": true, "reason": "test" }) } else { json!({}) };
    let response = root.post(&format!("{rotation}/{name}"), &body);
    assert!(response.status < 300, "{name}: {}", response.text());
    wait_for_state(root, rotation, state);
}

#[track_caller]
fn wait_for_state(root: &mut Client, rotation: &str, state: &str) -> Value {
    let mut last = Value::Null;
    let reached = suite::try_wait(WAIT_MAX, || {
        suite::rest(Duration::from_millis(20));
        last = root.get(rotation).expect(200).json();
        (last["state"] == state && last["pending"].is_null()).then_some(())
    });
    assert!(reached.is_some(), "not {state}: {last}");
    last
}

#[test]
fn postgres_keeps_an_application_working() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let root = &mut server.client();
    set_up(root, &database);
    for check in [
        two_users::no_query_fails,
        two_users::accepted_harm_locks_out_the_idle_user,
        two_users::completion_waits_for_a_connection,
        two_users::a_password_works_while_a_secret_has_a_copy,
        two_users::doctor_names_the_copy_that_a_role_waits_for,
        two_users::completion_warns_if_the_old_password_still_works,
        two_users::creation_leaves_nothing_behind_and_takes_nothing_over,
        two_users::a_rotation_needs_the_right_of_rotate_role_and_shows_no_password,
        one_user::rotates_in_steps,
        one_user::a_rejected_password_is_not_served,
        one_user::each_user_has_one_owner,
        reports::exposure_follows_passwords_and_leases,
    ] {
        check(root, &database);
    }
    followers::a_watched_program_follows_at_once(&server);
    followers::a_reader_is_told_of_each_new_password(&server, &database);
    followers::a_hook_learns_the_role_and_its_users(root);
    guide::run(&server, &database);
    guide::commands(&server, &database);
}

#[test]
fn mariadb_keeps_an_application_working() {
    alternate_on(Product::MariaDb);
}

#[test]
fn mysql_keeps_an_application_working() {
    alternate_on(Product::MySql);
}

fn alternate_on(product: Product) {
    let Some(database) = Database::start(product) else { return };
    let server = Server::dev();
    let root = &mut server.client();
    set_up(root, &database);
    two_users::no_query_fails(root, &database);
    two_users::creation_leaves_nothing_behind_and_takes_nothing_over(root, &database);
    guide::commands(&server, &database);
}
