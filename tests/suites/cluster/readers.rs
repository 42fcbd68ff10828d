//! Read counts on three nodes: any node merges them, and a result without all of them says so.

use keyward_tests::cluster::Cluster;
use serde_json::{Value, json};

/// The readers as `node` reports them, once it can.
fn readers(cluster: &Cluster, node: usize) -> Value {
    let ask = || Some(cluster.client(node).get("sys/readers/secret/db")).filter(|response| response.status == 200);
    cluster.wait("the readers", ask).0.json()["data"].take()
}

fn summary(found: &Value) -> Value {
    json!([found["readers"][0]["reads"], found["incomplete"], found["missing_nodes"], found["lost_until"].is_string()])
}

/// A stale read is never forwarded, so it is counted by this node.
fn read(cluster: &Cluster, node: usize) {
    cluster.client(node).call_with("GET", "secret/data/db", &[("X-Keyward-Consistency", "stale")], None).expect(200);
}

/// Returns the cluster and its leader.
fn read_on_each_of_three() -> (Cluster, usize) {
    let cluster = Cluster::start(3);
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    cluster.client(leader).post("secret/data/db", &json!({ "data": { "a": "b" } })).expect(200);
    cluster.await_applied(&[0, 1, 2]);
    (0..3).for_each(|node| read(&cluster, node));
    (cluster, leader)
}

fn member(cluster: &Cluster, leader: usize, node: usize) -> Value {
    cluster.members(leader).unwrap().into_iter().find(|member| member["name"] == format!("node{node}")).unwrap()
}

fn remove(cluster: &Cluster, leader: usize, node: usize) {
    let path = format!("sys/cluster/members/{}", member(cluster, leader, node)["id"].as_str().unwrap());
    cluster.client(leader).delete(&path).expect(204);
}

#[test]
fn counts_are_merged_and_survive_a_restart_and_losses_are_reported() {
    let (mut cluster, leader) = read_on_each_of_three();
    let asking = cluster.others(&[leader])[0];
    let other = cluster.others(&[leader])[1];
    let missing = json!([format!("node{other}")]);
    for node in 0..3 {
        assert_eq!(summary(&readers(&cluster, node)), json!([3, false, [], false]), "node {node}");
    }

    cluster.stop(other);
    assert_eq!(summary(&readers(&cluster, asking)), json!([2, true, missing, false]));
    let restart = |cluster: &mut Cluster| {
        cluster.restart(other);
        let answered = || Some(readers(cluster, asking)).filter(|found| found["missing_nodes"] == json!([]));
        cluster.wait("the node answers", answered).0
    };
    assert_eq!(summary(&restart(&mut cluster)), json!([3, false, [], false]));

    cluster.pause(other);
    assert_eq!(summary(&readers(&cluster, asking)), json!([2, true, missing, false]));
    cluster.resume(other);

    cluster.await_applied(&[0, 1, 2]);
    read(&cluster, other);
    cluster.kill(other);
    assert_eq!(summary(&restart(&mut cluster)), json!([4, false, [], false]));

    cluster.kill(other);
    std::fs::remove_dir_all(cluster.nodes[other].data.join("usage")).unwrap();
    assert_eq!(summary(&restart(&mut cluster)), json!([2, true, [], true]));
}

#[test]
fn a_member_that_leaves_hands_its_counts_over() {
    let (mut cluster, leader) = read_on_each_of_three();
    let leaving = cluster.others(&[leader])[0];
    remove(&cluster, leader, leaving);
    assert_eq!(summary(&readers(&cluster, leader)), json!([3, false, [], false]));
    let follower = cluster.others(&[leader, leaving])[0];
    cluster.await_applied(&[leader, follower]);
    let report = cluster.client(follower).get("sys/reports/reads").expect(200).text();
    assert!(!report.contains("removed with its counts"), "{report}");
    cluster.await_exit(leaving);

    // A node that never knew the first one replaces the leader.
    let new = cluster.add();
    let token = cluster.join_token(leader, &json!({ "replace": format!("node{leader}") }));
    cluster.join(new, &token).unwrap();
    cluster.await_exit(leader);
    cluster.wait("all counts", || (summary(&readers(&cluster, new)) == json!([3, false, [], false])).then_some(()));
}

#[test]
fn a_lost_member_leaves_a_gap_only_after_its_last_copy() {
    let (mut cluster, leader) = read_on_each_of_three();
    let lost = cluster.others(&[leader])[0];
    let member = member(&cluster, leader, lost);
    let copy = cluster.nodes[leader].data.join("usage/members").join(member["raft_id"].as_str().unwrap());
    cluster.wait("the copy", || copy.join("changes.0").exists().then_some(()));
    cluster.kill(lost);
    remove(&cluster, leader, lost);
    assert_eq!(summary(&readers(&cluster, leader)), json!([3, true, [], true]));
    let gaps = cluster.client(leader).get("sys/reports/reads").expect(200).json()["data"]["gaps"].to_string();
    assert!(gaps.contains("removed with its counts from between"), "{gaps}");
}

#[test]
fn a_change_is_judged_by_the_copied_counts_of_a_member_that_is_down() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let down = cluster.others(&[leader])[0];
    let mut root = cluster.client(leader);
    for path in ["secret/data/db", "secret/data/unused"] {
        root.post(path, &json!({ "data": { "a": "b" } })).expect(200);
    }
    let policy = r#"path "secret/data/*" { capabilities = ["read"] }"#;
    root.post("sys/policies/acl/shop", &json!({ "policy": policy })).expect(204);
    let made =
        root.post("auth/token/create", &json!({ "policies": ["shop"], "display_name": "shop" })).expect(200).json();
    cluster.await_applied(&[0, 1, 2]);
    let mut shop = cluster.client(down).with_token(made["auth"]["client_token"].as_str().unwrap());
    shop.call_with("GET", "secret/data/db", &[("X-Keyward-Consistency", "stale")], None).expect(200);

    let member = member(&cluster, leader, down);
    let copy = cluster.nodes[leader].data.join("usage/members").join(member["raft_id"].as_str().unwrap());
    let has_count = || std::fs::read(copy.join("changes.0")).is_ok_and(|file| file.len() > 40);
    cluster.wait("the copy", || has_count().then_some(()));
    cluster.kill(down);

    let guard = [("Keyward-Guard", "true")];
    root.call_with("DELETE", "secret/data/unused", &guard, None).expect(204);
    let refusal = root.call_with("DELETE", "secret/data/db", &guard, None).expect(409).text();
    assert!(refusal.contains("token-shop"), "{refusal}");
}

#[test]
fn crashes_and_retention_neither_lose_nor_repeat_the_reads_of_a_tenant() {
    let settings = "[audit]\ncompress = false\nsegment_bytes = 1048576\nretention.max_size = '1MiB'";
    let mut cluster = Cluster::start_with(1, settings);
    let mut root = cluster.client(0);
    let created = root.post("sys/tenants/shop", &json!({})).expect(200).json();
    let mut invited = root.with_token(created["data"]["admin"]["token"].as_str().unwrap());
    let unwrapped = invited.post("sys/wrapping/unwrap", &json!({})).expect(200).json();
    let token = unwrapped["auth"]["client_token"].as_str().unwrap();
    let mut admin = root.with_token(token);
    admin.post("sys/mounts/kv", &json!({ "type": "kv-v2" })).expect(204);
    admin.post("kv/data/db", &json!({ "data": { "a": "b" } })).expect(200);
    let files = std::fs::read_dir(cluster.nodes[0].data.join("audit")).unwrap().map(|file| file.unwrap().path());
    let oldest = files.filter(|path| path.to_string_lossy().ends_with("01.jsonl")).min().unwrap();
    // Concurrent reads share a ciphertext.
    std::thread::scope(|scope| {
        for mut reader in [0; 8].map(|_| root.with_token(token)) {
            scope.spawn(move || (0..400).for_each(|_| drop(reader.get("kv/data/db").expect(200))));
        }
    });
    cluster.wait("retention", || (!oldest.exists()).then_some(()));
    for reads in [3202, 3204] {
        admin.get("kv/data/db").expect(200);
        // Its record is part of a write.
        admin.call_with("GET", "kv/data/db", &[("X-Vault-Wrap-TTL", "60")], None).expect(200);
        cluster.kill(0);
        cluster.restart(0);
        cluster.await_leader(&[0]);
        admin = cluster.client(0).with_token(token);
        let found = admin.get("sys/readers/kv/db").expect(200).json();
        assert_eq!(summary(&found["data"]), json!([reads, false, [], false]));
    }
}

#[test]
fn wrapped_reads_are_counted_once_even_if_the_index_cannot_be_written() {
    let cluster = Cluster::start_with(1, "");
    let mut root = cluster.client(0);
    root.post("sys/mounts/kv", &json!({ "type": "kv-v2" })).expect(204);
    root.post("kv/data/db", &json!({ "data": { "a": "b" } })).expect(200);
    let read_concurrently = || {
        std::thread::scope(|scope| {
            for mut reader in [0; 8].map(|_| cluster.client(0)) {
                scope.spawn(move || {
                    reader.call_with("GET", "kv/data/db", &[("X-Vault-Wrap-TTL", "60")], None).expect(200);
                });
            }
        });
    };
    // A link to itself cannot be opened, not even by root.
    let obstacle = cluster.nodes[0].data.join("usage/counts");
    std::os::unix::fs::symlink(&obstacle, &obstacle).unwrap();
    read_concurrently();
    std::fs::remove_file(obstacle).unwrap();
    read_concurrently();
    assert_eq!(summary(&root.get("sys/readers/kv/db").expect(200).json()["data"]), json!([16, false, [], false]));
}
