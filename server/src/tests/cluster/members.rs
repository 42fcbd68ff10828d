//! Cluster membership tests: several nodes in one process, connected over real ports.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use keyward_cluster::renewal;
use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::pipeline::pep::life::UNSETTLED_MIN;
use keyward_model::{Clock as _, Id, ManualClock, OsEntropy, SeededEntropy, SystemClock, Table};
use keyward_node::config::{Config, Listen, Tls};
use keyward_peers::certificate::Held;
use keyward_peers::dialer::dial;
use keyward_peers::join_client;
use keyward_peers::join_client::JoinError;
use keyward_peers::tls::{Lane, Trust};
use keyward_peers::token::JoinToken;
use keyward_peers::wire::{Renew, Why};
use keyward_state::Columns;
use serde_json::{Value, json};

use crate::boot::recovery::Stopped;
use crate::boot::tests::ask;
use crate::boot::{self, Running};
use crate::tests::secrets::rewrap;

/// Maximum number of polls, 50 ms apart, before a wait times out.
const TURNS_MAX: usize = 1200;

pub(crate) fn config(folder: &Path, name: &str) -> Config {
    let listen = Listen { address: ([127, 0, 0, 1], 0).into(), tls: Tls::Plain, workers: 1, ..Listen::default() };
    let mut config = Config { data: folder.join(name), listen, ..Config::default() };
    config.cluster.node_name = Some(name.into());
    config.cluster.settle_s = 0;
    config
}

/// Starts and initialises a single-node cluster. Returns the node and its root token.
fn founder(folder: &Path, name: &str) -> (Running, String) {
    let running = boot::start(config(folder, name), None).unwrap();
    let (status, keys) = ask(running.app.config.listen.address, "", "POST", "sys/init", "{}");
    assert_eq!(status, 200, "{keys}");
    (running, keys["root_token"].as_str().unwrap().to_owned())
}

pub(crate) fn token_of(founder: &(Running, String), body: &Value) -> String {
    let (running, root) = founder;
    let path = "sys/cluster/join-token";
    let (status, answer) = ask(running.app.config.listen.address, root, "POST", path, &body.to_string());
    assert_eq!(status, 200, "{answer}");
    answer["data"]["join_token"].as_str().unwrap().to_owned()
}

fn members(founder: &(Running, String)) -> Vec<Value> {
    let (running, root) = founder;
    let (status, answer) = ask(running.app.config.listen.address, root, "GET", "sys/cluster/members", "");
    assert_eq!(status, 200, "{answer}");
    answer["data"]["members"].as_array().unwrap().clone()
}

pub(crate) fn join(config: &Config, token: &str) -> Result<(), JoinError> {
    join_client::join(config, token, &SystemClock, &OsEntropy)
}

/// Polls until `condition` is true. Panics on timeout.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let (_never, pause) = mpsc::channel::<()>();
    for _ in 0..TURNS_MAX {
        if holds() {
            return;
        }
        pause.recv_timeout(Duration::from_millis(50)).ok();
    }
    panic!("timed out waiting until: {what}");
}

pub(crate) fn until_voters(founder: &(Running, String), count: usize) {
    until("all members are voters", || {
        let members = members(founder);
        members.len() == count && members.iter().all(|member| member["role"] == "voter")
    });
}

fn why(result: Result<(), JoinError>) -> Why {
    match result.unwrap_err() {
        JoinError::Refused { why, .. } => why,
        other => panic!("{other}"),
    }
}

#[test]
fn forms_three_node_cluster_with_join_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    assert_eq!(members(&one).len(), 1);
    let mut others = Vec::new();
    for name in ["two", "three"] {
        let config = config(folder.path(), name);
        join(&config, &token_of(&one, &json!({ "name": name }))).unwrap();
        others.push(boot::start(config, None).unwrap());
        until_voters(&one, others.len() + 1);
    }
    for other in &others {
        until("the node is unsealed with its own key", || !other.app.barrier.is_sealed());
    }
    let members = members(&one);
    assert_eq!(members.iter().filter(|member| member["leader"] == json!(true)).count(), 1);
    let mut names: Vec<_> = members.iter().map(|member| member["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["one", "three", "two"]);
    // Each node has its own key file, at the path that startup reads.
    let key = |name: &str| std::fs::read(folder.path().join(name).join("seal/key")).unwrap();
    assert!(key("one") != key("two") && key("two") != key("three"));

    // A restart needs no token.
    let two = others.remove(0);
    let data = two.app.config.data.clone();
    assert!(two.stop());
    let again = boot::start(Config { data, ..config(folder.path(), "two") }, None).unwrap();
    assert!(!again.app.barrier.is_sealed(), "the node unseals at startup");
    until_voters(&one, 3);

    // Removal deletes the member's row, seal record and vote.
    let gone = again.app.cluster.node().to_uuid();
    let path = format!("sys/cluster/members/{gone}");
    until("the other members are reachable", || {
        ask(one.0.app.config.listen.address, &one.1, "DELETE", &path, "").0 == 204
    });
    until_voters(&one, 2);
    let records = keyward_state::seal::records(&one.0.app.store.reader().unwrap()).unwrap();
    assert_eq!(records.len(), 2);
    assert!(records.iter().all(|record| record.node.as_deref() != Some(&gone)));
    again.stop();
    for other in others {
        other.stop();
    }
    one.0.stop();
}

#[test]
fn removed_node_runs_until_removal_commits() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    join(&two, &token_of(&one, &json!({}))).unwrap();
    let running = boot::start(two.clone(), None).unwrap();
    until_voters(&one, 2);
    let number = running.app.cluster.number();
    // Simulate a removal that the leader has recorded but not yet submitted to Raft.
    let gone = format!("cluster/gone/{number:016x}").into_bytes();
    let app = &one.0.app;
    boot::on_this_thread(app, async |worker| {
        let body = br#"{"removed":0}"#;
        let put = app.barrier.write(&worker.desk, Id([9; 16]), &Vec::new, |draft| {
            draft.put(Table::Config, &gone, Columns::default(), body)
        });
        put.await.map(drop).map_err(boot::BootError::from)
    })
    .unwrap();
    until("the node sees its removal", || {
        keyward_peers::rows::is_gone(&running.app.store.reader().unwrap(), number).unwrap()
    });
    running.stop();

    let alone = Stopped::open(&two, Arc::new(OsEntropy)).unwrap_err().to_string();
    assert!(
        alone.contains("was removed from the cluster"),
        "a removed node cannot be recovered as a single node: {alone}"
    );
    let again = boot::start(two.clone(), None).unwrap();
    let path = format!("sys/cluster/members/{number:016x}?force=true");
    let remove = || ask(app.config.listen.address, &one.1, "DELETE", &path, "").0;
    until("the removal is committed", || remove() == 204);
    until("the node is notified and stops", || *again.failure().borrow());
    until_voters(&one, 1);
    again.stop();
    // The node cannot rejoin, whether it learns of the removal from its own log or from a peer.
    match boot::start(two, None) {
        Err(error) => assert!(error.to_string().contains("was removed from the cluster"), "{error}"),
        Ok(once_more) => {
            until("the node is notified again", || *once_more.failure().borrow());
            once_more.stop();
        }
    }
    one.0.stop();
}

#[test]
fn removal_closes_the_nodes_links() {
    use tokio::io::AsyncReadExt as _;
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    join(&two, &token_of(&one, &json!({}))).unwrap();
    let (held, trusted) = Held::read(&two.data.join("cluster")).unwrap().unwrap();
    let trust = Trust::new(held, &trusted).unwrap();
    let first = &one.0.app.cluster;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let address = first.address().unwrap();
    let mut link = runtime.block_on(dial(&trust, Lane::Api, first.number(), &address)).unwrap();
    let mut ends_within = |seconds| {
        let ended = async { while link.read(&mut [0; 64]).await.is_ok_and(|bytes| bytes > 0) {} };
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(seconds), ended).await }).is_ok()
    };
    assert!(!ends_within(1), "a member's idle link stays open");
    let remove = || ask(one.0.app.config.listen.address, &one.1, "DELETE", "sys/cluster/members/two?force=true", "").0;
    until("the removal is committed", || remove() == 204);
    assert!(ends_within(60));
    one.0.stop();
}

#[test]
fn rejects_earlier_incarnation_after_seeing_later_one() {
    use tokio::io::AsyncReadExt as _;
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    join(&two, &token_of(&one, &json!({}))).unwrap();
    let running = boot::start(two.clone(), None).unwrap();
    until_voters(&one, 2);
    until("the node has its incarnation", || running.app.cluster.has_incarnation());
    running.stop();
    // The credentials that a copy of the data directory would have.
    let (held, trusted) = Held::read(&two.data.join("cluster")).unwrap().unwrap();
    let copied = Trust::new(held, &trusted).unwrap();
    let again = boot::start(two, None).unwrap();
    until("the node has its incarnation", || again.app.cluster.has_incarnation());

    let first = &one.0.app.cluster;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let is_refused = |trust: &Trust| {
        let before = first.closed();
        runtime.block_on(async {
            let dialled = dial(trust, Lane::Raft, first.number(), &first.address().unwrap()).await;
            if let Ok(mut stream) = dialled {
                drop(stream.read(&mut [0]).await); // an accepted connection stays open, awaiting a request
            }
        });
        first.closed() > before
    };
    until("the copy is rejected", || is_refused(&copied));
    assert!(!is_refused(&again.app.cluster.trust().unwrap()), "the node itself is accepted");
    until_voters(&one, 2);
    again.stop();
    one.0.stop();
}

#[test]
fn join_token_is_single_use_and_expires() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let token = token_of(&one, &json!({}));

    // Two concurrent joins with one token.
    let racing: Vec<_> = ["a", "b"]
        .map(|name| {
            let (config, token) = (config(folder.path(), name), token.clone());
            std::thread::spawn(move || join(&config, &token))
        })
        .into_iter()
        .map(|thread| thread.join().unwrap())
        .collect();
    assert_eq!(racing.iter().filter(|result| result.is_ok()).count(), 1, "{racing:?}");
    assert_eq!(racing.into_iter().find(Result::is_err).map(why), Some(Why::Token));
    assert_eq!(why(join(&config(folder.path(), "c"), &token)), Why::Token, "used");

    // A token that the cluster never issued.
    let parsed = JoinToken::parse(&token_of(&one, &json!({}))).unwrap();
    let forged = parsed.forged(&SeededEntropy::new(1)).text().unwrap();
    assert_eq!(why(join(&config(folder.path(), "c"), forged.expose())), Why::Token, "forged");

    // A token issued for another node name.
    let named = token_of(&one, &json!({ "name": "d" }));
    assert_eq!(why(join(&config(folder.path(), "c"), &named)), Why::Name);

    // An expired token, first by the cluster's clock, then by the node's.
    let short = token_of(&one, &json!({ "ttl": "1s" }));
    let ends = JoinToken::parse(&short).unwrap().expires;
    until("the token has expired", || SystemClock.now() > ends);
    let behind = ManualClock::new(ends.plus_seconds(-1));
    let late = join_client::join(&config(folder.path(), "c"), &short, &behind, &OsEntropy);
    assert!(matches!(why(late), Why::Expired | Why::Token), "its row may already be deleted");
    assert!(matches!(join(&config(folder.path(), "c"), &short), Err(JoinError::Expired(_))));

    // A large clock skew.
    let off = ManualClock::new(SystemClock.now().plus_seconds(-1000));
    let skewed = join_client::join(&config(folder.path(), "c"), &token_of(&one, &json!({})), &off, &OsEntropy);
    assert_eq!(why(skewed), Why::Clock);
    assert!(!folder.path().join("c").exists(), "a rejected node writes no files");
    one.0.stop();
}

#[test]
fn join_reports_wrong_cluster_and_existing_data() {
    let folder = tempfile::tempdir().unwrap();
    let (one, other) = (founder(folder.path(), "one"), founder(folder.path(), "other"));
    let ours = JoinToken::parse(&token_of(&one, &json!({}))).unwrap();
    let theirs = JoinToken::parse(&token_of(&other, &json!({}))).unwrap();
    let expires = SystemClock.now().plus_seconds(60);
    let entropy = SeededEntropy::new(1);
    let mixed = JoinToken::draw(theirs.cluster, theirs.authority, ours.addresses.clone(), expires, None, &entropy);
    let error = join(&config(folder.path(), "new"), mixed.text().unwrap().expose()).unwrap_err().to_string();
    assert!(error.contains("not in the cluster that made the join token"), "{error}");

    let api = one.0.app.config.listen.address.to_string();
    let wrong = JoinToken::draw(ours.cluster, ours.authority, vec![api], expires, None, &entropy);
    let error = join(&config(folder.path(), "new"), wrong.text().unwrap().expose()).unwrap_err().to_string();
    assert!(error.contains("no node port answers there"), "{error}");

    let token = ours.text().unwrap();
    let said = |name: &str| join(&config(folder.path(), name), token.expose()).unwrap_err().to_string();
    assert!(said("one").contains("already holds a node of this cluster"), "{}", said("one"));
    assert!(said("other").contains("of another cluster"), "{}", said("other"));
    let alone = boot::start(config(folder.path(), "alone"), None).unwrap();
    assert!(alone.stop());
    assert!(said("alone").contains("an installation of its own"), "{}", said("alone"));
    std::fs::create_dir(folder.path().join("full")).unwrap();
    std::fs::write(folder.path().join("full/x"), "x").unwrap();
    assert!(said("full").contains("not empty"), "{}", said("full"));

    // Cluster files copied from a member are rejected.
    let copy = folder.path().join("copy");
    std::fs::create_dir_all(copy.join("cluster")).unwrap();
    for name in ["cluster.json", "node.pem", "ca.pem"] {
        std::fs::copy(folder.path().join("one/cluster").join(name), copy.join("cluster").join(name)).unwrap();
    }
    let error = boot::start(config(folder.path(), "copy"), None).unwrap_err().to_string();
    assert!(error.contains("not of this node"), "{error}");
    one.0.stop();
    other.0.stop();
}

#[test]
fn malformed_connections_are_closed_and_counted() {
    use std::io::{Read as _, Write as _};
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let token = JoinToken::parse(&token_of(&one, &json!({}))).unwrap();
    let address = token.addresses.first().unwrap();
    for bytes in [&b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"[..], &[0; 64], b"\x16\x03\x01\x00\x05hello"] {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(bytes).unwrap();
        let mut rest = Vec::new();
        drop(stream.read_to_end(&mut rest)); // at most a TLS alert, then EOF
        assert!(rest.len() < 64);
    }
    until("all were counted", || one.0.app.cluster.closed() >= 3);
    // A node can still join afterwards.
    join(&config(folder.path(), "two"), token.text().unwrap().expose()).unwrap();
    one.0.stop();
}

#[test]
fn limits_invalid_join_tokens_to_ten_per_minute() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let cluster = &one.0.app.cluster;
    let (source, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
    for _ in 0..10 {
        assert!(cluster.may_try(source, 600));
        cluster.note_wrong(source, 600);
    }
    assert!(!cluster.may_try(source, 659) && cluster.may_try(other, 659));
    assert!(cluster.may_try(source, 660));
    one.0.stop();
}

/// Starts a TCP proxy to `to` that forwards the handshake and the request but drops the response. Returns its address.
fn deaf_line(to: String) -> String {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut near, _) = listener.accept().unwrap();
        let mut far = TcpStream::connect(to).unwrap();
        let (mut answers, mut back) = (far.try_clone().unwrap(), near.try_clone().unwrap());
        let (answered, asked) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (has_answered, was_asked) = (Arc::clone(&answered), Arc::clone(&asked));
        let answering = std::thread::spawn(move || {
            let mut buffer = [0; 16 << 10];
            while let Ok(count @ 1..) = answers.read(&mut buffer) {
                if was_asked.load(Ordering::SeqCst) {
                    break;
                }
                has_answered.store(true, Ordering::SeqCst);
                back.write_all(&buffer[..count]).unwrap();
            }
            drop(back.shutdown(Shutdown::Both));
        });
        let mut buffer = [0; 16 << 10];
        while let Ok(count @ 1..) = near.read(&mut buffer) {
            // Client data that follows the server's part of the handshake is the request.
            asked.store(answered.load(Ordering::SeqCst), Ordering::SeqCst);
            far.write_all(&buffer[..count]).unwrap();
        }
        answering.join().unwrap();
    });
    address
}

#[test]
fn join_can_be_retried_after_lost_response() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    let text = token_of(&one, &json!({}));
    let mut token = JoinToken::parse(&text).unwrap();
    token.addresses = vec![deaf_line(token.addresses[0].clone())];
    let error = join(&two, token.text().unwrap().expose()).unwrap_err();
    assert!(matches!(error, JoinError::Unreachable(_)), "{error}");
    let key = std::fs::read_to_string(two.key_file()).unwrap();
    let kept = std::fs::read_to_string(two.data.join("cluster/joining.json")).unwrap();
    assert!(!key.trim().is_empty() && !kept.contains(key.trim()), "the key is stored only in the key file");
    until("the node is a member", || members(&one).len() == 2);
    let awaited = |member: &Value| member["awaited_until"].is_string();
    assert_eq!(members(&one).iter().filter(|member| awaited(member)).count(), 1);
    let error = boot::start(config(folder.path(), "two"), None).unwrap_err().to_string();
    assert!(error.contains("--join once more"), "{error}");

    // Another node cannot use the same token.
    assert_eq!(why(join(&config(folder.path(), "three"), &text)), Why::Token);
    // The same node receives the lost response, on every retry.
    join(&two, &text).unwrap();
    join(&two, &text).unwrap();
    assert_eq!(members(&one).len(), 2);
    let records = keyward_state::seal::records(&one.0.app.store.reader().unwrap()).unwrap();
    assert_eq!(records.len(), 2, "one seal each");
    let running = boot::start(two, None).unwrap();
    until_voters(&one, 2);
    until("the node has connected", || !members(&one).iter().any(awaited));
    running.stop();
    one.0.stop();
}

#[test]
fn rejection_keeps_join_state_if_earlier_attempt_may_have_succeeded() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    let mut token = JoinToken::parse(&token_of(&one, &json!({}))).unwrap().forged(&SeededEntropy::new(1));
    let real = token.addresses[0].clone();
    assert_eq!(why(join(&two, token.text().unwrap().expose())), Why::Token);
    assert!(!two.data.exists(), "no files remain if every address rejected the join");
    token.addresses = vec![deaf_line(real.clone()), real];
    assert_eq!(why(join(&two, token.text().unwrap().expose())), Why::Token);
    assert!(two.data.join("cluster/joining.json").exists(), "the first attempt may have succeeded");
    one.0.stop();
}

#[test]
fn interrupted_join_resumes_with_new_token() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    let mut token = JoinToken::parse(&token_of(&one, &json!({}))).unwrap();
    token.addresses = vec![deaf_line(token.addresses[0].clone())];
    join(&two, token.text().unwrap().expose()).unwrap_err();
    until("the node is a member", || members(&one).len() == 2);
    join(&two, &token_of(&one, &json!({}))).unwrap();
    assert_eq!(members(&one).len(), 2, "no duplicate member");
    let running = boot::start(two, None).unwrap();
    until_voters(&one, 2);
    running.stop();
    one.0.stop();
}

#[test]
fn replaces_single_node_and_rejects_chained_replacement() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let two = config(folder.path(), "two");
    join(&two, &token_of(&one, &json!({ "replace": "one" }))).unwrap();
    let body = json!({ "replace": "two" }).to_string();
    let (status, answer) = ask(one.0.app.config.listen.address, &one.1, "POST", "sys/cluster/join-token", &body);
    assert!(status == 400 && answer.to_string().contains("is still replacing another member"), "{status} {answer}");

    let two = boot::start(two, None).unwrap();
    until("the replacement is the only member", || {
        let (status, answer) = ask(two.app.config.listen.address, &one.1, "GET", "sys/cluster/members", "");
        let members = answer["data"]["members"].as_array().filter(|_| status == 200);
        members.is_some_and(|members| members.len() == 1 && members[0]["name"] == "two")
    });
    two.stop();
    one.0.stop();
}

#[test]
fn removes_member_that_never_starts() {
    let folder = tempfile::tempdir().unwrap();
    let mut brief = config(folder.path(), "one");
    brief.cluster.arrive_s = 1;
    let running = boot::start(brief, None).unwrap();
    let (status, keys) = ask(running.app.config.listen.address, "", "POST", "sys/init", "{}");
    assert_eq!(status, 200, "{keys}");
    let one = (running, keys["root_token"].as_str().unwrap().to_owned());
    join(&config(folder.path(), "two"), &token_of(&one, &json!({}))).unwrap();
    until("the member is removed", || members(&one).len() == 1);
    let records = keyward_state::seal::records(&one.0.app.store.reader().unwrap()).unwrap();
    assert_eq!(records.len(), 1, "its seal record is removed too");
    one.0.stop();
}

#[test]
fn renews_certificates_while_join_lane_is_full() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    let folder = tempfile::tempdir().unwrap();
    let mut brief = config(folder.path(), "one");
    brief.cluster.certificate_s = 12;
    let running = boot::start(brief, None).unwrap();
    let (status, keys) = ask(running.app.config.listen.address, "", "POST", "sys/init", "{}");
    assert_eq!(status, 200, "{keys}");
    let one = (running, keys["root_token"].as_str().unwrap().to_owned());
    let text = token_of(&one, &json!({}));
    let two = config(folder.path(), "two");
    join(&two, &text).unwrap();
    let two = boot::start(two, None).unwrap();
    until_voters(&one, 2);

    // Unauthenticated clients fill the leader's join lane beyond its limit and reconnect when closed.
    let token = JoinToken::parse(&text).unwrap();
    let over = Arc::new(AtomicBool::new(false));
    let strangers: Vec<_> = (0..12)
        .map(|_| {
            let (over, address) = (Arc::clone(&over), token.addresses[0].clone());
            let (client, name) = keyward_peers::tls::pinned(token.cluster, token.authority).unwrap();
            std::thread::spawn(move || {
                use std::io::Read as _;
                while !over.load(Ordering::SeqCst) {
                    let mut connection = rustls::ClientConnection::new(Arc::clone(&client), name.clone()).unwrap();
                    let mut stream = std::net::TcpStream::connect(&address).unwrap();
                    // Send nothing until the server closes the connection.
                    drop(rustls::Stream::new(&mut connection, &mut stream).read(&mut [0]));
                }
            })
        })
        .collect();

    let until_s = |node: &Running| node.app.cluster.trust().unwrap().held().facts.until_s;
    let term = || one.0.app.barrier.node().status().term;
    let (first, before) = ([&one.0, &two].map(until_s), term());
    until("both certificates are renewed", || until_s(&one.0) > first[0] && until_s(&two) > first[1]);
    let second = until_s(&two);
    until("the follower's certificate is renewed again", || until_s(&two) > second);
    assert_eq!(term(), before, "renewal caused no election");
    until("the member list shows the new expiry", || {
        let ends = |member: &Value| member["certificate_until"].as_str().unwrap().to_owned();
        let shown = keyward_model::Timestamp(second * 1_000_000_000).rfc3339();
        members(&one).iter().all(|member| ends(member) > shown)
    });
    over.store(true, Ordering::SeqCst);
    strangers.into_iter().for_each(|stranger| stranger.join().unwrap());
    two.stop();
    one.0.stop();
}

#[test]
fn removed_leader_steps_down_and_stops() {
    let folder = tempfile::tempdir().unwrap();
    let one = founder(folder.path(), "one");
    let others = ["two", "three"].map(|name| {
        let config = config(folder.path(), name);
        join(&config, &token_of(&one, &json!({}))).unwrap();
        (boot::start(config, None).unwrap(), one.1.clone())
    });
    until_voters(&one, 3);
    for other in &others {
        until("the node is unsealed", || !other.0.app.barrier.is_sealed());
    }
    let app = &one.0.app;
    assert!(app.barrier.node().leads());
    // Simulate a leader that dies after deleting a member's row, with that member elected next. Only another leader can
    // complete the removal.
    let written = boot::on_this_thread(app, async |worker| {
        let facts = std::cell::RefCell::new(Facts::of_server(&app.barrier));
        Ok(worker.write(&facts, |draft| Ok(keyward_peers::rows::remove_node(draft, app.cluster.number())?)).await)
    });
    assert!(written.unwrap().unwrap().0);
    let leads = |other: &(Running, String)| other.0.app.barrier.node().leads();
    until("another node is leader", || others.iter().any(leads));
    until("the node learns of its removal", || *one.0.failure().borrow());
    assert!(!one.0.app.barrier.node().leads());
    until_voters(&others[0], 2);
    one.0.stop();
    for other in others {
        other.0.stop();
    }
}

/// Starts a two-node cluster and waits until both nodes are voters, unsealed and have their incarnation.
fn two_voters(folder: &Path) -> ((Running, String), Running) {
    let one = founder(folder, "one");
    let two = config(folder, "two");
    join(&two, &token_of(&one, &json!({}))).unwrap();
    let two = boot::start(two, None).unwrap();
    until_voters(&one, 2);
    until("the node is unsealed", || !two.app.barrier.is_sealed());
    until("both nodes have their incarnation", || [&one.0, &two].iter().all(|node| node.app.cluster.has_incarnation()));
    (one, two)
}

#[test]
fn member_without_log_and_state_cannot_vote_again() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    two.stop();
    let two = config(folder.path(), "two");
    ["log", "state"].iter().for_each(|part| std::fs::remove_dir_all(two.data.join(part)).unwrap());
    let why = boot::start(two, None).err().unwrap().to_string();
    assert!(why.contains("must not vote again") && why.contains("-replace"), "{why}");
    one.0.stop();
}

/// Makes the second node leader while its state lags behind the committed log. Returns a guard that maintains the lag,
/// and a join token that the node has not applied yet.
fn lead_lacking_something<'a>(one: &(Running, String), two: &'a Running) -> (impl Drop + use<'a>, String) {
    let held = two.app.hold_state();
    let token = token_of(one, &json!({}));
    assert_eq!(ask(one.0.app.config.listen.address, &one.1, "PUT", "sys/step-down", "{}").0, 204);
    let node = two.app.barrier.node();
    until("the second node is leader", || node.leads());
    assert_eq!(node.settled_term(), None);
    (held, token)
}

#[test]
fn lagging_leader_steps_down_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    for asked in [&two, &one.0] {
        let (held, _) = lead_lacking_something(&one, &two);
        let step_down = |token| ask(asked.app.config.listen.address, token, "PUT", "sys/step-down", "{}").0;
        // A new leader normally lags briefly, and the missing entries may revoke the caller's token.
        assert_eq!(step_down(&one.1), 503);
        let node = two.app.barrier.node();
        until("the leader is stuck", || node.unsettled_for().is_some_and(|time| time >= UNSETTLED_MIN));
        assert_eq!(step_down("nobody's"), 503, "a lagging leader cannot reject an unknown token");
        assert_eq!(step_down(&one.1), 204);
        until("the first node is leader", || one.0.app.barrier.node().settled_term().is_some());
        token_of(&one, &json!({}));
        drop(held);
    }
    two.stop();
    one.0.stop();
}

#[test]
fn lagging_leader_does_not_reject_on_stale_state() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    let number = one.0.app.cluster.number();
    let (held, token) = lead_lacking_something(&one, &two);
    let three = config(folder.path(), "three");
    std::thread::scope(|scope| {
        let joining = scope.spawn(|| join(&three, &token));
        // A member whose latest incarnation the leader has not applied yet.
        let issued = boot::on_this_thread(&two.app, async |worker| {
            let said = Renew {
                csr: String::new(),
                trusts: Vec::new(),
                incarnation: one.0.app.cluster.incarnation() + 1,
                start: None,
                before: Vec::new(),
                place: one.0.app.cluster.place(String::new()).unwrap(),
            };
            Ok(renewal::issue(&worker, number, &[], &said).await)
        });
        assert!(matches!(issued.unwrap(), Err(Refusal::NotLeader)));
        assert!(!joining.is_finished(), "the join is retried");
        drop(held);
        joining.join().unwrap().unwrap();
    });
    two.stop();
    one.0.stop();
}

#[test]
fn leader_with_corrupt_data_steps_down() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    let ask_at = |node: &Running, method, path: &str, body: &str| {
        ask(node.app.config.listen.address, &one.1, method, path, body).0
    };
    let kind = r#"{"type":"kv","options":{"version":"2"}}"#;
    assert_eq!(ask_at(&one.0, "POST", "sys/mounts/secret", kind), 204);
    assert_eq!(ask_at(&one.0, "PUT", "secret/data/s", r#"{"data":{"a":1}}"#), 200);
    assert_eq!(ask_at(&two, "GET", "secret/data/s", ""), 200);
    assert!(two.stop());
    let file = folder.path().join("two/state").join(keyward_storage::Store::FILE);
    let damaged = rusqlite::Connection::open(file)
        .unwrap()
        .execute("UPDATE versions SET payload = CAST(payload || x'00' AS BLOB)", []);
    assert_eq!(damaged, Ok(1));

    let two = boot::start(config(folder.path(), "two"), None).unwrap();
    until_voters(&one, 2);
    let leads = |node: &Running| node.app.barrier.node().settled_term().is_some();
    // It may already be leader: the first node had no quorum while it was down.
    until("the second node is leader", || {
        if leads(&one.0) {
            ask_at(&one.0, "PUT", "sys/step-down", "{}");
        }
        leads(&two)
    });
    assert_eq!((ask_at(&two, "GET", "secret/data/none", ""), two.app.damage.get()), (404, 0));
    assert_eq!((ask_at(&two, "GET", "secret/data/s", ""), two.app.damage.get()), (500, 1));
    until("the first node is leader again", || leads(&one.0));
    assert_eq!(ask_at(&one.0, "GET", "secret/data/s", ""), 200);
    two.stop();
    one.0.stop();
}

#[test]
fn lagging_follower_forwards_reads_to_leader() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    let ask_at = |node: &Running, method, path: &str, body: &str| {
        ask(node.app.config.listen.address, &one.1, method, path, body)
    };
    let held = two.app.hold_state();
    let kind = r#"{"type":"kv","options":{"version":"2"}}"#;
    assert_eq!(ask_at(&one.0, "POST", "sys/mounts/secret", kind).0, 204);
    assert_eq!(ask_at(&one.0, "PUT", "secret/data/s", r#"{"data":{"a":1}}"#).0, 200);
    let (status, told) = ask_at(&two, "GET", "secret/data/s", "");
    assert_eq!((status, &told["data"]["data"]["a"]), (200, &json!(1)), "{told}");
    drop(held);
    two.stop();
    one.0.stop();
}

#[test]
fn new_leader_finishes_rewrap_after_rotation() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    let ask = |method, path: &str, body: &str| ask(one.0.app.config.listen.address, &one.1, method, path, body).0;
    assert_eq!(ask("POST", "sys/mounts/secret", r#"{"type":"kv","options":{"version":"2"}}"#), 204);
    assert_eq!(ask("PUT", "secret/data/s", r#"{"data":{"a":1}}"#), 200);
    assert_eq!(ask("PUT", "sys/rotate", "{}"), 204);
    assert_eq!(ask("PUT", "sys/step-down", "{}"), 204);
    until("the second node is leader", || two.app.barrier.node().settled_term().is_some());
    until("all data is encrypted under the new epoch", || rewrap::is_done(&two.app.store.reader().unwrap(), 2));
    assert_eq!(ask("GET", "secret/data/s", ""), 200);
    two.stop();
    one.0.stop();
}

#[test]
fn reelected_leader_sees_intervening_writes() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = two_voters(folder.path());
    let ask = |method, path: &str, body: &str| ask(one.0.app.config.listen.address, &one.1, method, path, body);
    let write = |cas: u64| {
        let body = json!({ "options": { "cas": cas }, "data": { "written": cas } }).to_string();
        ask("PUT", "secret/data/s", &body)
    };
    let hand_over_to = |node: &Running| {
        assert_eq!(ask("PUT", "sys/step-down", "{}").0, 204);
        until("the other node is leader", || node.app.barrier.node().settled_term().is_some());
    };
    assert_eq!(ask("POST", "sys/mounts/secret", r#"{"type":"kv","options":{"version":"2"}}"#).0, 204);
    assert_eq!(write(0).0, 200);
    hand_over_to(&two);
    assert_eq!(write(1).0, 200);
    hand_over_to(&one.0);
    let (status, told) = write(2);
    assert_eq!(status, 200, "{told}");
    two.stop();
    one.0.stop();
}
