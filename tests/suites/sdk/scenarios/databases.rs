//! Accounts in a real PostgreSQL, and the programs of the docs, which use them.

use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::relay;
use keyward_tests::target::Target;
use serde_json::{Value, json};

use crate::Library;
use crate::app::App;
use crate::process::Process;
use crate::proxy::{Fault, response};
use crate::world::{MARKER, World, eventually, impatient, patient, text, value};

pub(super) fn leases(world: &mut World) {
    let Some(database) = connect(world) else { return };
    let role = |name: &str, max_ttl: &str| {
        let role = json!({ "db_name": "leases", "member_of": ROLE, "default_ttl": "10m", "max_ttl": max_ttl });
        world.post(&format!("database/roles/{name}"), &role);
    };
    role("renewed", "24h");
    role("limited", "10m");
    renewal_and_revocation(world, &database);
    replacement(world, &database);
    outage(world);
    expired_token(world);
    short_last_term(world);
    static_role(world, &database);
    static_canary(world, &database);
    new_token_file(world, &database);
}

fn renewal_and_revocation(world: &World, database: &Database) {
    let mut app = world.app(patient());
    let first = lease(&mut app, "renewed");
    assert!(logs_in(database, &first));
    if matches!(world.library, Library::Python | Library::PythonAsyncio) {
        app.ok("fork_get", json!({ "ref": world.reference("db") }));
        assert!(logs_in(database, &first), "a child does not revoke the leases of its parent");
    }
    app.advance(405);
    eventually("the lease is renewed", || (world.proxy.successes("/renew") > 0).then_some(()));
    world.await_events(&mut app);
    assert_eq!(credentials(&mut app), Ok(first.clone()));

    // The next response has a lease whose revocation the client has already heard of.
    let renewal = world.proxy.seen("leases/ls_").remove(0).path;
    let late = json!({
        "lease_id": renewal.split('/').nth(1), "uri": "keyward+db://database/renewed", "ttl_seconds": 600,
        "vault_lease_id": "database/creds/renewed/1", "state": "active", "decision_id": "dec_1",
        "issued_at": "2000-01-01T00:00:00Z", "max_expires_at": "2200-01-01T00:00:00Z",
        "expires_at": "2100-01-01T00:00:00Z", "renewable": true, "data": { "username": "dropped", "password": MARKER },
    })
    .to_string();
    let head = "HTTP/1.1 201 Created\r\ncontent-type: application/json\r\nconnection: close";
    let mut late = Some(Fault::Answer(format!("{head}\r\ncontent-length: {}\r\n\r\n{late}", late.len())));
    world.proxy.inject(move |request| late.take_if(|_| request.path == "leases"));
    world.post("sys/leases/revoke-prefix/database/creds/renewed", &json!({}));
    let second = await_other(&mut app, &first);
    assert!(logs_in(database, &second) && !logs_in(database, &first));
    app.ok("lease_close", json!({ "name": "pool" }));
    eventually("closing the lease revokes it", || (!logs_in(database, &second)).then_some(()));
    assert!(credentials(&mut app).is_err());

    let third = lease(&mut app, "renewed");
    app.ok("close", json!({}));
    eventually("closing the client revokes its leases", || (!logs_in(database, &third)).then_some(()));
}

/// A lease is replaced before its maximum TTL, and before the end of its token.
fn replacement(world: &World, database: &Database) {
    let mut app = world.app(patient());
    let first = lease(&mut app, "limited");
    app.advance(550);
    let second = await_other(&mut app, &first);
    assert!(logs_in(database, &second) && logs_in(database, &first), "the old account is left to expire");

    let mut app = world.open(&world.approle("5m", "5m"), patient());
    let first = lease(&mut app, "renewed");
    app.advance(301);
    assert!(logs_in(database, &await_other(&mut app, &first)));
}

fn outage(world: &World) {
    let mut app = world.app(json!({ "retry_seconds": 1 }));
    eventually("a lease", || app.call("lease", json!({ "name": "pool", "role": "database/renewed" })).ok());
    let account = credentials(&mut app).unwrap();
    world.proxy.outage();
    app.advance(500);
    assert_eq!(credentials(&mut app), Ok(account));
    app.advance(101);
    assert_eq!(credentials(&mut app).unwrap_err()["kind"], "unavailable");
    world.proxy.restore();
    app.advance(16);
    eventually("a new lease", || credentials(&mut app).ok());
}

/// Nobody drops the account of an expired token during an outage.
fn expired_token(world: &World) {
    let mut app = world.open(&world.approle("5m", "5m"), patient());
    let account = lease(&mut app, "renewed");
    world.proxy.outage();
    app.advance(301);
    assert_eq!(credentials(&mut app), Ok(account));

    world
        .proxy
        .always("/login", Fault::Answer(response("400 Bad Request", "application/json", r#"{"errors":["no"]}"#)));
    app.advance(16);
    eventually("a refusal ends the account", || credentials(&mut app).err());
    world.proxy.restore();
}

/// Connections get a third of the full TTL to leave, also if the maximum cuts a renewal short.
fn short_last_term(world: &World) {
    let mut app = world.app(patient());
    let first = lease(&mut app, "renewed");
    let end = "2100-01-01T00:00:00Z";
    let term = json!({
        "lease_id": "ls_1", "vault_lease_id": "database/creds/renewed/1", "state": "active", "ttl_seconds": 200,
        "issued_at": "2000-01-01T00:00:00Z", "expires_at": end, "max_expires_at": end, "renewable": true,
    });
    world.proxy.always("/renew", Fault::Answer(response("200 OK", "application/json", &term.to_string())));
    app.advance(400);
    await_other(&mut app, &first);
    world.proxy.restore();
}

fn static_role(world: &World, database: &Database) {
    let role = json!({ "db_name": "leases", "member_of": ROLE, "username": "web", "rotation_period": "720h" });
    world.post("database/static-roles/web", &role);
    let (mut app, pool) = (world.app(impatient()), json!({ "ref": "keyward+db://database/web" }));
    world.await_events(&mut app);
    let first = eventually("credentials", || app.call("credentials", pool.clone()).ok());
    assert!(logs_in(database, &first));
    world.post("database/rotate-role/web", &json!({}));
    let second =
        eventually("the new password", || app.call("credentials", pool.clone()).ok().filter(|got| *got != first));
    assert!(logs_in(database, &second));
}

fn static_canary(world: &World, database: &Database) {
    let role = json!({
        "db_name": "leases", "member_of": ROLE, "username": "shop_a", "alternate_username": "shop_b",
        "rotation_period": "720h",
    });
    world.post("database/static-roles/shop", &role);
    let (mut app, path) = (world.app(patient()), "database/static-creds/shop");
    world.await_events(&mut app);
    let [plain, either] = ["", "?alias=next-or-current"].map(|selector| json!({ "ref": format!("{path}{selector}") }));
    let probe = json!({ "ref": format!("{path}#password"), "pass": true });
    let first = app.ok("credentials", plain.clone());
    assert_eq!(app.ok("credentials", either.clone()), first);
    assert_eq!(app.ok("canary", probe.clone())["outcome"], "none");

    let canary = json!({ "min_seconds": 0, "reports_required": 1 });
    world.post("rotations", &json!({ "path": path, "canary": canary, "auto_promote": true }));
    let next = eventually("the next user", || Some(app.ok("credentials", either.clone())).filter(|got| *got != first));
    assert!(logs_in(database, &next));
    assert_eq!(app.ok("canary", probe), json!({ "outcome": "passed", "value": next["password"] }));
    eventually("the promotion", || (app.ok("credentials", plain.clone()) == next).then_some(()));
    assert_eq!(app.ok("credentials", either), next);
}

/// An agent replaces the token in its file while the old one, and so its lease, is still valid.
fn new_token_file(world: &World, database: &Database) {
    let mut app = world.open(&[("KEYWARD_TOKEN_FILE", world.file("token", &world.token("24h")))], patient());
    let first = lease(&mut app, "creds/renewed");
    world.file("token", &world.token("24h"));
    app.advance(2);
    assert!(logs_in(database, &await_other(&mut app, &first)) && logs_in(database, &first));
}

pub(super) fn documented_programs(world: &mut World) {
    // The Rust page is compiled with its crate, and both modes of Python share a page.
    let Some(package) = world.package.as_ref().filter(|_| world.library != Library::PythonAsyncio) else { return };
    let Some(_database) = connect(world) else { return };
    world.post("database/roles/app", &json!({ "db_name": world.name, "member_of": ROLE }));
    world.post("secret/data/prod/app/db", &json!({ "data": { "username": "app", "password": MARKER } }));
    let target = Target::plain();
    relay::allow(&mut world.cluster.client(0), ("secret", "prod/app/api"), &value(1), &target, &json!({}));
    world.post("secret/data/prod/app/api", &json!({ "data": { "token": value(2) } }));
    let variables = [("KEYWARD_TOKEN", world.cluster.root.clone()), ("API_URL", target.url("/status"))];
    let programs = package.documented();
    assert!(!programs.is_empty(), "the page has no program");
    for program in programs {
        eprintln!("{program:?}");
        Process::start(program, &world.environment(&variables)).finish();
    }
}

/// Starts a database, and connects the mount `database` to it under the scenario's name.
fn connect(world: &World) -> Option<Database> {
    let database = Database::start(Product::Postgres)?;
    if world.get("sys/mounts")["data"]["database/"].is_null() {
        world.post("sys/mounts/database", &json!({ "type": "database" }));
    }
    world.post(&format!("database/config/{}", world.name), &database.config());
    Some(database)
}

/// Takes a lease of `role` under the name `pool`, and returns its credentials.
fn lease(app: &mut App, role: &str) -> Value {
    app.ok("lease", json!({ "name": "pool", "role": format!("database/{role}") }));
    credentials(app).unwrap()
}

fn credentials(app: &mut App) -> Result<Value, Value> {
    app.call("lease_credentials", json!({ "name": "pool" }))
}

#[track_caller]
fn await_other(app: &mut App, account: &Value) -> Value {
    eventually("the lease is replaced", || Some(credentials(app).unwrap()).filter(|got| got != account))
}

fn logs_in(database: &Database, account: &Value) -> bool {
    database.login(&text(&account["username"]), &text(&account["password"])).is_ok()
}
