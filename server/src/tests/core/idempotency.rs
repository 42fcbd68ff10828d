use std::rc::Rc;

use keyward_core::error::{Problem, Refusal};
use keyward_core::jobs::idempotency;
use keyward_core::pipeline::pep;
use keyward_core::request::Api;
use keyward_core::request::idempotency_key::IdempotencyKey;
use keyward_core::runtime::idempotency::*;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::idempotency::{IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_KEYS_PER_TOKEN_MAX, IdempotencyCounts};
use serde_json::{Value, json};

use crate::testing::{on_a_node, request, send_request};

/// Sends a request with the idempotency key `id`. Returns the status and body.
async fn send(worker: &Rc<Worker>, token: &str, id: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    let mut req = request(worker, token, method, path, body);
    req.idempotency_key = Some(IdempotencyKey::read(id.as_bytes()).unwrap());
    let response = pep::enforce(worker, &Rc::new(req)).await.unwrap();
    (response.status, serde_json::from_slice(&response.body(Id::ZERO)).unwrap_or_default())
}

async fn current_version(worker: &Rc<Worker>, path: &str) -> Value {
    send_request(worker, "root", "GET", &format!("secret/metadata/{path}"), "").await.1["data"]["current_version"]
        .clone()
}

fn error(response: &Value) -> &str {
    response["errors"][0].as_str().unwrap_or_default()
}

#[test]
fn retried_writes_apply_once() {
    let value = r#"{"data":{"a":"1"}}"#;
    let cas = r#"{"data":{"a":"1"},"options":{"cas":0}}"#;
    // Each write, and whether its response is replayed. If not, the retry gets an error saying that it was already
    // applied.
    let cases: &[(&str, &str, &str, bool)] = &[
        ("PUT", "secret/data/plain", value, true),
        ("PUT", "secret/data/cas", cas, true),
        ("DELETE", "secret/data/there", "", true),
        ("PUT", "secret/undelete/there", r#"{"versions":[1]}"#, true),
        ("PUT", "secret/metadata/there", r#"{"max_versions":3}"#, true),
        ("PUT", "secret/destroy/there", r#"{"versions":[1]}"#, true),
        ("DELETE", "secret/metadata/there", "", true),
        ("PUT", "cubbyhole/mine", r#"{"a":"1"}"#, true),
        ("PUT", "sys/policies/acl/p", r#"{"policy":"path \"a\" {}"}"#, true),
        ("DELETE", "sys/policies/acl/p", "", true),
        ("PUT", "sys/mounts/more", r#"{"type":"kv"}"#, true),
        ("PUT", "sys/mounts/more/tune", r#"{"description":"d"}"#, true),
        ("PUT", "sys/mounts/more/tune", r#"{"options":{"version":"2"}}"#, true),
        ("PUT", "sys/remount", r#"{"from":"more","to":"less"}"#, true),
        ("DELETE", "sys/mounts/less", "", true),
        ("PUT", "sys/rotate", "", true),
        // Responses that contain a secret are not stored.
        ("PUT", "auth/token/create", "{}", false),
    ];
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "PUT", "secret/data/there", value).await.0, 200);
        for (number, (method, path, body, is_replayed)) in cases.iter().enumerate() {
            let id = format!("id-{number}");
            let first = send(worker, "root", &id, method, path, body).await;
            assert!(first.0 < 300, "{method} {path}: {first:?}");
            let (sum, applied) = (worker.reader().meta().unwrap().sum, worker.app.barrier.generations().applied());
            let second = send(worker, "root", &id, method, path, body).await;
            let meta = worker.reader().meta().unwrap();
            assert_eq!((meta.sum, worker.app.barrier.generations().applied()), (sum, applied), "{method} {path}");
            if *is_replayed {
                assert_eq!(second, first, "{method} {path}");
            } else {
                assert_eq!(second.0, 409, "{method} {path}: {second:?}");
                assert!(error(&second.1).contains("taken before"), "{second:?}");
            }
        }
        assert_eq!(current_version(worker, "plain").await, 1);
    });
}

#[test]
fn key_is_scoped_to_one_caller_and_request() {
    let (one, other) = (r#"{"data":{"a":"1"}}"#, r#"{"data":{"a":"2"}}"#);
    on_a_node(async |worker, clock| {
        let (_, token_json) =
            send_request(worker, "root", "PUT", "auth/token/create", r#"{"policies":["root"]}"#).await;
        let token = token_json["auth"]["client_token"].as_str().unwrap().to_owned();
        let first = send(worker, "root", "x", "PUT", "secret/data/s", one).await;
        assert_eq!(first.1["data"]["version"], 1);

        // The same key with a different request: nothing is applied.
        for (method, path, body) in
            [("PUT", "secret/data/s", other), ("PUT", "secret/data/t", one), ("DELETE", "secret/data/s", "")]
        {
            let (status, response) = send(worker, "root", "x", method, path, body).await;
            assert_eq!(status, 422, "{method} {path}: {response}");
            assert!(error(&response).contains("another request"), "{response}");
        }
        assert_eq!(current_version(worker, "s").await, 1);
        assert_eq!(current_version(worker, "t").await, Value::Null);

        // A different caller, a different key, no key.
        assert_eq!(send(worker, &token, "x", "PUT", "secret/data/s", one).await.1["data"]["version"], 2);
        assert_eq!(send(worker, "root", "y", "PUT", "secret/data/s", one).await.1["data"]["version"], 3);
        assert_eq!(send_request(worker, "root", "PUT", "secret/data/s", one).await.1["data"]["version"], 4);
        assert_eq!(send(worker, "root", "x", "PUT", "secret/data/s", one).await, first);

        // A rejected request does not consume its key.
        let cas = r#"{"data":{},"options":{"cas":4}}"#;
        assert_eq!(send(worker, "root", "z", "PUT", "secret/data/u", cas).await.0, 400);
        for _ in 0..4 {
            send_request(worker, "root", "PUT", "secret/data/u", one).await;
        }
        assert_eq!(send(worker, "root", "z", "PUT", "secret/data/u", cas).await.1["data"]["version"], 5);
        assert_eq!(send(worker, "root", "z", "PUT", "secret/data/u", cas).await.1["data"]["version"], 5);

        // Two concurrent requests: one is applied and both get its response.
        let twice = tokio::join!(
            send(worker, "root", "w", "PUT", "secret/data/v", one),
            send(worker, "root", "w", "PUT", "secret/data/v", one)
        );
        assert_eq!(twice.0, twice.1);
        assert_eq!(current_version(worker, "v").await, 1);

        // The key has expired.
        clock.advance(600);
        assert_eq!(send(worker, "root", "x", "PUT", "secret/data/s", other).await.1["data"]["version"], 5);
    });
}

#[test]
fn stores_only_effective_writes_and_expires_them() {
    on_a_node(async |worker, clock| {
        let body = r#"{"data":{}}"#;
        let generations = worker.app.barrier.generations();
        let count = || worker.reader().count(Table::Repeats).unwrap();
        send_request(worker, "root", "PUT", "secret/data/s", body).await;
        assert_eq!((count(), generations.idempotency_counts().total()), (0, 0), "a write without a key stores nothing");
        for number in 0..300 {
            send(worker, "root", &format!("{number}"), "PUT", "secret/data/s", body).await;
        }
        send(worker, "root", "0", "PUT", "secret/data/s", body).await;
        // No-op writes, rejected requests and reads store no row.
        send(worker, "root", "none", "DELETE", "secret/data/absent", "").await;
        for id in ["read", "0"] {
            assert_eq!(send(worker, "root", id, "GET", "secret/data/s", "").await.0, 200);
        }
        assert_eq!((count(), generations.idempotency_counts().total()), (300, 300));

        assert_eq!(idempotency::remove_expired(worker).await, Ok(0));
        clock.advance(660);
        let mut removed = vec![];
        while removed.last() != Some(&0) {
            removed.push(idempotency::remove_expired(worker).await.unwrap());
        }
        assert_eq!(removed, [256, 44, 0]);
        assert_eq!((count(), generations.idempotency_counts().total()), (0, 0));
    });
}

/// Counts `rows` additional stored responses against `caller`.
fn fill(worker: &Worker, caller: &[u8], rows: u64) {
    let mut remembered = worker.app.barrier.generations().idempotency_counts();
    for _ in 0..rows {
        remembered.add(caller);
    }
}

#[test]
fn one_caller_cannot_exhaust_the_shared_limit() {
    on_a_node(async |worker, _| {
        for id in ["a", "b", "c"] {
            let token_json = json!({ "id": id, "policies": ["root"] }).to_string();
            assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &token_json).await.0, 200);
        }
        let write =
            async |token: &str, id: &str| send(worker, token, id, "PUT", "secret/data/s", r#"{"data":{}}"#).await;
        let first = write("root", "1").await;
        assert_eq!(first.0, 200);
        let root_key = worker.reader().scan(Table::Repeats, None, 1).unwrap().remove(0).key;
        fill(worker, &root_key, IDEMPOTENCY_KEYS_PER_TOKEN_MAX - 1);
        let (status, response) = write("root", "2").await;
        assert_eq!(status, 503, "{response}");
        assert!(error(&response).starts_with("too many writes with an Idempotency-Key are remembered"), "{response}");
        assert_eq!(current_version(worker, "s").await, 1);
        assert_eq!(write("root", "1").await, first, "stored responses are still replayed");
        assert_eq!(write("a", "1").await.0, 200);
        let revoke = async |token: &str| {
            let body = json!({ "token": token }).to_string();
            send(worker, "root", token, "PUT", "auth/token/revoke", &body).await.0
        };
        assert_eq!(revoke("b").await, 204, "revocations are exempt from the limit");
        assert!(worker.session("b").unwrap().is_none());

        fill(worker, &[9; 32], IDEMPOTENCY_KEYS_MAX);
        assert_eq!(write("a", "2").await.0, 503);
        assert_eq!(revoke("c").await, 204);

        *worker.app.barrier.generations().idempotency_counts() = IdempotencyCounts::load(worker.reader()).unwrap();
        assert_eq!(worker.app.barrier.generations().idempotency_counts().total(), 2);
        assert_eq!(write("root", "2").await.0, 200);
    });
}

#[test]
fn keys_expire_by_log_time() {
    on_a_node(async |worker, clock| {
        send(worker, "root", "1", "PUT", "secret/data/s", r#"{"data":{}}"#).await;
        clock.advance(400);
        assert_eq!(idempotency::remove_expired(worker).await, Ok(0));
        // Simulate a previous leader whose clock was ahead.
        let ahead = worker.app.barrier.now().plus_seconds(260);
        worker.app.barrier.generations().record_time(ahead);
        assert_eq!(idempotency::remove_expired(worker).await, Ok(1));
    });
}

#[test]
fn create_only_caller_gets_replayed_response() {
    on_a_node(async |worker, clock| {
        let policy = json!({ "policy": r#"path "secret/data/*" { capabilities = ["create"] }"# }).to_string();
        assert!(send_request(worker, "root", "PUT", "sys/policies/acl/creates", &policy).await.0 < 300);
        let token_json = json!({ "id": "t", "policies": ["creates"] }).to_string();
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &token_json).await.0, 200);
        let write = async |id: &str| send(worker, "t", id, "PUT", "secret/data/s", r#"{"data":{"a":"1"}}"#).await;
        let first = write("1").await;
        assert_eq!(first.0, 200, "{}", first.1);
        assert_eq!(write("1").await, first);
        assert_eq!(write("2").await.0, 403, "another write is an update");
        let other = send(worker, "t", "1", "PUT", "secret/data/s", r#"{"data":{"a":"2"}}"#).await;
        assert_eq!(other.0, 403, "{}", other.1);
        assert_eq!(current_version(worker, "s").await, 1);
        clock.advance(RECORD_TTL_S);
        assert_eq!(write("1").await.0, 403, "the key has expired");
    });
}

#[test]
fn only_some_responses_settle_the_original_outcome() {
    on_a_node(async |worker, _| {
        let stored = json!({ "digest": vec![0; 32], "request": vec![0; 16], "at": Timestamp(0), "version": 2 });
        let done = serde_json::from_value(stored).unwrap();
        let repeated = Refusal::Repeated(Box::new(done));
        for api in [Api::Vault, Api::Native] {
            let mut req = request(worker, "root", "PUT", "secret/data/s", "{}");
            req.api = api;
            let settles = |refusal: &Refusal| {
                let response = keyward_core::request::error_response::render(&req, refusal);
                // A node of 0.22 sends no code.
                for headers in [response.headers.iter().cloned().collect(), http::HeaderMap::new()] {
                    let reports = reports_repeat(response.status, &headers, &response.body(Id::ZERO));
                    assert_eq!(reports, response.is_repeat);
                }
                is_conclusive(response.status, response.is_repeat)
            };
            assert!(settles(&repeated), "{api:?}");
            assert!(settles(&Refusal::Problem(Problem::ID_REUSED)), "{api:?}");
            for inconclusive in [
                Refusal::Unauthenticated,
                Refusal::Denied,
                Refusal::malformed("x"),
                Refusal::Absent,
                Refusal::NotLeader,
                Refusal::AuditUnavailable,
                Refusal::Problem(Problem::CAS_MISMATCH),
            ] {
                assert!(!settles(&inconclusive), "{api:?} {inconclusive:?}");
            }
        }
        assert!(is_conclusive(204, false) && is_conclusive(200, false));
    });
}

#[test]
fn replayed_response_is_wrapped_again() {
    on_a_node(async |worker, _| {
        let mut tokens = vec![];
        for _ in 0..2 {
            let mut req = request(worker, "root", "PUT", "secret/data/s", r#"{"data":{"a":"1"}}"#);
            req.idempotency_key = Some(IdempotencyKey::read(b"x").unwrap());
            req.wrap_ttl = Some(std::time::Duration::from_secs(60));
            let response = pep::enforce(worker, &Rc::new(req)).await.unwrap();
            let body: Value = serde_json::from_slice(&response.body(Id::ZERO)).unwrap();
            tokens.push(body["wrap_info"]["token"].as_str().unwrap().to_owned());
        }
        assert_ne!(tokens[0], tokens[1]);
        for token in tokens {
            let (_, unwrapped) = send_request(worker, &token, "PUT", "sys/wrapping/unwrap", "").await;
            assert_eq!(unwrapped["data"]["version"], json!(1));
        }
        assert_eq!(current_version(worker, "s").await, 1);
    });
}
