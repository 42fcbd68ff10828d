//! Grants in a cluster: whichever node is asked, and whatever goes wrong, none is used more often than it allows, and what ends
//! it ends it everywhere.
//!
//! The short form is for every change. `KEYWARD_USES=100000` goes on until so many uses were taken, or for five minutes.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::suite::{self, Chance};
use keyward_tests::uses::{self, PATH, URI, Uses, VALUE};
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];
/// Uses that are taken at least; `KEYWARD_USES` says otherwise.
const USES: u64 = 1_500;
/// For how long they are taken at most.
const LASTING_MAX: Duration = Duration::from_secs(300);
/// Faults of the shortest run.
const FAULTS_MIN: usize = 4;
/// Uses that are taken before and after a fault.
const ENOUGH: u64 = 150;
/// How long a revoked grant may be good on a node that is connected.
const REVOKED_MAX: Duration = Duration::from_millis(250);

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KillLeader,
    PauseLeader,
    CutLeader,
    KillFollower,
    DeafLeader,
    PauseFollower,
    KillAll,
}

const FAULTS: [Fault; 7] = [
    Fault::KillLeader,
    Fault::PauseLeader,
    Fault::CutLeader,
    Fault::KillFollower,
    Fault::DeafLeader,
    Fault::PauseFollower,
    Fault::KillAll,
];

#[test]
fn no_grant_is_used_more_often_than_it_allows() {
    let wanted = std::env::var("KEYWARD_USES").map_or(USES, |text| text.parse().unwrap());
    let mut chance = Chance::announced("grants");
    let apart = Cluster::apart(3);
    let can_cut = apart.is_some();
    let mut cluster = apart.unwrap_or_else(|| Cluster::start(3));
    uses::write_secret(&mut cluster.client(0));
    let uses = Uses::new(&cluster, wanted);
    let began = Instant::now();
    let mut done = Vec::new();
    uses.run(&mut chance, |chance| {
        let faults = FAULTS.iter().filter(|fault| can_cut || !matches!(fault, Fault::CutLeader | Fault::DeafLeader));
        for fault in faults.cycle() {
            uses.progress(ENOUGH.max(wanted / 100));
            hurt(&mut cluster, &uses, *fault, Duration::from_millis(chance.below(1000)));
            done.push(*fault);
            if done.len() >= FAULTS_MIN && (uses.taken() >= wanted || began.elapsed() > LASTING_MAX) {
                break;
            }
        }
        uses.progress(ENOUGH);
    });
    let lasted = began.elapsed();
    let tally = uses.settle(&cluster);
    eprintln!("grants: {tally}; {lasted:.0?} with {} faults: {done:?}", done.len());
    assert!(tally.unanswered > 0, "no fault hit a use");
    assert_eq!(tally.doubled, 0, "a request took more than one use, or one of which its caller does not know");
}

/// Does harm, lets it last while others go on, and mends it.
fn hurt(cluster: &mut Cluster, uses: &Uses, fault: Fault, lasting: Duration) {
    let leader = cluster.await_leader(&cluster.awake()).0;
    let others = cluster.others(&[leader]);
    let last = || {
        uses.progress(ENOUGH);
        suite::rest(lasting);
    };
    match fault {
        Fault::KillLeader | Fault::KillFollower => {
            let node = if fault == Fault::KillLeader { leader } else { others[0] };
            cluster.kill(node);
            last();
            cluster.restart(node);
        }
        // It wakes up as a leader that knows nothing of the next one, with uses in its hands.
        Fault::PauseLeader | Fault::PauseFollower => {
            let node = if fault == Fault::PauseLeader { leader } else { others[0] };
            cluster.pause(node);
            last();
            cluster.resume(node);
        }
        Fault::CutLeader | Fault::DeafLeader => {
            match fault {
                Fault::CutLeader => cluster.network().isolate(leader),
                _ => others.iter().for_each(|other| cluster.network().deafen(leader, *other)),
            }
            last();
            assert!(cluster.network().heal() > 0, "no packet was swallowed");
        }
        Fault::KillAll => {
            ALL.into_iter().for_each(|node| cluster.kill(node));
            ALL.into_iter().for_each(|node| cluster.restart(node));
        }
    }
    cluster.settle();
}

/// A new grant, made at a node by whoever the client is.
fn grant(client: &mut Client, max_uses: &Value) -> Value {
    let body = json!({"uri": URI, "max_uses": max_uses, "ttl_seconds": 600});
    client.post("grants", &body).expect(201).json()
}

/// What a use is answered: the value, or the code of the refusal.
fn read(client: &mut Client, grant: &Value, more: &[(&str, &str)]) -> String {
    let fields = [&[("Keyward-Grant", grant["handle"].as_str().unwrap())], more].concat();
    let answer = client.call_with("POST", "secrets/read", &fields, Some(&json!({"uri": URI})));
    let (text, body) = (answer.text(), answer.json());
    assert_eq!(answer.status == 200, text.contains(VALUE), "{text}");
    let told = if answer.status == 200 { &body["data"]["password"] } else { &body["code"] };
    told.as_str().unwrap_or_else(|| panic!("{}: {text}", answer.status)).to_owned()
}

/// How many uses a node says were taken.
fn uses_of(client: &mut Client, grant: &Value) -> u64 {
    let id = grant["grant_id"].as_str().unwrap();
    client.get(&format!("grants/{id}")).expect(200).json()["uses"].as_u64().unwrap()
}

#[test]
fn a_use_counts_once_whichever_node_is_asked_and_whoever_leads() {
    let mut cluster = Cluster::start(3);
    let mut clients = ALL.map(|node| cluster.client(node));
    uses::write_secret(&mut clients[0]);
    for first in ALL {
        let twice = grant(&mut clients[first], &json!(2));
        let told = [0, 1, 2, 0, 1].map(|more| read(&mut clients[(first + more) % 3], &twice, &[]));
        assert_eq!(told, [VALUE, VALUE, "GRANT_EXHAUSTED", "GRANT_EXHAUSTED", "GRANT_EXHAUSTED"]);
    }

    let (leader, once, thrice) =
        (cluster.await_leader(&ALL).0, grant(&mut clients[0], &json!(1)), grant(&mut clients[1], &json!(3)));
    let lost = grant(&mut clients[2], &json!(1));
    for grant in [&once, &thrice] {
        let id = [("Idempotency-Key", grant["grant_id"].as_str().unwrap())];
        assert_eq!(read(&mut clients[leader], grant, &id), VALUE);
        for node in ALL {
            assert_eq!(read(&mut clients[node], grant, &id), "USE_ALREADY_CONSUMED", "node {node}");
        }
    }
    // Killed when the use is counted, and before anybody has the value.
    let host = cluster.nodes[leader].address.trim_start_matches("http://").to_owned();
    let (root, handle, text) = (&cluster.root, lost["handle"].as_str().unwrap(), json!({"uri": URI}).to_string());
    let request = format!(
        "POST /v1/secrets/read HTTP/1.1\r\nHost: {host}\r\nX-Vault-Token: {root}\r\nKeyward-Grant: {handle}\r\n\
         Idempotency-Key: lost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    let others = cluster.others(&[leader]);
    let mut deaf = TcpStream::connect(&host).unwrap();
    deaf.write_all(request.as_bytes()).unwrap();
    cluster.wait("the use is counted", || (uses_of(&mut clients[others[0]], &lost) == 1).then_some(()));
    cluster.kill(leader);
    drop(deaf);
    cluster.await_leader(&others);
    for node in others {
        let client = &mut clients[node];
        assert_eq!(read(client, &lost, &[]), "GRANT_EXHAUSTED");
        assert_eq!(read(client, &lost, &[("Idempotency-Key", "lost")]), "USE_ALREADY_CONSUMED");
        for grant in [&once, &thrice] {
            let id = [("Idempotency-Key", grant["grant_id"].as_str().unwrap())];
            assert_eq!(read(client, grant, &id), "USE_ALREADY_CONSUMED", "another leader forgot it");
        }
        assert_eq!([&once, &thrice, &lost].map(|grant| uses_of(client, grant)), [1; 3]);
    }
    cluster.restart(leader);
    cluster.settle();
}

/// A token with a policy of its own, which permits to read the secret.
fn reader(client: &mut Client, name: &str, ttl: &str) -> String {
    permit(client, name, "read");
    let made = client.post("auth/token/create", &json!({"policies": [name], "ttl": ttl})).expect(200).json();
    made["auth"]["client_token"].as_str().unwrap().to_owned()
}

fn permit(client: &mut Client, name: &str, capability: &str) {
    let policy = format!("path \"{PATH}\" {{ capabilities = [\"{capability}\"] }}");
    client.post(&format!("sys/policies/acl/{name}"), &json!({"policy": policy})).expect(204);
}

#[test]
fn what_ends_a_grant_ends_it_on_every_node() {
    let cluster = Cluster::start(3);
    let mut root = ALL.map(|node| cluster.client(node));
    uses::write_secret(&mut root[0]);
    revoked(&cluster, &mut root);

    // A rule changes while grants are out: those that are shown by then end for good, wherever that is.
    let token = reader(&mut root[0], "app", "1h");
    let mut clients = ALL.map(|node| root[node].with_token(&token));
    let mut grants = Vec::new();
    for max in [Value::Null, json!(50)] {
        for node in ALL {
            grants.push(grant(&mut clients[node], &max));
        }
    }
    for (at, grant) in grants.iter().enumerate() {
        ALL.iter().for_each(|node| assert_eq!(read(&mut clients[*node], grant, &[]), VALUE, "grant {at}, node {node}"));
    }
    permit(&mut root[1], "app", "list");
    for (at, grant) in grants.iter().enumerate() {
        let told = [0, 1, 2].map(|more| read(&mut clients[(at + more) % 3], grant, &[]));
        assert_eq!(told, ["ACCESS_DENIED", "GRANT_REVOKED", "GRANT_REVOKED"], "grant {at}");
    }
    permit(&mut root[2], "app", "read");
    for (at, grant) in grants.iter().enumerate() {
        assert_eq!(read(&mut clients[at % 3], grant, &[]), "GRANT_REVOKED", "grant {at}");
    }
}

/// Revokes grants at each node in turn while the others are asked for the value all the time. A use that begins when the
/// revocation is acknowledged is refused; how long uses are taken before is measured, and so is what a stale read may see.
fn revoked(cluster: &Cluster, root: &mut [Client; 3]) {
    let (mut times, mut stale_times) = (Vec::new(), Vec::new());
    for (round, max) in [Value::Null, json!(10_000), Value::Null].into_iter().enumerate() {
        for revoker in ALL {
            let grant = grant(&mut root[revoker], &max);
            let stale: &[_] = if round == 2 { &[("X-Keyward-Consistency", "stale")] } else { &[] };
            let using = AtomicU32::new(0);
            let (asked, acknowledged, ends) = std::thread::scope(|scope| {
                let users: Vec<_> = cluster
                    .others(&[revoker])
                    .into_iter()
                    .map(|node| {
                        let (mut client, grant, using) = (cluster.client(node), &grant, &using);
                        scope.spawn(move || {
                            let mut last = None;
                            loop {
                                let began = Instant::now();
                                match read(&mut client, grant, stale).as_str() {
                                    VALUE => {
                                        using.fetch_add(u32::from(last.is_none()), Ordering::Relaxed);
                                        last = Some(began);
                                    }
                                    // A stale read may be older than the grant.
                                    "GRANT_NOT_FOUND" if last.is_none() && !stale.is_empty() => {}
                                    told => {
                                        assert_eq!(told, "GRANT_REVOKED", "node {node}");
                                        return (last.unwrap(), Instant::now());
                                    }
                                }
                            }
                        })
                    })
                    .collect();
                cluster.wait("both use it", || (using.load(Ordering::Relaxed) == 2).then_some(()));
                let asked = Instant::now();
                root[revoker].delete(&format!("grants/{}", grant["grant_id"].as_str().unwrap())).expect(204);
                let acknowledged = Instant::now();
                let ends: Vec<_> = users.into_iter().map(|user| user.join().unwrap()).collect();
                (asked, acknowledged, ends)
            });
            for (last, refused) in ends {
                if stale.is_empty() {
                    assert!(last < acknowledged, "a use that began after the revocation disclosed the value");
                    times.push(refused - asked);
                } else {
                    stale_times.push(refused.saturating_duration_since(acknowledged));
                }
            }
        }
    }
    for (what, times) in [("asked for", &mut times), ("acknowledged, by stale reads", &mut stale_times)] {
        times.sort_unstable();
        let (median, most) = (times[times.len() / 2], times[times.len() - 1]);
        eprintln!(
            "grants: refused on the other nodes {median:.1?} (median), {most:.1?} (most) after a revocation was {what}"
        );
        assert!(median < REVOKED_MAX, "{times:?}");
    }
}

#[test]
fn a_grant_does_not_outlive_its_token() {
    let cluster = Cluster::start(3);
    let mut root = ALL.map(|node| cluster.client(node));
    uses::write_secret(&mut root[0]);
    // Of a token alone.
    let token = reader(&mut root[0], "app", "1h");
    let mut clients = ALL.map(|node| root[node].with_token(&token));
    let bare = grant(&mut clients[0], &Value::Null);
    root[1].post("auth/token/revoke", &json!({"token": token})).expect(204);
    for client in &mut clients {
        let fields = [("Keyward-Grant", bare["handle"].as_str().unwrap())];
        let refused = client.call_with("POST", "secrets/read", &fields, Some(&json!({"uri": URI})));
        assert!([401, 403].contains(&refused.status) && !refused.text().contains(VALUE), "{}", refused.text());
    }
    for client in &mut root {
        assert_eq!(read(client, &bare, &[]), "GRANT_SUBJECT_MISMATCH");
    }
    // Of somebody with two tokens: the other one does not keep it.
    root[0].post("sys/auth/userpass", &json!({"type": "userpass"})).expect(204);
    let mut log_in = |ttl: &str| {
        let user = json!({"password": "right", "token_policies": ["app"], "token_ttl": ttl, "token_max_ttl": ttl});
        root[0].post("auth/userpass/users/ann", &user).expect(204);
        let made = root[0].without_token().post("auth/userpass/login/ann", &json!({"password": "right"})).expect(200);
        made.json()["auth"]["client_token"].as_str().unwrap().to_owned()
    };
    let (long, short) = (log_in("1h"), log_in("3s"));
    let mut clients = ALL.map(|node| cluster.client(node).with_token(&long));
    let brief = grant(&mut cluster.client(1).with_token(&short), &Value::Null);
    assert!(brief["ttl_seconds"].as_u64().unwrap() <= 3, "{brief}");
    assert_eq!(read(&mut clients[0], &brief, &[]), VALUE);
    cluster.wait("its end", || (read(&mut clients[0], &brief, &[]) != VALUE).then_some(()));
    for client in &mut clients {
        assert_eq!(read(client, &brief, &[]), "GRANT_EXPIRED");
    }
}
