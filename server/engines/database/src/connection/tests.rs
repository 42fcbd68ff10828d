use keyward_model::SeededEntropy;
use keyward_wire::fields::{Check, Params};
use keyward_wire::json::{Limits, Object};

use super::*;

const ADMIN_PASSWORD: &str = "admin-Pw7";

fn update(connection: &mut Connection, body: &Value) -> Result<bool, Refusal> {
    let body = body.to_string();
    let params = Params::from_body(Object::parse(body.as_bytes(), &Limits::DEFAULT).unwrap(), Check::Handler);
    connection.update(&params, false, &SeededEntropy::new(1))
}

fn url(rest: &str) -> String {
    ["postgresql://{{username}}:{{password}}@", rest].concat()
}

fn stored() -> Connection {
    let mut connection = Connection::default();
    let body = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url("one.invalid,two.invalid/app"),
        "username": "admin", "password": ADMIN_PASSWORD,
    });
    assert_eq!(update(&mut connection, &body), Ok(false));
    connection.candidates.push(Candidate { password: Hidden::new("next"), stored: Timestamp::default() });
    connection
}

#[test]
fn stored_passwords_stay_with_their_addresses() {
    for same in ["two.invalid/other?connect_timeout=3", "two.invalid:5432,one.invalid/app"] {
        let mut connection = stored();
        assert_eq!(update(&mut connection, &json!({ "connection_url": url(same) })), Ok(false), "{same}");
        assert_eq!((connection.password(), connection.candidates.len()), (ADMIN_PASSWORD, 1));
    }
    for mut body in [
        json!({ "connection_url": url("three.invalid/app") }),
        json!({ "connection_url": url("one.invalid:5433/app"), "verify_connection": false }),
        json!({ "Connection_URL": url("one.invalid,three.invalid/app") }),
        json!({ "connection_url": url("one.invalid/app?host=three.invalid") }),
        json!({ "connection_url": "host=three.invalid user={{username}} password={{password}}" }),
        json!({ "connection_url": "{{username}}:{{password}}@tcp(one.invalid:5432)/", "plugin_name": PLUGINS[1] }),
    ] {
        let refusal = update(&mut stored(), &body).unwrap_err().to_string();
        assert!(refusal.contains("give `password` again"), "{body}: {refusal}");
        let mut connection = stored();
        body["password"] = "other".into();
        assert_eq!(update(&mut connection, &body), Ok(true));
        assert_eq!((connection.password(), connection.candidates.len()), ("other", 0));
    }
    let mut connection = stored();
    update(&mut connection, &json!({ "connection_url": "postgresql://admin:own@three.invalid/app" })).unwrap();
    assert_eq!((connection.password(), connection.candidates.len()), ("", 0));
}

#[test]
fn a_rotated_password_is_kept_only_for_its_admin_and_addresses() {
    let before = Connection { is_rotated: true, ..stored() };
    for (body, is_kept) in [
        (json!({ "password": "first" }), true),
        (json!({ "password": "first", "connection_url": url("two.invalid/app") }), true),
        (json!({ "password": "first", "connection_url": url("one.invalid,three.invalid/app") }), false),
        (json!({ "password": "first", "username": "other" }), false),
        (json!({ "allowed_roles": "*" }), false),
    ] {
        let mut connection = Connection { is_rotated: true, ..stored() };
        update(&mut connection, &body).unwrap();
        assert_eq!(connection.is_rotated, body["password"].is_null(), "{body}");
        assert!(!connection.keep_rotated_password(&stored()), "{body}");
        assert_eq!(connection.keep_rotated_password(&before), is_kept, "{body}");
        assert_eq!(connection.candidates.iter().any(|kept| kept.password.expose() == ADMIN_PASSWORD), is_kept);
        assert_eq!(connection.ensure_no_password_is_lost(&before).is_ok(), is_kept || connection.is_rotated, "{body}");
    }
}

#[test]
fn credentials_come_escaped_with_disable_escaping() {
    for (is_disabled, expected) in [(true, ("a@b", "p/%41")), (false, ("a%40b", "p%2F%2541"))] {
        let mut connection = stored();
        let body = json!({ "username": "a%40b", "password": "p%2F%2541", "disable_escaping": is_disabled });
        update(&mut connection, &body).unwrap();
        update(&mut connection, &json!({ "allowed_roles": "*" })).unwrap();
        assert_eq!((connection.client("", false, None).unwrap().admin(), connection.password()), expected);
    }
}

#[test]
fn a_schedule_for_the_admin_is_refused_with_the_command_for_a_timer() {
    for body in [json!({ "rotation_period": "1h" }), json!({ "rotation_schedule": "0 0 * * *" })] {
        let refusal = update(&mut stored(), &body).unwrap_err().to_string();
        assert!(refusal.contains("`keyward write -f MOUNT/rotate-root/NAME` from a timer"), "{body}: {refusal}");
    }
    // Terraform sends these when nothing is set.
    assert_eq!(update(&mut stored(), &json!({ "rotation_period": 0, "rotation_schedule": "" })), Ok(false));
}

#[test]
fn a_read_shows_no_password() {
    for body in [
        json!({ "Password": ADMIN_PASSWORD, "service_account_json": ADMIN_PASSWORD }),
        json!({ "connection_url": format!("postgresql://admin:{ADMIN_PASSWORD}@one.invalid/app") }),
        json!({ "connection_url": format!("postgresql://one.invalid/app?password={ADMIN_PASSWORD}") }),
        json!({ "connection_url": format!("host=one.invalid password='{ADMIN_PASSWORD}'") }),
        json!({ "connection_url": format!("admin:{ADMIN_PASSWORD}@tcp(one.invalid)/"), "plugin_name": PLUGINS[1] }),
    ] {
        let mut connection = stored();
        update(&mut connection, &body).unwrap();
        let shown = connection.to_response().to_string();
        assert!(!shown.contains(ADMIN_PASSWORD) && !shown.contains("next"), "{shown}");
    }
}

#[test]
fn allowed_roles_are_patterns() {
    for (pattern, is_match) in [
        ("*", true),
        ("app-ro", true),
        ("app*", true),
        ("*-ro", true),
        ("a*p*o", true),
        ("app", false),
        ("app-r*ro", false),
        ("", false),
    ] {
        assert_eq!(glob(pattern, "app-ro"), is_match, "{pattern}");
    }
}
