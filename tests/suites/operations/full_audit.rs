//! The audit volume fills up while the data volume has space. No request succeeds without an audit record, health
//! checks say so, and service resumes once space is freed. Every successful request has a record, and the hash
//! chain is intact.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use keyward_tests::client::{Client, Response};
use keyward_tests::disk::Disk;
use keyward_tests::server::{Server, binary};
use keyward_tests::suite::wait_for;
use serde_json::{Value, json};

const DISK_MIB: u64 = 16;
/// The minimum segment size, so that little space is preallocated.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Consecutive responses with the same status after which the state counts as stable.
const STABLE_RESPONSES: usize = 50;
/// Number of iterations that is sure to exhaust the preallocated space; each writes two records of at least 500 bytes.
const TURNS_MAX: u64 = 2 * SEGMENT_BYTES / 1000;
/// Timeout for making progress.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn full_audit_volume_rejects_requests_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let audit = data.join("audit");
    fs::create_dir_all(&audit).unwrap();
    let Some(disk) = Disk::at(&audit, DISK_MIB) else { return };
    let config = dir.path().join("keyward.toml");
    let text = format!(
        "data = {data:?}\n[listen]\naddress = \"127.0.0.1:0\"\ntls = \"plain\"\n\
         [audit]\ncompress = false\nsegment_bytes = {SEGMENT_BYTES}\n"
    );
    fs::write(&config, text).unwrap();
    let mut server = start(&disk, &config);
    let root = server.initialise();
    let mut client = Client::new(&server.address, &root);
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);

    let mut seen = ResponseLog::default();
    seen.until_all(&mut client, 200);
    for time in 1..=2 {
        disk.fill_at_once();
        seen.until_all(&mut client, 503);
        await_health(&server, 503);
        assert!(server.is_alive(), "{}", server.stderr());
        // Rejected writes are not stored, and stored secrets are not disclosed.
        let refused = client.get("secret/data/0").expect(503).text();
        assert!(refused.contains("audit"), "{refused}");
        if time == 2 {
            server.kill();
        }
        disk.clear(DISK_MIB * (time + 1));
        if time == 2 {
            server = start(&disk, &config);
            client = Client::new(&server.address, &root);
        }
        await_health(&server, 200);
        seen.until_all(&mut client, 200);
    }
    for (name, version) in &seen.written {
        let metadata = client.get(&format!("secret/metadata/{name}")).expect(200).json();
        assert_eq!(metadata["data"]["current_version"], json!(version), "{name}");
    }
    assert!(server.stop().success(), "{}", server.stderr());
    let records = verified_records(&disk.outside_path());
    let mut outcomes: HashMap<&str, Vec<&str>> = HashMap::new();
    for record in &records {
        if let (Some(request), Some(outcome)) = (record["request_id"].as_str(), record["outcome"].as_str()) {
            outcomes.entry(request).or_default().push(outcome);
        }
    }
    for request in &seen.answered {
        assert_eq!(outcomes.get(request.as_str()), Some(&vec!["success"]), "{request} was answered");
    }
    eprintln!("full audit: {} answered, {} refused, {} records", seen.answered.len(), seen.refused, records.len());
}

#[test]
fn a_token_is_revoked_on_a_disk_without_a_free_byte() {
    let Some(disk) = Disk::of_mib(440) else { return };
    let dir = tempfile::tempdir().unwrap();
    let (config, data) = (dir.path().join("keyward.toml"), disk.folder().join("data"));
    let listen = "listen.address = '127.0.0.1:0'\nlisten.tls = 'plain'";
    fs::write(
        &config,
        format!("data = {data:?}\n{listen}\n[audit]\ncompress = false\nsegment_bytes = {SEGMENT_BYTES}\n"),
    )
    .unwrap();
    let mut server = start(&disk, &config);
    let mut client = Client::new(&server.address, &server.initialise());
    let tokens = [(); 3].map(|()| {
        let created = client.post("auth/token/create", &json!({"policies": ["default"]})).expect(200).json();
        created["auth"]["client_token"].as_str().unwrap().to_owned()
    });
    // The node frees some space when it finds the disk full.
    wait_for("reads and the health check fail", 5 * WAIT_MAX, || {
        disk.fill_at_once();
        let is_refused = (0..300).any(|_| client.get("auth/token/lookup-self").status == 503);
        let health = client.get("sys/health");
        (is_refused && health.status == 503 && health.text().contains("disk_full")).then_some(())
    });
    client.post("auth/token/create", &json!({})).expect(503);
    for token in &tokens {
        client.post("auth/token/revoke", &json!({"token": token})).expect(204);
    }

    server.kill();
    disk.clear(440);
    let mut server = start(&disk, &config);
    for token in &tokens {
        Client::new(&server.address, token).get("auth/token/lookup-self").expect(403);
    }
    assert!(server.stop().success(), "{}", server.stderr());
    let records = verified_records(&disk.outside_path().join("data/audit"));
    assert_eq!(records.iter().filter(|record| record["event"] == "TOKEN_REVOKED").count(), tokens.len());
}

fn await_health(server: &Server, status: u16) {
    let mut client = Client::new(&server.address, "");
    wait_for("the health check follows", WAIT_MAX, || (client.get("sys/health").status == status).then_some(()));
}

fn start(disk: &Disk, config: &Path) -> Server {
    Server::launch(disk.command(binary()).args(["server", "--config"]).arg(config))
        .unwrap_or_else(|failure| panic!("keyward server: {failure}"))
}

/// The responses that a client has received.
#[derive(Default)]
struct ResponseLog {
    turn: u64,
    /// Request ids of successful responses.
    answered: Vec<String>,
    /// The latest acknowledged version of each secret.
    written: BTreeMap<String, u64>,
    refused: u64,
}

impl ResponseLog {
    /// Writes and reads until [`STABLE_RESPONSES`] consecutive writes and reads return `status`.
    fn until_all(&mut self, client: &mut Client, status: u16) {
        let (mut last, mut turns, mut in_a_row) = (Instant::now(), 0, 0);
        while in_a_row < STABLE_RESPONSES {
            assert!(turns < TURNS_MAX, "{turns} turns, and not all responses are {status}");
            assert!(last.elapsed() < WAIT_MAX, "no {status} within {WAIT_MAX:?}");
            let name = (self.turn % 20).to_string();
            let path = format!("secret/data/{name}");
            self.turn += 1;
            let written = client.put(&path, &json!({"data": {"turn": self.turn}}));
            if let Some(body) = self.record(&written) {
                self.written.insert(name.clone(), body["data"]["version"].as_u64().unwrap());
            }
            let read = client.get(&path);
            if let Some(body) = self.record(&read) {
                assert_eq!(body["data"]["metadata"]["version"], json!(self.written[&name]));
            }
            let as_expected = (written.status, read.status) == (status, status);
            in_a_row = if as_expected { in_a_row + 1 } else { 0 };
            // Rejected requests use no space, so they are bounded by time. Successful ones do, and are bounded by
            // count.
            let refused = (written.status, read.status) == (503, 503);
            turns += u64::from(!refused);
            if as_expected || !refused {
                last = Instant::now();
            }
        }
    }

    fn record(&mut self, response: &Response) -> Option<Value> {
        match response.status {
            200 => {
                let body = response.json();
                self.answered.push(body["request_id"].as_str().unwrap().to_owned());
                Some(body)
            }
            503 => {
                self.refused += 1;
                None
            }
            _ => panic!("{}", response.text()),
        }
    }
}

/// Verifies the audit hash chain and returns its records.
fn verified_records(folder: &Path) -> Vec<Value> {
    let output = Command::new(binary()).args(["audit", "verify"]).arg(folder).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "keyward audit verify: {report}");
    let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let segments = files.filter(|path| path.extension().is_some_and(|end| end == "jsonl"));
    let text: String = segments.map(|path| fs::read_to_string(path).unwrap()).collect();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
