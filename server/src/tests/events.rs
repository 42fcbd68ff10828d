mod endings;
mod limited;
mod purges;
mod rights;

use std::rc::Rc;

use http_body_util::BodyExt as _;
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_wire::response::Body;
use serde_json::{Value, json};

use crate::testing::{on_a_node, on_a_node_with, request, request_with, send_request};

/// The policy of most watchers.
const READER: &str = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
const NOTHING: [&str; 0] = [];

/// A client reading an event stream.
struct Client(Body);

impl Client {
    async fn open(worker: &Rc<Worker>, token: &str, query: &str, last: &str) -> Self {
        let fields = [("x-vault-token", token), ("last-event-id", last)];
        let asked = request_with(worker, &fields, "GET", &format!("events{query}"), "");
        let response = pep::enforce(worker, &Rc::new(asked)).await.unwrap();
        assert_eq!(response.status, 200);
        let mut client = Self(response.into_response(Id::ZERO, false).into_body());
        if last.is_empty() {
            client.chunk().await; // the initial position
        }
        client
    }

    async fn chunk(&mut self) -> Option<String> {
        let frame = self.0.frame().await?.unwrap();
        Some(String::from_utf8(frame.into_data().unwrap().to_vec()).unwrap())
    }

    /// The next events, with their ids.
    async fn events(&mut self) -> Vec<(String, Value)> {
        parse(&self.chunk().await.unwrap_or_default())
    }

    /// The next event's type, URI or policy version, and secret version.
    async fn next(&mut self) -> (String, String, u64) {
        let events = self.events().await;
        assert_eq!(events.len(), 1, "{events:?}");
        let event = &events[0].1;
        let name = event["uri"].as_str().or_else(|| event["policy_version"].as_str()).unwrap_or("-");
        (event["type"].as_str().unwrap().into(), name.into(), event["version"].as_u64().unwrap_or_default())
    }

    /// The summaries of all events so far. It writes a secret below `app/` and reads up to its event.
    async fn so_far(&mut self, worker: &Rc<Worker>) -> Vec<String> {
        let name = format!("app/last-{}", worker.app.events.now());
        root(worker, "POST", &format!("secret/data/{name}"), json!({ "data": {} })).await;
        let mut seen = Vec::new();
        loop {
            let text = self.chunk().await.unwrap();
            seen.extend(parse(&text).iter().map(|(_, event)| summary(event)));
            if text.contains(&name) {
                seen.retain(|event| !event.contains(&name));
                return seen;
            }
        }
    }

    /// The summaries of the events up to the end of the stream.
    async fn rest(&mut self) -> Vec<String> {
        let mut seen = Vec::new();
        while let Some(text) = self.chunk().await {
            seen.extend(parse(&text).iter().map(|(_, event)| summary(event)));
        }
        seen
    }
}

fn parse(text: &str) -> Vec<(String, Value)> {
    let event = |event: &str| {
        let id = event.lines().find_map(|line| line.strip_prefix("id: "))?;
        let data = event.lines().find_map(|line| line.strip_prefix("data: "))?;
        Some((id.to_owned(), serde_json::from_str(data).unwrap()))
    };
    text.split("\n\n").filter_map(event).collect()
}

/// The type of an event, and its path and version if it has them.
fn summary(event: &Value) -> String {
    let path = event["uri"].as_str().map(|uri| uri.trim_start_matches("keyward+kv2://secret/").to_owned());
    let parts = [event["type"].as_str().map(str::to_owned), path, event["version"].as_u64().map(|it| it.to_string())];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Sends a request that must succeed.
async fn root(worker: &Rc<Worker>, method: &str, path: &str, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, response) = send_request(worker, "root", method, path, &body).await;
    assert!(status < 300, "{method} {path}: {status} {response}");
    response
}

/// Logs in with an AppRole that has the policy `app`, and returns the token and its entity. The role `batch` issues
/// batch tokens.
async fn login(worker: &Rc<Worker>, role: &str) -> (String, String) {
    if worker.tables().unwrap().mounts.get("auth/approle/").is_none() {
        root(worker, "POST", "sys/auth/approle", json!({ "type": "approle" })).await;
        root(worker, "PUT", "sys/policies/acl/app", json!({ "policy": READER })).await;
    }
    let (path, kind) = (format!("auth/approle/role/{role}"), if role == "batch" { "batch" } else { "service" });
    root(worker, "POST", &path, json!({ "token_policies": ["app"], "token_type": kind })).await;
    let role_id = root(worker, "GET", &format!("{path}/role-id"), Value::Null).await["data"]["role_id"].take();
    let secret_id = root(worker, "POST", &format!("{path}/secret-id"), json!({})).await["data"]["secret_id"].take();
    let body = json!({ "role_id": role_id, "secret_id": secret_id });
    let auth = root(worker, "POST", "auth/approle/login", body).await["auth"].take();
    (auth["client_token"].as_str().unwrap().to_owned(), auth["entity_id"].as_str().unwrap().to_owned())
}

/// Creates the secret `app/db` with one version, and returns its path in the native API.
async fn native_secret(worker: &Rc<Worker>) -> String {
    root(worker, "POST", "secret/data/app/db", json!({ "data": {} })).await;
    format!("secrets/{}", root(worker, "GET", "secrets/app/db", Value::Null).await["secretId"].as_str().unwrap())
}

async fn token(worker: &Rc<Worker>, name: &str, policy: &str) -> String {
    let body = json!({ "policy": policy }).to_string();
    assert_eq!(send_request(worker, "root", "PUT", &format!("sys/policies/acl/{name}"), &body).await.0, 204);
    let made =
        send_request(worker, "root", "POST", "auth/token/create", &json!({ "policies": [name] }).to_string()).await.1;
    made["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn every_change_is_reported_with_its_uri() {
    on_a_node(async |worker, _| {
        let mut client = Client::open(worker, "root", "", "").await;
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/old", r#"{"type":"kv"}"#).await.0, 204);
        let app = "keyward+kv2://secret/my%20app";
        for (method, path, body, kind, name, version) in [
            ("POST", "secret/data/my%20app", r#"{"data":{"a":"1"}}"#, "version_created", app, 1),
            ("POST", "secret/data/my%20app", r#"{"data":{"a":"2"}}"#, "version_created", app, 2),
            (
                "POST",
                "secret/aliases/my%20app",
                r#"{"alias":"stable","version":1,"expected_previous_version":null}"#,
                "alias_moved",
                app,
                1,
            ),
            ("DELETE", "secret/data/my%20app", "", "secret_deleted", app, 2),
            ("POST", "secret/undelete/my%20app", r#"{"versions":[2]}"#, "secret_undeleted", app, 2),
            ("POST", "secret/destroy/my%20app", r#"{"versions":[1]}"#, "version_destroyed", app, 1),
            ("DELETE", "secret/metadata/my%20app", "", "secret_destroyed", app, 0),
            ("POST", "old/a/b", r#"{"k":"v"}"#, "version_created", "keyward+kv2://old/a/b", 0),
            ("DELETE", "old/a/b", "", "secret_deleted", "keyward+kv2://old/a/b", 0),
        ] {
            let (status, response) = send_request(worker, "root", method, path, body).await;
            assert!(status < 300, "{method} {path}: {response}");
            assert_eq!(client.next().await, (kind.into(), name.into(), version), "{method} {path}");
        }
        // Cubbyhole writes produce no events.
        send_request(worker, "root", "POST", "cubbyhole/mine", r#"{"k":"v"}"#).await;
        send_request(worker, "root", "POST", "secret/data/b", r#"{"data":{}}"#).await;
        assert_eq!(client.next().await.1, "keyward+kv2://secret/b");
    });
}

#[test]
fn events_are_filtered_by_token_permissions() {
    on_a_node(async |worker, _| {
        let reads = token(worker, "reads", r#"path "secret/data/app/*" { capabilities = ["read"] }"#).await;
        let mut own = Client::open(worker, &reads, "", "").await;
        let mut folder =
            Client::open(worker, "root", "?prefix=keyward%2Bkv2://secret/app/&types=version_created", "").await;
        for path in ["secret/data/other", "secret/data/app/db"] {
            send_request(worker, "root", "POST", path, r#"{"data":{}}"#).await;
        }
        let expected = ("version_created".to_owned(), "keyward+kv2://secret/app/db".to_owned(), 1);
        assert_eq!((own.next().await, folder.next().await), (expected.clone(), expected));

        // With `read` on `events`, a token also gets events for other secrets, without their URIs.
        let all = token(worker, "all", r#"path "events" { capabilities = ["read"] }"#).await;
        let mut all = Client::open(worker, &all, "", "").await;
        send_request(worker, "root", "DELETE", "secret/data/other", "").await;
        let events = all.events().await;
        assert!(events[0].1["uri"].is_null() && events[0].1["resource_ref"].as_str().unwrap().starts_with("rr1."));

        let denied = token(worker, "denied", r#"path "events" { capabilities = ["deny"] }"#).await;
        assert_eq!(send_request(worker, &denied, "GET", "events", "").await.0, 403);
        send_request(worker, "root", "POST", "auth/token/revoke", &json!({ "token": reads }).to_string()).await;
        assert_eq!(own.rest().await, ["token_revoked"]);
        worker.app.seal();
        assert_eq!(all.chunk().await, None, "the node is sealed");
    });
}

#[test]
fn client_resumes_from_last_event_id() {
    on_a_node(async |worker, _| {
        let mut client = Client::open(worker, "root", "", "").await;
        let write = async || send_request(worker, "root", "POST", "secret/data/a", r#"{"data":{}}"#).await;
        write().await;
        let first = client.events().await.remove(0).0;
        drop(client);
        write().await;
        let mut client = Client::open(worker, "root", "", &first).await;
        assert_eq!(client.next().await.2, 2);
        for last in ["999999", "rubbish"] {
            let mut client = Client::open(worker, "root", "", last).await;
            let kinds: Vec<_> = client.events().await.iter().map(|(_, event)| summary(event)).collect();
            assert_eq!(kinds, ["rights_changed", "resync"], "{last}");
            write().await;
            assert_eq!(client.next().await.0, "version_created");
        }
    });
}

#[test]
fn rejects_invalid_watch_requests() {
    on_a_node(async |worker, _| {
        for (query, code) in
            [("?types=birthday", "INVALID_FIELD"), ("?prefix=secret/", "MALFORMED_URI"), ("?since=1", "UNKNOWN_FIELD")]
        {
            let (status, response) = send_request(worker, "root", "GET", &format!("events{query}"), "").await;
            assert_eq!((status, &response["code"]), (400, &json!(code)), "{query}");
        }
        assert_eq!(send_request(worker, "wrong", "GET", "events", "").await.0, 401);
        assert!(
            pep::enforce(worker, &Rc::new(request(worker, "root", "HEAD", "events", ""))).await.unwrap().status == 200
        );
    });
}

#[test]
fn a_denied_secret_is_not_named() {
    on_a_node(async |worker, _| {
        let policy = r#"path "secret/*" { capabilities = ["read"] }
            path "secret/data/prod/*" { capabilities = ["deny"] }
            path "secret/metadata/prod/*" { capabilities = ["deny"] }"#;
        let mut client = Client::open(worker, &token(worker, "wide", policy).await, "", "").await;
        for path in ["secret/data/prod/x", "secret/data/dev/x"] {
            assert_eq!(send_request(worker, "root", "POST", path, r#"{"data":{"a":"1"}}"#).await.0, 200);
        }
        assert_eq!(client.next().await.1, "keyward+kv2://secret/dev/x");
    });
}

#[test]
fn a_later_deny_ends_an_open_stream() {
    on_a_node(async |worker, _| {
        let reader = r#"path "secret/*" { capabilities = ["read"] }"#;
        let mut client = Client::open(worker, &token(worker, "app", reader).await, "", "").await;
        token(worker, "app", &format!("{reader}\npath \"events\" {{ capabilities = [\"deny\"] }}")).await;
        assert_eq!(send_request(worker, "root", "POST", "secret/data/x", r#"{"data":{"a":"1"}}"#).await.0, 200);
        assert_eq!(client.rest().await, ["rights_changed"]);
    });
}

/// Opens streams until one is refused, and returns them with the reason.
async fn fill(worker: &Rc<Worker>, token: &str) -> (Vec<Body>, String) {
    let mut streams = Vec::new();
    loop {
        let response = pep::enforce(worker, &Rc::new(request(worker, token, "GET", "events", ""))).await.unwrap();
        if response.status != 200 {
            assert_eq!((response.status, response.retry_after_s), (429, Some(1)));
            return (streams, String::from_utf8(response.body(Id::ZERO).to_vec()).unwrap());
        }
        streams.push(response.into_response(Id::ZERO, false).into_body());
    }
}

#[test]
fn streams_are_limited_for_a_token() {
    on_a_node(async |worker, _| {
        let (streams, reason) = fill(worker, "root").await;
        assert!(
            streams.len() == keyward_native::events::TOKEN_STREAMS_MAX && reason.contains("this token"),
            "{reason}"
        );
        Client::open(worker, &token(worker, "app", READER).await, "", "").await;
    });
}

#[test]
fn one_entity_cannot_take_all_streams_of_a_node() {
    on_a_node_with(
        |config| config.limits.connections_max = 24,
        async |worker, _| {
            let (first, _) = login(worker, "web").await;
            let one = Client::open(worker, &first, "", "").await;
            let (own, reason) = fill(worker, &login(worker, "web").await.0).await;
            assert!(own.len() == 5 && reason.contains("this entity"), "{reason}");
            let (others, reason) = fill(worker, "root").await;
            assert!(others.len() == 2 && reason.contains("this node has"), "{reason}");
            drop(one);
            while fill(worker, "root").await.0.is_empty() {
                tokio::task::yield_now().await;
            }
        },
    );
}
