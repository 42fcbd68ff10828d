mod evidence;
mod outcomes;
mod pruning;
mod random_verbs;
mod variables;
mod verbs;

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::{execute_request, on_a_node, records, request_with, send_request};

/// The URI of `path` in `secret/`, or `path` itself if it is already a URI.
fn uri(path: &str) -> String {
    if path.contains("://") { path.to_owned() } else { format!("keyward+kv2://secret/{path}") }
}

fn set(path: &str, value: Value, expected: Value) -> Value {
    let mut set = json!({ "op": "set", "uri": uri(path) });
    (set["value"], set["expected_version"]) = (value, expected);
    set
}

async fn batch(worker: &Rc<Worker>, token: &str, operations: &[Value], more: Value) -> (u16, Value) {
    let mut body = json!({ "operations": operations });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    send_request(worker, token, "POST", "bulk", &body.to_string()).await
}

/// The results of an accepted batch, without the common members and the outcomes.
async fn results(worker: &Rc<Worker>, operations: &[Value], more: Value) -> Vec<Value> {
    let (status, body) = batch(worker, "root", operations, more).await;
    assert_eq!(status, 200, "{body}");
    let mut results = body["results"].as_array().unwrap().clone();
    for (index, (result, operation)) in results.iter_mut().zip(operations).enumerate() {
        let result = result.as_object_mut().unwrap();
        assert_eq!((result.remove("index"), result.remove("op")), (Some(json!(index)), Some(operation["op"].clone())));
        result.retain(|name, _| !["title", "detail", "keys"].contains(&name.as_str()));
    }
    results
}

async fn value(worker: &Rc<Worker>, path: &str) -> Value {
    send_request(worker, "root", "GET", &format!("secret/data/{path}"), "").await.1["data"]["data"].clone()
}

async fn token(worker: &Rc<Worker>, name: &str, policy: &str) -> String {
    let policy = json!({ "policy": policy }).to_string();
    assert_eq!(send_request(worker, "root", "POST", &format!("sys/policies/acl/{name}"), &policy).await.0, 204);
    let made =
        send_request(worker, "root", "POST", "auth/token/create", &json!({ "policies": [name] }).to_string()).await;
    made.1["auth"]["client_token"].as_str().unwrap().to_owned()
}

fn done(version: u64) -> Value {
    json!({ "status": "done", "version": version })
}

#[test]
fn operations_run_in_order() {
    on_a_node(async |worker, _| {
        let operations = [
            set("a", json!({ "x": 1, "y": { "z": 2 } }), json!(0)),
            set("a#y", json!("new"), Value::Null),
            set("b", json!("text"), Value::Null),
            set("fresh#key", json!([1]), json!(0)),
            json!({ "op": "delete", "uri": uri("b") }),
            json!({ "op": "undelete", "uri": uri("b"), "versions": [1] }),
            json!({ "op": "destroy", "uri": uri("a"), "versions": [1] }),
        ];
        let expected = [done(1), done(2), done(1), done(1), json!({ "status": "done" })];
        let got = results(worker, &operations, json!({})).await;
        assert_eq!(got[..5], expected);
        assert_eq!(value(worker, "a").await, json!({ "x": 1, "y": "new" }));
        assert_eq!(value(worker, "b").await, json!({ "value": "text" }));
        assert_eq!(value(worker, "fresh").await, json!({ "key": [1] }));
        let known = results(worker, &[json!({ "op": "read_metadata", "uri": uri("a") })], json!({})).await;
        assert_eq!(known[0]["metadata"]["versions"]["1"]["destroyed"], json!(true));
    });
}

#[test]
fn one_denied_operation_rejects_the_batch() {
    on_a_node(async |worker, _| {
        let policy = r#"path "secret/data/mine/*" { capabilities = ["create", "update", "read", "delete"] }
                        path "secret/data/new/*" { capabilities = ["create"] }
                        path "secret/metadata/mine/*" { capabilities = ["read"] }"#;
        let token = &token(worker, "some", policy).await;
        let mine = set("mine/a", json!({ "x": 1 }), json!(0));
        assert_eq!(batch(worker, token, std::slice::from_ref(&mine), json!({})).await.0, 200);
        assert_eq!(batch(worker, token, &[set("new/taken", json!({ "x": 1 }), Value::Null)], json!({})).await.0, 200);
        let allowed = [set("mine/b", json!({ "x": 1 }), Value::Null), set("new/c", json!({ "x": 1 }), json!(0))];
        let refused = [
            set("other", json!({ "x": 1 }), json!(0)),
            set("new/taken", json!({ "x": 1 }), Value::Null),
            json!({ "op": "delete", "uri": uri("other") }),
            json!({ "op": "undelete", "uri": uri("mine/a"), "versions": [1] }),
            json!({ "op": "destroy", "uri": uri("mine/a"), "versions": [1] }),
            json!({ "op": "read_metadata", "uri": uri("other") }),
            json!({ "op": "copy", "from": uri("other"), "to": uri("mine/c") }),
            json!({ "op": "copy", "from": uri("mine/a"), "to": uri("other") }),
            json!({ "op": "move", "from": uri("mine/a"), "to": uri("other") }),
            json!({ "op": "delete", "uri": "keyward+kv2://nowhere/a" }),
            json!({ "op": "delete", "uri": "openbao+kv2://secret/mine/a" }),
        ];
        for one in refused {
            for atomic in [false, true] {
                let all = [allowed[0].clone(), one.clone(), allowed[1].clone()];
                let (status, body) = batch(worker, token, &all, json!({ "atomic": atomic })).await;
                assert_eq!((status, &body["errors"][0]["index"]), (403, &json!(1)), "{one} {body}");
                assert_eq!(value(worker, "mine/b").await, Value::Null, "{one}");
                assert_eq!(value(worker, "new/c").await, Value::Null, "{one}");
            }
        }
        // With `continue_on_error`, the other operations run.
        let all = [set("other", json!({ "x": 1 }), json!(0)), allowed[0].clone(), allowed[1].clone()];
        let (status, body) = batch(worker, token, &all, json!({ "continue_on_error": true })).await;
        assert_eq!(status, 200, "{body}");
        assert_eq!(body["results"][0]["code"], json!("ACCESS_DENIED"));
        assert_eq!((&body["results"][1]["version"], &body["results"][2]["version"]), (&json!(1), &json!(1)));
    });
}

#[test]
fn atomic_batch_applies_all_or_nothing() {
    on_a_node(async |worker, _| {
        let (first, second) = (set("a", json!({ "x": 1 }), json!(0)), set("b", json!({ "x": 1 }), json!(7)));
        let atomic = || json!({ "atomic": true });
        let (status, body) = batch(worker, "root", &[first.clone(), second.clone()], atomic()).await;
        assert_eq!((status, &body["errors"][0]["index"]), (409, &json!(1)), "{body}");
        assert_eq!(value(worker, "a").await, Value::Null);
        let copy = json!({ "op": "copy", "from": uri("a"), "to": uri("c") });
        assert_eq!(results(worker, &[first.clone(), copy], atomic()).await, [done(1), done(1)]);
        assert_eq!(value(worker, "c").await, json!({ "x": 1 }));
        // Without `atomic`, operations before the failure persist and later ones are skipped.
        let third = set("d", json!({ "x": 1 }), json!(0));
        let got = results(worker, &[third.clone(), second.clone(), third.clone()], json!({})).await;
        assert_eq!(got[0], done(1));
        assert_eq!(got[1], json!({ "status": "failed", "code": "CAS_MISMATCH" }));
        assert_eq!(got[2], json!({ "status": "skipped" }));
        let got =
            results(worker, &[second, set("e", json!("x"), json!(0))], json!({ "continue_on_error": true })).await;
        assert_eq!(got[1], done(1));
    });
}

#[test]
fn a_secret_is_copied_with_its_versions() {
    on_a_node(async |worker, _| {
        for number in 0..4 {
            let one = set("old", json!({ "x": number }), json!(number));
            assert_eq!(results(worker, &[one], json!({})).await, [done(number + 1)]);
        }
        let labels = r#"{"custom_metadata":{"owner":"ann"}}"#;
        assert_eq!(send_request(worker, "root", "POST", "secret/metadata/old", labels).await.0, 204);
        let delete = json!({ "op": "delete", "uri": uri("old"), "versions": [1, 2] });
        let copy = |to: &str, more: Value| {
            let mut copy = json!({ "op": "copy", "from": uri("old"), "to": uri(to) });
            copy.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            copy
        };
        let all = json!({ "all_versions": true, "custom_metadata": true });
        let got = results(worker, &[delete, copy("new", all.clone()), copy("one", json!({}))], json!({})).await;
        assert_eq!(got[1], json!({ "status": "done", "version": 4, "versions": [3, 4] }));
        assert_eq!(got[2], done(1));
        let known = send_request(worker, "root", "GET", "secret/metadata/new", "").await.1;
        assert_eq!(known["data"]["custom_metadata"], json!({ "owner": "ann" }));
        assert_eq!(known["data"]["versions"].as_object().unwrap().len(), 2);
        assert_eq!(value(worker, "new").await, json!({ "x": 3 }));
        // Repeating the copy is a no-op. A different value is overwritten only on request.
        let unchanged = json!({ "status": "done", "unchanged": true });
        assert_eq!(results(worker, &[copy("new", all.clone())], json!({})).await, [unchanged]);
        assert_eq!(results(worker, &[set("new", json!({ "x": 9 }), Value::Null)], json!({})).await, [done(5)]);
        let taken = json!({ "status": "failed", "code": "CAS_MISMATCH" });
        assert_eq!(results(worker, &[copy("new", all)], json!({})).await, [taken]);
        let over = copy("new", json!({ "expected_version": null }));
        assert_eq!(results(worker, &[over], json!({})).await, [done(6)]);
        let moved = json!({ "op": "move", "from": uri("old"), "to": uri("moved") });
        assert_eq!(results(worker, std::slice::from_ref(&moved), json!({})).await[0]["versions"], json!([3, 4]));
        assert_eq!(value(worker, "old").await, Value::Null);
        let gone = json!({ "status": "failed", "code": "SECRET_VERSION_DELETED" });
        assert_eq!(results(worker, &[moved], json!({})).await, [gone]);
    });
}

#[test]
fn classification_and_egress_only_restrict_copies() {
    on_a_node(async |worker, _| {
        let made = json!({ "environment": "prod", "path": "a", "ownerTeam": "t", "rotationStrategy": "manual", "classification": 3 });
        let (status, made) = send_request(worker, "root", "POST", "secrets", &made.to_string()).await;
        assert_eq!(status, 201, "{made}");
        results(worker, &[set("prod/a", json!("x"), Value::Null), set("low", json!("x"), Value::Null)], json!({}))
            .await;
        let copy = |to: &str, expected: Value| json!({ "op": "copy", "from": uri("prod/a"), "to": uri(to), "expected_version": expected });
        let refused = json!({ "status": "failed", "code": "ACCESS_DENIED" });
        assert_eq!(results(worker, &[copy("low", json!(1))], json!({})).await, [refused]);
        assert_eq!(results(worker, &[copy("new", json!(0))], json!({})).await, [done(1)]);
        assert_eq!(results(worker, &[set("up", json!("x"), Value::Null)], json!({})).await, [done(1)]);
        let id = made["secretId"].as_str().unwrap();
        let only = r#"{"classification":3,"egressOnly":true}"#;
        assert_eq!(send_request(worker, "root", "PUT", &format!("secrets/{id}/classification"), only).await.0, 200);
        let (status, body) = batch(worker, "root", &[copy("other", json!(0))], json!({})).await;
        assert!(status == 403 || body["results"][0]["code"] == json!("ACCESS_DENIED"), "{body}");
        assert_eq!(value(worker, "other").await, Value::Null);
    });
}

#[test]
fn batch_and_each_operation_are_audited() {
    on_a_node(async |worker, _| {
        let operations = [
            set("a", json!("x"), json!(0)),
            json!({ "op": "copy", "from": uri("a"), "to": uri("b"), "custom_metadata": true }),
            json!({ "op": "delete", "uri": uri("a") }),
            json!({ "op": "delete", "uri": uri("none") }),
        ];
        for atomic in [false, true] {
            let before = records(worker).len();
            let of =
                |path: &str| operations.iter().map(|one| one.to_string().replace("secret/", path)).collect::<Vec<_>>();
            let moved: Vec<Value> =
                of(&format!("secret/{atomic}/")).iter().map(|one| serde_json::from_str(one).unwrap()).collect();
            results(worker, &moved, json!({ "atomic": atomic })).await;
            let mut events: Vec<_> = records(worker)[before..]
                .iter()
                .filter(|record| record["event"] != "AUDIT_CHECKPOINT")
                .map(|record| record["event"].as_str().unwrap().to_owned())
                .collect();
            events.sort();
            let expected = [
                "BULK",
                "METADATA_READ",
                "SECRET_DELETED",
                "SECRET_DELETED",
                "SECRET_PERMIT",
                "VERSION_CREATED",
                "VERSION_CREATED",
            ];
            assert_eq!(events, expected, "atomic: {atomic}");
        }
    });
}

#[test]
fn retried_batch_is_applied_once() {
    on_a_node(async |worker, _| {
        let operations = [set("a", json!("x"), Value::Null), set("a", json!("y"), Value::Null)];
        for atomic in [false, true] {
            let body = json!({ "operations": operations, "atomic": atomic }).to_string();
            let key = format!("key-{atomic}");
            let fields = [("x-vault-token", "root"), ("idempotency-key", key.as_str())];
            let send = async || execute_request(worker, request_with(worker, &fields, "POST", "bulk", &body)).await;
            let (first, again) = (send().await, send().await);
            assert_eq!((first.0, again.0), (200, 200), "{again:?}");
            for at in [0, 1] {
                assert_eq!(first.1["results"][at]["version"], again.1["results"][at]["version"]);
            }
        }
        let known = send_request(worker, "root", "GET", "secret/metadata/a", "").await.1;
        assert_eq!(known["data"]["current_version"], json!(4));
    });
}

#[test]
fn rejects_malformed_operations_by_index() {
    on_a_node(async |worker, _| {
        let good = set("a", json!("x"), json!(0));
        let one = |name: &str, value: Value| {
            let mut one = good.clone();
            one[name] = value;
            one
        };
        for (bad, status, code) in [
            (one("op", json!("get")), 400, "INVALID_FIELD"),
            (one("op", json!("renew")), 400, "INVALID_FIELD"),
            (one("uri", json!("secret/a")), 400, "MALFORMED_URI"),
            (one("uri", json!("keyward+kv2://secret/a?version=1")), 400, "INVALID_FIELD"),
            (one("uri", json!(1)), 400, "INVALID_FIELD"),
            (one("value", json!(1)), 400, "INVALID_FIELD"),
            (one("more", json!(1)), 400, "UNKNOWN_FIELD"),
            (one("expected_version", json!("1")), 400, "INVALID_FIELD"),
            (json!({ "op": "set", "uri": uri("a"), "value": "x" }), 400, "INVALID_FIELD"),
            (json!({ "op": "destroy", "uri": uri("a") }), 400, "INVALID_FIELD"),
            (json!({ "op": "destroy", "uri": uri("a"), "versions": [] }), 400, "INVALID_FIELD"),
            (json!({ "op": "delete", "uri": uri("a#k") }), 400, "INVALID_FIELD"),
            (json!({ "op": "delete", "uri": uri("a"), "versions": [0] }), 400, "INVALID_FIELD"),
            (json!({ "op": "copy", "from": uri("a"), "to": uri("a") }), 400, "INVALID_FIELD"),
            (
                json!({ "op": "copy", "from": uri("a?version=1"), "to": uri("b"), "all_versions": true }),
                400,
                "INVALID_FIELD",
            ),
        ] {
            let (got, body) = batch(worker, "root", &[good.clone(), bad.clone()], json!({})).await;
            assert_eq!(
                (got, &body["errors"][0]["code"], &body["errors"][0]["index"]),
                (status, &json!(code), &json!(1)),
                "{bad} {body}"
            );
        }
        for (operations, more) in
            [(vec![], json!({})), (vec![good.clone(); 201], json!({})), (vec![good.clone()], json!({ "atomic": 1 }))]
        {
            assert_eq!(batch(worker, "root", &operations, more).await.0, 400);
        }
        assert_eq!(send_request(worker, "root", "GET", "bulk", "").await.0, 405);
        assert_eq!(send_request(worker, "nobody", "POST", "bulk", "{}").await.0, 401);
        assert_eq!(value(worker, "a").await, Value::Null);
    });
}

#[test]
fn a_move_takes_the_settings_or_names_those_that_it_left() {
    on_a_node(async |worker, clock| {
        let metadata = async |method: &str, path: &str, body: &str| {
            send_request(worker, "root", method, &format!("secret/metadata/{path}"), body).await.1["data"].clone()
        };
        let moved = |from: &str, to: &str| [json!({ "op": "move", "from": uri(from), "to": uri(to) })];
        let writes: Vec<_> = (0..12).map(|number| set("a", json!(format!("x{number}")), json!(number))).collect();
        results(worker, &writes[..1], json!({})).await;
        let settings =
            r#"{"max_versions":20,"cas_required":true,"metadata_cas_required":true,"delete_version_after":"1h"}"#;
        metadata("POST", "a", settings).await;
        results(worker, &writes[1..], json!({})).await;
        let before = metadata("GET", "a", "").await;
        clock.advance(600);
        assert_eq!(results(worker, &moved("a", "b"), json!({})).await[0]["warnings"], Value::Null);
        let after = metadata("GET", "b", "").await;
        for name in ["max_versions", "cas_required", "metadata_cas_required", "delete_version_after"] {
            assert_eq!(after[name], before[name], "{name}");
        }
        for number in ["1", "12"] {
            assert_eq!(after["versions"][number]["deletion_time"], before["versions"][number]["deletion_time"]);
        }

        let policy = r#"path "secret/*" { capabilities = ["create", "read", "update", "delete"] }
                        path "secret/metadata/c" { capabilities = ["deny"] }"#;
        let limited = token(worker, "limited", policy).await;
        let (_, response) = batch(worker, &limited, &moved("b", "c"), json!({})).await;
        let warning = "the destination did not get the source's cas_required, delete_version_after, max_versions, \
                       metadata_cas_required, oldest versions";
        assert_eq!(response["results"][0]["warnings"], json!([warning]), "{response}");
    });
}
