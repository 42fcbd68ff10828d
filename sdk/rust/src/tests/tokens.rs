use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use keyward_model::SeededEntropy;
use serde_json::{Value, json};

use super::server::{REFERENCE, Server, TestClock, get, spawn, version, wait_until};
use crate::clock::Moment;
use crate::session::{Step, Term};
use crate::{Client, Credential, ErrorKind, Lease, Login, SystemClock};

const LOGIN: &str = "auth/approle/login";
const RENEW: &str = "auth/token/renew-self";

/// A client without a cache, and so without background reads.
fn approle(server: &Server) -> Client {
    let login = Login::approle("role", Some(Credential::text("hunter2")));
    server.builder().login(login).cache_ttl(Duration::ZERO).build().unwrap()
}

fn terms(number: u32, ends: &str) -> Value {
    json!({
        "lease_id": format!("ls_{number}"), "ttl_seconds": 90, "renewable": true, "state": "active",
        "vault_lease_id": "database/creds/app/1", "decision_id": "dec_1", "issued_at": "2027-01-01T10:00:00Z",
        "expires_at": format!("2027-01-01T{ends}:00Z"), "max_expires_at": "2027-01-01T12:00:00Z",
        "data": { "username": format!("user{number}"), "password": "hunter2" },
    })
}

fn lease(server: &Server, client: &Client) -> Lease {
    let caller = spawn(client, |client| client.lease("database/app"));
    server.expect("leases").respond(&terms(1, "11:00"));
    caller.join().unwrap().unwrap()
}

#[test]
fn a_token_is_due_between_half_and_two_thirds_of_its_ttl() {
    let (now, entropy) = (Moment::of(&TestClock::default()), SeededEntropy::new(1));
    for _ in 0..200 {
        let (step, due) = Term::new(now, 60, true, &entropy).next.unwrap();
        assert!(step == Step::Renew && (30.0..=40.0).contains(&due.remaining(now).as_secs_f64()));
    }
    assert_eq!(Term::new(now, u64::MAX, false, &entropy).next.unwrap().0, Step::Replace);
    assert!(Term::new(now, 0, true, &entropy).next.is_none());
}

#[test]
fn a_renewal_that_is_cut_short_is_followed_by_a_login() {
    let server = Server::start();
    let client = approle(&server);
    let caller = get(&client);
    server.expect(LOGIN).give_token("first", 60);
    server.read().give_version(1);
    assert_eq!(version(caller), 1);
    server.clock.advance(41);
    let renewal = server.expect(RENEW);
    server.clock.advance(14);
    renewal.give_token("first", 19);
    let first = client.shared().session.latest().unwrap();
    server.expect(LOGIN).give_token("second", 60);
    wait_until(|| !client.shared().session.is_latest(&first));
    let _caller = get(&client);
    assert_eq!(server.read().header("x-vault-token"), Some("second"));
}

#[test]
fn a_rejected_token_is_replaced_once_even_if_the_clock_stands_still() {
    let server = Server::start();
    let caller = get(&approle(&server));
    for token in ["first", "second"] {
        server.expect(LOGIN).give_token(token, 0);
        let read = server.read();
        assert_eq!(read.header("x-vault-token"), Some(token));
        read.refuse(401, "INVALID_TOKEN");
    }
    assert_eq!(caller.join().unwrap().unwrap_err().kind(), ErrorKind::Unauthenticated);
    assert!(server.is_idle());
}

#[test]
fn tokens_that_are_rejected_at_once_delay_further_logins() {
    let server = Server::start();
    let client = approle(&server);
    for rejections in [2, 1] {
        let caller = get(&client);
        for _ in 0..rejections {
            server.expect(LOGIN).give_token("token", 0);
            server.read().refuse(401, "INVALID_TOKEN");
        }
        assert_eq!(caller.join().unwrap().unwrap_err().kind(), ErrorKind::Unauthenticated);
    }
    assert!(client.get(REFERENCE).unwrap_err().to_string().contains("token_num_uses"));
    assert!(server.is_idle());
    server.clock.advance(1);
    let _caller = get(&client);
    server.expect(LOGIN);
}

#[test]
fn a_refused_login_answers_all_calls_until_its_delay_is_over() {
    let server = Server::start();
    let client = approle(&server);
    let caller = get(&client);
    server.expect(LOGIN).respond_text(400, r#"{"errors":["invalid role or secret ID"]}"#);
    assert!(caller.join().unwrap().is_err());
    (0..50).for_each(|_| assert_eq!(client.get(REFERENCE).unwrap_err().kind(), ErrorKind::Unauthenticated));
    assert!(server.is_idle());
    server.clock.advance(1);
    let _caller = get(&client);
    assert_eq!(server.expect(LOGIN).body, json!({ "role_id": "role", "secret_id": "hunter2" }));
}

#[test]
fn a_lease_is_renewed_then_replaced_and_revoked_on_close() {
    let server = Server::start();
    let client = server.client();
    let lease = lease(&server, &client);
    server.clock.advance(60);
    let renewal = server.expect("leases/ls_1/renew");
    server.clock.advance(60);
    renewal.respond(&terms(1, "12:00"));
    let replacement = server.expect("leases");
    assert_eq!(lease.credentials().unwrap().username(), "user1");
    replacement.respond(&terms(2, "11:00"));
    wait_until(|| lease.credentials().unwrap().username() == "user2");
    assert!(!format!("{lease:?} {:?}", lease.credentials()).contains("hunter"));
    let closing = spawn(&client, |client| client.close());
    server.expect("leases/ls_2/revoke").respond(&json!({ "lease_id": "ls_2", "state": "revoked" }));
    closing.join().unwrap();
    assert!(lease.credentials().is_err() && lease.close().is_ok());
}

#[test]
fn a_revoked_lease_is_not_served_in_an_outage() {
    let server = Server::start();
    let lease = lease(&server, &server.builder().retry_for(Duration::ZERO).build().unwrap());
    let mut stream = server.stream();
    stream.send_event(2, &json!({ "type": "lease_revoked", "lease_id": "ls_1" }));
    server.expect("leases").refuse(503, "SEALED");
    drop(server);
    assert_eq!(lease.credentials().unwrap_err().kind(), ErrorKind::Unavailable);
}

#[test]
fn dropping_a_lease_revokes_it() {
    let server = Server::start();
    let client = server.client();
    drop(lease(&server, &client));
    server.expect("leases/ls_1/revoke");
}

#[test]
fn a_lease_is_checked_after_a_gap_in_the_events() {
    // An empty id makes the next stream start without one.
    for text in ["data: {\"type\":\"resync\"}\n\n", "data: unreadable\n\n", "id:\n\n"] {
        let server = Server::start();
        let lease = lease(&server, &server.builder().clock(Arc::new(SystemClock)).build().unwrap());
        server.stream().write(text);
        server.expect("leases/ls_1/renew").refuse(404, "LEASE_NOT_FOUND");
        server.expect("leases").respond(&terms(2, "11:00"));
        assert_eq!(lease.credentials().unwrap().username(), "user2");
    }
}

#[test]
fn a_given_token_that_outlives_its_known_end_is_looked_up_again() {
    let server = Server::start();
    server.token_ttl.store(600, Relaxed);
    let client = server.builder().cache_ttl(Duration::ZERO).build().unwrap();
    server.fill(&client);
    let (shared, token) = (client.shared(), client.shared().session.latest().unwrap());
    let has_expired = || token.has_expired(shared.now());
    wait_until(|| {
        server.clock.shift(0, 1000);
        has_expired()
    });
    wait_until(|| {
        server.fill(&client);
        !has_expired()
    });
}

#[test]
fn a_forked_child_gets_errors_and_leaves_the_lease_of_its_parent() {
    let server = Server::start();
    let client = server.client();
    let (secret, lease) = (server.fill(&client), lease(&server, &client));
    client.shared().runtime.process.fetch_add(1, Relaxed);
    server.clock.advance(1);
    for result in [
        client.get(REFERENCE).map(drop),
        client.invalidate(&secret).map(drop),
        client.watch(REFERENCE, drop).map(drop),
        client.put("secret/app/db", &json!({}), None).map(drop),
        client.lease("database/app").map(drop),
        lease.credentials().map(drop),
        lease.close(),
    ] {
        let error = result.unwrap_err();
        assert!(error.to_string().contains("fork") && !error.outcome_unknown(), "{error}");
    }
    drop(lease);
    client.close();
    client.shared().runtime.process.fetch_sub(1, Relaxed);
    assert!(client.get(REFERENCE).is_ok() && server.is_idle());
}
