//! End-to-end tests of the native API over HTTP.

mod attributes;
mod cache;
mod outcomes;
mod plain;
mod uris;

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Barrier;
use std::thread;

use keyward_node::config::{Config, Tls};
use serde_json::{Value, json};

use crate::boot::{self, Dev, Running};

/// A node with its data directory. Stops when dropped.
struct Server {
    address: SocketAddr,
    running: Option<Running>,
    dir: tempfile::TempDir,
}

/// A response. `body` is `Null` if it is empty.
#[derive(Debug)]
struct TestResponse {
    status: u16,
    head: String,
    body: Value,
}

impl Server {
    fn start(dev: Option<&Dev>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data: dir.path().to_owned(), ..Config::default() };
        config.listen.address = "127.0.0.1:0".parse().unwrap();
        config.listen.tls = Tls::Plain;
        config.listen.workers = 2;
        let running = boot::start(config, dev).unwrap();
        let address = running.app.config.listen.address;
        Self { address, running: Some(running), dir }
    }

    /// A development server whose root token is `root`.
    fn dev() -> Self {
        Self::start(Some(&Dev { root_token: Some("root".into()) }))
    }

    /// Sends a request with custom headers.
    fn raw(&self, method: &str, target: &str, head: &str, body: &str) -> TestResponse {
        self.raw_at(method, &format!("/v1/{target}"), head, body)
    }

    /// Like [`Server::raw`], for any path.
    fn raw_at(&self, method: &str, path: &str, head: &str, body: &str) -> TestResponse {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n{head}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        TestResponse { status, head: head.to_lowercase(), body: serde_json::from_str(body).unwrap_or_default() }
    }

    /// Sends a request with a token and a JSON body.
    fn call(&self, token: &str, method: &str, target: &str, body: &Value) -> TestResponse {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let head = format!("x-vault-token: {token}\r\ncontent-type: application/json\r\n");
        self.raw(method, target, &head, &text)
    }

    fn root(&self, method: &str, target: &str, body: &Value) -> TestResponse {
        self.call("root", method, target, body)
    }

    /// Sends a request as root and asserts the status.
    #[track_caller]
    fn expect_status(&self, status: u16, method: &str, target: &str, body: &Value) -> Value {
        let got = self.root(method, target, body);
        assert_eq!(got.status, status, "{method} {target}: {}", got.body);
        got.body
    }

    /// Sends a request as root and asserts the problem code.
    #[track_caller]
    fn expect_problem(&self, code: &str, method: &str, target: &str, body: &Value) -> Value {
        let got = self.root(method, target, body);
        assert_eq!(got.body["code"], code, "{method} {target}: {}", got.body);
        assert_eq!(got.body["status"], got.status);
        assert!(got.head.contains("content-type: application/problem+json"), "{}", got.head);
        got.body
    }

    /// Creates a secret at `prod/<path>` and returns its resource path.
    #[track_caller]
    fn secret(&self, path: &str) -> String {
        let made = self.expect_status(201, "POST", "secrets", &new_secret(path));
        format!("secrets/{}", made["secretId"].as_str().unwrap())
    }

    #[track_caller]
    fn version(&self, secret: &str, value: &str, status: &str) -> u64 {
        let body = json!({ "value": value, "status": status, "expected_version": null });
        self.expect_status(201, "POST", &format!("{secret}/versions"), &body)["version"].as_u64().unwrap()
    }

    /// Creates a token with the given policy.
    fn token(&self, name: &str, policy: &str) -> String {
        self.expect_status(204, "POST", &format!("sys/policies/acl/{name}"), &json!({ "policy": policy }));
        let made = self.expect_status(
            200,
            "POST",
            "auth/token/create",
            &json!({ "policies": [name], "no_default_policy": true }),
        );
        made["auth"]["client_token"].as_str().unwrap().to_owned()
    }

    /// Stops the node and returns its audit records.
    fn stop(mut self) -> String {
        assert!(self.running.take().unwrap().stop());
        let mut out = String::new();
        read_all(&self.dir.path().join("audit"), &mut out);
        out
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            running.stop();
        }
    }
}

fn read_all(dir: &Path, out: &mut String) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_all(&path, out);
        } else {
            out.push_str(&String::from_utf8_lossy(&std::fs::read(path).unwrap()));
        }
    }
}

fn new_secret(path: &str) -> Value {
    json!({ "environment": "prod", "path": path, "ownerTeam": "payments", "rotationStrategy": "manual" })
}

#[test]
fn full_secret_lifecycle() {
    let server = Server::dev();
    let made = server.expect_status(201, "POST", "secrets", &new_secret("app/db"));
    assert_eq!(made["uri"], "keyward+kv2://secret/prod/app/db");
    let id = made["secretId"].as_str().unwrap();
    let secret = format!("secrets/{id}");
    server.expect_problem("CAS_MISMATCH", "POST", "secrets", &new_secret("app/db"));
    server.expect_problem("SECRET_VERSION_NOT_FOUND", "GET", "secrets/prod/app/db", &Value::Null);

    // Versions: the expected one is what `current` points to.
    let write = |value: Value, status: &str, expected: Value| json!({ "value": value, "status": status, "expected_version": expected });
    let versions = format!("{secret}/versions");
    let first = server.expect_status(201, "POST", &versions, &write(json!("one"), "CURRENT", json!(0)));
    assert_eq!((&first["version"], &first["status"]), (&json!(1), &json!("CURRENT")));
    server.expect_problem("CAS_MISMATCH", "POST", &versions, &write(json!("x"), "CURRENT", json!(0)));
    server.expect_status(201, "POST", &versions, &write(json!({ "user": "u", "n": 1.50 }), "PENDING", json!(1)));
    let read = server.expect_status(200, "GET", "secrets/prod/app/db", &Value::Null);
    assert_eq!(
        (&read["data"], &read["version"], &read["status"]),
        (&json!({"value": "one"}), &json!(1), &json!("CURRENT"))
    );
    assert_eq!(read["secretId"], id);

    // The pending version is read by number or custom alias, promoted, and rolled back.
    let key = server.expect_status(200, "GET", "secrets/prod/app/db?version=2&key=user", &Value::Null);
    assert_eq!((&key["value"], &key["data"]), (&json!("u"), &Value::Null));
    server.expect_problem("SECRET_KEY_NOT_FOUND", "GET", "secrets/prod/app/db?key=user", &Value::Null);
    let point = |version: u64, expected: Value| json!({ "version": version, "expectedPreviousVersion": expected });
    server.expect_status(200, "POST", &format!("{secret}/aliases/next"), &point(2, Value::Null));
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/app/db?alias=next", &Value::Null)["version"], 2);
    let mut promotion = point(2, json!(1));
    server.expect_problem("NEEDS_FORCE", "POST", &format!("{secret}/aliases/current"), &promotion);
    promotion["force"] = json!(["drops"]);
    let moved = server.expect_status(200, "POST", &format!("{secret}/aliases/current"), &promotion);
    assert_eq!(moved["version"], 2);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/app/db", &Value::Null)["version"], 2);
    let mismatch =
        server.expect_problem("ALIAS_CAS_MISMATCH", "POST", &format!("{secret}/aliases/current"), &point(1, json!(1)));
    assert_eq!(mismatch["actual"], 2);
    server.expect_problem("SECRET_VERSION_NOT_FOUND", "GET", "secrets/prod/app/db?alias=next", &Value::Null);
    server.expect_status(200, "POST", &format!("{secret}/aliases/current"), &point(1, json!(2)));
    let body = json!({ "environment": "prod", "path": "app/db", "alias": "previous" });
    assert_eq!(server.expect_status(200, "POST", "secrets/read", &body)["version"], 2);
    let body = json!({ "secretId": id, "key": "value" });
    assert_eq!(server.expect_status(200, "POST", "secrets/read", &body)["value"], "one");

    // Statuses.
    let status = |n: u64, verb: &str| format!("{versions}/{n}/{verb}");
    server.expect_problem("VERSION_STATE_CONFLICT", "POST", &status(1, "disable"), &Value::Null);
    server.expect_problem("VERSION_STATE_CONFLICT", "POST", &status(2, "destroy"), &Value::Null);
    assert_eq!(server.expect_status(200, "POST", &status(2, "disable"), &Value::Null)["status"], "DISABLED");
    server.expect_problem("SECRET_VERSION_DISABLED", "GET", "secrets/prod/app/db?version=2", &Value::Null);
    server.expect_problem("VERSION_STATE_CONFLICT", "POST", &format!("{secret}/aliases/current"), &point(2, json!(1)));
    assert_eq!(server.expect_status(200, "POST", &status(2, "enable"), &json!({}))["status"], "PREVIOUS");
    server.expect_status(200, "POST", &status(2, "disable"), &Value::Null);
    assert_eq!(server.expect_status(200, "POST", &status(2, "destroy"), &Value::Null)["status"], "DESTROYED");
    server.expect_problem("SECRET_VERSION_DESTROYED", "GET", "secrets/prod/app/db?version=2", &Value::Null);
    server.expect_problem("SECRET_VERSION_NOT_FOUND", "POST", &status(9, "enable"), &Value::Null);
    server.expect_status(200, "POST", &status(1, "disable"), &json!({ "emergency": true }));
    server.expect_problem("SECRET_VERSION_DISABLED", "GET", "secrets/prod/app/db", &Value::Null);
    assert_eq!(server.expect_status(200, "POST", &status(1, "enable"), &Value::Null)["status"], "CURRENT");

    // Metadata.
    let shown = server.expect_status(200, "GET", &secret, &Value::Null);
    assert_eq!((&shown["ownerTeam"], &shown["classification"]), (&json!("payments"), &json!(2)));
    assert_eq!((&shown["currentVersion"], &shown["newestVersion"]), (&json!(1), &json!(2)));
    let list = server.expect_status(200, "GET", &versions, &Value::Null);
    let statuses: Vec<&str> =
        list["versions"].as_array().unwrap().iter().filter_map(|v| v["status"].as_str()).collect();
    assert_eq!(statuses, ["CURRENT", "DESTROYED"]);
    let aliases = server.expect_status(200, "GET", &format!("{secret}/aliases"), &Value::Null);
    assert_eq!(
        (&aliases["aliases"]["current"]["version"], &aliases["aliases"]["previous"]["version"]),
        (&json!(1), &json!(2))
    );

    // Soft deletion.
    server.expect_problem("VERSION_STATE_CONFLICT", "DELETE", &format!("{versions}/1"), &Value::Null);
    server.expect_status(204, "DELETE", &secret, &Value::Null);
    server.expect_problem("SECRET_VERSION_DELETED", "GET", "secrets/prod/app/db", &Value::Null);
    server.expect_status(204, "POST", &format!("{secret}/undelete"), &Value::Null);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/app/db", &Value::Null)["data"]["value"], "one");

    // The audit log has every event kind, but no names or values.
    let audit = server.stop();
    for kind in [
        "SECRET_CREATED",
        "VERSION_CREATED",
        "SECRET_PERMIT",
        "ALIAS_MOVED",
        "VERSION_STATUS_CHANGED",
        "VERSION_DESTROYED",
        "SECRET_DELETED",
        "SECRET_UNDELETED",
        "METADATA_READ",
        "SECRET_ERROR",
    ] {
        let record = audit.lines().find(|line| line.contains(&format!("\"{kind}\"")));
        let record = record.unwrap_or_else(|| panic!("{kind} is not in the audit log"));
        assert!(record.contains("\"channel\":\"native\"") && record.contains("\"resource_ref\":\"rr1."), "{record}");
    }
    let pending = audit.lines().find(|line| line.contains("\"version_status\":\"PENDING\"")).unwrap();
    assert!(pending.contains("\"VERSION_CREATED\"") && pending.contains("\"kv_version\":2"), "{pending}");
    assert!(audit.contains("\"alias\":\"next\""));
    assert!(!audit.contains("app/db") && !audit.contains("payments"));
}

#[test]
fn native_and_kv_apis_share_secrets() {
    let server = Server::dev();
    // Created through the native API, read through KV v2.
    let secret = server.secret("a");
    server.version(&secret, "one", "CURRENT");
    let read = |query: &str| server.root("GET", &format!("secret/data/prod/a{query}"), &Value::Null);
    let there = read("");
    assert_eq!(there.body["data"]["data"], json!({ "value": "one" }));
    assert_eq!(there.body["data"]["metadata"]["custom_metadata"]["owner_team"], "payments");

    // Unversioned reads never see a pending version, in either API.
    assert_eq!(server.version(&secret, "two", "PENDING"), 2);
    assert_eq!(read("").body["data"]["metadata"]["version"], 1);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/a", &Value::Null)["version"], 1);
    assert_eq!(read("?alias=current").body["data"]["metadata"]["version"], 1);
    assert_eq!(read("?alias=previous").status, 404);
    assert_eq!(read("?version=2").body["data"]["data"]["value"], "two");
    server.expect_status(
        200,
        "POST",
        &format!("{secret}/aliases/blue"),
        &json!({ "version": 2, "expectedPreviousVersion": null }),
    );
    assert_eq!(read("?alias=blue").body["data"]["data"]["value"], "two");

    // A KV v2 write becomes current, and `cas` refers to the version that readers see.
    let write = json!({ "data": { "value": "three" }, "options": { "cas": 1 } });
    assert_eq!(server.expect_status(200, "POST", "secret/data/prod/a", &write)["data"]["version"], 3);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/a", &Value::Null)["version"], 3);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/a?alias=previous", &Value::Null)["version"], 1);

    // A disabled version is unreadable in both APIs.
    server.expect_status(200, "POST", &format!("{secret}/versions/1/disable"), &Value::Null);
    assert_eq!(read("?version=1").status, 404);
    assert_eq!(read("?alias=previous").status, 404);
    assert_eq!(server.root("GET", "secrets/prod/a?version=1", &Value::Null).status, 410);

    // A KV v2 rollback is visible in the native API.
    server.expect_status(200, "POST", &format!("{secret}/versions/1/enable"), &Value::Null);
    let back = json!({ "alias": "current", "version": 1, "expected_previous_version": 3 });
    server.expect_status(204, "POST", "secret/aliases/prod/a", &back);
    assert_eq!(server.expect_status(200, "GET", "secrets/prod/a", &Value::Null)["data"]["value"], "one");
    assert_eq!(read("").body["data"]["data"]["value"], "one");

    // Created through KV v2, found through the native API by path and by id.
    server.expect_status(200, "POST", "secret/data/prod/b%20c", &json!({ "data": { "k": "v" } }));
    let found = server.expect_status(200, "GET", "secrets/prod/b%20c?key=k", &Value::Null);
    assert_eq!((&found["value"], &found["uri"]), (&json!("v"), &json!("keyward+kv2://secret/prod/b%20c")));
    let id = found["secretId"].as_str().unwrap();
    assert_eq!(server.expect_status(200, "GET", &format!("secrets/{id}"), &Value::Null)["ownerTeam"], Value::Null);

    // After deletion through KV v2, the id no longer resolves.
    server.expect_status(204, "DELETE", "secret/metadata/prod/b%20c", &Value::Null);
    server.expect_problem("ACCESS_DENIED", "GET", &format!("secrets/{id}"), &Value::Null);
    server.expect_problem("SECRET_NOT_FOUND", "GET", "secrets/prod/b%20c", &Value::Null);
}

#[test]
fn only_one_concurrent_promotion_wins() {
    let server = Server::dev();
    let secret = server.secret("raced");
    let mut current = server.version(&secret, "first", "CURRENT");
    for _ in 0..12 {
        let rivals = [server.version(&secret, "a", "PENDING"), server.version(&secret, "b", "PENDING")];
        let start = Barrier::new(rivals.len());
        let promote = |version: u64| {
            let body = json!({ "version": version, "expectedPreviousVersion": current });
            start.wait();
            (version, server.root("POST", &format!("{secret}/aliases/current"), &body))
        };
        let results: Vec<(u64, TestResponse)> = thread::scope(|scope| {
            let running: Vec<_> = rivals.map(|version| scope.spawn(move || promote(version))).into_iter().collect();
            running.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        let winners: Vec<u64> =
            results.iter().filter(|(_, got)| got.status == 200).map(|(version, _)| *version).collect();
        let [winner] = winners[..] else { panic!("{results:?}") };
        for (_, got) in results.iter().filter(|(version, _)| *version != winner) {
            assert_eq!((got.status, &got.body["code"]), (409, &json!("ALIAS_CAS_MISMATCH")));
        }
        assert_eq!(server.expect_status(200, "GET", "secrets/prod/raced", &Value::Null)["version"], winner);
        let previous = server.expect_status(200, "GET", "secrets/prod/raced?alias=previous", &Value::Null);
        assert_eq!(previous["version"], current);
        current = winner;
    }
}

#[test]
fn aliases_move_by_compare_and_swap() {
    let server = Server::dev();
    let secret = server.secret("aliased");
    server.version(&secret, "1", "CURRENT");
    server.version(&secret, "2", "PENDING");
    let alias = |name: &str| format!("{secret}/aliases/{name}");
    let point = |version: u64, expected: Value| json!({ "version": version, "expectedPreviousVersion": expected });
    for (name, body, code) in [
        ("previous", point(1, Value::Null), "ALIAS_RESERVED"),
        ("next", point(1, Value::Null), "VERSION_STATE_CONFLICT"),
        ("next", point(7, Value::Null), "SECRET_VERSION_NOT_FOUND"),
        ("next", point(2, json!(1)), "ALIAS_CAS_MISMATCH"),
        ("latest", point(2, Value::Null), "INVALID_ALIAS"),
        ("Blue", point(2, Value::Null), "INVALID_ALIAS"),
        ("blue", json!({ "version": 1 }), "INVALID_FIELD"),
        ("blue", json!({ "expectedPreviousVersion": null }), "INVALID_FIELD"),
        ("blue", point(0, Value::Null), "INVALID_FIELD"),
        ("blue", json!({ "version": 1, "expectedPreviousVersion": null, "demote": "disable" }), "INVALID_FIELD"),
    ] {
        server.expect_problem(code, "POST", &alias(name), &body);
    }
    let blue = server.expect_status(200, "POST", &alias("blue"), &point(1, Value::Null));
    let revision = blue["revision"].as_u64().unwrap();
    let head = |revision: u64| {
        format!("x-vault-token: root\r\ncontent-type: application/json\r\nif-match: \"{revision}\"\r\n")
    };
    let body = point(2, json!(1)).to_string();
    assert_eq!(server.raw("POST", &alias("blue"), &head(revision + 1), &body).status, 409);
    assert_eq!(server.raw("POST", &alias("blue"), &head(revision), &body).status, 200);
    server.expect_problem("VERSION_STATE_CONFLICT", "POST", &format!("{secret}/versions/2/disable"), &Value::Null);
    server.expect_problem("INVALID_FIELD", "DELETE", &alias("blue"), &Value::Null);
    server.expect_problem(
        "ALIAS_CAS_MISMATCH",
        "DELETE",
        &format!("{}?expectedVersion=1", alias("blue")),
        &Value::Null,
    );
    server.expect_problem("ALIAS_RESERVED", "DELETE", &format!("{}?expectedVersion=1", alias("current")), &Value::Null);
    server.expect_status(204, "DELETE", &format!("{}?expectedVersion=2", alias("blue")), &Value::Null);
    server.expect_problem(
        "ALIAS_CAS_MISMATCH",
        "DELETE",
        &format!("{}?expectedVersion=2", alias("blue")),
        &Value::Null,
    );
    for n in 0..8 {
        server.expect_status(200, "POST", &alias(&format!("a{n}")), &point(1, Value::Null));
    }
    server.expect_problem("INVALID_FIELD", "POST", &alias("a8"), &point(1, Value::Null));
    // A compromised version is disabled in the same step.
    let compromised = json!({ "version": 2, "expectedPreviousVersion": 1, "demote": "disable" });
    server.expect_status(200, "POST", &alias("current"), &compromised);
    server.expect_problem("SECRET_VERSION_DISABLED", "GET", "secrets/prod/aliased?version=1", &Value::Null);
}

#[test]
fn one_policy_covers_both_apis() {
    let server = Server::dev();
    let secret = server.secret("held");
    server.version(&secret, "1", "CURRENT");
    server.version(&secret, "2", "PENDING");
    let unknown = "secrets/00000000-0000-4000-8000-000000000000";
    let point = json!({ "version": 2, "expectedPreviousVersion": 1 });
    let write = json!({ "value": "x", "status": "PENDING", "expected_version": null });
    let created = json!({ "environment": "prod", "path": "held2", "ownerTeam": "t", "rotationStrategy": "s" });
    let nothing = Value::Null;
    // Each request, with the ACL path and capability that it needs.
    let calls: [(&str, String, &Value, &str, &str); 12] = [
        ("GET", "secrets/prod/held".into(), &nothing, "secret/data/prod/held", "read"),
        ("GET", secret.clone(), &nothing, "secret/metadata/prod/held", "read"),
        ("GET", format!("{secret}/versions"), &nothing, "secret/metadata/prod/held", "read"),
        ("GET", "secrets?prefix=keyward%2Bkv2://secret/prod/".into(), &nothing, "secret/metadata/prod/", "list"),
        ("POST", "secrets".into(), &created, "secret/data/prod/held2", "create"),
        ("POST", format!("{secret}/versions"), &write, "secret/data/prod/held", "update"),
        ("POST", format!("{secret}/aliases/current"), &point, "secret/aliases/prod/held", "update"),
        ("POST", format!("{secret}/versions/1/disable"), &nothing, "secret/metadata/prod/held", "update"),
        ("POST", format!("{secret}/versions/1/destroy"), &nothing, "secret/destroy/prod/held", "update"),
        ("DELETE", format!("{secret}/versions/3"), &nothing, "secret/data/prod/held", "delete"),
        ("POST", format!("{secret}/versions/3/undelete"), &nothing, "secret/undelete/prod/held", "update"),
        ("DELETE", secret.clone(), &nothing, "secret/data/prod/held", "delete"),
    ];
    let unprivileged = server.token("nobody", "path \"secret/data/other\" { capabilities = [\"read\"] }");
    for (i, (method, target, body, path, capability)) in calls.into_iter().enumerate() {
        // Without the capability, the response is the same whether or not the target exists.
        let denied = server.call(&unprivileged, method, &target, body);
        assert_eq!((denied.status, &denied.body["code"]), (403, &json!("ACCESS_DENIED")), "{method} {target}");
        assert_eq!(denied.body["detail"], Value::Null);
        let elsewhere = target.replace(&secret, unknown).replace("prod/held", "prod/nothing");
        let absent = server.call(&unprivileged, method, &elsewhere, body);
        let same = |mut got: Value| {
            for name in ["request_id", "decision_id"] {
                got.as_object_mut().unwrap().remove(name);
            }
            got
        };
        assert_eq!((absent.status, same(absent.body)), (denied.status, same(denied.body)), "{method} {elsewhere}");
        // Other capabilities on that path, and that capability on other paths, are not enough.
        let others: Vec<&str> =
            ["create", "read", "update", "delete", "list"].into_iter().filter(|other| *other != capability).collect();
        let wrong = format!(
            "path \"{path}\" {{ capabilities = {others:?} }}\npath \"secret/subkeys/*\" {{ capabilities = [\"{capability}\"] }}"
        );
        let wrong = server.token(&format!("wrong-{i}"), &wrong);
        assert_eq!(server.call(&wrong, method, &target, body).status, 403, "{method} {target}");
        // The required capability on the required path is sufficient.
        let right =
            server.token(&format!("right-{i}"), &format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}"));
        let done = server.call(&right, method, &target, body);
        assert!((200..300).contains(&done.status), "{method} {target}: {}", done.body);
    }
    // An unknown id is denied to every caller, including root.
    server.expect_problem("ACCESS_DENIED", "GET", unknown, &Value::Null);
    // The alias's actual version is revealed only to callers who may read the metadata.
    let mover = server.token("mover", "path \"secret/aliases/prod/*\" { capabilities = [\"update\"] }");
    let moved = server.call(&mover, "POST", &format!("{secret}/aliases/current"), &point);
    assert_eq!((moved.status, moved.body.get("actual")), (409, None));
    // Parameter constraints apply to the native API too.
    let pinned = "path \"secret/data/prod/held\" { capabilities = [\"update\", \"read\"]\n required_parameters = [\"options\"] }";
    let pinned = server.token("pinned", pinned);
    assert_eq!(server.call(&pinned, "POST", &format!("{secret}/versions"), &write).status, 403);
    let mut with_cas = write.clone();
    with_cas["expected_version"] = json!(2);
    assert_eq!(server.call(&pinned, "POST", &format!("{secret}/versions"), &with_cas).status, 201);
}

#[test]
fn requests_are_parsed_strictly() {
    let server = Server::dev();
    let secret = server.secret("strict");
    let versions = format!("{secret}/versions");
    let json_head = "x-vault-token: root\r\ncontent-type: application/json\r\n";
    for (body, code) in [
        (r#"{"value":"a","value":"b","status":"PENDING","expected_version":null}"#, "DUPLICATE_JSON_KEY"),
        (r#"{"value":"a","status":"PENDING","expected_version":null,"extra":1}"#, "UNKNOWN_FIELD"),
        (r#"{"value":1,"status":"PENDING","expected_version":null}"#, "INVALID_FIELD"),
        (r#"{"value":"a","status":"pending","expected_version":null}"#, "INVALID_FIELD"),
        (r#"{"value":"a","status":"CURRENT"}"#, "INVALID_FIELD"),
        (r#"{"value":"a","status":"PENDING","expected_version":"1"}"#, "INVALID_FIELD"),
        (r#"{"value":"a","status":"PENDING","expected_version":null} x"#, "MALFORMED_JSON"),
        (r#"["value"]"#, "MALFORMED_JSON"),
        ("", "INVALID_FIELD"),
    ] {
        let got = server.raw("POST", &versions, json_head, body);
        assert_eq!(got.body["code"], code, "{body}: {}", got.body);
        assert_eq!(got.status, 400);
    }
    let deep = format!("{{\"value\":{{\"a\":{}{}}}}}", "[".repeat(40), "]".repeat(40));
    assert_eq!(server.raw("POST", &versions, json_head, &deep).body["code"], "MALFORMED_JSON");
    let large = format!("{{\"value\":\"{}\"}}", "x".repeat(1 << 20));
    assert_eq!(server.raw("POST", &versions, json_head, &large).status, 413);
    let form = "x-vault-token: root\r\ncontent-type: application/x-www-form-urlencoded\r\n";
    assert_eq!(server.raw("POST", &versions, form, "value=x").status, 415);
    let wrap = "x-vault-token: root\r\nx-vault-wrap-ttl: 60s\r\n";
    assert_eq!(server.raw("GET", "secrets/prod/strict", wrap, "").body["code"], "INVALID_FIELD");

    for (method, target, code) in [
        ("GET", "secrets/prod/strict?version=1&alias=next", "VERSION_ALIAS_CONFLICT"),
        ("GET", "secrets/prod/strict?version=0", "INVALID_VERSION"),
        ("GET", "secrets/prod/strict?alias=Next", "INVALID_ALIAS"),
        ("GET", "secrets/prod/strict?version=1&version=1", "AMBIGUOUS_QUERY"),
        ("GET", "secrets/prod/strict?list=true", "UNKNOWN_FIELD"),
        ("GET", "secrets/prod//strict", "ILLEGAL_SEGMENT"),
        ("GET", "secrets/prod/../strict", "ILLEGAL_SEGMENT"),
        ("GET", "secrets/prod/a%2Fb", "ILLEGAL_SEGMENT"),
        ("GET", "secrets/prod/%73trict", "ILLEGAL_ENCODING"),
        ("GET", "secrets/d%61ta/strict", "ILLEGAL_ENCODING"),
        ("GET", "secrets/prod/a%07", "ILLEGAL_CHARACTER"),
        ("GET", "secrets/prod/%C3%A4", "NON_ASCII"),
        ("GET", "secrets/prod", "INVALID_FIELD"),
        ("GET", "secrets", "INVALID_FIELD"),
        ("GET", "secrets?prefix=secret/", "MALFORMED_URI"),
        ("GET", "secrets?prefix=openbao%2Bkv2://secret/", "INVALID_FIELD"),
        ("LIST", "secrets/prod", "METHOD_NOT_ALLOWED"),
        ("PATCH", "secrets/prod/strict", "METHOD_NOT_ALLOWED"),
        ("PUT", "secrets", "METHOD_NOT_ALLOWED"),
        ("DELETE", "secrets/prod/strict", "METHOD_NOT_ALLOWED"),
        ("POST", "secrets/prod/strict", "METHOD_NOT_ALLOWED"),
    ] {
        server.expect_problem(code, method, target, &Value::Null);
    }
    for (field, value, code) in [
        ("environment", json!("data"), "INVALID_FIELD"),
        ("environment", json!("00000000-0000-4000-8000-000000000000"), "INVALID_FIELD"),
        ("environment", json!("a/b"), "INVALID_FIELD"),
        ("path", json!("a//b"), "ILLEGAL_SEGMENT"),
        ("path", json!("a b"), "ILLEGAL_CHARACTER"),
        ("path", json!(["x"; 16].join("/")), "TOO_MANY_SEGMENTS"),
        ("ownerTeam", json!(""), "INVALID_FIELD"),
        ("rotationStrategy", Value::Null, "INVALID_FIELD"),
        ("classification", json!(5), "INVALID_FIELD"),
        ("mount", json!("other"), "INVALID_FIELD"),
        ("mount", json!("sys"), "RESERVED_MOUNT"),
        ("mount", json!("A"), "ILLEGAL_SEGMENT"),
        ("uri", json!("keyward+kv2://secret/a/b"), "UNKNOWN_FIELD"),
    ] {
        let mut body = new_secret("fields");
        body[field] = value;
        server.expect_problem(code, "POST", "secrets", &body);
    }
    server.expect_problem("SECRET_NOT_FOUND", "GET", "secrets/prod/fields", &Value::Null); // none of them created it

    // Credentials.
    let none = server.raw("GET", "secrets/prod/strict", "", "");
    assert_eq!((none.status, &none.body["code"]), (401, &json!("UNAUTHENTICATED")));
    assert!(none.head.contains("www-authenticate: bearer\r\n"), "{}", none.head);
    let wrong = server.call("wrong", "GET", "secrets/prod/strict", &Value::Null);
    assert_eq!((wrong.status, &wrong.body["code"]), (401, &json!("INVALID_TOKEN")));
    assert!(wrong.head.contains("www-authenticate: bearer error=\"invalid_token\""));

    // Errors never echo the request.
    let got = server.expect_problem("SECRET_NOT_FOUND", "GET", "secrets/prod/canary-name?key=canary-key", &Value::Null);
    assert!(!got.to_string().contains("canary"));
    assert_eq!(got["type"], "urn:keyward:error:SECRET_NOT_FOUND");
    assert!(got["request_id"].as_str().is_some_and(|id| id.len() == 36));
}

#[test]
fn folders_are_listed_in_pages() {
    let server = Server::dev();
    for name in ["a", "b", "c/d"] {
        server.secret(name);
    }
    server.expect_status(200, "POST", "secret/data/prod/no%C3%A4me", &json!({ "data": {} })); // has no URI
    let all = server.expect_status(200, "GET", "secrets?prefix=keyward%2Bkv2://secret/prod/", &Value::Null);
    let uris = |page: &Value, kind: &str| -> Vec<String> {
        let items = page[kind].as_array().unwrap();
        items.iter().map(|item| item.get("uri").unwrap_or(item).as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(uris(&all, "secrets"), ["keyward+kv2://secret/prod/a", "keyward+kv2://secret/prod/b"]);
    assert_eq!(uris(&all, "prefixes"), ["keyward+kv2://secret/prod/c/"]);
    assert_eq!(all["next"], Value::Null);
    let root = server.expect_status(200, "GET", "secrets?prefix=keyward+kv2://secret/", &Value::Null);
    assert_eq!(uris(&root, "prefixes"), ["keyward+kv2://secret/prod/"]);
    let mut seen = String::new();
    let mut after = String::new();
    loop {
        let target = format!("secrets?prefix=keyward+kv2://secret/prod/&limit=1&after={}", after.replace('/', "%2F"));
        let page = server.expect_status(200, "GET", &target, &Value::Null);
        for uri in [uris(&page, "secrets"), uris(&page, "prefixes")].concat() {
            write!(seen, "{} ", uri.trim_start_matches("keyward+kv2://secret/prod/")).unwrap();
        }
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => break,
        }
    }
    assert_eq!(seen, "a b c/ ");
    // `list` reveals names; ids require `read` on the metadata.
    let lister = server.token("lister", "path \"secret/metadata/prod/\" { capabilities = [\"list\"] }");
    let names = server.call(&lister, "GET", "secrets?prefix=keyward+kv2://secret/prod/", &Value::Null).body;
    assert_eq!(uris(&names, "secrets").len(), 2);
    assert!(!names.to_string().contains("secretId") && all.to_string().contains("secretId"));
    let empty = server.expect_status(200, "GET", "secrets?prefix=keyward+kv2://secret/none/", &Value::Null);
    assert_eq!(empty, json!({ "secrets": [], "prefixes": [], "next": null }));
    server.expect_problem("INVALID_FIELD", "GET", "secrets?prefix=keyward+kv2://other/", &Value::Null);
}

#[test]
fn a_mount_called_secrets_keeps_its_paths() {
    let server = Server::dev();
    server.expect_status(204, "POST", "sys/mounts/secrets", &json!({ "type": "kv-v2" }));
    server.expect_status(200, "POST", "secrets/data/app", &json!({ "data": { "a": "b" } }));
    assert_eq!(server.expect_status(200, "GET", "secrets/data/app", &Value::Null)["data"]["data"], json!({ "a": "b" }));
    assert_eq!(server.expect_status(200, "LIST", "secrets/metadata/", &Value::Null)["data"]["keys"], json!(["app"]));
    assert_eq!(server.root("GET", "secrets/aliases/app", &Value::Null).status, 200);
    // The native routes reach it like any other mount.
    let mut body = new_secret("app");
    body["mount"] = json!("secrets");
    assert_eq!(server.expect_status(201, "POST", "secrets", &body)["uri"], "keyward+kv2://secrets/prod/app");
    let list = server.expect_status(200, "GET", "secrets?prefix=keyward+kv2://secrets/", &Value::Null);
    assert_eq!(list["secrets"][0]["uri"], "keyward+kv2://secrets/app");
    let id = list["secrets"][0]["secretId"].as_str().unwrap();
    let read = json!({ "secretId": id, "key": "a" });
    assert_eq!(server.expect_status(200, "POST", "secrets/read", &read)["value"], "b");
    server.expect_problem("SECRET_NOT_FOUND", "GET", "secrets/prod/app", &Value::Null); // not the default mount
    // Secret ids survive a remount.
    let moved = json!({ "from": "secrets", "to": "moved" });
    assert_eq!(server.root("POST", "sys/remount", &moved).status, 200);
    assert_eq!(
        server.expect_status(200, "GET", &format!("secrets/{id}"), &Value::Null)["uri"],
        "keyward+kv2://moved/app"
    );
}

#[test]
fn versions_cannot_be_destroyed_during_retention() {
    let server = Server::start(None);
    let made = server.raw("POST", "sys/init", "content-type: application/json\r\n", "{}");
    let token = made.body["root_token"].as_str().unwrap();
    let expect_status = |method: &str, target: &str, body: &Value| {
        let got = server.call(token, method, target, body);
        assert!(got.status < 300, "{method} {target}: {}", got.body);
        got.body
    };
    // No mount is called `secret` yet.
    let none = server.call(token, "POST", "secrets", &new_secret("kept"));
    assert_eq!((none.status, &none.body["code"]), (400, &json!("INVALID_FIELD")));
    expect_status("POST", "sys/mounts/secret", &json!({ "type": "kv-v2" }));
    let secret =
        format!("secrets/{}", expect_status("POST", "secrets", &new_secret("kept"))["secretId"].as_str().unwrap());
    let write = json!({ "value": "x", "status": "PENDING", "expected_version": 0 });
    expect_status("POST", &format!("{secret}/versions"), &write);
    let kept = server.call(token, "POST", &format!("{secret}/versions/1/destroy"), &Value::Null);
    assert_eq!((kept.status, &kept.body["code"]), (409, &json!("VERSION_STATE_CONFLICT")));
    assert!(kept.body["detail"].as_str().unwrap().contains("retention_min_s"));
}

#[test]
fn denied_request_consumes_last_token_use() {
    let server = Server::dev();
    let policy = "path \"secret/data/prod/*\" { capabilities = [\"read\"] }";
    server.expect_status(204, "POST", "sys/policies/acl/once", &json!({ "policy": policy }));
    let made = server.expect_status(200, "POST", "auth/token/create", &json!({ "policies": ["once"], "num_uses": 1 }));
    let token = made["auth"]["client_token"].as_str().unwrap();
    let accessor = made["auth"]["accessor"].as_str().unwrap();
    let unknown = "secrets/00000000-0000-4000-8000-000000000000";
    assert_eq!(server.call(token, "GET", unknown, &Value::Null).status, 403);
    assert_eq!(server.call(token, "GET", "secrets/prod/x", &Value::Null).status, 401);
    let gone = server.root("POST", "auth/token/lookup-accessor", &json!({ "accessor": accessor }));
    assert_eq!(gone.status, 400);
}

#[test]
fn versions_record_who_created_deleted_and_destroyed_them() {
    let server = Server::dev();
    let ask = json!({ "policies": ["root"], "display_name": "ann", "ttl": "1h" });
    let made = server.expect_status(200, "POST", "auth/token/create", &ask);
    let ann = made["auth"]["client_token"].as_str().unwrap();
    let secret = format!(
        "secrets/{}",
        server.expect_status(201, "POST", "secrets", &new_secret("who"))["secretId"].as_str().unwrap()
    );
    let write = |token, expected: u64| {
        let body = json!({ "value": format!("x{expected}"), "status": "CURRENT", "expected_version": expected });
        let got = server.call(token, "POST", &format!("{secret}/versions"), &body);
        assert_eq!(got.status, 201, "{}", got.body);
    };
    write("root", 0);
    write(ann, 1);
    server.expect_status(204, "DELETE", &format!("{secret}/versions/1"), &Value::Null);
    let who = |by: &Value| format!("{} {}", by["actor"], by["operation"]).replace('"', "");
    let versions = server.expect_status(200, "GET", &format!("{secret}/versions"), &Value::Null);
    let (first, second) = (&versions["versions"][0], &versions["versions"][1]);
    assert_eq!((who(&first["createdBy"]), who(&first["deletedBy"])), ("token update".into(), "token delete".into()));
    assert_eq!((who(&second["createdBy"]), second.get("deletedBy")), ("token-ann update".into(), None));
    assert!(second["createdBy"]["clientId"].is_string());
    assert_eq!(who(&server.expect_status(200, "GET", &secret, &Value::Null)["updatedBy"]), "token delete");

    assert_eq!(server.call(ann, "POST", &format!("{secret}/versions/1/undelete"), &json!({})).status, 204);
    server.expect_status(200, "POST", &format!("{secret}/versions/1/disable"), &json!({}));
    assert_eq!(server.call(ann, "POST", &format!("{secret}/versions/1/destroy"), &Value::Null).status, 200);
    let versions = server.expect_status(200, "GET", &format!("{secret}/versions"), &Value::Null);
    let first = &versions["versions"][0];
    assert_eq!((first.get("deletedBy"), who(&first["destroyedBy"])), (None, "token-ann destroy".into()));
}

#[test]
fn a_relative_path_is_refused_on_every_route_and_audited_with_its_caller() {
    let server = Server::dev();
    let targets = ["secrets/prod/../db", "secrets/prod/db/.", "grants/..", "policies/documents/.", "leases/../grants"];
    for target in targets {
        server.expect_problem("ILLEGAL_SEGMENT", "GET", target, &Value::Null);
    }
    assert_eq!(server.raw("GET", targets[0], "", "").status, 401);
    let audit = server.stop();
    let records: Vec<_> = audit.lines().filter(|line| line.contains("ILLEGAL_SEGMENT")).collect();
    assert_eq!(records.len(), targets.len(), "{audit}");
    assert!(records.iter().all(|line| line.contains("URI_REJECTED") && line.contains("token_jti_hash")), "{records:?}");
}
