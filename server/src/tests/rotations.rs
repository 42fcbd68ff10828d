mod clients;
mod completion;
mod copies;
mod holders;
mod hooks;
mod keys;
mod surveys;
mod values;

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_model::{ManualClock, Table};
use keyward_rotation::controller;
use serde_json::{Value, json};

use crate::testing::{execute_request, on_a_node, on_a_node_with, records, request_with, send_request};

const URI: &str = "keyward+kv2://secret/app";
const DAY_S: i64 = 86_400;

/// A caller of a node that has the secret `secret/app`.
#[derive(Clone, Copy)]
struct Caller<'a>(&'a Rc<Worker>, &'a str);

impl Caller<'_> {
    async fn send(self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Box::pin(send_request(self.0, self.1, method, path, &body)).await
    }

    async fn ok(self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.send(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {response}");
        response
    }

    async fn get(self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await
    }

    async fn write(self, path: &str, data: Value) {
        self.ok("POST", &format!("secret/data/{path}"), json!({ "data": data })).await;
    }

    async fn read(self, query: &str) -> Value {
        self.send("GET", &format!("secret/data/app{query}"), Value::Null).await.1["data"]["data"].clone()
    }

    /// Returns the rotation, or the problem.
    async fn start(self, mut body: Value) -> Value {
        if body["path"].is_null() && body["uri"].is_null() {
            body["uri"] = json!(URI);
        }
        self.send("POST", "rotations", body).await.1
    }

    async fn step(self, step: &str, mut body: Value) -> Value {
        body["path"] = json!("secret/app");
        self.send("POST", &format!("rotations/latest/{step}"), body).await.1
    }

    async fn status(self) -> Value {
        self.get("rotations/latest?path=secret/app").await
    }

    /// A token with these capabilities, each on a path below `secret/`.
    async fn token(self, name: &str, rights: &[(&str, &str)]) -> String {
        let line = |(path, capability): &(&str, &str)| {
            format!("path \"secret/{path}\" {{ capabilities = [\"{capability}\"] }}\n")
        };
        let policy: String = rights.iter().map(line).collect();
        self.ok("POST", &format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await;
        let made = self.ok("POST", "auth/token/create", json!({ "policies": [name], "display_name": name })).await;
        made["auth"]["client_token"].as_str().unwrap().to_owned()
    }

    /// Lets time pass, and runs the controller.
    async fn wait(self, clock: &ManualClock, seconds: i64) {
        clock.advance(seconds);
        turn(self.0).await;
    }
}

async fn turn(worker: &Worker) -> usize {
    let tasks = controller::WORK.turn(worker).unwrap();
    let count = tasks.len();
    for task in tasks {
        task.await.unwrap();
    }
    count
}

fn with_secret(test: impl AsyncFnOnce(Caller<'_>, &ManualClock)) {
    on_a_node(async |worker, clock| {
        let root = Caller(worker, "root");
        root.write("app", json!({ "key": "old-value" })).await;
        test(root, clock).await;
    });
}

fn rows(worker: &Worker) -> u64 {
    crate::testing::count_rows(worker, Table::Works)
}

#[test]
fn an_early_completion_lists_all_its_harm_and_accepts_only_what_is_named() {
    with_secret(async |root, _| {
        let web = root.token("web", &[("data/app", "read")]).await;
        root.start(json!({ "canary": { "min_seconds": 600 }, "overlap_seconds": 1200 })).await;
        root.step("promote", json!({})).await;
        assert_eq!(Caller(root.0, &web).read("?alias=previous").await["key"], "old-value");
        let complete = async |force: Value| root.step("complete", json!({ "force": force, "reason": "test" })).await;

        let refused = complete(json!(["drops"])).await;
        let findings = refused["findings"].as_array().unwrap();
        assert!(findings.len() == 2 && findings.iter().all(|finding| finding["kind"] == "in-use"), "{refused}");
        assert_eq!(complete(json!([findings[0]["id"]])).await["findings"][0]["id"], findings[1]["id"]);
        assert_eq!(complete(json!([findings[0]["id"], findings[1]["id"]])).await["state"], "completed");
    });
}

#[test]
fn a_rotation_waits_for_the_readers_of_the_old_version_and_is_audited() {
    with_secret(async |root, clock| {
        let web = root.token("web", &[("data/app", "read")]).await;
        let web = Caller(root.0, &web);
        assert_eq!(turn(root.0).await, 0);
        let started = root.start(json!({ "canary": { "min_seconds": 600 }, "overlap_seconds": 1200 })).await;
        assert_eq!((&started["state"], &started["to_version"]), (&json!("canary"), &json!(2)), "{started}");
        let new = web.read("?alias=next").await;
        assert_eq!(new["key"].as_str().unwrap().len(), 40);
        assert_eq!(web.read("").await["key"], "old-value");

        let promoted = root.step("promote", json!({})).await;
        assert_eq!(promoted["warnings"], json!(["promoted 600 s before the end of the canary"]));
        assert_eq!(root.step("complete", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
        assert_eq!(web.read("").await, new);
        assert_eq!(root.step("complete", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
        clock.advance(1160);
        assert_eq!(web.read("?alias=previous").await["key"], "old-value");
        assert_eq!(turn(root.0).await, 0);
        clock.advance(40);
        assert_eq!(turn(root.0).await, 1);
        let status = root.status().await;
        assert_eq!(status["state"], "overlap_done");
        let reader = &status["usage"]["readers"][0];
        assert_eq!((&reader["subject"], &reader["seconds_ago"]), (&json!("token-web"), &json!(40)), "{status}");
        assert_eq!(root.step("complete", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
        assert_eq!(root.step("complete", json!({ "force": true })).await["code"], "REASON_REQUIRED");

        clock.advance(561);
        turn(root.0).await;
        assert_eq!(root.status().await["state"], "completed");
        assert_eq!((web.read("?version=1").await, web.read("").await), (Value::Null, new.clone()));
        root.write("app", json!({ "key": "direct" })).await;

        let all = records(root.0);
        let own = all.iter().filter(|record| record["rotation"]["id"] == started["id"]);
        let events: Vec<_> = own.map(|record| record["event"].as_str().unwrap()).collect();
        let expected = "ROTATION_STARTED ROTATION_CANARY VERSION_CREATED ALIAS_MOVED ROTATION_PROMOTED ALIAS_MOVED \
                        ROTATION_PROMOTED ROTATION_COMPLETED VERSION_STATUS_CHANGED";
        assert_eq!(events.join(" "), expected);
        assert!(!json!([all, started, promoted, status]).to_string().contains(new["key"].as_str().unwrap()));
        let changes = root
            .0
            .app
            .events
            .after(keyward_storage::Scope::DEFAULT, keyward_core::runtime::events::LogPosition::end_of(1), 100)
            .changes;
        let states =
            changes.iter().filter_map(|change| change.event()).filter(|event| event.kind.name() == "rotation_state");
        let states: Vec<_> = states.map(|event| event.rotation.as_ref().unwrap().step.as_str()).collect();
        assert_eq!(states, ["preparing", "canary", "promoted", "overlap_done", "completed"]);
    });
}

#[test]
fn an_active_rotation_refuses_other_changes_and_survives_pruning() {
    with_secret(async |root, _| {
        root.ok("POST", "secret/metadata/app", json!({ "max_versions": 1, "cas_required": true })).await;
        root.write("other", json!({ "key": "x" })).await;
        let (first, second) = tokio::join!(root.start(json!({ "value": "a" })), root.start(json!({ "value": "b" })));
        let (winner, loser) = if first["id"].is_null() { (second, first) } else { (first, second) };
        assert_eq!((&loser["code"], &loser["rotation_id"]), (&json!("ROTATION_ACTIVE"), &winner["id"]));
        let secret =
            root.ok("POST", "secrets/read", json!({ "uri": URI })).await["secretId"].as_str().unwrap().to_owned();
        let bulk = |operation: Value| json!({ "operations": [operation], "atomic": true });
        for (method, path, body) in [
            ("POST", "secret/data/app".to_owned(), json!({ "data": { "key": "x" }, "options": { "cas": 1 } })),
            ("DELETE", "secret/data/app".to_owned(), Value::Null),
            ("DELETE", "secret/metadata/app".to_owned(), Value::Null),
            ("POST", "secret/destroy/app".to_owned(), json!({ "versions": [2] })),
            (
                "POST",
                "secret/aliases/app".to_owned(),
                json!({ "alias": "current", "version": 2, "expected_previous_version": 1 }),
            ),
            ("POST", format!("secrets/{secret}/versions/2/disable"), json!({})),
            ("DELETE", format!("secrets/{secret}"), Value::Null),
            ("POST", "bulk".to_owned(), bulk(json!({ "op": "set", "uri": format!("{URI}#key"), "value": "x" }))),
            ("POST", "bulk".to_owned(), bulk(json!({ "op": "move", "from": URI, "to": format!("{URI}2") }))),
            (
                "POST",
                "bulk".to_owned(),
                bulk(json!({ "op": "copy", "from": "keyward+kv2://secret/other", "to": URI, "expected_version": 1 })),
            ),
        ] {
            let (status, response) = root.send(method, &path, body).await;
            let text = response.to_string();
            assert!(status == 409 && (text.contains("ROTATION_ACTIVE") || text.contains("rot_")), "{path}: {text}");
        }
        root.ok("POST", "secret/metadata/app", json!({ "custom_metadata": { "team": "a" } })).await;
        assert_eq!(root.step("promote", json!({})).await["state"], "promoted");
        assert_eq!(root.step("rollback", json!({ "reason": "errors" })).await["state"], "rolled_back");
        assert_eq!((root.read("").await, root.read("?version=2").await), (json!({ "key": "old-value" }), Value::Null));

        for _ in 0..12 {
            assert_eq!(root.start(json!({})).await["state"], "ready");
            assert_eq!(root.step("abort", json!({})).await["state"], "aborted");
        }
        assert_eq!(root.read("").await["key"], "old-value");
        root.start(json!({})).await;
        assert_eq!(root.get("rotations").await["rotations"].as_array().unwrap().len(), 10);
        root.ok("DELETE", "sys/mounts/secret", Value::Null).await;
        assert_eq!(rows(root.0), 0);
    });
}

#[test]
fn named_keys_change_and_the_others_stay() {
    with_secret(async |root, _| {
        root.write("app", json!({ "host": "db", "password": "p", "pin": 1 })).await;
        let policy = "length = 12\nrule \"charset\" { charset = \"ab\" }";
        root.ok("POST", "sys/policies/password/ab", json!({ "policy": policy })).await;
        root.ok("POST", "sys/mounts/v1", json!({ "type": "kv" })).await;
        for (body, code, detail) in [
            (json!({}), "INVALID_FIELD", "name the keys"),
            (json!({ "value": "x" }), "INVALID_FIELD", "name the keys"),
            (json!({ "keys": ["pasword"] }), "SECRET_KEY_NOT_FOUND", "spelling"),
            (json!({ "keys": ["pin"], "value": null }), "INVALID_FIELD", "null"),
            (json!({ "keys": ["pin"], "value": 5 }), "INVALID_FIELD", "`value`"),
            (json!({ "keys": ["pin"], "generator": { "policy": "none" } }), "INVALID_FIELD", "no password policy"),
            (json!({ "keys": ["pin"], "generator": { "length": 5000 } }), "INVALID_FIELD", "`length`"),
            (json!({ "keys": ["pin"], "deadline": "2001-01-01T00:00:00Z" }), "INVALID_FIELD", "future"),
            (json!({ "keys": ["pin"], "hooks": { "apply": "none" } }), "INVALID_FIELD", "no hook"),
            (json!({ "keys": ["pin"], "expected_version": 1 }), "CAS_MISMATCH", ""),
            (json!({ "overlap_seconds": "1h" }), "INVALID_FIELD", "`overlap_seconds`"),
            (json!({ "canary": { "minutes": 1 } }), "UNKNOWN_FIELD", ""),
            (json!({ "path": "secret/none" }), "SECRET_NOT_FOUND", "existing"),
            (json!({ "path": "v1/app" }), "PROVIDER_NOT_SUPPORTED", "KV version 1"),
        ] {
            let problem = root.start(body.clone()).await;
            assert!(problem["code"] == code && problem["detail"].to_string().contains(detail), "{body}: {problem}");
        }
        root.start(json!({ "keys": ["password", "pin"], "generator": { "policy": "ab" }, "auto_promote": true })).await;
        let value = root.read("").await;
        assert_eq!(value["host"], "db");
        for key in ["password", "pin"] {
            let text = value[key].as_str().unwrap();
            assert!(text.len() == 12 && text.chars().all(|letter| "ab".contains(letter)), "{text}");
        }
        assert_eq!(root.step("complete", json!({ "force": true, "reason": "leaked" })).await["state"], "completed");
        root.start(json!({ "value": { "pin": 7, "new": true }, "auto_promote": true })).await;
        assert_eq!(root.read("").await, json!({ "host": "db", "new": true, "password": value["password"], "pin": 7 }));
    });
}

#[test]
fn the_right_to_rotate_shows_no_value_and_no_other_secret() {
    with_secret(async |root, _| {
        root.write("app", json!({ "host": "db", "password": "old-value" })).await;
        let rotator = root.token("rotator", &[("data/app", "update")]).await;
        let viewer = root.token("viewer", &[("metadata/list/*", "read")]).await;
        let (rotator, viewer) = (Caller(root.0, &rotator), Caller(root.0, &viewer));
        // This would send the password to a host of the caller's choice.
        assert_eq!(
            rotator.start(json!({ "uri": format!("{URI}#host"), "value": "mine" })).await["code"],
            "ACCESS_DENIED"
        );
        assert_eq!(rotator.start(json!({ "keys": ["password"], "auto_promote": true })).await["code"], "ACCESS_DENIED");
        let started = rotator.start(json!({ "keys": ["password"], "canary": {} })).await;
        assert_eq!(started["state"], "canary", "{started}");
        assert_eq!(rotator.step("promote", json!({})).await["code"], "ACCESS_DENIED");
        assert_eq!(rotator.read("?alias=next").await, Value::Null);
        root.step("promote", json!({})).await;
        for step in ["rollback", "complete"] {
            assert_eq!(rotator.step(step, json!({ "force": true, "reason": "test" })).await["code"], "ACCESS_DENIED");
            // A missing secret gets the same denial, unless the caller may read its metadata or may take the step.
            for (rights, code) in [
                (&[("data/none", "update")][..], "ACCESS_DENIED"),
                (&[("data/none", "update"), ("metadata/none", "read")], "ROTATION_NOT_FOUND"),
                (&[("data/none", "update"), ("aliases/none", "update")], "ROTATION_NOT_FOUND"),
            ] {
                let (token, path) = (root.token("other", rights).await, format!("rotations/latest/{step}"));
                let (_, problem) = Caller(root.0, &token).send("POST", &path, json!({ "path": "secret/none" })).await;
                assert_eq!(problem["code"], code, "{step} {rights:?}");
            }
        }
        let status = rotator.status().await;
        assert!(status["usage"].is_null() && root.status().await["usage"].is_object());
        let shown = json!([started, status]).to_string();
        assert!(!shown.contains("old-value") && !shown.contains(root.read("").await["password"].as_str().unwrap()));

        let mut denials = Vec::new();
        for id in [started["id"].as_str().unwrap(), "rot_00000000000000000000000000"] {
            let (status, mut problem) = viewer.send("GET", &format!("rotations/{id}"), Value::Null).await;
            problem["request_id"].take();
            denials.push((status, problem));
        }
        assert!(denials[0] == denials[1] && denials[0].0 == 403, "{denials:?}");
    });
}

#[test]
fn a_rule_that_forbids_writes_forbids_rotations_unless_another_permits_them() {
    with_secret(async |root, _| {
        let writer = root.token("writer", &[("data/app", "update")]).await;
        let writer = Caller(root.0, &writer);
        let rule = |effect: &str, action: &str| {
            let actions = [format!("secrets:{action}")];
            json!({ "id": action, "effect": effect, "principal": "policy:writer", "actions": actions, "resources": ["secret/*"] })
        };
        let activate = async |name: &str, rule: Value| {
            let changes = json!({ "changes": [{ "name": name, "text": rule.to_string() }] });
            let draft = root.ok("POST", "policies/drafts", changes).await;
            let path = format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap());
            root.ok("POST", &path, json!({ "force": true })).await;
        };
        activate("freeze", rule("deny", "write")).await;
        assert_eq!(writer.start(json!({ "value": "mine" })).await["code"], "ACCESS_DENIED");
        activate("rotate", rule("allow", "rotate")).await;
        assert_eq!(writer.start(json!({})).await["state"], "ready");
        assert_eq!(root.step("promote", json!({})).await["state"], "promoted");
        assert_eq!(writer.step("rollback", json!({})).await["state"], "rolled_back");
    });
}

#[test]
fn a_version_that_was_deleted_by_its_age_can_be_undeleted_for_a_rollback() {
    with_secret(async |root, clock| {
        root.ok("POST", "secret/metadata/app", json!({ "delete_version_after": "10s" })).await;
        root.write("app", json!({ "key": "second" })).await;
        assert_eq!(root.start(json!({ "auto_promote": true })).await["state"], "promoted");
        clock.advance(11);
        assert_eq!(root.step("rollback", json!({})).await["code"], "VERSION_STATE_CONFLICT");
        root.ok("POST", "secret/undelete/app", json!({ "versions": [2] })).await;
        assert_eq!(root.step("rollback", json!({})).await["state"], "rolled_back");
        assert_eq!(root.read("").await["key"], "second");
    });
}

#[test]
fn lists_have_pages_and_filters_and_finished_rotations_expire() {
    with_secret(async |root, clock| {
        for path in ["list/a", "list/b", "list/c", "listed"] {
            clock.advance(1);
            root.write(path, json!({ "key": "x" })).await;
            root.start(json!({ "path": format!("secret/{path}"), "auto_promote": path == "list/b" })).await;
        }
        root.ok("POST", "rotations/latest/abort", json!({ "path": "secret/list/a" })).await;
        let viewer = root.token("viewer", &[("metadata/list/*", "read")]).await;
        for (caller, query, expected) in [
            (root, "", "listed list/c list/b list/a"),
            (Caller(root.0, &viewer), "", "list/c list/b list/a"),
            (root, "&path=secret/list", "list/c list/b list/a"),
            (root, "&prefix=keyward%2Bkv2://secret/list/&active=true", "list/c list/b"),
            (root, "&state=promoted,aborted", "list/b list/a"),
        ] {
            let (mut paths, mut after) = (Vec::new(), Some(String::new()));
            while let Some(cursor) = after {
                let page = caller.get(&format!("rotations?limit=2{query}{cursor}")).await;
                paths.extend(
                    page["rotations"]
                        .as_array()
                        .unwrap()
                        .iter()
                        .map(|one| one["path"].as_str().unwrap().replace("secret/", "")),
                );
                after = page["next"].as_str().map(|next| format!("&after={next}"));
            }
            assert_eq!(paths.join(" "), expected, "{query}");
        }
        let before = rows(root.0);
        root.wait(clock, 30 * DAY_S).await;
        assert_eq!(
            root.send("GET", "rotations/latest?path=secret/list/a", Value::Null).await.1["code"],
            "ROTATION_NOT_FOUND"
        );
        // The aborted rotation with its index, and the lock of the one that has completed.
        assert_eq!(rows(root.0), before - 3);
    });
}

#[test]
fn only_readers_of_the_new_version_report() {
    with_secret(async |root, clock| {
        let web = root.token("web", &[("data/app", "read")]).await;
        let web = Caller(root.0, &web);
        let request = json!({ "canary": { "min_seconds": 60, "reports_required": 1 }, "auto_promote": true });
        root.start(request.clone()).await;
        web.read("").await;
        assert_eq!(web.step("report", json!({ "errors": 9 })).await["code"], "ACCESS_DENIED");
        web.read("?alias=next").await;
        assert_eq!(web.step("report", json!({ "ok": 1, "errors": 9 })).await["state"], "rolled_back");
        assert_eq!((web.read("?alias=next").await, web.read("").await), (Value::Null, json!({ "key": "old-value" })));

        root.start(request).await;
        root.wait(clock, 60).await;
        assert_eq!(root.step("promote", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
        let new = web.read("?alias=next").await;
        assert_eq!(web.step("report", json!({ "ok": 5 })).await["state"], "promoted");
        assert_eq!(web.read("").await, new);
    });
}

#[test]
fn the_controller_fails_a_rotation_that_is_late_or_whose_version_is_gone() {
    with_secret(async |root, clock| {
        root.start(json!({ "deadline": root.0.app.barrier.now().plus_seconds(100).rfc3339() })).await;
        root.wait(clock, 100).await;
        assert_eq!(root.status().await["error"], "it was not promoted by its deadline");
        root.ok("POST", "secret/metadata/app", json!({ "delete_version_after": "10s" })).await;
        root.start(json!({ "canary": { "min_seconds": 60 }, "auto_promote": true })).await;
        root.wait(clock, 60).await;
        assert_eq!(root.status().await["state"], "failed");
        assert_eq!(root.read("").await["key"], "old-value");
    });
}

#[test]
fn strict_turns_warnings_into_refusals() {
    with_secret(async |root, _| {
        assert!(root.start(json!({ "overlap_seconds": 5 })).await["warnings"][0].to_string().contains("overlap"));
    });
    on_a_node_with(
        |config| config.enforcement.strict = true,
        async |worker, clock| {
            let root = Caller(worker, "root");
            root.write("app", json!({ "key": "old-value" })).await;
            assert_eq!(root.start(json!({ "overlap_seconds": 5 })).await["code"], "INVALID_FIELD");
            root.start(json!({ "canary": {} })).await;
            assert_eq!(root.step("promote", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
            clock.advance(600);
            assert_eq!(root.step("promote", json!({})).await["warnings"], json!([]));
        },
    );
}

#[test]
fn a_batch_rotates_and_a_retry_starts_nothing() {
    with_secret(async |root, _| {
        root.write("app2", json!({ "key": "x" })).await;
        let rotate = |suffix: &str| json!({ "op": "rotate", "uri": format!("{URI}{suffix}"), "value": "new" });
        let batch = json!({ "operations": [rotate(""), rotate("-none")], "atomic": true });
        assert_eq!(root.send("POST", "bulk", batch).await.0, 404);
        assert_eq!((root.read("").await, rows(root.0)), (json!({ "key": "old-value" }), 0));
        let done =
            root.ok("POST", "bulk", json!({ "operations": [rotate("")], "atomic": true })).await["results"][0].take();
        assert_eq!(
            (&done["status"], &done["state"], &done["version"]),
            (&json!("done"), &json!("promoted"), &json!(2))
        );
        let results =
            root.ok("POST", "bulk", json!({ "operations": [rotate("2"), rotate("")] })).await["results"].take();
        assert_eq!((&results[0]["status"], &results[1]["rotation_id"]), (&json!("done"), &done["rotation_id"]));
        assert_eq!(results[1]["code"], "ROTATION_ACTIVE");
        let (_, problem) = root.send("POST", "bulk", json!({ "operations": [rotate("")], "atomic": true })).await;
        assert_eq!(problem["errors"][0]["rotation_id"], done["rotation_id"], "{problem}");

        root.step("rollback", json!({})).await;
        let (fields, body) =
            ([("x-vault-token", "root"), ("idempotency-key", "once-only")], json!({ "uri": URI }).to_string());
        let send = || execute_request(root.0, request_with(root.0, &fields, "POST", "rotations", &body));
        let (first, again) = (send().await, send().await);
        assert_eq!((first.0, again.0, &again.1["id"]), (201, 201, &first.1["id"]));
    });
}
