//! The operations `edit` and `history`.

use std::rc::Rc;

use futures_util::future::join_all;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_usage::{Query, Subjects};
use serde_json::{Map, Value, json};

use super::{batch, token, uri, value};
use crate::testing::{activate_rules, execute_request, on_a_node, records, request_with, send_request, tenant};

pub(super) const BLIND_WRITER: &str = r#"path "secret/data/*" { capabilities = ["patch"] }"#;

pub(super) fn edit(path: &str, variables: Value) -> Value {
    let mut edit = json!({ "op": "edit", "uri": path });
    edit["variables"] = variables;
    edit
}

/// The result of one operation, also of a denied one.
pub(super) async fn run(worker: &Rc<Worker>, token: &str, operation: Value) -> Value {
    let (status, mut body) = batch(worker, token, &[operation], json!({ "continue_on_error": true })).await;
    assert_eq!(status, 200, "{body}");
    body["results"][0].take()
}

pub(super) async fn put(worker: &Rc<Worker>, path: &str, data: Value) {
    let body = json!({ "data": data }).to_string();
    assert_eq!(send_request(worker, "root", "POST", &format!("secret/data/{path}"), &body).await.0, 200);
}

#[test]
fn one_edit_makes_all_its_changes_in_one_version() {
    on_a_node(async |worker, _| {
        put(worker, "dev", json!({ "URL": "first" })).await;
        put(worker, "dev", json!({ "URL": "second" })).await;
        put(worker, "app", json!({ "KEPT": 1, "MAP": { "a": 1 }, "GONE": 1, "OLD": "renamed", "UNDONE": "before" }))
            .await;
        run(worker, "root", edit("secret/app", json!({ "UNDONE": { "value": "mistake" } }))).await;

        let variables = json!({
            "MAP": { "value": { "b": null } },
            "NULL": { "value": null },
            "RANDOM": { "generate": { "alphabet": "hex", "length": 64 } },
            "GONE": { "remove": true },
            "NEVER": { "remove": true },
            "NEW": { "move": { "key": "OLD" } },
            "URL": { "copy": { "uri": uri("dev?version=1") } },
            "UNDONE": { "undo": true },
        });
        let result = run(worker, "root", edit(&uri("app"), variables)).await;
        let keys = json!({
            "added": ["NEW", "NULL", "RANDOM", "URL"],
            "changed": ["MAP", "UNDONE"],
            "removed": ["GONE", "OLD"],
            "absent": ["NEVER"],
        });
        assert_eq!((&result["version"], &result["keys"]), (&json!(3), &keys), "{result}");
        assert_eq!(result["restored"], json!({ "UNDONE": 1 }));

        let mut stored = value(worker, "app").await;
        assert_eq!(stored.as_object_mut().unwrap().remove("RANDOM").unwrap().as_str().unwrap().len(), 64);
        let expected = json!({ "KEPT": 1, "MAP": { "b": null }, "NULL": null, "NEW": "renamed", "URL": "first", "UNDONE": "before" });
        assert_eq!(stored, expected);
    });
}

#[test]
fn a_failed_edit_and_a_dry_run_write_nothing() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "A": "a", "B": "b", "SAME": "a" })).await;
        for (change, code) in [
            (json!({ "value": "x", "overwrite": false }), "KEY_EXISTS"),
            (json!({ "move": { "key": "A" } }), "KEY_EXISTS"),
            (json!({ "copy": { "key": "NONE" } }), "SECRET_KEY_NOT_FOUND"),
            (json!({ "copy": { "uri": "secret/none" } }), "SECRET_NOT_FOUND"),
            (json!({ "undo": true }), "SECRET_KEY_NOT_FOUND"),
        ] {
            let result = run(worker, "root", edit("secret/app", json!({ "B": change, "C": { "value": "c" } }))).await;
            assert_eq!(result["code"], code, "{change} {result}");
        }

        let same = run(worker, "root", edit("secret/app", json!({ "SAME": { "copy": { "key": "A" } } }))).await;
        assert_eq!((&same["unchanged"], &same["version"]), (&json!(true), &Value::Null), "{same}");
        let recorded = records(worker).into_iter().rfind(|record| record["event"] == "VERSION_CREATED").unwrap();
        assert_eq!(recorded["variable_refs"], json!([]));

        let mut late = edit("secret/app", json!({ "C": { "value": "c" } }));
        late["expected_version"] = json!(7);
        assert_eq!(run(worker, "root", late).await["code"], "CAS_MISMATCH");

        let mut dry = edit("secret/app", json!({ "C": { "move": { "key": "A" } } }));
        dry["dry_run"] = json!(true);
        let before = records(worker).len();
        let dry = run(worker, "root", dry).await;
        assert_eq!((&dry["version"], &dry["keys"]), (&json!(1), &json!({ "added": ["C"], "removed": ["A"] })));
        assert!(records(worker)[before..].iter().all(|record| record["event"] != "VERSION_CREATED"));
        assert_eq!(value(worker, "app").await, json!({ "A": "a", "B": "b", "SAME": "a" }));
    });
}

#[test]
fn a_writer_who_may_not_read_learns_nothing_and_takes_nothing() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "PIN": "0000" })).await;
        put(worker, "app", json!({ "PIN": "1234" })).await;
        put(worker, "mine", json!({ "GUESS": "1234" })).await;
        let policy = format!(r#"{BLIND_WRITER} path "secret/data/mine" {{ capabilities = ["read", "patch"] }}"#);
        let writer = &token(worker, "writer", &policy).await;

        for (path, variables) in [
            ("secret/mine", json!({ "PIN": { "copy": { "uri": "secret/app" } } })),
            ("secret/app", json!({ "SHOWN": { "move": { "key": "PIN" } } })),
            ("secret/app", json!({ "PIN": { "undo": true } })),
            ("secret/app", json!({ "PIN": { "value": "x", "overwrite": false } })),
            ("secret/app", json!({ "NONE": { "value": "x", "overwrite": false } })),
            ("secret/app", json!({ "PIN": { "copy": { "uri": "secret/mine", "key": "GUESS" } } })),
            ("nowhere/app", json!({ "PIN": { "value": "x" } })),
        ] {
            assert_eq!(
                run(worker, writer, edit(path, variables.clone())).await["code"],
                "ACCESS_DENIED",
                "{variables}"
            );
        }

        let guess = json!({ "copy": { "uri": "secret/mine", "key": "GUESS" }, "overwrite": true });
        let result = run(worker, writer, edit("secret/app", json!({ "PIN": guess, "NONE": { "remove": true } }))).await;
        let keys = json!({ "set": ["PIN"], "removed": ["NONE"] });
        assert_eq!((&result["version"], &result["keys"]), (&json!(3), &keys), "{result}");
    });
}

#[test]
fn parameter_rules_see_the_copied_value() {
    on_a_node(async |worker, _| {
        put(worker, "dev", json!({ "A": "forbidden" })).await;
        let policy = r#"path "secret/data/dev" { capabilities = ["read"] }
            path "secret/data/app" { capabilities = ["create"], denied_parameters = { "data" = [{ "A" = "forbidden" }] } }"#;
        let limited = &token(worker, "limited", policy).await;

        let copy = |name: &str| edit("secret/app", json!({ name: { "copy": { "uri": "secret/dev", "key": "A" } } }));
        assert_eq!(run(worker, limited, copy("A")).await["code"], "ACCESS_DENIED");
        assert_eq!(run(worker, limited, copy("B")).await["version"], 1);
    });
}

#[test]
fn a_variable_is_not_copied_to_a_lower_class() {
    on_a_node(async |worker, _| {
        for path in ["high", "also"] {
            let secret = json!({ "environment": "prod", "path": path, "ownerTeam": "t", "rotationStrategy": "manual", "classification": 3 });
            assert_eq!(send_request(worker, "root", "POST", "secrets", &secret.to_string()).await.0, 201);
        }
        put(worker, "prod/high", json!({ "A": "a" })).await;
        put(worker, "low", json!({ "B": "b" })).await;
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/one", r#"{"type":"kv"}"#).await.0, 204);

        // The guard needs no right to the metadata.
        let caller = &token(worker, "data", r#"path "+/data/*" { capabilities = ["create", "read", "update"] }"#).await;
        for path in ["secret/low", "secret/new", "one/data/a"] {
            let result =
                run(worker, caller, edit(path, json!({ "A": { "move": { "uri": "secret/prod/high" } } }))).await;
            assert_eq!(
                result["detail"], "the secret at the destination is classified lower than the source: raise it first",
                "{path} {result}"
            );
        }

        let moved = edit("secret/prod/also", json!({ "A": { "move": { "uri": "secret/prod/high" } } }));
        assert_eq!(run(worker, caller, moved).await["version"], 1);
        assert_eq!(value(worker, "prod/also").await, json!({ "A": "a" }));
        assert_eq!(value(worker, "prod/high").await, json!({}));
    });
}

#[test]
fn only_the_copied_variable_counts_as_read() {
    on_a_node(async |worker, _| {
        put(worker, "dev", json!({ "URL": "u", "PASSWORD": "p" })).await;
        put(worker, "app", json!({ "OLD": "o", "TOKEN": "t" })).await;
        let variables = json!({ "URL": { "copy": { "uri": "secret/dev" } }, "NEW": { "move": { "key": "OLD" } } });
        assert_eq!(run(worker, "root", edit("secret/app", variables)).await["version"], 2);

        let everything = Query { since: Timestamp(0), within: None, subjects: Subjects::All };
        let rows = keyward_usage::reads(worker, everything).await.unwrap().rows;
        assert_eq!(rows.iter().map(|row| row.name.as_ref().unwrap().path()).collect::<Vec<_>>(), ["dev"]);
        let keys = &rows[0].readers[0].keys;
        assert!(keys.contains("URL") && !keys.contains("PASSWORD"));
    });
}

#[test]
fn concurrent_edits_lose_no_variable() {
    on_a_node(async |worker, _| {
        let add = |number: usize| {
            let change = json!({ "value": number, "overwrite": number.is_multiple_of(2) });
            run(worker, "root", edit("secret/app", json!({ format!("V{number}"): change })))
        };
        for result in join_all((0..12).map(add)).await {
            assert_eq!(result["status"], "done", "{result}");
        }
        assert_eq!(value(worker, "app").await.as_object().unwrap().len(), 12);
    });
}

#[test]
fn concurrent_edits_lose_no_variable_in_kv_version_1() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/one", r#"{"type":"kv"}"#).await.0, 204);
        let add =
            |number: usize| run(worker, "root", edit("one/app", json!({ format!("V{number}"): { "value": "v" } })));
        for result in join_all((0..32).map(add)).await {
            assert_eq!(result["status"], "done", "{result}");
        }
        let (_, stored) = send_request(worker, "root", "GET", "one/app", "").await;
        assert_eq!(stored["data"].as_object().unwrap().len(), 32);
    });
}

#[test]
fn a_retried_rename_or_undo_is_applied_once() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "A": "a", "B": "first" })).await;
        put(worker, "app", json!({ "A": "a", "B": "second" })).await;
        for (atomic, variables) in
            [(false, json!({ "C": { "move": { "key": "A" } } })), (true, json!({ "B": { "undo": true } }))]
        {
            let body = json!({ "operations": [edit("secret/app", variables)], "atomic": atomic }).to_string();
            let key = format!("key-{atomic}");
            let fields = [("x-vault-token", "root"), ("idempotency-key", key.as_str())];
            for _ in 0..2 {
                let (_, response) = execute_request(worker, request_with(worker, &fields, "POST", "bulk", &body)).await;
                assert_eq!(response["results"][0]["version"], if atomic { 4 } else { 3 }, "{response}");
            }
        }
        assert_eq!(value(worker, "app").await, json!({ "B": "first", "C": "a" }));
    });
}

#[test]
fn kv_version_1_needs_read_and_update() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/team/one", r#"{"type":"kv"}"#).await.0, 204);
        let change = |variables| edit("team/one/grün", variables);
        run(worker, "root", change(json!({ "A": { "value": "a" }, "B": { "value": "b" } }))).await;

        for (name, capabilities) in [("blind", r#"["update", "patch"]"#), ("reader", r#"["read", "patch"]"#)] {
            let caller = token(worker, name, &format!(r#"path "team/*" {{ capabilities = {capabilities} }}"#)).await;
            assert_eq!(run(worker, &caller, change(json!({ "A": { "value": "x" } }))).await["code"], "ACCESS_DENIED");
        }
        assert_eq!(
            run(worker, "root", change(json!({ "A": { "undo": true } }))).await["code"],
            "PROVIDER_NOT_SUPPORTED"
        );

        run(worker, "root", change(json!({ "C": { "move": { "key": "A" } } }))).await;
        let (_, stored) = send_request(worker, "root", "GET", "team/one/gr%C3%BCn", "").await;
        assert_eq!(stored["data"], json!({ "B": "b", "C": "a" }));
    });
}

#[test]
fn a_tenant_cannot_copy_from_another() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "A": "a" })).await;
        let (acme, admin) = tenant(worker, "acme").await;
        send_request(&acme, &admin, "POST", "sys/mounts/secret", r#"{"type":"kv-v2"}"#).await;

        let result = run(&acme, &admin, edit("secret/copy", json!({ "A": { "copy": { "uri": "secret/app" } } }))).await;
        assert_eq!(result["code"], "SECRET_NOT_FOUND", "{result}");
    });
}

#[test]
fn the_history_and_the_audit_log_say_who_changed_a_variable() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "KEY": "first", "LEVEL": "info" })).await;
        let writer = &token(worker, "writer", BLIND_WRITER).await;
        run(worker, writer, edit("secret/app", json!({ "KEY": { "value": "second" } }))).await;
        run(worker, "root", edit("secret/app", json!({ "LEVEL": { "value": "debug" } }))).await;
        run(worker, "root", edit("secret/app", json!({ "KEY": { "remove": true } }))).await;

        let request = json!({ "op": "history", "uri": "secret/app", "key": "KEY" });
        let history = run(worker, "root", request.clone()).await["history"].take();
        let line = |change: &Value| format!("{} {} {}", change["version"], change["change"], change["restorable"]);
        let lines: Vec<_> = history.as_array().unwrap().iter().map(line).collect();
        assert_eq!(lines, [r#"4 "removed" false"#, r#"2 "set" true"#, r#"1 "set" true"#]);
        assert_ne!(history[1]["author"]["client_id"], history[0]["author"]["client_id"]);

        let watcher = &token(worker, "watcher", r#"path "secret/metadata/*" { capabilities = ["read"] }"#).await;
        assert_eq!(run(worker, watcher, request).await["code"], "ACCESS_DENIED");

        let (_, resolved) =
            send_request(worker, "root", "POST", "audit/resolve", r#"{"uri":"secret/app","key":"KEY"}"#).await;
        let search = json!({ "refs": resolved["data"]["refs"] }).to_string();
        let (_, found) = send_request(worker, "root", "POST", "sys/audit-search", &search).await;
        let versions: Vec<_> =
            found["data"]["records"].as_array().unwrap().iter().map(|it| &it["record"]["kv_version"]).collect();
        assert_eq!(json!(versions), json!([4, 2, 1]), "{found}");
    });
}

#[test]
fn the_history_does_not_offer_a_disabled_value() {
    on_a_node(async |worker, _| {
        put(worker, "prod/app", json!({ "KEY": "first" })).await;
        put(worker, "prod/app", json!({ "KEY": "second" })).await;
        let (_, read) = send_request(worker, "root", "GET", "secrets/prod/app", "").await;
        let disable = format!("secrets/{}/versions/1/disable", read["secretId"].as_str().unwrap());
        let (status, body) = send_request(worker, "root", "POST", &disable, "{}").await;
        assert_eq!(status, 200, "{body}");

        let history = run(worker, "root", json!({ "op": "history", "uri": "secret/prod/app" })).await["history"].take();
        assert_eq!((&history[0]["restorable"], &history[1]["restorable"]), (&json!(true), &json!(false)));
    });
}

#[test]
fn malformed_edits_are_refused_at_once() {
    on_a_node(async |worker, _| {
        let many = |count: usize, change: Value| {
            Value::Object((0..count).map(|number| (format!("V{number}"), change.clone())).collect::<Map<_, _>>())
        };
        let set = json!({ "A": { "value": "a" } });
        for operation in [
            edit("secret/app", json!({})),
            edit("secret/app", json!({ "A": {} })),
            edit("secret/app", json!({ "A": { "value": "a", "remove": true } })),
            edit("secret/app", json!({ "A": { "move": {} } })),
            edit("secret/app", json!({ "A": { "move": { "key": "B", "version": 1 } } })),
            edit(
                "secret/app",
                json!({ "A": { "move": { "uri": "secret/a" } }, "B": { "move": { "uri": "secret/b" } } }),
            ),
            edit("secret/app", many(1001, json!({ "generate": {} }))),
            edit("secret/app", many(10_001, json!({ "value": "" }))),
            edit("secret/mine/../app", set.clone()),
            edit(&uri("app#A"), set),
        ] {
            let (status, body) = batch(worker, "root", &[operation], json!({})).await;
            assert_eq!((status, &body["code"]), (400, &json!("INVALID_FIELD")), "{body}");
        }
        assert_eq!(run(worker, "root", edit("secret/app", many(1000, json!({ "value": "" })))).await["version"], 1);
    });
}

#[test]
fn rules_decide_variables_as_on_vaults_paths() {
    for (denied_channel, status) in [("vault", "refused"), ("native", "done")] {
        on_a_node(async |worker, _| {
            put(worker, "app", json!({ "A": 1 })).await;
            let token = token(worker, "all", r#"path "secret/*" { capabilities = ["read", "update", "patch"] }"#).await;
            let rule = json!({
                "effect": "deny",
                "principal": "policy:all",
                "actions": ["secrets:write", "secrets:read-metadata"],
                "resources": ["*"],
                "conditions": { "channel": [denied_channel] },
            });
            activate_rules(worker, &rule.to_string()).await;

            let copy = edit("secret/app", json!({ "B": { "copy": { "key": "A" } } }));
            let set = edit("secret/app", json!({ "A": { "value": 2 } }));
            for operation in [copy, set.clone(), json!({ "op": "history", "uri": "secret/app" })] {
                assert_eq!(run(worker, &token, operation.clone()).await["status"], status, "{operation}");
            }

            // An edit beside it does not take another operation to Vault's channel.
            let mixed = [set, super::set("app", json!({ "A": 3 }), Value::Null)];
            let (answer, _) = batch(worker, &token, &mixed, json!({})).await;
            assert_eq!(answer, if denied_channel == "native" { 403 } else { 200 });
        });
    }
}

#[test]
fn a_dry_run_confirms_a_guess_only_to_a_caller_who_could_read_the_value() {
    let set = |config: &mut keyward_node::config::Config| config.enforcement.require_bound_tokens_class = Some(3);
    crate::testing::on_a_node_with(set, async |worker, _| {
        for path in ["prod/app", "dev/guess"] {
            put(worker, path, json!({ "A": "right" })).await;
        }
        let policy = r#"path "secret/data/dev/*" { capabilities = ["read"] }
            path "secret/data/prod/*" { capabilities = ["patch"] }"#;
        let token = token(worker, "writer", policy).await;
        let rule = json!({ "effect": "allow", "principal": "policy:writer", "actions": ["secrets:read"],
            "resources": ["prod/*"], "conditions": { "valuePurpose": "charge" } });
        activate_rules(worker, &rule.to_string()).await;

        let mut guess = edit("secret/prod/app", json!({ "A": { "copy": { "uri": "secret/dev/guess", "key": "A" } } }));
        guess["dry_run"] = json!(true);
        let is_confirmed = async |options: Value| {
            let (status, body) = batch(worker, &token, std::slice::from_ref(&guess), options).await;
            assert_eq!(status, 200, "{body}");
            body["results"][0]["unchanged"] == true
        };
        assert!(!is_confirmed(json!({})).await);
        assert!(is_confirmed(json!({ "purpose": "charge" })).await);

        let (_, found) = send_request(worker, "root", "GET", "secrets/prod/app", "").await;
        let class = format!("secrets/{}/classification", found["secretId"].as_str().unwrap());
        assert_eq!(send_request(worker, "root", "PUT", &class, r#"{"classification":3}"#).await.0, 200);
        assert!(!is_confirmed(json!({ "purpose": "charge" })).await, "the token is not bound");
    });
}
