//! The disk fills up under load. Writes are rejected with an actionable error, reads continue, and writes resume once
//! space is freed. Acknowledged writes survive a kill or a stop in the meantime.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fs, io};

use keyward_tests::client::{Client, Response};
use keyward_tests::disk::Disk;
use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};

/// Covers the 192 MiB reserve, the server's initial usage and the test load.
const DISK_MIB: u64 = 440;
/// Number of concurrent writers.
const WRITERS: usize = 8;
/// Acknowledged writes to wait for in each phase.
const WRITES_PER_PHASE: usize = 200;
/// Attempts to fill the disk between a write's acknowledgement and its write to the database.
const ATTEMPTS: usize = 20;
/// Timeout for each wait.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time within which an accepted write is acknowledged.
const ACK_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a client retries a rejected write.
const RETRY_DELAY: Duration = Duration::from_millis(50);

#[test]
fn full_disk_rejects_writes_serves_reads_and_recovers() {
    let Some(disk) = Disk::of_mib(DISK_MIB) else { return };
    let mut server = Server::on_disk(&disk);
    let root = server.initialise();
    let mut client = Client::new(&server.address, &root);
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);
    let mut known = BTreeSet::new();

    // Fill the disk with one large file, as logs or a backup would.
    let mut load = Load::begin(&server, &root, "file");
    load.acknowledge(WRITES_PER_PHASE);
    disk.fill();
    assert_rejects_writes(&mut server, &root, &load.acknowledged, 1);
    assert_recovers(&server, &disk, &mut load, 1);
    known.extend(load.end());

    // Fill it abruptly, so that acknowledged writes are in the Raft log but do not fit in the database.
    let mut load = load_with_unapplied_writes(&server, &disk, &root, "once");
    assert_rejects_writes(&mut server, &root, &known, 2);
    assert_present(&server, &root, &load.acknowledged);
    assert_recovers(&server, &disk, &mut load, 2);
    known.extend(load.end());
    assert_present(&server, &root, &known);

    // Kill, then stop, the server while the database lacks some acknowledged writes.
    for (name, kill) in [("kill", true), ("stop", false)] {
        let load = load_with_unapplied_writes(&server, &disk, &root, name);
        if kill {
            server.kill();
        } else {
            let began = Instant::now();
            assert!(server.stop().success(), "{}", server.stderr());
            eprintln!("full disk: a stop took {:?}", began.elapsed());
        }
        known.extend(load.end());
        disk.clear(DISK_MIB);
        server = Server::on_disk(&disk);
        assert_present(&server, &root, &known);
        write(&mut Client::new(&server.address, &root), &format!("{name}/after")).unwrap().expect(200);
    }
    eprintln!("full disk: {} acknowledged writes found", known.len());
    assert!(server.stop().success(), "{}", server.stderr());
    verify_audit(&disk);
}

/// Asserts that, with the disk full for the `time`th time, writes get an actionable error, reads succeed and the
/// process is alive.
fn assert_rejects_writes(server: &mut Server, root: &str, known: &BTreeSet<String>, time: usize) {
    wait_until("the log says that the disk is full", || log_matches(server, "the disk is full: ") >= time);
    let mut client = Client::new(&server.address, root);
    let refused = write(&mut client, &format!("refused/{time}")).unwrap().expect(503).text();
    assert!(refused.contains("the disk is full: nothing was written"), "{refused}");
    assert!(refused.contains("writes resume when ") && refused.contains(" MiB are free"), "{refused}");
    assert!(known.len() >= WRITES_PER_PHASE);
    for path in known.iter().take(20) {
        assert_eq!(value_of(&mut client, path), json!(value(path)), "{path}");
    }
    assert_eq!(client.get(&format!("secret/data/refused/{time}")).status, 404, "a rejected write was stored");
    assert!(server.is_alive());
}

/// Frees space and asserts that writes resume without a restart.
fn assert_recovers(server: &Server, disk: &Disk, load: &mut Load, time: usize) {
    disk.clear(DISK_MIB);
    wait_until("the log says that there is space", || log_matches(server, "the disk has space again") >= time);
    load.acknowledge(WRITES_PER_PHASE);
}

/// Returns a load on a full disk, with acknowledged writes that do not fit in the database.
fn load_with_unapplied_writes(server: &Server, disk: &Disk, root: &str, name: &str) -> Load {
    let wal = disk.outside_path().join("data/state/state.db-wal");
    let wal_bytes = || fs::metadata(&wal).unwrap().len();
    let notices = || [log_matches(server, "the disk is full: "), log_matches(server, "the disk has space again")];
    let mut known = BTreeSet::new();
    for attempt in 0..ATTEMPTS {
        wait_until("the write-ahead log is emptied", || wal_bytes() == 0);
        let [before, _] = notices();
        disk.fill_at_once();
        // The first writes are accepted because free space has not been checked yet. The write-ahead log would have to
        // grow for them.
        let mut load = Load::begin(server, root, &format!("{name}/{attempt}"));
        load.acknowledged.extend(load.acks.recv_timeout(ACK_TIMEOUT));
        wait_until("the log says that the disk is full", || notices()[0] > before);
        load.acknowledge(0);
        let bytes: usize = load.acknowledged.iter().map(|path| value(path).len()).sum();
        if wal_bytes() < bytes as u64 {
            load.acknowledged.extend(known);
            return load;
        }
        // Free space was checked before the first write, or earlier writes reached the database in between. Retry.
        known.extend(load.end());
        disk.clear(DISK_MIB);
        wait_until("the log says that there is space", || notices()[0] == notices()[1]);
    }
    panic!("{ATTEMPTS} times nothing was acknowledged that the database had no space for");
}

/// Clients that write continuously, each value to its own path.
struct Load {
    stop: Arc<(Mutex<bool>, Condvar)>,
    acks: Receiver<String>,
    writers: Vec<JoinHandle<()>>,
    /// The paths whose writes were acknowledged.
    acknowledged: BTreeSet<String>,
}

impl Load {
    fn begin(server: &Server, root: &str, name: &str) -> Self {
        let stop = Arc::new((Mutex::new(false), Condvar::new()));
        let (sender, acks) = mpsc::channel();
        let writers = (0..WRITERS).map(|writer| {
            let (mut client, sender, stop) = (Client::new(&server.address, root), sender.clone(), Arc::clone(&stop));
            let folder = format!("{name}/{writer}");
            std::thread::spawn(move || keep_writing(&mut client, &folder, &sender, &stop))
        });
        let writers = writers.collect();
        Self { stop, acks, writers, acknowledged: BTreeSet::new() }
    }

    /// Waits for `count` more acknowledged writes.
    fn acknowledge(&mut self, count: usize) {
        // Earlier acknowledgements are recorded but do not count towards `count`.
        self.acknowledged.extend(self.acks.try_iter());
        for _ in 0..count {
            self.acknowledged.insert(self.acks.recv_timeout(WAIT_MAX).expect("a write is acknowledged"));
        }
    }

    /// Stops the writers and returns all acknowledged paths.
    fn end(mut self) -> BTreeSet<String> {
        *self.stop.0.lock().unwrap() = true;
        self.stop.1.notify_all();
        for writer in self.writers.drain(..) {
            writer.join().unwrap();
        }
        self.acknowledged.extend(self.acks.try_iter());
        self.acknowledged
    }
}

/// Runs one writer until it is stopped or the connection fails.
fn keep_writing(client: &mut Client, folder: &str, acknowledged: &Sender<String>, stop: &(Mutex<bool>, Condvar)) {
    for turn in 0_u64.. {
        let path = format!("{folder}/{turn}");
        let Ok(response) = write(client, &path) else { return };
        let pause = match response.status {
            200 => {
                assert_eq!(response.json()["data"]["version"], json!(1), "{path}: written twice");
                acknowledged.send(path).ok();
                Duration::ZERO
            }
            503 => RETRY_DELAY,
            _ => panic!("{path}: {}", response.text()),
        };
        let stopped = stop.1.wait_timeout_while(stop.0.lock().unwrap(), pause, |stopped| !*stopped).unwrap();
        if *stopped.0 {
            return;
        }
    }
}

fn write(client: &mut Client, path: &str) -> io::Result<Response> {
    let token = client.token().to_owned();
    let headers = [("X-Vault-Token", token.as_str()), ("Content-Type", "application/json")];
    let body = json!({"data": {"value": value(path)}}).to_string();
    client.send("PUT", &format!("/v1/secret/data/{path}"), &headers, Some(body.as_bytes()))
}

/// The value that is written to `path`.
fn value(path: &str) -> String {
    format!("{path} ").repeat(64)
}

fn value_of(client: &mut Client, path: &str) -> Value {
    client.get(&format!("secret/data/{path}")).expect(200).json()["data"]["data"]["value"].clone()
}

/// Asserts that every acknowledged write is stored exactly once.
fn assert_present(server: &Server, root: &str, known: &BTreeSet<String>) {
    let mut client = Client::new(&server.address, root);
    for path in known {
        let response = client.get(&format!("secret/data/{path}")).expect(200).json();
        assert_eq!(response["data"]["data"]["value"], json!(value(path)), "{path}");
        assert_eq!(response["data"]["metadata"]["version"], json!(1), "{path}");
    }
}

/// Counts the occurrences of `text` in the server's log.
fn log_matches(server: &Server, text: &str) -> usize {
    server.stderr().matches(text).count()
}

/// Polls until `condition` holds.
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < WAIT_MAX, "{what}: not within {WAIT_MAX:?}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Asserts that the audit hash chain is intact.
fn verify_audit(disk: &Disk) {
    let output =
        Command::new(binary()).args(["audit", "verify"]).arg(disk.outside_path().join("data/audit")).output().unwrap();
    let log_matches = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "keyward audit verify: {log_matches}");
    eprintln!("full disk: keyward audit verify: {log_matches}");
}
