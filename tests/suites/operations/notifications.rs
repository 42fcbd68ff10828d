//! An access request and its notifications, from the command line.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};

/// Accepts one call, and returns its body.
fn receive(listener: &TcpListener) -> Value {
    let wait_max = std::time::Duration::from_secs(60);
    let stream = keyward_tests::suite::wait_for("a call", wait_max, || listener.accept().ok()).0.0;
    stream.set_nonblocking(false).unwrap();
    let mut stream = BufReader::new(stream);
    let head: Vec<_> = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).unwrap();
    stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
    serde_json::from_slice(&body).unwrap()
}

fn keyward(server: &Server, home: &Path, token: &str, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token).env("HOME", home).current_dir(home);
    command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn a_job_waits_for_a_person_who_hears_of_its_request() {
    let (server, home, listener) =
        (Server::dev(), tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    listener.set_nonblocking(true).unwrap();
    let run = |token: &str, line: &str, code: i32| {
        let output = keyward(&server, home.path(), token, line).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8(if code == 0 { output.stdout } else { output.stderr }).unwrap()
    };
    let mut root = server.client().with_token("root");
    root.post("secret/data/prod/db", &json!({ "data": { "password": "s3cr3t" } })).expect(200);
    let policy =
        r#"path "secret/data/*" { capabilities = ["read"] } path "sys/approvals/access" { capabilities = ["update"] }"#;
    root.put("sys/policies/acl/approver", &json!({ "policy": policy })).expect(204);
    root.post("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    root.post("auth/userpass/users/alice", &json!({ "password": "a long password", "policies": "approver" }))
        .expect(204);
    let mut token =
        |path, body| root.post(path, &body).expect(200).json()["auth"]["client_token"].as_str().unwrap().to_owned();
    let alice = token("auth/userpass/login/alice", json!({ "password": "a long password" }));
    let job = token("auth/token/create", json!({ "policies": ["default"] }));
    std::fs::write(home.path().join("url"), format!("http://{}/hidden\r\n", listener.local_addr().unwrap())).unwrap();
    run("root", "notifications set team -url=@url -events=approval.requested", 0);

    assert!(run(&job, "grant create secret/prod/db", 2).contains("keyward access request secret/prod/db"));
    let ask = "access request secret/prod/db -purpose=migration -reason=<!channel> -for=90s -bind -wait";
    let waiting = keyward(&server, home.path(), &job, ask).spawn().unwrap();
    let heard = receive(&listener);
    assert_eq!(heard["data"]["reason"], "<!channel>");
    run(&alice, &format!("{} -yes", heard["command"].as_str().unwrap().strip_prefix("keyward ").unwrap()), 0);
    let output = waiting.wait_with_output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("bound to"), "{output:?}");
    assert_eq!(run(&job, "grant read secret/prod/db -field=password", 0), "s3cr3t");
    assert!(run("root", "audit search -event=APPROVAL_REQUESTED", 0).contains(" approval requested "));

    let id = run(&job, "access request secret/prod/db -field=id", 0);
    assert_eq!(receive(&listener)["data"]["id"], id);
    assert!(run(&job, &format!("access collect {id}"), 2).contains("has no answer yet"));
    run(&alice, &format!("approvals reject {id} -reason=not-today"), 0);
    assert!(run(&job, &format!("access collect {id} -wait"), 2).contains("not-today"));
    assert!(run(&job, "access request secret/prod/db -bind -wait=1s", 2).contains("is withdrawn"));
    let listed = run("root", "notifications list", 0);
    assert!(listed.contains("team") && !listed.contains("hidden"), "{listed}");
    run("root", "notifications delete team", 0);
    run("root", "notifications list", 2);

    // The job cannot look up any of these mounts. Without an action, the server finds the role at the approval.
    for (name, summary) in [
        ("database/creds/app", "read keyward+kv2://database/creds/app "),
        ("database/app", "read keyward+kv2://database/app "),
        ("pg/app -action=issue_lease", "get credentials from keyward+db://pg/app "),
        ("pg/creds/app -action=issue_lease", "get credentials from keyward+db://pg/app "),
        ("pg/static-creds/app", "read keyward+kv2://pg/static-creds/app "),
        ("secret/creds/app", "read keyward+kv2://secret/creds/app "),
    ] {
        let shown = run(&job, &format!("access request {name} -field=summary"), 0);
        assert!(shown.contains(summary), "{shown}");
    }
    assert!(run(&job, "access request secret/prod/db -purpose=m", 2).contains("`purpose`"));
}
