//! Changes that need a second person: the life of a request. `gates` has the ways to make such a change.

mod certificates;
mod coverage;
mod effects;
mod gates;

use std::rc::Rc;

use keyward_core::pipeline::endpoint::{Endpoint, Safeguard};
use keyward_core::pipeline::route::Route;
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::people::{self, TestPerson, as_root};
use crate::testing::{on_a_node, records, request, send_request};

const ADMIN: &str = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }"#;
/// Changes a policy and removes a secret, but reads neither.
const BLIND: &str = r#"path "sys/policies/acl/ops" { capabilities = ["create", "update"] }
path "secret/metadata/db" { capabilities = ["delete"] }"#;
const OPS: &str = "sys/policies/acl/ops";
const HOUR: i64 = 3600;

/// Two administrators. Alice makes the changes, and Bob approves them.
pub(super) struct Team<'a> {
    worker: &'a Rc<Worker>,
    alice: TestPerson,
    bob: TestPerson,
}

impl<'a> Team<'a> {
    pub(super) async fn new(worker: &'a Rc<Worker>) -> Self {
        people::policy(worker, "admin", ADMIN).await;
        let alice = people::person(worker, "alice", &["admin"], &[], true).await;
        Self { worker, alice, bob: people::person(worker, "bob", &["admin"], &[], true).await }
    }

    pub(super) async fn require(&self, approvals: u32) {
        people::turn_on_approvals(self.worker, json!({ "approvals": approvals })).await;
    }

    async fn send(&self, token: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send_request(self.worker, token, method, path, &body).await
    }

    fn endpoint(&self, method: &str, path: &str) -> &'static Endpoint {
        Route::find(self.worker, &request(self.worker, "root", method, path, "")).endpoint
    }

    /// Sends a request of Alice that must succeed.
    pub(super) async fn passes(&self, method: &str, path: &str, body: &Value) -> Value {
        let (status, response) = self.send(&self.alice.token, method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {response}");
        response
    }

    /// Sends a request that must be held, and returns the id in the refusal.
    async fn held(&self, token: &str, method: &str, path: &str, body: &Value) -> String {
        let (status, response) = self.send(token, method, path, body).await;
        assert_eq!(status, 403, "{method} {path}: {response}");
        let endpoint = self.endpoint(method, path);
        assert_eq!(endpoint.effect.safeguard(), Some(Safeguard::Approval), "the declaration of {}", endpoint.name);
        let text = response.to_string();
        let (_, rest) = text.split_once("keyward approvals approve ").unwrap_or_else(|| panic!("{path}: {text}"));
        rest.split('`').next().unwrap().to_owned()
    }

    async fn show(&self, token: &str, id: &str) -> Value {
        self.send(token, "GET", &format!("sys/approvals/{id}"), &Value::Null).await.1["data"].take()
    }

    async fn answer(&self, token: &str, id: &str, verb: &str) -> (u16, Value) {
        let body = json!({ "sha256": self.show(&self.bob.token, id).await["sha256"], "reason": "because" });
        self.send(token, "POST", &format!("sys/approvals/{id}/{verb}"), &body).await
    }

    pub(super) async fn approve(&self, id: &str) -> Value {
        people::step_up(self.worker, &self.bob.token).await;
        let (status, mut response) = self.answer(&self.bob.token, id, "approve").await;
        assert_eq!(status, 200, "{response}");
        response["data"].take()
    }

    /// Checks that a request of Alice is held until Bob approves it, and then passes. Returns what Bob was shown.
    pub(super) async fn needs_approval(&self, method: &str, path: &str, body: &Value, summary: &str) -> Value {
        let id = self.held(&self.alice.token, method, path, body).await;
        assert_eq!(self.held(&self.alice.token, method, path, body).await, id, "{path}");
        let shown = self.approve(&id).await;
        assert_eq!(shown["summary"], summary);
        self.passes(method, path, body).await;
        assert_eq!(self.show(&self.alice.token, &id).await["state"], "applied", "{path}");
        shown
    }
}

fn policy(path: &str) -> Value {
    json!({ "policy": format!("path \"{path}\" {{\n  capabilities = [\"read\"]\n}}\n") })
}

#[test]
fn approval_ends_with_the_right_of_its_approver() {
    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        let (alice, body) = (&team.alice.token, policy("a"));
        team.require(1).await;
        let id = team.held(alice, "PUT", OPS, &body).await;
        team.approve(&id).await;
        as_root(worker, "POST", "auth/token/revoke", json!({ "token": team.bob.token })).await;
        assert_eq!(team.show(alice, &id).await["state"], "approved");
        let team = Team { worker, alice: team.alice.clone(), bob: people::log_in(worker, "userpass", "bob").await };
        as_root(worker, "DELETE", "auth/userpass/users/bob", json!({})).await;
        assert_eq!(team.show(alice, &id).await["state"], "pending");
        assert_eq!(team.held(alice, "PUT", OPS, &body).await, id);
        let (status, refusal) = team.answer(&team.bob.token, &id, "approve").await;
        assert!(status == 403 && refusal.to_string().contains("may no longer approve"), "{refusal}");
    });
}

#[test]
fn approval_is_for_one_change_by_one_author_once() {
    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        let (alice, bob) = (&team.alice.token, &team.bob.token);
        team.passes("PUT", OPS, &policy("a")).await;
        team.require(1).await;

        let id = team.held(alice, "PUT", OPS, &policy("b")).await;
        assert_eq!(team.passes("GET", OPS, &Value::Null).await["data"]["policy"], policy("a")["policy"]);
        let shown = team.show(bob, &id).await;
        assert_eq!(shown["diff"], "-path \"a\" {\n+path \"b\" {\n   capabilities = [\"read\"]\n }\n");
        assert_eq!((&shown["state"], &shown["may_approve"]), (&json!("pending"), &json!(true)));

        let child = team.passes("POST", "auth/token/create", &json!({})).await["auth"]["client_token"].take();
        for token in [alice, child.as_str().unwrap(), "root"] {
            assert_eq!(team.answer(token, &id, "approve").await.0, 403);
        }
        let other_hash = json!({ "sha256": "0".repeat(64) });
        assert_eq!(team.send(bob, "POST", &format!("sys/approvals/{id}/approve"), &other_hash).await.0, 409);
        assert_eq!(team.approve(&id).await["state"], "approved");

        for (token, body) in [(&**alice, policy("c")), (&**bob, policy("b")), ("root", policy("b"))] {
            assert_ne!(team.held(token, "PUT", OPS, &body).await, id);
        }
        // Terraform sends it with a child token.
        assert_eq!(team.send(child.as_str().unwrap(), "PUT", OPS, &policy("b")).await.0, 204);
        team.passes("PUT", OPS, &policy("b")).await;
        let mut about = records(worker);
        about.retain(|record| record.to_string().contains(&id) && record["outcome"] == "success");
        let made: Vec<_> = about.iter().filter(|record| record["change"]["approvers"][0].is_string()).collect();
        assert_eq!(made.len(), 1, "{about:?}");
        assert_eq!(made[0]["change"]["approvers"], json!([team.bob.entity]));
        assert_eq!(about.iter().filter(|record| record.to_string().contains("APPROVAL_REQUESTED")).count(), 1);

        team.needs_approval("PUT", OPS, &policy("a"), "change the ACL policy \"ops\"").await;
        assert_ne!(team.held(alice, "PUT", OPS, &policy("b")).await, id);

        // An approval does not cover the same text over another state.
        let stale = team.held(alice, "PUT", OPS, &policy("d")).await;
        team.approve(&stale).await;
        team.needs_approval("PUT", OPS, &policy("e"), "change the ACL policy \"ops\"").await;
        assert_ne!(team.held(alice, "PUT", OPS, &policy("d")).await, stale);
    });
}

#[test]
fn requests_end_by_answers_and_by_time() {
    on_a_node(async |worker, clock| {
        let team = Team::new(worker).await;
        let (alice, bob) = (&team.alice.token, &team.bob.token);
        team.require(1).await;
        let ask = async || team.held(alice, "PUT", OPS, &policy("a")).await;
        let state = async |id: &str| team.show(alice, id).await["state"].take();

        let rejected = ask().await;
        team.approve(&rejected).await;
        assert_eq!(team.answer(bob, &rejected, "withdraw").await.0, 403);
        assert_eq!(team.answer(bob, &rejected, "reject").await.1["data"]["state"], "rejected");
        assert_eq!(team.answer(bob, &rejected, "approve").await.0, 409);
        let withdrawn = ask().await;
        assert_eq!(team.answer(alice, &withdrawn, "withdraw").await.1["data"]["state"], "withdrawn");

        let late = ask().await;
        clock.advance(71 * HOUR);
        assert_eq!(team.answer(bob, &late, "approve").await.0 / 100, 4, "the second factor is old");
        team.approve(&late).await;
        clock.advance(71 * HOUR);
        assert_eq!(state(&late).await, "approved");
        clock.advance(HOUR);
        assert_eq!(state(&late).await, "lapsed");
        assert_ne!(ask().await, late);

        for _ in 0..2 {
            keyward_approvals::changes::sweep(worker).await.unwrap();
        }
        assert_eq!(records(worker).iter().filter(|record| record.to_string().contains("APPROVAL_LAPSED")).count(), 1);
        clock.advance(25 * 24 * HOUR);
        keyward_approvals::changes::sweep(worker).await.unwrap();
        assert_eq!((state(&rejected).await, state(&late).await), (Value::Null, json!("lapsed")));
    });
}

#[test]
fn approvals_are_counted_when_the_change_is_made() {
    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        let (alice, carol) = (&team.alice.token, people::person(worker, "carol", &["admin"], &[], true).await);
        team.require(1).await;
        let id = team.held(alice, "PUT", OPS, &policy("a")).await;
        team.approve(&id).await;
        team.require(2).await;
        assert_eq!(team.held(alice, "PUT", OPS, &policy("a")).await, id);
        assert_eq!(team.answer(&team.bob.token, &id, "approve").await.0, 409);
        assert_eq!(team.answer(&carol.token, &id, "approve").await.1["data"]["state"], "approved");

        let entity = format!("identity/entity/id/{}", carol.entity);
        as_root(worker, "POST", &entity, json!({ "disabled": true })).await;
        assert_eq!(team.held(alice, "PUT", OPS, &policy("a")).await, id);
        as_root(worker, "POST", &entity, json!({ "disabled": false })).await;
        team.passes("PUT", OPS, &policy("a")).await;
    });
}

#[test]
fn requests_are_hidden_and_bounded() {
    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        people::policy(worker, "approver", r#"path "sys/approvals/changes" { capabilities = ["update"] }"#).await;
        let narrow = people::person(worker, "carol", &["approver"], &[], true).await.token;
        let stranger = people::person(worker, "dave", &[], &[], true).await.token;
        people::policy(worker, "blind", BLIND).await;
        let blind = people::person(worker, "erin", &["blind"], &[], true).await.token;
        team.passes("POST", "secret/data/db", &json!({ "data": { "k": "v" } })).await;
        team.require(1).await;

        let of_policy = team.held(&team.alice.token, "PUT", OPS, &policy("a")).await;
        let of_secret = team.held(&team.alice.token, "DELETE", "secret/metadata/db", &Value::Null).await;
        for (token, visible) in [(&narrow, 1), (&stranger, 0), (&team.bob.token, 2)] {
            let listed = team.send(token, "GET", "sys/approvals", &Value::Null).await.1;
            assert_eq!(listed["data"]["requests"].as_array().unwrap().len(), visible, "{listed}");
        }
        for (token, id) in [(&narrow, &of_secret), (&stranger, &of_policy)] {
            for verb in ["approve", "reject", "withdraw"] {
                assert_eq!(team.answer(token, id, verb).await.0, 404, "{verb}");
            }
        }
        let (status, denied) = team.send(&stranger, "PUT", OPS, &policy("a")).await;
        assert!(status == 403 && !denied.to_string().contains("ch_"), "{denied}");

        for (method, path, body) in [("PUT", OPS, policy("a")), ("DELETE", "secret/metadata/db", Value::Null)] {
            let id = team.held(&blind, method, path, &body).await;
            let own = team.show(&blind, &id).await;
            assert_eq!((&own["state"], own["diff"].as_str().unwrap_or_default()), (&json!("pending"), ""), "{path}");
            assert!(!team.show(&team.bob.token, &id).await["diff"].as_str().unwrap().is_empty(), "{path}");
        }

        let long = json!({ "policy": format!("# {}\n", "x".repeat(300 << 10)) });
        assert_eq!(team.send(&team.alice.token, "PUT", OPS, &long).await.0, 413);
        for number in 2..200 {
            team.held(&team.alice.token, "PUT", OPS, &policy(&number.to_string())).await;
        }
        assert_eq!(team.send(&team.alice.token, "PUT", OPS, &policy("more")).await.0, 429);
        assert_eq!(team.held(&team.alice.token, "PUT", OPS, &policy("a")).await, of_policy);
        team.held(&team.bob.token, "PUT", OPS, &policy("more")).await;
    });
}
