//! Event streams miss no change: on any node, across restarts, and for secrets in an external store.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::server::{ROOT, Server};
use serde_json::{Value, json};

const READER: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;

/// An event stream and the id of its last event.
struct EventStream {
    lines: BufReader<TcpStream>,
    last: String,
}

impl EventStream {
    /// Opens a stream on a node, resuming after `last`. If `last` is empty, starts with the next event.
    fn open(server: &Server, token: &str, last: &str) -> Self {
        let host = server.address.strip_prefix("http://").unwrap();
        let mut stream = TcpStream::connect(host).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let head = format!(
            "GET /v1/events HTTP/1.1\r\nHost: {host}\r\nX-Vault-Token: {token}\r\nLast-Event-ID: {last}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        let mut watch = Self { lines: BufReader::new(stream), last: last.to_owned() };
        if last.is_empty() {
            watch.until("id: ");
        }
        watch
    }

    /// Reads up to the next line that starts with `name` and returns the rest of that line.
    fn until(&mut self, name: &str) -> String {
        loop {
            let mut line = String::new();
            assert!(self.lines.read_line(&mut line).unwrap() > 0, "the stream ended");
            if let Some(id) = line.strip_prefix("id: ") {
                id.trim_end().clone_into(&mut self.last);
            }
            if let Some(rest) = line.strip_prefix(name) {
                return rest.trim_end().to_owned();
            }
        }
    }

    /// Returns the type, secret URI and version of the next event.
    fn next(&mut self) -> (String, String, Option<u64>) {
        let event: Value = serde_json::from_str(&self.until("data: ")).unwrap();
        let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
        (text("type"), text("uri"), event["version"].as_u64())
    }

    /// Returns the types of the events up to the end of the stream. Fails at a heartbeat.
    fn rest(&mut self) -> Vec<String> {
        let lines = (&mut self.lines).lines().map(Result::unwrap);
        // The last chunk of the body is empty.
        let lines = lines.take_while(|line| line != "0").inspect(|line| assert!(!line.starts_with("retry: ")));
        lines.filter_map(|line| Some(line.strip_prefix("event: ")?.to_owned())).collect()
    }
}

fn created(uri: &str, version: u64) -> (String, String, Option<u64>) {
    ("version_created".into(), uri.into(), Some(version))
}

#[test]
fn stream_resumes_on_any_node_and_after_a_restart() {
    let mut cluster = Cluster::start(3);
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    let others = cluster.others(&[leader]);
    let mut client = cluster.client(leader);
    let token = client.token().to_owned();
    let app = "keyward+kv2://secret/app";
    let write = |client: &mut Client| client.post("secret/data/app", &json!({ "data": {} })).expect(200);

    let mut watches: Vec<_> = (0..3).map(|node| EventStream::open(cluster.server(node), &token, "")).collect();
    write(&mut client);
    let ids: Vec<_> = watches
        .iter_mut()
        .map(|watch| {
            assert_eq!(watch.next(), created(app, 1));
            watch.last.clone()
        })
        .collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "one id on all nodes: {ids:?}");

    drop(watches);
    write(&mut client);
    cluster.stop(others[0]);
    write(&mut client);
    cluster.restart(others[0]);
    for node in 0..3 {
        let mut watch = EventStream::open(cluster.server(node), &token, &ids[0]);
        assert_eq!([watch.next(), watch.next()], [created(app, 2), created(app, 3)], "node {node}");
    }
}

#[test]
fn external_store_change_is_reported_on_every_node() {
    let (store, cluster) = (Server::dev(), Cluster::start(2));
    let (leader, _) = cluster.await_leader(&[0, 1]);
    let mut client = cluster.client(leader);
    let settings = json!({ "address": store.address, "mount": "secret", "token": ROOT });
    client.post("sys/mounts/legacy", &json!({ "type": "openbao", "store": settings })).expect(204);
    let token = client.token().to_owned();
    let mut watches = [0, 1].map(|node| EventStream::open(cluster.server(node), &token, ""));
    client.post("legacy/data/app/db", &json!({ "data": { "a": "b" } })).expect(200);
    client.delete("legacy/data/app/db").expect(204);
    for watch in &mut watches {
        let uri = "openbao+kv2://legacy/app/db";
        assert_eq!(watch.next(), created(uri, 1));
        assert_eq!(watch.next(), ("secret_deleted".into(), uri.into(), None));
    }
}

/// Creates a token that reads `secret/app`, with the policy `app`.
fn reader(client: &mut Client) -> String {
    client.post("sys/policies/acl/app", &json!({ "policy": READER })).expect(204);
    let created = client.post("auth/token/create", &json!({ "policies": ["app"] })).expect(200).json();
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn changed_rights_and_revocation_reach_every_node() {
    let cluster = Cluster::start(3);
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    let mut client = cluster.client(leader);
    let token = reader(&mut client);
    let open = |last: &str| [0, 1, 2].map(|node| EventStream::open(cluster.server(node), &token, last));
    let first = open("")[leader].last.clone();

    client.post("sys/policies/acl/other", &json!({ "policy": READER })).expect(204);
    client.post("secret/data/app", &json!({ "data": {} })).expect(200);
    let mut last = String::new();
    for mut watch in open(&first) {
        assert_eq!(watch.next(), created("keyward+kv2://secret/app", 1), "another policy is no change of rights");
        last = watch.last;
    }

    client.delete("sys/policies/acl/app").expect(204);
    let mut watches = open(&last);
    for watch in &mut watches {
        assert_eq!(watch.next().0, "rights_changed");
    }
    client.post("auth/token/revoke", &json!({ "token": token })).expect(204);
    for watch in &mut watches {
        assert_eq!(watch.rest(), ["token_revoked"]);
    }
}

#[test]
fn streams_outlast_an_election_but_not_the_loss_of_the_quorum() {
    let mut cluster = Cluster::start(3);
    let (first, _) = cluster.await_leader(&[0, 1, 2]);
    let others = cluster.others(&[first]);
    let token = reader(&mut cluster.client(first));
    let mut watches: Vec<_> = others.iter().map(|node| EventStream::open(cluster.server(*node), &token, "")).collect();

    cluster.kill(first);
    let (second, _) = cluster.await_leader(&others);
    cluster.client(second).post("secret/data/app", &json!({ "data": {} })).expect(200);
    for watch in &mut watches {
        assert_eq!(watch.next(), created("keyward+kv2://secret/app", 1));
    }

    // The leader remains, and can confirm nothing.
    cluster.kill(cluster.others(&[first, second])[0]);
    let remaining = others.iter().position(|node| *node == second).unwrap();
    assert_eq!(watches[remaining].rest(), [""; 0]);
}

#[test]
fn a_client_that_never_reads_loses_its_connection() {
    let folder = tempfile::tempdir().unwrap();
    let (data, config) = (folder.path().join("data"), folder.path().join("keyward.toml"));
    let settings = format!("data = {data:?}\n[limits]\nidle_timeout_s = 1\n[egress]\nstream_idle_timeout_s = 1\n");
    std::fs::write(&config, settings).unwrap();
    let server = Server::start(&["--config", &config.to_string_lossy(), "--listen", "127.0.0.1:0", "--plain"]);
    let token = server.initialise();
    let mut root = server.client().with_token(&token);
    root.post("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
    let stalled = EventStream::open(&server, &token, "").lines.into_inner();
    socket2::SockRef::from(&stalled).set_recv_buffer_size(4096).unwrap();
    let folder = vec!["a".repeat(120); 6].join("/");
    let uri = |number| format!("keyward+kv2://secret/{folder}/{number}");
    let set = |number| json!({ "op": "set", "uri": uri(number), "value": "a", "expected_version": 0 });
    root.post("bulk", &json!({ "atomic": true, "operations": (0..200).map(set).collect::<Vec<_>>() })).expect(200);

    // The kernel drops the connection without telling the client, so only its table shows that.
    let port = |address: std::io::Result<std::net::SocketAddr>| format!(":{:04X}", address.unwrap().port());
    let (own, servers) = (port(stalled.local_addr()), port(stalled.peer_addr()));
    let is_open = || {
        std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            fields[1].ends_with(&servers) && fields[2].ends_with(&own)
        })
    };
    keyward_tests::suite::wait_for("the connection is closed", Duration::from_secs(30), || (!is_open()).then_some(()));
}
