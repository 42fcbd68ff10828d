use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::server::{Pending, REFERENCE, Server, get, spawn};
use crate::execute::{Call, Execute, HttpCall, Slot};
use crate::transport::RESPONSE_BYTES_MAX;
use crate::{Accepted, Client, ErrorKind, GrantOptions, HarmKind, Result};

fn put(client: &Client) -> std::thread::JoinHandle<Result<u64>> {
    spawn(client, |client| client.put("secret/app/db", &json!({ "password": "hunter2" }), Some(1)))
}

#[test]
fn responses_are_classified_and_never_quoted() {
    for (status, body, kind) in [
        (200, "<html>hunter2", ErrorKind::Unavailable),
        (200, r#"{"data":"hunter2"}"#, ErrorKind::Unavailable),
        (200, r#"{"version":"hunter2","data":{}}"#, ErrorKind::Unavailable),
        (200, "{}", ErrorKind::Unavailable),
        (403, "hunter2", ErrorKind::Unavailable),
        (404, r#"{"data":{"password":"hunter2"}}"#, ErrorKind::Unavailable),
        (403, r#"{"errors":["permission denied","invalid token"]}"#, ErrorKind::Unauthenticated),
        (403, r#"{"errors":["permission denied"]}"#, ErrorKind::Denied),
        (410, r#"{"code":"SECRET_VERSION_DISABLED","title":"Disabled"}"#, ErrorKind::NotFound),
        (409, r#"{"errors":[]}"#, ErrorKind::Conflict),
        (501, r#"{"errors":[]}"#, ErrorKind::Invalid),
        (429, r#"{"errors":[]}"#, ErrorKind::Unavailable),
    ] {
        let server = Server::start();
        let caller = get(&server.builder().retry_for(Duration::ZERO).build().unwrap());
        server.read().respond_text(status, body);
        let error = caller.join().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.status()), (kind, Some(status)), "{body}");
        assert!(!format!("{error} {error:?}").contains("hunter"), "{error:?}");
    }
}

#[test]
fn a_body_that_stalls_or_is_too_long_ends_the_request() {
    for (length, timeout_ms, message) in [(9, 500, "in time"), (RESPONSE_BYTES_MAX + 1, 20_000, "over 16 MiB")] {
        let server = Server::start();
        let builder = server.builder().retry_for(Duration::ZERO).timeout(Duration::from_millis(timeout_ms));
        let caller = get(&builder.build().unwrap());
        let mut request = server.read();
        request.write(&format!("HTTP/1.1 200 \r\ncontent-length: {length}\r\n\r\n{{"));
        let error = caller.join().unwrap().unwrap_err();
        assert!(error.is_transient() && error.to_string().contains(message), "{error}");
    }
}

#[test]
fn a_lost_write_is_repeated_with_its_key_and_only_some_responses_prove_its_outcome() {
    let mismatch = r#"{"errors":["check-and-set parameter did not match the current version"]}"#;
    for (status, body, expected) in [
        (200, r#"{"data":{"version":2}}"#, Ok(2)),
        (400, mismatch, Err((ErrorKind::Unavailable, true))),
        (403, r#"{"errors":["invalid token"]}"#, Err((ErrorKind::Unavailable, true))),
        (422, r#"{"errors":[]}"#, Err((ErrorKind::Invalid, false))),
        (503, r#"{"errors":["the store did not confirm the change"]}"#, Err((ErrorKind::Unavailable, true))),
    ] {
        let server = Server::start();
        let writer = put(&server.client());
        let key = server.expect("secret/data/app/db").header("idempotency-key").unwrap().to_owned();
        let second = server.expect("secret/data/app/db");
        assert_eq!(second.header("idempotency-key"), Some(key.as_str()));
        second.respond_text(status, body);
        assert_eq!(writer.join().unwrap().map_err(|error| (error.kind(), error.outcome_unknown())), expected);
        assert!(server.is_idle());
    }
}

#[test]
fn a_lost_write_is_not_repeated_after_its_key_has_expired() {
    let server = Server::start();
    let writer = put(&server.client());
    let lost = server.expect("secret/data/app/db");
    server.clock.advance(600);
    drop(lost);
    assert!(writer.join().unwrap().unwrap_err().outcome_unknown());
    assert!(server.is_idle());
}

#[test]
fn a_write_that_fails_in_an_outage_leaves_the_cached_value() {
    let server = Server::start();
    let client = server.builder().retry_for(Duration::ZERO).build().unwrap();
    server.fill(&client);
    let writer = put(&client);
    drop(server.expect("secret/data/app/db"));
    assert!(writer.join().unwrap().unwrap_err().outcome_unknown());
    let reader = get(&client);
    drop(server.read());
    let secret = reader.join().unwrap().unwrap();
    assert_eq!((secret.version(), secret.is_stale()), (Some(1), true));
}

#[test]
fn grants_leases_and_calls_declare_the_purpose_of_the_client() {
    let server = Server::start();
    let client = server.builder().purpose("billing").build().unwrap();
    let check = |path: &str, caller: std::thread::JoinHandle<bool>| {
        let request = server.expect(path);
        assert_eq!(request.body["purpose"], "billing", "{path}");
        request.refuse(403, "ACCESS_DENIED");
        assert!(caller.join().unwrap());
    };
    check("grants", spawn(&client, |client| client.grant(REFERENCE, &GrantOptions::default()).is_err()));
    check("leases", spawn(&client, |client| client.lease("database/app").is_err()));
    let call = Execute::new(Call::Http(HttpCall::default()), BTreeMap::new());
    check("execute", spawn(&client, |client| client.execute(call, &[]).is_err()));
    let canary = spawn(&client, |client| client.canary(REFERENCE, |_| true).is_err());
    server.read().give_version(2);
    check("rotations/latest/report", canary);
}

#[test]
fn a_write_is_sent_only_if_its_mount_may_be_of_version_2() {
    let server = Server::start();
    let client = server.builder().retry_for(Duration::ZERO).build().unwrap();
    let put = || spawn(&client, |client| client.put("old/app", &json!({ "a": 1 }), None));
    let lookup = || server.expect("sys/internal/ui/mounts/old");
    for (status, body, kind) in [
        (200, r#"{"data":{"options":null}}"#, ErrorKind::Invalid),
        (200, r#"{"data":{"options":{"version":"1"}}}"#, ErrorKind::Invalid),
        (503, r#"{"errors":[]}"#, ErrorKind::Unavailable),
    ] {
        let writer = put();
        lookup().respond_text(status, body);
        let error = writer.join().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.outcome_unknown()), (kind, false));
    }

    let writer = put();
    lookup().refuse(403, "ACCESS_DENIED");
    server.expect("old/data/app").respond_text(204, "");
    let error = writer.join().unwrap().unwrap_err();
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("`old/data/app`"), "{error}");

    for version in [1, 2] {
        let writer = put();
        if version == 1 {
            lookup().respond(&json!({ "data": { "options": { "version": "2" } } }));
        }
        server.expect("old/data/app").respond(&json!({ "data": { "version": version } }));
        assert_eq!(writer.join().unwrap().unwrap(), version);
    }
}

#[test]
fn a_write_accepts_kinds_of_harm_and_its_refusal_has_all_findings() {
    let server = Server::start();
    let force = Accepted::kinds([HarmKind::Drops]);
    let writer =
        spawn(&server.client(), move |client| client.force_put("secret/app/db", &json!({ "a": 1 }), Some(1), &force));
    let request = server.expect("secret/data/app/db");
    let sent = ["keyward-guard", "keyward-force", "keyward-stated-version"].map(|name| request.header(name));
    assert_eq!(sent, [Some("true"), Some("drops"), Some("true")]);

    let findings = vec![json!({ "kind": "in-use", "variable": "B", "text": "a program reads it ".repeat(5) }); 1000];
    request.respond_text(409, &json!({ "errors": ["it is in use"], "findings": findings }).to_string());
    let error = writer.join().unwrap().unwrap_err();
    assert_eq!((error.kind(), error.findings().len()), (ErrorKind::Conflict, 1000));
    assert_eq!((error.findings()[0].kind, error.findings()[0].variable.as_deref()), (HarmKind::InUse, Some("B")));
}

#[test]
fn a_moved_alias_has_an_empty_response_and_purges_the_secret() {
    let server = Server::start();
    let client = server.client();
    server.fill(&client);
    let mover = spawn(&client, |client| client.set_alias("secret/app/db", "current", 2, Some(1)));
    server.expect("secret/aliases/app/db").respond_text(204, "");
    mover.join().unwrap().unwrap();
    let reader = get(&client);
    server.read().give_version(2);
    assert_eq!(reader.join().unwrap().unwrap().version(), Some(2));
}

#[test]
fn a_call_with_a_secret_is_repeated_only_if_it_was_not_taken() {
    let server = Server::start();
    let caller = spawn(&server.client(), |client| {
        let slots = BTreeMap::from([("key".to_owned(), Slot::new(REFERENCE))]);
        client.execute(Execute::new(Call::Http(HttpCall::default()), slots), &[])
    });
    server.expect("execute").refuse(503, "SEALED");
    assert_eq!(server.expect("execute").body["slots"]["key"]["uri"], format!("keyward+kv2://{REFERENCE}"));
    assert!(caller.join().unwrap().unwrap_err().outcome_unknown());
    assert!(server.is_idle());
}

#[test]
fn a_grant_whose_response_was_lost_is_requested_with_a_new_key() {
    let server = Server::start();
    let caller = spawn(&server.client(), |client| client.grant(REFERENCE, &GrantOptions::default()));
    drop(server.expect("grants"));
    let key = |request: &Pending| request.header("idempotency-key").unwrap().to_owned();
    let repeated = server.expect("grants");
    let old_key = key(&repeated);
    repeated.refuse(409, "ALREADY_DONE");
    let new = server.expect("grants");
    assert!(key(&new) != old_key && new.header("dpop").is_some() && new.body.get("max_uses").is_none());
    new.respond(&json!({
        "grant_id": "gr_1", "handle": "kgr1_hunter", "uri": "keyward+kv2://secret/a", "action": "read", "aud": "keyward",
        "issued_at": "2026-12-22T14:05:31Z", "expires_at": "2026-12-22T14:10:31Z", "ttl_seconds": 300,
        "decision_id": "ev_1", "obligations": [],
    }));
    assert!(!format!("{:?}", caller.join().unwrap().unwrap()).contains("hunter"));
}

#[test]
fn close_ends_calls_in_flight_and_says_that_a_write_may_have_happened() {
    let server = Server::start();
    let client = server.client();
    let (reader, _read) = (get(&client), server.read());
    let (writer, _write) = (put(&client), server.expect("secret/data/app/db"));
    client.close();
    assert_eq!(reader.join().unwrap().unwrap_err().kind(), ErrorKind::Configuration);
    assert!(writer.join().unwrap().unwrap_err().outcome_unknown());
    assert!(!put(&client).join().unwrap().unwrap_err().outcome_unknown());
    assert_eq!(client.get(REFERENCE).unwrap_err().kind(), ErrorKind::Configuration);
    client.close();
}

#[test]
fn invalid_writes_send_nothing() {
    let server = Server::start();
    let (client, data) = (server.client(), json!({ "a": 1 }));
    for (reference, data) in [(REFERENCE, &data), ("secret/a/../b", &data), ("secret/a", &Value::from("hunter2"))] {
        assert_eq!(client.put(reference, data, None).unwrap_err().kind(), ErrorKind::Configuration);
    }
    assert!(server.is_idle());
}
