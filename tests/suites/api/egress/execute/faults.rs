//! Targets that misbehave, callers that go away, and a server that dies.

use std::thread;
use std::time::{Duration, Instant};

use keyward_tests::reservation::Port;
use keyward_tests::suite::wait_for;
use keyward_tests::target::Target;
use serde_json::json;

use super::{Fixture, VALUE, using};

const WAIT_MAX: Duration = Duration::from_secs(20);

#[test]
fn faults_end_in_time_and_are_recorded() {
    let mut fixture = Fixture::start(Target::tls_http1());
    targets_misbehave(&mut fixture);
    a_slow_target_delays_only_its_own_calls(&mut fixture);
    a_call_outlives_its_caller(&fixture);
    a_crash_leaves_an_intent_without_a_result(&mut fixture);
    fixture.assert_no_leak(&[]);
}

fn await_active(target: &Target, count: usize) {
    wait_for("the target has the requests", WAIT_MAX, || (target.active() == count).then_some(()));
}

fn targets_misbehave(fixture: &mut Fixture) {
    for path in ["hang", "stall", "events"] {
        let began = Instant::now();
        fixture.fails(path, &json!({ "timeout_ms": 400 }), "EGRESS_TIMEOUT");
        assert!(began.elapsed() < Duration::from_secs(5), "{path}");
        assert_eq!(fixture.last_records()[1], "EGRESS_RESULT error EGRESS_TIMEOUT");
    }
    fixture.fails("break", &json!({}), "EGRESS_PROTOCOL_ERROR");
    assert_eq!(fixture.answer("stall", &json!({ "response": { "mode": "status_only" } }))["status"], 200);
    let endless = fixture.answer("endless", &json!({}));
    assert_eq!((endless["body"].as_str().unwrap().len(), &endless["truncated"]), (1 << 20, &json!(true)));
    await_active(&fixture.target, 0);

    let (other, closed) = (Target::tls(), Port::reserve());
    let location = json!({ "response": { "headers": ["location"] } });
    let answer = fixture.answer(&format!("redirect?to={}", other.url("/v1/next")), &location);
    assert_eq!((&answer["status"], &answer["headers"]), (&json!(302), &json!({ "location": [other.url("")] })));
    assert_eq!(other.connections(), 0);
    // The rule has the authority of the first target.
    for (port, code) in [(other.port(), "EGRESS_TLS_FAILED"), (closed.address().port(), "EGRESS_CONNECT_FAILED")] {
        fixture.allow("secret/pay/", &json!({ "port": port }));
        fixture.fails("", &json!({ "request": { "url": format!("https://127.0.0.1:{port}/v1/") } }), code);
    }
    assert!(other.received().is_empty());
    fixture.allow("secret/pay/", &json!({}));
}

fn a_slow_target_delays_only_its_own_calls(fixture: &mut Fixture) {
    fixture.store("pay/second", &json!({ "value": VALUE }));
    thread::scope(|scope| {
        let start = |_| {
            let (mut caller, call) = (fixture.caller(), fixture.call("hang", &json!({})));
            scope.spawn(move || caller.post("execute", &call).status)
        };
        let hanging: Vec<_> = (0..8).map(start).collect();
        await_active(&fixture.target, 8);
        fixture.fails("ok", &json!({ "timeout_ms": 100 }), "RATE_LIMITED");
        assert_eq!(fixture.answer("ok", &using("pay/second"))["status"], 200);
        assert!(hanging.iter().all(|call| !call.is_finished()));
        (0..8).for_each(|_| fixture.target.release());
        assert!(hanging.into_iter().all(|call| call.join().unwrap() == 200));
    });
}

fn a_call_outlives_its_caller(fixture: &Fixture) {
    let mut caller = fixture.caller().with_timeout(Duration::from_millis(100));
    assert!(caller.try_call("POST", "execute", &[], Some(&fixture.call("hang", &json!({})))).is_err());
    drop(caller);
    await_active(&fixture.target, 1);
    fixture.target.release();
    let is_recorded = || fixture.last_records() == ["EGRESS_INTENT intent", "EGRESS_RESULT success"];
    wait_for("the result is recorded", WAIT_MAX, || is_recorded().then_some(()));
}

fn a_crash_leaves_an_intent_without_a_result(fixture: &mut Fixture) {
    let ((grant, shown), key) = (fixture.grant(2), [("Idempotency-Key", "0123456789abcdef-crash")]);
    let (mut caller, call) = (fixture.caller(), fixture.call("hang", &grant));
    thread::scope(|scope| {
        let request = scope.spawn(|| caller.try_call("POST", "execute", &key, Some(&call)).is_err());
        await_active(&fixture.target, 1);
        fixture.crash();
        assert!(request.join().unwrap());
    });
    assert_eq!(fixture.uses_remaining(&shown), 1);
    let records = fixture.last_records();
    assert!(records[0] == "EGRESS_INTENT intent" && !records.concat().contains("EGRESS_RESULT"), "{records:?}");
    let sent = fixture.target.received().len();
    assert_eq!(fixture.post("execute", &key, &call).json()["code"], "ALREADY_DONE");
    assert_eq!(fixture.target.received().len(), sent);
}
