//! Calls that are made: their requests, answers and records.

use std::fs;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_tests::server::{ROOT, Server};
use keyward_tests::target::Target;
use serde_json::{Value, json};

use super::{Fixture, URI, VALUE, merged, using};

const MARKER: &str = "[REDACTED:key]";

#[test]
fn a_caller_uses_a_secret_that_it_cannot_read() {
    let mut fixture = Fixture::start(Target::tls());
    fixture.classify("pay/key", 2);
    fixture.post("secrets/read", &[], &json!({ "uri": URI })).expect(403);
    call_is_recorded(&mut fixture);
    echoes_are_redacted(&mut fixture);
    answers_are_cut_after_redaction(&mut fixture);
    modes_restrict_answers(&mut fixture);
    a_secret_of_the_caller_tests_no_guess(&mut fixture);
    every_provider_gives_values(&mut fixture);
    fixture.assert_no_leak(&[]);
}

fn call_is_recorded(fixture: &mut Fixture) {
    let changes = json!({ "purpose": "charge", "request": { "body": { "value": "amount=1000" } },
        "response": { "headers": ["Content-Type", "content-length", "set-cookie", "x-absent"] } });
    let answer = fixture.answer("charges/echo?status=402&set=set-cookie:a", &changes);
    let received = fixture.target.last();
    assert_eq!(received.header("authorization"), Some(&*format!("Bearer {VALUE}")));
    assert!(received.is_http2 && received.text() == "amount=1000" && received.header("x-vault-token").is_none());
    assert_eq!(answer["body"]["headers"]["authorization"], format!("Bearer {MARKER}"));
    let expected = json!({ "status": 402, "headers": { "content-type": ["application/json"] }, "body_encoding": "json",
        "truncated": false, "response_mode": "redacted", "redactions": { "key": 1 }, "slots_unset": [] });
    assert_eq!(
        merged(
            answer.clone(),
            &json!({ "body": null, "execution_id": null, "duration_ms": null, "decision_ids": null })
        ),
        expected
    );

    assert_eq!(fixture.last_records(), ["EGRESS_INTENT intent", "EGRESS_ECHO success", "EGRESS_RESULT success"]);
    let result = fixture.records().pop().unwrap();
    let slot = json!({ "resource_ref": result["resource_ref"], "pointer_ref": result["pointer_ref"], "kv_version": 1, "placement": "header" });
    let expected = json!({ "execution_id": answer["execution_id"], "decision_ids": answer["decision_ids"], "connector": "http",
        "destination": format!("127.0.0.1:{}", fixture.target.port()), "ip_class": "private", "method": "POST",
        "path_template": "/v1/", "rules": ["api"], "slots": [slot], "status": 402, "bytes_out": 11, "redactions": 1, "tls_version": "1.3" });
    assert_eq!(merged(result["egress"].clone(), &json!({ "bytes_in": null, "duration_us": null })), expected);
    assert_eq!((&result["action"], &result["purpose_of_use"]), (&json!("use"), &json!("charge")));
    assert!(!fixture.audit_text().contains("charges"));

    fixture.answer("ok", &json!({ "request": { "body": { "value": "{{slot:key}}" } } }));
    assert_eq!(fixture.last_records(), ["EGRESS_INTENT intent SUSPICIOUS_LITERAL", "EGRESS_RESULT success"]);
    assert_eq!((fixture.target.last().text(), fixture.target.connections()), ("{{slot:key}}".into(), 1));
    assert_eq!(fixture.metric(r#"total{connector="http",outcome="success"}"#), 2);
    assert_eq!(fixture.metric(r#"echo_total{connector="http"}"#), 1);
}

fn echoes_are_redacted(fixture: &mut Fixture) {
    for query in
        ["", "as=hex&chunk=1", "as=percent-encoded&encoding=gzip&chunk=3", "as=UTF-16&encoding=br", "encoding=deflate"]
    {
        let answer = fixture.answer(&format!("reflect?{query}"), &json!({}));
        let text = answer["body"].as_str().unwrap().replace('\0', "");
        assert_eq!((text, &answer["redactions"]["key"]), (format!("before {MARKER} after"), &json!(1)), "{query}");
    }
    let answer = fixture.answer("reflect?in=header", &json!({ "response": { "headers": ["x-echo"] } }));
    assert_eq!(answer["headers"], json!({ "x-echo": [MARKER] }));
    assert_eq!(fixture.answer("reflect?in=trailer", &json!({}))["body"], "ok");
    let basic =
        json!({ "request": { "headers": [{ "name": "Authorization", "template": "Basic {{slot:key|basic:ann}}" }] } });
    assert_eq!(fixture.answer("reflect", &basic)["body"], format!("before Basic {MARKER} after"));
    // The origin of this location would end within the value.
    fixture.store("pay/slash", &json!({ "value": "first-half/second-half" }));
    let location = merged(json!({ "response": { "headers": ["location"] } }), &using("pay/slash"));
    let answer = fixture.answer("ok?status=302&set=location:https://u:first-half/second-half@a.example/", &location);
    assert_eq!(answer["headers"], json!({ "location": ["https://a.example"] }));
    // These bodies cannot be searched.
    for query in ["encoding=zstd", "set=content-encoding:gzip", "set=content-type:text/plain;charset=utf-32"] {
        let answer = fixture.answer(&format!("reflect?{query}"), &json!({}));
        assert_eq!((&answer["body"], &answer["body_encoding"]), (&Value::Null, &json!("suppressed")), "{query}");
    }
}

fn answers_are_cut_after_redaction(fixture: &mut Fixture) {
    let whole = format!("before {MARKER} after");
    for length in [0, 7, 12, whole.len() - 1, whole.len()] {
        let answer = fixture.answer("reflect?chunk=2", &json!({ "response": { "max_bytes": length } }));
        assert_eq!((&answer["body"], &answer["truncated"]), (&json!(whole[..length]), &json!(length < whole.len())));
    }
    // A right guess of the secret's beginning is cut like any other text.
    let answer =
        fixture.answer("any?body=sk_live_51&chunk=1&type=text/plain", &json!({ "response": { "max_bytes": 9 } }));
    assert_eq!(answer["body"], "sk_live_5");

    let compressed = json!({ "request": { "body": { "value": "x".repeat(200_000) } } });
    // Whether a body with an echo is returned must not depend on how well it compresses.
    assert_eq!(fixture.answer("echo?encoding=gzip", &compressed)["body_encoding"], "json");
    let short = merged(compressed.clone(), &json!({ "response": { "max_bytes": 100 } }));
    let answer = fixture.answer("echo?encoding=gzip", &short);
    assert_eq!((&answer["body_encoding"], &answer["truncated"]), (&json!("suppressed"), &json!(true)));
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&vec![b'x'; 200_000]).unwrap();
    let bomb = json!({ "request": { "body": { "base64": STANDARD.encode(encoder.finish().unwrap()) } } });
    assert_eq!(fixture.answer("mirror?set=content-encoding:gzip", &bomb)["body_encoding"], "suppressed");
    assert_eq!(fixture.answer("echo", &compressed)["body"]["body"].as_str().unwrap().len(), 200_000);
    fixture.allow("secret/pay/", &json!({ "max_response_bytes": 5 }));
    assert_eq!(fixture.answer("bytes?count=9", &json!({ "response": { "max_bytes": 7 } }))["body"], "xxxxx");
}

fn modes_restrict_answers(fixture: &mut Fixture) {
    let shown =
        |answer: Value| json!([answer["response_mode"], answer["body"], answer["headers"].as_object().unwrap().len()]);
    let asking = |response: Value| json!({ "response": merged(json!({ "headers": ["content-type"] }), &response) });
    let (both, nothing) =
        (json!({ "json_allow": ["/method", "/headers/user-agent", "/headers"] }), json!(["status_only", null, 0]));
    let picked = json!({ "method": "POST", "headers": { "user-agent": "keyward-egress/1" } });
    for (rule, response, expected) in [
        (json!({}), both.clone(), json!(["json_allow", picked, 1])),
        (json!({}), json!({ "mode": "status_only" }), nothing.clone()),
        (json!({ "response_mode": "status_only" }), both.clone(), nothing.clone()),
        (json!({ "response_mode": "json_allow" }), json!({}), json!(["json_allow", null, 1])),
        (json!({ "json_allow": ["/method", "/body"] }), both.clone(), json!(["json_allow", { "method": "POST" }, 1])),
        (json!({ "json_allow": ["/body"] }), json!({}), json!(["json_allow", { "body": "" }, 1])),
    ] {
        fixture.allow("secret/pay/", &rule);
        assert_eq!(shown(fixture.answer("echo", &asking(response))), expected, "{rule}");
    }
    fixture.allow("secret/pay/", &json!({}));
    fixture.store("pay/short", &json!({ "pin": 1234 }));
    assert_eq!(shown(fixture.answer("echo", &merged(asking(both), &using("pay/short")))), nothing);
    assert_eq!(fixture.target.last().header("authorization"), Some("Bearer 1234"));

    for classification in [3, 4] {
        let path = format!("pay/class{classification}");
        fixture.store(&path, &json!({ "value": VALUE }));
        fixture.classify(&path, classification);
        fixture.fails("echo", &using(&path), "EGRESS_ECHO_BLOCKED");
        let expected = if classification == 3 { json!({ "ok": true }) } else { Value::Null };
        assert_eq!(fixture.answer("ok", &using(&path))["body"], expected);
    }
    let quoting = |times: usize| json!({ "request": { "body": { "value": format!("{VALUE} ").repeat(times) } } });
    assert_eq!(fixture.answer("echo", &quoting(8))["redactions"]["key"], 9);
    fixture.fails("echo", &quoting(9), "EGRESS_ECHO_BLOCKED");
    assert_eq!(fixture.last_records()[1..3], ["EGRESS_ECHO success", "EGRESS_RESULT error EGRESS_ECHO_BLOCKED"]);
    assert_eq!(fixture.metric(r#"blocked_total{reason="echo"}"#), 3);

    let properties = json!({ "vendor": "keyward", "name": "redact", "mode": "status_only" });
    let rule = json!({ "principals": ["policy:user"], "actions": ["secrets:use"], "resources": ["secret/pay/key"],
        "effect": "allow", "obligations": [{ "type": "custom", "properties": properties }] });
    let draft =
        fixture.root.post("policies/drafts", &json!({ "changes": [{ "name": "quiet", "text": rule.to_string() }] }));
    let draft = format!("policies/drafts/{}/activate", draft.expect(201).json()["id"].as_str().unwrap());
    fixture.root.post(&draft, &json!({})).expect(200);
    assert_eq!(shown(fixture.answer("echo", &json!({}))), nothing);
}

fn a_secret_of_the_caller_tests_no_guess(fixture: &mut Fixture) {
    fixture.store("pay/hidden", &json!({ "value": VALUE }));
    for (path, mode) in [("pay/guess", "redacted"), ("tokens/guess", "status_only")] {
        fixture.store(path, &json!({ "value": "padding-padding s" }));
        fixture.allow(&format!("secret/{path}"), &json!({}));
        let headers = json!([{ "name": "Authorization", "template": "{{slot:own}}, padding-padding {{slot:key}}" }]);
        let own = json!({ "uri": format!("keyward+kv2://secret/{path}#value") });
        let changes = json!({ "slots": { "own": own }, "request": { "headers": headers } });
        let answer = fixture.answer("reflect", &merged(changes, &using("pay/hidden")));
        assert_eq!(answer["response_mode"], mode, "{answer}");
        assert_eq!(answer["redactions"]["own"] == 0, mode == "status_only", "{answer}");
    }
}

fn every_provider_gives_values(fixture: &mut Fixture) {
    let (store, files) = (Server::dev(), fixture.home.path().join("files"));
    store.client().post("secret/data/app", &json!({ "data": { "token": format!("bao-{VALUE}") } })).expect(200);
    fs::write(files.join("secrets.yaml"), format!("app:\n  token: yaml-{VALUE}\n")).unwrap();
    fs::create_dir(files.join("volume")).unwrap();
    fs::write(files.join("volume/token"), format!("file-{VALUE}\n")).unwrap();
    for (mount, kind, settings, uri) in [
        (
            "bao",
            "openbao",
            json!({ "address": store.address, "mount": "secret", "token": ROOT }),
            "openbao+kv2://bao/app#token",
        ),
        ("yaml", "yaml", json!({ "path": "secrets.yaml" }), "yaml://yaml/app#token"),
        ("file", "file", json!({ "path": "volume" }), "file://file/token"),
    ] {
        fixture.root.post(&format!("sys/mounts/{mount}"), &json!({ "type": kind, "store": settings })).expect(204);
        fixture.allow(&format!("{mount}/"), &json!({}));
        // The command line builds the URI from this.
        let shown = fixture.caller().get(&format!("sys/internal/ui/mounts/{mount}")).expect(200).json();
        assert_eq!(shown["data"]["scheme"], uri.split("://").next().unwrap());
        assert!(shown["data"].get("accessor").is_none(), "{shown}");
        let answer = fixture.answer("reflect", &json!({ "slots": { "key": { "uri": uri } } }));
        assert_eq!(answer["body"], format!("before {MARKER} after"), "{uri}");
        assert_eq!(fixture.target.last().header("authorization"), Some(&*format!("Bearer {mount}-{VALUE}")));

        // A library sends a path with the local scheme.
        let path = format!("keyward+kv2://{}", uri.split_once("://").unwrap().1);
        let resolving = [("Keyward-Resolve-Paths", "true")];
        let grant = fixture.post("grants", &resolving, &json!({ "uri": path, "action": "use" })).expect(201).json();
        let slots = json!({ "slots": { "key": { "uri": path } }, "grants": { "key": grant["handle"] } });
        fixture.post("execute", &resolving, &fixture.call("reflect", &slots)).expect(200);
    }
    let capture = json!({ "slots": { "key": { "uri": "file://file/token" } }, "capture": { "pointer": "/ok", "to": "openbao+kv2://bao/app#new" } });
    let answer = fixture.root.post("execute", &fixture.call("ok", &capture)).expect(200).json();
    assert_eq!(answer["captured"]["version"], 2);
    assert_eq!(store.client().get("secret/data/app").json()["data"]["data"]["new"], true);
}
