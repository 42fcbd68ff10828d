//! Reads, writes and aliases.

use serde_json::{Value, json};

use crate::proxy::Fault;
use crate::world::{MARKER, World, eventually, impatient, patient, text, value};

pub(super) fn values(world: &mut World) {
    let (word, long, fraction) =
        (format!("{MARKER} pä€😀 \"\\\n"), "123456789012345678901234567890", "0.10000000000000000001");
    let number = |digits: &str| digits.parse::<Value>().unwrap();
    let data = json!({ "word": word, "long": number(long), "fraction": number(fraction), "flag": true, "empty": "" });
    let mixed = world.write_data("mixed", &data);
    let nested = world.write_data("nested", &json!({ "list": [number(long), MARKER] }));
    world.write("a%20b%21", 1);
    let mut app = world.app(patient());

    let secret = app.get(&mixed);
    assert_eq!(
        secret["fields"],
        json!({ "word": word, "long": long, "fraction": fraction, "flag": "true", "empty": "" })
    );
    assert_eq!((&secret["value"], &secret["version"], &secret["stale"]), (&Value::Null, &json!(1), &json!(false)));
    assert_eq!(app.get(&format!("{mixed}#word"))["value"], word);
    assert_eq!(app.get(&format!("keyward+kv2://{mixed}#long"))["value"], long);
    assert_eq!(text(&app.get(&nested)["value"]).replace(' ', ""), format!("[{long},\"{MARKER}\"]"));
    assert_eq!(app.get(&world.reference("a b!"))["value"], value(1));

    app.ok("put", json!({ "ref": world.reference("c d"), "data": { "word": word } }));
    assert_eq!(world.get(&world.path("data", "c%20d"))["data"]["data"]["word"], word);
}

pub(super) fn errors(world: &mut World) {
    let mut app = world.app(patient());
    let denied = app.get_fails("denied", "secret/foreign/db");
    assert_eq!((&denied["status"], &denied["code"]), (&json!(403), &json!("ACCESS_DENIED")));
    app.get_fails("configuration", "");
    app.fails("denied", "put", json!({ "ref": "secret/foreign/db", "data": { "password": value(1) } }));

    let variables = [("KEYWARD_TOKEN", format!("{MARKER}-unknown"))];
    let mut stranger = world.open(&variables, patient());
    stranger.get_fails("unauthenticated", &world.reference("db"));
    stranger.fails("unauthenticated", "put", json!({ "ref": world.reference("db"), "data": { "password": value(2) } }));
}

pub(super) fn versions_and_aliases(world: &mut World) {
    let db = world.write("db", 2);
    let mut app = world.app(patient());
    for (selector, version) in [("", 2), ("?version=1", 1), ("#password?version=1", 1), ("?version=1#password", 1)] {
        assert_eq!(app.get(&format!("{db}{selector}"))["value"], value(version), "{selector}");
    }
    // Without events, only the client's own purge shows it the change.
    world.await_events(&mut app);
    world.proxy.stall_streams();
    let alias = |version: u64, expected: Option<u64>| json!({ "ref": db, "alias": "stable", "version": version, "expected": expected });
    app.ok("set_alias", alias(1, None));
    assert_eq!(app.get(&format!("{db}?alias=stable"))["version"], 1);
    assert_eq!(app.fails("conflict", "set_alias", alias(2, None))["code"], "ALIAS_CAS_MISMATCH");
    app.ok("set_alias", alias(2, Some(1)));
    assert_eq!(app.get(&format!("{db}?alias=stable"))["version"], 2);
    let aliases = app.ok("aliases", json!({ "ref": db }));
    assert!(aliases["stable"] == 2 && aliases["current"] == 2, "{aliases}");
}

pub(super) fn writes(world: &mut World) {
    let (mut app, db) = world.warm_app(patient());
    world.proxy.stall_streams();
    let put =
        |reference: &str, cas: u64| json!({ "ref": reference, "data": { "password": value(cas + 1) }, "cas": cas });
    assert_eq!(app.ok("put", put(&db, 1)), 2);
    assert_eq!(app.get(&db)["value"], value(2), "a client reads its own write");
    for cas in [0, 1] {
        assert_eq!(app.fails("conflict", "put", put(&db, cas))["code"], "CAS_MISMATCH");
    }
    assert_eq!(app.ok("put", put(&world.reference("new"), 0)), 1);
    assert_eq!(app.ok("put", json!({ "ref": db, "data": { "password": value(3) } })), 3);
}

pub(super) fn harm(world: &mut World) {
    let env = world.write_data("env", &json!({ "A": value(1), "B": value(2), "C": value(3) }));
    let mut app = world.app(patient());
    let put = |force: Value| json!({ "ref": env, "data": { "A": value(1) }, "force": force });

    let refused = app.fails("conflict", "put", put(json!(["erases"])));
    assert_eq!(refused["code"], "NEEDS_FORCE");
    let findings = refused["findings"].as_array().unwrap();
    let shown: Vec<_> = findings.iter().map(|it| format!("{} {}", text(&it["kind"]), text(&it["variable"]))).collect();
    assert_eq!(shown, ["drops B", "drops C"]);
    assert_eq!(app.fails("conflict", "put", put(json!([findings[0]["id"]])))["findings"], json!([findings[1]]));
    assert_eq!(app.ok("put", put(json!(["drops"]))), 2);
    assert_eq!(app.ok("put", put(json!([]))), 2, "an equal write adds no version");

    // A stated version names every value that it replaces.
    assert_eq!(app.ok("put", json!({ "ref": env, "data": { "D": value(4) }, "cas": 2 })), 3);
    app.ok("set_alias", json!({ "ref": env, "alias": "current", "version": 2, "expected": 3, "force": ["drops"] }));
}

/// Such a mount would store a write to `data/` or `aliases/` as another secret, and report success.
pub(super) fn version_1_mount(world: &mut World) {
    world.post("sys/mounts/old", &json!({ "type": "kv", "options": { "version": "1" } }));
    world.set_policy(r#"path "old/*" { capabilities = ["create", "read", "update"] }"#);
    let mut app = world.app(patient());
    let error = app.fails("invalid", "put", json!({ "ref": "old/app", "data": { "password": value(1) } }));
    assert!(text(&error["text"]).contains("KV version 2"), "{error}");
    app.fails("invalid", "set_alias", json!({ "ref": "old/app", "alias": "stable", "version": 1, "expected": null }));
    app.fails("invalid", "aliases", json!({ "ref": "old/app" }));
    assert!(world.proxy.seen("old/data/").is_empty() && world.proxy.seen("old/aliases/").is_empty());
}

pub(super) fn lost_write(world: &mut World) {
    let put = |version: u64| json!({ "ref": world.reference("db"), "data": { "password": value(version) } });
    let current = || world.get(&world.path("metadata", "db"))["data"]["current_version"].take();
    world.proxy.once("secret/data/", Fault::LoseResponse);
    assert_eq!(world.app(patient()).ok("put", put(2)), 2);
    assert!(world.proxy.seen("secret/data/").len() >= 2 && current() == 2);

    let mut app = world.app(impatient());
    eventually("the client knows the mount", || app.call("aliases", json!({ "ref": world.reference("db") })).ok());
    world.proxy.always("secret/data/", Fault::LoseResponse);
    assert_eq!(app.fails("unavailable", "put", put(3))["outcome_unknown"], true);
    assert_eq!(eventually("the write takes effect", || Some(current()).filter(|version| *version != 2)), 3);
}

pub(super) fn closed_client(world: &mut World) {
    let (token, db) = (world.token("24h"), world.reference("db"));
    let mut app = world.open(&[("KEYWARD_TOKEN", token.clone())], patient());
    app.get(&db);
    // Closing does not wait for a silent server.
    world.proxy.always("sdk/report", Fault::Stall(String::new()));
    app.ok("close", json!({}));
    app.get_fails("configuration", &db);
    world.post("auth/token/lookup", &json!({ "token": token }));
}
