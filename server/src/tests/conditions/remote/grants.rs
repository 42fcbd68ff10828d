//! Grants keep the permit of the decision point until something changes.

use keyward_core::pipeline::grants::revoke::reap;

use super::*;

const SUSPENDED: (u16, &str) = (409, "GRANT_SUSPENDED");

/// Issues a grant without a limit of uses. Returns a client that presents it, and the response.
async fn grant<'a>(holder: &Client<'a>) -> (Client<'a>, Value) {
    let grant = holder.post("grants", json!({ "uri": URI, "max_uses": null, "ttl_seconds": 3600 })).await.ok();
    (holder.with(("keyward-grant", grant["handle"].as_str().unwrap())), grant)
}

async fn state(holder: &Client<'_>, grant: &Value) -> Value {
    holder.get(&format!("grants/{}", grant["grant_id"].as_str().unwrap())).await.ok()["state"].take()
}

fn permit_with(engine: &Engine, terms: &Value) {
    engine.reply(Reply::json(json!({ "decision": true, "context": { "keyward": { "grant": terms } } })));
}

#[test]
fn a_grant_outlasts_an_outage_until_it_changes_and_then_waits_for_a_decision() {
    with_engine(async |Scene { engine, root, ann, clock }| {
        let [(back, first), (refused, second), (late, third)] = [grant(ann).await, grant(ann).await, grant(ann).await];
        engine.reply(Reply::status(500));
        back.read(URI).await.ok();
        assert_eq!(engine.calls().len(), 0);

        root.activate("pay", &allow("ann", &["read"], json!({}))).await;
        for holder in [&back, &back, &refused, &late] {
            assert_eq!(holder.read(URI).await.code(), SUSPENDED);
        }
        assert_eq!(state(ann, &first).await, "suspended");

        clock.advance(59);
        engine.decide(|_| true);
        for _ in 0..2 {
            back.read(URI).await.ok();
        }
        assert_eq!(engine.calls().len(), 1);
        engine.decide(|_| false);
        assert_eq!(refused.read(URI).await.code(), (403, "ACCESS_DENIED"));

        clock.advance(2);
        engine.decide(|_| true);
        assert_eq!(late.read(URI).await.code(), (401, "GRANT_REVOKED"));
        reap(ann.worker).await.unwrap();
        let states = [state(ann, &first).await, state(ann, &second).await, state(ann, &third).await];
        assert_eq!(states, ["active", "revoked", "revoked"]);
        let count = |event: &str| {
            records(ann.worker)
                .iter()
                .filter(|record| record["event"] == event && record["outcome"] == "success")
                .count()
        };
        assert_eq!(["GRANT_SUSPENDED", "GRANT_RESUMED", "GRANT_REVOKED"].map(count), [3, 1, 2]);
    });
}

#[test]
fn a_new_version_needs_a_new_decision() {
    with_engine(async |Scene { engine, root, ann, .. }| {
        let (holder, _) = grant(ann).await;
        root.write("db").await;
        engine.decide(|_| false);
        assert_eq!(holder.read(URI).await.status, 403);
    });
}

#[test]
fn its_terms_narrow_a_grant_and_say_when_to_ask_again() {
    with_engine(async |Scene { engine, ann, clock, .. }| {
        permit_with(engine, &json!({ "ttl_seconds": 100, "max_uses": 9, "revalidate": "interval:30" }));
        let (holder, issued) = grant(ann).await;
        assert_eq!([&issued["ttl_seconds"], &issued["max_uses"]], [100, 9]);
        engine.calls();
        for (seconds, calls) in [(29, 0), (1, 1), (29, 0)] {
            clock.advance(seconds);
            holder.read(URI).await.ok();
            assert_eq!(engine.calls().len(), calls);
        }

        permit_with(engine, &json!({ "revalidate": "each_use" }));
        let (holder, issued) = grant(ann).await;
        engine.reply(Reply::status(500));
        assert_eq!(holder.read(URI).await.code(), (503, "PDP_UNAVAILABLE"));
        engine.reply(Reply::json(json!({ "decision": false, "context": { "error": { "status": 500 } } })));
        assert_eq!(holder.read(URI).await.code(), (503, "PDP_UNAVAILABLE"));
        assert_eq!(state(ann, &issued).await, "active");

        permit_with(engine, &json!({ "purpose": "charge" }));
        assert_eq!(ann.read(URI).await.status, 403);
        ann.post("grants", json!({ "uri": URI, "purpose": "charge" })).await.ok();

        for terms in [json!({ "binding": "required" }), json!({ "aud": "other" }), json!({ "purpose": "other" })] {
            permit_with(engine, &terms);
            let answer = ann.post("grants", json!({ "uri": URI, "purpose": "charge" })).await;
            assert!([401, 403].contains(&answer.status), "{terms}: {}", answer.body);
        }
    });
}

#[test]
fn a_use_in_other_circumstances_needs_its_own_permit() {
    with_engine(async |Scene { engine, ann, .. }| {
        engine.decide(|it| it["context"]["source_ip"] == "127.0.0.1" && it["context"]["ticket"].is_object());
        let (holder, _) = grant(&ann.with(TICKET)).await;
        holder.read(URI).await.ok();
        let handle = holder.headers[1].1.as_str();
        let fields = [("x-vault-token", ann.token.as_str()), ("keyward-grant", handle), TICKET];
        let mut moved = request_with(ann.worker, &fields, "POST", "secrets/read", &json!({ "uri": URI }).to_string());
        moved.source = [127, 0, 0, 2].into();
        assert_eq!(crate::testing::execute_request(ann.worker, moved).await.0, 403);

        let (holder, _) = grant(&ann.with(TICKET)).await;
        assert_eq!(ann.with(("keyward-grant", &holder.headers[1].1)).read(URI).await.status, 403);
    });
}
