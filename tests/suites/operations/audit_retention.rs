//! Retention of audit files on a running server.

use std::fs;
use std::process::Command;
use std::time::Duration;

use keyward_audit::tlog::Document;
use keyward_audit::{follow, segment};
use keyward_tests::client::Client;
use keyward_tests::server::{Server, binary};
use keyward_tests::suite::{self, wait_for};
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn old_files_go_once_the_sink_has_them_and_the_rest_verifies() {
    ship_and_remove(false);
}

#[test]
fn compressed_files_reach_the_sink_and_go_likewise() {
    ship_and_remove(true);
}

fn ship_and_remove(compress: bool) {
    let dir = tempfile::tempdir().unwrap();
    let [config, data, shipped] = ["keyward.toml", "data", "shipped"].map(|name| dir.path().join(name));
    let (audit, copy) = (data.join("audit"), shipped.join("audit.jsonl"));
    let text = format!(
        "data = {data:?}\n[listen]\naddress = \"127.0.0.1:0\"\ntls = \"plain\"\n\
         [audit]\ncompress = {compress}\ndurability = \"kernel\"\nsegment_bytes = 1048576\nstream = {copy:?}\n\
         [audit.retention]\nmax_size = \"1MiB\"\n"
    );
    fs::write(&config, text).unwrap();
    let start = || Server::start(&["--config", config.to_str().unwrap()]);
    let mut server = start();
    let root = server.initialise();
    let mut client = Client::new(&server.address, &root);
    let stream = follow::streams(&audit).unwrap().remove(0);
    let files = || segment::list(&audit, &stream).unwrap();
    let checkpoint = |client: &mut Client, query: Value| {
        let answer = client.post("sys/audit-checkpoints", &query).expect(200).json();
        Document::parse(answer["data"]["checkpoints"][0].as_str().unwrap()).unwrap()
    };
    let earlier = checkpoint(&mut client, json!({})).note;
    while files().len() < 3 {
        for _ in 0..200 {
            client.get("sys/audit-key").expect(200);
        }
    }
    let second = files()[1].first;

    // The sink cannot write: its directory is missing.
    let mut wait_for_metric = |line: &str| {
        let line = format!("\nkeyward_audit_retention_{line}\n");
        let metrics = "sys/metrics?format=prometheus";
        wait_for(line.trim(), WAIT_MAX, || client.get(metrics).expect(200).text().contains(&line).then_some(()));
    };
    wait_for_metric("waiting 1");
    wait_for("compression", WAIT_MAX, || (files()[0].is_compressed() == compress).then_some(()));
    assert_eq!(files()[0].first, 1);
    fs::create_dir(&shipped).unwrap();
    wait_for_metric("removed_total 1");
    assert_eq!(files()[0].first, second);
    let later = checkpoint(&mut client, json!({ "extends": earlier.to_string() }));
    assert!(later.extends(&earlier.checkpoint).is_ok() && later.note.checkpoint.size > second, "{later}");

    let address = server.address.clone();
    let run = |arguments: &[&str], path: &std::path::Path| {
        let mut command = Command::new(binary());
        command.arg("audit").args(arguments).arg(path).env_clear().env("HOME", suite::scratch_dir("home"));
        let output = command.env("KEYWARD_ADDR", &address).env("KEYWARD_TOKEN", &root).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        (output.status.code().unwrap(), out, err)
    };
    let (code, out, err) = run(&["verify", "--cluster"], &audit);
    assert_eq!(code, 0, "{out}{err}");
    assert_eq!(serde_json::from_str::<Value>(&out).unwrap()["streams"][0]["removed"], second - 1);
    let (code, out, err) = run(&["search", "-event=AUDIT_RETENTION", "-format=json", "-from"], &audit);
    assert!(code == 0 && out.lines().count() == 1 && err.contains(&format!("begins with record {second}")), "{err}");
    let (code, _, err) = run(&["tail", "-after=0", "-from"], &audit);
    assert!(code == 0 && err.contains(&format!("records 1 to {} are not here", second - 1)), "{err}");

    server.kill();
    let mut server = start();
    assert!(server.stop().success(), "{}", server.stderr());
    assert_eq!(run(&["verify"], &audit).0, 0);
    let (code, out, _) = run(&["verify"], &copy);
    assert_eq!((code, &serde_json::from_str::<Value>(&out).unwrap()["streams"][0]["first"]), (0, &1.into()), "{out}");
    fs::remove_file(&files()[0].path).unwrap();
    assert_eq!(run(&["verify"], &audit).0, 1, "retention did not remove this file");
}
