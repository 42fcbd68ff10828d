//! Log-ins on three nodes: a token works everywhere at once, also where the leader dies meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use serde_json::json;

/// Log-ins on both sides of the leader's death.
const ENOUGH: usize = 5;
/// What a log-in may take while there is no leader.
const PATIENCE: Duration = Duration::from_secs(30);

/// Three nodes, with a user on them; and which leads.
fn with_a_user() -> (Cluster, usize) {
    let cluster = Cluster::start(3);
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let mut root = cluster.client(leader);
    root.post("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    root.post("auth/userpass/users/ann", &json!({ "password": "right" })).expect(204);
    (cluster, leader)
}

fn log_in(at: &mut Client, password: &str) -> std::io::Result<(u16, String)> {
    let answer = at.try_call("POST", "auth/userpass/login/ann", &[], Some(&json!({ "password": password })))?;
    let token = if answer.status == 200 { answer.json()["auth"]["client_token"].clone() } else { json!("") };
    Ok((answer.status, token.as_str().unwrap_or_default().to_owned()))
}

#[test]
fn a_log_in_at_any_node_counts_on_all() {
    let (cluster, leader) = with_a_user();
    let follower = cluster.others(&[leader])[0];
    let mut here = cluster.client(follower).without_token();
    for _ in 0..ENOUGH {
        let (status, token) = log_in(&mut here, "right").unwrap();
        assert_eq!(status, 200);
        for node in 0..3 {
            cluster.client(node).with_token(&token).get("auth/token/lookup-self").expect(200);
        }
    }
    // Whoever guesses at several nodes has no more tries.
    let statuses: Vec<u16> =
        (0..6).map(|number| log_in(&mut cluster.client(number % 3).without_token(), "wrong").unwrap().0).collect();
    assert_eq!(statuses, [400, 400, 400, 400, 400, 403]);
}

#[test]
fn a_log_in_while_the_leader_dies_gives_a_token_of_all_nodes_or_none() {
    let (mut cluster, leader) = with_a_user();
    let others = cluster.others(&[leader]);
    let dead = AtomicBool::new(false);
    let clients: Vec<Client> =
        others.iter().map(|node| cluster.client(*node).without_token().with_patience(PATIENCE)).collect();
    let tokens: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = clients
            .into_iter()
            .map(|mut client| {
                let dead = &dead;
                scope.spawn(move || {
                    let (mut tokens, mut after) = (Vec::new(), 0);
                    while after < ENOUGH {
                        match log_in(&mut client, "right").unwrap() {
                            (200, token) => {
                                after += usize::from(dead.load(Ordering::SeqCst));
                                tokens.push(token);
                            }
                            (status, _) => assert_eq!(status, 503),
                        }
                    }
                    tokens
                })
            })
            .collect();
        cluster.kill(leader);
        dead.store(true, Ordering::SeqCst);
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(tokens.len() >= 2 * ENOUGH);
    for token in tokens {
        for node in &others {
            cluster.client(*node).with_token(&token).get("auth/token/lookup-self").expect(200);
        }
    }
}
