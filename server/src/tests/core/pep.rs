use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::cache::TokenCache;
use keyward_core::identity::token::{Token, TokenKind};
use keyward_core::pipeline::pep::lifecycle::{AttemptOutcome, Cancellation, attempt, is_retryable, is_untouched};
use keyward_core::pipeline::pep::*;
use keyward_core::pipeline::route::Route;
use keyward_core::request::error_response;
use keyward_model::{Id, Table};
use keyward_state::Draft;
use serde_json::json;

use crate::testing::{on_a_node, records, request, send_request};

/// Polls a future once and returns whether it completed.
async fn poll_once(future: &mut Pin<Box<impl Future>>) -> bool {
    poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_ready())).await
}

#[test]
fn write_completes_after_client_disconnects() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/m", r#"{"type":"kv"}"#).await.0, 204);
        for number in 0..300 {
            assert_eq!(send_request(worker, "root", "PUT", &format!("m/f/{number}"), r#"{"k":"v"}"#).await.0, 204);
        }
        let before = worker.app.barrier.generations().applied();
        let mut future =
            Box::pin(async { enforce(worker, &Rc::new(request(worker, "root", "DELETE", "sys/mounts/m", ""))).await });
        assert!(!poll_once(&mut future).await);
        drop(future);
        worker.tasks.wait_idle().await;
        assert!(worker.app.barrier.generations().applied() > before + 2, "in several commands");
        assert_eq!(worker.reader().count(Table::Entries).unwrap(), 0);
        assert!(worker.tables().unwrap().mounts.get("m/").is_none());
    });
}

#[test]
fn read_that_consumes_token_use_completes_after_disconnect() {
    on_a_node(async |worker, _| {
        let once = json!({ "id": "once", "num_uses": 1, "policies": ["default"] }).to_string();
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &once).await.0, 200);
        let mut future = Box::pin(async {
            enforce(worker, &Rc::new(request(worker, "once", "GET", "auth/token/lookup-self", ""))).await
        });
        assert!(!poll_once(&mut future).await);
        drop(future);
        worker.tasks.wait_idle().await;
        assert_eq!(worker.reader().count(Table::Tokens).unwrap(), 1, "only the root token is left");
    });
}

#[test]
fn seal_is_audited_before_it_takes_effect() {
    on_a_node(async |worker, _| {
        let request = request(worker, "root", "PUT", "sys/seal", "");
        let mut future = Box::pin(attempt(worker, &request, Route::find(worker, &request), Cancellation::Never));
        assert!(!poll_once(&mut future).await);
        assert!(!worker.app.barrier.is_sealed(), "its record is not durable yet");
        assert!(matches!(future.await, AttemptOutcome::Responded(response) if response.status == 204));
        assert!(worker.app.barrier.is_sealed());
    });
}

#[test]
fn route_from_before_an_unseal_does_not_say_that_a_mount_is_missing() {
    on_a_node(async |worker, _| {
        let request = request(worker, "root", "GET", "late/key", "");
        let mut route = Route::find(worker, &request);
        route.mounts_generation = None;
        let outcome = attempt(worker, &request, route, Cancellation::Never).await;
        assert!(matches!(outcome, AttemptOutcome::Responded(response) if response.status == 503));
    });
}

#[test]
fn cubbyhole_write_racing_revocation_leaves_no_rows() {
    on_a_node(async |worker, _| {
        let created =
            send_request(worker, "root", "POST", "auth/token/create-orphan", r#"{"id":"t","policies":["default"]}"#)
                .await;
        assert_eq!(created.0, 200, "{}", created.1);
        assert_eq!(send_request(worker, "t", "PUT", "cubbyhole/a", r#"{"k":"v"}"#).await.0, 204);
        let stale = worker.session("t").unwrap().unwrap();
        assert_eq!(send_request(worker, "t", "PUT", "auth/token/revoke-self", "{}").await.0, 204);
        assert_eq!(worker.reader().count(Table::Entries).unwrap(), 0);
        // Simulate another thread that looked up the token just before the revocation.
        let (_, generation) = worker.app.state::<TokenCache>().sessions.get(&stale.key);
        worker.app.state::<TokenCache>().sessions.put(stale.key, stale, generation);
        assert_eq!(send_request(worker, "t", "PUT", "cubbyhole/b", r#"{"k":"v"}"#).await.0, 403);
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
                ["sys/policy", "sys/policies/acl"].map(|api_path| format!("path \"{api_path}/{name}\" {{ {verbs} }}"))
            });
            let policy = json!({ "policy": rules.collect::<Vec<_>>().join("\n") }).to_string();
            assert_eq!(send_request(worker, "root", "PUT", &format!("sys/policy/{holder}"), &policy).await.0, 204);
            let token = json!({ "id": holder, "policies": [holder] }).to_string();
            assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &token).await.0, 200);
        }
        let policy = json!({ "policy": "path \"x\" { capabilities = [\"read\"] }" }).to_string();
        for api_path in ["sys/policy/Foo", "sys/policies/acl/Foo"] {
            for (holder, status) in [("capitals", 403), ("both", 200)] {
                assert_eq!(
                    send_request(worker, holder, "PUT", api_path, &policy).await.0,
                    status,
                    "{holder} {api_path}"
                );
                assert_eq!(send_request(worker, holder, "GET", api_path, "").await.0, status, "{holder} {api_path}");
            }
            assert_eq!(send_request(worker, "capitals", "DELETE", api_path, "").await.0, 403, "{api_path}");
            assert_eq!(send_request(worker, "both", "DELETE", api_path, "").await.0, 204, "{api_path}");
        }
    });
}

#[test]
fn trailing_slash_addresses_the_same_item_under_the_same_rule() {
    on_a_node(async |worker, _| {
        let policy = json!({ "policy": r#"path "sys/*" { capabilities = ["read", "delete", "sudo"] }
            path "sys/+/kept" { capabilities = ["deny"] }
            path "sys/policies/+/kept" { capabilities = ["deny"] }"# });
        assert_eq!(send_request(worker, "root", "PUT", "sys/policy/admin", &policy.to_string()).await.0, 204);
        let token = r#"{"id":"t","policies":["admin"]}"#;
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", token).await.0, 200);
        for (folder, body, absent) in [
            ("sys/mounts", json!({ "type": "kv" }), 400),
            ("sys/auth", json!({ "type": "approle" }), 400),
            ("sys/policies/acl", policy.clone(), 404),
            ("sys/policies/password", json!({ "policy": "length = 9\nrule \"charset\" { charset = \"ab\" }" }), 404),
        ] {
            for (name, statuses) in [("b", [200, 204, absent]), ("a/b", [200, 204, absent]), ("kept", [403; 3])] {
                let path = format!("{folder}/{name}");
                assert_eq!(send_request(worker, "root", "POST", &path, &body.to_string()).await.0, 204, "{path}");
                for (method, status) in ["GET", "DELETE", "GET"].into_iter().zip(statuses) {
                    let response = send_request(worker, "t", method, &format!("{path}/"), "").await;
                    assert_eq!(response.0, status, "{method} {path}/: {}", response.1);
                }
            }
            assert_eq!(send_request(worker, "t", "DELETE", &format!("{folder}/kept/%2F"), "").await.0, 404);
            assert_eq!(send_request(worker, "root", "GET", &format!("{folder}/kept"), "").await.0, 200);
        }
    });
}

#[test]
fn request_is_not_retried_after_token_use_or_without_token() {
    on_a_node(async |worker, _| {
        let mut req = request(worker, "root", "PUT", "secret/data/s", "{}");
        let audit = RefCell::new(AuditContext::new(req.id, req.received, None, "vault"));
        assert!(is_untouched(&audit) && !is_retryable(&req, &audit));
        req.idempotency_key = Some(keyward_core::request::idempotency_key::IdempotencyKey::read(b"x").unwrap());
        assert!(!is_retryable(&req, &audit), "without a token no response is stored under the key");
        audit.borrow_mut().token = Some(Arc::clone(&worker.session("root").unwrap().unwrap().audit_id));
        assert!(is_retryable(&req, &audit));
        audit.borrow_mut().progress.token_use_consumed = true;
        assert!(!is_untouched(&audit) && !is_retryable(&req, &audit));
    });
}

#[test]
fn cubbyhole_overwrite_needs_more_than_create() {
    on_a_node(async |worker, _| {
        for (capability, first, again) in [("create", 204, 403), ("update", 403, 403)] {
            let policy = format!("path \"cubbyhole/*\" {{ capabilities = [\"{capability}\"] }}");
            let policy = json!({ "policy": policy }).to_string();
            assert_eq!(send_request(worker, "root", "PUT", "sys/policies/acl/own", &policy).await.0, 204);
            let token = json!({ "id": capability, "policies": ["own"], "no_default_policy": true }).to_string();
            assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &token).await.0, 200);
            for expected in [first, again] {
                let (status, body) = send_request(worker, capability, "PUT", "cubbyhole/a", r#"{"x":1}"#).await;
                assert_eq!(status, expected, "{capability}: {body}");
            }
        }
    });
}

#[test]
fn invalid_and_missing_tokens_get_different_errors() {
    on_a_node(async |worker, _| {
        let (status, actual) = send_request(worker, "dead", "GET", "secret/data/a", "").await;
        let text = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";
        assert_eq!((status, actual), (403, json!({ "errors": [text] })));
        let (status, actual) = send_request(worker, "", "GET", "secret/data/a", "").await;
        assert_eq!((status, actual), (403, json!({ "errors": ["permission denied"] })));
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
            let actual = response.headers().get("retry-after").map(|value| value.to_str().unwrap().parse().unwrap());
            assert_eq!(actual, seconds, "{refusal:?}");
        }
    });
}

#[test]
fn rejects_token_outside_its_bound_cidrs() {
    on_a_node(async |worker, _| {
        for (text, bound, uses, policy) in
            [("here", "127.0.0.0/8", 0, "root"), ("elsewhere", "10.0.0.0/8", 5, "default")]
        {
            let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
            let put = |draft: &mut Draft<'_>| {
                let token = Token {
                    uses,
                    bound_cidrs: vec![bound.into()],
                    ..Token::new(TokenKind::Service, "auth/x/login", vec![policy.into()], draft.now(), draft.entropy())
                };
                token::put(draft, &token::key_of(draft.keyring(), text), &token, b"")
            };
            worker.write(&audit, put).await.unwrap();
        }
        for path in ["create", "create-orphan"] {
            let child = json!({ "id": path, "policies": ["default"] }).to_string();
            assert_eq!(send_request(worker, "here", "POST", &format!("auth/token/{path}"), &child).await.0, 200);
            let (status, actual) = send_request(worker, path, "GET", "auth/token/lookup-self", "").await;
            assert_eq!((status, &actual["data"]["bound_cidrs"]), (200, &json!(["127.0.0.0/8"])), "{path}");
        }
        let name = worker.session("elsewhere").unwrap().unwrap().audit_id.hex.clone();
        for (verb, path) in [("GET", "auth/token/lookup-self"), ("PUT", "sys/seal"), ("PUT", "cubbyhole/a")] {
            assert_eq!(send_request(worker, "elsewhere", verb, path, "{}").await.0, 403, "{path}");
            let last = records(worker).pop().unwrap();
            let recorded = (&last["outcome"], &last["code"], &last["subject"]["id"]);
            assert_eq!(recorded, (&json!("deny"), &json!("INVALID_TOKEN"), &json!(name)), "{path}: {last}");
        }
        let token = worker.session("elsewhere").unwrap().unwrap().token.clone();
        assert_eq!(token.uses, 5, "a denied request consumes no token use");
    });
}

#[test]
fn rule_with_capitals_grants_unless_the_role_is_restricted_in_lower_case() {
    on_a_node(async |worker, _| {
        send_request(worker, "root", "POST", "sys/auth/approle", r#"{"type":"approle"}"#).await;
        send_request(worker, "root", "POST", "auth/approle/role/MyApp", "{}").await;
        send_request(worker, "root", "POST", "auth/token/create", r#"{"id":"app","policies":["p"]}"#).await;
        for (granted, (other, capability), status) in [
            ("MyApp/role-id", ("*", "list"), 200),
            ("My*", ("other", "deny"), 200),
            ("MyApp/*", ("my*", "deny"), 403),
            ("MyApp/*", ("myapp/*", "list"), 403),
            ("*", ("my*", "list"), 403),
        ] {
            let rule = |path, capability| {
                format!("path \"auth/approle/role/{path}\" {{ capabilities = [\"{capability}\"] }}\n")
            };
            let policy = serde_json::json!({ "policy": rule(granted, "read") + &rule(other, capability) });
            send_request(worker, "root", "PUT", "sys/policies/acl/p", &policy.to_string()).await;
            assert_eq!(
                send_request(worker, "app", "GET", "auth/approle/role/MyApp/role-id", "").await.0,
                status,
                "{policy}"
            );
        }
    });
}
