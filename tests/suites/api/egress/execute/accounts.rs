//! The roles of a real database as slots.

use std::thread;
use std::time::Duration;

use keyward_tests::database::{Database, Product};
use keyward_tests::suite::wait_for;
use keyward_tests::target::Target;
use serde_json::json;

use super::{Fixture, merged};

const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn a_dynamic_account_lives_for_one_call() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut fixture = Fixture::start(Target::plain());
    database.sql("CREATE ROLE fixed LOGIN");
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
    for (path, body) in [
        ("sys/mounts/db", json!({ "type": "database" })),
        ("db/config/main", database.config()),
        ("db/roles/app", json!({ "db_name": "main", "creation_statements": create })),
        ("db/static-roles/web", json!({ "db_name": "main", "username": "fixed", "rotation_period": "24h" })),
    ] {
        let response = fixture.root.post(path, &body);
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    fixture.allow("db/", &json!({ "placements": ["header:authorization", "header:x-user"] }));
    let login = |role: &str| {
        let headers = [("Authorization", "{{slot:key}}"), ("X-User", "{{slot:user}}")];
        json!({ "request": { "headers": headers.map(|(name, template)| json!({ "name": name, "template": template })) },
            "slots": { "key": { "uri": format!("keyward+db://db/{role}#password") },
                "user": { "uri": format!("keyward+db://db/{role}#username") } } })
    };
    let sent = |target: &Target| ["x-user", "authorization"].map(|name| target.last().header(name).unwrap().to_owned());
    let await_revocation =
        || wait_for("the account is gone", WAIT_MAX, || (database.accounts() == ["fixed"]).then_some(()));

    let echoed = &fixture.answer("echo", &login("web"))["body"]["headers"];
    assert_eq!((&echoed["x-user"], &echoed["authorization"]), (&json!("fixed"), &json!("[REDACTED:key]")));
    let [user, static_password] = sent(&fixture.target);
    database.login(&user, &static_password).unwrap();
    fixture.fails("ok", &login("none"), "SECRET_NOT_FOUND");
    assert_eq!(fixture.answer("ok", &merged(login("app"), &json!({ "dry_run": true })))["would_permit"], true);
    assert_eq!(database.accounts(), ["fixed"]);

    let mut passwords = vec![static_password];
    // The first lease would outlast the wait for its revocation, so it is the end of the call that revokes it.
    for (crashes, timeout_ms) in [(false, 60_000), (true, 3_000)] {
        let (mut caller, call) =
            (fixture.caller(), fixture.call("hang", &merged(login("app"), &json!({ "timeout_ms": timeout_ms }))));
        thread::scope(|scope| {
            let request = scope.spawn(|| caller.try_call("POST", "execute", &[], Some(&call)).ok().map(|it| it.status));
            wait_for("the call has arrived", WAIT_MAX, || (fixture.target.active() == 1).then_some(()));
            let [user, password] = sent(&fixture.target);
            if crashes {
                fixture.crash();
            } else {
                assert_eq!(database.accounts(), ["fixed", &user]);
                database.login(&user, &password).unwrap();
                fixture.target.release();
            }
            passwords.push(password);
            assert_eq!(request.join().unwrap(), (!crashes).then_some(200));
        });
        await_revocation();
    }
    fixture.assert_no_leak(&passwords.iter().map(String::as_str).collect::<Vec<_>>());
}
