//! Calls that are refused, and their dry runs.

use keyward_tests::target::Target;
use serde_json::{Value, json};

use super::{Fixture, VALUE, merged, using};

#[test]
fn refused_calls_send_nothing() {
    let (mut fixture, other) = (Fixture::start(Target::plain()), Target::plain());
    malformed_calls_are_refused(&fixture);
    dry_runs_agree_with_calls(&mut fixture, &other);
    values_are_checked(&mut fixture);
    assert_eq!((fixture.target.connections(), other.connections()), (0, 0));
    fixture.assert_no_leak(&[]);
}

fn header(name: &str, template: &str) -> Value {
    json!({ "request": { "headers": [{ "name": name, "template": template }] } })
}

fn malformed_calls_are_refused(fixture: &Fixture) {
    fixture.root.without_token().post("execute", &json!({ "typo": 1 })).expect(401);
    fixture.caller().get("execute").expect(405);
    fixture.post("execute", &[("Keyward-Grant", "kgr1_a")], &fixture.call("ok", &json!({}))).expect(400);
    for (changes, code) in [
        (header("Authorization", "{{slot:key"), "SLOT_SYNTAX"),
        (header("Authorization", "{{slot:other}}"), "SLOT_UNDEFINED"),
        (header("Authorization", "none"), "SLOT_UNUSED"),
        (header("Host", "{{slot:key}}"), "SLOT_PLACEMENT_FORBIDDEN"),
        (json!({ "slots": null, "request": { "headers": [] } }), "INVALID_FIELD"),
        (json!({ "slots": { "key": { "uri": "pay" } } }), "MALFORMED_URI"),
        (json!({ "response": { "typo": 1 } }), "UNKNOWN_FIELD"),
        (json!({ "response": { "json_allow": ["id"] } }), "INVALID_FIELD"),
        (json!({ "response": { "mode": VALUE } }), "INVALID_FIELD"),
        (json!({ "timeout_ms": VALUE }), "INVALID_FIELD"),
        (json!({ "timeout_ms": 60_001 }), "INVALID_FIELD"),
        (json!({ "purpose": "Two words" }), "INVALID_FIELD"),
        (json!({ "grants": { "other": "kgr1_a" } }), "INVALID_FIELD"),
        (json!({ "capture": { "pointer": "/a", "to": "keyward+kv2://secret/tokens/a" } }), "INVALID_FIELD"),
    ] {
        fixture.fails("ok", &changes, code);
    }
}

fn dry_runs_agree_with_calls(fixture: &mut Fixture, other: &Target) {
    fixture.store("pay/denied", &json!({ "value": VALUE }));
    fixture.store("bare", &json!({ "value": VALUE }));
    let own = fixture.server.address.clone();
    fixture.allow("secret/pay/own", &json!({ "port": own.rsplit(':').next().unwrap().parse::<u16>().unwrap() }));
    let to_itself = merged(using("pay/own"), &json!({ "request": { "url": format!("{own}/v1/sys/health") } }));
    let (grant, shown) = fixture.grant(1);
    let dry_run = |changes: &Value| fixture.answer("ok", &merged(json!({ "dry_run": true }), changes));
    assert_eq!(dry_run(&grant), json!({ "would_permit": true, "errors": [] }));
    assert_eq!(fixture.post("execute?dry_run=true", &[], &fixture.call("ok", &json!({}))).json()["would_permit"], true);
    assert_eq!(fixture.last_records(), ["SYS_READ success"]);

    let elsewhere = json!({ "request": { "url": other.url("/v1/ok") } });
    let optional = json!({ "slots": { "extra": { "uri": "keyward+kv2://secret/pay/denied", "required": false } } });
    for (changes, code, reason) in [
        (merged(elsewhere.clone(), &grant), "EGRESS_NOT_ALLOWED", "port"),
        (json!({ "request": { "url": fixture.target.url("/v2/ok") } }), "EGRESS_NOT_ALLOWED", "path"),
        (header("X-Key", "{{slot:key}}"), "EGRESS_NOT_ALLOWED", "part of the request"),
        (using("bare"), "EGRESS_NOT_ALLOWED", "no egress rule"),
        (to_itself, "EGRESS_ADDRESS_BLOCKED", "of this server"),
        (using("pay/denied"), "ACCESS_DENIED", "Policy"),
        (json!({ "grants": { "key": "kgr1_unknown" } }), "GRANT_NOT_FOUND", "grant"),
        (merged(optional, &header("Authorization", "{{slot:key}}{{slot:extra}}")), "SLOT_UNSET", "extra"),
        (
            json!({ "capture": { "pointer": "/a", "to": "keyward+kv2://secret/pay/key#value" } }),
            "ACCESS_DENIED",
            "Policy",
        ),
    ] {
        let problem = fixture.fails("ok", &changes, code);
        assert_eq!(fixture.records().pop().unwrap()["code"], code);
        let dry = dry_run(&changes);
        let [error] = &dry["errors"].as_array().unwrap()[..] else { panic!("{changes}: {dry}") };
        assert_eq!((&dry["would_permit"], &error["code"]), (&json!(false), &json!(code)));
        assert_eq!(&error["detail"], problem.get("detail").unwrap_or(&problem["title"]));
        assert!(error["detail"].as_str().unwrap().contains(reason), "{error}");
    }
    assert_eq!(fixture.uses_remaining(&shown), 1);

    // A caller who is denied learns nothing about the secret's rules.
    assert_eq!(dry_run(&merged(using("pay/denied"), &elsewhere)), dry_run(&using("pay/denied")));
    fixture.fails("ok", &elsewhere, "EGRESS_NOT_ALLOWED");
    assert_eq!(fixture.last_records(), ["SECRET_DENY deny EGRESS_NOT_ALLOWED"]);
    assert_eq!(fixture.records().pop().unwrap()["egress"]["destination"], format!("127.0.0.1:{}", other.port()));
    let blocked =
        ["rule", "placement", "address"].map(|reason| fixture.metric(&format!("blocked_total{{reason=\"{reason}\"}}")));
    assert_eq!(blocked, [4, 2, 1]);
}

fn values_are_checked(fixture: &mut Fixture) {
    let data = json!({ "line": format!("{VALUE}\n"), "list": [VALUE], "long": VALUE.repeat(1000), "empty": "" });
    fixture.store("pay/odd", &data);
    for (path, code) in [
        ("pay/odd#line", "SLOT_VALUE_UNSAFE"),
        ("pay/odd#long", "SLOT_VALUE_UNSAFE"),
        ("pay/odd#list", "SLOT_NOT_SCALAR"),
        ("pay/odd#empty", "SLOT_UNSET"),
        ("pay/odd", "SLOT_NOT_SCALAR"),
        ("pay/odd#absent", "SECRET_KEY_NOT_FOUND"),
        ("pay/absent", "SECRET_NOT_FOUND"),
    ] {
        fixture.fails("ok", &using(path), code);
        assert_eq!(
            fixture.last_records()[..2],
            ["EGRESS_INTENT intent".to_owned(), format!("EGRESS_RESULT error {code}")]
        );
    }
    fixture.fails(
        "ok",
        &merged(using("pay/absent"), &json!({ "slots": { "key": { "required": false } } })),
        "SLOT_UNSET",
    );
}
