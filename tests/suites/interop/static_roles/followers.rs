//! Programs and hooks that follow the rotations of a static role.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use keyward_tests::client::Client;
use keyward_tests::database::{Database, ROLE};
use keyward_tests::server::{ROOT, Server, binary};
use serde_json::{Value, json};

use super::two_users::role;
use super::{Account, WAIT_MAX, start, step, wait_for_state};

/// Less than the minute after which `keyward run` reads without an event.
const FOLLOW_MAX: Duration = Duration::from_secs(30);

pub(super) fn a_watched_program_follows_at_once(server: &Server) {
    let root = &mut server.client();
    root.post("db/static-roles/run", &role("run", "720h")).expect(204);
    let mut command = Command::new(binary());
    command.args(["run", "-watch", "-env", "DB_*=db/static-creds/run", "--", "sh", "-c", "echo $DB_USERNAME; read _"]);
    command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", ROOT);
    // The program ends when its input is closed.
    let mut run = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let ((sender, users), output) = (mpsc::channel(), BufReader::new(run.stdout.take().unwrap()));
    thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
    let user = || users.recv_timeout(FOLLOW_MAX).unwrap();
    assert_eq!(user(), "run_a");

    let rotation = start(root, "run", json!({ "auto_promote": true }));
    assert_eq!(user(), "run_b");
    step(root, &rotation, "rollback", "rolled_back");
    assert_eq!(user(), "run_a");
    root.post("db/rotate-role/run", &json!({ "force": true })).expect(204);
    assert_eq!(user(), "run_b");
    run.wait().unwrap();
    root.delete("db/static-roles/run").expect(204);
}

/// With one user the old password stops working at once, so a cache must not wait for its TTL.
pub(super) fn a_reader_is_told_of_each_new_password(server: &Server, database: &Database) {
    let root = &mut server.client();
    let timed =
        |period: &str| json!({ "db_name": "main", "username": "timed", "member_of": ROLE, "rotation_period": period });
    root.post("db/static-roles/timed", &timed("720h")).expect(204);
    let policy = r#"path "db/static-creds/timed" { capabilities = ["read"] }"#;
    root.put("sys/policies/acl/timed", &json!({ "policy": policy })).expect(204);
    let made = root.post("auth/token/create", &json!({ "policies": ["timed"] })).expect(200).json();
    let (token, host) = (made["auth"]["client_token"].as_str().unwrap(), server.address.trim_start_matches("http://"));
    let mut stream = TcpStream::connect(host).unwrap();
    stream.set_read_timeout(Some(FOLLOW_MAX)).unwrap();
    write!(stream, "GET /v1/events?types=alias_moved HTTP/1.1\r\nHost: {host}\r\nX-Vault-Token: {token}\r\n\r\n")
        .unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("id: ")));
    let mut expect_version = |root: &mut Client, version: u64| {
        // The limit ends the search after a few keep-alives.
        let data = lines.by_ref().take(20).find_map(|line| line.strip_prefix("data: ").map(str::to_owned)).unwrap();
        let event: Value = serde_json::from_str(&data).unwrap();
        assert_eq!(
            json!([event["uri"], event["alias"], event["version"]]),
            json!(["keyward+db://db/timed", "current", version])
        );
        let read = root.post("secrets/read", &json!({ "uri": event["uri"] })).expect(200).json();
        assert!(read["version"] == version && Account::of(&read).works(database));
    };
    root.post("db/rotate-role/timed", &json!({})).expect(204);
    expect_version(root, 2);
    root.post("db/static-roles/timed", &timed("5s")).expect(204);
    expect_version(root, 3);
    root.delete("db/static-roles/timed").expect(204);
}

pub(super) fn a_hook_learns_the_role_and_its_users(root: &mut Client) {
    let (listener, (sender, calls)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let url = format!("http://{}/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().take(2) {
            let mut stream = BufReader::new(stream.unwrap());
            let head = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            let head: Vec<_> = head.map(|line| line.to_lowercase()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut body = vec![0; length.parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            sender.send(serde_json::from_slice::<Value>(&body).unwrap()).unwrap();
            stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
        }
    });
    let call = || calls.recv_timeout(WAIT_MAX).unwrap()["data"].clone();
    root.post("db/static-roles/hooked", &role("hooked", "720h")).expect(204);
    root.post("sys/hooks/pool", &json!({ "url": url, "secrets": ["db/static-roles/hooked"] })).expect(200);

    let hooks = json!({ "apply": "pool", "revoke": "pool" });
    let rotation = start(root, "hooked", json!({ "auto_promote": true, "hooks": hooks }));
    wait_for_state(root, &rotation, "promoted");
    let (applied, new) = (call(), Account::read(root, "hooked"));
    assert_eq!(applied["secret"], "db/static-roles/hooked");
    assert_eq!(applied["value"], json!({ "username": "hooked_b", "password": new.password }));
    step(root, &rotation, "complete", "completed");
    assert_eq!(call()["value"], json!({ "username": "hooked_a", "password": null }));
    root.delete("db/static-roles/hooked").expect(204);
}
