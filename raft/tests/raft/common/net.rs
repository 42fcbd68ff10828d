//! An in-process cluster on a simulated network that can be partitioned.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use keyward_model::{Command, ManualClock, Outcome, SeededEntropy, Timestamp};
use keyward_raft::link::DialFuture;
use keyward_raft::{
    Candidacy, Connection, Dialer, InitMode, Leadership, Node, Observer, Options, Role, SubmitError, Timing, log,
};
use keyward_storage::{Position, Store};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, duplex};

use super::disk::Disk;
use super::latency::Latency;
use super::{Leader, rows};

/// The bytes left before a connection breaks, and whether reconnects are then refused.
struct Fuse {
    left: u64,
    refuses: bool,
}

/// The network between nodes.
#[derive(Default)]
pub struct Net {
    nodes: Mutex<BTreeMap<u64, Weak<Node>>>,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// Node pairs whose connections are reset and refused.
    refused: Mutex<BTreeSet<(u64, u64)>>,
    /// Incremented on every cut; connections opened earlier stay dead.
    cuts: Mutex<BTreeMap<(u64, u64), u64>>,
    /// Bytes left in each direction before the connection breaks.
    fuse: Mutex<BTreeMap<(u64, u64), Fuse>>,
    /// The largest write allowed in each direction; larger writes block.
    limit_writes: Mutex<BTreeMap<(u64, u64), usize>>,
    /// Addresses of nodes that moved.
    moved: Mutex<BTreeMap<u64, String>>,
    latency: Option<Arc<Latency>>,
    pub bytes: AtomicU64,
    pub dials: AtomicUsize,
    /// The callers and targets of all connection attempts.
    pub dialled: Mutex<BTreeSet<(u64, u64)>>,
}

impl Net {
    fn is_cut(&self, a: u64, b: u64) -> bool {
        self.cut.lock().unwrap().contains(&(a.min(b), a.max(b)))
    }

    fn cuts(&self, a: u64, b: u64) -> u64 {
        self.cuts.lock().unwrap().get(&(a.min(b), a.max(b))).copied().unwrap_or(0)
    }

    /// Silently drops all traffic between `a` and `b`.
    pub fn cut(&self, a: u64, b: u64) {
        self.cut.lock().unwrap().insert((a.min(b), a.max(b)));
        *self.cuts.lock().unwrap().entry((a.min(b), a.max(b))).or_default() += 1;
    }

    /// New connections between `a` and `b` work again.
    pub fn heal(&self, a: u64, b: u64) {
        self.cut.lock().unwrap().remove(&(a.min(b), a.max(b)));
        self.refused.lock().unwrap().remove(&(a.min(b), a.max(b)));
    }

    /// Resets connections between `a` and `b` and refuses new ones, as if the peer had exited.
    pub fn refuse(&self, a: u64, b: u64) {
        self.refused.lock().unwrap().insert((a.min(b), a.max(b)));
    }

    pub fn refuses(&self, a: u64, b: u64) -> bool {
        self.refused.lock().unwrap().contains(&(a.min(b), a.max(b)))
    }

    /// Returns the address of `node`.
    fn address(&self, node: u64) -> String {
        self.moved.lock().unwrap().get(&node).cloned().unwrap_or_else(|| format!("node-{node}"))
    }

    /// Moves `node` to `address`.
    pub fn rename(&self, node: u64, address: &str) {
        self.moved.lock().unwrap().insert(node, address.to_owned());
    }

    /// Breaks the connection from `from` to `to` after `bytes` more bytes. Reconnecting is allowed.
    pub fn fuse(&self, from: u64, to: u64, bytes: u64) {
        self.fuse.lock().unwrap().insert((from, to), Fuse { left: bytes, refuses: false });
    }

    /// Like [`Net::refuse`], after `bytes` more bytes from `from` to `to`.
    pub fn refuse_after(&self, from: u64, to: u64, bytes: u64) {
        self.fuse.lock().unwrap().insert((from, to), Fuse { left: bytes, refuses: true });
    }

    /// Blocks writes larger than `bytes` from `from` to `to`, so heartbeats pass but catch-up batches do not.
    pub fn limit_writes(&self, from: u64, to: u64, bytes: usize) {
        self.limit_writes.lock().unwrap().insert((from, to), bytes);
    }

    /// Removes the write size limit from `from` to `to`, for new connections.
    pub fn unlimit_writes(&self, from: u64, to: u64) {
        self.limit_writes.lock().unwrap().remove(&(from, to));
    }

    fn holds(&self, from: u64, to: u64, bytes: usize) -> bool {
        self.limit_writes.lock().unwrap().get(&(from, to)).is_some_and(|most| bytes > *most)
    }

    fn spend_fuse(&self, from: u64, to: u64, bytes: usize) -> bool {
        let mut fuse = self.fuse.lock().unwrap();
        let Some(Fuse { left, refuses }) = fuse.get_mut(&(from, to)) else { return false };
        *left = left.saturating_sub(bytes as u64);
        if *left > 0 {
            return false;
        }
        if *refuses {
            self.refuse(from, to);
        }
        fuse.remove(&(from, to));
        true
    }
}

/// The dialer of one node.
struct NodeDialer(u64, Arc<Net>);

impl Dialer for NodeDialer {
    fn dial<'a>(&'a self, node: u64, address: &'a str) -> DialFuture<'a> {
        Box::pin(async move {
            let net = &self.1;
            net.dials.fetch_add(1, Ordering::Relaxed);
            net.dialled.lock().unwrap().insert((self.0, node));
            if net.is_cut(self.0, node) {
                std::future::pending::<()>().await;
            }
            if address != net.address(node) || net.refuses(self.0, node) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (near, far) = match &net.latency {
                Some(latency) => latency.connect(self.0, node).await,
                None => duplex(64 << 10),
            };
            // Locked while the node is used, or it could outlive `kill` and keep its store open.
            let nodes = net.nodes.lock().unwrap();
            let there = nodes.get(&node).and_then(Weak::upgrade);
            let there = there.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            there.accept(self.0, Box::new(SimulatedConnection::new(far, node, self.0, net)));
            let near: Box<dyn Connection> = Box::new(SimulatedConnection::new(near, self.0, node, net));
            Ok(near)
        })
    }
}

/// One end of a connection.
struct SimulatedConnection {
    stream: DuplexStream,
    from: u64,
    to: u64,
    cuts: u64,
    net: Arc<Net>,
}

impl SimulatedConnection {
    fn new(stream: DuplexStream, from: u64, to: u64, net: &Arc<Net>) -> Self {
        Self { stream, from, to, cuts: net.cuts(from, to), net: Arc::clone(net) }
    }

    fn is_dead(&self) -> bool {
        self.cuts != self.net.cuts(self.from, self.to)
    }
}

impl AsyncRead for SimulatedConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_dead() { Poll::Pending } else { Pin::new(&mut self.stream).poll_read(cx, buf) }
    }
}

impl AsyncWrite for SimulatedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_dead() || self.net.holds(self.from, self.to, bytes.len()) {
            return Poll::Pending;
        }
        if self.net.refuses(self.from, self.to) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let written = std::task::ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.net.bytes.fetch_add(written as u64, Ordering::Relaxed);
        if self.net.spend_fuse(self.from, self.to, written) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_dead() { Poll::Pending } else { Pin::new(&mut self.stream).poll_flush(cx) }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// An observer that counts notifications and can inject faults.
#[derive(Default)]
pub struct TestObserver {
    pub replaced: AtomicUsize,
    /// The index of the last applied entry.
    pub applied: AtomicU64,
    /// The delay per applied entry, in milliseconds.
    pub slow_ms: AtomicU64,
    /// Whether to block log purging.
    pub blocks_purge: AtomicBool,
    /// Whether to report no space for more entries.
    pub full: AtomicBool,
    pub failures: Mutex<Vec<String>>,
}

impl Observer for TestObserver {
    #[allow(clippy::disallowed_methods, reason = "simulates a slow observer")]
    fn applied(&self, position: Position, _commands: &[(Command, Outcome)]) {
        std::thread::sleep(Duration::from_millis(self.slow_ms.load(Ordering::SeqCst)));
        self.applied.store(position.index, Ordering::SeqCst);
    }

    fn has_room(&self) -> bool {
        !self.full.load(Ordering::SeqCst)
    }

    fn before_purge(&self) -> io::Result<()> {
        if self.blocks_purge.load(Ordering::SeqCst) { Err(io::Error::other("not yet")) } else { Ok(()) }
    }

    fn replaced(&self, _store: &Store) {
        self.replaced.fetch_add(1, Ordering::SeqCst);
    }

    fn failed(&self, error: &str) {
        self.failures.lock().unwrap().push(error.to_owned());
    }
}

/// A running node.
pub struct Running {
    pub node: Arc<Node>,
    pub store: Store,
    /// The disk that holds the log.
    pub disk: Disk,
    pub observer: Arc<TestObserver>,
}

/// The nodes and their data directories.
pub struct Cluster {
    pub net: Arc<Net>,
    pub running: BTreeMap<u64, Running>,
    folders: BTreeMap<u64, TempDir>,
    pub log_bytes_max: u64,
    timing: Timing,
    /// The shared clock that determines the age of log segments.
    pub clock: Arc<ManualClock>,
    founder: u64,
}

/// The maximum age of a log segment.
pub const AGE_MAX: Duration = Duration::from_millis(2400);

pub const TIMING: Timing =
    Timing { heartbeat_ms: 50, election_min_ms: 300, election_max_ms: 600, leader_timeout_ms: None };

impl Cluster {
    /// A cluster of one.
    pub fn alone(log_bytes_max: u64) -> Self {
        Self::found(Net::default(), TIMING, log_bytes_max)
    }

    fn found(net: Net, timing: Timing, log_bytes_max: u64) -> Self {
        let mut cluster = Self {
            net: Arc::new(net),
            timing,
            running: BTreeMap::new(),
            folders: BTreeMap::new(),
            log_bytes_max,
            clock: Arc::new(ManualClock::new(Timestamp(0))),
            founder: 1,
        };
        cluster.start(1);
        cluster
    }

    /// A cluster of voters `1..=count`.
    pub async fn of(count: u64) -> Self {
        Self::alone(u64::MAX).grow(count).await
    }

    /// A cluster of voters `1..=count` with this timing.
    pub async fn with_timing(count: u64, timing: Timing) -> Self {
        Self::found(Net::default(), timing, u64::MAX).grow(count).await
    }

    /// A cluster of three voters that forms on links with `latency`.
    pub async fn with_latency(latency: &Arc<Latency>, timing: Timing) -> Self {
        Self::found(Net { latency: Some(Arc::clone(latency)), ..Net::default() }, timing, u64::MAX).grow(3).await
    }

    async fn grow(self, count: u64) -> Self {
        let mut cluster = self;
        for id in 2..=count {
            cluster.join(id).await;
            cluster.node(1).promote(id).await.unwrap();
        }
        cluster
    }

    /// Starts `id` and makes it a learner.
    pub async fn join(&mut self, id: u64) {
        self.start(id);
        let leader = self.leader().await;
        self.node(leader).add_learner(id, &format!("node-{id}")).await.unwrap();
    }

    pub fn folder(&mut self, id: u64) -> PathBuf {
        self.folders.entry(id).or_insert_with(|| tempfile::tempdir().unwrap()).path().to_owned()
    }

    pub fn start(&mut self, id: u64) {
        self.start_with_observer(id, TestObserver::default());
    }

    /// Starts `id` with the given observer.
    pub fn start_with_observer(&mut self, id: u64, told: TestObserver) {
        self.start_passive(id, told);
        self.node(id).campaign(Candidacy::Willing);
    }

    /// Starts `id` without allowing it to campaign.
    pub fn start_passive(&mut self, id: u64, told: TestObserver) {
        let (folder, disk) = (self.folder(id), Disk::default());
        let options = Options {
            dir: folder.join("log"),
            node_id: id,
            init_mode: if id == self.founder { InitMode::Bootstrap } else { InitMode::Join },
            fs: Arc::new(disk.clone()),
            entropy: Arc::new(SeededEntropy::new(id)),
            clock: self.clock.clone(),
            log: log::Options {
                segment_bytes: 128 << 10,
                reserve_bytes: 0,
                unapplied_bytes: 64 << 10,
                age_max: AGE_MAX,
                ..log::Options::default()
            },
            log_bytes_max: self.log_bytes_max,
            timing: self.timing,
            dialer: Arc::new(NodeDialer(id, Arc::clone(&self.net))),
            address: self.net.address(id),
        };
        let store = Store::open(&folder.join("state"), &keyward_storage::Options::default()).unwrap();
        let told = Arc::new(told);
        let node = Node::start(options, store.clone(), Arc::clone(&told) as Arc<dyn Observer>).unwrap();
        let node = Arc::new(node);
        self.net.nodes.lock().unwrap().insert(id, Arc::downgrade(&node));
        self.running.insert(id, Running { node, store, disk, observer: told });
    }

    /// Stops `id` as if its process had been killed.
    pub fn kill(&mut self, id: u64) {
        self.net.nodes.lock().unwrap().remove(&id);
        drop(self.running.remove(&id));
    }

    pub fn node(&self, id: u64) -> Arc<Node> {
        Arc::clone(&self.running[&id].node)
    }

    pub fn store(&self, id: u64) -> Store {
        self.running[&id].store.clone()
    }

    /// Cuts `id` off from all others.
    pub fn isolate(&self, id: u64) {
        self.running.keys().filter(|other| **other != id).for_each(|other| self.net.cut(id, *other));
    }

    /// Connects `id` with all others again.
    pub fn rejoin(&self, id: u64) {
        self.running.keys().filter(|other| **other != id).for_each(|other| self.net.heal(id, *other));
    }

    /// Returns the leader that a majority follows, if any.
    pub fn current_leader(&self) -> Option<u64> {
        let views: Vec<Leadership> = self.running.values().map(|running| *running.node.leadership().borrow()).collect();
        let leaders = self.running.iter().filter(|(_, running)| running.node.is_leader());
        let followed =
            |id: u64, term: u64| views.iter().filter(|view| view.leader == Some(id) && view.term == term).count();
        let (id, _) = leaders
            .map(|(id, running)| (*id, followed(*id, running.node.leadership().borrow().term)))
            .max_by_key(|(_, count)| *count)?;
        let voters = self.running[&id].node.members().iter().filter(|member| member.role == Role::Voter).count();
        (followed(id, self.running[&id].node.leadership().borrow().term) > voters / 2).then_some(id)
    }

    pub async fn leader(&self) -> u64 {
        eventually("a leader", || self.current_leader()).await
    }

    /// Writes one row through the current leader and returns its number once acknowledged.
    pub async fn write(&self) -> u64 {
        let until = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < until, "nothing could be written: {}", self.show());
            let leader = self.leader().await;
            let node = self.node(leader);
            if node.read_point().await.is_err() {
                continue;
            }
            let reader = self.store(leader).reader().unwrap();
            let (made, meta) = (reader.count(keyward_model::Table::Secrets).unwrap(), reader.meta().unwrap());
            let mut decider = Leader::default();
            decider.resume(made, meta.sum);
            let outcome = tokio::time::timeout(Duration::from_secs(2), node.submit(decider.add())).await;
            match outcome {
                Ok(Ok(Outcome::Done)) => return made,
                Ok(Ok(Outcome::Stale)) | Err(_) => {}
                Ok(Err(SubmitError::NotLeader { .. } | SubmitError::Unknown)) => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Ok(Err(error)) => panic!("{error}"),
            }
        }
    }

    /// Returns the leader and a generator for the next rows. Leadership must not change meanwhile.
    pub async fn decider(&self) -> (Arc<Node>, Leader) {
        let leader = self.leader().await;
        let reader = self.store(leader).reader().unwrap();
        let mut decider = Leader::default();
        decider.resume(rows(&reader), reader.meta().unwrap().sum);
        (self.node(leader), decider)
    }

    /// Writes `count` rows, waiting for each acknowledgement. Leadership must not change meanwhile.
    pub async fn write_one_by_one(&self, count: usize) {
        let (node, mut decider) = self.decider().await;
        for _ in 0..count {
            assert_eq!(node.submit(decider.add()).await, Ok(Outcome::Done));
        }
    }

    /// Writes `count` rows, pipelined. Leadership must not change meanwhile.
    pub async fn fill(&self, count: usize) {
        let (node, mut decider) = self.decider().await;
        let waiting: Vec<_> = (0..count).map(|_| node.enqueue(decider.add()).unwrap()).collect();
        for submission in waiting {
            assert_eq!(submission.await, Ok(Outcome::Done));
        }
    }

    /// Waits until every running node has all rows up to `last`, and asserts that none has diverged.
    pub async fn assert_converged(&self, last: u64) {
        for (id, running) in &self.running {
            let reader = running.store.reader().unwrap();
            eventually(&format!("node {id} has row {last}: {}", self.show()), || {
                (reader.count(keyward_model::Table::Secrets).unwrap() > last).then_some(())
            })
            .await;
            assert!(rows(&reader) > last);
            assert_eq!(*running.observer.failures.lock().unwrap(), Vec::<String>::new());
        }
    }

    /// Sends a handshake to `node` on a connection from `peer`, and returns the first byte of the response body.
    pub async fn handshake(&self, node: u64, peer: u64, (from, to, since): (u64, u64, u64)) -> Option<u8> {
        let (mut near, far) = duplex(4096);
        self.node(node).accept(peer, Box::new(far));
        let mut body = b"keyward\0".to_vec();
        body.extend([1, 0, 1, 0, 0]); // versions 1 to 1, the lane of the log
        [from, to, since].iter().for_each(|number| body.extend(number.to_le_bytes()));
        near.write_all(&u32::try_from(9 + body.len()).unwrap().to_le_bytes()).await.unwrap();
        near.write_all(&[1, 0, 0, 0, 0, 0, 0, 0, 0]).await.unwrap();
        near.write_all(&body).await.unwrap();
        let mut response = [0; 16];
        near.read_exact(&mut response).await.ok()?;
        assert_eq!(response[4], 0x81, "expected a handshake response");
        Some(response[13])
    }

    pub fn show(&self) -> String {
        self.running.values().map(|running| format!("\n{:?}", running.node.status())).collect()
    }
}

impl Drop for Cluster {
    // A node cannot stop while its disk is blocked, so a failing test would hang.
    fn drop(&mut self) {
        self.running.values().for_each(|running| running.disk.release());
    }
}

const TIMEOUT: Duration = Duration::from_secs(30);

/// Polls until the closure returns `Some`; panics on timeout.
pub async fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < until, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
