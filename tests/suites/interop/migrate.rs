//! Live migration from an external store: killed midway, resumed, switched over and rolled back. A second Keyward acts
//! as OpenBao; HashiCorp Vault is used if it is installed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use serde_json::{Value, json};

/// Number of secrets in the store, large enough for the copy to be interrupted midway.
const SECRETS: u64 = 900;
/// Timeout for one step. A step takes seconds; the rest is headroom for a busy machine.
const STEP_MAX: Duration = Duration::from_secs(120);
const MIGRATION: &str = "sys/mounts/legacy/migration";

#[test]
fn migrates_from_openbao_and_back() {
    let store = Server::dev();
    migrate_and_roll_back(
        "openbao",
        &mut store.client(),
        &json!({ "address": store.address, "mount": "secret", "token": ROOT }),
    );
}

#[test]
fn migrates_from_hashicorp_vault_and_back() {
    let Some(store) = Vault::start() else { return };
    let mut client = store.client();
    client.post("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
    let upgraded = || (client.get("secret/config").status == 200).then_some(());
    suite::wait_for("Vault's KV engine is ready", STEP_MAX, upgraded);
    let store_config = json!({ "address": store.address, "mount": "secret", "token": store.root });
    migrate_and_roll_back("hashicorp", &mut client, &store_config);
    migrate_with_ten_uses_per_token(&mut client, &store.address);
}

/// Migrates a KV version 1 engine, and a secret larger than a log entry of a development server.
fn migrate_with_ten_uses_per_token(store: &mut Client, address: &str) {
    let policy = r#"path "*" { capabilities = ["create", "read", "update", "list"] }"#;
    for (path, body) in [
        ("sys/mounts/plain", json!({ "type": "kv" })),
        ("sys/mounts/large", json!({ "type": "kv-v2" })),
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("sys/policies/acl/keyward", json!({ "policy": policy })),
        ("auth/approle/role/keyward", json!({ "token_policies": "keyward", "token_num_uses": 10 })),
        ("auth/approle/role/keyward/role-id", json!({ "role_id": "r" })),
    ] {
        store.post(path, &body).expect(204);
    }
    store.post("auth/approle/role/keyward/custom-secret-id", &json!({ "secret_id": "s" })).expect(200);
    let keyward = Server::dev();
    let mut client = keyward.client();
    let mount = |client: &mut Client, mount: &str| {
        let store = json!({ "address": address, "mount": mount, "role_id": "r", "secret_id": "s" });
        client.post("sys/mounts/legacy", &json!({ "type": "hashicorp", "store": store })).expect(204);
    };
    let run = |client: &mut Client, step: &str, state: &str| {
        begin(client, step);
        let done = await_step(client);
        assert_eq!((&done["state"], &done["notes"]), (&json!(state), &json!([])), "{done}");
    };

    mount(&mut client, "plain");
    for number in 0..40 {
        client.post(&format!("legacy/app/{number}"), &json!({ "k": format!("<{number}>") })).expect(204);
    }
    for (step, state) in [("copy", "copied"), ("verify", "verified"), ("switch", "switched")] {
        run(&mut client, step, state);
    }
    assert_eq!(client.get("legacy/app/39").expect(200).json()["data"]["k"], "<39>");
    // Vault escapes these characters, so the two sides differ in their text.
    client.post("legacy/app/7", &json!({ "k": "<changed>" })).expect(204);
    run(&mut client, "back", "copied");
    assert_eq!(store.get("plain/app/7").expect(200).json()["data"]["k"], "<changed>");
    client.delete("sys/mounts/legacy").expect(204);

    suite::wait_for("Vault's KV engine is ready", STEP_MAX, || (store.get("large/config").status == 200).then_some(()));
    mount(&mut client, "large");
    client.get("legacy/metadata/?list=true").expect(404);
    for _ in 0..6 {
        write(store, "large/data/a", &"x".repeat(900_000)).expect(200);
    }
    run(&mut client, "copy", "copied");
    run(&mut client, "verify", "verified");
}

fn migrate_and_roll_back(kind: &str, store: &mut Client, store_config: &Value) {
    for number in 0..SECRETS {
        for version in 1..=2 {
            write(store, &format!("secret/data/app/{number}"), &format!("{number} {version}")).expect(200);
        }
    }
    store.post("secret/config", &json!({ "max_versions": 7, "delete_version_after": "3h" })).expect(204);
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut keyward = Server::durable(&data);
    let root = keyward.initialise();
    let mut client = keyward.client().with_token(&root);
    client.post("sys/mounts/legacy", &json!({ "type": kind, "store": store_config })).expect(204);

    begin(&mut client, "copy");
    let cut = || Some(state(&mut client)).filter(|state| state["secrets"].as_u64() > Some(0));
    let (cut, _) = suite::wait_for("some secrets are copied", STEP_MAX, cut);
    assert_eq!(cut["state"], "copying", "too few secrets to interrupt the copy");
    keyward.kill();
    let keyward = Server::durable(&data);
    let mut client = keyward.client().with_token(&root);
    let copied = await_step(&mut client);
    assert_eq!((&copied["state"], &copied["secrets"]), (&json!("copied"), &json!(SECRETS)), "{copied}");
    begin(&mut client, "verify");
    assert_eq!(await_step(&mut client)["notes"], json!([]));

    let writer = Writer::start(client.with_token(&root));
    begin(&mut client, "switch");
    let switched = await_step(&mut client);
    assert_eq!((&switched["state"], &switched["here"]), (&json!("switched"), &json!(true)), "{switched}");
    let written = writer.stop();
    assert!(written.values().sum::<u64>() > 0);
    for (path, version) in &written {
        let found = client.get(path).expect(200).json()["data"].clone();
        assert_eq!(
            (&found["data"]["k"], &found["metadata"]["version"]),
            (&json!(version.to_string()), &json!(version))
        );
    }
    let config = client.get("legacy/config").expect(200).json()["data"].clone();
    assert_eq!((&config["max_versions"], &config["delete_version_after"]), (&json!(7), &json!("3h0m0s")));
    client.post("legacy/config", &json!({ "max_versions": 8 })).expect(204);
    let read = json!({ "uri": format!("{kind}+kv2://legacy/app/7?version=1") });
    assert_eq!(client.post("secrets/read", &read).expect(200).json()["data"]["k"], "7 1");

    write(&mut client, "legacy/data/app/7", "7 3").expect(200);
    begin(&mut client, "back");
    let back = await_step(&mut client);
    assert_eq!(
        (&back["state"], &back["here"], &back["notes"]),
        (&json!("copied"), &json!(false), &json!([])),
        "{back}"
    );
    let there = store.get("secret/data/app/7").expect(200).json()["data"].clone();
    assert_eq!((&there["data"]["k"], &there["metadata"]["version"]), (&json!("7 3"), &json!(3)));
    assert_eq!(store.get("secret/config").expect(200).json()["data"]["max_versions"], 8);
    for (path, version) in written {
        let there = store.get(&path.replace("legacy/", "secret/")).expect(200).json();
        assert_eq!(there["data"]["metadata"]["version"], version, "{path}");
    }
    begin(&mut client, "cancel");
    assert_eq!(await_step(&mut client)["state"], "none");
}

fn write(client: &mut Client, path: &str, value: &str) -> keyward_tests::client::Response {
    client.post(path, &json!({ "data": { "k": value } }))
}

fn begin(client: &mut Client, step: &str) {
    client.post(MIGRATION, &json!({ "step": step })).expect(200);
}

fn state(client: &mut Client) -> Value {
    client.get(MIGRATION).expect(200).json()["data"].clone()
}

/// Waits for the running step to finish and returns the migration state.
fn await_step(client: &mut Client) -> Value {
    let is_running = |state: &Value| state["state"].as_str().is_some_and(|state| state.ends_with("ing"));
    let poll = || Some(state(client)).filter(|state| !is_running(state));
    suite::wait_for("the step is done", STEP_MAX, poll).0
}

/// Background thread that writes secrets to the mount sequentially until stopped.
struct Writer {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<BTreeMap<String, u64>>,
}

impl Writer {
    fn start(mut client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut written = BTreeMap::new();
            for number in (0..40).cycle() {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                let path = format!("legacy/data/hot/{number}");
                let version = written.entry(path.clone()).or_insert(0);
                let value = (*version + 1).to_string();
                let response = write(&mut client, &path, &value).expect(200).json();
                *version += 1;
                assert_eq!(response["data"]["version"], *version, "{path}");
            }
            written
        });
        Self { stop, thread }
    }

    /// Stops the writer and returns the number of versions written per path.
    fn stop(self) -> BTreeMap<String, u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("every write succeeds")
    }
}
