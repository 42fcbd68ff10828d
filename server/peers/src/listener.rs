//! The node port: whoever comes is let in to one lane, or closed.
//!
//! It has a thread of its own: neither a load of requests nor strangers at the door can delay a heartbeat. That thread reads
//! as far as the lane. For consensus it makes the handshake, too, and hands whoever is a member to the raft thread;
//! everything else goes on to a worker of the API, where the handshake is made and the rest is read. What is not TLS, wants
//! no lane that there is, or shows no certificate where one is due, is counted and closed. The short exchange of
//! [`discovery`] stays on this thread.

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
use crate::tls::Lane;
use crate::tls::Trust;

/// Time for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted: there is no event for a descriptor that becomes free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Connections at once that have not proven yet who they are; one more, and one of them goes. WHY: members prove it in
/// milliseconds, and must get in through any crowd.
const STRANGERS_MAX: usize = 128;
/// Connections at once that want to join; one more, and one of them goes.
const JOINING_MAX: usize = 8;
/// Connections at once over which members pass requests on: each has one for each of its threads.
const LINKS_MAX: usize = 1024;
/// Connections at once of members that want a new certificate, or to be unsealed.
const RENEWING_MAX: usize = 16;

/// Places of members, which nobody else can take.
#[derive(Debug, Default)]
pub struct Seats {
    links: Arc<AtomicUsize>,
    renewing: Arc<AtomicUsize>,
}

/// One of them. Freed when it is dropped.
#[derive(Debug)]
pub struct Seat(Arc<AtomicUsize>);

/// Whoever is at the door, or wants to join, and has not proven who it is: nobody must keep all others out.
#[derive(Debug, Clone)]
struct Strangers {
    max: usize,
    door: Arc<Mutex<Door>>,
}

#[derive(Debug, Default)]
struct Door {
    /// How many came until now.
    count: u64,
    /// How many are here, with those that were closed and have not gone yet.
    here: usize,
    /// Those who wait, by number: where each comes from, and a handle of its own, since it may be on any thread.
    waiting: BTreeMap<u64, (IpAddr, Socket)>,
}

/// One of them. Dropped when it has proven who it is, or is gone.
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

    /// Lets a connection from `source` wait. If too many do, one is closed that comes from where most come from.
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
            // WHY: it may be closed already.
            drop(one.shutdown(Shutdown::Both));
        }
        drop(door);
        Ok(Stranger { strangers: self.clone(), number })
    }
}

impl Stranger {
    /// It has proven who it is: no crowd takes its place any more.
    pub fn recognise(&self) {
        self.strangers.door().waiting.remove(&self.number);
    }
}

impl Door {
    /// One of those who come from where most come from. Drawn: who tries again gets through, however many come at once.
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

/// What counts as one address: of IPv6 a network of 64 bits, since one machine has all of it.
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
    /// A place for a member that came on `lane`.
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

/// Somebody at the door whose lane is known, on the way to a worker of the API.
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

/// Somebody who was let in by a worker.
#[derive(Debug)]
pub enum Visitor {
    /// A member that forwards requests of its clients.
    Forwarding(MemberConnection),
    /// A node that wants a certificate.
    Joining(JoiningConnection),
    /// A member that wants to be unsealed.
    Sealed(MemberConnection),
}

/// A connection of a member: over which it forwards requests of its clients, in HTTP/2, or asks to be unsealed.
#[derive(Debug)]
pub struct MemberConnection {
    /// The member, as its certificate says. Whether it still is one is to be asked of the state.
    pub peer: u64,
    /// The member's address.
    pub source: IpAddr,
    /// The connection, on the worker's own runtime.
    pub stream: TlsStream<TcpStream>,
    /// Its place.
    pub seat: Seat,
}

/// Who wants a certificate, and its place.
#[derive(Debug)]
pub enum Applicant {
    /// A node that wants to join.
    New(Stranger),
    /// A member that wants a new one.
    Member(u64, Seat),
}

/// A connection of a node that wants a certificate.
#[derive(Debug)]
pub struct JoiningConnection {
    /// Who it is.
    pub applicant: Applicant,
    /// Where it comes from.
    pub source: IpAddr,
    /// The connection.
    pub stream: TlsStream<TcpStream>,
}

impl Knock {
    /// Makes the handshake, on the runtime of the worker that calls. A member takes one of `seats`.
    ///
    /// # Errors
    /// Whoever it is does not speak TLS as we do, or shows no certificate where one is due.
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
    io::Error::new(io::ErrorKind::QuotaExceeded, "too many nodes want something of this one at once")
}

fn stranger() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "no certificate of a member of this cluster was shown")
}

/// The rest of a handshake whose beginning named `lane`, and who the peer is.
async fn shake<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: StartHandshake<S>,
    trust: &Trust,
    lane: Lane,
) -> io::Result<(TlsStream<S>, Option<u64>)> {
    let handshake = handshake.into_stream(Arc::clone(trust.server()));
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| io::ErrorKind::TimedOut)??;
    let connection = stream.get_ref().1;
    if connection.alpn_protocol() != Some(lane.name()) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "no lane was agreed on"));
    }
    let peer = match connection.peer_certificates() {
        None => None,
        shown => Some(trust.peer(shown).ok_or_else(stranger)?),
    };
    Ok((stream, peer))
}

/// Serves the port on a thread of its own, until the other side of `ends` is gone.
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
                // Those that were closed before can go only when it is their turn.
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
    let trust = cluster.trust().ok_or_else(|| io::Error::other("this node is not one of several"))?;
    let wanted = handshake.client_hello().alpn().and_then(|mut names| names.find_map(Lane::of));
    let lane = wanted.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "no lane was asked for"))?;
    if lane == Lane::Raft {
        let (mut stream, peer) = shake(handshake, &trust, lane).await?;
        let peer = peer.ok_or_else(stranger)?;
        drop(unknown);
        cluster.refuse_older(trust.shown(stream.get_ref().1.peer_certificates()))?;
        stream.get_mut().0.leave();
        // Its certificate may outlive its membership by a day. Where that cannot be read it is neither let in nor told
        // that it was removed: that would end it for good.
        let is_gone = store.reader().ok().and_then(|reader| rows::is_gone(&reader, peer).ok());
        let is_gone = is_gone.ok_or_else(|| io::Error::other("the state cannot be read"))?;
        if let Some(barrier) = barrier.upgrade() {
            let (node, stream) = (barrier.node(), Box::new(stream));
            // From here on Raft bounds it.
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

/// Whether this node is of a cluster, and whether that has a leader that can let others in.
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
    fn a_crowd_does_not_keep_others_out() {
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
        assert!(elsewhere.iter().all(waits), "they are not of the crowd");
        assert_eq!(one_machine.iter().filter(|one| waits(one)).count(), STRANGERS_MAX - elsewhere.len());
        for one in &one_machine {
            // What was closed ends; what waits was sent nothing.
            if !waits(one) {
                assert_eq!((&one.0).read(&mut [0]).unwrap(), 0);
            }
        }
        let caller = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
        let full = strangers.admit("192.0.2.2".parse().unwrap(), &caller, &entropy);
        assert!(full.is_err(), "those that were closed have not gone yet");
        let known = one_machine.iter().find(|one| waits(one)).unwrap();
        known.1.recognise();
        assert!(!waits(known));
        drop(one_machine);
        // From as many places as there are seats: there is no crowd, and still nobody is turned away for good.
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
