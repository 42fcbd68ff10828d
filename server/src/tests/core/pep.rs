use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::cache::TokenCache;
use keyward_core::identity::token::{Token, TokenKind};
use keyward_core::pipeline::pep::life::{Ending, Footing, live, may_begin_again, untouched};
use keyward_core::pipeline::pep::*;
use keyward_core::pipeline::route::Route;
use keyward_core::request::error_response;
use keyward_model::{Id, Table};
use keyward_state::Draft;
use serde_json::json;

use crate::testing::{ask, on_a_node, records, request};

/// Polls a future once and returns whether it completed.
async fn begin(life: &mut Pin<Box<impl Future>>) -> bool {
    poll_fn(|context| Poll::Ready(life.as_mut().poll(context).is_ready())).await
}

#[test]
fn write_completes_after_client_disconnects() {
    on_a_node(async |worker, _| {
        assert_eq!(ask(worker, "root", "POST", "sys/mounts/m", r#"{"type":"kv"}"#).await.0, 204);
        for number in 0..300 {
            assert_eq!(ask(worker, "root", "PUT", &format!("m/f/{number}"), r#"{"k":"v"}"#).await.0, 204);
        }
        let before = worker.app.barrier.generations().applied();
        let mut life =
            Box::pin(async { enforce(worker, &Rc::new(request(worker, "root", "DELETE", "sys/mounts/m", ""))).await });
        assert!(!begin(&mut life).await);
        drop(life);
        worker.begun.all_ended().await;
        assert!(worker.app.barrier.generations().applied() > before + 2, "in several commands");
        assert_eq!(worker.reader().count(Table::Entries).unwrap(), 0);
        assert!(worker.tables().unwrap().mounts.get("m/").is_none());
    });
}

#[test]
fn read_that_consumes_token_use_completes_after_disconnect() {
    on_a_node(async |worker, _| {
        let once = json!({ "id": "once", "num_uses": 1, "policies": ["default"] }).to_string();
        assert_eq!(ask(worker, "root", "POST", "auth/token/create", &once).await.0, 200);
        let mut life = Box::pin(async {
            enforce(worker, &Rc::new(request(worker, "once", "GET", "auth/token/lookup-self", ""))).await
        });
        assert!(!begin(&mut life).await);
        drop(life);
        worker.begun.all_ended().await;
        assert_eq!(worker.reader().count(Table::Tokens).unwrap(), 1, "only the root token is left");
    });
}

#[test]
fn seal_is_audited_before_it_takes_effect() {
    on_a_node(async |worker, _| {
        let request = request(worker, "root", "PUT", "sys/seal", "");
        let mut life = Box::pin(live(worker, &request, Route::find(worker, &request), Footing::Task));
        assert!(!begin(&mut life).await);
        assert!(!worker.app.barrier.is_sealed(), "its record is not durable yet");
        assert!(matches!(life.await, Ending::Answered(answer) if answer.status == 204));
        assert!(worker.app.barrier.is_sealed());
    });
}

#[test]
fn cubbyhole_write_racing_revocation_leaves_no_rows() {
    on_a_node(async |worker, _| {
        let made =
            ask(worker, "root", "POST", "auth/token/create-orphan", r#"{"id":"t","policies":["default"]}"#).await;
        assert_eq!(made.0, 200, "{}", made.1);
        assert_eq!(ask(worker, "t", "PUT", "cubbyhole/a", r#"{"k":"v"}"#).await.0, 204);
        let stale = worker.session("t").unwrap().unwrap();
        assert_eq!(ask(worker, "t", "PUT", "auth/token/revoke-self", "{}").await.0, 204);
        assert_eq!(worker.reader().count(Table::Entries).unwrap(), 0);
        // Simulate another thread that looked up the token just before the revocation.
        let (_, generation) = worker.app.state::<TokenCache>().sessions.get(&stale.key);
        worker.app.state::<TokenCache>().sessions.put(stale.key, stale, generation);
        assert_eq!(ask(worker, "t", "PUT", "cubbyhole/b", r#"{"k":"v"}"#).await.0, 403);
        for table in [Table::Entries, Table::Folders] {
            assert_eq!(worker.reader().count(table).unwrap(), 0);
        }
    });
}

#[test]
fn uppercase_policy_name_also_needs_access_to_lowercase_name() {
    on_a_node(async |worker, _| {
        let verbs = r#"capabilities = ["create", "read", "update", "delete"]"#;
        for (holder, paths) in [("capitals", &["Foo"][..]), ("both", &["Foo", "foo"])] {
            let rules = paths.iter().flat_map(|name| {
                ["sys/policy", "sys/policies/acl"].map(|face| format!("path \"{face}/{name}\" {{ {verbs} }}"))
            });
            let policy = json!({ "policy": rules.collect::<Vec<_>>().join("\n") }).to_string();
            assert_eq!(ask(worker, "root", "PUT", &format!("sys/policy/{holder}"), &policy).await.0, 204);
            let token = json!({ "id": holder, "policies": [holder] }).to_string();
            assert_eq!(ask(worker, "root", "POST", "auth/token/create", &token).await.0, 200);
        }
        let policy = json!({ "policy": "path \"x\" { capabilities = [\"read\"] }" }).to_string();
        for face in ["sys/policy/Foo", "sys/policies/acl/Foo"] {
            for (holder, status) in [("capitals", 403), ("both", 200)] {
                assert_eq!(ask(worker, holder, "PUT", face, &policy).await.0, status, "{holder} {face}");
                assert_eq!(ask(worker, holder, "GET", face, "").await.0, status, "{holder} {face}");
            }
            assert_eq!(ask(worker, "capitals", "DELETE", face, "").await.0, 403, "{face}");
            assert_eq!(ask(worker, "both", "DELETE", face, "").await.0, 204, "{face}");
        }
    });
}

#[test]
fn request_is_not_retried_after_token_use_or_without_token() {
    on_a_node(async |worker, _| {
        let mut asked = request(worker, "root", "PUT", "secret/data/s", "{}");
        let facts = RefCell::new(Facts::new(asked.id, asked.received, None, "vault"));
        assert!(untouched(&facts) && !may_begin_again(&asked, &facts));
        asked.callers_id = Some(keyward_core::request::idempotency_key::CallersId::read(b"x").unwrap());
        assert!(!may_begin_again(&asked, &facts), "without a token no response is stored under the key");
        facts.borrow_mut().token = Some(Arc::clone(&worker.session("root").unwrap().unwrap().name));
        assert!(may_begin_again(&asked, &facts));
        facts.borrow_mut().progress.use_taken = true;
        assert!(!untouched(&facts) && !may_begin_again(&asked, &facts));
    });
}

#[test]
fn cubbyhole_overwrite_needs_more_than_create() {
    on_a_node(async |worker, _| {
        for (capability, first, again) in [("create", 204, 403), ("update", 403, 403)] {
            let policy = format!("path \"cubbyhole/*\" {{ capabilities = [\"{capability}\"] }}");
            let policy = json!({ "policy": policy }).to_string();
            assert_eq!(ask(worker, "root", "PUT", "sys/policies/acl/own", &policy).await.0, 204);
            let token = json!({ "id": capability, "policies": ["own"], "no_default_policy": true }).to_string();
            assert_eq!(ask(worker, "root", "POST", "auth/token/create", &token).await.0, 200);
            for expected in [first, again] {
                let (status, body) = ask(worker, capability, "PUT", "cubbyhole/a", r#"{"x":1}"#).await;
                assert_eq!(status, expected, "{capability}: {body}");
            }
        }
    });
}

#[test]
fn invalid_and_missing_tokens_get_different_errors() {
    on_a_node(async |worker, _| {
        let (status, told) = ask(worker, "dead", "GET", "secret/data/a", "").await;
        let text = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";
        assert_eq!((status, told), (403, json!({ "errors": [text] })));
        let (status, told) = ask(worker, "", "GET", "secret/data/a", "").await;
        assert_eq!((status, told), (403, json!({ "errors": ["permission denied"] })));
    });
}

#[test]
fn retryable_errors_set_retry_after() {
    on_a_node(async |worker, _| {
        let request = request(worker, "root", "GET", "secret/data/a", "");
        for (refusal, seconds) in [
            (Refusal::mount_closed(), Some(1)),
            (Refusal::AuditUnavailable, Some(1)),
            (Refusal::TooMany(7), Some(7)),
            (Refusal::Sealed, None),
            (Refusal::Denied, None),
        ] {
            let response = error_response::render(&request, &refusal).into_response(Id::ZERO, false);
            let told = response.headers().get("retry-after").map(|value| value.to_str().unwrap().parse().unwrap());
            assert_eq!(told, seconds, "{refusal:?}");
        }
    });
}

#[test]
fn rejects_token_outside_its_bound_cidrs() {
    on_a_node(async |worker, _| {
        for (text, bound, uses, policy) in
            [("here", "127.0.0.0/8", 0, "root"), ("elsewhere", "10.0.0.0/8", 5, "default")]
        {
            let facts = RefCell::new(Facts::of_server(&worker.app.barrier));
            let put = |draft: &mut Draft<'_>| {
                let token = Token {
                    uses,
                    bound_cidrs: vec![bound.into()],
                    ..Token::new(TokenKind::Service, "auth/x/login", vec![policy.into()], draft.now(), draft.entropy())
                };
                token::put(draft, &token::key_of(draft.keyring(), text), &token, b"")
            };
            worker.write(&facts, put).await.unwrap();
        }
        for path in ["create", "create-orphan"] {
            let child = json!({ "id": path, "policies": ["default"] }).to_string();
            assert_eq!(ask(worker, "here", "POST", &format!("auth/token/{path}"), &child).await.0, 200);
            let (status, told) = ask(worker, path, "GET", "auth/token/lookup-self", "").await;
            assert_eq!((status, &told["data"]["bound_cidrs"]), (200, &json!(["127.0.0.0/8"])), "{path}");
        }
        let name = worker.session("elsewhere").unwrap().unwrap().name.hex.clone();
        for (verb, path) in [("GET", "auth/token/lookup-self"), ("PUT", "sys/seal"), ("PUT", "cubbyhole/a")] {
            assert_eq!(ask(worker, "elsewhere", verb, path, "{}").await.0, 403, "{path}");
            let last = records(worker).pop().unwrap();
            let said = (&last["outcome"], &last["code"], &last["subject"]["id"]);
            assert_eq!(said, (&json!("deny"), &json!("INVALID_TOKEN"), &json!(name)), "{path}: {last}");
        }
        let token = worker.session("elsewhere").unwrap().unwrap().token.clone();
        assert_eq!(token.uses, 5, "a denied request consumes no token use");
    });
}
