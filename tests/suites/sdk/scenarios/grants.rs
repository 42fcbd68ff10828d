//! Grants with DPoP, and calls with a secret.

use keyward_tests::relay;
use keyward_tests::target::Target;
use serde_json::json;

use crate::proxy::{Fault, READ};
use crate::world::{World, patient, text, value};

pub(super) fn grants(world: &mut World) {
    let (mut app, db) = (world.app(patient()), world.reference("db"));
    let grant = app.ok("grant", json!({ "name": "twice", "ref": db, "purpose": "charge", "max_uses": 2 }));
    assert_eq!(grant["bound"], true);
    let shown = world.get(&format!("grants/{}", text(&grant["id"])));
    assert!(shown["cnf"]["jkt"].is_string() && shown["purpose"] == "charge", "{shown}");
    for _ in 0..2 {
        assert_eq!(app.ok("grant_read", json!({ "name": "twice" }))["value"], value(1));
    }
    assert_eq!(app.call("grant_read", json!({ "name": "twice" })).unwrap_err()["code"], "GRANT_EXHAUSTED");

    // The handle of a lost response cannot be fetched again.
    world.proxy.once("grants", Fault::LoseResponse);
    let grant = app.ok("grant", json!({ "name": "lost", "ref": format!("{db}#password"), "max_uses": 5 }));
    assert_eq!(app.ok("grant_read", json!({ "name": "lost" }))["value"], value(1));

    world.proxy.once(READ, Fault::LoseResponse);
    assert_eq!(app.fails("unavailable", "grant_read", json!({ "name": "lost" }))["outcome_unknown"], true);
    assert_eq!(world.get(&format!("grants/{}", text(&grant["id"])))["uses_remaining"], 3);

    app.ok("grant_revoke", json!({ "name": "lost" }));
    assert_eq!(app.call("grant_read", json!({ "name": "lost" })).unwrap_err()["code"], "GRANT_REVOKED");
    app.fails("denied", "grant", json!({ "name": "foreign", "ref": "secret/foreign/db" }));
}

pub(super) fn execute(world: &mut World) {
    let (target, key) = (Target::plain(), world.reference("api#value"));
    relay::allow(&mut world.cluster.client(0), ("secret", "execute/api"), &value(1), &target, &json!({}));
    let request = |url: String| {
        let headers = [json!({ "name": "Authorization", "template": "Bearer {{slot:key}}" })];
        json!({
            "connector": "http", "slots": { "key": { "uri": key } },
            "request": { "method": "GET", "url": url, "headers": headers },
        })
    };
    let mut app = world.app(patient());
    let answer = app.ok("execute", json!({ "request": request(target.url("/charges?status=402")) }));
    assert_eq!(answer["status"], 402);
    assert_eq!(answer["body"], json!({ "ok": true }));
    assert_eq!(target.last().header("authorization").unwrap(), format!("Bearer {}", value(1)));

    app.ok("grant", json!({ "name": "use", "ref": key, "action": "use" }));
    let granted = json!({ "request": request(target.url("/charges")), "grants": { "key": "use" } });
    assert_eq!(app.ok("execute", granted.clone())["status"], 200);
    assert_eq!(app.call("execute", granted).unwrap_err()["code"], "GRANT_EXHAUSTED");

    let other = Target::plain();
    let refused = app.fails("denied", "execute", json!({ "request": request(other.url("/charges")) }));
    assert_eq!((&refused["code"], other.connections()), (&json!("EGRESS_NOT_ALLOWED"), 0));

    world.proxy.once("execute", Fault::LoseResponse);
    let lost = app.fails("unavailable", "execute", json!({ "request": request(target.url("/charges")) }));
    assert_eq!((&lost["outcome_unknown"], target.received().len()), (&json!(true), 3));
}
