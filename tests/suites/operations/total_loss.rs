//! After the loss of all nodes: the saved key opens the backups, clients keep their CA, and no empty cluster is founded.

use std::fs;
use std::path::Path;
use std::process::Command;

use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::server::{Server, binary};
use keyward_tests::suite;
use serde_json::{Value, json};

use crate::rekey::{NO_KEYS, key_path, operator};

/// Returns a cluster whose first node was replaced by the second. The file `saved` has the key of the first.
fn after_a_replacement() -> Cluster {
    let mut cluster = Cluster::start(1);
    fs::copy(key_path(&cluster, 0), cluster.folder().join("saved")).unwrap();
    let token = cluster.join_token(0, &json!({ "replace": "node0" }));
    let second = cluster.add();
    cluster.join(second, &token).unwrap();
    cluster.await_exit(0);
    cluster.wait("a backup names the former node", || {
        operator(&cluster, second, "backup a.snap", NO_KEYS).ok()?;
        backup_status(&cluster)["last_backup"]["opened_by"].to_string().contains("former node node0").then_some(())
    });
    cluster
}

fn backup_status(cluster: &Cluster) -> Value {
    cluster.wait("the status", || cluster.query(1, "sys/backups/status")).0["data"].take()
}

#[test]
fn the_saved_key_opens_backups_until_the_root_key_is_rotated() {
    let cluster = after_a_replacement();
    let run = |line| operator(&cluster, 1, line, NO_KEYS);
    run("rehearse -key-file=saved a.snap").unwrap();
    assert_eq!(backup_status(&cluster)["last_rehearsal"]["key_in_doubt"], false);
    run("generate-root -key-file=saved").unwrap_err();

    run("rotate -root -key-file=node1/data/seal/key").unwrap();
    run("backup b.snap").unwrap();
    assert!(run("rehearse -key-file=saved b.snap").unwrap_err().contains("does not open"));
    run("rehearse -key-file=saved a.snap").unwrap();
    assert_eq!(backup_status(&cluster)["last_rehearsal"]["key_in_doubt"], true);
}

#[test]
fn the_saved_key_outlives_a_restore_with_another_key() {
    let mut cluster = Cluster::start(2);
    operator(&cluster, 0, "backup a.snap", NO_KEYS).unwrap();
    let restored = cluster.add();
    cluster.restart(restored);
    let run = |line| operator(&cluster, restored, line, NO_KEYS).unwrap();
    run("restore -key-file=node1/data/seal/key a.snap");
    run("backup b.snap");
    run("rehearse -key-file=node0/data/seal/key b.snap");
}

#[test]
fn clients_trust_a_restored_node_and_one_that_joins_it() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str, more: &[&str]| {
        let mut command = Command::new(binary());
        command.current_dir(dir.path()).args(["server", "--listen", "127.0.0.1:0", "--node-listen", "127.0.0.1:0"]);
        Server::launch(command.args(["--data", name, "--name", name]).args(more)).unwrap()
    };
    let run = |server: &Server, token: &str, line: &str| {
        let mut command = Command::new(binary());
        command.current_dir(dir.path()).env_clear().env("KEYWARD_CACERT", "old/tls/ca.pem");
        command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token);
        let output = command.args(line.split(' ')).output().unwrap();
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let old = start("old", &[]);
    let token = run(&old, "", "operator init -field=root_token").unwrap();
    run(&old, &token, "operator rotate -root -key-file=old/seal/key").unwrap();
    run(&old, &token, "operator backup a.snap").unwrap();

    let new = start("new", &[]);
    fs::copy(dir.path().join("new/tls/ca.pem"), dir.path().join("empty.pem")).unwrap();
    run(&new, "", "operator restore -ca-cert=new/tls/ca.pem -key-file=old/seal/key a.snap").unwrap();
    let invitation = run(&new, &token, "operator join-token").unwrap();
    let joined = start("joined", &["--join", &invitation]);
    suite::wait_for("the joined node serves", SETTLE_MAX, || run(&joined, &token, "token lookup"));
    for server in [&new, &joined] {
        run(server, &token, "token lookup -ca-cert=empty.pem").unwrap();
    }

    // A CA that the operator provides stays as it is.
    drop(start("other", &[]));
    fs::create_dir(dir.path().join("given")).unwrap();
    fs::rename(dir.path().join("other/tls"), dir.path().join("given/tls")).unwrap();
    let key = || fs::read(dir.path().join("given/tls/ca.key")).unwrap();
    let provided = key();
    let given = start("given", &[]);
    run(&given, "", "operator restore -ca-cert=given/tls/ca.pem -key-file=old/seal/key a.snap").unwrap();
    run(&given, &token, "token lookup -ca-cert=given/tls/ca.pem").unwrap();
    assert_eq!(key(), provided);
}

/// Starts a node in `dir` with the example of the guide, unless `first.hcl` exists.
fn start_with_initialize(dir: &Path, data: &str, settings: &str) -> Server {
    let guide = suite::read(suite::root().join("docs/operate/initialize.md"));
    if !dir.join("first.hcl").exists() {
        fs::write(dir.join("first.hcl"), guide.split("```").nth(1).unwrap().strip_prefix("hcl").unwrap()).unwrap();
    }
    fs::write(dir.join("config.toml"), format!("initialize = ['first.hcl']\n{settings}")).unwrap();
    let mut command = Command::new(binary());
    command.current_dir(dir).env("ADMIN_PASSWORD", "the first password");
    if settings.contains("static") {
        command.env("KEYWARD_SEAL_STATIC_CURRENT_KEY", "13".repeat(32)).env("KEYWARD_RECOVERY_KEY", "14".repeat(32));
    }
    command.args(["server", "--config", "config.toml", "--data", data, "--listen", "127.0.0.1:0", "--plain"]);
    Server::launch(&mut command).unwrap()
}

fn await_log(server: &Server, text: &str) {
    suite::wait_for(text, SETTLE_MAX, || server.stderr().contains(text).then_some(()));
}

fn assert_public_reason(server: &Server, summary: &str) {
    assert_eq!(server.seal_status()["keyward_waiting"], format!("`initialize`: {summary}; the node's log has details"));
}

#[test]
fn initialize_leaves_a_login_and_a_recovery_share_but_no_root_token() {
    let dir = tempfile::tempdir().unwrap();
    let server = start_with_initialize(dir.path(), "data", "seal.kind = 'static'\nseal.static.current_key_id = 'a'");
    await_log(&server, "`initialize` is complete");
    let password = json!({ "password": "the first password" });
    let login = server.client().without_token().post("auth/userpass/login/admin", &password).expect(200).json();
    let mut admin = server.client().with_token(login["auth"]["client_token"].as_str().unwrap());
    assert_eq!(
        admin.list("auth/token/accessors").expect(200).json()["data"]["keys"],
        json!([login["auth"]["accessor"]])
    );
    assert_eq!(server.seal_status()["keyward_seals"], json!(["static", "recovery"]));
}

#[test]
fn a_cluster_is_founded_only_if_the_destination_is_known_to_be_empty() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    let settings = format!("backup.destination = {backups:?}");
    let first = start_with_initialize(dir.path(), "first", &settings);
    await_log(&first, "cannot be listed");
    assert_public_reason(&first, "the backup destination cannot be listed");
    first.client().put("sys/init", &json!({})).expect(503);
    fs::create_dir(&backups).unwrap();
    await_log(&first, "a scheduled backup is stored");

    let second = start_with_initialize(dir.path(), "second", &settings);
    await_log(&second, "has backups of one");
    assert!(second.client().put("sys/init", &json!({})).expect(400).text().contains("operator restore"));
    assert_public_reason(&second, "the backup destination is not empty");
    assert_eq!(second.seal_status()["initialized"], false);
}

#[test]
fn retention_spares_the_last_backup_of_a_retired_key_until_a_rehearsal() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    fs::create_dir(&backups).unwrap();
    let settings = format!("[backup]\ndestination = {backups:?}\ninterval_s = 1\nkeep = 1");
    let server = start_with_initialize(dir.path(), "data", &settings);
    await_log(&server, "`initialize` is complete");
    await_log(&server, "an old backup is removed");
    fs::copy(dir.path().join("data/seal/key"), dir.path().join("saved")).unwrap();
    let password = json!({ "password": "the first password" });
    let login = server.client().without_token().post("auth/userpass/login/admin", &password).expect(200).json();
    let token = login["auth"]["client_token"].as_str().unwrap();
    let run = |line: &str| {
        let mut command = Command::new(binary());
        command.current_dir(dir.path()).env_clear().env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token);
        assert!(command.arg("operator").args(line.split(' ')).status().unwrap().success(), "{line}");
    };
    run("rotate -root -key-file=saved");
    let removals = || server.stderr().matches("an old backup is removed").count();
    let before = removals();
    suite::wait_for("retention runs", SETTLE_MAX, || (removals() > before + 1).then_some(()));
    let status = server.client().with_token(token).get("sys/backups/status").expect(200).json();
    let spared = status["data"]["spared_backup"].as_str().unwrap();
    run(&format!("rehearse -key-file=saved {spared}"));
    run("backup new.snap");
    fs::copy(dir.path().join("data/seal/key"), dir.path().join("saved")).unwrap();
    run("rehearse -key-file=saved new.snap");
    suite::wait_for("the backup is removed", SETTLE_MAX, || (!Path::new(spared).exists()).then_some(()));
}

#[test]
fn retention_spares_a_backup_of_a_retired_key_that_the_status_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    let settings = format!("[backup]\ndestination = {backups:?}\ninterval_s = 1\nkeep = 1");
    fs::write(dir.path().join("config.toml"), settings).unwrap();
    let mut command = Command::new(binary());
    command.args(["server", "--config", "config.toml", "--data", "data", "--listen", "127.0.0.1:0", "--plain"]);
    let server = Server::launch(command.current_dir(dir.path())).unwrap();
    let run = |token: &str, line: &str| {
        let mut command = Command::new(binary());
        command.current_dir(dir.path()).env_clear().env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token);
        let output = command.arg("operator").args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{line}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let token = run("", "init -field=root_token");
    let name = format!("keyward-2020-01-01T000000Z-{}.snap", server.seal_status()["cluster_id"].as_str().unwrap());
    fs::create_dir(dir.path().join("unmounted")).unwrap();
    run(&token, &format!("backup unmounted/{name}"));
    run(&token, "rotate -root -key-file=data/seal/key");
    fs::rename(dir.path().join("unmounted"), &backups).unwrap();
    await_log(&server, "an old backup is removed");
    assert!(backups.join(name).exists());
}

#[test]
fn initialize_founds_nothing_while_a_node_of_retry_join_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let down = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let key = "13".repeat(32);
    let config = json!({
        "storage": { "raft": { "path": "data", "retry_join": [{ "leader_api_addr": format!("http://{down}") }] } },
        "listener": { "tcp": { "address": "127.0.0.1:0", "tls_disable": true } },
        "seal": { "static": { "current_key_id": "a", "current_key": key } },
        "initialize": [{ "a": { "request": [{ "b": { "operation": "read", "path": "sys/mounts" } }] } }],
    });
    fs::write(dir.path().join("bao.json"), config.to_string()).unwrap();
    std::os::unix::fs::symlink(binary(), dir.path().join("bao")).unwrap();
    let mut command = Command::new(dir.path().join("bao"));
    let server = Server::launch(command.current_dir(dir.path()).args(["server", "-config=bao.json"])).unwrap();
    await_log(&server, "tells this node to join others");
    await_log(&server, "podManagementPolicy: Parallel");
    assert_eq!(server.seal_status()["initialized"], false);
}

#[test]
fn a_failed_initialize_is_a_condition_of_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = "initialize \"a\" {\nrequest \"b\" {\noperation = \"read\"\npath = \"nowhere\"\n}\n}";
    fs::write(dir.path().join("first.hcl"), blocks).unwrap();
    let server = start_with_initialize(dir.path(), "data", "");
    await_log(&server, "`initialize` failed");
    let is_reported = || server.seal_status().to_string().contains("initialize_incomplete");
    suite::wait_for("the condition", SETTLE_MAX, || is_reported().then_some(()));
    let clear = ["operator", "repair", "-data=data", "clear-initialize"];
    assert!(Command::new(binary()).current_dir(dir.path()).args(clear).status().unwrap().success());
    suite::wait_for("its end", SETTLE_MAX, || (!is_reported()).then_some(()));
}
