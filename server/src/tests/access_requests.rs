//! Access requests, from the refusal to the end of the grant. The action `use` is tested with the calls, in the suite `api`.

use std::rc::Rc;

use keyward_approvals::access;
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::notifications::{Receiver, deliver, with_loopback};
use crate::testing::{execute_request, on_a_node, on_a_node_with, records, request_with, send_request};

const URI: &str = "keyward+kv2://secret/prod/db";
const READS: &str = r#"path "secret/data/prod/*" { capabilities = ["read"] }"#;
const APPROVES: &str = r#"path "sys/approvals/access" { capabilities = ["update"] }"#;

#[derive(Clone)]
struct Caller(Rc<Worker>, String);

impl Caller {
    async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Box::pin(send_request(&self.0, &self.1, method, path, &body)).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let (status, response) = self.send("POST", path, body).await;
        assert!(status < 300, "{path}: {status} {response}");
        response
    }

    async fn set_policy(&self, name: &str, text: &str) {
        self.post(&format!("sys/policies/acl/{name}"), json!({ "policy": text })).await;
    }

    /// The token that a login or a creation returns.
    async fn token(&self, path: &str, body: Value) -> Self {
        Self(Rc::clone(&self.0), self.post(path, body).await["auth"]["client_token"].as_str().unwrap().to_owned())
    }

    /// Creates a user, and logs in.
    async fn user(&self, name: &str, policies: &str) -> Self {
        let user = json!({ "password": "a long password", "policies": policies });
        self.post(&format!("auth/userpass/users/{name}"), user).await;
        self.token(&format!("auth/userpass/login/{name}"), json!({ "password": "a long password" })).await
    }

    async fn ask(&self, mut body: Value) -> String {
        body.as_object_mut().unwrap().entry("uri").or_insert(json!(URI));
        self.post("sys/access-requests", body).await["data"]["id"].as_str().unwrap().to_owned()
    }

    async fn show(&self, id: &str) -> Value {
        self.send("GET", &format!("sys/approvals/{id}"), Value::Null).await.1["data"].clone()
    }

    async fn answer(&self, id: &str, verb: &str) -> (u16, Value) {
        let sha256 = self.show(id).await["sha256"].as_str().map_or_else(|| "0".repeat(64), str::to_owned);
        self.send("POST", &format!("sys/approvals/{id}/{verb}"), json!({ "sha256": sha256, "reason": "why" })).await
    }

    async fn collect(&self, id: &str) -> (u16, Value) {
        self.send("POST", &format!("sys/access-requests/{id}/collect"), json!({})).await
    }

    /// Returns the id of a request that `approver` has approved, and its grant of five uses.
    async fn granted(&self, approver: &Self) -> (String, Value) {
        let id = self.ask(json!({ "uses": 5 })).await;
        let approved = approver.answer(&id, "approve").await;
        assert_eq!(approved.0, 200, "{}", approved.1);
        let grant = self.post(&format!("sys/access-requests/{id}/collect"), json!({})).await["data"].take();
        assert_eq!(self.read(&grant, URI).await, "s3cr3t");
        (id, grant)
    }

    /// Returns the path of a new draft with one rule.
    async fn draft(&self, name: &str, effect: &str, principal: &str, resource: &str) -> String {
        let rule =
            json!({ "effect": effect, "principal": principal, "actions": ["secrets:read"], "resources": [resource] });
        let draft =
            self.post("policies/drafts", json!({ "changes": [{ "name": name, "text": rule.to_string() }] })).await;
        format!("policies/drafts/{}", draft["id"].as_str().unwrap())
    }

    /// Returns the password, or the code of the refusal.
    async fn read(&self, grant: &Value, uri: &str) -> String {
        let fields = [("x-vault-token", self.1.as_str()), ("keyward-grant", grant["handle"].as_str().unwrap())];
        let request = request_with(&self.0, &fields, "POST", "secrets/read", &json!({ "uri": uri }).to_string());
        let response = Box::pin(execute_request(&self.0, request)).await.1;
        response["data"]["password"].as_str().or(response["code"].as_str()).unwrap().to_owned()
    }
}

/// Root, an approver, and a job without rights.
async fn callers(worker: &Rc<Worker>) -> [Caller; 3] {
    let root = Caller(Rc::clone(worker), "root".to_owned());
    root.post("secret/data/prod/db", json!({ "data": { "password": "s3cr3t" } })).await;
    root.post("sys/auth/userpass", json!({ "type": "userpass" })).await;
    root.set_policy("reads", READS).await;
    root.set_policy("approves", APPROVES).await;
    let alice = root.user("alice", "reads,approves,parent").await;
    let job = root.token("auth/token/create", json!({ "policies": ["job"] })).await;
    [root, alice, job]
}

#[test]
fn an_approval_gives_one_grant_to_the_requester_alone() {
    with_loopback(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        let other = root.token("auth/token/create", json!({ "policies": ["job"] })).await;
        let (receiver, _) = Receiver::add(worker, "all", "approval").await;
        let wanted = json!({ "purpose": "migration", "uses": "2", "minutes": 5, "reason": "add an index" });
        let id = job.ask(wanted.clone()).await;
        assert_eq!(job.ask(wanted).await, id);
        assert_eq!((job.collect(&id).await.0, other.show(&id).await), (409, Value::Null));
        let shown = alice.show(&id).await;
        assert!(shown["may_approve"] == true && shown["summary"] == format!("read {URI} 2 times within 5m"), "{shown}");
        let stale =
            alice.send("POST", &format!("sys/approvals/{id}/approve"), json!({ "sha256": "0".repeat(64) })).await;
        assert!(stale.1.to_string().contains("sha256") && job.show(&id).await["state"] == "pending", "{stale:?}");
        assert_eq!(alice.answer(&id, "approve").await.1["data"]["state"], "approved");
        assert_eq!([other.collect(&id).await.0, alice.collect(&id).await.0], [404; 2]);

        let grant = job.collect(&id).await.1["data"].take();
        assert_eq!(
            [&grant["ttl_seconds"], &grant["max_uses"], &grant["renewable"]],
            [&json!(300), &json!(2), &json!(false)]
        );
        assert_eq!(job.collect(&id).await.0, 409);
        let renewal =
            job.send("POST", &format!("grants/{}/renew", grant["grant_id"].as_str().unwrap()), json!({})).await;
        assert_eq!(renewal.1["code"], "GRANT_NOT_RENEWABLE");
        assert_eq!(other.read(&grant, URI).await, "GRANT_SUBJECT_MISMATCH");
        assert_eq!(job.read(&grant, "keyward+kv2://secret/prod/other").await, "GRANT_MISMATCH");
        assert_eq!(job.send("GET", "secret/data/prod/db", Value::Null).await.0, 403);
        for expected in ["s3cr3t", "s3cr3t", "GRANT_EXHAUSTED"] {
            assert_eq!(job.read(&grant, URI).await, expected);
        }

        deliver(worker).await;
        assert_eq!(receiver.take_events(), ["approval.requested", "approval.approved"]);
        let of_request = |record: &Value| record["outcome"] == "success" && record.to_string().contains(&id);
        let mut events: Vec<_> =
            records(worker).into_iter().filter(of_request).map(|mut it| it["event"].take()).collect();
        events.retain(|event| event != "SYS_READ");
        events.dedup();
        assert_eq!(events, ["APPROVAL_REQUESTED", "APPROVAL_GIVEN", "GRANT_ISSUED"]);
    });
}

#[test]
fn only_another_person_who_has_the_access_approves() {
    on_a_node(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        root.set_policy("parent", r#"path "auth/token/create" { capabilities = ["update"] }"#).await;
        let child = alice.token("auth/token/create", json!({})).await;
        let id = job.ask(json!({})).await;
        let (reader, approver) = (root.user("bob", "reads").await, root.user("carol", "approves").await);
        for (caller, status) in [(&job, 403), (&root, 403), (&child, 403), (&reader, 404), (&approver, 403)] {
            assert_eq!(caller.answer(&id, "approve").await.0, status);
        }
        assert_eq!([job.answer(&id, "reject").await.0, alice.answer(&id, "withdraw").await.0], [403; 2]);
        for requester in [&alice, &child] {
            let refused = alice.answer(&requester.ask(json!({})).await, "approve").await;
            assert!(refused.1.to_string().contains("another person"), "{refused:?}");
        }
        assert_eq!(approver.answer(&id, "reject").await.1["data"]["state"], "rejected");
        assert_eq!([alice.answer(&id, "approve").await.0, job.collect(&id).await.0], [409; 2]);
    });
}

#[test]
fn the_grant_ends_with_the_approval_and_lifts_no_denial() {
    on_a_node(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        let (id, grant) = job.granted(&alice).await;
        assert_eq!(alice.answer(&id, "reject").await.0, 200);
        assert_eq!(job.read(&grant, URI).await, "GRANT_REVOKED");

        let denies = r#"path "secret/data/prod/db" { capabilities = ["deny"] }"#;
        for (name, changed, usual) in [("reads", "#", READS), ("approves", "#", APPROVES), ("job", denies, "#")] {
            let (_, grant) = job.granted(&alice).await;
            root.set_policy(name, changed).await;
            assert_eq!(job.read(&grant, URI).await, "ACCESS_DENIED", "{name}");
            root.set_policy(name, usual).await;
            assert_eq!(job.read(&grant, URI).await, "GRANT_REVOKED", "{name}");
        }

        let (_, grant) = job.granted(&alice).await;
        alice.post("auth/token/revoke-self", json!({})).await;
        assert_eq!(job.read(&grant, URI).await, "ACCESS_DENIED");

        let bob = root.user("bob", "reads,approves").await;
        let (_, grant) = job.granted(&bob).await;
        let id = job.ask(json!({})).await;
        assert_eq!(bob.answer(&id, "approve").await.0, 200);
        let draft = root.draft("test", "deny", "policy:job", "secret/prod/*").await;
        root.post(&format!("{draft}/activate"), json!({ "force": true })).await;
        assert_eq!(job.read(&grant, URI).await, "ACCESS_DENIED");
        assert_eq!(job.collect(&id).await.0, 403);
    });
}

#[test]
fn a_grant_gives_only_what_was_asked_for_and_what_the_approver_has() {
    on_a_node(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        root.post("secret/data/prod/db", json!({ "data": { "password": "newer", "user": "app" } })).await;
        root.post("secret/data/dev/db", json!({ "data": { "password": "other" } })).await;
        for uri in ["keyward+kv2://secret/dev/db", "keyward+kv2://none/prod/db", "openbao+kv2://secret/prod/db"] {
            assert_eq!(alice.answer(&job.ask(json!({ "uri": uri })).await, "approve").await.0, 403, "{uri}");
        }

        let first = format!("{URI}?version=1");
        let id = job.ask(json!({ "uri": first, "uses": 5 })).await;
        assert_eq!(alice.answer(&id, "approve").await.0, 200);
        let grant = job.collect(&id).await.1["data"].take();
        assert_eq!([job.read(&grant, &first).await, job.read(&grant, URI).await], ["s3cr3t", "GRANT_MISMATCH"]);
        assert_eq!(job.send("GET", "secret/metadata/prod/db", Value::Null).await.0, 403);

        let id = job.ask(json!({ "uses": 5 })).await;
        assert_eq!(alice.answer(&id, "approve").await.0, 200);
        let (other, user) = (job.collect(&id).await.1["data"].take(), "auth/userpass/users/alice");
        let held = root.send("GET", user, Value::Null).await.1["data"]["token_policies"].take();
        assert_eq!(job.read(&other, URI).await, "newer");
        root.post(user, json!({ "token_policies": "default" })).await;
        assert_eq!(job.read(&other, URI).await, "ACCESS_DENIED");
        root.post(user, json!({ "token_policies": held })).await;

        let entity = alice.send("GET", "auth/token/lookup-self", Value::Null).await.1["data"]["entity_id"].take();
        root.post(&format!("identity/entity/id/{}", entity.as_str().unwrap()), json!({ "disabled": true })).await;
        assert_eq!(job.read(&grant, &first).await, "ACCESS_DENIED");

        root.set_policy("job", r#"path "sys/access-requests" { capabilities = ["deny"] }"#).await;
        assert_eq!(job.send("POST", "sys/access-requests", json!({ "uri": URI })).await.0, 403);
    });
}

#[test]
fn a_request_for_a_role_of_a_hidden_mount_can_be_approved() {
    on_a_node(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        root.post("sys/mounts/pg", json!({ "type": "database" })).await;
        root.post("pg/roles/job", json!({ "db_name": "shop", "creation_statements": ["SELECT 1"] })).await;
        let policy =
            r#"path "pg/creds/*" { capabilities = ["read"] } path "pg/static-creds/*" { capabilities = ["read"] }"#;
        root.set_policy("roles", policy).await;
        let bob = root.user("bob", "roles,approves").await;

        for (name, action, uri) in [
            ("job", "issue_lease", "keyward+db://pg/job"),
            ("creds/job", "issue_lease", "keyward+db://pg/job"),
            ("creds/job#password", "issue_lease", "keyward+db://pg/job"),
            ("static-creds/app#password", "read", "keyward+db://pg/app#password"),
        ] {
            let asked = format!("keyward+kv2://pg/{name}");
            let id = job.ask(json!({ "uri": asked })).await;
            for outsider in [&job, &alice] {
                assert_eq!(outsider.show(&id).await["summary"], format!("read {asked} once within 15m"));
            }
            assert_eq!(alice.answer(&id, "approve").await.0, 403);

            let shown = bob.show(&id).await;
            assert!(shown["may_approve"] == true && shown["summary"].as_str().unwrap().contains(uri), "{shown}");
            assert_eq!(bob.answer(&id, "approve").await.1["data"]["state"], "approved");
            let (_, grant) = job.collect(&id).await;
            assert_eq!([&grant["data"]["action"], &grant["data"]["uri"]], [action, uri], "{grant}");
        }
    });
}

#[test]
fn an_approver_who_lacks_only_a_second_factor_sees_what_she_will_give() {
    on_a_node_with(
        |config| config.enforcement.strict = true,
        async |worker, _| {
            let [root, _, job] = callers(worker).await;
            root.post("sys/mounts/pg", json!({ "type": "database" })).await;
            root.set_policy("roles", r#"path "pg/creds/*" { capabilities = ["read"] }"#).await;
            let bob = root.user("bob", "roles,approves").await;

            let shown = bob.show(&job.ask(json!({ "uri": "keyward+kv2://pg/creds/job" })).await).await;
            assert_eq!(shown["needs_mfa"], true, "{shown}");
            assert_eq!(shown["summary"], "get credentials from keyward+db://pg/job once within 15m");
        },
    );
}

#[test]
fn a_look_at_a_request_is_no_decision_of_a_replay() {
    on_a_node(async |worker, _| {
        let [root, alice, job] = callers(worker).await;
        let first = root.draft("first", "allow", "policy:reads", "secret/prod/*").await;
        root.post(&format!("{first}/activate"), json!({ "force": true })).await;
        assert_eq!(alice.show(&job.ask(json!({})).await).await["may_approve"], true);
        let second = root.draft("second", "deny", "policy:reads", "secret/prod/*").await;
        assert_eq!(root.post(&format!("{second}/simulate"), json!({})).await["changes"], json!([]));
    });
}

#[test]
fn requests_lapse_are_bounded_and_tell_nothing_about_the_secret() {
    on_a_node(async |worker, clock| {
        let [root, alice, job] = callers(worker).await;
        for bad in [
            json!({ "uri": URI, "uses": 0 }),
            json!({ "uri": URI, "minutes": 61 }),
            json!({ "uri": URI, "reason": "a\u{1b}[2J" }),
            json!({ "uri": URI, "action": "write" }),
            json!({ "uri": format!("{URI}?alias=next") }),
            json!({ "uri": URI, "action": "issue_lease" }),
        ] {
            assert!(matches!(job.send("POST", "sys/access-requests", bad.clone()).await.0, 400 | 422), "{bad}");
        }
        let (approved, absent) = (job.ask(json!({})).await, job.ask(json!({ "uri": "keyward+kv2://none/a" })).await);
        assert_eq!(job.show(&approved).await["why_not"], job.show(&absent).await["why_not"]);
        for uses in 3..=10 {
            job.ask(json!({ "uses": uses })).await;
        }
        assert_eq!(job.send("POST", "sys/access-requests", json!({ "uri": URI, "uses": 11 })).await.0, 429);
        for _ in 0..30 {
            alice.answer(&alice.ask(json!({})).await, "withdraw").await;
        }
        assert_eq!(alice.send("POST", "sys/access-requests", json!({ "uri": URI })).await.0, 429);

        clock.advance(3599);
        assert_eq!(alice.answer(&approved, "approve").await.0, 200);
        clock.advance(1);
        assert_eq!([&job.show(&absent).await["state"], &job.show(&approved).await["state"]], ["lapsed", "approved"]);
        clock.advance(3599);
        assert_eq!(job.collect(&approved).await.0, 409);
        access::sweep(worker).await.unwrap();
        assert_eq!(records(worker).iter().filter(|record| record["event"] == "APPROVAL_LAPSED").count(), 10);
        clock.advance(7 * 86_400);
        access::sweep(worker).await.unwrap();
        let inbox = root.send("GET", "sys/approvals?all=true&kind=access", Value::Null).await.1;
        assert_eq!(inbox["data"]["requests"], json!([]));
    });
}
