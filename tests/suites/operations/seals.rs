//! Clusters with manual seals (shares or a passphrase): unsealing node by node, peer unseal, and the behaviour of
//! sealed nodes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use keyward_tests::cluster::Cluster;
use keyward_tests::suite;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];
const PASSPHRASE: &str = "correct horse battery staple";

/// Starts three nodes with this seal and unseals the first. Returns the cluster and the unseal keys.
fn start_cluster(kind: &str, init: &Value, peer_unseal: bool) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::without_nodes();
    let founder = add(&mut cluster, kind, peer_unseal);
    cluster.restart(founder);
    let response = cluster.client(founder).without_token().put("sys/init", init).expect(200).json();
    cluster.root = response["root_token"].as_str().unwrap().to_owned();
    let shares = response["keys_base64"].as_array().cloned().unwrap_or_default();
    let mut keys: Vec<String> = shares.iter().map(|share| share.as_str().unwrap().to_owned()).collect();
    if keys.is_empty() {
        keys.push(PASSPHRASE.to_owned());
    }
    unseal(&cluster, founder, &keys);
    cluster.wait("the first node is leader", || cluster.leader_among(&[founder]));
    cluster.client(founder).put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);
    for _ in 1..ALL.len() {
        let token = cluster.join_token(founder, &json!({}));
        let joiner = add(&mut cluster, kind, peer_unseal);
        cluster.join(joiner, &token).unwrap();
    }
    (cluster, keys)
}

fn add(cluster: &mut Cluster, kind: &str, peer_unseal: bool) -> usize {
    let node = cluster.add();
    cluster.nodes[node].configure(|table| drop(table.insert("seal".to_owned(), toml::toml! { kind = kind }.into())));
    set_peer_unseal(cluster, node, peer_unseal);
    node
}

/// Sets `peer_unseal`, which lets a node unseal its peers and be unsealed by them. Takes effect at its next start.
fn set_peer_unseal(cluster: &Cluster, node: usize, peer_unseal: bool) {
    cluster.nodes[node].configure(|table| {
        let seal = table["seal"].as_table_mut().unwrap();
        seal.insert("peer_unseal".to_owned(), peer_unseal.into());
    });
}

/// Submits keys until the node is unsealed.
fn unseal(cluster: &Cluster, node: usize, keys: &[String]) {
    if cluster.client(node).get("sys/seal-status").json()["sealed"] == json!(false) {
        return; // already unsealed by init
    }
    for key in keys.iter().take(2) {
        let response =
            cluster.client(node).without_token().put("sys/unseal", &json!({ "key": key })).expect(200).json();
        if response["sealed"] == json!(false) {
            return;
        }
    }
    panic!("node {node} stays sealed");
}

fn write(cluster: &Cluster, node: usize, number: u64) {
    cluster.client(node).put(&format!("secret/data/n{number}"), &json!({"data": {"n": number}})).expect(200);
}

#[track_caller]
fn assert_read(cluster: &Cluster, node: usize, number: u64) {
    let response = cluster.client(node).get(&format!("secret/data/n{number}")).expect(200).json();
    assert_eq!(response["data"]["data"]["n"], json!(number), "node {node}");
}

/// Asserts that the node is sealed and serves only its health status.
#[track_caller]
fn assert_sealed(cluster: &Cluster, node: usize) {
    let health = cluster.client(node).get("sys/health");
    assert_eq!(health.status, 503, "{}", health.text());
    assert!(health.json()["sealed"] == json!(true) && health.json()["initialized"] == json!(true), "{}", health.text());
    for path in ["secret/data/n1", "sys/mounts", "sys/cluster/members", "auth/token/lookup-self"] {
        let response = cluster.client(node).get(path);
        assert!(
            response.status == 503 && response.text().contains("sealed"),
            "{path}: {} {}",
            response.status,
            response.text()
        );
    }
    let response = cluster.client(node).put("secret/data/n1", &json!({"data": {}}));
    assert_eq!(response.status, 503, "{}", response.text());
}

/// Returns each node's `candidacy` (readiness to become leader), as reported by the first node.
fn candidacies(cluster: &Cluster) -> [Value; 3] {
    let members = cluster.members(0).unwrap();
    let of = |node| members.iter().find(|member| member["name"] == json!(format!("node{node}"))).unwrap();
    ALL.map(|node| of(node)["candidacy"].clone())
}

fn can_be_lost(cluster: &Cluster) -> Option<u64> {
    cluster.query(0, "sys/cluster/members")?["data"]["can_be_lost"].as_u64()
}

fn check_manual_unseal(kind: &str, init: &Value) {
    let (mut cluster, keys) = start_cluster(kind, init, false);
    // Sealed nodes replicate the log and vote.
    cluster.settle();
    write(&cluster, 0, 1);
    cluster.await_applied(&ALL);
    assert_sealed(&cluster, 1);
    assert_sealed(&cluster, 2);
    assert_eq!(candidacies(&cluster), [json!("willing"), json!("barred"), json!("barred")]);
    assert_eq!(can_be_lost(&cluster), Some(0), "all three nodes are up, but only one can be leader");
    cluster.kill(2);
    write(&cluster, 0, 2); // with the vote of a sealed one
    cluster.restart(2);
    // Only the unsealed node can be leader.
    let refused = cluster.client(0).call("PUT", "sys/step-down", None).expect(503).text();
    assert!(refused.contains("no other node took over as leader"), "{refused}");
    assert_eq!(cluster.await_leader(&ALL).0, 0);

    // Each node is unsealed separately; unsealing one does not unseal the next.
    unseal(&cluster, 1, &keys);
    assert_read(&cluster, 1, 2);
    assert_sealed(&cluster, 2);
    unseal(&cluster, 2, &keys);
    assert_read(&cluster, 2, 2);
    cluster.wait("one may be lost", || (can_be_lost(&cluster) == Some(1)).then_some(()));
    cluster.kill(0);
    let leader = cluster.await_leader(&[1, 2]).0;
    write(&cluster, leader, 3);

    // After a power cut all nodes are sealed and there is no leader. The first to be unsealed becomes leader.
    cluster.restart(0);
    cluster.settle();
    ALL.into_iter().for_each(|node| cluster.kill(node));
    ALL.into_iter().for_each(|node| cluster.restart(node));
    ALL.into_iter().for_each(|node| assert_sealed(&cluster, node));
    assert_eq!(cluster.leader_among(&ALL), None);
    unseal(&cluster, 1, &keys);
    assert_eq!(cluster.await_leader(&ALL).0, 1);
    assert_read(&cluster, 1, 3);
    write(&cluster, 1, 4);
    cluster.await_applied(&ALL);
    unseal(&cluster, 0, &keys);
    assert_read(&cluster, 0, 4);
}

#[test]
fn a_cluster_is_unsealed_by_shares_node_by_node() {
    check_manual_unseal("shamir", &json!({"secret_shares": 3, "secret_threshold": 2}));
}

#[test]
fn a_cluster_is_unsealed_by_a_passphrase_node_by_node() {
    check_manual_unseal("passphrase", &json!({ "passphrase": PASSPHRASE }));
}

#[test]
fn join_token_works_on_any_node() {
    let mut cluster = Cluster::start(2);
    let follower = cluster.others(&[cluster.await_leader(&[0, 1]).0])[0];
    // The leader creates the token, whichever node gets the request, and lists its own address first. Then the other
    // node becomes leader.
    let token = cluster.join_token(follower, &json!({}));
    let leader = cluster.await_leader(&[0, 1]).0;
    cluster.client(leader).call("PUT", "sys/step-down", None).expect(204);
    cluster.wait("the follower becomes leader", || cluster.leader_among(&[follower]));
    let joiner = cluster.add();
    cluster.join(joiner, &token).unwrap();
    cluster.settle();
}

#[test]
fn key_file_generates_a_root_token_on_any_node() {
    let cluster = Cluster::start(2);
    let leader = cluster.await_leader(&[0, 1]).0;
    let follower = cluster.others(&[leader])[0];
    let at = |node: usize| cluster.client(node).without_token();
    let otp = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let attempt = at(follower).put("sys/generate-root/attempt", &json!({ "otp": otp })).expect(200).json();
    for node in [leader, follower] {
        let reported = at(node).get("sys/generate-root/attempt").expect(200).json();
        assert_eq!((&reported["started"], &reported["nonce"]), (&json!(true), &attempt["nonce"]), "node {node}");
    }
    // A follower's key file works as well as the leader's.
    let key = suite::read(cluster.nodes[follower].data.join("seal/key"));
    let given = json!({ "key": key.trim(), "nonce": attempt["nonce"] });
    let done = at(follower).put("sys/generate-root/update", &given).expect(200).json();
    assert_eq!(done["complete"], json!(true), "{done}");
}

const SHARES: &str = r#"{"secret_shares": 3, "secret_threshold": 2}"#;

/// Starts three unsealed nodes with a Shamir seal and peer unseal enabled.
fn start_with_peer_unseal() -> (Cluster, Vec<String>) {
    let (cluster, keys) = start_cluster("shamir", &serde_json::from_str(SHARES).unwrap(), true);
    cluster.settle();
    ALL.into_iter().for_each(|node| await_unsealed(&cluster, node));
    (cluster, keys)
}

fn seal_status(cluster: &Cluster, node: usize) -> Value {
    cluster.client(node).get("sys/seal-status").json()
}

fn await_unsealed(cluster: &Cluster, node: usize) {
    cluster.wait(&format!("node {node} is unsealed"), || {
        (seal_status(cluster, node)["sealed"] == json!(false)).then_some(())
    });
}

/// Asserts that the node is still sealed after its peer unseal requests at 0.25, 0.75 and 1.75 s.
fn assert_stays_sealed(cluster: &Cluster, node: usize) {
    cluster.settle();
    suite::rest(Duration::from_secs(3));
    assert_sealed(cluster, node);
}

/// Returns a node's audit records so far.
fn records(cluster: &Cluster, node: usize) -> Vec<Value> {
    let mut files: Vec<_> =
        std::fs::read_dir(cluster.nodes[node].data.join("audit")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|end| end == "jsonl"));
    files.sort();
    let lines = files.into_iter().flat_map(|path| {
        let text = std::fs::read_to_string(path).unwrap();
        suite::without_padding(&text).lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>()
    });
    lines.collect()
}

/// Returns the peer unseal requests in all nodes' audit logs: responding node, requester id and outcome.
fn peer_unseal_requests(cluster: &Cluster) -> Vec<(usize, Value, Value)> {
    let of = |node: usize| {
        let given = records(cluster, node).into_iter().filter(|record| record["action"] == json!("unseal_member"));
        given.map(move |record| (node, record["subject"]["id"].clone(), record["outcome"].clone())).collect::<Vec<_>>()
    };
    (0..cluster.nodes.len()).flat_map(of).collect()
}

/// Returns the member id of `node`, as listed by the node `at`.
fn id(cluster: &Cluster, at: usize, node: usize) -> Value {
    let members = cluster.members(at).unwrap();
    members.into_iter().find(|member| member["name"] == json!(format!("node{node}"))).unwrap()["id"].clone()
}

#[test]
fn members_unseal_each_other_with_peer_unseal_enabled() {
    let (mut cluster, keys) = start_with_peer_unseal();
    assert_eq!(seal_status(&cluster, 0)["keyward_peer_unseal"], json!("on"));
    write(&cluster, 0, 1);
    // The other two nodes got no shares. Each received the root key once, which both sides audited.
    let ids = ALL.map(|node| id(&cluster, 0, node));
    for node in [1, 2] {
        let given: Vec<_> =
            peer_unseal_requests(&cluster).into_iter().filter(|(_, requester, _)| *requester == ids[node]).collect();
        assert!(
            matches!(&given[..], [(responder, _, outcome)] if *responder != node && *outcome == json!("success")),
            "{given:?}"
        );
        let opened = records(&cluster, node).into_iter().filter(|record| record["event"] == json!("SYS_UNSEAL"));
        let opened: Vec<_> = opened.collect();
        assert_eq!(opened.len(), 1, "{opened:?}");
        assert_eq!(opened[0]["subject"], json!({"id": ids[given[0].0], "type": "node"}), "{opened:?}");
        let reported =
            records(&cluster, node).into_iter().filter(|record| record["change"]["object"] == json!("peer unseal"));
        assert_eq!(reported.count(), 1, "the peer unseal setting is audited once per start");
    }
    // The same happens after a restart, of a follower or of the leader.
    for node in [2, cluster.await_leader(&ALL).0] {
        cluster.kill(node);
        cluster.restart(node);
        await_unsealed(&cluster, node);
        cluster.settle();
        assert_read(&cluster, node, 1);
    }
    // If all nodes restart at once, an operator must unseal one of them.
    ALL.into_iter().for_each(|node| cluster.kill(node));
    ALL.into_iter().for_each(|node| cluster.restart(node));
    suite::rest(Duration::from_secs(2));
    ALL.into_iter().for_each(|node| assert_sealed(&cluster, node));
    assert_eq!(seal_status(&cluster, 1)["keyward_peer_unseal"], json!("asking"));
    unseal(&cluster, 1, &keys);
    ALL.into_iter().for_each(|node| await_unsealed(&cluster, node));
    cluster.settle();
    ALL.into_iter().for_each(|node| assert_read(&cluster, node, 1));
}

#[test]
fn passphrase_is_needed_only_once_with_peer_unseal() {
    let (mut cluster, _) = start_cluster("passphrase", &json!({ "passphrase": PASSPHRASE }), true);
    cluster.settle();
    ALL.into_iter().for_each(|node| await_unsealed(&cluster, node));
    write(&cluster, 0, 1);
    cluster.kill(0);
    cluster.restart(0);
    await_unsealed(&cluster, 0);
    cluster.settle();
    assert_read(&cluster, 0, 1);
}

#[test]
fn peer_unseal_must_be_enabled_on_both_sides() {
    let (mut cluster, keys) = start_with_peer_unseal();
    // Peer unseal is enabled on the sealed node but not on the others.
    for node in [0, 1] {
        set_peer_unseal(&cluster, node, false);
        cluster.stop(node);
        cluster.restart(node);
        unseal(&cluster, node, &keys);
        cluster.settle();
    }
    let id = id(&cluster, 0, 2);
    let denied = |cluster: &Cluster| {
        let refused = |(responder, requester, outcome): &(usize, Value, Value)| {
            *responder != 2 && *requester == id && *outcome == json!("deny")
        };
        peer_unseal_requests(cluster).iter().filter(|request| refused(request)).count()
    };
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait("both peers deny the request", || (denied(&cluster) >= 2).then_some(()));
    let (stderr, _) = cluster.wait("the node logs the reason", || {
        let stderr = cluster.server(2).stderr();
        stderr.contains("not enabled here").then_some(stderr)
    });
    assert!(!stderr.contains("panicked"), "{stderr}");
    assert_sealed(&cluster, 2);
    assert!(seal_status(&cluster, 0).get("keyward_peer_unseal").is_none());

    // Peer unseal is enabled on the others but not on the sealed node.
    set_peer_unseal(&cluster, 2, false);
    cluster.stop(2);
    for node in [0, 1] {
        set_peer_unseal(&cluster, node, true);
        cluster.stop(node);
        cluster.restart(node);
        unseal(&cluster, node, &keys);
    }
    // The others may unseal each other, so count only this node's requests.
    let request_count =
        |cluster: &Cluster| peer_unseal_requests(cluster).iter().filter(|(_, requester, _)| *requester == id).count();
    let before = request_count(&cluster);
    cluster.restart(2);
    assert_stays_sealed(&cluster, 2);
    assert_eq!(request_count(&cluster), before);
    unseal(&cluster, 2, &keys);
    cluster.settle();
}

#[test]
fn manually_sealed_node_needs_a_manual_unseal() {
    let (mut cluster, keys) = start_with_peer_unseal();
    write(&cluster, 0, 1);
    let follower = cluster.others(&[cluster.await_leader(&ALL).0])[0];
    cluster.client(follower).call("PUT", "sys/seal", None).expect(204);
    assert_stays_sealed(&cluster, follower);
    let stderr = cluster.server(follower).stderr();
    assert!(stderr.contains("an operator sealed this node"), "{stderr}");
    assert_eq!(seal_status(&cluster, follower)["keyward_peer_unseal"], json!("held"));
    // Restarts do not lift a manual seal either.
    cluster.kill(follower);
    cluster.restart(follower);
    assert_stays_sealed(&cluster, follower);
    assert_eq!(seal_status(&cluster, follower)["keyward_peer_unseal"], json!("held"));
    // After a manual unseal, peer unseal applies again.
    unseal(&cluster, follower, &keys);
    assert_read(&cluster, follower, 1);
    cluster.kill(follower);
    cluster.restart(follower);
    await_unsealed(&cluster, follower);
}

/// A sealed node selects no tenant and waits for no read point, so it must not go on with such a request.
#[test]
fn a_request_that_met_the_seal_is_refused_after_the_unseal() {
    let (cluster, keys) = start_with_peer_unseal();
    let follower = cluster.others(&[cluster.await_leader(&ALL).0])[0];
    cluster.client(follower).call("PUT", "sys/seal", None).expect(204);

    let body = r#"{"uri":"keyward+kv2://secret/app","value":"text"}"#;
    let waiting = ["/v1/auth/token/create", "/api/secrets"].map(|path| {
        let mut stream = TcpStream::connect(cluster.nodes[follower].address.trim_start_matches("http://")).unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\ncontent-length: {}", body.len());
        let headers = format!("content-type: application/json\r\nx-vault-token: {}", cluster.root);
        write!(stream, "{head}\r\n{headers}\r\nexpect: 100-continue\r\n\r\n").unwrap();
        let mut invitation = [0; 25];
        stream.read_exact(&mut invitation).unwrap();
        assert_eq!(&invitation, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream
    });

    unseal(&cluster, follower, &keys);
    for mut stream in waiting {
        stream.write_all(body.as_bytes()).unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    }
}

#[test]
fn a_member_that_was_removed_is_not_unsealed() {
    let (mut cluster, _) = start_with_peer_unseal();
    let leader = cluster.await_leader(&ALL).0;
    let removed = cluster.others(&[leader])[0];
    let id = id(&cluster, leader, removed);
    cluster.kill(removed);
    cluster.client(leader).delete(&format!("sys/cluster/members/{}", id.as_str().unwrap())).expect(204);
    let before = peer_unseal_requests(&cluster).len();
    let stderr = match cluster.try_restart(removed) {
        Err(stderr) => stderr,
        Ok(()) => cluster.await_exit(removed),
    };
    assert!(stderr.contains("was removed from the cluster"), "{stderr}");
    let given = peer_unseal_requests(&cluster).split_off(before);
    assert!(given.iter().all(|(.., outcome)| *outcome != json!("success")), "{given:?}");
}
