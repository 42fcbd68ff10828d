//! Cluster-wide audit verification. The cluster stores the head of each node's audit stream, so edits, truncation and
//! forks are detected, along with the file and the first affected record.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_audit::{AuditKey, Durability, Journal, Options};
use keyward_model::event::{Event, EventKind, EventOutcome, Ulid};
use keyward_model::{Id, Secret, Timestamp};
use keyward_tests::cluster::Cluster;
use keyward_tests::server::binary;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];

/// Runs `keyward audit …` against a node.
fn audit(cluster: &Cluster, node: usize, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.arg("audit").args(arguments).env_clear();
    command.env("KEYWARD_ADDR", &cluster.nodes[node].address).env("KEYWARD_TOKEN", &cluster.root);
    command.env("HOME", cluster.folder()).output().unwrap()
}

/// Runs `keyward audit verify` on the audit directories. Returns the exit code and the report.
fn verify(dirs: &[PathBuf], heads: &Path) -> (Option<i32>, Value) {
    let mut command = Command::new(binary());
    let output = command.args(["audit", "verify", "--heads"]).arg(heads).args(dirs).env_clear().output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let reported = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{reported}")))
}

/// Returns a report's first finding: the stream's directory, `seq`, kind and file.
fn finding(report: &Value) -> (String, u64, String, String) {
    let mut found = Vec::new();
    for stream in report["streams"].as_array().unwrap() {
        for error in stream["errors"].as_array().unwrap() {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            found.push((
                text(&stream["folder"]),
                error["seq"].as_u64().unwrap(),
                text(&error["kind"]),
                text(&error["file"]),
            ));
        }
    }
    assert!(!found.is_empty(), "{report:#}");
    found.swap_remove(0)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|end| end == "jsonl") {
            std::fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
        }
    }
}

fn newest(dir: &Path) -> PathBuf {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "jsonl")).max().unwrap()
}

#[test]
fn detects_tampering_with_any_nodes_audit_files() {
    let mut cluster = Cluster::start(3);
    for node in ALL {
        for number in 0..10 {
            cluster.client(node).post("secret/data/app", &json!({"data": {"n": number}})).expect(200);
            cluster.client(node).get("secret/data/app").expect(200);
        }
    }
    // Every node's head is replicated to all nodes.
    cluster.wait("the heads of all nodes", || {
        let all = ALL.iter().all(|node| {
            let reported = cluster.client(*node).get("sys/audit-heads").expect(200).json();
            let heads = reported["data"]["heads"].as_array().unwrap().clone();
            heads.len() == 3 && heads.iter().all(|head| head["seq"].as_u64() > Some(20) && head["name"].is_string())
        });
        all.then_some(())
    });
    let output = audit(&cluster, 1, &["heads"]);
    assert!(output.status.success(), "{output:?}");
    let heads = cluster.folder().join("heads");
    std::fs::write(&heads, &output.stdout).unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), 3);
    let live: Vec<String> =
        cluster.nodes.iter().map(|node| node.data.join("audit").to_string_lossy().into_owned()).collect();
    let arguments: Vec<&str> = ["verify", "--cluster"].into_iter().chain(live.iter().map(String::as_str)).collect();
    let output = audit(&cluster, 2, &arguments);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));

    // A clean stop ends each stream with a checkpoint.
    for node in ALL {
        cluster.stop(node);
        let text = std::fs::read_to_string(newest(&cluster.nodes[node].data.join("audit"))).unwrap();
        assert!(text.lines().last().unwrap().contains("\"AUDIT_CHECKPOINT\""), "node {node}");
    }

    for node in ALL {
        let copy_all = |name: &str| -> Vec<PathBuf> {
            let dirs = ALL.iter().map(|other| cluster.folder().join(format!("{name}{node}")).join(other.to_string()));
            let dirs: Vec<PathBuf> = dirs.collect();
            ALL.iter().for_each(|other| copy(&cluster.nodes[*other].data.join("audit"), &dirs[*other]));
            dirs
        };
        let dirs = copy_all("whole");
        let (code, report) = verify(&dirs, &heads);
        assert_eq!((code, report["streams"].as_array().unwrap().len()), (Some(0), 3), "{report:#}");

        // Edit one field of one record.
        let dirs = copy_all("edited");
        let file = newest(&dirs[node]);
        let text = std::fs::read_to_string(&file).unwrap();
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let at = lines.iter().position(|line| line.contains("\"outcome\":\"success\"")).unwrap();
        let mut edited: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        edited[at] = edited[at].replace("\"outcome\":\"success\"", "\"outcome\":\"deny\"");
        std::fs::write(&file, edited.concat()).unwrap();
        let (code, report) = verify(&dirs, &heads);
        let (dir, seq, kind, named) = finding(&report);
        assert_eq!((code, kind.as_str(), seq), (Some(1), "hash_mismatch", at as u64 + 1), "{report:#}");
        assert_eq!((PathBuf::from(dir), PathBuf::from(named)), (dirs[node].clone(), file));

        // Truncate at a record boundary.
        let dirs = copy_all("cut");
        let file = newest(&dirs[node]);
        std::fs::write(&file, lines[..15].concat()).unwrap();
        let (code, report) = verify(&dirs, &heads);
        let (dir, seq, kind, _) = finding(&report);
        assert_eq!((code, kind.as_str(), seq), (Some(1), "gap", 16), "{report:#}");
        assert_eq!(PathBuf::from(dir), dirs[node]);

        // Delete the whole stream.
        let dirs = copy_all("gone");
        std::fs::remove_dir_all(&dirs[node]).unwrap();
        std::fs::create_dir(&dirs[node]).unwrap();
        let (code, report) = verify(&dirs, &heads);
        assert_eq!((code, finding(&report).2.as_str()), (Some(1), "gap"), "{report:#}");
    }
}

#[test]
fn node_with_a_truncated_audit_log_refuses_to_run() {
    // Startup may add about six records, so the stream either reaches the stored head again or passes it.
    [6, 2].into_iter().for_each(assert_exits_after_truncating);
}

fn assert_exits_after_truncating(records: usize) {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&ALL).0;
    let victim = cluster.others(&[leader])[0];
    for number in 0..20 {
        cluster.client(victim).post("secret/data/app", &json!({"data": {"n": number}})).expect(200);
    }
    // A clean stop publishes the last head, so there is no need to wait for it.
    cluster.stop(victim);
    let dir = cluster.nodes[victim].data.join("audit");
    let file = newest(&dir);
    let text = std::fs::read_to_string(&file).unwrap();
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    std::fs::write(&file, lines[..lines.len() - records].concat()).unwrap();
    // The node may not have the head yet. It then starts, and exits as soon as the head is replicated to it. Its new
    // records may have passed that head by then, and must not replace it.
    let reported = cluster.try_restart(victim).map_or_else(|reported| reported, |()| cluster.await_exit(victim));
    assert!(reported.contains("its end was cut off") && reported.contains("incarnation"), "{reported}");

    // With its files restored, the node starts normally.
    std::fs::write(&file, &text).unwrap();
    cluster.restart(victim);
    cluster.settle();
    cluster.client(victim).get("secret/data/app").expect(200);
}

#[test]
fn detects_a_forked_audit_log() {
    let mut cluster = Cluster::start(3);
    let node = 1;
    cluster.client(node).post("secret/data/app", &json!({"data": {"n": 1}})).expect(200);
    cluster.stop(node);
    let (data, fork) = (cluster.nodes[node].data.clone(), cluster.folder().join("twin"));
    copy(&data.join("audit"), &fork);
    cluster.restart(node);
    cluster.settle();
    cluster.client(node).get("secret/data/app").expect(200);
    cluster.stop(node);
    // Fork the stream: append to a copy of the files with the node's own key.
    let identity: Value = serde_json::from_slice(&std::fs::read(data.join("identity.json")).unwrap()).unwrap();
    let seed = STANDARD.decode(identity["audit_key"].as_str().unwrap()).unwrap();
    let options = Options {
        segment_bytes: 1 << 26,
        durability: Durability::Kernel,
        key: AuditKey::from_seed(&Secret::new(seed.try_into().unwrap())).unwrap(),
    };
    let id = Id::from_uuid(identity["node"].as_str().unwrap()).unwrap();
    let journal = Journal::open(&fork, id, 1, options).unwrap();
    let common = journal.head().0;
    let mut batch = journal.batch();
    for number in 0..100 {
        let moment = Timestamp(1_900_000_000_000_000_000);
        batch.push(&Event::new(Ulid(number), moment, EventKind::SysStart, EventOutcome::Success));
    }
    journal.append(&mut batch).unwrap();
    journal.last_checkpoint(Timestamp(1_900_000_000_000_000_000)).unwrap();
    drop(journal);

    let no_heads = cluster.folder().join("none");
    std::fs::write(&no_heads, "").unwrap();
    assert_eq!(verify(std::slice::from_ref(&fork), &no_heads).0, Some(0), "the fork is valid on its own");
    let (code, report) = verify(&[data.join("audit"), fork.clone()], &no_heads);
    let (_, seq, kind, file) = finding(&report);
    assert_eq!((code, kind.as_str(), seq), (Some(1), "fork", common + 1), "{report:#}");
    assert!(file.starts_with(cluster.folder().to_str().unwrap()), "{file}");
    // The stored heads identify the genuine stream.
    let heads = cluster.folder().join("heads");
    std::fs::write(&heads, audit(&cluster, 0, &["heads"]).stdout).unwrap();
    let mut all: Vec<PathBuf> = [0, 2].iter().map(|other| cluster.nodes[*other].data.join("audit")).collect();
    all.push(data.join("audit"));
    assert_eq!(verify(&all, &heads).0, Some(0));
    all[2] = fork.clone();
    let (code, report) = verify(&all, &heads);
    let (dir, _, kind, _) = finding(&report);
    assert_eq!((code, kind.as_str(), PathBuf::from(dir)), (Some(1), "fork", fork), "{report:#}");
}
