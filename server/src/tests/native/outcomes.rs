//! Seeded random changes through every door of the server, by callers with each level of access. A plain model predicts
//! each outcome, and the doors, dry runs and real writes must agree with it.

mod doors;
mod model;
mod run;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Barrier;
use std::thread;

use keyward_api::outcome::{Accepted, Finding, HarmKind};
use serde_json::{Value, json};

use self::doors::{Door, Request, post, uri};
use self::model::{Access, Action, Harms, Secret, predict};
use self::run::Run;
use super::{Server, TestResponse};
use crate::testing::people::PASSWORD;

const SEEDS: usize = 4;
/// Each kind of action comes twice.
const STEPS: usize = 36;
const RACES: usize = 20;
/// Each credential begins with it.
const MARK: &str = "hidden-";
/// Two programs, and the developers, who read only dev.
const READERS: [&str; 3] = ["webshop", "nightly", "developers"];

/// A server with its callers, and the store behind its mount `legacy/`.
struct Team {
    server: Server,
    callers: BTreeMap<Access, String>,
    readers: BTreeMap<&'static str, String>,
    _store: Server,
}

#[test]
fn every_door_agrees_with_a_model_of_harm() {
    let team = &Team::start();
    let runs: Vec<_> = thread::scope(|scope| {
        let of_seed = |seed| {
            scope.spawn(move || {
                let mut run = Run::new(team, seed);
                (run.steps(STEPS), run.kinds)
            })
        };
        let threads: Vec<_> = (0..SEEDS).map(of_seed).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });

    let differences: Vec<_> = runs.iter().flat_map(|(differences, _)| differences).map(String::as_str).collect();
    assert!(differences.is_empty(), "{} differences:\n\n{}", differences.len(), differences.join("\n\n"));

    let kinds: BTreeSet<_> = runs.iter().flat_map(|(_, kinds)| kinds).copied().collect();
    let five = [HarmKind::Drops, HarmKind::Erases, HarmKind::InUse, HarmKind::Exposes, HarmKind::Breaks];
    assert_eq!(kinds, five.into(), "the seeds must meet every kind");
}

#[test]
fn concurrent_changes_are_judged_as_if_one_came_after_another() {
    let team = &Team::start();
    let mut differences = Vec::new();
    for seed in 0..RACES {
        let mut run = Run::new(team, seed);
        let secret = run.create(("secret", "prod"));
        let changes = [0, 3, run.below(4)].map(|kind| {
            let action = run.write(kind);
            // A put on Vault's paths has a check-and-set, which lets only the first writer through.
            let mut doors = vec![Door::Bulk, Door::BulkKey, Door::ApiBulk, Door::Api, Door::ById];
            doors.extend((kind != 0).then_some(Door::Guarded));
            doors.retain(|door| door.request(&secret, &action, &Accepted::NONE).is_some());
            (run.pick(&[Access::Write, Access::Admin, Access::WriteAndNames]), run.pick(&doors), action)
        });

        let start = Barrier::new(changes.len());
        let send = |(access, door, action): &(Access, Door, Action)| {
            let request = door.request(&secret, action, &Accepted::NONE).unwrap();
            start.wait();
            let answer = team.send(*access, &request);
            let is_done = answer.status < 300 && (!door.is_bulk() || answer.body["results"][0]["status"] == "done");
            // A change that has passed with its batch is still judged in its write.
            let refusal = if answer.status == 200 { &answer.body["results"][0]["keys"] } else { &answer.body };
            (is_done, harms(&findings(refusal)))
        };
        let answers = thread::scope(|scope| {
            changes.each_ref().map(|change| scope.spawn(move || send(change))).map(|thread| thread.join().unwrap())
        });

        let values = team.read(&secret).body["data"].take();
        let explains = |order: &[usize; 3]| {
            let mut secret = secret.clone();
            let agrees = order.iter().all(|&at| {
                let (access, _, action) = &changes[at];
                let expected = predict(*access, &secret, action);
                if expected.harms.is_empty() {
                    secret.values = expected.after.unwrap();
                }
                answers[at] == (expected.harms.is_empty(), expected.harms)
            });
            agrees && json!(secret.values) == values
        };
        if ![[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]].iter().any(explains) {
            let before = &secret.values;
            differences.push(format!(
                "seed {seed}: no order of {changes:?}\n  on {before:?}\n  gives {answers:?}\n  and {values}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

impl Team {
    fn start() -> Self {
        let server = Server::dev();
        let store = Server::dev();
        let settings = json!({ "address": format!("http://{}", store.address), "mount": "secret", "token": "root" });
        server.expect_status(204, "POST", "sys/mounts/legacy", &json!({ "type": "openbao", "store": settings }));
        server.expect_status(204, "POST", "sys/auth/userpass", &json!({ "type": "userpass" }));
        // The model forgets no version.
        for node in [&server, &store] {
            node.expect_status(204, "POST", "secret/config", &json!({ "max_versions": 200 }));
        }

        let everything = rights("*", "create read update patch delete list");
        let writing = [("data/*", "create update patch delete"), ("delete/*", "update"), ("destroy/*", "update")];
        let writing = writing.map(|(path, verbs)| rights(path, verbs)).concat() + &rights("metadata/*", "delete");
        let policies = [
            (Access::Admin, format!(r#"{everything} path "sys/authz/policies" {{ capabilities = ["read"] }}"#)),
            (Access::Write, everything),
            (Access::WriteAndNames, format!("{writing}{}", rights("subkeys/*", "read"))),
            (Access::WriteOnly, writing),
            (Access::ReadOnly, rights("*", "read")),
        ];
        let add_policy = |name: &str, policy: &str| {
            server.expect_status(204, "POST", &format!("sys/policies/acl/{name}"), &json!({ "policy": policy }));
        };
        let token_of = |response: &Value| response["auth"]["client_token"].as_str().unwrap().to_owned();

        // The callers are people, whose own reads are no use.
        let callers = policies.map(|(access, policy)| {
            let name = format!("person-{access:?}").to_lowercase();
            add_policy(&name, &policy);
            let user = json!({ "password": PASSWORD, "token_policies": [name] });
            server.expect_status(204, "POST", &format!("auth/userpass/users/{name}"), &user);
            let login = json!({ "password": PASSWORD });
            (access, token_of(&server.expect_status(200, "POST", &format!("auth/userpass/login/{name}"), &login)))
        });
        let readers = READERS.map(|name| {
            add_policy(name, &rights(if name == "developers" { "data/dev/*" } else { "data/*" }, "read"));
            let token = json!({ "policies": [name], "display_name": name });
            (name, token_of(&server.expect_status(200, "POST", "auth/token/create", &token)))
        });
        Self { server, callers: callers.into(), readers: readers.into(), _store: store }
    }

    fn send(&self, access: Access, Request { method, path, head, body }: &Request) -> TestResponse {
        let media = if *method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let head = format!("x-vault-token: {}\r\ncontent-type: {media}\r\n{head}", self.callers[&access]);
        self.server.raw_at(method, path, &head, &if body.is_null() { String::new() } else { body.to_string() })
    }

    fn read(&self, secret: &Secret) -> TestResponse {
        self.send(Access::Admin, &post("/v1/secrets/read", json!({ "uri": uri(secret) })))
    }
}

/// The lines of a policy that give these capabilities on a path in both mounts.
fn rights(path: &str, capabilities: &str) -> String {
    let capabilities = json!(capabilities.split(' ').collect::<Vec<_>>());
    ["secret", "legacy"].map(|mount| format!("path \"{mount}/{path}\" {{ capabilities = {capabilities} }}\n")).concat()
}

/// The member `findings` of a refusal or an outcome.
fn findings(object: &Value) -> Vec<Finding> {
    serde_json::from_value::<Option<_>>(object["findings"].clone()).unwrap().unwrap_or_default()
}

fn harms(findings: &[Finding]) -> Harms {
    findings.iter().map(|finding| (finding.kind, finding.variable.clone())).collect()
}
