//! A disk that runs full under load stops nobody: writes are refused with what to do, reads go on, and when there is space
//! again writes go on by themselves. What was acknowledged is there, whatever ends the process meanwhile.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::process::Command;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use keyward_tests::client::{Client, Response};
use keyward_tests::disk::Disk;
use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};

/// Above the reserve of 192 MiB and what the server takes at first, with room for a load.
const DISK_MIB: u64 = 440;
/// Clients that write at the same time.
const WRITERS: usize = 8;
/// Acknowledged writes that make a load.
const SOME: usize = 200;
/// How often the disk is filled until that comes between a write and the database.
const ATTEMPTS: usize = 20;
/// How long anything may take before the test gives up.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Within this a write is acknowledged that is not refused.
const SOON: Duration = Duration::from_secs(1);
/// How long a client that was refused waits before it asks again.
const PATIENCE: Duration = Duration::from_millis(50);

#[test]
fn a_full_disk_stops_nobody() {
    let Some(disk) = Disk::of_mib(DISK_MIB) else { return };
    let mut server = Server::on_disk(&disk);
    let root = server.initialise();
    let mut client = Client::new(&server.address, &root);
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);
    let mut known = BTreeSet::new();

    // One big file, as logs or a backup would do it.
    let mut load = Load::begin(&server, &root, "file");
    load.acknowledge(SOME);
    disk.fill();
    refuses(&mut server, &root, &load.acknowledged, 1);
    heals(&server, &disk, &mut load, 1);
    known.extend(load.end());

    // From one moment to the next: what is acknowledged then is in the log, and has no space in the database.
    let mut load = homeless_load(&server, &disk, &root, "once");
    refuses(&mut server, &root, &known, 2);
    present(&server, &root, &load.acknowledged);
    heals(&server, &disk, &mut load, 2);
    known.extend(load.end());
    present(&server, &root, &known);

    // While the database lacks some of them: a kill, then a stop.
    for (name, kill) in [("kill", true), ("stop", false)] {
        let load = homeless_load(&server, &disk, &root, name);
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
        present(&server, &root, &known);
        write(&mut Client::new(&server.address, &root), &format!("{name}/after")).unwrap().expect(200);
    }
    eprintln!("full disk: {} acknowledged writes found", known.len());
    assert!(server.stop().success(), "{}", server.stderr());
    verify_audit(&disk);
}

/// The disk is full for the `time`th time: writes are refused and say what to do, reads are answered, the process lives.
fn refuses(server: &mut Server, root: &str, known: &BTreeSet<String>, time: usize) {
    await_that("the log says that the disk is full", || said(server, "the disk is full: ") >= time);
    let mut client = Client::new(&server.address, root);
    let refused = write(&mut client, &format!("refused/{time}")).unwrap().expect(503).text();
    assert!(refused.contains("the disk is full: nothing was written"), "{refused}");
    assert!(refused.contains("writes resume when ") && refused.contains(" MiB are free"), "{refused}");
    assert!(known.len() >= SOME);
    for path in known.iter().take(20) {
        assert_eq!(value_of(&mut client, path), json!(value(path)), "{path}");
    }
    assert_eq!(client.get(&format!("secret/data/refused/{time}")).status, 404, "what was refused is there");
    assert!(server.is_alive());
}

/// There is space: writes go on, and nothing was to be started anew.
fn heals(server: &Server, disk: &Disk, load: &mut Load, time: usize) {
    disk.clear(DISK_MIB);
    await_that("the log says that there is space", || said(server, "the disk has space again") >= time);
    load.acknowledge(SOME);
}

/// A load on a disk that is full, some of it acknowledged that the database has no space for.
fn homeless_load(server: &Server, disk: &Disk, root: &str, name: &str) -> Load {
    let wal = disk.seen().join("data/state/state.db-wal");
    let wal_bytes = || fs::metadata(&wal).unwrap().len();
    let notices = || [said(server, "the disk is full: "), said(server, "the disk has space again")];
    let mut known = BTreeSet::new();
    for attempt in 0..ATTEMPTS {
        await_that("the write-ahead log is emptied", || wal_bytes() == 0);
        let [before, _] = notices();
        disk.fill_at_once();
        // The first writes are taken, since nobody has looked yet; and the write-ahead log would have to grow for them.
        let mut load = Load::begin(server, root, &format!("{name}/{attempt}"));
        load.acknowledged.extend(load.answers.recv_timeout(SOON));
        await_that("the log says that the disk is full", || notices()[0] > before);
        load.acknowledge(0);
        let bytes: usize = load.acknowledged.iter().map(|path| value(path).len()).sum();
        if wal_bytes() < bytes as u64 {
            load.acknowledged.extend(known);
            return load;
        }
        // Somebody looked before the first write, or what was written earlier reached the database in between.
        known.extend(load.end());
        disk.clear(DISK_MIB);
        await_that("the log says that there is space", || notices()[0] == notices()[1]);
    }
    panic!("{ATTEMPTS} times nothing was acknowledged that the database had no space for");
}

/// Clients that write without a pause, each value under a path of its own.
struct Load {
    stop: Arc<(Mutex<bool>, Condvar)>,
    answers: Receiver<String>,
    writers: Vec<JoinHandle<()>>,
    /// The paths whose writes were acknowledged.
    acknowledged: BTreeSet<String>,
}

impl Load {
    fn begin(server: &Server, root: &str, name: &str) -> Self {
        let stop = Arc::new((Mutex::new(false), Condvar::new()));
        let (sender, answers) = mpsc::channel();
        let writers = (0..WRITERS).map(|writer| {
            let (mut client, sender, stop) = (Client::new(&server.address, root), sender.clone(), Arc::clone(&stop));
            let folder = format!("{name}/{writer}");
            std::thread::spawn(move || keep_writing(&mut client, &folder, &sender, &stop))
        });
        let writers = writers.collect();
        Self { stop, answers, writers, acknowledged: BTreeSet::new() }
    }

    /// Waits for `count` more acknowledged writes.
    fn acknowledge(&mut self, count: usize) {
        // What was answered before counts as known, not as more.
        self.acknowledged.extend(self.answers.try_iter());
        for _ in 0..count {
            self.acknowledged.insert(self.answers.recv_timeout(WAIT_MAX).expect("a write is acknowledged"));
        }
    }

    /// Ends it; comes back with everything that was acknowledged.
    fn end(mut self) -> BTreeSet<String> {
        *self.stop.0.lock().unwrap() = true;
        self.stop.1.notify_all();
        for writer in self.writers.drain(..) {
            writer.join().unwrap();
        }
        self.acknowledged.extend(self.answers.try_iter());
        self.acknowledged
    }
}

/// One client of a load: until it is told to stop, or the server is gone.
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
            503 => PATIENCE,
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

/// Everything that was acknowledged is there, once.
fn present(server: &Server, root: &str, known: &BTreeSet<String>) {
    let mut client = Client::new(&server.address, root);
    for path in known {
        let answer = client.get(&format!("secret/data/{path}")).expect(200).json();
        assert_eq!(answer["data"]["data"]["value"], json!(value(path)), "{path}");
        assert_eq!(answer["data"]["metadata"]["version"], json!(1), "{path}");
    }
}

/// How often the server's log says `text`.
fn said(server: &Server, text: &str) -> usize {
    server.stderr().matches(text).count()
}

/// Asks again and again until `condition` holds.
fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < WAIT_MAX, "{what}: not within {WAIT_MAX:?}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// The audit chain is whole, through all of it.
fn verify_audit(disk: &Disk) {
    let output = Command::new(binary()).args(["audit", "verify"]).arg(disk.seen().join("data/audit")).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "keyward audit verify: {said}");
    eprintln!("full disk: keyward audit verify: {said}");
}
