//! Incidents and offboarding.

mod copies;
mod credentials;
mod evidence;
mod gaps;
mod keys;
mod logins;
mod shared;
mod writes;

use std::cell::RefCell;
use std::rc::Rc;

use keyward_core::pipeline::wrapping;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::Runner;
use keyward_core::tables::mounts::background_audit_context;
use keyward_model::ManualClock;
use keyward_state::Draft;
use serde_json::{Value, json};

use super::conditions::remote::engine::{Engine, Reply};
use super::notifications::{Receiver, deliver};
use crate::testing::people::{PASSWORD, log_in, person, policy};
use crate::testing::{activate_rules, execute_request, on_a_node_with, records, request_with, send_request};

const ALL: &str = r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;
const PATH: &str = "sys/incidents";

#[derive(Clone)]
struct Client<'a> {
    worker: &'a Rc<Worker>,
    token: String,
}

impl<'a> Client<'a> {
    /// Root, and Alice, who may do anything.
    async fn start(worker: &'a Rc<Worker>) -> (Self, Self) {
        policy(worker, "all", ALL).await;
        let (root, alice) =
            (Self { worker, token: "root".into() }, person(worker, "alice", &["all"], &[], false).await);
        root.post("sys/auth/approle", json!({ "type": "approle" })).await;
        root.post("auth/approle/role/web", json!({ "role_id": "the-role-id", "token_policies": "all" })).await;
        root.write("a", "first").await;
        (root, Self { worker, token: alice.token })
    }

    /// A POST, or a GET if the body is null.
    async fn send(&self, path: &str, body: Value) -> (u16, Value) {
        let (verb, body) = if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
        Box::pin(send_request(self.worker, &self.token, verb, path, &body)).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let (status, response) = self.send(path, body).await;
        assert!(status < 300, "{path}: {status} {response}");
        response
    }

    async fn fails(&self, path: &str, body: Value, part: &str) {
        let (status, response) = self.send(path, body).await;
        assert!((400..500).contains(&status) && response.to_string().contains(part), "{path}: {status} {response}");
    }

    async fn token(&self, path: &str, body: Value) -> Self {
        Self { token: self.post(path, body).await["auth"]["client_token"].as_str().unwrap().into(), ..*self }
    }

    /// The body of a login with a new secret id.
    async fn secret_id(&self) -> Value {
        let made = self.post("auth/approle/role/web/secret-id", json!({})).await;
        json!({ "role_id": "the-role-id", "secret_id": made["data"]["secret_id"] })
    }

    async fn works(&self) -> bool {
        self.send("auth/token/lookup-self", Value::Null).await.0 == 200
    }

    async fn write(&self, name: &str, value: &str) {
        let (path, body) = (format!("secret/data/prod/{name}"), json!({ "data": { "value": value } }));
        // The answer of a remote engine can come too late.
        let mut answer = self.send(&path, body.clone()).await;
        for _ in 0..3 {
            if answer.0 == 503 {
                answer = self.send(&path, body.clone()).await;
            }
        }
        assert_eq!(answer.0, 200, "{path}: {}", answer.1);
    }

    async fn read(&self, name: &str) -> Value {
        self.send(&format!("secret/data/prod/{name}"), Value::Null).await.1["data"]["data"]["value"].clone()
    }

    async fn schedule(&self, name: &str) {
        self.post(
            "rotations/schedule",
            json!({ "uri": format!("keyward+kv2://secret/prod/{name}"), "interval": "30d", "force": true }),
        )
        .await;
    }

    /// Returns the path of the incident.
    async fn open(&self, body: Value) -> String {
        format!("{PATH}/{}", self.post(PATH, body).await["data"]["summary"]["id"].as_str().unwrap())
    }

    /// Accepts the open rows of these kinds.
    async fn accept(&self, path: &str, kinds: &[&str]) {
        let incident = self.status(path).await;
        let ids = Vec::from_iter(kinds.iter().flat_map(|kind| open_rows(&incident, kind)).map(|row| &row["id"]));
        if !ids.is_empty() {
            self.post(&format!("{path}/confirm"), json!({ "items": ids, "reason": "reviewed" })).await;
        }
    }

    /// States that the withdrawn credentials are revoked, and closes the incident, which must have no other open row.
    async fn finish(&self, path: &str) {
        let incident = self.status(path).await;
        let withdrawn = open_rows(&incident, "credential").into_iter().filter(|row| row["fate"] == "withdrawn");
        let ids = Vec::from_iter(withdrawn.map(|row| &row["id"]));
        let closed = self.post(&format!("{path}/close"), json!({ "revoked": ids })).await;
        assert_eq!(open_kinds(&closed["data"]), "", "{closed}");
    }

    /// The incident, after a turn of a leader that has just taken over.
    async fn status(&self, path: &str) -> Value {
        loop {
            let began = std::time::Instant::now();
            Box::pin(Runner::new(&keyward_incidents::WORKFLOW).turn(self.worker)).await.unwrap();
            // A longer turn may have left steps for the next one.
            if began.elapsed().as_secs() < 10 {
                break;
            }
        }
        self.post(path, Value::Null).await["data"].take()
    }
}

/// Repeats a step that needs the remote engine, whose answer can come too late on a busy machine.
async fn insist(clock: &ManualClock, what: &str, step: impl AsyncFn() -> bool) {
    let mut attempts = 0;
    while !Box::pin(step()).await {
        attempts += 1;
        assert!(attempts < 30, "{what}");
        clock.advance(60);
    }
}

fn with_alice(test: impl AsyncFnOnce(Client<'_>, Client<'_>, &ManualClock)) {
    on_a_node_with(
        |config| {
            config.notifications.destinations = vec!["127.0.0.1".into()];
            config.rotation.hook_destinations = vec!["127.0.0.1".into()];
        },
        async |worker, clock| {
            let (root, alice) = Box::pin(Client::start(worker)).await;
            Box::pin(test(root, alice, clock)).await;
        },
    );
}

/// The distinct pairs of two members of a list, sorted.
fn pairs(list: &Value, one: &str, other: &str) -> String {
    let pair = |entry: &Value| format!("{} {}", entry[one].as_str().unwrap(), entry[other].as_str().unwrap());
    let pairs: std::collections::BTreeSet<_> = list.as_array().unwrap().iter().map(pair).collect();
    Vec::from_iter(pairs).join(", ")
}

fn open_rows<'a>(incident: &'a Value, kind: &str) -> Vec<&'a Value> {
    let rows = incident["rows"].as_array().unwrap_or_else(|| panic!("{incident}"));
    rows.iter().filter(|row| row["state"] == "open" && row["kind"] == kind).collect()
}

/// The kinds that have an open row.
fn open_kinds(incident: &Value) -> String {
    let kinds = ["credential", "login", "change", "gap"];
    Vec::from_iter(kinds.into_iter().filter(|kind| !open_rows(incident, kind).is_empty())).join(", ")
}

fn gaps(incident: &Value) -> String {
    Vec::from_iter(open_rows(incident, "gap").into_iter().map(|row| row["title"].as_str().unwrap())).join("\n")
}

/// The distinct pairs of a place and the fate of an open credential, without the usual folder and key.
fn fates(incident: &Value) -> String {
    let mut pairs = std::collections::BTreeSet::new();
    for row in open_rows(incident, "credential") {
        for place in row["places"].as_array().unwrap() {
            let path = place["path"].as_str().unwrap().replace("secret/prod/", "");
            pairs.insert(format!("{path} {}", row["fate"].as_str().unwrap_or("unknown")));
        }
    }
    Vec::from_iter(pairs).join(", ")
}

#[test]
fn all_that_a_person_holds_or_made_ends_and_stays_ended_after_a_lift() {
    with_alice(async |root, alice, clock| {
        let link = alice.token("auth/token/create-orphan", json!({})).await;
        let orphan = link.token("auth/token/create-orphan", json!({})).await;
        link.post("auth/token/revoke-self", json!({})).await;
        let batch = orphan.token("auth/token/create-orphan", json!({ "type": "batch" })).await;
        let (hers, others) = (batch.secret_id().await, root.secret_id().await);
        let (machine, bystander) =
            (root.token("auth/approle/login", hers.clone()).await, root.token("auth/approle/login", others).await);
        let headers = [("x-vault-token", alice.token.as_str()), ("x-vault-wrap-ttl", "1h")];
        let (_, wrapped) =
            execute_request(root.worker, request_with(root.worker, &headers, "GET", "secret/data/prod/a", "")).await;
        let uri = "keyward+kv2://secret/prod/a";
        alice.post("grants/batch", json!({ "items": [{ "uri": uri, "required": true }] })).await;
        alice.post("sys/access-requests", json!({ "uri": uri })).await;
        let rule = json!({ "effect": "allow", "principal": "policy:all", "actions": ["secrets:read-break-glass"], "resources": ["prod/*"] });
        activate_rules(root.worker, &rule.to_string()).await;
        let emergency = alice.post("break-glass", json!({ "uri": uri, "reason": "production incident" })).await;
        let bob = Client { token: person(root.worker, "bob", &["all"], &[], true).await.token, ..root };
        bob.post(&format!("break-glass/{}/approve", emergency["id"].as_str().unwrap()), json!({})).await;
        alice.schedule("a").await;
        orphan.post("sys/policies/acl/backdoor", json!({ "policy": ALL })).await;
        root.post("identity/oidc/key/k", json!({ "algorithm": "EdDSA", "allowed_client_ids": "*" })).await;
        root.post("identity/oidc/role/r", json!({ "key": "k", "ttl": "10m" })).await;
        let identity = alice.post("identity/oidc/token/r", Value::Null).await["data"]["token"].take();

        let plan = root.post("sys/incidents/plan", json!({ "principal": "alice" })).await;
        assert!(plan["data"]["items"][0]["state"] == "pending" && machine.works().await, "{plan}");
        let path = root.open(json!({ "principal": "alice" })).await;
        assert_eq!(root.open(json!({ "principal": "userpass user alice" })).await, path);
        let incident = root.status(&path).await;
        assert_eq!(
            pairs(&incident["items"], "kind", "state"),
            "break-glass window ended, grant ended, identity token irrevocable, pending approval ended, schedule ended, secret id ended, token ended, wrapped response ended"
        );
        assert_eq!(fates(&incident), "a served");
        assert!(pairs(&incident["changes"], "verb", "name").contains("write sys/policies/acl/backdoor"), "{incident}");
        assert_eq!(gaps(&incident), "");
        assert!(
            records(root.worker).iter().any(|record| record["request_id"] == incident["timeline"][0]["request_id"])
        );
        root.fails("auth/userpass/login/alice", json!({ "password": PASSWORD }), "permission denied").await;

        clock.advance(10);
        root.post(&format!("{path}/lift"), json!({})).await;
        for ended in [&alice, &orphan, &batch, &machine] {
            assert!(!ended.works().await);
        }
        root.fails("auth/approle/login", hers, "invalid").await;
        root.fails("sys/wrapping/unwrap", json!({ "token": wrapped["wrap_info"]["token"] }), "not valid").await;
        assert_eq!(root.post("identity/oidc/introspect", json!({ "token": identity })).await["active"], false);
        root.post("auth/userpass/users/alice/password", json!({ "password": PASSWORD })).await;
        let again = Client { token: log_in(root.worker, "userpass", "alice").await.token, ..root };
        clock.advance(600);
        root.post(&format!("{path}/retry"), json!({})).await;
        assert_eq!(open_kinds(&root.status(&path).await).split(", ").next(), Some("credential"));
        assert!(again.works().await && bystander.works().await);
        root.fails(&format!("{path}/close"), json!({ "force": true }), "open, and stays open").await;
        root.fails(&format!("{path}/close"), json!({}), "`-revoked=ROW`, or accept the rest with `-force").await;
        let other = json!({ "force": ["in-use", "0123456789ab"], "reason": "searched by hand" });
        root.fails(&format!("{path}/close"), other, "open, and stays open").await;
        let closed = root.post(&format!("{path}/close"), json!({ "force": true, "reason": "searched by hand" })).await;
        assert!(closed["data"]["warnings"].to_string().contains("has accepted the open rows"), "{closed}");
        assert_eq!(open_kinds(&closed["data"]), "");
        let mut rows = closed["data"]["rows"].as_array().unwrap().iter();
        let row = rows.find(|row| row["kind"] == "credential").unwrap();
        assert!(row["state"] == "accepted" && row["detail"].to_string().contains("searched by hand"), "{row}");
        assert!(row["by"].is_string() && row["by"] == closed["data"]["summary"]["closed_by"], "{closed}");
    });
}

#[test]
fn only_a_key_that_is_named_or_has_a_hook_is_rotated() {
    with_alice(async |root, alice, _| {
        let (receiver, _) = Receiver::add(root.worker, "unused", "mfa").await;
        root.post("sys/hooks/deploy", json!({ "url": receiver.url, "secrets": ["secret/*"] })).await;
        let hooks = json!({ "apply": "deploy", "revoke": "deploy" });
        for (name, hooks) in [("generated", json!({})), ("hooked", hooks)] {
            let path = format!("secret/prod/{name}");
            root.write(name, &format!("the first of {name}")).await;
            root.post("rotations", json!({ "path": path, "generator": {}, "auto_promote": true, "hooks": hooks }))
                .await;
            root.post("rotations/latest/complete", json!({ "path": path, "force": true, "reason": "done" })).await;
        }
        let (owners, _) = Receiver::add(root.worker, "ops", "incident.needs_owner").await;
        let mut known = Vec::new();
        for name in ["a", "generated", "hooked"] {
            known.push((name, alice.read(name).await));
        }

        let path = root.open(json!({ "principal": "alice", "offboard": true })).await;
        let incident = root.status(&path).await;
        let rows = open_rows(&incident, "credential");
        let offered = rows.into_iter().filter(|row| row["actions"][0] == "rotate").map(|row| row["title"].clone());
        assert_eq!(Vec::from_iter(offered), ["secret/prod/hooked#value"]);

        let rotate = format!("{path}/rotate");
        root.fails(&rotate, json!({ "secrets": ["secret/prod/typo"] }), "nothing was changed").await;
        root.post(&rotate, json!({ "secrets": ["secret/prod/a#value"] })).await;
        for (name, value) in known {
            assert_eq!(root.read(name).await == value, name == "generated", "{name}");
        }
        deliver(root.worker).await;
        let notified = json!(owners.take()).to_string();
        assert!(notified.contains("secret/prod/generated") && !notified.contains("secret/prod/hooked"), "{notified}");

        for name in ["a", "hooked"] {
            let complete = json!({ "path": format!("secret/prod/{name}"), "force": true, "reason": "done" });
            root.post("rotations/latest/complete", complete).await;
        }
        assert_eq!(fates(&root.status(&path).await), "a withdrawn, generated served");
        root.fails(&format!("{path}/close"), json!({}), "2 of ").await;
        let accepted = json!({ "secrets": ["secret/prod/generated"], "reason": "it encrypts stored data" });
        root.post(&format!("{path}/confirm"), accepted).await;
        root.finish(&path).await;
    });
}

#[test]
fn a_hook_that_the_principal_changed_gets_no_new_value() {
    with_alice(async |root, alice, _| {
        let (receiver, _) = Receiver::add(root.worker, "unused", "mfa").await;
        alice.post("sys/hooks/deploy", json!({ "url": receiver.url, "secrets": ["secret/*"] })).await;
        let settings =
            json!({ "uri": "keyward+kv2://secret/prod/a", "interval": "30d", "hooks": { "apply": "deploy" } });
        root.post("rotations/schedule", settings).await;
        alice.read("a").await;
        let path = root.open(json!({ "principal": "alice" })).await;
        root.status(&path).await;
        let rotated = root.post(&format!("{path}/rotate"), json!({})).await["data"].take();
        let row = open_rows(&rotated, "credential")[0];
        assert!(row["detail"].to_string().contains("the principal may have changed"), "{row}");
        assert!(rotated["warnings"].to_string().contains("no rotation was started"), "{rotated}");
        assert_eq!(root.read("a").await, "first");
    });
}

#[test]
fn an_ended_token_between_a_person_and_an_orphan_is_searched() {
    with_alice(async |root, alice, _| {
        let link = alice.token("auth/token/create-orphan", json!({})).await;
        link.token("auth/token/create-orphan", json!({})).await;
        alice.token("auth/token/create-orphan", json!({})).await;
        link.post("sys/policies/acl/backdoor", json!({ "policy": ALL })).await;
        link.post("auth/token/revoke-self", json!({})).await;
        let incident = root.status(&root.open(json!({ "principal": "alice" })).await).await;
        assert_eq!(gaps(&incident), "");
        assert!(incident["changes"].to_string().contains("acl/backdoor"), "{incident}");
    });
}

#[test]
fn a_leaked_secret_is_rotated_or_disabled() {
    with_alice(async |root, alice, _| {
        alice.read("a").await;
        let path = root.open(json!({ "secret": "secret/prod/a" })).await;
        assert_eq!(root.status(&path).await["rows"][0]["programs"], json!([]), "nobody restarts a person");
        assert_eq!(alice.read("a").await, "first");
        assert_eq!(root.open(json!({ "secret": "secret/prod/a", "disable": true })).await, path);
        assert!(fates(&root.status(&path).await) == "a withdrawn" && alice.read("a").await.is_null());
        root.write("a", "second").await;
        root.finish(&path).await;

        let path = root.open(json!({ "secret": "secret/prod/a", "generate": true })).await;
        assert!(root.status(&path).await["rows"][0]["detail"].to_string().contains("rotate complete -force"));
        root.post("rotations/latest/complete", json!({ "path": "secret/prod/a", "force": true, "reason": "leaked" }))
            .await;
        root.finish(&path).await;
        assert!(alice.read("a?version=2").await.is_null() && alice.read("a").await.is_string());
    });
}

#[test]
fn the_new_value_of_a_running_rotation_needs_another() {
    with_alice(async |root, _, _| {
        root.post("rotations", json!({ "path": "secret/prod/a", "generator": {}, "auto_promote": true })).await;
        let leaked = root.read("a").await;
        let path = root.open(json!({ "secret": "secret/prod/a#value" })).await;
        let rotate = format!("{path}/rotate");
        let named = json!({ "secrets": ["secret/prod/a#value"] });

        let refused = root.post(&rotate, named.clone()).await["data"].take();
        assert!(refused["warnings"].to_string().contains("was not rotated"), "{refused}");
        assert!(refused["rows"][0]["detail"].to_string().contains("has made it current"), "{refused}");

        root.post("rotations/latest/complete", json!({ "path": "secret/prod/a", "force": true, "reason": "leaked" }))
            .await;
        for _ in 0..2 {
            let started = root.post(&rotate, named.clone()).await["data"].take();
            assert!(!started["warnings"].to_string().contains("was not rotated"), "{started}");
            assert!(!started["warnings"].to_string().contains("no rotation was started"), "{started}");
            assert!(started["rows"][0]["detail"].to_string().contains("end the old value"), "{started}");
        }
        assert_ne!(root.read("a").await, leaked);
    });
}

#[test]
fn a_successor_takes_over_schedules_and_services() {
    with_alice(async |root, alice, _| {
        person(root.worker, "bob", &["all"], &[], false).await;
        let (service, login) = (alice.token("auth/token/create-orphan", json!({})).await, alice.secret_id().await);
        let child = alice.token("auth/token/create", json!({})).await;
        alice.schedule("a").await;
        let path = root.open(json!({ "principal": "alice", "offboard": true, "successor": "bob" })).await;
        let incident = root.status(&path).await;
        assert_eq!(
            pairs(&incident["items"], "kind", "state"),
            "schedule handed_over, secret id handed_over, token ended, token handed_over"
        );
        root.accept(&path, &["login", "change"]).await;
        assert_eq!(open_kinds(&root.status(&path).await), "", "{incident}");
        let machine = root.token("auth/approle/login", login).await;
        assert!(service.works().await && machine.works().await && !alice.works().await && !child.works().await);
        let schedule = root.post("rotations/schedule?uri=keyward%2Bkv2://secret/prod/a", Value::Null).await;
        assert!(
            schedule["schedule"]["set_by"] == "entity:bob" && schedule["secret"]["next_rotation"].is_string(),
            "{schedule}"
        );
        root.open(json!({ "principal": "bob" })).await;
        assert!(!service.works().await && !machine.works().await);
    });
}

#[test]
fn bad_input_and_lockouts_change_nothing() {
    with_alice(async |root, alice, _| {
        root.post("auth/approle/role/alice", json!({})).await;
        for (body, part) in [
            (json!({ "principal": "alice" }), "give one of `entity:alice`, `approle role alice`"),
            (json!({ "principal": "alcie" }), "no person, role or token"),
            (json!({ "principal": " " }), "one line"),
            (json!({}), "give either"),
            (json!({ "principal": "web", "secret": "secret/prod/a" }), "give either"),
            (json!({ "principal": "web", "snice": "7d" }), "unknown parameter"),
            (json!({ "principal": "web", "since": "7" }), "like 30d"),
            (json!({ "principal": "entity:alice", "offboard": true, "successor": "web" }), "two people"),
            (json!({ "secret": "secret/prod/none" }), "no secret at this path"),
            (json!({ "secret": "secret/prod/a", "overlap": "-1s" }), "from 0 to 30d"),
            (json!({ "principal": "root" }), "the token that you are using"),
        ] {
            root.fails(PATH, body, part).await;
        }
        root.post("auth/token/revoke-self", json!({})).await;
        alice.fails(PATH, json!({ "principal": "entity:alice" }), "the last administrator").await;
        assert_eq!(alice.post(PATH, Value::Null).await["data"]["incidents"], json!([]));
        alice.open(json!({ "principal": "entity:alice", "allow_lockout": true })).await;
        assert!(!alice.works().await);
    });
}

#[test]
fn refused_steps_are_shown_and_another_caller_repeats_them() {
    with_alice(async |root, _, _| {
        let rights = r#"path "sys/incidents*" { capabilities = ["read", "update"] }
                        path "auth/token/revoke-accessor" { capabilities = ["update"] }"#;
        policy(root.worker, "oncall", rights).await;
        let (oncall, login) =
            (root.token("auth/token/create", json!({ "policies": ["oncall"] })).await, root.secret_id().await);
        root.token("auth/approle/login", login.clone()).await;
        let path = oncall.open(json!({ "principal": "web" })).await;
        let incident = oncall.status(&path).await;
        assert_eq!(pairs(&incident["items"], "kind", "state"), "block refused, secret id refused, token ended");
        assert!(incident["items"][0]["detail"].to_string().contains("`auth/approle/role/web`"), "{incident}");
        root.fails(&format!("{path}/rotate"), json!({}), "not blocked").await;
        let later = root.token("auth/approle/login", login).await;
        root.post(&format!("{path}/retry"), json!({})).await;
        assert!(open_kinds(&root.status(&path).await).is_empty() && !later.works().await);
        oncall.fails(&format!("{path}/lift"), json!({}), "permission denied").await;
    });
}

#[test]
fn an_outage_of_the_remote_engine_stops_neither_a_block_nor_a_disabling() {
    let engine = Engine::start();
    on_a_node_with(
        |config| engine.configure(config),
        async |worker, clock| {
            let (root, alice) = Box::pin(Client::start(worker)).await;
            let bob = Client { token: person(worker, "bob", &["all"], &[], false).await.token, worker };
            insist(clock, "a read", async || alice.read("a").await == "first").await;
            engine.reply(Reply::status(500));
            let path = bob.open(json!({ "principal": "alice" })).await;
            bob.open(json!({ "secret": "secret/prod/a", "disable": true })).await;
            assert!(open_kinds(&bob.status(&path).await) == "gap" && !alice.works().await);
            engine.decide(|_| true);
            clock.advance(60);
            insist(clock, "the value is listed as withdrawn", async || {
                fates(&bob.status(&path).await) == "a withdrawn"
            })
            .await;
            assert!(root.read("a").await.is_null());
        },
    );
}

#[test]
fn a_deleted_role_is_found_by_its_tokens() {
    with_alice(async |root, _, _| {
        let machine = root.token("auth/approle/login", root.secret_id().await).await;
        Box::pin(send_request(root.worker, "root", "DELETE", "auth/approle/role/web", "")).await;
        assert!(machine.works().await);
        let incident = root.status(&root.open(json!({ "principal": "web" })).await).await;
        assert!(open_kinds(&incident).is_empty() && !machine.works().await, "{incident}");
    });
}

#[test]
fn its_own_write_replaces_nothing_and_a_spent_secret_id_hides_no_read() {
    with_alice(async |root, alice, clock| {
        alice.read("a").await;
        alice.write("a", "known to the thief").await;
        root.write("b", "the first of b").await;
        root.post("auth/approle/role/web", json!({ "secret_id_num_uses": 1 })).await;
        let machine = root.token("auth/approle/login", alice.secret_id().await).await;
        machine.read("b").await;
        machine.post("auth/token/revoke-self", json!({})).await;
        root.post("sys/mounts/pki", json!({ "type": "pki" })).await;
        alice.post("pki/root/generate/exported", json!({ "common_name": "root", "key_type": "ec" })).await;
        clock.advance(1);
        let path = root.open(json!({ "principal": "alice" })).await;
        assert_eq!(fates(&root.status(&path).await), "a served, a withdrawn, b served");
        root.write("a", "second").await;
        root.write("b", "second").await;
        root.accept(&path, &["login", "change"]).await;
        let incident = root.status(&path).await;
        assert_eq!(fates(&incident), "a withdrawn, b withdrawn");
        assert!(gaps(&incident).contains("certificate authority"), "{incident}");
    });
}

#[test]
fn a_departure_keeps_the_logins_of_services_until_somebody_decides() {
    for is_ended in [true, false] {
        with_alice(async |root, alice, _| {
            person(root.worker, "bob", &["all"], &[], false).await;
            let service = root.token("auth/approle/login", alice.secret_id().await).await;
            let mut body = json!({ "principal": "alice", "offboard": true });
            let path = root.open(body.clone()).await;
            let incident = root.status(&path).await;
            let row = open_rows(&incident, "login")[0];
            assert!(row["actions"][0] == "hand_over" && service.works().await && !alice.works().await, "{incident}");
            root.fails(&format!("{path}/close"), json!({}), "1 of ").await;

            if is_ended {
                body["end"] = json!([row["id"]]);
            } else {
                body["successor"] = json!("bob");
            }
            assert_eq!(root.open(body).await, path);
            let incident = root.status(&path).await;
            assert!(!incident["rows"].to_string().contains("hand_over"), "{incident}");
            assert_eq!(open_kinds(&incident), if is_ended { "" } else { "login" });
            assert_eq!(service.works().await, !is_ended);
        });
    }
}

#[test]
fn a_lift_revives_no_batch_token_after_the_clock_went_back() {
    with_alice(async |root, _, clock| {
        root.post("auth/approle/role/web", json!({ "token_type": "batch" })).await;
        let login = root.secret_id().await;
        clock.advance(3600);
        let stolen = root.token("auth/approle/login", login).await;
        clock.advance(-3600);

        let path = root.open(json!({ "principal": "web" })).await;
        root.post(&format!("{path}/lift"), json!({})).await;
        clock.advance(10);
        assert!(!stolen.works().await);
        assert!(root.token("auth/approle/login", root.secret_id().await).await.works().await);
    });
}

#[test]
fn values_from_before_the_period_are_listed() {
    with_alice(async |root, alice, clock| {
        alice.read("a").await;
        alice.write("b", "known").await;
        clock.advance(10 * 86_400);

        let incident = root.status(&root.open(json!({ "principal": "alice", "since": "7d" })).await).await;
        assert_eq!(fates(&incident), "a served, b served");
    });
}

#[test]
fn reads_and_links_count_although_the_clock_went_back_before_the_block() {
    with_alice(async |root, alice, clock| {
        clock.advance(600);
        root.write("vendor", "issued").await;
        assert_eq!(alice.read("vendor").await, "issued");
        let headers = [("x-vault-token", "root"), ("x-vault-wrap-ttl", "1h")];
        let link = request_with(root.worker, &headers, "POST", "sys/wrapping/wrap", r#"{"a":"b"}"#);
        assert_eq!(execute_request(root.worker, link).await.0, 200);
        clock.advance(-600);
        person(root.worker, "bob", &["all"], &[], false).await;
        let of_bob = root.status(&root.open(json!({ "principal": "bob" })).await).await;
        assert!(gaps(&of_bob).contains("share links"), "{of_bob}");
        let incident = root.status(&root.open(json!({ "principal": "alice" })).await).await;
        assert_eq!(fates(&incident), "vendor served");
    });
}

/// Mounts `pki` with the role `web`.
async fn add_authority(root: &Client<'_>, no_store: bool) {
    root.post("sys/mounts/pki", json!({ "type": "pki" })).await;
    root.post("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" })).await;
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "20m", "no_store": no_store });
    root.post("pki/roles/web", role).await;
}

#[test]
fn credentials_without_a_row_count_until_their_expiry_although_their_role_or_token_is_gone() {
    with_alice(async |root, alice, clock| {
        Box::pin(add_authority(&root, true)).await;
        root.post("identity/oidc/key/k", json!({ "algorithm": "EdDSA", "allowed_client_ids": "*" })).await;
        root.post("identity/oidc/role/r", json!({ "key": "k", "ttl": "10m" })).await;
        root.post("auth/token/roles/ci", json!({ "allowed_policies": "all" })).await;
        let job = root.token("auth/token/create/ci", json!({})).await;
        alice.post("identity/oidc/token/r", Value::Null).await;
        for caller in [&alice, &job] {
            caller.post("pki/issue/web", json!({ "common_name": "a.test" })).await;
        }
        job.post("auth/token/revoke-self", json!({})).await;
        for role in ["identity/oidc/role/r", "pki/roles/web"] {
            Box::pin(send_request(root.worker, "root", "DELETE", role, "")).await;
        }
        clock.advance(1);
        let hers = root.open(json!({ "principal": "alice" })).await;
        assert_eq!(
            pairs(&root.status(&hers).await["items"], "kind", "state"),
            "identity token irrevocable, token ended, unstored certificate irrevocable"
        );
        let of_role = root.open(json!({ "principal": "token role ci" })).await;
        for (seconds, kinds) in [(900, "login"), (400, "")] {
            clock.advance(seconds);
            for path in [&hers, &of_role] {
                let incident = root.status(path).await;
                assert_eq!(open_kinds(&incident), kinds, "{incident}");
            }
        }
    });
}

#[test]
fn an_unstored_certificate_counts_only_for_its_holder_and_also_before_the_period() {
    with_alice(async |root, alice, clock| {
        Box::pin(add_authority(&root, true)).await;
        person(root.worker, "bob", &["all"], &[], false).await;
        alice.post("pki/issue/web", json!({ "common_name": "a.test", "ttl": "240h" })).await;
        clock.advance(3 * 86_400);
        for (name, kinds) in [("alice", "login"), ("bob", "")] {
            let incident = root.status(&root.open(json!({ "principal": name, "since": "1h" })).await).await;
            assert_eq!(open_kinds(&incident), kinds, "{incident}");
        }
    });
}

#[test]
fn a_blocked_token_role_issues_no_token_that_would_reopen_its_incident() {
    with_alice(async |root, _, _| {
        root.post("auth/token/roles/ci", json!({ "allowed_policies": "all" })).await;
        let path = root.open(json!({ "principal": "token role ci" })).await;
        root.fails("auth/token/create/ci", json!({}), "blocks this role").await;
        assert_eq!(open_kinds(&root.status(&path).await), "");
    });
}

#[test]
fn a_wrapped_response_without_a_creator_is_a_gap_until_it_expires() {
    with_alice(async |root, _, clock| {
        let params = wrapping::WrapParams {
            status: 200,
            body: "{}".into(),
            path: "sys/wrapping/wrap".into(),
            ttl_nanos: 600_000_000_000,
            wrapped_accessor: None,
            origin: None,
        };
        let audit = RefCell::new(background_audit_context(root.worker));
        root.worker.write(&audit, |draft: &mut Draft<'_>| wrapping::store(draft, &params, Vec::new())).await.unwrap();
        let path = root.open(json!({ "principal": "alice" })).await;
        assert!(gaps(&root.status(&path).await).contains("wrapped responses before 0.17"));
        clock.advance(601);
        assert_eq!(open_kinds(&root.status(&path).await), "");
    });
}

#[test]
fn certificate_names_and_accessors_need_the_right_to_list_them() {
    with_alice(async |root, alice, _| {
        Box::pin(add_authority(&root, false)).await;
        person(root.worker, "bob", &["all"], &[], false).await;
        alice.post("pki/issue/web", json!({ "common_name": "a.test" })).await;
        let token = alice.post("auth/token/create-orphan", json!({})).await["auth"]["accessor"].take();
        let made = alice.post("auth/approle/role/web/secret-id", json!({})).await;
        let names = ["a.test", token.as_str().unwrap(), made["data"]["secret_id_accessor"].as_str().unwrap()];
        let mut rights = r#"path "sys/incidents*" { capabilities = ["read", "update"] }"#.to_owned();
        policy(root.worker, "oncall", &rights).await;
        let oncall = root.token("auth/token/create", json!({ "policies": ["oncall"] })).await;
        let path = root.open(json!({ "principal": "alice", "offboard": true, "successor": "bob" })).await;
        let lists = ["pki/certs", "auth/token/accessors", "auth/approle/role/web/secret-id"];
        for (name, list) in names.into_iter().zip(lists) {
            assert!(!oncall.status(&path).await.to_string().contains(name), "{list}");
            rights = format!("{rights}\npath \"{list}*\" {{ capabilities = [\"list\", \"sudo\"] }}");
            policy(root.worker, "oncall", &rights).await;
            assert!(oncall.status(&path).await.to_string().contains(name), "{list}");
        }
    });
}

#[test]
fn an_outage_of_the_remote_engine_fails_a_rotation_and_hides_no_write() {
    let engine = Engine::start();
    on_a_node_with(
        |config| engine.configure(config),
        async |worker, clock| {
            let (_, alice) = Box::pin(Client::start(worker)).await;
            let bob = Client { token: person(worker, "bob", &["all"], &[], false).await.token, worker };
            insist(clock, "a read", async || alice.read("a").await == "first").await;
            alice.write("a", "known to the thief").await;
            clock.advance(1);
            engine.reply(Reply::status(500));
            let path = bob.open(json!({ "principal": "alice" })).await;
            bob.fails(&format!("{path}/rotate"), json!({}), "nothing was rotated").await;
            engine.decide(|_| true);
            clock.advance(60);
            assert_ne!(open_kinds(&bob.status(&path).await), "");
            insist(clock, "the written value is exposed", async || {
                bob.post(&format!("{path}/retry"), json!({})).await;
                fates(&bob.status(&path).await).contains("a served")
            })
            .await;
        },
    );
}

#[test]
fn certificates_of_a_removed_mount_count_until_their_expiry() {
    for (no_store, kinds) in [(false, "gap"), (true, "login")] {
        with_alice(async |root, alice, clock| {
            Box::pin(add_authority(&root, no_store)).await;
            person(root.worker, "bob", &["all"], &[], false).await;
            alice.post("pki/issue/web", json!({ "common_name": "a.test" })).await;
            assert_eq!(Box::pin(send_request(root.worker, "root", "DELETE", "sys/mounts/pki", "")).await.0, 204);
            clock.advance(1);
            let hers = root.open(json!({ "principal": "alice" })).await;
            let his = root.open(json!({ "principal": "bob" })).await;
            for (seconds, path, kinds) in [(900, &hers, kinds), (0, &his, ""), (400, &hers, "")] {
                clock.advance(seconds);
                let incident = root.status(path).await;
                assert_eq!(open_kinds(&incident), kinds, "{incident}");
            }
        });
    }
}

#[test]
fn a_certificate_of_a_revoked_issuer_replaces_none_and_is_still_revoked() {
    with_alice(async |root, alice, _| {
        Box::pin(add_authority(&root, false)).await;
        root.post("pki/issue/web", json!({ "common_name": "a.test", "ttl": "10m" })).await;
        let second = json!({ "common_name": "root", "key_type": "ec", "issuer_name": "second" });
        root.post("pki/root/generate/internal", second).await;
        let later = alice.post("pki/issuer/second/issue/web", json!({ "common_name": "a.test" })).await;
        let replaced = async || {
            let report = root.post("sys/reports/certificates", Value::Null).await;
            pairs(&report["data"]["rows"], "kind", "status").contains("leaf replaced")
        };
        assert!(replaced().await);
        root.post("pki/issuer/second/revoke", json!({})).await;
        assert!(!replaced().await);
        root.status(&root.open(json!({ "principal": "alice" })).await).await;
        let path = format!("pki/cert/{}", later["data"]["serial_number"].as_str().unwrap());
        assert!(root.post(&path, Value::Null).await["data"]["revocation_time"].as_i64().unwrap() > 0);
    });
}
