//! Seal changes through the CLI, on one node and on three, with kills between the steps.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use keyward_tests::cluster::Cluster;
use keyward_tests::server::binary;
use keyward_tests::{prerequisite, suite};
use serde_json::{Value, json};

pub(crate) const NO_KEYS: &[String] = &[];

/// Runs `keyward operator` against a node with `keys` on stdin. Returns stdout, or stderr on failure.
pub(crate) fn operator(cluster: &Cluster, node: usize, arguments: &str, keys: &[String]) -> Result<String, String> {
    let output = operator_output(cluster, node, arguments, keys);
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Like [`operator`], with the exit code and both outputs.
pub(crate) fn operator_output(cluster: &Cluster, node: usize, arguments: &str, keys: &[String]) -> Output {
    let input = cluster.folder().join("input");
    fs::write(&input, keys.join("\r\n")).unwrap();
    let mut command = Command::new(binary());
    command.arg("operator").args(arguments.split(' ')).current_dir(cluster.folder()).env_clear();
    command.env("KEYWARD_ADDR", &cluster.nodes[node].address).env("KEYWARD_TOKEN", &cluster.root);
    command.env("KEYWARD_FORMAT", "json").stdin(fs::File::open(input).unwrap()).output().unwrap()
}

pub(crate) fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|key| key.as_str().unwrap().to_owned()).collect()
}

/// Runs a command that generates 2-of-3 shares, and leaves them unverified.
#[track_caller]
fn generate_shares(cluster: &Cluster, node: usize, arguments: &str, keys: &[String]) -> Vec<String> {
    let stdout = operator(cluster, node, &format!("{arguments} -key-shares=3 -key-threshold=2"), keys).unwrap();
    texts(&serde_json::from_str::<Value>(&stdout).unwrap()["keys_base64"])
}

#[track_caller]
fn new_shares(cluster: &Cluster, node: usize, arguments: &str, keys: &[String]) -> Vec<String> {
    let shares = generate_shares(cluster, node, arguments, keys);
    operator(cluster, node, "rekey -verify", &shares).unwrap();
    shares
}

/// Starts one unsealed node with this seal. Returns it with its unseal shares and recovery shares.
pub(crate) fn single(kind: &str, init: &Value) -> (Cluster, Vec<String>, Vec<String>) {
    let mut cluster = Cluster::without_nodes();
    cluster.add();
    cluster.nodes[0].configure(|table| drop(table.insert("seal".to_owned(), toml::toml! { kind = kind }.into())));
    cluster.restart(0);
    let created = cluster.client(0).without_token().put("sys/init", init).expect(200).json();
    cluster.root = created["root_token"].as_str().unwrap().to_owned();
    let shares = texts(&created["keys_base64"]);
    assert!(try_unseal(&cluster, 0, "unseal", &shares));
    (cluster, shares, texts(&created["recovery_keys_base64"]))
}

/// Submits up to two keys and returns whether the node is then unsealed.
pub(crate) fn try_unseal(cluster: &Cluster, node: usize, command: &str, keys: &[String]) -> bool {
    for key in keys.chunks(1).take(2) {
        operator(cluster, node, command, key).ok();
    }
    !is_sealed(cluster, node)
}

pub(crate) fn is_sealed(cluster: &Cluster, node: usize) -> bool {
    cluster.server(node).seal_status()["sealed"] == true
}

pub(crate) fn seals(cluster: &Cluster, node: usize) -> Vec<String> {
    texts(&cluster.server(node).seal_status()["keyward_seals"])
}

pub(crate) fn crash(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.restart(node);
}

pub(crate) fn key_path(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.nodes[node].data.join("seal/key")
}

/// Makes a change through the API, without verification and without waiting for key files.
#[track_caller]
pub(crate) fn by_api(cluster: &Cluster, node: usize, request: &Value, keys: &[String]) -> Value {
    let mut client = cluster.client(node);
    let nonce = client.put("sys/rekey/init", request).expect(200).json()["nonce"].take();
    let submit =
        |key: &String| client.put("sys/rekey/update", &json!({"key": key.trim(), "nonce": nonce})).expect(200).json();
    keys.iter().map(submit).find(|response| response["complete"] == true).unwrap()
}

pub(crate) fn await_pending(cluster: &Cluster, node: usize, names: &[&str]) {
    let pending = || Some(texts(&cluster.query(node, "sys/seals")?["data"]["pending_key_files"]));
    cluster.wait("key files are enrolled", || pending().filter(|pending| pending == names));
}

#[test]
fn new_shares_take_effect_when_they_are_verified() {
    let (mut cluster, old, _) = single("shamir", &json!({"secret_shares": 3, "secret_threshold": 2}));
    let abandoned = generate_shares(&cluster, 0, "rekey", &old);
    operator(&cluster, 0, "rekey -verify", &abandoned[..1]).unwrap();
    crash(&mut cluster, 0);
    assert!(!try_unseal(&cluster, 0, "unseal", &abandoned));
    assert!(try_unseal(&cluster, 0, "unseal", &old));

    assert!(operator(&cluster, 0, "rekey", &abandoned).unwrap_err().contains("does not open"));
    assert!(operator(&cluster, 0, "rekey", &old[..1]).unwrap_err().contains("too few keys"));
    let new = generate_shares(&cluster, 0, "rekey", &old);
    assert!(operator(&cluster, 0, "rekey -verify", &old).unwrap_err().contains("verification failed"));
    operator(&cluster, 0, "rekey -verify", &new[1..]).unwrap();
    crash(&mut cluster, 0);
    assert_eq!(seals(&cluster, 0), ["shamir"]);
    assert!(!try_unseal(&cluster, 0, "unseal", &old));
    assert!(try_unseal(&cluster, 0, "unseal", &new));
}

#[test]
fn previous_shares_recover_from_a_lost_unverified_rekey_response() {
    let shape = json!({"secret_shares": 3, "secret_threshold": 2});
    let (mut cluster, old, _) = single("shamir", &shape);
    by_api(&cluster, 0, &shape, &old);
    crash(&mut cluster, 0);
    assert!(!try_unseal(&cluster, 0, "unseal", &old));
    assert!(try_unseal(&cluster, 0, "unseal -with=previous", &old));
    assert!(operator(&cluster, 0, "generate-root -with=previous", &old).unwrap_err().contains("not enough"));
    assert!(operator(&cluster, 0, "seals add recovery -with=previous", &old).unwrap_err().contains("only repeat"));
    let new = new_shares(&cluster, 0, "rekey -with=previous", &old);
    assert_eq!(seals(&cluster, 0), ["shamir"]);

    let newer = texts(&by_api(&cluster, 0, &shape, &new)["keys"]);
    assert_eq!(seals(&cluster, 0), ["shamir", "previous"]);
    operator(&cluster, 0, "seals check", &newer).unwrap();
    assert_eq!(seals(&cluster, 0), ["shamir"]);
}

#[test]
fn recovery_shares_replace_the_lost_key_and_root_token_of_every_seal() {
    for (kind, mut init) in [
        ("key_file", json!({})),
        ("shamir", json!({"secret_shares": 1, "secret_threshold": 1})),
        ("passphrase", json!({"passphrase": "forgotten"})),
    ] {
        (init["recovery_shares"], init["recovery_threshold"]) = (3.into(), 2.into());
        let (mut cluster, _, recovery) = single(kind, &init);
        fs::remove_file(key_path(&cluster, 0)).ok();
        crash(&mut cluster, 0);
        assert!(is_sealed(&cluster, 0) && try_unseal(&cluster, 0, "unseal -with=recovery", &recovery), "{kind}");
        let token = operator(&cluster, 0, "generate-root -with=recovery -field=token", &recovery).unwrap();
        cluster.root = token.trim().trim_matches('"').to_owned();
        let keys = match kind {
            "shamir" => new_shares(&cluster, 0, "rekey -with=recovery", &recovery),
            "passphrase" => {
                fs::write(cluster.folder().join("new"), "\u{feff}a new one\r\n").unwrap();
                operator(&cluster, 0, "rekey -with=recovery -new-passphrase-file=new", &recovery).unwrap();
                vec!["a new one".to_owned()]
            }
            _ => operator(&cluster, 0, "rekey -with=recovery", &recovery).map(|_| Vec::new()).unwrap(),
        };
        await_pending(&cluster, 0, &[]);
        crash(&mut cluster, 0);
        assert!(try_unseal(&cluster, 0, "unseal", &keys), "{kind}");
    }
}

#[test]
fn either_of_two_seals_unseals_and_the_last_cannot_be_removed() {
    let (mut cluster, ..) = single("key_file", &json!({}));
    let by_file = "-key-file=node0/data/seal/key";
    let shares = new_shares(&cluster, 0, &format!("seals add shamir {by_file}"), NO_KEYS);
    crash(&mut cluster, 0);
    assert!(!is_sealed(&cluster, 0));
    operator(&cluster, 0, "seal", NO_KEYS).unwrap();
    assert!(try_unseal(&cluster, 0, "unseal", &shares));

    let refused = operator(&cluster, 0, &format!("seals remove key_file {by_file}"), NO_KEYS).unwrap_err();
    assert!(refused.contains("a seal that stays"), "{refused}");
    operator(&cluster, 0, "seals remove key_file", &shares).unwrap();
    assert!(operator(&cluster, 0, "seals remove shamir", &shares).unwrap_err().contains("add another seal first"));
    crash(&mut cluster, 0);
    assert!(is_sealed(&cluster, 0) && try_unseal(&cluster, 0, "unseal", &shares));
}

#[test]
fn backup_opens_with_the_shares_current_at_backup_time() {
    let (mut cluster, old, _) = single("shamir", &json!({"secret_shares": 3, "secret_threshold": 2}));
    operator(&cluster, 0, "backup before.snap", NO_KEYS).unwrap();
    let new = new_shares(&cluster, 0, "rekey", &old);
    operator(&cluster, 0, "backup after.snap", NO_KEYS).unwrap();
    for (restore, wrong, right) in [("restore before.snap", &new, &old), ("restore after.snap", &old, &new)] {
        let node = cluster.add();
        cluster.restart(node);
        operator(&cluster, node, restore, &wrong[..2]).unwrap_err();
        operator(&cluster, node, restore, &right[..2]).unwrap();
    }
}

#[test]
fn a_rekey_needs_a_token_and_a_sound_request() {
    let shape = json!({"secret_shares": 3, "secret_threshold": 2});
    let (cluster, shares, _) = single("shamir", &shape);
    let mut client = cluster.client(0);
    client.without_token().put("sys/rekey/init", &shape).expect(403);
    for bad in [
        json!({}),
        json!({"secret_shares": 2, "secret_threshold": 3}),
        json!({"secret_shares": 1, "secret_threshold": 1, "pgp_keys": ["a"]}),
        json!({"seal": "hsm"}),
        json!({"seal": "passphrase", "passphrase": "blank "}),
        json!({"seal": "keyfile", "node": "nobody"}),
        json!({"seal": "keyfile", "with": "recovery"}),
    ] {
        client.put("sys/rekey/init", &bad).expect(400);
    }
    let nonce = client.put("sys/rotate/root/init", &shape).expect(200).json()["data"]["nonce"].take();
    client.without_token().delete("sys/rekey/init").expect(403);
    client.put("sys/rekey/init", &shape).expect(400);
    client.put("sys/rekey/update", &json!({"key": shares[0], "nonce": "other"})).expect(400);
    let first = json!({"key": shares[0], "nonce": nonce});
    client.put("sys/rekey/verify", &first).expect(400);
    client.put("sys/rekey-recovery-key/update", &first).expect(400);
    assert_eq!(client.put("sys/rekey/update", &first).expect(200).json()["progress"], 1);
    client.put("sys/rekey/update", &first).expect(400);
}

#[test]
fn a_field_that_would_hide_the_new_shares_changes_nothing() {
    let shape = json!({"secret_shares": 1, "secret_threshold": 1});
    let (mut cluster, shares, _) = single("shamir", &shape);
    let nonce = cluster.client(0).put("sys/rekey/init", &shape).expect(200).json()["nonce"].take();
    let rekey = |field: &str| format!("rekey -nonce={} -field={field}", nonce.as_str().unwrap());

    let refused = operator(&cluster, 0, &rekey("keys_b64"), &shares).unwrap_err();
    assert!(refused.contains("nothing was changed"), "{refused}");

    let printed = operator(&cluster, 0, &rekey("keys_base64"), &shares).unwrap();
    crash(&mut cluster, 0);
    assert!(try_unseal(&cluster, 0, "unseal", &texts(&printed.parse().unwrap())));
}

#[test]
fn a_node_starts_at_every_step_of_replacing_its_key_file() {
    let (mut cluster, ..) = single("key_file", &json!({}));
    let path = key_path(&cluster, 0);
    let (old, saved) = (suite::read(&path), path.with_extension("old.1"));
    // A directory at the temporary file's path stops the node before it writes the new key.
    let obstacle = path.with_extension("new");
    fs::create_dir(&obstacle).unwrap();
    by_api(&cluster, 0, &json!({"seal": "keyfile"}), std::slice::from_ref(&old));
    cluster.wait("the log names the cause", || cluster.server(0).stderr().contains("cannot be made").then_some(()));
    crash(&mut cluster, 0);
    assert!(!is_sealed(&cluster, 0));
    await_pending(&cluster, 0, &["node0"]);
    // A restore would cancel the change, and the new key would open nothing.
    operator(&cluster, 0, "backup a.snap", NO_KEYS).unwrap();
    let refused = operator(&cluster, 0, "raft snapshot restore a.snap", NO_KEYS).unwrap_err();
    assert!(refused.contains("is unfinished"), "{refused}");

    // Simulate a crash after the new key is written but before its record is stored.
    cluster.kill(0);
    let new = format!("{}=\n", "A".repeat(43));
    fs::write(&path, &new).unwrap();
    cluster.restart(0);
    await_pending(&cluster, 0, &[]);
    assert_eq!((suite::read(&path), &suite::read(&saved)), (new, &old));
    operator(&cluster, 0, "seal", NO_KEYS).unwrap();
    assert!(!try_unseal(&cluster, 0, "unseal -", &[old]));
    assert!(try_unseal(&cluster, 0, "unseal -", &[suite::read(&path)]));
    fs::remove_file(saved).unwrap();
    crash(&mut cluster, 0);
    assert!(!is_sealed(&cluster, 0));
}

#[test]
fn three_nodes_change_their_seal_while_one_is_down_or_sealed() {
    let mut cluster = Cluster::start(3);
    cluster.client(0).put("secret/data/kept", &json!({"data": {"n": 1}})).expect(200);
    let key = |cluster: &Cluster, node| suite::read(key_path(cluster, node));
    let before = [0, 1, 2].map(|node| key(&cluster, node));

    // Replace the key files. The sealed node has lost its own and is unsealed with another member's.
    fs::remove_file(key_path(&cluster, 2)).unwrap();
    crash(&mut cluster, 2);
    cluster.await_leader(&[0, 1]);
    let unfinished = operator_output(&cluster, 1, "rekey -key-file=node0/data/seal/key", NO_KEYS);
    assert_eq!(unfinished.status.code(), Some(3), "{unfinished:?}");
    await_pending(&cluster, 1, &["node2"]);
    cluster.await_applied(&[0, 1, 2]);
    assert!(!try_unseal(&cluster, 2, "unseal -", &before[..1]));
    assert!(try_unseal(&cluster, 2, "unseal -", &[key(&cluster, 0)]));
    await_pending(&cluster, 1, &[]);
    assert!((0..3).all(|node| !before.contains(&key(&cluster, node))));

    // Migrate to shares. The leader dies before the verification, and stays down during the second attempt.
    let (down, _) = cluster.await_leader(&[0, 1, 2]);
    let (up, to_shares) = (cluster.others(&[down]), "rekey -seal=shamir -key-file=node0/data/seal/key");
    let abandoned = generate_shares(&cluster, up[0], to_shares, NO_KEYS);
    cluster.kill(down);
    cluster.await_applied(&up);
    assert!(operator(&cluster, up[0], "rekey -verify", &abandoned).unwrap_err().contains("no rekey is in progress"));
    let shares = new_shares(&cluster, up[0], to_shares, NO_KEYS);
    (0..3).for_each(|node| fs::remove_dir_all(cluster.nodes[node].data.join("seal")).unwrap());
    cluster.restart(down);
    cluster.wait("the node learns of the change", || (seals(&cluster, down) == ["shamir"]).then_some(()));

    // Migrate back to key files. The shares stay valid until the sealed node has a key file too.
    by_api(&cluster, up[1], &json!({"seal": "keyfile", "remove": "shamir"}), &shares);
    await_pending(&cluster, up[0], &[&format!("node{down}")]);
    assert!(is_sealed(&cluster, down) && try_unseal(&cluster, down, "unseal", &shares));
    cluster
        .wait("the shamir seal is removed", || (0..3).all(|node| seals(&cluster, node) == ["keyfile"]).then_some(()));
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        let (secret, _) = cluster.wait("each node reads", || cluster.query(node, "secret/data/kept"));
        assert_eq!(secret["data"]["data"]["n"], 1);
    }
}

#[test]
fn the_seal_of_an_older_release_is_changed() {
    let Some(older) = prerequisite::require_previous_release() else { return };
    let mut cluster = Cluster::of_release(&older, 1);
    cluster.client(0).put("secret/data/kept", &json!({"data": {"n": 1}})).expect(200);
    binary().clone_into(&mut cluster.nodes[0].binary);
    crash(&mut cluster, 0);
    let shares = new_shares(&cluster, 0, "rekey -seal=shamir -key-file=node0/data/seal/key", NO_KEYS);
    crash(&mut cluster, 0);
    assert!(is_sealed(&cluster, 0) && try_unseal(&cluster, 0, "unseal", &shares));
    cluster.client(0).get("secret/data/kept").expect(200);
}
