//! Unauthenticated connections cannot exhaust the file descriptors that the Raft log, the state and the audit log need.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::server::{Server, binary};
use keyward_tests::suite;
use serde_json::json;

/// Number of idle connections; exceeds the server's file descriptor limit.
const IDLE: usize = 400;
/// Timeout for each wait.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn idle_connections_do_not_exhaust_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 256 && ulimit -S -n 64 && exec \"$@\"", "sh"]).arg(binary());
    command.args(["server", "--listen", "127.0.0.1:0", "--plain", "--data"]).arg(dir.path().join("data"));
    let mut server = Server::launch(&mut command).unwrap();
    let mut client = Client::new(&server.address, &server.initialise());
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);

    let address = server.address.strip_prefix("http://").unwrap().to_owned();
    let idle: Vec<TcpStream> = (0..IDLE).map(|_| TcpStream::connect(&address).unwrap()).collect();
    suite::wait_for("the connection limit is reached", WAIT_MAX, || {
        server.stderr().contains("connections were closed").then_some(())
    });

    // Write more than the first log segment holds, so that two more files are created.
    let body = json!({"data": {"text": "x".repeat(1 << 20)}});
    for _ in 0..6 {
        client.put("secret/data/large", &body).expect(200);
    }
    let segments = || {
        let names = std::fs::read_dir(dir.path().join("data/log")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("log-")).count()
    };
    suite::wait_for("the next segment is created", WAIT_MAX, || (segments() >= 3).then_some(()));
    client.put("secret/data/large", &body).expect(200);
    // An authenticated client can still connect; unauthenticated connections are evicted.
    Client::new(&server.address, client.token()).get("secret/data/large").expect(200);
    assert!(server.is_alive());
    assert!(server.stderr().contains("connections are limited to 128, not 10000"), "{}", server.stderr());
    drop(idle);
}
