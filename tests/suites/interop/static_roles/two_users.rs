//! Two users that take turns.

use keyward_tests::client::Client;
use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::{Value, json};

use super::application::Application;
use super::{Account, WAIT_MAX, assert_says, set_up, start, step, wait_for_state};

pub(super) fn role(name: &str, period: &str) -> Value {
    json!({
        "db_name": "main", "username": format!("{name}_a"), "alternate_username": format!("{name}_b"),
        "member_of": ROLE, "rotation_period": period, "verify": true,
    })
}

pub(super) fn no_query_fails(root: &mut Client, database: &Database) {
    root.post("db/static-roles/app", &role("app", "720h")).expect(204);
    let first = Account::read(root, "app");
    let (early, late) = (Application::start(database, first.clone()), Application::start(database, first.clone()));
    let both_query = || [&early, &late].map(|application| application.query_with(None));
    root.get("db/static-creds/app?alias=next").expect(404);

    let rotation = start(root, "app", json!({ "canary": { "enabled": true, "min_seconds": 0 } }));
    assert_eq!(wait_for_state(root, &rotation, "canary")["strategy"], "dual_credential");
    let second = Account::read(root, "app?alias=next");
    assert_eq!((&*first.name, &*second.name, Account::read(root, "app")), ("app_a", "app_b", first.clone()));
    early.query_with(Some(second.clone()));
    assert_says(root.post("db/rotate-role/app", &json!({})), 400, "is active");
    database.login(&second.name, &second.password).unwrap().query("CREATE TABLE shared (id int)").unwrap();
    database.login(&first.name, &first.password).unwrap().query("ALTER TABLE shared ADD other int").unwrap();

    step(root, &rotation, "promote", "promoted");
    assert_eq!(
        (Account::read(root, "app"), Account::read(root, "app?alias=previous")),
        (second.clone(), first.clone())
    );
    both_query();
    step(root, &rotation, "rollback", "rolled_back");
    root.get("db/static-creds/app?version=2").expect(404);
    both_query();

    // The next rotation needs the withdrawn user, and so waits for its last client.
    let session = database.login(&second.name, &second.password).unwrap();
    early.query_with(Some(Account::read(root, "app")));
    assert_says(root.post("db/rotate-role/app", &json!({})), 400, "app_b is still in use");
    assert_says(root.post("db/rotate-role/app", &json!({ "force": ["exposes"] })), 400, "app_b is still in use");
    assert_says(root.post("db/rotate-role/app", &json!({ "force": "used" })), 400, "the kinds of harm are");
    let guarded = root.try_call("POST", "db/rotate-role/app", &[("Keyward-Guard", "true")], Some(&json!({})));
    assert_says(guarded.unwrap(), 409, "app_b is still in use");
    assert!(second.works(database));
    drop(session);
    suite::wait_for("a rotation", WAIT_MAX, || {
        (root.post("db/rotate-role/app", &json!({})).status == 204).then_some(())
    });
    let third = Account::read(root, "app");
    assert!(third.name == "app_b" && !second.works(database));
    early.query_with(Some(third.clone()));
    both_query();
    assert_eq!([early.stop(), late.stop()].concat(), [""; 0]);

    let log = database.statement_log();
    assert!([first, second, third].iter().all(|account| !log.contains(&account.password)));
    root.delete("db/static-roles/app").expect(204);
    assert_eq!(database.accounts(), [""; 0]);
    database.sql("DROP TABLE shared");
}

pub(super) fn accepted_harm_locks_out_the_idle_user(root: &mut Client, database: &Database) {
    root.post("db/static-roles/forced", &role("forced", "720h")).expect(204);
    let first = Account::read(root, "forced");
    let session = database.login(&first.name, &first.password).unwrap();
    root.post("db/rotate-role/forced", &json!({})).expect(204);
    assert_says(root.post("db/rotate-role/forced", &json!({})), 400, "nothing was rotated: user forced_a");

    root.post("db/rotate-role/forced", &json!({ "force": "in-use" })).expect(204);
    let third = Account::read(root, "forced");
    assert!(third.name == first.name && third.works(database) && !first.works(database));
    drop(session);

    assert_says(root.delete("db/static-roles/forced?force=used"), 400, "the kinds of harm are");
    root.delete("db/static-roles/forced?force=exposes,in-use").expect(204);
    assert_eq!(database.accounts(), [""; 0]);
}

pub(super) fn completion_waits_for_a_connection(root: &mut Client, database: &Database) {
    root.post("db/static-roles/held", &role("held", "720h")).expect(204);
    // Nobody reads the first version, so only the connection holds the rotation.
    database.sql("ALTER ROLE held_a PASSWORD 'known'");
    let session = database.login("held_a", "known").unwrap();
    let rotation = start(root, "held", json!({ "auto_promote": true, "auto_complete": false, "overlap_seconds": 0 }));
    assert_eq!(wait_for_state(root, &rotation, "overlap_done")["usage"]["connections"], 1);
    let complete = |root: &mut Client| root.post(&format!("{rotation}/complete"), &json!({}));
    assert_eq!(complete(root).status, 409);
    let report = |root: &mut Client, version: u64| {
        let holds = json!([{ "uri": "keyward+db://db/held", "version": version }]);
        let report = json!({ "instance": "0".repeat(32), "sequence": version, "client": "go/1", "holds": holds });
        root.post("sdk/report", &report).expect(204);
    };
    report(root, 1);
    drop(session);
    assert_says(complete(root), 409, "version 1 is cached by");
    report(root, 2);
    suite::wait_for("the completion", WAIT_MAX, || (complete(root).status < 300).then_some(()));
    wait_for_state(root, &rotation, "completed");
    assert!(database.login("held_a", "known").is_err() && Account::read(root, "held").works(database));
    root.delete("db/static-roles/held").expect(204);
}

pub(super) fn a_password_works_while_a_secret_has_a_copy(root: &mut Client, database: &Database) {
    let store_url = |root: &mut Client, password: &str| {
        let url = format!("postgres://copied@db/app?password={password}");
        root.post("secret/data/copied", &json!({ "data": { "DATABASE_URL": url } })).expect(200);
    };
    let rotate = |root: &mut Client| root.post("db/rotate-role/copied", &json!({}));
    root.post("db/static-roles/copied", &role("copied", "720h")).expect(204);
    let first = Account::read(root, "copied");
    store_url(root, &first.password);

    // The role's own rotation would give the first user another password.
    rotate(root).expect(204);
    let second = Account::read(root, "copied");
    assert_says(rotate(root), 400, "has a copy of its password");
    assert!(first.works(database));

    let rotation = start(root, "copied", json!({ "auto_promote": true, "overlap_seconds": 0 }));
    let status = root.get(&rotation).expect(200).json();
    assert_eq!(status["state"], "preparing");
    assert!(status["warnings"].to_string().contains("secret/copied#DATABASE_URL still has the old value"), "{status}");
    store_url(root, &second.password);

    let status = wait_for_state(root, &rotation, "overlap_done");
    assert_eq!(status["usage"]["copies"][0]["variable"], "secret/copied#DATABASE_URL", "{status}");
    let found = root.get(&format!("{rotation}?copies=true")).expect(200).json();
    assert_eq!(found["copies"]["keys"], json!(["secret/copied#DATABASE_URL"]));

    step(root, &rotation, "complete", "completed");

    // After a rollback, the role keeps the new password for its copy.
    let kept = Account::read(root, "copied");
    store_url(root, &kept.password);
    let rotation = start(root, "copied", json!({ "auto_promote": true, "auto_complete": false, "overlap_seconds": 0 }));
    wait_for_state(root, &rotation, "overlap_done");
    let withdrawn = Account::read(root, "copied");
    store_url(root, &withdrawn.password);
    step(root, &rotation, "rollback", "rolled_back");
    assert_eq!(Account::read(root, "copied"), kept);
    let status = root.get(&rotation).expect(200).text();
    assert!(status.contains("secret/copied#DATABASE_URL has the new value: store"), "{status}");
    assert_says(rotate(root), 400, "has a copy of its password");
    assert!(withdrawn.works(database));
    root.delete("db/static-roles/copied").expect(204);
}

pub(super) fn doctor_names_the_copy_that_a_role_waits_for(root: &mut Client, _: &Database) {
    root.post("db/static-roles/late", &role("late", "720h")).expect(204);
    let password = Account::read(root, "late").password;
    root.post("secret/data/late", &json!({ "data": { "DB_PASSWORD": password } })).expect(200);
    root.post("db/static-roles/late", &json!({ "username": "late_a", "rotation_period": "5s" })).expect(204);

    suite::wait_for("the name of the copy", WAIT_MAX, || {
        let deadlines = root.get("sys/deadlines").expect(200).text();
        deadlines.contains("secret/late#DB_PASSWORD still has the old value").then_some(())
    });
    root.delete("db/static-roles/late").expect(204);
}

pub(super) fn completion_warns_if_the_old_password_still_works(root: &mut Client, _: &Database) {
    root.post("db/static-roles/kept", &role("kept", "720h")).expect(204);
    let rotation = start(root, "kept", json!({ "auto_promote": true }));
    wait_for_state(root, &rotation, "promoted");
    root.post("db/static-roles/kept", &json!({ "username": "kept_a", "rotation_statements": ["SELECT 1"] }))
        .expect(204);
    step(root, &rotation, "complete", "completed");
    assert_says(root.get(&rotation), 200, "the old password still works");
    root.delete("db/static-roles/kept").expect(204);
}

pub(super) fn a_rotation_needs_the_right_of_rotate_role_and_shows_no_password(root: &mut Client, _: &Database) {
    root.post("db/static-roles/guarded", &role("guarded", "720h")).expect(204);
    let mut caller = |name: &str, capability: &str| {
        let policy = format!("path \"db/{name}/guarded\" {{ capabilities = [\"{capability}\"] }}");
        root.put(&format!("sys/policies/acl/{name}"), &json!({ "policy": policy })).expect(204);
        let made = root.post("auth/token/create", &json!({ "policies": [name] })).expect(200).json();
        root.with_token(made["auth"]["client_token"].as_str().unwrap())
    };
    let (mut reader, mut rotator) = (caller("static-creds", "read"), caller("rotate-role", "update"));
    let request = json!({ "uri": "keyward+db://db/guarded", "canary": { "enabled": true, "min_seconds": 0 } });
    reader.post("rotations", &request).expect(403);
    for (member, choice) in
        [("value", json!("known-to-me")), ("generator", json!({ "alphabet": "digits", "length": 8 }))]
    {
        let mut chosen = request.clone();
        chosen[member] = choice;
        assert_says(rotator.post("rotations", &chosen), 403, "right to read its credentials");
    }
    let started = rotator.post("rotations", &request).expect(201);
    let rotation = format!("rotations/{}", started.json()["id"].as_str().unwrap());
    wait_for_state(root, &rotation, "canary");
    rotator.get("db/static-creds/guarded?alias=next").expect(403);
    let next = Account::read(&mut reader, "guarded?alias=next");
    reader.post(&format!("{rotation}/report"), &json!({ "ok": 1 })).expect(200);
    for step in ["promote", "rollback"] {
        let path = format!("{rotation}/{step}");
        assert!([403, 404].contains(&reader.post(&path, &json!({})).status), "{step}");
        let response = rotator.post(&path, &json!({}));
        assert!(response.status < 300 && !response.text().contains(&next.password), "{step}: {}", response.text());
    }
    assert!(!started.text().contains(&next.password));
    root.delete("db/static-roles/guarded").expect(204);
}

pub(super) fn creation_leaves_nothing_behind_and_takes_nothing_over(root: &mut Client, database: &Database) {
    let mut missing = role("new", "1h");
    missing["member_of"] = json!("missing");
    assert_says(root.post("db/static-roles/new", &missing), 500, "missing");
    database.sql("CREATE USER new_b");
    assert_says(root.post("db/static-roles/new", &role("new", "1h")), 400, "exists already");
    root.get("db/static-roles/new").expect(404);
    assert_eq!(database.accounts(), ["new_b"]);
    database.sql("DROP USER new_b");

    root.post("sys/mounts/other", &json!({ "type": "database" })).expect(204);
    assert!(root.post("other/config/main", &database.config()).status < 300);
    root.post("other/static-roles/new", &role("new", "1h")).expect(204);
    assert_eq!(database.accounts(), ["new_a", "new_b"]);
    root.delete("sys/mounts/other").expect(204);
    assert_eq!(database.accounts(), [""; 0]);
}

#[test]
fn a_role_rotates_on_time_across_a_crash_but_not_while_its_idle_user_is_in_use() {
    let Some(mut database) = Database::start(Product::Postgres) else { return };
    let data = tempfile::tempdir().unwrap();
    let mut server = Server::durable(data.path());
    let token = server.initialise();
    let root = &mut server.client().with_token(&token);
    set_up(root, &database);
    let wait_for_field = |root: &mut Client, role: &str, field: &str, part: &str| {
        let has = |data: Value| data["data"][field].as_str().is_some_and(|text| text.contains(part));
        suite::wait_for(part, WAIT_MAX, || {
            suite::rest(std::time::Duration::from_millis(50));
            has(root.get(&format!("db/static-roles/{role}")).json()).then_some(())
        });
    };
    database.sql("CREATE ROLE slow LOGIN; CREATE ROLE cut LOGIN");
    for name in ["slow", "cut"] {
        let role = json!({ "db_name": "main", "username": name, "rotation_period": "1h" });
        root.post(&format!("db/static-roles/{name}"), &role).expect(204);
    }
    let (slow, cut) = (Account::read(root, "slow"), Account::read(root, "cut"));

    root.post("db/static-roles/fast", &role("fast", "5s")).expect(204);
    let first = Account::read(root, "fast");
    let session = database.login(&first.name, &first.password).unwrap();
    wait_for_field(root, "fast", "current_username", "fast_b");
    assert!(Account::read(root, "fast").works(&database));
    wait_for_field(root, "fast", "waiting", "fast_a is still in use");
    assert!(first.works(&database));
    drop(session);
    suite::wait_for("the retirement", WAIT_MAX, || {
        suite::rest(std::time::Duration::from_millis(200));
        (!first.works(&database)).then_some(())
    });
    root.delete("db/static-roles/fast").expect(204);

    // The server dies after the database has committed the new password, and before it has answered.
    let statements = [r#"ALTER ROLE "{{name}}" PASSWORD '{{password}}'"#, "COMMIT", "SELECT pg_sleep(1)"];
    root.post("db/static-roles/cut", &json!({ "username": "cut", "rotation_statements": statements })).expect(204);
    let mut caller = root.with_token(&token);
    std::thread::scope(|scope| {
        scope.spawn(move || caller.try_call("POST", "db/rotate-role/cut", &[], Some(&json!({}))).is_err());
        suite::wait_for("the new password", WAIT_MAX, || (!cut.works(&database)).then_some(()));
        server.kill();
    });
    database.kill();
    let server = Server::durable(data.path());
    let root = &mut server.client().with_token(&token);
    wait_for_field(root, "cut", "last_error", "");
    let overdue = root.get("rotations/overdue");
    database.restart();
    suite::wait_for("the stored password", WAIT_MAX, || (Account::read(root, "cut") != cut).then_some(()));
    assert!(Account::read(root, "cut").works(&database));
    assert_eq!(Account::read(root, "slow"), slow);
    assert_says(overdue, 200, "db/static-roles/cut");
}

#[test]
fn a_password_that_was_passed_on_works_until_somebody_completes() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let root = &mut server.client();
    set_up(root, &database);
    root.post("db/static-roles/pods", &role("pods", "720h")).expect(204);

    let machine = json!({ "name": "sync", "address": "unused", "passes_on": true });
    let added = root.post("sys/machines", &machine).expect(200).json()["data"].take();
    root.post("sys/access/allow", &json!({ "who": "sync", "level": "read", "path": "db/pods" })).expect(200);
    let login = json!({ "role_id": added["role_id"], "secret_id": added["secret_id"] });
    let session = root.post("auth/approle/login", &login).expect(200).json();
    let sync = &mut server.client().with_token(session["auth"]["client_token"].as_str().unwrap());

    let first = Account::read(sync, "pods");
    let mut rotate = |body: Value| root.post("db/rotate-role/pods", &body);
    suite::wait_for("a rotation", WAIT_MAX, || (rotate(json!({})).status == 204).then_some(()));
    assert!(rotate(json!({ "complete": true })).text().contains("not the current one since"));

    let second = Account::read(sync, "pods");
    assert_says(rotate(json!({})), 400, "db/rotate-role/pods complete=true");
    assert!(first.works(&database));
    suite::wait_for("the end", WAIT_MAX, || (rotate(json!({ "complete": true })).status == 204).then_some(()));
    assert!(!first.works(&database) && second.works(&database));
}
