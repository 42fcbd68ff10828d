//! An emergency with the command line on three nodes: it survives a change of leader, and its close holds on all nodes.

use std::process::{Command, Stdio};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::server::binary;
use keyward_tests::verdict::totp;
use serde_json::json;

const RULE: &str = r#"{"effect": "allow", "principal": "group:payments-oncall", "actions": ["secrets:rotate", "secrets:read-break-glass"],
 "resources": ["prod/payments/*"], "conditions": {"mfa": true, "ticketRequired": true}}"#;
const REQUEST: &str = r#"break-glass request secret/prod/payments/db -reason="production incident" -ticket=https://tracker.example.com/INC-1842 -for=30m"#;
const READ: &str = "break-glass read secret/prod/payments/db";

/// Runs a command line, checks its exit code, and returns both outputs.
fn run(cluster: &Cluster, node: usize, token: &str, line: &str, code: i32) -> String {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(format!("exec \"$0\" {line} 2>&1")).arg(binary()).env_clear().stdin(Stdio::null());
    command.env("HOME", cluster.folder()).env("KEYWARD_ADDR", &cluster.nodes[node].address).env("KEYWARD_TOKEN", token);
    let output = command.output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

/// Creates a person who has just proved a second factor, and returns their token and entity.
fn person(root: &mut Client, name: &str) -> (String, String) {
    let password = json!({ "password": "correct horse" });
    root.post(&format!("auth/userpass/users/{name}"), &password).expect(204);
    let login = root.without_token().post(&format!("auth/userpass/login/{name}"), &password).expect(200).json();
    let field = |name: &str| login["auth"][name].as_str().unwrap().to_owned();
    let mut own = root.with_token(&field("client_token"));
    let enrolment = own.post("sys/mfa/enrol", &json!({})).expect(200).json();
    own.post("sys/mfa/confirm", &json!({ "code": totp(enrolment["data"]["secret"].as_str().unwrap()) })).expect(200);
    (field("client_token"), field("entity_id"))
}

#[test]
fn a_request_survives_a_change_of_leader_and_its_close_holds_on_all_nodes() {
    let mut cluster = Cluster::start(3);
    let first = cluster.await_leader(&[0, 1, 2]).0;
    let mut root = cluster.client(first);
    root.post("secret/data/prod/payments/db", &json!({ "data": { "password": "hunter2" } })).expect(200);
    root.post("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    let [(alice, alice_id), (bob, bob_id)] = ["alice", "bob"].map(|name| person(&mut root, name));
    root.post("identity/group", &json!({ "name": "payments-oncall", "member_entity_ids": [alice_id, bob_id] }))
        .expect(200);
    std::fs::write(cluster.folder().join("oncall.json"), RULE).unwrap();
    run(&cluster, first, root.token(), "authz policy write -yes \"$HOME/oncall.json\"", 0);

    let others = cluster.others(&[first]);
    assert!(run(&cluster, others[0], &alice, READ, 2).contains("no active emergency access"));
    let requested = run(&cluster, others[0], &alice, REQUEST, 0);
    let id = requested.split(' ').next().unwrap();
    assert!(requested.contains(&format!("keyward approvals approve {id}")), "{requested}");
    assert!(run(&cluster, others[0], &alice, READ, 2).contains("waits for approvals"));

    cluster.kill(first);
    let leader = cluster.await_leader(&others).0;
    let follower = cluster.others(&[first, leader])[0];
    assert!(run(&cluster, follower, &bob, "approvals list", 0).contains(id));
    run(&cluster, follower, &alice, &format!("approvals approve -yes {id}"), 2);
    run(&cluster, follower, &bob, &format!("approvals approve -yes {id}"), 0);
    let read = run(&cluster, follower, &alice, READ, 0);
    assert!(read.contains("hunter2") && read.contains("reads left: 2"), "{read}");

    cluster.restart(first);
    cluster.await_applied(&[0, 1, 2]);
    assert!(run(&cluster, first, &alice, &format!("{READ} -field=password"), 0).starts_with("hunter2"));
    let closed = run(&cluster, follower, &alice, "break-glass close", 0);
    assert!(closed.contains("is closed") && closed.contains("must be rotated"), "{closed}");
    for node in 0..3 {
        let headers = [("Keyward-Break-Glass", id), ("X-Keyward-Consistency", "stale")];
        let body = json!({ "uri": "keyward+kv2://secret/prod/payments/db" });
        let refused = cluster.client(node).with_token(&alice).call_with("POST", "secrets/read", &headers, Some(&body));
        assert_eq!(refused.expect(403).json()["code"], "BREAK_GLASS_NOT_ACTIVE");
    }

    let review = format!("break-glass review {id} -outcome=justified -notes='the primary was down'");
    assert!(run(&cluster, follower, &bob, &review, 2).contains("you approved this access"));
    run(&cluster, follower, root.token(), &review, 0);
    assert!(run(&cluster, first, &bob, &format!("break-glass show {id}"), 0).contains("2 of 3 reads, rotation due"));
    assert!(run(&cluster, first, &bob, "break-glass list -all", 0).contains("reviewed"));
    let report = run(&cluster, first, root.token(), "report break-glass -format=csv", 0);
    assert!(report.contains(",justified,due,INC-1842,production incident"), "{report}");
    assert!(run(&cluster, first, root.token(), "rotate overdue", 3).contains("read with break-glass"));
}
