//! A client that knows only the document, as a generated one does, and checks each request and response against it.

use std::collections::BTreeSet;

use keyward_tests::client::Response;
use keyward_tests::server::{ROOT, Server};
use serde_json::{Value, json};

use super::{Operation, TESTED_TAGS, list, operations, resolve, schema};

/// The secret that [`Api::start`] writes.
pub(super) const URI: &str = "keyward+kv2://secret/prod/db";
/// Its folder.
pub(super) const FOLDER: &str = "keyward+kv2://secret/prod/";

/// A development server, and the operations that have succeeded on it.
pub(super) struct Api {
    pub(super) server: Server,
    /// The token of the next requests.
    pub(super) token: String,
    succeeded: BTreeSet<&'static str>,
}

impl Api {
    pub(super) fn start() -> Self {
        Self::on(Server::dev())
    }

    pub(super) fn on(server: Server) -> Self {
        let api = Self { server, token: ROOT.to_owned(), succeeded: BTreeSet::new() };
        api.set_up("secret/data/prod/db", &json!({ "data": { "password": "long enough to be redacted" } }));
        api
    }

    /// Writes to one of Vault's paths as root.
    #[track_caller]
    pub(super) fn set_up(&self, path: &str, body: &Value) -> Value {
        let response = self.server.client().post(path, body);
        assert!(response.status < 300, "{path}: {}", response.text());
        response.json()
    }

    /// Calls an operation, which must succeed. `arguments` has its parameters by name, and its `body`.
    #[track_caller]
    pub(super) fn call(&mut self, id: &str, arguments: &Value) -> Value {
        let response = self.send(id, arguments, None);
        assert!(response.status < 300, "{id}: {}", response.text());
        response.json()
    }

    /// Calls an operation that has a body and no parameters.
    #[track_caller]
    pub(super) fn post(&mut self, id: &str, body: &Value) -> Value {
        self.call(id, &json!({ "body": body }))
    }

    /// Calls an operation, which must fail.
    #[track_caller]
    pub(super) fn refused(&mut self, id: &str, arguments: &Value) -> Value {
        let response = self.send(id, arguments, None);
        assert!(response.status >= 400, "{id}: {}", response.text());
        response.json()
    }

    /// Calls an operation. `bytes` is a body that is not JSON.
    #[track_caller]
    pub(super) fn send(&mut self, id: &str, arguments: &Value, bytes: Option<&[u8]>) -> Response {
        let operation = find(id);
        let (target, mut headers) = place_parameters(&operation, arguments);
        let described = &operation.description["requestBody"];
        let body = bytes.map(<[u8]>::to_vec).or_else(|| {
            let body = arguments.get("body")?;
            schema::check(&described["content"]["application/json"]["schema"], body, id);
            Some(body.to_string().into_bytes())
        });
        assert!(body.is_some() || described["required"] != true, "{id} needs a body");
        if body.is_some() {
            headers.push(("Content-Type", described["content"].as_object().unwrap().keys().next().unwrap().clone()));
        }
        headers.push(("X-Vault-Token", self.token.clone()));
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let response = self.server.client().send(&operation.method, &target, &headers, body.as_deref()).unwrap();
        self.check_response(&operation, &response);
        response
    }

    /// Calls an operation whose response does not end, and returns once its head has arrived.
    pub(super) fn open(&mut self, id: &str, arguments: &Value) -> reqwest::blocking::Response {
        let operation = find(id);
        let (target, headers) = place_parameters(&operation, arguments);
        let client = reqwest::blocking::Client::builder().no_proxy().build().unwrap();
        let request = client.get(format!("{}{target}", self.server.address)).bearer_auth(&self.token);
        let stream = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let stream = stream.send().unwrap();
        let media_type = stream.headers()["content-type"].to_str().unwrap().to_owned();
        let headers = vec![("content-type".to_owned(), media_type)];
        self.check_response(&operation, &Response { status: stream.status().as_u16(), headers, body: Vec::new() });
        stream
    }

    /// Asserts that every operation with this tag has succeeded.
    #[track_caller]
    pub(super) fn assert_all_called(&self, tag: &str) {
        assert!(TESTED_TAGS.contains(&tag));
        let ids = operations().into_iter().filter(|operation| operation.tag == tag).map(|operation| operation.id);
        let uncalled: Vec<_> = ids.filter(|id| !self.succeeded.contains(id)).collect();
        assert!(uncalled.is_empty(), "this test must also call {uncalled:?}");
    }

    #[track_caller]
    fn check_response(&mut self, operation: &Operation, response: &Response) {
        let (id, status, responses) = (operation.id, response.status, &operation.description["responses"]);
        let described = responses.get(status.to_string()).or_else(|| responses.get(format!("{}XX", status / 100)));
        let content = &resolve(described.unwrap_or_else(|| panic!("{id} has no status {status}")))["content"];
        if content.is_null() {
            assert_eq!(response.text(), "", "{id} has no body");
        } else {
            let media_type = response.header("content-type").unwrap_or_default().split(';').next().unwrap();
            assert!(content.get(media_type).is_some(), "{id} has no {media_type}: {}", response.text());
            if media_type.ends_with("json") {
                schema::check(&content[media_type]["schema"], &response.json(), id);
            }
        }
        if status < 300 {
            self.succeeded.insert(id);
        }
    }
}

/// A copy of the object `arguments` with further members.
pub(super) fn with(arguments: &Value, more: &Value) -> Value {
    let mut all = arguments.as_object().unwrap().clone();
    all.extend(more.as_object().unwrap().clone());
    Value::Object(all)
}

fn find(id: &str) -> Operation {
    operations().into_iter().find(|operation| operation.id == id).unwrap_or_else(|| panic!("{id} is no operation"))
}

/// Returns the path with its query, and the headers.
#[track_caller]
fn place_parameters(operation: &Operation, arguments: &Value) -> (String, Vec<(&'static str, String)>) {
    let (mut path, mut query, mut headers) = (operation.path.to_owned(), Vec::new(), Vec::new());
    let mut unused: BTreeSet<&str> = arguments.as_object().unwrap().keys().map(String::as_str).collect();
    unused.remove("body");
    for parameter in list(&operation.description["parameters"]).iter().map(resolve) {
        let name = parameter["name"].as_str().unwrap();
        if !unused.remove(name) {
            assert!(parameter["required"] != true, "{} needs `{name}`", operation.id);
            continue;
        }
        let value = &arguments[name];
        schema::check(&parameter["schema"], value, name);
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match parameter["in"].as_str().unwrap() {
            "path" => path = path.replace(&format!("{{{name}}}"), &escape(&text)),
            "query" => query.push(format!("{name}={}", escape(&text))),
            _ => headers.push((name, text)),
        }
    }
    assert!(unused.is_empty(), "{} has no parameters {unused:?}", operation.id);
    (if query.is_empty() { path } else { format!("{path}?{}", query.join("&")) }, headers)
}

fn escape(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}
