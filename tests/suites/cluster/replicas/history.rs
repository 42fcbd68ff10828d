//! Three voters and a replica under load, while the link is cut and restored and the leader is killed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::staleness::{History, Read, Write};
use keyward_tests::suite;
use serde_json::json;

use super::{age, speed, with_replica};

const VOTERS: [usize; 3] = [0, 1, 2];
const STALE_MAX: Duration = Duration::from_secs(5);
const KEYS: u64 = 3;
/// The pause between a client's requests.
const PACE: Duration = Duration::from_millis(20);

#[test]
fn history_keeps_its_guarantees_while_the_link_is_cut_and_restored() {
    let (mut cluster, replica) = with_replica(VOTERS.len(), STALE_MAX);
    let clients = Clients::new();
    std::thread::scope(|scope| {
        let (clients, _stop) = (&clients, Stop(&clients.stop));
        for node in [0, 1, 2, replica, replica] {
            let client = cluster.client(node);
            scope.spawn(move || clients.write_repeatedly(client, node == replica));
        }
        for strong_each in [u64::MAX, u64::MAX, 10] {
            let client = cluster.client(replica);
            scope.spawn(move || clients.read_repeatedly(client, strong_each));
        }
        for _ in 0..if suite::long() { 5 } else { 1 } {
            inject_faults(&mut cluster, replica, clients);
        }
    });
    let (refused, history) = (clients.refused.into_inner(), clients.history.into_inner().unwrap());
    let acknowledged = history.writes.iter().filter(|write| write.acknowledged.is_some());
    eprintln!(
        "replica: {} writes acknowledged, {} of them through the replica; {} reads there, {} of them stale, the oldest \
         {:.2?}; {refused} reads refused",
        acknowledged.clone().count(),
        acknowledged.filter(|write| write.through_replica).count(),
        history.reads.len(),
        history.stale_reads(),
        history.reads.iter().map(|read| read.age).max().unwrap(),
    );
    if let Err((guarantee, read)) = history.check(STALE_MAX) {
        let file = suite::scratch_dir("histories").join("replica.txt");
        std::fs::write(&file, format!("{history:#?}")).unwrap();
        panic!("{read:?} breaks {guarantee:?}; the history is in {}", file.display());
    }
    assert!(history.stale_reads() > 0, "the cut had no effect");
    drop(cluster);
    if suite::long() {
        speed::measure();
    }
}

fn inject_faults(cluster: &mut Cluster, replica: usize, clients: &Clients) {
    clients.await_service(cluster, "connected");

    cluster.link(replica).cut();
    let cut = clients.began.elapsed();
    clients.await_read(cluster, |read| read.called > cut + STALE_MAX / 4);
    cluster.link(replica).restore();
    clients.await_service(cluster, "after a short cut");

    cluster.link(replica).cut();
    let (cut, writes) = (Instant::now(), clients.written_at_voters.load(SeqCst));
    cluster.wait("the replica fails closed", || {
        suite::rest(PACE);
        (cluster.client(replica).get("secret/data/key0").status == 503).then_some(())
    });
    let writes = clients.written_at_voters.load(SeqCst) - writes;
    eprintln!("replica: refuses reads in a cut of {:.1?}, in which the voters took {writes} writes", cut.elapsed());
    assert!(writes > 0);
    cluster.link(replica).restore();
    clients.await_service(cluster, "after a long cut");

    let (leader, _) = cluster.await_leader(&VOTERS);
    cluster.kill(leader);
    clients.await_service(cluster, "with a new leader");
    cluster.restart(leader);
}

/// The clients' shared record.
struct Clients {
    began: Instant,
    history: Mutex<History>,
    next_value: AtomicU64,
    written_at_voters: AtomicU64,
    written_at_replica: AtomicU64,
    refused: AtomicU64,
    stop: AtomicBool,
}

/// Stops the clients, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

impl Clients {
    fn new() -> Self {
        let [next_value, written_at_voters, written_at_replica, refused] = [0; 4].map(AtomicU64::new);
        let (began, history, stop) = (Instant::now(), Mutex::default(), AtomicBool::new(false));
        Self { began, history, next_value, written_at_voters, written_at_replica, refused, stop }
    }

    fn turns(&self) -> impl Iterator<Item = u64> {
        (1..).inspect(|_| suite::rest(PACE)).take_while(|_| !self.stop.load(SeqCst))
    }

    fn write_repeatedly(&self, mut client: Client, through_replica: bool) {
        for turn in self.turns() {
            if client.connect().is_err() {
                continue;
            }
            let (key, value, called) = (turn % KEYS, self.next_value.fetch_add(1, SeqCst), self.began.elapsed());
            let body = json!({"data": {"value": value}});
            let acknowledged = match client.try_call("POST", &format!("secret/data/key{key}"), &[], Some(&body)) {
                Ok(response) if response.status == 503 && !response.text().contains("not known whether") => continue,
                Ok(response) if response.status != 503 => {
                    Some((self.began.elapsed(), response.expect(200).json()["data"]["version"].as_u64().unwrap()))
                }
                _ => None,
            };
            self.history.lock().unwrap().writes.push(Write { key, value, called, acknowledged, through_replica });
            let count = if through_replica { &self.written_at_replica } else { &self.written_at_voters };
            count.fetch_add(acknowledged.is_some().into(), SeqCst);
            if through_replica {
                self.read(&mut client, key, &[]);
            }
        }
    }

    fn read_repeatedly(&self, mut client: Client, strong_each: u64) {
        for turn in self.turns() {
            let strong = turn.is_multiple_of(strong_each).then_some(("X-Keyward-Consistency", "strong"));
            self.read(&mut client, turn % KEYS, strong.as_slice());
        }
    }

    fn read(&self, client: &mut Client, key: u64, headers: &[(&str, &str)]) {
        let called = self.began.elapsed();
        let response = client.call_with("GET", &format!("secret/data/key{key}"), headers, None);
        // A strong read must be current, whatever age it states.
        let age = age(&response).filter(|_| headers.is_empty()).unwrap_or_default();
        let returned = self.began.elapsed();
        let found = match response.status {
            503 => {
                self.refused.fetch_add(1, SeqCst);
                return;
            }
            404 => None,
            _ => {
                let data = response.expect(200).json()["data"].take();
                Some((data["metadata"]["version"].as_u64().unwrap(), data["data"]["value"].as_u64().unwrap()))
            }
        };
        self.history.lock().unwrap().reads.push(Read { key, called, returned, found, age });
    }

    fn await_read(&self, cluster: &Cluster, is_wanted: impl Fn(&Read) -> bool) {
        cluster.wait("a read at the replica", || self.history.lock().unwrap().reads.last().copied().filter(&is_wanted));
    }

    /// Waits until the replica takes writes, and responds from a state that it confirmed after this call.
    fn await_service(&self, cluster: &Cluster, phase: &str) {
        let (since, goal) = (self.began.elapsed(), self.written_at_replica.load(SeqCst) + 20);
        self.await_read(cluster, |read| !read.age.is_zero() && read.called > since + read.age);
        eprintln!("replica: {phase}, it is current after {:.2?}", self.began.elapsed().saturating_sub(since));
        cluster.wait("writes through the replica", || (self.written_at_replica.load(SeqCst) >= goal).then_some(()));
    }
}
