//! Changes reach a cache through the event stream.
//!
//! While reads are cut, a value that has only expired is still served. So an error proves a purge, whatever time passes.

use std::time::Instant;

use keyward_tests::suite;
use serde_json::json;

use crate::app::App;
use crate::proxy::{EVENTS, Exchange, Fault, READ};
use crate::world::{World, eventually, impatient, patient, text};

pub(super) fn disabled_version(world: &mut World) {
    world.write("db", 2);
    let (mut app, db) = (world.app(impatient()), world.reference("db"));
    let first = format!("{db}#password?version=1");
    world.await_events(&mut app);
    app.await_version(&first, 1);
    app.await_version(&db, 2);
    expect_purge(world, &mut app, &first, || world.disable("db", 1));
    assert_eq!(app.get(&db)["version"], 2, "other versions stay");
    world.proxy.restore();
    app.await_error("not_found", &first);
}

pub(super) fn moved_alias(world: &mut World) {
    let (mut app, db) = world.warm_app(impatient());
    let (secret, pinned) = (world.native_path("db"), format!("{db}?version=1"));
    world.post(&format!("{secret}/versions"), &json!({ "value": { "password": "pending" }, "status": "PENDING" }));
    world.await_events(&mut app);
    app.await_version(&db, 1);
    app.await_version(&pinned, 1);
    let promotion = json!({ "version": 2, "expectedPreviousVersion": 1 });
    expect_purge(world, &mut app, &db, || drop(world.post(&format!("{secret}/aliases/current"), &promotion)));
    assert_eq!(app.get(&pinned)["version"], 1, "a version by number stays");
    world.proxy.restore();
    app.await_version(&db, 2);
}

pub(super) fn deleted_secret(world: &mut World) {
    for (secret, prefix) in [("deleted", "data"), ("destroyed", "metadata")] {
        let (reference, mut app) = (world.write(secret, 1), world.app(impatient()));
        world.await_events(&mut app);
        app.await_version(&reference, 1);
        expect_purge(world, &mut app, &reference, || drop(world.request("DELETE", &world.path(prefix, secret), None)));
        world.proxy.restore();
        app.await_error("not_found", &reference);
    }
}

pub(super) fn lost_right(world: &mut World) {
    let (mut app, db) = world.warm_app(impatient());
    expect_purge(world, &mut app, &db, || world.deny(&world.path("data", "db")));
    world.proxy.restore();
    app.await_error("denied", &db);
    world.set_policy("");
    app.await_version(&db, 1);
}

/// Only the removal of its own entry takes a value from a machine.
pub(super) fn access_entries(world: &mut World) {
    let db = world.reference("db");
    let change = |verb: &str, who: &str, path: &str| {
        world.post(&format!("sys/access/{verb}"), &json!({ "who": who, "level": "read", "path": path }));
    };
    for name in ["shop", "wiki"] {
        world.post("sys/machines", &json!({ "name": name, "address": "unused" }));
    }
    change("allow", "shop", &world.reference(""));

    let role_id = text(&world.get("auth/approle/role/shop/role-id")["data"]["role_id"]);
    let secret_id = text(&world.post("auth/approle/role/shop/secret-id", &json!({}))["data"]["secret_id"]);
    // With several nodes, a failed read moves the stream, and a resumed stream purges after any change of the rules.
    let one_node = ("KEYWARD_ADDR", world.proxy.urls[0].clone());
    let mut app = world.open(&[("KEYWARD_ROLE_ID", role_id), ("KEYWARD_SECRET_ID", secret_id), one_node], impatient());

    for (verb, who) in [("allow", "wiki"), ("remove", "wiki"), ("allow", "shop")] {
        world.await_events(&mut app);
        app.await_version(&db, 1);
        world.proxy.always(READ, Fault::Cut);
        change(verb, who, "secret/wiki/");
        eventually("the entry expires", || (app.get(&db)["stale"] == true).then_some(()));
        world.proxy.restore();
        app.advance(16);
    }

    app.await_version(&db, 1);
    expect_purge(world, &mut app, &db, || change("remove", "shop", &world.reference("")));
}

pub(super) fn revoked_token(world: &mut World) {
    let (token, db) = (world.token("24h"), world.reference("db"));
    let mut app = world.open(&[("KEYWARD_TOKEN", token.clone())], impatient());
    world.await_events(&mut app);
    app.await_version(&db, 1);
    expect_purge(world, &mut app, &db, || drop(world.post("auth/token/revoke", &json!({ "token": token }))));
    world.proxy.restore();
    app.await_error("unauthenticated", &db);
}

/// A new version revokes nothing, so the old one bridges an outage.
pub(super) fn new_version(world: &mut World) {
    let (mut app, db) = world.warm_app(impatient());
    world.proxy.always(READ, Fault::Cut);
    world.write("db", 2);
    eventually("the entry expires", || (app.get(&db)["stale"] == true).then_some(()));
    world.proxy.restore();
    app.advance(16);
    app.await_version(&db, 2);
}

pub(super) fn resumed_stream(world: &mut World) {
    let (mut app, db) = world.warm_app(impatient());
    let node = world.proxy.seen(EVENTS).last().unwrap().node;
    world.proxy.outage();
    world.disable("db", 1);
    assert_eq!(app.get(&db)["version"], 1);
    world.proxy.inject(move |request| (request.path != EVENTS || request.node == node).then_some(Fault::Cut));
    app.await_error("unavailable", &db);
    let resumed = world.proxy.seen(EVENTS).into_iter().rfind(Exchange::is_success).unwrap();
    assert!(resumed.node != node && resumed.header("last-event-id").is_some());
}

pub(super) fn stalled_stream(world: &mut World) {
    let (mut app, db) = world.warm_app(impatient());
    world.proxy.stall_streams();
    world.disable("db", 1);
    assert_eq!(app.get(&db)["version"], 1);
    // Failed reads would reopen the stream through a failover.
    let streams = world.proxy.seen(EVENTS).len();
    world.proxy.always(READ, Fault::Stall(String::new()));
    app.advance(46);
    eventually("the stream is reopened", || (world.proxy.seen(EVENTS).len() > streams).then_some(()));
    world.proxy.always(READ, Fault::Cut);
    app.await_error("unavailable", &db);
}

/// Measures from before the request that disables a version until `get` fails.
pub(super) fn revocation_latency(world: &mut World) {
    let (mut app, _) = world.warm_app(patient());
    let measure = |number| {
        let secret = format!("key{number}");
        let reference = world.write(&secret, 1);
        let disable = format!("{}/versions/1/disable", world.native_path(&secret));
        world.await_events(&mut app);
        app.await_version(&reference, 1);
        let start = Instant::now();
        world.post(&disable, &json!({ "emergency": true }));
        app.await_error("not_found", &reference);
        start.elapsed()
    };
    let mut times: Vec<_> = (0..if suite::long() { 100 } else { 1 }).map(measure).collect();
    times.sort();
    let (count, library) = (times.len(), world.library);
    eprintln!("{library:?}: {count} revocations, median {:.1?}, slowest {:.1?}", times[count / 2], times[count - 1]);
}

/// Expects that `change` purges the entry, and that it stays purged in the outage that this leaves behind.
#[track_caller]
fn expect_purge(world: &World, app: &mut App, reference: &str, change: impl FnOnce()) {
    world.proxy.always(READ, Fault::Cut);
    assert!(app.try_get(reference).is_ok(), "the value is cached");
    change();
    eventually("the entry is purged", || app.try_get(reference).err());
    world.proxy.outage();
    assert!(app.try_get(reference).is_err(), "a purged value was served in an outage");
}
