//! A write retried with the same idempotency key takes effect once, even across leader changes.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::suite;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];
/// Number of concurrent writers. Two thirds of them send to followers.
const WRITERS: usize = 9;
/// Number of times the leader is killed.
const KILLS: usize = 3;

fn write(client: &mut Client, path: &str, id: &str, body: &Value) -> std::io::Result<(u16, Value)> {
    let response = client.try_call("POST", path, &[("Idempotency-Key", id)], Some(body))?;
    Ok((response.status, response.json()))
}

#[test]
fn retry_is_deduplicated_when_the_leader_dies_before_responding() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&ALL).0;
    let other = cluster.others(&[leader])[0];
    let body = json!({"data": {"k": "v"}});
    // A client that never reads the response.
    let host = cluster.nodes[leader].address.trim_start_matches("http://").to_owned();
    let text = body.to_string();
    let (root, length) = (&cluster.root, text.len());
    let request = format!(
        "POST /v1/secret/data/app HTTP/1.1\r\nHost: {host}\r\nX-Vault-Token: {root}\r\nIdempotency-Key: once\r\nContent-Length: {length}\r\n\r\n{text}"
    );
    let mut unread_stream = TcpStream::connect(&host).unwrap();
    unread_stream.write_all(request.as_bytes()).unwrap();
    let mut client = cluster.client(other);
    cluster.wait("the write to be done", || (client.get("secret/data/app").status == 200).then_some(()));
    cluster.kill(leader);
    drop(unread_stream);

    for _ in 0..2 {
        let (status, response) = write(&mut client, "secret/data/app", "once", &body).unwrap();
        assert_eq!((status, &response["data"]["version"]), (200, &json!(1)), "{response}");
    }
    let (status, response) = write(&mut client, "secret/data/app", "once", &json!({"data": {"k": "w"}})).unwrap();
    assert_eq!(status, 422, "{response}");
    let (_, response) = write(&mut client, "secret/data/app", "twice", &body).unwrap();
    assert_eq!(response["data"]["version"], 2, "another id is another write");
    cluster.restart(leader);
    cluster.settle();
}

#[test]
fn no_version_is_lost_or_duplicated_when_leaders_die() {
    let mut cluster = Cluster::start(3);
    let (stop, retries, unknown, written) =
        (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    let addresses: Vec<String> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
    let root = cluster.root.clone();
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (addresses, root) = (&addresses, &root);
            let (stop, retries, unknown, written) = (&stop, &retries, &unknown, &written);
            scope.spawn(move || {
                let mut at = writer;
                for number in 1u64.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let (id, body) = (format!("{writer}-{number}"), json!({"data": {"n": number}}));
                    let version = loop {
                        let mut client = Client::new(&addresses[at % 3], root);
                        match write(&mut client, &format!("secret/data/w{writer}"), &id, &body) {
                            Ok((200, response)) => break response["data"]["version"].clone(),
                            Ok((503, response)) => {
                                unknown.fetch_add(
                                    u64::from(response.to_string().contains("not known")),
                                    Ordering::Relaxed,
                                );
                            }
                            Ok(other) => panic!("{other:?}"),
                            // The node was killed, possibly with the write in flight.
                            Err(_) => at += 1,
                        }
                        retries.fetch_add(1, Ordering::Relaxed);
                    };
                    assert_eq!(version, number, "writer {writer}: a version is missing or doubled");
                    written.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let progress = |cluster: &Cluster| {
            let enough = written.load(Ordering::Relaxed) + 150;
            cluster.wait("writes", || (written.load(Ordering::Relaxed) >= enough).then_some(()));
        };
        for _ in 0..KILLS {
            progress(&cluster);
            let leader = cluster.await_leader(&ALL).0;
            cluster.kill(leader);
            progress(&cluster);
            cluster.restart(leader);
            cluster.settle();
        }
        progress(&cluster);
        stop.store(true, Ordering::Relaxed);
    });
    let (retries, unknown) = (retries.into_inner(), unknown.into_inner());
    let repeated = repeated(&cluster);
    eprintln!(
        "repeats: {} writes, {retries} retried, {repeated} of them already applied, {unknown} with unknown outcome",
        written.into_inner()
    );
    assert!(retries > 0, "no write was retried: the kills did not hit any");
}

/// Counts the writes served from a stored response, according to the audit logs of all nodes.
fn repeated(cluster: &Cluster) -> usize {
    let mut records = Vec::new();
    for node in &cluster.nodes {
        for file in std::fs::read_dir(node.data.join("audit")).unwrap() {
            records.extend(std::fs::read(file.unwrap().path()).unwrap());
        }
    }
    String::from_utf8_lossy(&records).matches("\"REQUEST_REPEATED\"").count()
}

/// Number of rounds in which the leader dies with writes in flight, and writes per round.
const ROUNDS: u64 = 6;
const BURST: usize = 24;

/// Sends `count` writes with idempotency keys through `node` while `kill` runs. Each must succeed exactly once without
/// a client retry. Returns how many were sent before the kill and completed after it.
fn write_during_kill(
    cluster: &mut Cluster,
    node: usize,
    round: &str,
    count: usize,
    kill: impl FnOnce(&mut Cluster),
) -> usize {
    let (sent, address, root) = (AtomicU64::new(0), cluster.nodes[node].address.clone(), cluster.root.clone());
    let began = Instant::now();
    let (killed, times) = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..count)
            .map(|number| {
                let (sent, mut client) = (&sent, Client::new(&address, &root));
                scope.spawn(move || {
                    client.connect().unwrap();
                    let (id, path) = (format!("{round}-{number}"), format!("secret/data/{round}/w{number}"));
                    let start = began.elapsed();
                    sent.fetch_add(1, Ordering::SeqCst);
                    let (status, response) = write(&mut client, &path, &id, &json!({"data": {"n": number}})).unwrap();
                    assert_eq!((status, &response["data"]["version"]), (200, &json!(1)), "{response}");
                    (start, began.elapsed())
                })
            })
            .collect();
        cluster.wait("all writes are sent", || (sent.load(Ordering::SeqCst) as usize == count).then_some(()));
        kill(cluster);
        let killed = began.elapsed();
        (killed, writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>())
    });
    let late = times.iter().filter(|(start, end)| *start < killed && killed < *end).count();
    for number in 0..count {
        let response = cluster.client(node).get(&format!("secret/metadata/{round}/w{number}")).expect(200).json();
        assert_eq!(response["data"]["versions"].as_object().unwrap().len(), 1, "{response}");
    }
    late
}

#[test]
fn follower_retries_forwarded_write_with_the_next_leader() {
    let mut cluster = Cluster::start(3);
    // The leader is paused: it has received the writes but applied none.
    let leader = cluster.await_leader(&ALL).0;
    let other = cluster.others(&[leader])[0];
    cluster.pause(leader);
    let late = write_during_kill(&mut cluster, other, "still", BURST, |cluster| {
        suite::rest(Duration::from_millis(100));
        cluster.kill(leader);
    });
    assert_eq!(late, BURST, "every write was in flight when the leader died");
    cluster.restart(leader);
    cluster.settle();
    // The leader dies mid-burst: some writes are applied but their responses are lost.
    let mut late = 0;
    for round in 0..ROUNDS {
        let leader = cluster.await_leader(&ALL).0;
        let other = cluster.others(&[leader])[0];
        late += write_during_kill(&mut cluster, other, &format!("round{round}"), BURST, |cluster| {
            suite::rest(Duration::from_millis(2 * round));
            cluster.kill(leader);
        });
        cluster.restart(leader);
        cluster.settle();
    }
    let (all, repeated) = (ROUNDS as usize * BURST, repeated(&cluster));
    eprintln!("repeats: {late} of {all} writes completed after their leader had died, {repeated} were already applied");
    assert!(late > 0, "no kill hit a write");
}
