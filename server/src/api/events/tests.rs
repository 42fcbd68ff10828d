use std::rc::Rc;

use http_body_util::BodyExt as _;
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_wire::response::Body;
use serde_json::{Value, json};

use crate::testing::{on_a_node, request, request_with, send_request};

/// A client reading an event stream.
struct Client(Body);

impl Client {
    async fn open(worker: &Rc<Worker>, token: &str, query: &str, last: &str) -> Self {
        let fields = [("x-vault-token", token), ("last-event-id", last)];
        let asked = request_with(worker, &fields, "GET", &format!("events{query}"), "");
        let response = pep::enforce(worker, &Rc::new(asked)).await.unwrap();
        assert_eq!(response.status, 200);
        let mut client = Self(response.into_response(keyward_model::Id::ZERO, false).into_body());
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
        let text = self.chunk().await.unwrap_or_default();
        let event = |event: &str| {
            let id = event.lines().find_map(|line| line.strip_prefix("id: "))?;
            let data = event.lines().find_map(|line| line.strip_prefix("data: "))?;
            Some((id.to_owned(), serde_json::from_str(data).unwrap()))
        };
        text.split("\n\n").filter_map(event).collect()
    }

    /// The next event's type, URI or policy version, and secret version.
    async fn next(&mut self) -> (String, String, u64) {
        let events = self.events().await;
        assert_eq!(events.len(), 1, "{events:?}");
        let event = &events[0].1;
        let name = event["uri"].as_str().or_else(|| event["policy_version"].as_str()).unwrap_or("-");
        (event["type"].as_str().unwrap().into(), name.into(), event["version"].as_u64().unwrap_or_default())
    }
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
        assert_eq!(own.chunk().await, None, "the token was revoked");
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
            assert_eq!(client.next().await.0, "resync", "{last}");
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
        let mut streams = Vec::new();
        for _ in 0..5 {
            streams.push(Client::open(worker, "root", "", "").await);
        }
        let (status, response) = send_request(worker, "root", "GET", "events", "").await;
        assert_eq!((status, &response["code"]), (429, &json!("RATE_LIMITED")));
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
        assert_eq!(client.chunk().await, None);
    });
}
