//! A replica with a working link.

use std::path::Path;
use std::process::Command;

use keyward_tests::server::binary;
use keyward_tests::uses::{PATH, VALUE};
use keyward_tests::{prerequisite, suite};
use serde_json::json;

use super::{STALE_MAX, age, reader_token, revoke, text, with_replica};

const ROUNDS: u64 = 5;

#[test]
fn new_tokens_and_secrets_are_found_at_once() {
    let (cluster, replica) = with_replica(1, STALE_MAX);
    let (mut near, mut far) = (cluster.client(0), cluster.client(replica));
    for round in 1..=ROUNDS {
        // Written through the replica: the next read has this very version.
        far.post("secret/data/app/own", &json!({"data": {"round": round}})).expect(200);
        assert_eq!(far.get("secret/data/app/own").expect(200).json()["data"]["data"]["round"], round);
        let token = reader_token(&mut far);
        far.with_token(&token).get(PATH).expect(200);
        revoke(&mut far, &token);
        far.with_token(&token).get(PATH).expect(403);
        let path = format!("secret/data/app/deleted{round}");
        far.post(&path, &json!({"data": {"round": round}})).expect(200);
        far.delete(&path).expect(204);
        far.get(&path).expect(404);

        // Made at the leader: the test's request arrives before the log does.
        far.with_token(&reader_token(&mut near)).get(PATH).expect(200);
        let path = format!("secret/data/app/new{round}");
        near.post(&path, &json!({"data": {"round": round}})).expect(200);
        far.get(&path).expect(200);
        near.post("secret/data/app/own", &json!({"data": {"round": 100 + round}})).expect(200);
        let strong = far.call_with("GET", "secret/data/app/own", &[("X-Keyward-Consistency", "strong")], None);
        assert_eq!(strong.expect(200).json()["data"]["data"]["round"], 100 + round);
    }
    near.post("sys/mounts/other", &json!({"type": "kv"})).expect(204);
    far.post("other/a", &json!({"b": "c"})).expect(204);
    assert_eq!(far.get("other/a").expect(200).json()["data"]["b"], "c");
    far.with_token("hvs.never-issued").get(PATH).expect(403);
}

#[test]
fn revocation_arrives_and_reads_are_audited_there() {
    let (cluster, replica) = with_replica(1, STALE_MAX);
    let token = reader_token(&mut cluster.client(0));
    let mut client = cluster.client(replica).with_token(&token);
    let (read, _) = cluster.wait("a read without a trip", || Some(client.get(PATH)).filter(|read| age(read).is_some()));
    let id = text(&read.expect(200).json()["request_id"]);
    let audit = |node: usize| cluster.nodes[node].data.join("audit");
    assert!(records(&audit(replica)).contains(&id), "the record precedes the response");
    assert!(!records(&audit(0)).contains(&id));
    assert_eq!(age(&cluster.client(0).get(PATH).expect(200)), None, "a voter's read has no age");

    revoke(&mut cluster.client(0), &token);
    cluster.wait("the revocation arrives", || (client.get(PATH).status == 403).then_some(()));
    client.get(PATH).expect(403);
    let verified = Command::new(binary()).args(["audit", "verify"]).arg(audit(replica)).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stdout));

    let members = cluster.members(0).unwrap();
    let member = members.iter().find(|member| member["leader"] == false).unwrap();
    assert_eq!((&member["role"], &member["region"]), (&json!("replica"), &json!("far")), "it is never promoted");
}

#[test]
fn vault_command_works_unchanged() {
    let Some(program) = prerequisite::program("vault") else { return };
    let (cluster, replica) = with_replica(1, STALE_MAX);
    let vault = |token: &str, line: &str| {
        let mut command = Command::new(&program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", cluster.folder()).env("VAULT_ADDR", &cluster.nodes[replica].address);
        // A retry would hide a 412 or a 503.
        command.env("VAULT_TOKEN", token).env("VAULT_MAX_RETRIES", "0");
        let output = command.args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "vault {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    vault(&cluster.root, "kv put secret/app/cli a=b");
    let token = vault(&cluster.root, "token create -policy=reader -field=token");
    assert_eq!(vault(&token, "kv get -field=a secret/app/cli"), "b");
    cluster.link(replica).cut();
    assert_eq!(vault(&token, "kv get -field=password secret/app/db"), VALUE);
    vault("", "status");
}

fn records(dir: &Path) -> String {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|ending| ending == "jsonl")).map(suite::read).collect()
}
