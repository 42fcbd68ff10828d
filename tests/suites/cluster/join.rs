//! Invalid attempts to join a cluster are rejected with a reason and leave the cluster unaffected.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::load::{self, Load, Targets};
use keyward_tests::server::Server;
use keyward_tests::suite::{self, SeededRng};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Asserts the number of members, and that every running node serves a write and a read.
#[track_caller]
fn assert_healthy(cluster: &Cluster, members: usize) {
    cluster.settle();
    let listed = cluster.members(cluster.await_leader(&cluster.awake()).0).unwrap();
    assert_eq!(listed.len(), members, "{listed:?}");
    assert!(listed.iter().all(|member| member["version"].is_string()), "{listed:?}");
    for node in cluster.awake() {
        cluster.client(node).put("secret/data/whole", &json!({"data": {"by": node}})).expect(200);
        let read = cluster.client(node).get("secret/data/whole").expect(200).json();
        assert_eq!(read["data"]["data"]["by"], json!(node));
    }
}

#[test]
fn rejects_invalid_join_tokens() {
    let mut cluster = Cluster::start(1);
    let good = cluster.join_token(0, &json!({}));
    let short = cluster.join_token(0, &json!({"ttl": "1s"}));
    let named = cluster.join_token(0, &json!({"name": "somebody-else"}));
    suite::rest(Duration::from_millis(1500));
    let forged = |part| DecodedToken::decode(&good).corrupt(part);
    for (name, token) in [
        ("no token at all", "root".to_owned()),
        ("an empty one", String::new()),
        ("a truncated one", good[..good.len() - 3].to_owned()),
        (
            "one with a letter changed",
            good[..20].to_owned() + if &good[20..21] == "A" { "B" } else { "A" } + &good[21..],
        ),
        ("another secret", forged(Part::Secret)),
        ("another id", forged(Part::Id)),
        ("another CA, as a man in the middle would need", forged(Part::Authority)),
        ("another cluster", forged(Part::Cluster)),
        ("an expired one", short),
        ("one for a node of another name", named),
    ] {
        let node = cluster.add();
        let output = cluster.join(node, &token).expect_err(name);
        eprintln!("join: {name}: {}", last_line(&output));
        assert!(!output.contains("panicked"), "{name}: {output}");
        assert!(token.len() < 20 || !output.contains(&token), "{name}: the node printed the token: {output}");
        assert_eq!(cluster.members(0).unwrap().len(), 1, "{name}");
        cluster.nodes.pop();
        std::fs::remove_dir_all(cluster.folder().join(format!("node{node}"))).unwrap();
    }
    // None of these attempts consumed the valid token, which admits exactly one node.
    let second = cluster.add();
    cluster.join(second, &good).unwrap();
    cluster.settle();
    let third = cluster.add();
    let output = cluster.join(third, &good).expect_err("a token that was used");
    eprintln!("join: a token that was used: {}", last_line(&output));
    cluster.nodes.pop();
    assert_healthy(&cluster, 2);
}

#[test]
fn warns_about_join_token_with_a_loopback_address() {
    let mut cluster = Cluster::start(1);
    let warnings = |cluster: &Cluster| {
        cluster.client(0).post("sys/cluster/join-token", &json!({})).expect(200).json()["warnings"].to_string()
    };
    let output = warnings(&cluster);
    assert!(output.contains("127.") && output.contains("--listen HOST:8200"), "{output}");
    cluster.stop(0);
    cluster.nodes[0].configure(|table| {
        let table = table["cluster"].as_table_mut().unwrap();
        table.insert("advertise".to_owned(), "node0.example:8201".into());
    });
    cluster.restart(0);
    cluster.await_leader(&[0]);
    assert_eq!(warnings(&cluster), "null");
}

/// Its key service may be reachable only through the proxy.
#[test]
fn a_node_sets_up_its_outbound_proxy_before_it_joins() {
    let mut cluster = Cluster::start(1);
    let (token, node) = (cluster.join_token(0, &json!({})), cluster.add());
    let (proxy, missing) = (&cluster.nodes[node].address, cluster.folder().join("missing-credentials"));
    let outbound = format!("[outbound]\nproxy = {proxy:?}\nproxy_credentials_file = {missing:?}");
    cluster.nodes[node].configure(|table| table.extend(outbound.parse::<toml::Table>().unwrap()));
    let output = cluster.join(node, &token).unwrap_err();
    assert!(output.contains("missing-credentials") && !output.contains("has joined"), "{output}");
    assert_eq!(cluster.members(0).unwrap().len(), 1);
}

#[test]
fn new_node_logs_its_promotion_to_voter() {
    let cluster = Cluster::start(2);
    let votes = |node| cluster.server(node).stderr().contains("this node votes now");
    cluster.wait("the node logs that it is a voter", || votes(1).then_some(()));
    assert!(!votes(0), "the first node was always a voter");
    let is_logged = || cluster.server(0).stderr().contains("let `node1` vote");
    cluster.wait("the leader logs the promotion", || is_logged().then_some(()));
}

#[test]
fn node_with_existing_state_cannot_join() {
    let mut cluster = Cluster::start(1);
    let token = cluster.join_token(0, &json!({}));
    let node = cluster.add();
    // The data directory already belongs to a standalone server.
    {
        let mut server = Server::durable(&cluster.nodes[node].data);
        server.initialise();
        assert!(server.stop().success());
    }
    let output = cluster.join(node, &token).expect_err("a data directory with existing state");
    eprintln!("join: a data directory with existing state: {}", last_line(&output));
    // The standalone server is intact.
    let mut server = Server::durable(&cluster.nodes[node].data);
    assert_eq!(server.seal_status()["sealed"], json!(false));
    assert!(server.stop().success());
    cluster.nodes.pop();
    assert_healthy(&cluster, 1);
}

#[test]
fn removed_member_exits_and_cannot_restart() {
    let mut cluster = Cluster::start(3);
    let removed = cluster.others(&[cluster.await_leader(&[0, 1, 2]).0])[0];
    let listed = cluster.members(removed).unwrap();
    let is_removed = |member: &&Value| member["api_address"] == cluster.nodes[removed].address;
    let id = listed.iter().find(is_removed).unwrap()["id"].as_str().unwrap().to_owned();
    let rest = cluster.others(&[removed]);
    cluster.client(rest[0]).delete(&format!("sys/cluster/members/{id}")).expect(204);
    cluster.wait("two members", || (cluster.members(rest[0])?.len() == 2).then_some(()));
    // The removed node no longer receives writes, so it must stop serving.
    cluster.client(rest[0]).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
    let await_exit = |cluster: &mut Cluster| {
        let mut server = cluster.take(removed);
        suite::wait_for("the node exits", SETTLE_MAX, || (!server.is_alive()).then_some(()));
        format!("({}):\n{}", server.kill(), server.stderr())
    };
    let first = await_exit(&mut cluster);
    let second = cluster.try_restart(removed).err().unwrap_or_else(|| await_exit(&mut cluster));
    let unit = include_str!("../../../deploy/deb/keyward.service");
    let code = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).unwrap();
    assert_eq!(code, "3");
    for output in [first, second] {
        let status = format!("(exit status: {code})");
        for expected in [status.as_str(), "error: this node was removed from the cluster", "keep the folder `audit`"] {
            assert!(output.contains(expected), "{output}");
        }
    }
    assert_healthy(&cluster, 2);
}

#[test]
fn voters_can_be_stopped_as_soon_as_they_are_removed() {
    let mut cluster = Cluster::behind_proxies(3, Duration::from_millis(80));
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let removed = cluster.others(&[leader]);

    // Raft changes its members one at a time, so one of the two changes is late.
    std::thread::scope(|scope| {
        for node in &removed {
            let mut client = cluster.client(leader);
            scope.spawn(move || client.delete(&format!("sys/cluster/members/node{node}")).expect(204));
        }
    });
    for node in removed {
        cluster.kill(node);
    }

    cluster.client(leader).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
}

#[test]
fn rejects_concurrent_removal_that_would_lose_quorum() {
    let mut cluster = Cluster::start(4);
    let leader = cluster.await_leader(&[0, 1, 2, 3]).0;
    let others = cluster.others(&[leader]);
    let (lost, second, third) = (others[0], others[1], others[2]);
    cluster.kill(lost);
    let of = |node: usize| {
        let listed = cluster.members(leader)?;
        listed.into_iter().find(|member| member["api_address"] == cluster.nodes[node].address)
    };
    cluster.wait("the killed node is unresponsive", || (of(lost)?["last_heard_ms"].as_u64()? > 2000).then_some(()));
    // Removing either node leaves 2 of 3 running. Removing both would leave the leader as 1 of 2.
    let remove = |node: usize| {
        let path = format!("sys/cluster/members/{}", of(node).unwrap()["id"].as_str().unwrap());
        let mut client = cluster.client(leader);
        // A request that is under way while the other member leaves may be told to try again.
        move || (0..100).map(|_| client.delete(&path)).find(|response| response.status != 503).unwrap()
    };
    let (remove_second, remove_third) = (remove(second), remove(third));
    let responses = std::thread::scope(|scope| {
        [scope.spawn(remove_second), scope.spawn(remove_third)].map(|removal| removal.join().unwrap())
    });
    let mut statuses = responses.each_ref().map(|response| response.status);
    statuses.sort_unstable();
    assert_eq!(statuses, [204, 409], "{:?}", responses.map(|response| response.text()));
    cluster.wait("three members", || (cluster.members(leader)?.len() == 3).then_some(()));
    cluster.client(leader).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
}

#[test]
fn cloned_member_does_not_add_a_vote() {
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("join, copy");
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let original = cluster.others(&[leader])[0];
    cluster.stop(original);
    let copy = cluster.add();
    copy_dir(&cluster.nodes[original].data, &cluster.nodes[copy].data);
    cluster.restart(original);
    cluster.settle();
    // The copy detects that the original has restarted since it was copied, whichever node is leader.
    let refused = |cluster: &Cluster, copy: usize| {
        cluster.wait("the duplicate logs why it exits", || {
            let output = cluster.server(copy).stderr();
            output.contains("only the last one that was started is the node").then_some(())
        });
    };
    let load = Load::new("copy", &mut rng);
    let targets = Targets::new(&cluster, &[0, 1, 2]);
    let (mut run, ()) = load::run(&targets, &load, |watch| {
        watch.progress(100);
        cluster.restart(copy);
        refused(&cluster, copy);
        drop(cluster.await_exit(copy));
        watch.progress(100);
        cluster.kill(leader);
        let left = cluster.others(&[leader, copy]);
        // This includes the case where the original is the leader.
        for wanted in left.iter().copied().filter(|node| *node != original).chain([original]) {
            let current_leader = cluster.await_leader(&left).0;
            if current_leader != wanted {
                cluster.client(current_leader).call("PUT", "sys/step-down", None).expect(204);
                cluster.await_leader(&[wanted]);
            }
            cluster.restart(copy);
            refused(&cluster, copy);
            drop(cluster.await_exit(copy));
        }
        cluster.restart(leader);
    });
    cluster.settle();
    run.read_final_state(&cluster, &[0, 1, 2]);
    run.check_history("copy", 200);

    assert_healthy(&cluster, 3);

    // A copy of a running node replaces the original, which exits. The other nodes keep serving.
    let number = cluster.add();
    cluster.pause(original);
    copy_dir(&cluster.nodes[original].data, &cluster.nodes[number].data);
    cluster.resume(original);
    cluster.restart(number);
    refused(&cluster, original);
    drop(cluster.await_exit(original));
    cluster.kill(number);
    let leader = cluster.await_leader(&cluster.others(&[original, number])).0;
    cluster.client(leader).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
}

#[test]
fn garbage_on_the_node_port_is_harmless() {
    let cluster = Cluster::start(2);
    let mut rng = SeededRng::from_env("join, rubbish");
    let mut garbage = |length: usize| -> Vec<u8> { (0..length).map(|_| rng.next_u64() as u8).collect() };
    // Empty input, a truncated TLS record, HTTP, zeros and random bytes.
    let mut inputs = vec![
        Vec::new(),
        b"\x16\x03\x01\x40\x00\x01".to_vec(),
        b"GET /v1/sys/health HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        vec![0; 1 << 20],
    ];
    inputs.extend([1, 5, 100, 10_000, 100_000].map(&mut garbage));
    let mut silent = Vec::new();
    for node in [0, 1] {
        for input in &inputs {
            let mut stream = TcpStream::connect(&cluster.nodes[node].node_address).unwrap();
            stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            // The node may close the connection before all is written, which is fine.
            stream.write_all(input).ok();
            let mut response = Vec::new();
            stream.read_to_end(&mut response).ok();
            assert!(response.len() < 4096, "{} bytes in response to garbage", response.len());
        }
        // Also open idle connections.
        for _ in 0..200 {
            silent.push(TcpStream::connect(&cluster.nodes[node].node_address).unwrap());
        }
    }
    assert_healthy(&cluster, 2);
    drop(silent);
    for node in [0, 1] {
        let log = cluster.server(node).stderr();
        assert!(!log.contains("panicked"), "node {node}: {log}");
        assert!(log.contains("INFO") && !log.contains('\x1b'), "a log file must not contain escape codes: {log}");
    }
}

/// A field of a join token.
#[derive(Clone, Copy)]
enum Part {
    Cluster,
    Authority,
    Id,
    Secret,
}

/// A decoded join token. Decoding needs no key.
struct DecodedToken {
    prefix: String,
    content: Vec<u8>,
}

impl DecodedToken {
    fn decode(token: &str) -> Self {
        let (prefix, body) = token.split_once('.').unwrap();
        let mut content = URL_SAFE_NO_PAD.decode(body).unwrap();
        content.truncate(content.len() - 4);
        Self { prefix: prefix.to_owned(), content }
    }

    /// Returns the token with one bit of `part` flipped and the checksum recomputed.
    fn corrupt(mut self, part: Part) -> String {
        // Layout: cluster id, CA, address count, length-prefixed addresses, token id, secret.
        let mut after_addresses = 49;
        for _ in 0..self.content[48] {
            after_addresses += 1 + usize::from(self.content[after_addresses]);
        }
        let at = match part {
            Part::Cluster => 0,
            Part::Authority => 16,
            Part::Id => after_addresses,
            Part::Secret => after_addresses + 16,
        };
        self.content[at + 5] ^= 1;
        let sum = Sha256::digest(&self.content);
        self.content.extend_from_slice(&sum[..4]);
        format!("{}.{}", self.prefix, URL_SAFE_NO_PAD.encode(&self.content))
    }
}

fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success(), "cp of {}", from.display());
}

fn last_line(output: &str) -> &str {
    output.trim_end().lines().last().unwrap_or_default()
}
