//! Contract tests for the providers that can back a mount: this server, another Keyward, HashiCorp Vault, or files.
//! Each must pass the same exchanges on Vault's KV paths, and reject the operations it does not support.

use std::fs;
use std::time::{Duration, Instant};

use keyward_tests::client::{Client, Response};
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Longest a client may wait for an error, however the store fails.
const ERROR_WITHIN: Duration = Duration::from_secs(5);

/// Method, path below the mount, body, expected status, and expected values by JSON pointer.
type Exchange = (&'static str, &'static str, Value, u16, Vec<(&'static str, Value)>);

/// Reads that every versioned provider supports. `app/seed` must exist with one version.
fn reads() -> Vec<Exchange> {
    let value = || json!({ "value": "hunter2" });
    vec![
        ("GET", "data/app/seed", Value::Null, 200, vec![("/data/data", value()), ("/data/metadata/version", json!(1))]),
        ("GET", "data/app/seed?version=1", Value::Null, 200, vec![("/data/data", value())]),
        ("GET", "data/app/seed?version=2", Value::Null, 404, vec![("/errors", json!([]))]),
        ("GET", "data/app", Value::Null, 404, vec![("/errors", json!([]))]),
        ("GET", "data/none", Value::Null, 404, vec![("/errors", json!([]))]),
        ("GET", "subkeys/app/seed", Value::Null, 200, vec![("/data/subkeys", json!({ "value": null }))]),
        (
            "GET",
            "metadata/app/seed",
            Value::Null,
            200,
            vec![("/data/current_version", json!(1)), ("/data/versions/1/destroyed", json!(false))],
        ),
        ("GET", "metadata/none", Value::Null, 404, vec![("/errors", json!([]))]),
        ("LIST", "metadata/", Value::Null, 200, vec![("/data/keys", json!(["app/"]))]),
        ("LIST", "metadata/app", Value::Null, 200, vec![("/data/keys", json!(["seed"]))]),
        ("LIST", "metadata/none", Value::Null, 404, vec![("/errors", json!([]))]),
    ]
}

/// Exchanges for writable providers.
fn changes() -> Vec<Exchange> {
    let write = |data: Value, cas: Value| json!({ "data": data, "options": { "cas": cas } });
    let gone = || vec![("/data/data", Value::Null), ("/data/metadata/destroyed", json!(false))];
    let mismatch = "check-and-set parameter did not match the current version";
    vec![
        ("POST", "data/a b", write(json!({ "user": "ann", "n": 1 }), json!(0)), 200, vec![("/data/version", json!(1))]),
        ("POST", "data/a b", write(json!({}), json!(0)), 400, vec![("/errors/0", json!(mismatch))]),
        ("POST", "data/a b", write(json!({ "user": "bob" }), json!(1)), 200, vec![("/data/version", json!(2))]),
        ("PATCH", "data/a b", json!({ "data": { "more": "<&>" } }), 200, vec![("/data/version", json!(3))]),
        ("GET", "data/a b", Value::Null, 200, vec![("/data/data", json!({ "user": "bob", "more": "<&>" }))]),
        ("GET", "data/a b?version=1", Value::Null, 200, vec![("/data/data", json!({ "user": "ann", "n": 1 }))]),
        // The three kinds of deletion.
        ("DELETE", "data/a b", Value::Null, 204, vec![]),
        ("GET", "data/a b", Value::Null, 404, gone()),
        ("GET", "data/a b?version=2", Value::Null, 200, vec![]),
        ("POST", "undelete/a b", json!({ "versions": [3] }), 204, vec![]),
        ("GET", "data/a b", Value::Null, 200, vec![("/data/metadata/version", json!(3))]),
        ("POST", "delete/a b", json!({ "versions": [1] }), 204, vec![]),
        ("GET", "data/a b?version=1", Value::Null, 404, gone()),
        ("PUT", "destroy/a b", json!({ "versions": [2] }), 204, vec![]),
        ("GET", "data/a b?version=2", Value::Null, 404, vec![("/data/metadata/destroyed", json!(true))]),
        ("POST", "metadata/a b", json!({ "custom_metadata": { "owner": "ann" }, "max_versions": 7 }), 204, vec![]),
        ("PATCH", "metadata/a b", json!({ "custom_metadata": { "team": "db" } }), 204, vec![]),
        (
            "GET",
            "metadata/a b",
            Value::Null,
            200,
            vec![
                ("/data/custom_metadata", json!({ "owner": "ann", "team": "db" })),
                ("/data/max_versions", json!(7)),
                ("/data/versions/2/destroyed", json!(true)),
            ],
        ),
        ("DELETE", "metadata/a b", Value::Null, 204, vec![]),
        ("GET", "data/a b", Value::Null, 404, vec![("/errors", json!([]))]),
        ("PATCH", "data/a b", json!({ "data": {} }), 404, vec![]),
        ("DELETE", "data/none", Value::Null, 204, vec![]),
    ]
}

/// KV version 1: one value for each secret.
fn plain() -> Vec<Exchange> {
    vec![
        ("POST", "app/db", json!({ "user": "ann", "n": 1.0 }), 204, vec![]),
        ("GET", "app/db", Value::Null, 200, vec![("/data", json!({ "user": "ann", "n": 1.0 }))]),
        ("PUT", "app/db", json!({ "user": "bob" }), 204, vec![]),
        ("GET", "app/db", Value::Null, 200, vec![("/data", json!({ "user": "bob" }))]),
        ("LIST", "", Value::Null, 200, vec![("/data/keys", json!(["app/"]))]),
        ("LIST", "app", Value::Null, 200, vec![("/data/keys", json!(["db"]))]),
        ("GET", "app", Value::Null, 404, vec![("/errors", json!([]))]),
        ("DELETE", "app/db", Value::Null, 204, vec![]),
        ("GET", "app/db", Value::Null, 404, vec![("/errors", json!([]))]),
        ("LIST", "", Value::Null, 404, vec![("/errors", json!([]))]),
    ]
}

/// Runs the exchanges against a mount and returns the mismatches.
fn differences(client: &mut Client, mount: &str, exchanges: &[Exchange]) -> Vec<String> {
    let mut found = Vec::new();
    for (verb, path, body, status, expected) in exchanges {
        let description = format!("{verb} {mount}/{path}");
        let path = format!("{mount}/{}", path.replace(' ', "%20"));
        let merge = [("Content-Type", "application/merge-patch+json")];
        let headers: &[_] = if *verb == "PATCH" { &merge } else { &[] };
        let response = client.call_with(verb, &path, headers, Some(body).filter(|body| !body.is_null()));
        if response.status != *status {
            found.push(format!("{description}: {} instead of {status}: {}", response.status, response.text()));
            continue;
        }
        for (pointer, value) in expected {
            let actual = response.json().pointer(pointer).cloned().unwrap_or_default();
            if actual != *value {
                found.push(format!("{description}: {pointer} is {actual}, not {value}"));
            }
        }
    }
    found
}

/// Starts a server that may read files from a temporary directory. Returns the server, its client and the directory.
fn keyward() -> (Server, Client, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path().join("files");
    fs::create_dir_all(files.join("run/app")).unwrap();
    fs::write(files.join("run/app/seed"), "hunter2\n").unwrap();
    fs::write(files.join("secrets.yaml"), "app/seed:\n  value: hunter2\n").unwrap();
    let config = directory.path().join("keyward.toml");
    fs::write(&config, format!("[enforcement]\nyaml_vault_path = {files:?}\nfile_mount_path = {files:?}\n")).unwrap();
    let (config, data) = (config.to_string_lossy(), directory.path().join("data"));
    let server =
        Server::start(&["--config", &config, "--data", &data.to_string_lossy(), "--listen", "127.0.0.1:0", "--plain"]);
    let client = server.client().with_token(&server.initialise());
    (server, client, directory)
}

/// Creates an AppRole for Keyward in a store, with access to these mounts only.
fn role(mut store: Client, mounts: &[&str]) -> Value {
    let all = r#"capabilities = ["create", "read", "update", "patch", "delete", "list"]"#;
    let policy: String = mounts.iter().map(|mount| format!("path \"{mount}/*\" {{ {all} }}\n")).collect();
    store.put("sys/policies/acl/keyward", &json!({ "policy": policy })).expect(204);
    store.post("sys/auth/approle", &json!({ "type": "approle" })).expect(204);
    store.post("auth/approle/role/keyward", &json!({ "token_policies": "keyward", "token_ttl": "1h" })).expect(204);
    let role_id = store.get("auth/approle/role/keyward/role-id").expect(200).json()["data"]["role_id"].clone();
    let created = store.post("auth/approle/role/keyward/secret-id", &json!({})).expect(200).json();
    json!({ "role_id": role_id, "secret_id": created["data"]["secret_id"] })
}

/// Enables a mount backed by a KV engine of an external store.
fn enable(client: &mut Client, kind: &str, mount: &str, address: &str, remote_mount: &str, login: &Value) {
    let mut store = login.clone();
    store["address"] = json!(address);
    store["mount"] = json!(remote_mount);
    client.post(&format!("sys/mounts/{mount}"), &json!({ "type": kind, "store": store })).expect(204);
}

/// Enables KV engines of both versions and writes the seed secret.
fn engines(client: &mut Client) {
    client.post("sys/mounts/two", &json!({ "type": "kv", "options": { "version": "2" } })).expect(204);
    client.post("sys/mounts/one", &json!({ "type": "kv", "options": { "version": "1" } })).expect(204);
    let seed = json!({ "data": { "value": "hunter2" } });
    // Vault initialises a new engine in the background.
    suite::wait_for("the engine accepts a write", Duration::from_secs(10), || {
        (client.post("two/data/app/seed", &seed).status == 200).then_some(())
    });
}

#[test]
fn every_provider_meets_the_contract() {
    let (server, mut client, _folder) = keyward();
    engines(&mut client);
    let other = Server::dev();
    engines(&mut other.client());
    let login = role(other.client(), &["two", "one"]);
    enable(&mut client, "openbao", "bao", &other.address, "two", &login);
    enable(&mut client, "openbao", "bao-one", &other.address, "one", &login);
    for (kind, path) in [("yaml", "secrets.yaml"), ("file", "run")] {
        client.post(&format!("sys/mounts/{kind}"), &json!({ "type": kind, "store": { "path": path } })).expect(204);
    }
    let (mut versioned, mut single) = (vec![("two", "keyward+kv2"), ("bao", "openbao+kv2")], vec!["one", "bao-one"]);
    let vault = Vault::start();
    if let Some(vault) = &vault {
        engines(&mut vault.client());
        let login = role(vault.client(), &["two", "one"]);
        enable(&mut client, "hashicorp", "vault", &vault.address, "two", &login);
        enable(&mut client, "hashicorp", "vault-one", &vault.address, "one", &login);
        versioned.push(("vault", "hashicorp+kv2"));
        single.push("vault-one");
    }

    let mut found = Vec::new();
    for (mount, scheme) in [&versioned[..], &[("yaml", "yaml"), ("file", "file")]].concat() {
        found.extend(differences(&mut client, mount, &reads()));
        let uri = json!({ "uri": format!("{scheme}://{mount}/app/seed#value") });
        let response = client.post("secrets/read", &uri);
        if response.status != 200 || response.json()["data"] != json!({ "value": "hunter2" }) {
            found.push(format!("{uri}: {} {}", response.status, response.text()));
        }
    }
    for (mount, _) in versioned {
        found.extend(differences(&mut client, mount, &changes()));
    }
    for mount in single {
        found.extend(differences(&mut client, mount, &plain()));
    }
    for mount in ["yaml", "file"] {
        for (verb, path, ..) in changes().into_iter().filter(|(verb, ..)| *verb != "GET") {
            let exchange = (verb, path, json!({ "data": {}, "versions": [1], "max_versions": 1 }), 405, vec![]);
            found.extend(differences(&mut client, mount, &[exchange]));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
    drop(server);
}

/// Sends a request and asserts that the response arrives within [`ERROR_WITHIN`].
#[track_caller]
fn in_time(request: impl FnOnce() -> Response) -> Response {
    let started = Instant::now();
    let response = request();
    assert!(started.elapsed() < ERROR_WITHIN, "{:?}: {}", started.elapsed(), response.text());
    response
}

#[test]
fn store_failure_is_reported_promptly_and_spares_other_mounts() {
    let Some(mut vault) = Vault::start() else { return };
    let server = Server::dev();
    let mut client = server.client();
    engines(&mut vault.client());
    let login = role(vault.client(), &["two"]);
    enable(&mut client, "hashicorp", "legacy", &vault.address, "two", &login);
    client.post("secret/data/own", &json!({ "data": { "a": "b" } })).expect(200);
    let read = |client: &mut Client| in_time(|| client.get("legacy/data/app/seed"));
    let fails = |client: &mut Client, why: &str| {
        let response = read(client).expect(503);
        assert!(response.text().contains(why), "{why}: {}", response.text());
        server.client().get("secret/data/own").expect(200);
    };
    let recovers = |client: &mut Client| {
        suite::wait_for("the store's secrets are back", ERROR_WITHIN, || (read(client).status == 200).then_some(()));
    };
    read(&mut client).expect(200);

    vault.client().put("sys/seal", &json!({})).expect(204);
    fails(&mut client, "sealed");
    vault.unseal();
    read(&mut client).expect(200);

    vault.stop();
    fails(&mut client, "nothing answers");
    vault.restart();
    fails(&mut client, "sealed");
    vault.unseal();
    recovers(&mut client);

    vault.freeze(true);
    std::thread::scope(|scope| {
        let mut other = server.client();
        let waiting = scope.spawn(move || in_time(|| other.get("legacy/data/app/seed")));
        let started = Instant::now();
        let mut slowest = Duration::ZERO;
        while !waiting.is_finished() {
            let sent = Instant::now();
            server.client().get("secret/data/own").expect(200);
            slowest = slowest.max(sent.elapsed());
        }
        // A read that queued behind the frozen store would take about as long as the request to the store.
        assert!(slowest < started.elapsed() / 2, "a read of another mount took {slowest:?} of {:?}", started.elapsed());
        assert!(started.elapsed() > Duration::from_secs(1), "the request reached the store");
        let response = waiting.join().unwrap().expect(503);
        assert!(response.text().contains("did not answer in time"), "{}", response.text());
    });
    vault.freeze(false);
    recovers(&mut client);

    // Revoke Keyward's token in the store: the next request logs in again.
    let mut root = vault.client();
    for accessor in root.list("auth/token/accessors").expect(200).json()["data"]["keys"].as_array().unwrap() {
        let accessor = json!({ "accessor": accessor });
        let description = root.post("auth/token/lookup-accessor", &accessor).json();
        if description["data"]["path"] == "auth/approle/login" {
            root.post("auth/token/revoke-accessor", &accessor).expect(204);
        }
    }
    read(&mut client).expect(200);
    // Missing permissions in the store are not the caller's fault, so the status is 502.
    root.delete("sys/policies/acl/keyward").expect(204);
    assert!(read(&mut client).expect(502).text().contains("policies"));
    assert_eq!(client.token(), ROOT);
}
