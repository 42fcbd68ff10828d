//! Backup and restore with the real binary: loss of a cluster, every seal type, invalid files, crashes, individual
//! secrets, and the `vault` CLI.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use keyward_backup::format;
use keyward_backup::format::BackupError;
use keyward_tests::client::Client;
use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::server::{ROOT, Server, binary};
use keyward_tests::{archive, prerequisite, suite, tenant};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Runs a command line in `dir`. Returns stdout and stderr combined, on success and on failure.
fn run(program: &Path, dir: &Path, (address, token): (&str, &str), line: &str, input: &str) -> Result<String, String> {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir(dir);
    command.env("HOME", dir).env("VAULT_ADDR", address).env("VAULT_TOKEN", token).args(line.split_whitespace());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    let output = child.wait_with_output().unwrap();
    let cli_output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    eprintln!("$ {line}\n{cli_output}");
    if output.status.success() { Ok(cli_output) } else { Err(cli_output) }
}

#[track_caller]
fn assert_contains(cli_output: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| cli_output.contains(part)), "{parts:?} in:\n{cli_output}");
}

fn put(client: &mut Client, path: &str, value: &str) {
    client.put(&format!("secret/data/{path}"), &json!({ "data": { "v": value } })).expect(200);
}

#[track_caller]
fn get(client: &mut Client, path: &str) -> Value {
    client.get(&format!("secret/data/{path}")).expect(200).json()["data"]["data"]["v"].take()
}

fn token(client: &mut Client, name: &str, policy: &str, kind: &str) -> String {
    client.put(&format!("sys/policies/acl/{name}"), &json!({ "policy": policy })).expect(204);
    let created =
        client.post("auth/token/create-orphan", &json!({ "policies": [name], "type": kind })).expect(200).json();
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

fn lines(keys: &Value) -> String {
    keys.as_array().unwrap().iter().map(|key| format!("{}\r\n", key.as_str().unwrap())).collect()
}

/// A single node whose data directory is `name` inside the commands' working directory.
struct Node<'a> {
    server: Server,
    dir: &'a Path,
    data: PathBuf,
    token: String,
}

impl<'a> Node<'a> {
    fn start(dir: &'a TempDir, name: &str, seal: &str, token: &str) -> Self {
        let data = dir.path().join(name);
        let server =
            Server::start(&["--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--plain", "--seal", seal]);
        Self { server, dir: dir.path(), data, token: token.to_owned() }
    }

    /// Starts, initialises and unseals a node, and writes `secret/kept`. Also returns the init response.
    fn with_secret(dir: &'a TempDir, name: &str, seal: &str, init: &Value) -> (Self, Value) {
        let mut node = Self::start(dir, name, seal, "");
        let created = node.client().put("sys/init", init).expect(200).json();
        node.token = created["root_token"].as_str().unwrap().to_owned();
        node.unseal(&lines(&created["keys"]));
        node.keyward("secrets enable -path=secret kv-v2").unwrap();
        put(&mut node.client(), "kept", name);
        (node, created)
    }

    fn client(&self) -> Client {
        Client::new(&self.server.address, &self.token)
    }

    fn keyward(&self, line: &str) -> Result<String, String> {
        self.keyward_with_input(line, "")
    }

    fn keyward_with_input(&self, line: &str, input: &str) -> Result<String, String> {
        run(binary(), self.dir, (&self.server.address, &self.token), line, input)
    }

    fn unseal(&self, keys: &str) {
        keys.lines().for_each(|key| drop(self.client().put("sys/unseal", &json!({ "key": key })).expect(200)));
    }

    fn crash(&mut self) {
        self.server.kill();
        self.server = Server::durable(&self.data);
    }

    /// Waits until the node serves requests and returns the value of `secret/kept`.
    fn stored_value(&self) -> Value {
        suite::wait_for("the node serves requests", SETTLE_MAX, || {
            (self.client().get("sys/mounts").status != 503).then_some(())
        });
        get(&mut self.client(), "kept")
    }
}

#[test]
fn a_cluster_is_backed_up_under_load_lost_and_restored() {
    const WRITERS: usize = 6;
    let mut cluster = Cluster::start(3);
    let (dir, root) = (cluster.folder().to_owned(), cluster.root.clone());
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
    let keyward = |node: usize, token: &str, line: &str| run(binary(), &dir, (&addresses[node], token), line, "");
    let mut step = Instant::now();
    let mut took = |what: &str| eprintln!("{what}: {:.2?}", std::mem::replace(&mut step, Instant::now()).elapsed());
    let value = |writer: usize, number: u64| format!("plain-value-{writer}-{number} ").repeat(500);
    let acl = r#"path "sys/storage/raft/snapshot" { capabilities = ["read"] }"#;
    let saver = token(&mut cluster.client(0), "plain-name", acl, "service");
    let (old_id, old_join) = (cluster.server(0).seal_status()["cluster_id"].take(), cluster.join_token(0, &json!({})));

    let (written, stop) = ([const { AtomicU64::new(0) }; WRITERS], AtomicBool::new(false));
    let counts = || written.each_ref().map(|count| count.load(SeqCst));
    let acknowledged = std::thread::scope(|scope| {
        for (writer, count) in written.iter().enumerate() {
            let (mut client, stop) = (cluster.client(writer % 3), &stop);
            scope.spawn(move || {
                for number in (0..).take_while(|_| !stop.load(SeqCst)) {
                    put(&mut client, &format!("plain-name{writer}/{number}"), &value(writer, number));
                    count.store(number + 1, SeqCst);
                }
            });
        }
        suite::try_wait(SETTLE_MAX, || counts().iter().all(|count| *count >= 50).then_some(()));
        took("written");
        let acknowledged = counts();
        let saved = keyward(1, &saver, "operator backup all.snap");
        stop.store(true, SeqCst);
        saved.unwrap();
        acknowledged
    });
    took("backed up");
    assert_ne!(counts(), acknowledged, "writes continued during the backup");
    let file = fs::read(dir.join("all.snap")).unwrap();
    assert!(archive::members(&file).len() > 6, "several parts");
    assert!(!file.windows(9).any(|bytes| bytes == b"plain-nam" || bytes == b"plain-val"));
    cluster.client(0).with_token(&saver).get("secret/data/plain-name0/0").expect(403);
    assert_contains(&keyward(0, &saver, "operator raft snapshot restore all.snap").unwrap_err(), &["may not write"]);
    assert_contains(
        &keyward(0, &root, "operator raft snapshot restore -force all.snap").unwrap_err(),
        &["one of several"],
    );

    fs::copy(cluster.nodes[2].data.join("seal/key"), dir.join("safe.key")).unwrap();
    for node in 0..3 {
        cluster.kill(node);
        fs::rename(&cluster.nodes[node].data, dir.join(format!("lost{node}"))).unwrap();
    }
    cluster.restart(0);
    took("lost, and an empty node started");
    assert_contains(&keyward(0, "", "operator restore all.snap").unwrap_err(), &["no key is available", "a key file"]);
    let cli_output = keyward(0, "", "operator restore -key-file=safe.key all.snap").unwrap();
    assert_contains(
        &cli_output,
        &[
            "safe.key opens it",
            "revoked since then work again",
            "missing from CRLs",
            "blocked or offboarded",
            "operator resume",
        ],
    );
    took("restored");
    assert_ne!(cluster.server(0).seal_status()["cluster_id"], old_id);
    for node in [1, 2] {
        let join = cluster.join_token(0, &json!({}));
        cluster.join(node, &join).unwrap();
    }
    cluster.settle();
    took("three voters again");
    for (writer, acknowledged) in acknowledged.into_iter().enumerate() {
        let mut client = cluster.client(writer % 3);
        let listed = client.list(&format!("secret/metadata/plain-name{writer}")).expect(200).json();
        let found = listed["data"]["keys"].as_array().unwrap().len() as u64;
        assert!(found >= acknowledged);
        // There are no gaps, because the backup is a point-in-time snapshot.
        (0..found).for_each(|n| assert_eq!(get(&mut client, &format!("plain-name{writer}/{n}")), value(writer, n)));
    }
    took("read back");
    assert_contains(&keyward(2, &root, "status").unwrap(), &["Paused", "operator resume"]);
    assert_contains(&keyward(2, &saver, "operator resume").unwrap_err(), &["may not write"]);
    keyward(2, &root, "operator resume").unwrap();
    cluster.await_applied(&[0, 1, 2]);
    assert!(!keyward(1, &root, "status").unwrap().contains("Paused"));

    // Destroy a folder, then restore it through a follower.
    let follower = cluster.others(&[cluster.await_leader(&[0, 1, 2]).0])[0];
    let mut client = cluster.client(follower);
    (0..50).for_each(|n| drop(client.delete(&format!("secret/metadata/plain-name0/{n}")).expect(204)));
    assert_contains(
        &keyward(follower, &root, "operator restore -path=secret/plain-name0 all.snap").unwrap(),
        &["50 restored"],
    );
    (0..50).for_each(|n| assert_eq!(get(&mut client, &format!("plain-name0/{n}")), value(0, n)));
    took("a folder destroyed and restored");

    cluster.kill(2);
    fs::remove_dir_all(&cluster.nodes[2].data).unwrap();
    assert_contains(&cluster.join(2, &old_join).unwrap_err(), &["cluster"]);
    drop(fs::remove_dir_all(&cluster.nodes[2].data));
    fs::rename(dir.join("lost2"), &cluster.nodes[2].data).unwrap();
    cluster.restart(2);
    cluster.wait("an old node is refused", || cluster.server(2).stderr().contains("not of this cluster").then_some(()));
}

#[test]
fn every_seal_opens_its_backup() {
    for (seal, init, field, needs) in [
        ("shamir", json!({ "secret_shares": 3, "secret_threshold": 2 }), "keys_base64", "2 of 3 unseal shares"),
        (
            "key_file",
            json!({ "recovery_shares": 3, "recovery_threshold": 2 }),
            "recovery_keys",
            "2 of 3 recovery shares",
        ),
        ("passphrase", json!({ "passphrase": "four words, one comma" }), "", "the passphrase"),
    ] {
        let dir = TempDir::new().unwrap();
        let (old, created) = Node::with_secret(&dir, "old", seal, &init);
        let keys = init["passphrase"].as_str().map_or_else(|| lines(&created[field]), str::to_owned);
        old.keyward("operator rotate").unwrap();
        old.keyward("operator raft snapshot save a.snap").unwrap();

        let mut new = Node::start(&dir, "new", seal, &old.token);
        assert_contains(
            &new.keyward_with_input("operator restore a.snap", "another").unwrap_err(),
            &["does not open", needs],
        );
        // Shares in the form in which they were printed.
        let label = if seal == "passphrase" { "" } else { "Unseal Key 1: " };
        let printed: Vec<_> = keys.lines().map(|line| format!("{label}{line}")).collect();
        fs::write(dir.path().join("keys"), printed.join("\n")).unwrap();
        new.keyward("operator restore -dry-run -key-file=keys a.snap").unwrap();
        let with = seal.replace("key_file", "recovery");
        old.keyward(&format!("operator seals check -with={with} -key-file=keys")).unwrap();

        new.keyward_with_input("operator restore a.snap", &keys).unwrap();
        assert_eq!(get(&mut new.client(), "kept"), "old");
        new.crash();
        assert_eq!(new.server.seal_status()["sealed"], seal != "key_file");
        new.unseal(&keys);
        assert_eq!(new.stored_value(), "old");

        // Supply the keys later, after a crash between the two phases of the restore.
        let mut later = Node::start(&dir, "later", seal, &old.token);
        assert_contains(&later.keyward("operator restore -unseal-later a.snap").unwrap(), &["operator unseal"]);
        later.crash();
        later.unseal(&keys);
        assert_eq!(later.stored_value(), "old");
        assert_ne!(later.server.seal_status()["cluster_id"], old.server.seal_status()["cluster_id"]);
        later.crash();
        assert_eq!(later.server.seal_status()["sealed"], seal != "key_file");
    }
}

#[test]
fn a_second_seal_restores_and_replaced_shares_stay_replaced() {
    let (dir, shape) = (TempDir::new().unwrap(), json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let (mut old, created) = Node::with_secret(&dir, "old", "shamir", &shape);
    let first = lines(&created["keys"]);
    // A rekey without verification keeps the previous shares valid for a while, and the backup includes them.
    let nonce = old.client().put("sys/rekey/init", &shape).expect(200).json()["nonce"].take();
    let rekeyed = old.client().put("sys/rekey/update", &json!({ "nonce": nonce, "key": first.trim() })).expect(200);
    let second = lines(&rekeyed.json()["keys"]);
    old.keyward("operator backup rekeyed.snap").unwrap();
    let unlucky = Node::start(&dir, "unlucky", "shamir", &old.token);
    unlucky.keyward("operator restore -unseal-later rekeyed.snap").unwrap();
    unlucky.keyward_with_input("operator unseal -with=previous", &first).unwrap();
    assert_eq!(unlucky.stored_value(), "old");
    old.keyward_with_input("operator seals add key_file", &second).unwrap();
    let seals = |node: &Node<'_>| node.server.seal_status()["keyward_seals"].take();
    let both = json!(["keyfile", "shamir"]);
    suite::wait_for("the key file is enrolled", SETTLE_MAX, || (seals(&old) == both).then_some(()));
    old.keyward("operator backup both.snap").unwrap();

    for (name, flag, typed) in [("by-file", "-key-file=old/seal/key", ""), ("by-share", "", &second)] {
        let mut new = Node::start(&dir, name, "shamir", &old.token);
        new.keyward_with_input("operator restore both.snap", &first).unwrap_err();
        new.keyward_with_input(&format!("operator restore {flag} both.snap"), typed).unwrap();
        new.crash();
        assert_eq!(new.stored_value(), "old");
        assert!(seals(&new) == both && new.server.seal_status()["type"] == "shamir");
    }

    // Restore in place, on a node that has opened its cluster port.
    let stale_token = old.keyward("operator join-token").unwrap();
    put(&mut old.client(), "kept", "later");
    old.keyward("operator raft snapshot restore rekeyed.snap").unwrap();
    assert_contains(
        &old.keyward("audit search -rights -secret=secret/").unwrap(),
        &["restore a backup, with the members"],
    );
    let late = old.keyward_with_input(
        "server --join - --data late --listen 127.0.0.1:0 --plain",
        stale_token.lines().next().unwrap(),
    );
    assert_contains(&late.unwrap_err(), &["make a new join token"]);
    old.keyward("operator join-token").unwrap();
    old.crash();
    assert_eq!((old.stored_value(), seals(&old)), (json!("old"), both));
    assert!(!old.keyward("operator seals list").unwrap().contains("previous"));
}

/// The first join token gives a node a Raft address. That is a membership change, but the node remains the only member.
#[test]
fn single_node_is_not_mistaken_for_a_cluster_during_a_membership_change() {
    // The change takes only a millisecond or two, so a single attempt would usually miss it.
    for _ in 0..12 {
        let dir = TempDir::new().unwrap();
        let (node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
        let (mut operator, mut client, began) = (node.client(), node.client(), Instant::now());
        std::thread::scope(|scope| {
            scope.spawn(|| drop(operator.post("sys/cluster/join-token", &json!({})).expect(200)));
            while !node.server.stderr().contains("the members changed") {
                assert!(began.elapsed() < SETTLE_MAX);
                assert_contains(
                    &client.post("sys/storage/raft/snapshot", &json!({})).expect(400).text(),
                    &["not a backup"],
                );
            }
        });
    }
}

#[test]
fn restore_keeps_or_revokes_tokens_and_pauses_external_stores() {
    let (dir, store) = (TempDir::new().unwrap(), Server::dev());
    let (old, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let mount = json!({ "type": "openbao", "store": { "address": store.address, "mount": "secret", "token": ROOT } });
    old.client().post("sys/mounts/legacy", &mount).expect(204);
    let acl = r#"path "secret/*" { capabilities = ["read"] }"#;
    let tokens = ["service", "batch"].map(|kind| token(&mut old.client(), "app", acl, kind));
    let reads = |node: &Node<'_>, token: &str| node.client().with_token(token).get("secret/data/kept").status;
    old.keyward("egress allow secret/ https://a.example/ -in=body").unwrap();
    old.keyward("operator backup a.snap").unwrap();

    let mut new = Node::start(&dir, "new", "key_file", &old.token);
    fs::create_dir_all(new.data.join("seal")).unwrap();
    fs::copy(old.data.join("seal/key"), new.data.join("seal/key")).unwrap();
    assert_contains(
        &new.keyward("operator restore -dry-run a.snap").unwrap(),
        &["own key file opens it", "Nothing was changed"],
    );
    new.keyward("operator restore a.snap").unwrap();
    assert_contains(&new.keyward("egress list secret/kept").unwrap(), &["(inherited)", "https://a.example/"]);
    new.crash();
    assert_eq!(tokens.each_ref().map(|token| reads(&new, token)), [200, 200]);
    assert_contains(
        &new.client().put("legacy/data/a", &json!({ "data": { "v": "x" } })).expect(503).text(),
        &["operator resume"],
    );
    store.client().get("secret/data/a").expect(404);
    new.keyward("operator resume").unwrap();
    new.client().put("legacy/data/a", &json!({ "data": { "v": "x" } })).expect(200);

    // This node already has its own key file. It keeps it, and the old key also opens its backups.
    let mut clean = Node::start(&dir, "clean", "key_file", "");
    fs::create_dir_all(clean.data.join("seal")).unwrap();
    fs::write(clean.data.join("seal/key"), "A".repeat(43) + "=").unwrap();
    let cli_output = clean.keyward("operator restore -revoke-tokens -key-file=old/seal/key a.snap").unwrap();
    clean.token = cli_output.split("not shown again: ").nth(1).unwrap().lines().next().unwrap().to_owned();
    let fresh = token(&mut clean.client(), "app", acl, "batch");
    for _ in 0..2 {
        assert_eq!(
            [&tokens[0], &tokens[1], &old.token, &fresh].map(|token| reads(&clean, token)),
            [403, 403, 403, 200]
        );
        clean.crash();
    }
    clean.keyward("operator backup b.snap").unwrap();
    clean.keyward("operator raft snapshot inspect -key-file=old/seal/key b.snap").unwrap();
}

/// Flips each bit at both ends of the file and a sample of the rest, or with `KEYWARD_LONG=1` every bit.
#[test]
fn every_bit_flip_in_a_backup_is_detected_or_harmless() {
    let dir = TempDir::new().unwrap();
    let (node, _) = Node::with_secret(&dir, "node", "key_file", &json!({}));
    node.keyward("operator backup a.snap").unwrap();
    let file = fs::read(dir.path().join("a.snap")).unwrap();
    drop(node);
    format::check(&file[..]).unwrap();
    let (members, is_long, mut detected, mut harmless) = (archive::members(&file), suite::long(), 0, 0);
    let is_chosen = |bit: &usize| is_long || bit.is_multiple_of(101) || !(32..file.len() - 32).contains(&(bit / 8));
    for bit in (0..8 * file.len()).filter(is_chosen) {
        let mut bad = file.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        if format::check(&bad[..]).is_ok() {
            assert!(archive::members(&bad) == members, "bit {} of byte {} went unnoticed", bit % 8, bit / 8);
            harmless += 1;
        } else {
            detected += 1;
        }
        if (bit + 1).is_multiple_of(8 * 1024) || bit + 1 == 8 * file.len() {
            eprintln!("{} of {} bytes: {detected} flips detected, {harmless} harmless", bit / 8 + 1, file.len());
        }
    }
    assert!(detected > 500, "only {detected} flips were detected");
}

#[test]
fn bad_backups_and_a_kill_change_nothing() {
    let dir = TempDir::new().unwrap();
    let (old, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    old.keyward("operator backup a.snap").unwrap();
    let (file, key) = (fs::read(dir.path().join("a.snap")).unwrap(), suite::read(old.data.join("seal/key")));
    let flipped = |at: usize| [&file[..at], &[file[at] ^ 1], &file[at + 1..]].concat();
    // Skip the 10-byte gzip header, which does not affect the content.
    for at in (10..file.len()).step_by(13).chain(file.len() - 13..file.len()) {
        assert!(matches!(format::check(&file[..at]), Err(BackupError::Truncated(_))), "cut at {at}");
        assert!(format::check(&flipped(at)[..]).is_err(), "flipped at {at}");
    }
    let changed = |member: usize, change: &dyn Fn(&mut Vec<u8>)| {
        let mut members = archive::members(&file);
        change(&mut members[member].1);
        archive::pack(&members)
    };
    let with = |field: &str, value: u64| {
        changed(0, &|text| {
            let mut manifest: Value = serde_json::from_slice(text).unwrap();
            manifest[field] = json!(value);
            *text = manifest.to_string().into_bytes();
        })
    };
    let newer = with("format", 99);
    assert_eq!(format::check_copy(&newer[..]).unwrap().manifest.data_format(), 99);
    assert!(format::check_copy(&newer[..newer.len() - 9]).is_err());
    let mut new = Node::start(&dir, "new", "key_file", &old.token);
    for (bad, message) in [
        (file[..file.len() / 2].to_vec(), "cut off"),
        (flipped(file.len() / 3), "damaged"),
        ([&file[..], &file[..]].concat(), "follows its last member"),
        (b"{\"errors\":[]}".to_vec(), "not a backup"),
        (Vec::new(), "not a backup"),
        (with("ConfigurationIndex", 1), "Vault or OpenBao"),
        (with("format", 99), "newer release"),
        (with("restore_format", 99), "newer release"),
        (with("keyward_backup", 99), "newer release"),
        (with("created", 1), "signature"),
        (changed(1, &|part| *part.last_mut().unwrap() ^= 1), "signature"),
    ] {
        fs::write(dir.path().join("bad.snap"), &bad).unwrap();
        assert_contains(&new.keyward("operator restore -key-file=old/seal/key bad.snap").unwrap_err(), &[message]);
        let sent = new.client().send("POST", "/v1/sys/restore", &[("Keyward-Backup-Key", key.trim())], Some(&bad));
        assert_contains(&sent.unwrap().expect(400).text(), &[message]);
        for path in ["/v1/sys/storage/raft/snapshot-force", "/v1/sys/restore/secrets?path=secret"] {
            let sent = old.client().send("POST", path, &[("X-Vault-Token", &old.token)], Some(&bad));
            assert_contains(&sent.unwrap().expect(400).text(), &[message]);
        }
    }
    assert_contains(
        &new.client().send("POST", "/v1/sys/restore", &[], Some(&file)).unwrap().expect(400).text(),
        &["a key file"],
    );
    assert_contains(
        &old.client().send("POST", "/v1/sys/restore", &[], Some(&file)).unwrap().expect(400).text(),
        &["initialized"],
    );
    assert_contains(&old.keyward("operator restore a.snap").unwrap_err(), &["operator raft snapshot restore"]);
    assert!(old.server.seal_status()["paused"].is_null() && !new.data.join("seal/key").exists());

    let staged = new.data.join("state/restore");
    suite::wait_for("the staged files are removed", SETTLE_MAX, || (!staged.exists()).then_some(()));
    let mut upload = TcpStream::connect(new.server.address.trim_start_matches("http://")).unwrap();
    let (key, length) = (key.trim(), file.len());
    write!(
        upload,
        "POST /v1/sys/restore HTTP/1.1\r\nHost: a\r\nKeyward-Backup-Key: {key}\r\nContent-Length: {length}\r\n\r\n"
    )
    .unwrap();
    upload.write_all(&file[..length / 2]).unwrap();
    suite::wait_for("the upload begins", SETTLE_MAX, || staged.exists().then_some(()));
    new.crash();
    assert!(new.server.seal_status()["initialized"] == false && !staged.exists());
    new.keyward("operator restore -key-file=old/seal/key a.snap").unwrap();
    assert_eq!(new.stored_value(), "old");
}

#[test]
fn a_kill_while_the_state_is_installed_leaves_all_or_nothing() {
    let dir = TempDir::new().unwrap();
    let (old, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    old.keyward("operator backup a.snap").unwrap();
    let line = "operator restore -key-file=old/seal/key a.snap";
    for (round, sign) in
        ["seal/key", "cluster/recovery.json", "state/state-1.db", "state/state.current"].iter().enumerate()
    {
        let mut new = Node::start(&dir, &format!("new{round}"), "key_file", &old.token);
        let address = new.server.address.clone();
        std::thread::scope(|scope| {
            let restoring = scope.spawn(|| run(binary(), dir.path(), (&address, ""), line, ""));
            while !new.data.join(sign).exists() && !restoring.is_finished() {
                std::thread::yield_now();
            }
            new.crash();
        });
        if new.server.seal_status()["initialized"] == false {
            new.keyward(line).unwrap();
        }
        assert_eq!(new.stored_value(), "old");
        let status = new.server.seal_status();
        assert!(status["paused"] == true && status["cluster_id"] != old.server.seal_status()["cluster_id"]);
        put(&mut new.client(), "kept", "later");
        new.crash();
        assert_eq!(new.stored_value(), "later");
    }
}

#[test]
fn restores_secrets_as_new_versions_subject_to_policies() {
    let dir = TempDir::new().unwrap();
    let (mut node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let mut client = node.client();
    for name in ["app/db", "app/api", "app/same", "app/old", "app/tls/key", "app/hidden", "apple"] {
        put(&mut client, &format!("prod/{name}"), name);
    }
    for line in [
        "secrets enable -path=flat kv",
        "kv put flat/a v=1",
        "kv put flat/b v=1",
        "kv delete secret/prod/app/old",
        "kv metadata put -cas-required=true -custom-metadata=team=web secret/prod/app/tls/key",
        "operator backup a.snap",
        "operator rotate",
        "kv destroy -force=erases -versions=1 secret/prod/app/db",
        "kv metadata delete -force=erases secret/prod/app/tls/key",
        "kv delete -force=erases flat/a",
        "kv put flat/b v=2",
    ] {
        node.keyward(line).unwrap();
    }
    ["app/api", "app/hidden", "app/new", "apple"]
        .iter()
        .for_each(|name| put(&mut client, &format!("prod/{name}"), "later"));
    assert_contains(
        &node.keyward("operator restore -dry-run -path=secret/prod/app a.snap").unwrap(),
        &["4 to restore"],
    );
    assert_contains(
        &node.keyward("operator restore -path=secret/none a.snap").unwrap_err(),
        &["no secret at or below"],
    );
    assert_contains(&node.keyward("operator restore -path=cubbyhole a.snap").unwrap_err(), &["not below a KV mount"]);
    assert_contains(&node.keyward("operator restore -path=flat a.snap").unwrap_err(), &["1 restored, 1 failed"]);
    assert_eq!(["flat/a", "flat/b"].map(|path| client.get(path).json()["data"]["v"].take()), ["1", "2"]);

    let acl = r#"path "sys/restore/secrets" { capabilities = ["update"] }
        path "secret/data/prod/*" { capabilities = ["read", "create", "update"] }
        path "secret/data/prod/app/api" { capabilities = ["read"] }
        path "secret/data/prod/app/hidden" { capabilities = ["update"] }"#;
    let root = std::mem::replace(&mut node.token, token(&mut client, "team", acl, "service"));
    let cli_output = node.keyward("operator restore -path=secret/prod/app a.snap").unwrap_err();
    assert_contains(&cli_output, &["restored as version 2", "2 restored, 1 unchanged, 1 skipped, 2 denied"]);
    assert_contains(&cli_output, &["secrets newer than the backup stay", "-recursive secret/prod/app/`"]);
    assert!(!cli_output.contains("hidden"));
    let values = ["app/db", "app/tls/key", "app/api", "app/hidden", "app/new", "apple"]
        .map(|name| get(&mut client, &format!("prod/{name}")));
    assert_eq!(values, ["app/db", "app/tls/key", "later", "later", "later", "later"]);
    let metadata = client.get("secret/metadata/prod/app/tls/key").json()["data"].take();
    assert!(metadata["cas_required"] == true && metadata["custom_metadata"]["team"] == "web", "{metadata}");

    let files = fs::read_dir(node.data.join("audit")).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap());
    let trail: String =
        files.map(|bytes| suite::without_padding(&String::from_utf8_lossy(&bytes)).to_owned()).collect();
    let restore: Value =
        serde_json::from_str(trail.lines().rfind(|line| line.contains("\"restore\"")).unwrap()).unwrap();
    let request = restore["request_id"].as_str().unwrap_or_else(|| panic!("{restore}"));
    let count = |text: &str| trail.lines().filter(|line| line.contains(request) && line.contains(text)).count();
    assert_eq!((count("\"success\""), count("\"deny\"")), (3, 2), "the request, and each secret");

    node.token = root;
    assert_contains(&node.keyward("operator restore -path=secret/prod/app/api a.snap").unwrap(), &["as version 3"]);
    assert_eq!(get(&mut client, "prod/app/api?version=2"), "later");
    let (other, _) = Node::with_secret(&dir, "other", "key_file", &json!({}));
    assert_contains(&other.keyward("operator restore -path=secret a.snap").unwrap_err(), &["another cluster"]);
    other.keyward("operator restore -path=secret -key-file=old/seal/key a.snap").unwrap();
    assert_eq!(other.stored_value(), "old");
}

#[test]
fn restores_the_newest_readable_version_and_undoes_no_deletion() {
    let dir = TempDir::new().unwrap();
    let (mut node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let mut client = node.client();
    let native = |name: &str, action: &str, body: Value| {
        let id =
            node.client().get(&format!("secret/aliases/prod/{name}")).expect(200).json()["data"]["secret_id"].take();
        let response = node.client().post(&format!("secrets/{}/{action}", id.as_str().unwrap()), &body);
        assert!(response.status < 300, "{}", response.text());
    };
    let hidden = ["deleted", "destroyed", "disabled"];
    for name in hidden.into_iter().chain(["all-deleted"]) {
        for value in ["one", "two"] {
            put(&mut client, &format!("prod/{name}"), value);
        }
    }
    put(&mut client, "prod/pending", "one");
    client.post("secret/metadata/prod/only-pending", &json!({ "max_versions": 5 })).expect(204);
    native("pending", "versions", json!({ "value": "two", "status": "PENDING", "expected_version": 1 }));
    native("only-pending", "versions", json!({ "value": "one", "status": "PENDING", "expected_version": null }));
    native("disabled", "versions/2/disable", json!({ "emergency": true }));
    client.delete("secret/data/prod/deleted").expect(204);
    client.post("secret/destroy/prod/destroyed", &json!({ "versions": [2] })).expect(204);
    client.post("secret/delete/prod/all-deleted", &json!({ "versions": [1, 2] })).expect(204);
    node.keyward("operator backup a.snap").unwrap();
    let restore = |path: &str| node.keyward(&format!("operator restore -path=secret/prod{path} a.snap"));
    let is_readable = |path: &str| node.client().get(&format!("secret/data/prod/{path}")).status == 200;

    assert_contains(&restore("").unwrap(), &["\n5 unchanged, 1 skipped"]);
    assert_contains(&restore("/all-deleted").unwrap_err(), &["each of its versions was deleted"]);
    for name in hidden.into_iter().chain(["all-deleted", "pending", "only-pending"]) {
        client.delete(&format!("secret/metadata/prod/{name}")).expect(204);
    }
    assert_contains(&restore("/only-pending").unwrap(), &["restored as version 1: not current"]);
    assert_contains(&restore("").unwrap(), &["\n4 restored, 1 unchanged, 1 skipped"]);
    assert!(!is_readable("only-pending") && is_readable("only-pending?version=1"));
    assert!(!is_readable("all-deleted?version=1") && !is_readable("pending?version=2"));
    assert_eq!(get(&mut client, "prod/pending"), "one");
    for name in hidden {
        assert!(!is_readable(name) && !is_readable(&format!("{name}?version=2")), "{name}");
        assert_eq!(get(&mut client, &format!("prod/{name}?version=1")), "one");
        let why = format!("from version 1 of the backup, where the current version was {name}");
        assert_contains(&restore(&format!("/{name}")).unwrap(), &["1 restored", &why]);
        assert_eq!(get(&mut client, &format!("prod/{name}")), "one");
    }
    assert_contains(&restore("/deleted").unwrap(), &["1 unchanged"]);

    // A folder restore adds no outdated value to a secret that was created again.
    client.delete("secret/metadata/prod/deleted").expect(204);
    put(&mut client, "prod/deleted", "new");
    assert_contains(&restore("").unwrap(), &["restore it by its own path"]);
    let acl = r#"path "sys/restore/secrets" { capabilities = ["update"] }
        path "secret/data/prod/*" { capabilities = ["read", "update"] denied_parameters = { version = [] } }"#;
    node.token = token(&mut client, "current-only", acl, "service");
    let denied = node.keyward("operator restore -path=secret/prod/deleted a.snap").unwrap_err();
    assert!(denied.contains("1 denied") && !denied.contains("version 1"), "{denied}");
    assert_eq!(get(&mut client, "prod/deleted"), "new");
}

#[test]
fn a_pending_version_with_an_expiry_is_not_restored_if_deleting_it_is_denied() {
    let dir = TempDir::new().unwrap();
    let (mut node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let mut client = node.client();
    client.post("secret/metadata/prod/ending/a", &json!({ "max_versions": 5 })).expect(204);
    let id = client.get("secret/aliases/prod/ending/a").expect(200).json()["data"]["secret_id"].take();
    let pending = json!({ "value": "one", "status": "PENDING", "expiresAt": "2200-01-01T00:00:00Z" });
    client.post(&format!("secrets/{}/versions", id.as_str().unwrap()), &pending).expect(201);
    put(&mut client, "prod/ending/b", "one");
    node.keyward("operator backup a.snap").unwrap();
    for name in ["a", "b"] {
        client.delete(&format!("secret/metadata/prod/ending/{name}")).expect(204);
    }
    let acl = r#"path "sys/restore/secrets" { capabilities = ["update"] }
        path "secret/data/prod/*" { capabilities = ["create", "read", "update"] }"#;
    let denying = format!("{acl}\npath \"secret/delete/prod/*\" {{ capabilities = [\"deny\"] }}");
    let restore = "operator restore -path=secret/prod/ending a.snap";

    node.token = token(&mut client, "denying", &denying, "service");
    assert_contains(&node.keyward(restore).unwrap_err(), &["denied: its version expires", "1 restored, 1 denied"]);
    client.get("secret/metadata/prod/ending/a").expect(404);
    assert_eq!(get(&mut client, "prod/ending/b"), "one");

    node.token = token(&mut client, "not-denying", acl, "service");
    assert_contains(&node.keyward(restore).unwrap(), &["1 restored, 1 unchanged"]);
    let restored = client.get("secret/data/prod/ending/a?version=1").expect(200).json();
    assert_eq!(restored["data"]["data"]["value"], "one");
}

#[test]
fn a_backup_passes_through_streams() {
    let dir = TempDir::new().unwrap();
    let (node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let shell = |script: &str| {
        let prelude = format!(
            "set -e -o pipefail\nexport TMPDIR=.\nkeyward='{}'\nk() {{ \"$keyward\" operator \"$@\"; }}\nsave() {{ k raft snapshot save \"$@\"; }}",
            binary().display()
        );
        fs::write(dir.path().join("script"), format!("{prelude}\n{script}")).unwrap();
        run(Path::new("bash"), dir.path(), (&node.server.address, &node.token), "script", "")
    };
    for script in [
        "save /dev/stdout | cat >out",
        "save /dev/fd/1 2>&1 | cat >out",
        "save - >out",
        "save -format=json /dev/stdout >out",
        "save out >out",
        "save -format=json /dev/stderr 2>out",
        "exec 3<>held; save /dev/fd/3; cat <&3 >out",
        "mkfifo fifo; cat fifo >out & save fifo; wait",
        "ln -s out link; VAULT_TOKEN=wrong save link || test ! -e out; save link; test -L link",
    ] {
        shell(&format!("rm -f out; {script}")).unwrap();
        let saved = fs::read(dir.path().join("out")).unwrap();
        assert!(format::check(&saved[..]).is_ok(), "{script}");
    }
    for (script, message) in [
        ("exec 3<>fifo 4>fifo 3<&-; save /dev/stdout >&4", "Broken pipe"),
        ("save - >/dev/full", "No space left"),
        ("save /dev/ptmx", "terminal"),
        ("k restore - </dev/ptmx", "terminal"),
        ("head -c 500 out | k raft snapshot restore -", "`-`: the backup is cut off"),
        ("ulimit -f 32768; k restore /dev/zero", "not a backup of Keyward"),
        ("k rehearse -key-file=- /dev/stdin <out", "both the backup and its keys"),
    ] {
        assert_contains(&shell(script).unwrap_err(), &[message]);
    }
    put(&mut node.client(), "kept", "later");
    for (script, message) in [
        (r#"echo 'path "a" {capabilities=["read"]}' | "$keyward" policy fmt /dev/stdin"#, r#"capabilities = ["read"]"#),
        ("cat out | k raft snapshot inspect -", "Opened By"),
        ("save -output-policy unwanted; test ! -e unwanted", r#"path "sys/storage/raft/snapshot""#),
        ("k rehearse -key-file=old/seal/key <(cat out)", "The signed sums match"),
        ("k restore -dry-run -path=secret/kept - <out", "1 to restore"),
        ("cat out | k raft snapshot restore /dev/stdin", "Restored in"),
    ] {
        assert_contains(&shell(script).unwrap(), &[message]);
    }
    assert_eq!(node.stored_value(), "old");
}

#[test]
fn a_folder_restore_shows_no_more_than_the_kv_routes() {
    let dir = TempDir::new().unwrap();
    let (mut node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    let mut client = node.client();
    for name in ["prod/a", "prod/b"] {
        put(&mut client, name, "old");
    }
    node.keyward("operator backup a.snap").unwrap();
    put(&mut client, "prod/a", "new");
    let restore = r#"path "sys/restore/secrets" { capabilities = ["update"] }"#;
    let limited = |limit: &str| {
        format!("{restore}\npath \"secret/data/prod/a\" {{ capabilities = [\"read\", \"update\"] {limit} }}")
    };
    let [no_access, current_only, filtered] = [
        ("nobody", restore.to_owned()),
        ("current-only", limited("denied_parameters = { version = [] }")),
        ("filtered", limited("denied_parameters = { data = [] }")),
    ]
    .map(|(name, policy)| token(&mut client, name, &policy, "service"));

    node.token = no_access;
    let [full, empty, unmounted] = ["secret/prod", "secret/none", "none/prod"]
        .map(|path| node.keyward(&format!("operator restore -path={path} a.snap")).unwrap_err());
    assert_eq!((&full, &full), (&empty, &unmounted));

    for limited in [current_only, filtered] {
        node.token = limited;
        assert_contains(&node.keyward("operator restore -path=secret/prod a.snap").unwrap_err(), &["1 denied"]);
        assert_eq!(get(&mut client, "prod/a"), "new");
    }
}

#[test]
fn vault_saves_and_restores() {
    let Some(program) = prerequisite::program("vault") else { return };
    let (dir, init) = (TempDir::new().unwrap(), json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let vault = |node: &Node<'_>, line: &str| {
        run(&program, dir.path(), (&node.server.address, &node.token), &format!("operator raft snapshot {line}"), "")
    };
    let (old, created) = Node::with_secret(&dir, "old", "shamir", &init);
    vault(&old, "save a.snap").unwrap();
    put(&mut old.client(), "kept", "later");
    vault(&old, "restore a.snap").unwrap();
    assert_eq!(get(&mut old.client(), "kept"), "old");
    put(&mut old.client(), "kept", "later");

    let (mut new, _) = Node::with_secret(&dir, "new", "shamir", &init);
    assert_contains(&vault(&new, "restore a.snap").unwrap_err(), &["another cluster", "-force"]);
    assert_eq!(new.stored_value(), "new");
    vault(&new, "restore -force a.snap").unwrap();
    new.unseal(&lines(&created["keys"]));
    new.token.clone_from(&old.token);
    assert_eq!(new.stored_value(), "old");
    new.server.stop();
    new.keyward("audit verify new/audit").unwrap();
}

#[test]
fn the_operator_restores_a_secret_of_a_tenant_without_seeing_it() {
    let dir = TempDir::new().unwrap();
    let (mut node, _) = Node::with_secret(&dir, "old", "key_file", &json!({}));
    assert_contains(
        &node.keyward("operator backup first.snap").unwrap(),
        &["1 with 1 version,", " 1 policy, 1 token\n"],
    );
    let mut root = node.client();
    let create = |root: &mut Client| {
        let mut shop = tenant::create(root, "shop", &json!({}));
        shop.post("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
        shop
    };
    let mut shop = create(&mut root);
    for path in ["kept", "app/hidden-lost", "app/hidden-changed"] {
        put(&mut shop, path, "hidden value");
    }
    node.keyward("operator backup a.snap").unwrap();
    for path in ["kept", "app/hidden-lost"] {
        shop.delete(&format!("secret/metadata/{path}")).expect(204);
    }
    put(&mut shop, "app/hidden-changed", "later");
    node.keyward("operator rotate").unwrap();
    let restore = |node: &Node<'_>, flags: &str| node.keyward(&format!("operator restore -tenant=shop {flags} a.snap"));

    let policy = r#"path "*" { capabilities = ["create", "read", "update"] }"#;
    let operator = std::mem::replace(&mut node.token, token(&mut root, "no-sudo", policy, "service"));
    assert_contains(&restore(&node, "-path=secret/kept").unwrap_err(), &["`sudo` on sys/tenants/shop/restore"]);
    node.token = operator;
    restore(&node, "-path=secret/kept -dry-run").unwrap();
    node.keyward("tenant tune shop -bytes-max=1KiB").unwrap();
    assert_contains(&restore(&node, "-path=secret/kept").unwrap_err(), &["at most 1024 bytes"]);
    node.keyward("tenant tune shop -bytes-max=0").unwrap();
    shop.get("secret/data/kept").expect(404);

    for flags in ["-path=secret/kept -format=json", "-path=secret/app -format=json"] {
        assert!(!restore(&node, flags).unwrap().contains("hidden"));
    }
    let values = ["kept", "app/hidden-lost", "app/hidden-changed"].map(|path| get(&mut shop, path));
    assert_eq!(values, ["hidden value", "hidden value", "later"]);
    assert_eq!(get(&mut root, "kept"), "old");
    assert_contains(&restore(&node, "-path=secret/app/hidden-changed").unwrap(), &["as version 3"]);
    let records = shop.post("sys/audit-search", &json!({ "actions": ["write"] })).expect(200).json().to_string();
    assert_eq!(records.matches("by the operator").count(), 3, "{records}");

    // The operator could hold the token of a new tenant with the same name.
    node.keyward("tenant delete shop -yes -force").unwrap();
    let mut successor = create(&mut root);
    assert_contains(&restore(&node, "-path=secret/kept").unwrap_err(), &["does not have this tenant"]);
    successor.get("secret/data/kept").expect(404);
}
