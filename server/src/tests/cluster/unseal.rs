//! Peer unsealing with two nodes in one process. The first unseals the second; further requests then use the second
//! node's current and earlier certificates.

use std::io;

use keyward_cluster::unseal::asker;
use keyward_node::config::{Config, SealKind};
use keyward_peers::certificate::Held;
use keyward_peers::tls::{Lane, Trust};
use keyward_peers::{dialer, wire};
use keyward_raft::Member;
use keyward_state::seal::{self, Generation};
use rustls_pki_types::CertificateDer;
use serde_json::json;

use crate::boot::tests::ask;
use crate::boot::{self, Running};
use crate::tests::cluster::members::{config, join, token_of, until, until_voters};

fn helpful(config: Config) -> Config {
    let mut config = config;
    config.seal.kind = SealKind::Shamir;
    config.seal.peer_unseal = true;
    config
}

/// Starts a single-node cluster and unseals it with its only share. Returns the node and its root token.
fn founder(config: Config) -> (Running, String) {
    let running = boot::start(config, None).unwrap();
    let address = running.app.config.listen.address;
    let shape = json!({"secret_shares": 1, "secret_threshold": 1}).to_string();
    let (status, keys) = ask(address, "", "PUT", "sys/init", &shape);
    assert_eq!(status, 200, "{keys}");
    let share = json!({ "key": keys["keys_base64"][0] }).to_string();
    assert_eq!(ask(address, "", "PUT", "sys/unseal", &share).0, 200);
    (running, keys["root_token"].as_str().unwrap().to_owned())
}

/// Requests the unseal key from `peer` with the certificate `held`.
fn say(giver: &Running, held: &Held, trusted: &[CertificateDer<'static>], asked: Generation) -> io::Result<()> {
    let trust = Trust::new(held.clone(), trusted).unwrap();
    let number = giver.app.cluster.number();
    let member = giver.app.barrier.node().members().into_iter().find(|member| member.node == number);
    let member: Member = member.unwrap();
    let domain = seal::installation(&giver.app.store.reader().unwrap()).unwrap().unwrap().domain;
    run(asker::ask(&trust, &member, domain, asked)).map(drop)
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

#[track_caller]
fn assert_refused(said: io::Result<()>, why: &str) {
    let error = said.unwrap_err().to_string();
    assert!(error.contains(why), "{error}");
}

#[test]
fn peer_unseal_needs_current_member_and_generation_and_is_rate_limited() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(helpful(config(folder.path(), "one")));
    until("the founder is leader", || one.0.app.barrier.node().leads());
    let second = helpful(config(folder.path(), "two"));
    join(&second, &token_of(&one, &json!({}))).unwrap();
    let (first_held, trusted) = Held::read(&second.data.join("cluster")).unwrap().unwrap();
    let two = boot::start(second, None).unwrap();
    until("the second node is unsealed", || !two.app.barrier.is_sealed());
    until_voters(&one, 2);

    let generation = seal::generation(&one.0.app.store.reader().unwrap()).unwrap().unwrap();
    let held = (*two.app.cluster.trust().unwrap().held()).clone();
    assert!(held.facts.incarnation > first_held.facts.incarnation);
    say(&one.0, &held, &trusted, generation).unwrap();
    for other in [
        Generation { seals: generation.seals + 1, ..generation },
        Generation { keyring: generation.keyring + 1, ..generation },
    ] {
        assert_refused(say(&one.0, &held, &trusted, other), "changed meanwhile");
    }
    // A certificate of an earlier incarnation, as in a copy of the data directory.
    assert_refused(say(&one.0, &first_held, &trusted, generation), "a later start");
    // A malformed request closes the connection without a response.
    let trust = Trust::new(held.clone(), &trusted).unwrap();
    let address = one.0.app.cluster.address().unwrap();
    let rubbish = run(async {
        let mut stream = dialer::dial(&trust, Lane::Unseal, one.0.app.cluster.number(), &address).await?;
        wire::send(&mut stream, &keyward_model::SecretBytes::new(b"{}".to_vec())).await?;
        wire::receive(&mut stream).await
    });
    assert!(rubbish.is_err());

    let said = (0..32).find_map(|_| say(&one.0, &held, &trusted, generation).err()).unwrap();
    assert!(said.to_string().contains("too many requests"), "{said}");

    // Simulate a rotated keyring that failed to decrypt: the node does not request the key now, but would after a
    // restart.
    two.app.barrier.seal();
    let of_second = two.app.config.listen.address;
    let (_, stands) = ask(of_second, "", "GET", "sys/seal-status", "");
    assert_eq!((&stands["sealed"], &stands["keyward_peer_unseal"]), (&json!(true), &json!("idle")));
    let (status, told) = ask(of_second, "", "PUT", "sys/seal", "{}");
    assert_eq!(status, 503, "must not suggest that the node stays sealed: {told}");

    // After removal the certificate is still valid for a day, but no longer obtains the key.
    let gone = two.app.cluster.node().to_uuid();
    let address = one.0.app.config.listen.address;
    until("the node is removed", || {
        ask(address, &one.1, "DELETE", &format!("sys/cluster/members/{gone}"), "").0 == 204
    });
    until("one member is left", || one.0.app.barrier.node().members().len() == 1);
    one.0.app.cluster.turns.forget();
    assert_refused(say(&one.0, &held, &trusted, generation), "not a member");
    two.stop();
    assert!(one.0.stop());
}
