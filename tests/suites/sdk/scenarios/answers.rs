//! Answers that do not come from Keyward, such as those of a load balancer. They all contain a value.

use keyward_tests::target::Target;
use serde_json::json;

use crate::proxy::{Fault, READ, response};
use crate::world::{MARKER, World, eventually, impatient, patient, value, with};

const JSON: &str = "application/json";

pub(super) fn malformed_answers(world: &mut World) {
    let (mut app, db) = world.warm_app(with(impatient(), "timeout_seconds", 0.4));
    let html = |status| Fault::Answer(response(status, "text/html", &format!("<p>{}</p>", value(2))));
    let json = |body: &str| Fault::Answer(response("200 OK", JSON, body));
    let read =
        json!({ "uri": format!("keyward+kv2://{db}"), "version": 2, "data": { "password": value(2) } }).to_string();
    let unfinished = format!("HTTP/1.1 200 OK\r\ncontent-type: {JSON}\r\ncontent-length: 100000\r\n\r\n{read}");
    let faults = [
        ("HTML with 200", html("200 OK")),
        ("HTML with 403", html("403 Forbidden")),
        ("HTML with 404", html("404 Not Found")),
        ("HTML with 502", html("502 Bad Gateway")),
        ("the bare value", json(&value(2))),
        ("half of the JSON", json(&read[..read.len() - 2])),
        ("other JSON", json(&json!({ "data": value(2), "version": value(2) }).to_string())),
        ("no HTTP", Fault::Answer(format!("{}\r\n\r\n", value(2)))),
        ("a body that breaks off", Fault::Answer(unfinished.clone())),
        ("a body that trickles", Fault::Trickle(unfinished)),
        ("silence", Fault::Stall(String::new())),
        ("a body over 16 MiB", json(&format!("{read}{}", " ".repeat(16 << 20)))),
    ];
    // Such an answer neither replaces nor purges a cached value.
    app.advance(76);
    for (number, (name, fault)) in faults.into_iter().enumerate() {
        world.proxy.always(READ, fault);
        let (reads, uncached) = (world.proxy.reads(&db), world.reference(&format!("uncached{number}")));
        app.advance(16);
        eventually(name, || {
            assert_eq!(app.try_get(&db).map(|mut secret| secret["version"].take()), Ok(json!(1)), "{name}");
            (world.proxy.reads(&db) > reads).then_some(())
        });
        assert_eq!(
            app.try_get(&uncached).map_err(|mut error| error["kind"].take()),
            Err(json!("unavailable")),
            "{name}"
        );
    }
    app.get_stale(&db, 1);
    world.proxy.restore();
    app.advance(16);
    app.await_version(&db, 1);
}

pub(super) fn malformed_login(world: &mut World) {
    let (mut app, db) = (world.open(&world.approle("1h", "1h"), impatient()), world.reference("db"));
    for body in [format!("{MARKER}-token"), json!({ "auth": { "client_token": [MARKER] } }).to_string()] {
        world.proxy.always("/login", Fault::Answer(response("200 OK", JSON, &body)));
        app.get_fails("unavailable", &db);
    }
    world.proxy.restore();
    app.await_version(&db, 1);

    // A stream that is no stream does not keep a client from reading.
    world.proxy.always("events", Fault::Trickle(format!("HTTP/1.1 200 OK\r\n\r\n<p>{MARKER}")));
    assert_eq!(world.app(patient()).get(&db)["version"], 1);
}

pub(super) fn redirect(world: &mut World) {
    let other = Target::plain();
    let status = format!("307 Temporary Redirect\r\nlocation: {}", other.url("/v1/secrets/read"));
    world.proxy.always("", Fault::Answer(response(&status, JSON, r#"{"errors": []}"#)));
    assert!(world.app(impatient()).try_get(&world.reference("db")).is_err());
    assert_eq!(other.connections(), 0);
}
