//! Transit keys on three nodes.

use keyward_tests::cluster::Cluster;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];
const PLAINTEXT: &str = "b3JkZXIgMTc=";

#[test]
fn every_node_uses_a_key_and_obeys_its_changes_at_once() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&ALL).0;
    let (follower, mut clients) = (cluster.others(&[leader])[0], ALL.map(|node| cluster.client(node)));
    let mut admin = cluster.client(follower);
    admin.post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
    let mut all_decrypt = |body: &Value, expected: &str| {
        for client in &mut clients {
            let text = client.post("transit/decrypt/k", body).text();
            assert!(text.contains(expected), "{expected}: {text}");
        }
    };
    let plaintext = json!({ "plaintext": PLAINTEXT });
    for _ in 0..5 {
        // The follower has the leader create the key.
        let first = admin.post("transit/encrypt/k", &plaintext).expect(200).json()["data"].take();
        all_decrypt(&first, PLAINTEXT);
        admin.post("transit/keys/k/rotate", &json!({})).expect(200);
        let second = admin.post("transit/encrypt/k", &plaintext).expect(200).json()["data"].take();
        assert_eq!((&first["key_version"], &second["key_version"]), (&json!(1), &json!(2)));
        let config = json!({ "min_decryption_version": 2, "deletion_allowed": true });
        admin.post("transit/keys/k/config", &config).expect(200);
        all_decrypt(&first, "too old");
        admin.delete("transit/keys/k/soft-delete").expect(200);
        all_decrypt(&second, "soft-deleted");
        admin.post("transit/keys/k/soft-delete-restore", &json!({})).expect(200);
        all_decrypt(&second, PLAINTEXT);
        admin.delete("transit/keys/k").expect(204);
        all_decrypt(&second, "not found");
    }

    let kept = admin.post("transit/encrypt/k", &plaintext).expect(200).json()["data"].take();
    let kept = json!({ "ciphertext": kept["ciphertext"] });
    let index = || cluster.query(leader, "sys/leader").unwrap()["raft_committed_index"].as_u64().unwrap();
    let before = index();
    (0..40).for_each(|_| all_decrypt(&kept, PLAINTEXT));
    // Jobs of the server may write a few entries meanwhile.
    assert!(index() - before < 20, "uses of a key write to the log");

    let wrapped = admin.call_with("POST", "transit/decrypt/k", &[("X-Vault-Wrap-TTL", "10m")], Some(&kept)).expect(200);
    assert!(!wrapped.text().contains(PLAINTEXT));
    let mut unwrapper = admin.with_token(wrapped.json()["wrap_info"]["token"].as_str().unwrap());
    assert_eq!(unwrapper.post("sys/wrapping/unwrap", &json!({})).expect(200).json()["data"]["plaintext"], PLAINTEXT);

    cluster.kill(leader);
    let next = cluster.await_leader(&cluster.others(&[leader])).0;
    cluster.restart(leader);
    cluster.settle();
    cluster.client(next).post("transit/keys/k/rotate", &json!({})).expect(200);
    let rewrapped = cluster.client(leader).post("transit/rewrap/k", &kept).expect(200).json()["data"].take();
    assert_eq!(rewrapped["key_version"], 2);
    assert!(cluster.client(follower).post("transit/decrypt/k", &rewrapped).text().contains(PLAINTEXT));
}

#[test]
fn restore_of_a_backup_replaces_the_keys_in_use() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    client.post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
    let plaintext = json!({ "plaintext": PLAINTEXT });
    let old = client.post("transit/encrypt/k", &plaintext).expect(200).json()["data"].take();
    let backup = client.get("sys/storage/raft/snapshot").expect(200).body;
    client.post("transit/keys/k/config", &json!({ "deletion_allowed": true })).expect(200);
    client.delete("transit/keys/k").expect(204);
    let new = client.post("transit/encrypt/k", &plaintext).expect(200).json()["data"].take();
    let token = [("X-Vault-Token", cluster.root.as_str())];
    client.send("POST", "/v1/sys/storage/raft/snapshot", &token, Some(&backup)).unwrap().expect(204);
    assert_eq!(client.post("transit/decrypt/k", &old).expect(200).json()["data"]["plaintext"], PLAINTEXT);
    client.post("transit/decrypt/k", &new).expect(400);
}
