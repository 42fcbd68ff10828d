//! Tokens that work only with a key.

use std::process::Command;

use serde_json::json;

use crate::Library;
use crate::proxy::{EVENTS, Fault, READ, response};
use crate::world::{BOUND_CLASS, MARKER, World, eventually, patient, text, value};

const RENEWAL: &str = "auth/token/renew-self";

pub(super) fn bound_login(world: &mut World) {
    let db = restricted_secret(world);
    let mut variables = world.approle("10m", "1h").to_vec();
    assert_eq!(world.open(&variables, patient()).get_fails("unauthenticated", &db)["code"], "BINDING_REQUIRED");

    // After an election, the stream may be the first to need a new nonce.
    let problem = json!({ "code": "USE_DPOP_NONCE", "title": "The DPoP proof needs the nonce from this response" });
    world.proxy.reset();
    world.proxy.once(EVENTS, Fault::Answer(response("401 Unauthorized", "application/json", &problem.to_string())));

    variables.push(("KEYWARD_BIND_TOKEN", "true".to_owned()));
    let mut app = world.open(&variables, patient());
    assert_eq!(app.get(&db)["value"], value(1));
    world.await_events(&mut app);
    app.ok("grant", json!({ "name": "once", "ref": db }));
    assert_eq!(app.ok("grant_read", json!({ "name": "once" }))["value"], value(1));
    if matches!(world.library, Library::Python | Library::PythonAsyncio) {
        assert_eq!(app.ok("fork_get", json!({ "ref": world.write("forked", 1) }))["value"], value(1));
    }
    app.advance(450);
    eventually("the token is renewed", || (world.proxy.successes(RENEWAL) > 0).then_some(()));
    assert_eq!(world.proxy.seen("/login").len(), 1);

    let copy = world.proxy.seen(READ).last().unwrap().token().unwrap().to_owned();
    let (other_key, _) = key_file(world);
    for key in [String::new(), other_key] {
        let mut other = world.open(&[("KEYWARD_TOKEN", copy.clone()), ("KEYWARD_DPOP_KEY", key)], patient());
        assert_eq!(other.get_fails("unauthenticated", &db)["code"], "INVALID_TOKEN");
    }

    world.post("auth/token/revoke", &json!({ "token": copy }));
    world.write("db", 2);
    app.await_version(&db, 2);
}

pub(super) fn bound_token_with_key_file(world: &mut World) {
    let db = restricted_secret(world);
    let (key, thumbprint) = key_file(world);
    let created = world.post("auth/token/create", &json!({ "policies": [world.name], "bound_jkt": thumbprint }));
    let token = ("KEYWARD_TOKEN", text(&created["auth"]["client_token"]));

    // A write uses Vault's paths, whose request for a nonce is no problem document.
    let mut app = world.open(&[token.clone(), ("KEYWARD_DPOP_KEY", key.clone())], patient());
    assert_eq!(app.ok("put", json!({ "ref": db, "data": { "password": value(2) } })), 2);
    assert_eq!(app.get(&db)["value"], value(2));

    let [role_id, secret_id] = world.approle("10m", "1h");
    let mut app = world.open(&[role_id, secret_id, ("KEYWARD_DPOP_KEY", key)], patient());
    assert_eq!(app.get(&db)["value"], value(2));

    for wrong in ["true", "perhaps"] {
        let binds = ("KEYWARD_BIND_TOKEN", wrong.to_owned());
        world.driver(&[token.clone(), binds]).fails("configuration", "open", patient());
    }
}

/// The variable may be meant for the command line, so only a secret that needs a binding is refused.
pub(super) fn unneeded_key_variable(world: &mut World) {
    let restricted = restricted_secret(world);
    let plain = world.write("plain", 1);
    let token = ("KEYWARD_TOKEN", world.token("1h"));
    let pasted = format!("-----BEGIN {MARKER}");

    for key in [world.home("missing"), world.file("other", "no key"), pasted, key_file(world).0] {
        let mut app = world.open(&[token.clone(), ("KEYWARD_DPOP_KEY", key)], patient());
        assert_eq!(app.get(&plain)["value"], value(1));
        assert_eq!(app.get_fails("unauthenticated", &restricted)["code"], "BINDING_REQUIRED");
    }
}

pub(super) fn stored_bound_login(world: &mut World) {
    let db = restricted_secret(world);
    let [(_, role_id), (_, secret_id)] = world.approle("10m", "1h");
    let mut login = Command::new(env!("CARGO_BIN_EXE_keyward"));
    login.env_clear().envs(world.environment(&[]));
    login.args(["login", "-bind", "-method=approle", &format!("role_id={role_id}"), &format!("secret_id={secret_id}")]);
    assert!(login.output().unwrap().status.success());

    assert_eq!(world.open(&[], patient()).get(&db)["value"], value(1));
}

fn restricted_secret(world: &World) -> String {
    world.post(&format!("{}/classification", world.native_path("db")), &json!({ "classification": BOUND_CLASS }));
    world.reference("db")
}

/// The path of a new key, as an editor on Windows saves it, and its thumbprint.
fn key_file(world: &World) -> (String, String) {
    let path = world.home("key");
    let made = Command::new(env!("CARGO_BIN_EXE_keyward")).env_clear().args(["token", "key", &path]).output().unwrap();

    let pem = std::fs::read_to_string(&path).unwrap();
    world.file("key", &format!("\u{feff}{}", pem.replace('\n', "\r\n")));
    (path, String::from_utf8(made.stdout).unwrap().trim().to_owned())
}
