mod audit;
mod decisions;
mod disclosure;
mod scans;

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_model::ManualClock;
use serde_json::{Value, json};

use crate::testing::{execute_request, on_a_node, records, request_with, send_request};

const READ: &str = r#"{"environment":"prod","path":"app/db"}"#;

async fn with_a_secret(worker: &Rc<Worker>) {
    let written =
        send_request(worker, "root", "POST", "secret/data/prod/app/db", r#"{"data":{"password":"s3cr3t"}}"#).await;
    assert_eq!(written.0, 200);
}

async fn create_grant(worker: &Rc<Worker>, token: &str, more: Value) -> (u16, Value) {
    let mut body = json!({ "uri": "keyward+kv2://secret/prod/app/db", "purpose": "demo" });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    send_request(worker, token, "POST", "grants", &body.to_string()).await
}

async fn granted(worker: &Rc<Worker>, more: Value) -> String {
    let (status, grant) = create_grant(worker, "root", more).await;
    assert_eq!(status, 201, "{grant}");
    grant["handle"].as_str().unwrap().to_owned()
}

async fn read(worker: &Rc<Worker>, token: &str, handle: &str, body: &str) -> (u16, Value) {
    let fields = [("x-vault-token", token), ("keyward-grant", handle)];
    execute_request(worker, request_with(worker, &fields, "POST", "secrets/read", body)).await
}

fn code(response: &(u16, Value)) -> &str {
    response.1["code"].as_str().unwrap_or_default()
}

/// Creates a token with a policy that permits reads below `secret/data/prod/`.
async fn reader(worker: &Rc<Worker>, name: &str) -> String {
    let policy = json!({ "policy": "path \"secret/data/prod/*\" { capabilities = [\"read\"] }" }).to_string();
    assert_eq!(send_request(worker, "root", "POST", &format!("sys/policies/acl/{name}"), &policy).await.0, 204);
    let made =
        send_request(worker, "root", "POST", "auth/token/create", &json!({ "policies": [name] }).to_string()).await;
    made.1["auth"]["client_token"].as_str().unwrap().to_owned()
}

/// A token whose only policy, `app`, has this text.
async fn token_with(worker: &Rc<Worker>, policy: &str) -> String {
    let written =
        send_request(worker, "root", "POST", "sys/policies/acl/app", &json!({ "policy": policy }).to_string()).await;
    assert_eq!(written.0, 204, "{}", written.1);
    let body = r#"{"policies":["app"],"no_default_policy":true}"#;
    let made = send_request(worker, "root", "POST", "auth/token/create", body).await;
    made.1["auth"]["client_token"].as_str().unwrap().to_owned()
}

/// Activates `text` as the only rule document.
async fn activate(worker: &Rc<Worker>, text: &str) {
    let changes = json!({ "changes": [{ "name": "test", "text": text }] }).to_string();
    let (status, draft) = send_request(worker, "root", "POST", "policies/drafts", &changes).await;
    assert_eq!(status, 201, "{draft}");
    let path = format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap());
    let (status, body) = send_request(worker, "root", "POST", &path, r#"{"force":true}"#).await;
    assert_eq!(status, 200, "{body}");
}

/// A JSON rule about reads below `secret/prod/` by tokens with the policy `app`.
fn rule(effect: &str, more: &Value) -> Value {
    let mut rule = json!({ "id": effect, "effect": effect, "principal": "policy:app", "actions": ["secrets:read"],
        "resources": ["secret/prod/*"] });
    rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    rule
}

fn renewable() -> Value {
    rule("allow", &json!({ "grant": { "renewable": true } }))
}

async fn issue(worker: &Rc<Worker>, token: &str, more: Value) -> Value {
    let (status, grant) = create_grant(worker, token, more).await;
    assert_eq!(status, 201, "{grant}");
    grant
}

fn path_of(grant: &Value) -> String {
    format!("grants/{}", grant["grant_id"].as_str().unwrap())
}

async fn renew(worker: &Rc<Worker>, token: &str, grant: &Value) -> (u16, Value) {
    send_request(worker, token, "POST", &format!("{}/renew", path_of(grant)), "{}").await
}

#[test]
fn grant_is_limited_to_max_uses() {
    on_a_node(async |worker, _| {
        with_a_secret(worker).await;
        let handle = granted(worker, json!({ "max_uses": 2 })).await;
        for left in [1, 0] {
            let (status, body) = read(worker, "root", &handle, READ).await;
            assert_eq!((status, &body["data"]["password"]), (200, &json!("s3cr3t")), "{body}");
            assert_eq!(body["grant"]["uses_remaining"], json!(left));
        }
        let third = read(worker, "root", &handle, READ).await;
        assert_eq!((third.0, code(&third)), (403, "GRANT_EXHAUSTED"));
        assert!(third.1.get("data").is_none());

        let used: Vec<_> = records(worker).into_iter().filter(|record| record["event"] == "GRANT_USED").collect();
        assert_eq!(used.len(), 2);
        assert_eq!((&used[1]["grant"]["uses"], &used[1]["kv_version"]), (&json!(2), &json!(1)), "{}", used[1]);
        assert!(used[1]["pointer_ref"].as_str().unwrap().starts_with("pr1."));
        assert_eq!(used[1]["purpose_of_use"], "demo");
    });
}

#[test]
fn a_grant_covers_exactly_what_it_names() {
    on_a_node(async |worker, _| {
        with_a_secret(worker).await;
        let other = reader(worker, "other").await;
        let handle = granted(worker, json!({ "max_uses": 1 })).await;
        for (token, handle, body, status, refused) in [
            (
                "root",
                handle.as_str(),
                r#"{"environment":"prod","path":"app/db","key":"password"}"#,
                403,
                "GRANT_MISMATCH",
            ),
            ("root", &handle, r#"{"environment":"prod","path":"app/db","version":1}"#, 403, "GRANT_MISMATCH"),
            ("root", &handle, r#"{"environment":"prod","path":"app/x"}"#, 403, "GRANT_MISMATCH"),
            (&other, &handle, READ, 403, "GRANT_SUBJECT_MISMATCH"),
            ("root", "kgr1_x", READ, 401, "GRANT_NOT_FOUND"),
            ("root", &handle.replace("kgr1_", "kgr1_A"), READ, 401, "GRANT_NOT_FOUND"),
        ] {
            let refusal = read(worker, token, handle, body).await;
            assert_eq!((refusal.0, code(&refusal)), (status, refused), "{body}");
        }
        // None of these consumed a use; nor does reading a missing secret.
        assert_eq!(read(worker, "root", &handle, READ).await.0, 200);
        let fields = [("x-vault-token", "root"), ("keyward-grant", handle.as_str())];
        let plain = execute_request(worker, request_with(worker, &fields, "GET", "secret/data/prod/app/db", "")).await;
        assert_eq!(plain.0, 400, "no plain read with a grant");
    });
}

#[test]
fn grant_ends_on_expiry_or_policy_change() {
    on_a_node(async |worker, clock: &ManualClock| {
        with_a_secret(worker).await;
        let token = reader(worker, "app").await;
        let (_, grant) = create_grant(worker, &token, json!({ "max_uses": null, "ttl_seconds": 60 })).await;
        let handle = grant["handle"].as_str().unwrap().to_owned();
        assert_eq!((&grant["max_uses"], &grant["ttl_seconds"]), (&Value::Null, &json!(60)));
        for _ in 0..3 {
            assert_eq!(read(worker, &token, &handle, READ).await.0, 200);
        }
        // The policy changes after issue: the next use is authorized again, and the grant is revoked permanently.
        let rule = |capability: &str| json!({ "policy": format!("path \"secret/data/prod/*\" {{ capabilities = [\"{capability}\"] }}") });
        send_request(worker, "root", "POST", "sys/policies/acl/app", &rule("list").to_string()).await;
        let refused = read(worker, &token, &handle, READ).await;
        assert_eq!((refused.0, code(&refused)), (403, "ACCESS_DENIED"));
        send_request(worker, "root", "POST", "sys/policies/acl/app", &rule("read").to_string()).await;
        let refused = read(worker, &token, &handle, READ).await;
        assert_eq!((refused.0, code(&refused)), (401, "GRANT_REVOKED"));

        let late = create_grant(worker, &token, json!({ "max_uses": 5, "ttl_seconds": 60 })).await.1;
        clock.advance(60);
        let refused = read(worker, &token, late["handle"].as_str().unwrap(), READ).await;
        assert_eq!((refused.0, code(&refused)), (401, "GRANT_EXPIRED"));
    });
}

#[test]
fn grant_requires_read_permission() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        let create_grant =
            async |uri: &str| send_request(worker, &token, "POST", "grants", &json!({ "uri": uri }).to_string()).await;
        // Whether or not the secret exists.
        assert_eq!(create_grant("keyward+kv2://secret/prod/none").await.0, 201);
        let refused = create_grant("keyward+kv2://secret/dev/none").await;
        assert_eq!((refused.0, code(&refused)), (403, "ACCESS_DENIED"));
        for (uri, problem) in [
            ("secret/prod/app", "MALFORMED_URI"),
            ("keyward+kv2://secret//prod", "ILLEGAL_SEGMENT"),
            ("Keyward+kv2://secret/prod", "SCHEME_NOT_LOWERCASE"),
            ("keyward+kv2://sys/policies", "RESERVED_MOUNT"),
        ] {
            assert_eq!(code(&create_grant(uri).await), problem, "{uri}");
        }
    });
}

#[test]
fn grants_are_listed_and_revoked_by_their_holder() {
    on_a_node(async |worker, _| {
        with_a_secret(worker).await;
        let token = reader(worker, "app").await;
        let (mine, theirs) =
            (create_grant(worker, &token, json!({})).await.1, create_grant(worker, "root", json!({})).await.1);
        let listed = send_request(worker, &token, "GET", "grants", "").await.1;
        assert_eq!(listed["grants"].as_array().unwrap().len(), 1);
        assert_eq!(listed["grants"][0]["grant_id"], mine["grant_id"]);
        let path = |grant: &Value| format!("grants/{}", grant["grant_id"].as_str().unwrap());
        assert_eq!(code(&send_request(worker, &token, "GET", &path(&theirs), "").await), "GRANT_NOT_FOUND");
        assert_eq!(send_request(worker, "root", "GET", &path(&mine), "").await.0, 200, "root administers grants");
        let all = send_request(worker, &token, "POST", "grants/revoke", r#"{"selector":{"tenant_all":true}}"#).await;
        assert_eq!(code(&all), "ACCESS_DENIED");
        for _ in 0..2 {
            assert_eq!(send_request(worker, &token, "DELETE", &path(&mine), "").await.0, 204);
        }
        assert_eq!(code(&read(worker, &token, mine["handle"].as_str().unwrap(), READ).await), "GRANT_REVOKED");
        let all = send_request(worker, "root", "POST", "grants/revoke", r#"{"selector":{"tenant_all":true}}"#).await;
        assert_eq!(all.1, json!({ "revoked": 1 }));
        assert_eq!(code(&read(worker, "root", theirs["handle"].as_str().unwrap(), READ).await), "GRANT_REVOKED");
    });
}

#[test]
fn rejects_replayed_jti() {
    on_a_node(async |worker, _| {
        assert_eq!(create_grant(worker, "root", json!({ "jti": "a" })).await.0, 201);
        assert_eq!(code(&create_grant(worker, "root", json!({ "jti": "a" })).await), "JTI_REPLAYED");
        assert_eq!(create_grant(worker, "root", json!({ "jti": "b" })).await.0, 201);
    });
}

#[test]
fn batch_skips_denied_items_unless_required() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        let item =
            |path: &str, required| json!({ "uri": format!("keyward+kv2://secret/{path}"), "required": required });
        let batch = async |items: Vec<Value>| {
            send_request(
                worker,
                &token,
                "POST",
                "grants/batch",
                &json!({ "items": items, "purpose": "start" }).to_string(),
            )
            .await
        };
        let (status, made) = batch(vec![item("dev/a", false), item("prod/a", true), item("prod/b", true)]).await;
        assert_eq!((status, made["grants"].as_array().unwrap().len()), (201, 2), "{made}");
        assert_eq!(
            (&made["grants"][0]["index"], &made["denied"]),
            (&json!(1), &json!([{ "index": 0, "code": "ACCESS_DENIED" }]))
        );
        let (status, refused) = batch(vec![item("dev/a", true), item("prod/a", true)]).await;
        assert_eq!(status, 403);
        assert_eq!(refused["errors"], json!([{ "index": 0, "code": "ACCESS_DENIED", "status": 403 }]));
    });
}

#[test]
fn less_privileged_token_cannot_use_its_entitys_grant() {
    on_a_node(async |worker, _| {
        with_a_secret(worker).await;
        reader(worker, "app").await;
        send_request(worker, "root", "POST", "sys/auth/userpass", r#"{"type":"userpass"}"#).await;
        send_request(
            worker,
            "root",
            "POST",
            "auth/userpass/users/ann",
            r#"{"password":"pw-of-ann","token_policies":["app"]}"#,
        )
        .await;
        let login = send_request(worker, "", "POST", "auth/userpass/login/ann", r#"{"password":"pw-of-ann"}"#).await.1;
        let parent = login["auth"]["client_token"].as_str().unwrap();
        let child = send_request(worker, parent, "POST", "auth/token/create", r#"{"policies":["default"]}"#).await.1;
        let child = child["auth"]["client_token"].as_str().map_or_else(String::new, str::to_owned);
        for uses in [json!(null), json!(9)] {
            let handle = create_grant(worker, parent, json!({ "max_uses": uses })).await.1["handle"]
                .as_str()
                .unwrap()
                .to_owned();
            assert_eq!(read(worker, parent, &handle, READ).await.0, 200);
            let refused = read(worker, &child, &handle, READ).await;
            assert!(matches!(refused.0, 401 | 403) && refused.1.get("data").is_none(), "{refused:?}");
            assert_eq!(
                read(worker, parent, &handle, READ).await.0,
                200,
                "the grant still works for the token that created it"
            );
        }
    });
}
