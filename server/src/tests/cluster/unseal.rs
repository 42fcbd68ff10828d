//! Peer unsealing with two nodes in one process. The first unseals the second; further requests then use the second
//! node's current and earlier certificates.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use keyward_cluster::unseal::peer_client;
use keyward_node::config::{Config, SealKind};
use keyward_peers::certificate::NodeCertificate;
use keyward_peers::tls::{PeerProtocol, Trust};
use keyward_peers::{dialer, wire};
use keyward_raft::Member;
use keyward_state::seal::{self, Generation};
use rustls_pki_types::CertificateDer;
use serde_json::json;

use crate::boot::tests::http_request;
use crate::boot::{self, Running};
use crate::tests::cluster::members::{config, create_join_token, join, wait_for_voters, wait_until};

fn with_peer_unseal(config: Config) -> Config {
    let mut config = config;
    config.seal.kind = SealKind::Shamir;
    config.seal.peer_unseal = true;
    config
}

/// Starts a single-node cluster and unseals it with its only share. Returns the node and its root token.
fn founder(config: Config) -> (Running, String) {
    let running = boot::start(config, None).unwrap();
    let address = running.app.config.listen.address;
    let params = json!({"secret_shares": 1, "secret_threshold": 1}).to_string();
    let (status, keys) = http_request(address, "", "PUT", "sys/init", &params);
    assert_eq!(status, 200, "{keys}");
    let share = json!({ "key": keys["keys_base64"][0] }).to_string();
    assert_eq!(http_request(address, "", "PUT", "sys/unseal", &share).0, 200);
    (running, keys["root_token"].as_str().unwrap().to_owned())
}

/// Requests the unseal key from `peer` with the certificate `held`.
fn request_key(
    peer: &Running,
    held: &NodeCertificate,
    trusted: &[CertificateDer<'static>],
    generation: Generation,
) -> io::Result<()> {
    let trust = Trust::new(held.clone(), trusted).unwrap();
    let number = peer.app.cluster.number();
    let member = peer.app.barrier.node().members().into_iter().find(|member| member.node == number);
    let member: Member = member.unwrap();
    let domain = seal::installation(&peer.app.store.reader().unwrap()).unwrap().unwrap().domain;
    run(peer_client::request_root_key(&trust, &member, domain, generation)).map(drop)
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

#[track_caller]
fn assert_rejected(result: io::Result<()>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn peer_unseal_needs_current_member_and_generation_and_is_rate_limited() {
    let dir = tempfile::tempdir().unwrap();
    let one = founder(with_peer_unseal(config(dir.path(), "one")));
    wait_until("the founder is leader", || one.0.app.barrier.node().is_leader());
    let second = with_peer_unseal(config(dir.path(), "two"));
    join(&second, &create_join_token(&one, &json!({}))).unwrap();
    let (first_held, trusted) = NodeCertificate::read(&second.data.join("cluster")).unwrap().unwrap();
    let two = boot::start(second, None).unwrap();
    wait_until("the second node is unsealed", || !two.app.barrier.is_sealed());
    wait_for_voters(&one, 2);

    let generation = seal::generation(&one.0.app.store.reader().unwrap()).unwrap().unwrap();
    let held = (*two.app.cluster.trust().unwrap().certificate()).clone();
    assert!(held.info.incarnation > first_held.info.incarnation);
    request_key(&one.0, &held, &trusted, generation).unwrap();
    for other in [
        Generation { seals: generation.seals + 1, ..generation },
        Generation { keyring: generation.keyring + 1, ..generation },
    ] {
        assert_rejected(request_key(&one.0, &held, &trusted, other), "changed meanwhile");
    }
    // A certificate of an earlier incarnation, as in a copy of the data directory.
    assert_rejected(request_key(&one.0, &first_held, &trusted, generation), "a later start");
    // A malformed request closes the connection without a response.
    let trust = Trust::new(held.clone(), &trusted).unwrap();
    let address = one.0.app.cluster.address().unwrap();
    let malformed = run(async {
        let mut stream = dialer::dial(&trust, PeerProtocol::Unseal, one.0.app.cluster.number(), &address).await?;
        wire::send(&mut stream, &keyward_model::SecretBytes::new(b"{}".to_vec())).await?;
        wire::receive(&mut stream).await
    });
    assert!(malformed.is_err());

    let result = (0..32).find_map(|_| request_key(&one.0, &held, &trusted, generation).err()).unwrap();
    assert!(result.to_string().contains("too many requests"), "{result}");

    // Simulate a rotated keyring that failed to decrypt: the node does not request the key now, but would after a
    // restart.
    two.app.barrier.seal();
    let second_address = two.app.config.listen.address;
    let (_, seal_status) = http_request(second_address, "", "GET", "sys/seal-status", "");
    assert_eq!((&seal_status["sealed"], &seal_status["keyward_peer_unseal"]), (&json!(true), &json!("idle")));
    let (status, response) = http_request(second_address, "", "PUT", "sys/seal", "{}");
    assert_eq!(status, 503, "must not suggest that the node stays sealed: {response}");

    // After removal the certificate is still valid for a day, but no longer obtains the key.
    let removed = two.app.cluster.node().to_uuid();
    let address = one.0.app.config.listen.address;
    wait_until("the node is removed", || {
        http_request(address, &one.1, "DELETE", &format!("sys/cluster/members/{removed}"), "").0 == 204
    });
    wait_until("one member is left", || one.0.app.barrier.node().members().len() == 1);
    one.0.app.cluster.unseal_limiter.reset();
    assert_rejected(request_key(&one.0, &held, &trusted, generation), "not a member");
    two.stop();
    assert!(one.0.stop());
}

#[test]
fn an_operators_unseal_waits_for_the_nodes_own_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let running = boot::start(with_peer_unseal(config(dir.path(), "one")), None).unwrap();
    let address = running.app.config.listen.address;
    let params = json!({"secret_shares": 1, "secret_threshold": 1}).to_string();
    let share = json!({ "key": http_request(address, "", "PUT", "sys/init", &params).1["keys_base64"][0] }).to_string();
    let own_attempt = running.app.rotating.blocking_lock();
    let (answered, answer) = mpsc::channel();
    std::thread::spawn(move || answered.send(http_request(address, "", "PUT", "sys/unseal", &share)).ok());
    assert!(answer.recv_timeout(Duration::from_millis(300)).is_err(), "the attempt did not wait");
    drop(own_attempt);
    let (status, body) = answer.recv().unwrap();
    assert_eq!((status, &body["sealed"]), (200, &json!(false)), "{body}");
    running.stop();
}
