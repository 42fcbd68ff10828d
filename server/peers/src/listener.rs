//! The node port: routes each inbound connection by its ALPN protocol, or closes it.
//!
//! The listener has its own thread, so that neither API load nor unauthenticated connections delay heartbeats. That
//! thread reads the `ClientHello`. For Raft it also completes the handshake and passes members to the Raft thread, and
//! it serves the short [`discovery`] exchange itself. Other connections go to an API worker for the handshake.
//! Connections that are not TLS, name no known protocol or lack a required certificate are counted and closed.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use keyward_model::Entropy;
use keyward_state::{Barrier, seal};
use keyward_storage::Store;
use rustls::server::{Accepted, Acceptor};
use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::{StartHandshake, TlsStream};

use super::{discovery, rows};
use crate::movable::Movable;
use crate::node::Cluster;
use crate::tls::{Lane, Trust};

/// Time for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept. There is no event for a descriptor becoming free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum unauthenticated connections; beyond it, one is evicted. Members authenticate in milliseconds and must get
/// through a flood.
const STRANGERS_MAX: usize = 128;
/// Maximum concurrent join connections; beyond it, one is evicted.
const JOINING_MAX: usize = 8;
/// Maximum forwarding connections. Each member opens one per thread.
const LINKS_MAX: usize = 1024;
/// Maximum member connections for certificate renewal or unsealing.
const RENEWING_MAX: usize = 16;

/// Connection slots reserved for members.
#[derive(Debug, Default)]
pub struct Seats {
    links: Arc<AtomicUsize>,
    renewing: Arc<AtomicUsize>,
}

/// One member connection slot, released on drop.
#[derive(Debug)]
pub struct Seat(Arc<AtomicUsize>);

/// Bounded set of unauthenticated connections, with eviction so that one source cannot lock out the others.
#[derive(Debug, Clone)]
struct Strangers {
    max: usize,
    door: Arc<Mutex<Door>>,
}

#[derive(Debug, Default)]
struct Door {
    /// Total number of connections admitted.
    count: u64,
    /// Current connections, including evicted ones that are not yet dropped.
    here: usize,
    /// Evictable connections by number: the source, and a duplicate socket handle since the connection may be on any
    /// thread.
    waiting: BTreeMap<u64, (IpAddr, Socket)>,
}

/// An unauthenticated connection. Dropped when it authenticates or closes.
#[derive(Debug)]
pub struct Stranger {
    strangers: Strangers,
    number: u64,
}

impl Strangers {
    fn of(max: usize) -> Self {
        Self { max, door: Arc::default() }
    }

    fn door(&self) -> MutexGuard<'_, Door> {
        self.door.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection from `source`. Over the limit, evicts one from the source with the most connections.
    fn admit(&self, source: IpAddr, stream: &impl AsFd, entropy: &dyn Entropy) -> io::Result<Stranger> {
        let handle = SockRef::from(stream).try_clone()?;
        let mut door = self.door();
        if door.here >= 2 * self.max {
            return Err(full());
        }
        door.here += 1;
        door.count += 1;
        let number = door.count;
        door.waiting.insert(number, (place(source), handle));
        if door.waiting.len() > self.max
            && let Some((_, one)) = door.one_of_the_crowd(entropy).and_then(|number| door.waiting.remove(&number))
        {
            // It may already be closed.
            drop(one.shutdown(Shutdown::Both));
        }
        drop(door);
        Ok(Stranger { strangers: self.clone(), number })
    }
}

impl Stranger {
    /// Marks the connection as authenticated, which exempts it from eviction.
    pub fn recognise(&self) {
        self.strangers.door().waiting.remove(&self.number);
    }
}

impl Door {
    /// Picks a connection from the busiest sources. The choice is random, so a client that retries eventually gets
    /// through any flood.
    fn one_of_the_crowd(&self, entropy: &dyn Entropy) -> Option<u64> {
        let mut from = BTreeMap::<_, Vec<_>>::new();
        for (number, (place, _)) in &self.waiting {
            from.entry(place).or_default().push(*number);
        }
        let most = from.values().map(Vec::len).max()?;
        let crowd: Vec<_> = from.into_values().filter(|numbers| numbers.len() == most).flatten().collect();
        let mut drawn = [0; 8];
        entropy.fill(&mut drawn);
        let drawn = u64::from_le_bytes(drawn) % crowd.len() as u64;
        crowd.get(usize::try_from(drawn).ok()?).copied()
    }
}

/// Groups IPv6 addresses by /64, since one machine can use the whole prefix.
fn place(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V6(address) => IpAddr::from((u128::from(address) >> 64 << 64).to_be_bytes()),
        v4 @ IpAddr::V4(_) => v4,
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let mut door = self.strangers.door();
        door.here -= 1;
        door.waiting.remove(&self.number);
    }
}

impl Seats {
    /// Acquires a slot for a member connection on `lane`.
    fn take(&self, lane: Lane) -> io::Result<Seat> {
        let (seats, max) = if lane == Lane::Api { (&self.links, LINKS_MAX) } else { (&self.renewing, RENEWING_MAX) };
        let taken = seats.fetch_add(1, Ordering::Relaxed);
        let seat = Seat(Arc::clone(seats));
        if taken < max { Ok(seat) } else { Err(full()) }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// An inbound connection of known protocol, to be passed to an API worker.
pub struct Knock {
    lane: Lane,
    accepted: Accepted,
    stream: std::net::TcpStream,
    source: SocketAddr,
    stranger: Stranger,
}

impl std::fmt::Debug for Knock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Knock").field("lane", &self.lane).field("source", &self.source).finish_non_exhaustive()
    }
}

/// A connection whose handshake a worker has completed.
#[derive(Debug)]
pub enum Visitor {
    /// A member that forwards requests of its clients.
    Forwarding(MemberConnection),
    /// A node that wants a certificate.
    Joining(JoiningConnection),
    /// A member requesting to be unsealed.
    Sealed(MemberConnection),
}

/// A member's connection, for forwarding client requests over HTTP/2 or requesting an unseal.
#[derive(Debug)]
pub struct MemberConnection {
    /// Raft ID from the member's certificate. The caller must check in the state that it is still a member.
    pub peer: u64,
    /// The member's address.
    pub source: IpAddr,
    /// The connection, on the worker's own runtime.
    pub stream: TlsStream<TcpStream>,
    /// The connection's slot.
    pub seat: Seat,
}

/// The requester of a certificate, and its connection slot.
#[derive(Debug)]
pub enum Applicant {
    /// A node that wants to join.
    New(Stranger),
    /// A member renewing its certificate.
    Member(u64, Seat),
}

/// A connection of a node that wants a certificate.
#[derive(Debug)]
pub struct JoiningConnection {
    /// The requester.
    pub applicant: Applicant,
    /// The source address.
    pub source: IpAddr,
    /// The connection.
    pub stream: TlsStream<TcpStream>,
}

impl Knock {
    /// Completes the handshake on the calling worker's runtime. A member takes one of `slots`.
    ///
    /// # Errors
    /// The handshake fails, or a required certificate is missing.
    pub async fn admit(self, trust: &Trust, seats: &Seats) -> io::Result<Visitor> {
        let Self { lane, accepted, stream, source, stranger: unknown } = self;
        let handshake = StartHandshake::from_parts(accepted, TcpStream::from_std(stream)?);
        let (stream, peer) = shake(handshake, trust, lane).await?;
        let source = source.ip();
        match (lane, peer) {
            (Lane::Join, _) => {
                Ok(Visitor::Joining(JoiningConnection { applicant: Applicant::New(unknown), source, stream }))
            }
            (Lane::Renew, Some(peer)) => {
                let applicant = Applicant::Member(peer, seats.take(lane)?);
                Ok(Visitor::Joining(JoiningConnection { applicant, source, stream }))
            }
            (Lane::Unseal, Some(peer)) => {
                Ok(Visitor::Sealed(MemberConnection { peer, source, stream, seat: seats.take(lane)? }))
            }
            (Lane::Api, Some(peer)) => {
                Ok(Visitor::Forwarding(MemberConnection { peer, source, stream, seat: seats.take(lane)? }))
            }
            (Lane::Api | Lane::Raft | Lane::Renew | Lane::Unseal, _) => Err(stranger()),
        }
    }
}

fn full() -> io::Error {
    io::Error::new(io::ErrorKind::QuotaExceeded, "too many concurrent connections to the node port")
}

fn stranger() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "no certificate of a member of this cluster was presented")
}

/// Completes a handshake whose `ClientHello` named `lane`. Also returns the peer's Raft ID, if it presented a
/// certificate.
async fn shake<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: StartHandshake<S>,
    trust: &Trust,
    lane: Lane,
) -> io::Result<(TlsStream<S>, Option<u64>)> {
    let handshake = handshake.into_stream(Arc::clone(trust.server()));
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| io::ErrorKind::TimedOut)??;
    let connection = stream.get_ref().1;
    if connection.alpn_protocol() != Some(lane.name()) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "no ALPN protocol was negotiated"));
    }
    let peer = match connection.peer_certificates() {
        None => None,
        shown => Some(trust.peer(shown).ok_or_else(stranger)?),
    };
    Ok((stream, peer))
}

/// Serves the port on a thread of its own, until the sender of `shutdown` is dropped.
///
/// # Errors
/// The thread cannot be started.
pub fn start(
    cluster: Arc<Cluster>,
    barrier: Weak<Barrier>,
    store: Store,
    listener: std::net::TcpListener,
    ends: oneshot::Receiver<()>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let serving = async move {
        tokio::select! {
            served = run(cluster, barrier, store, listener) => {
                drop(served.inspect_err(|error| tracing::error!(error = %error, "the node port cannot be served")));
            }
            _ = ends => {}
        }
    };
    std::thread::Builder::new().name("node-port".to_owned()).spawn(move || runtime.block_on(serving)).map(drop)
}

async fn run(
    cluster: Arc<Cluster>,
    barrier: Weak<Barrier>,
    store: Store,
    listener: std::net::TcpListener,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let (strangers, joining) = (Strangers::of(STRANGERS_MAX), Strangers::of(JOINING_MAX));
    loop {
        let (stream, source) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(error = %error, "a connection to the node port could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(entropy) = barrier.upgrade() else { return Ok(()) };
        let stranger = match strangers.admit(source.ip(), &stream, entropy.entropy()) {
            Ok(stranger) => stranger,
            Err(error) => {
                cluster.note_closed();
                tracing::debug!(error = %error, source = %source, "a connection to the node port was closed");
                // Yield so that the tasks of evicted connections can finish.
                tokio::task::yield_now().await;
                continue;
            }
        };
        let (cluster, joining) = (Arc::clone(&cluster), joining.clone());
        let (barrier, store) = (Weak::clone(&barrier), store.clone());
        drop(tokio::spawn(async move {
            if let Err(error) = lead_in(&cluster, (&barrier, &store), stream, source, stranger, &joining).await {
                cluster.note_closed();
                tracing::debug!(error = %error, source = %source, "a connection to the node port was closed");
            }
        }));
    }
}

async fn lead_in(
    cluster: &Arc<Cluster>,
    (barrier, store): (&Weak<Barrier>, &Store),
    stream: TcpStream,
    source: SocketAddr,
    unknown: Stranger,
    joining: &Strangers,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let hello = LazyConfigAcceptor::new(Acceptor::default(), Movable::new(stream));
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, hello).await.map_err(|_| io::ErrorKind::TimedOut)??;
    let discovers =
        handshake.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == discovery::tls::LANE));
    if let Some(discovery) = cluster.discovery().filter(|_| discovers) {
        return discovery.answer(handshake, cluster.number(), membership(cluster, barrier, store)?).await;
    }
    let trust = cluster.trust().ok_or_else(|| io::Error::other("this node is not a cluster member"))?;
    let wanted = handshake.client_hello().alpn().and_then(|mut names| names.find_map(Lane::of));
    let lane =
        wanted.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "no known ALPN protocol was offered"))?;
    if lane == Lane::Raft {
        let (mut stream, peer) = shake(handshake, &trust, lane).await?;
        let peer = peer.ok_or_else(stranger)?;
        drop(unknown);
        cluster.refuse_older(trust.shown(stream.get_ref().1.peer_certificates()))?;
        stream.get_mut().0.leave();
        // A certificate may outlive the membership by a day. If the state is unreadable, neither accept the peer nor
        // report it as removed, which would stop it permanently.
        let is_gone = store.reader().ok().and_then(|reader| rows::is_gone(&reader, peer).ok());
        let is_gone = is_gone.ok_or_else(|| io::Error::other("the state cannot be read"))?;
        if let Some(barrier) = barrier.upgrade() {
            let (node, stream) = (barrier.node(), Box::new(stream));
            // Raft's own limits apply from here.
            if is_gone { node.turn_away(peer, stream) } else { node.accept(peer, stream) }
        }
        return Ok(());
    }
    let StartHandshake { accepted, io, .. } = handshake;
    let stream = io.into_std()?;
    let unknown = match (lane, barrier.upgrade()) {
        (Lane::Join, Some(barrier)) => joining.admit(source.ip(), &stream, barrier.entropy())?,
        _ => unknown,
    };
    cluster.hand_on(Knock { lane, accepted, stream, source, stranger: unknown })
}

/// Returns whether this node is in a cluster, and whether that cluster has a leader that can admit nodes.
fn membership(cluster: &Cluster, barrier: &Weak<Barrier>, store: &Store) -> io::Result<(bool, bool)> {
    let barrier = barrier.upgrade().ok_or(io::ErrorKind::NotConnected)?;
    let installation = seal::installation(&store.reader().map_err(io::Error::other)?).map_err(io::Error::other)?;
    let leadership = *barrier.node().leadership().borrow();
    let is_led = leadership.leader.is_some() && !(leadership.leads && barrier.is_sealed());
    Ok((installation.is_some() || cluster.trust().is_some(), is_led))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use keyward_model::SeededEntropy;

    use super::*;

    #[test]
    fn flood_does_not_lock_out_other_sources() {
        let (strangers, entropy) = (Strangers::of(STRANGERS_MAX), SeededEntropy::new(1));
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let come = |source: &str| {
            let caller = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
            let stream = port.accept().unwrap().0;
            (caller, strangers.admit(source.parse().unwrap(), &stream, &entropy).unwrap(), stream)
        };
        let waits = |(_, stranger, _): &(_, Stranger, _)| strangers.door().waiting.contains_key(&stranger.number);
        let elsewhere = [come("2001:db8:0:1::1"), come("192.0.2.1")];
        let one_machine: Vec<_> = (2..2 * STRANGERS_MAX).map(|last| come(&format!("2001:db8::{last:x}"))).collect();
        assert!(elsewhere.iter().all(waits), "other sources are not evicted");
        assert_eq!(one_machine.iter().filter(|one| waits(one)).count(), STRANGERS_MAX - elsewhere.len());
        for one in &one_machine {
            // Evicted connections are closed; the others have received nothing.
            if !waits(one) {
                assert_eq!((&one.0).read(&mut [0]).unwrap(), 0);
            }
        }
        let caller = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
        let full = strangers.admit("192.0.2.2".parse().unwrap(), &caller, &entropy);
        assert!(full.is_err(), "evicted connections are not dropped yet");
        let known = one_machine.iter().find(|one| waits(one)).unwrap();
        known.1.recognise();
        assert!(!waits(known));
        drop(one_machine);
        // With as many sources as slots, no source is the busiest, and a retrying client still gets through.
        let mut everywhere: Vec<_> =
            (0..STRANGERS_MAX).map(|place| come(&format!("2001:db8:1:{place:x}::1"))).collect();
        let got_in = (0..20).filter(|_| {
            let member = come("192.0.2.2");
            everywhere.retain(waits);
            everywhere.extend((0..10).map(|place| come(&format!("2001:db8:2:{place:x}::1"))));
            waits(&member)
        });
        assert!(got_in.count() > 10);
        drop((everywhere, elsewhere));
        assert!(strangers.door().waiting.is_empty());
    }
}
