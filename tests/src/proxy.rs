//! TCP proxies that add delay, jitter, spikes and loss, limit the rate, and cut links. They need no privileges and no kernel support.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::suite::SeededRng;

/// The most by which a delay deviates from its mean, in percent.
const JITTER_PERCENT: u64 = 20;
/// Connections share a limited rate in pieces of this size.
const PIECE_BYTES: usize = 8 << 10;
/// The time after which TCP sends a lost packet again. It doubles with each further loss.
const RETRANSMISSION: Duration = Duration::from_millis(200);
const RETRANSMISSIONS_MAX: u32 = 4;

/// One direction of all connections.
#[derive(Clone, Copy)]
pub enum Direction {
    /// From the side that connected.
    Requests,
    /// To the side that connected.
    Responses,
}

/// Proxies with a common round trip. They stop listening on drop.
pub struct Proxies {
    shared: Arc<Shared>,
    addresses: Vec<SocketAddr>,
}

struct Shared {
    delay: Mutex<Delay>,
    stopped: AtomicBool,
    flow: Mutex<Flow>,
    restored: Condvar,
}

/// The traffic of all connections, in both directions.
#[derive(Default)]
struct Flow {
    carried: u64,
    /// The link is cut while `carried` is at least this.
    cut_at: Option<u64>,
    /// Bytes per second, and the time until which the link is busy.
    rate: Option<(u64, Instant)>,
    /// By [`Direction`], whether nothing is delivered.
    held: [bool; 2],
}

impl Flow {
    fn is_cut(&self) -> bool {
        self.cut_at.is_some_and(|at| self.carried >= at)
    }
}

struct Delay {
    round_trip: Duration,
    spike_end: Instant,
    rng: SeededRng,
    jitter: Duration,
    loss_percent: u64,
    /// The connections and pieces of data that came in, and the losses among them.
    offered: u64,
    lost: u64,
}

impl Proxies {
    /// Creates an empty set of proxies.
    pub fn new(round_trip: Duration) -> Self {
        Self::seeded(round_trip, SeededRng::from_env("proxies").next_u64())
    }

    /// Like [`Proxies::new`], with a given seed.
    pub fn seeded(round_trip: Duration, seed: u64) -> Self {
        let (spike_end, rng, jitter) = (Instant::now(), SeededRng::seeded(seed), Duration::ZERO);
        let delay = Mutex::new(Delay { round_trip, spike_end, rng, jitter, loss_percent: 0, offered: 0, lost: 0 });
        let shared =
            Shared { delay, stopped: AtomicBool::new(false), flow: Mutex::default(), restored: Condvar::new() };
        Self { shared: Arc::new(shared), addresses: Vec::new() }
    }

    /// Passes the connections to `address` on to `target`.
    pub fn add(&mut self, address: SocketAddr, target: SocketAddr) {
        let (listener, shared) = (TcpListener::bind(address).unwrap(), Arc::clone(&self.shared));
        self.addresses.push(address);
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !shared.stopped.load(Ordering::SeqCst)).flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.serve(&client, target));
            }
        });
    }

    /// Changes the round trip, also of open connections.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.shared.delay.lock().unwrap().round_trip = round_trip;
    }

    /// Holds back for `length` all that is sent from now on.
    pub fn spike(&self, length: Duration) {
        self.shared.delay.lock().unwrap().spike_end = Instant::now() + length;
    }

    /// Delays each piece of data by a further random time up to `jitter`. The order is kept.
    pub fn set_jitter(&self, jitter: Duration) {
        self.shared.delay.lock().unwrap().jitter = jitter;
    }

    /// Treats this share of the pieces of data as lost: they and all behind them wait for a retransmission.
    pub fn set_loss(&self, percent: u64) {
        self.shared.delay.lock().unwrap().loss_percent = percent;
    }

    /// Begins or ends a cut of one direction. Its bytes arrive afterwards.
    pub fn hold(&self, direction: Direction, is_held: bool) {
        self.shared.flow.lock().unwrap().held[direction as usize] = is_held;
        self.shared.restored.notify_all();
    }

    /// Returns the number of connections and pieces of data that came in, delivered or not.
    pub fn offered(&self) -> u64 {
        self.shared.delay.lock().unwrap().offered
    }

    /// Returns the number of losses.
    pub fn lost(&self) -> u64 {
        self.shared.delay.lock().unwrap().lost
    }

    /// Limits all connections together to `bytes_per_second`, or lifts the limit.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        self.shared.flow.lock().unwrap().rate = bytes_per_second.map(|rate| (rate, Instant::now()));
    }

    /// Delivers nothing until [`Proxies::restore`], as if all packets were dropped. New connections get no response.
    pub fn cut(&self) {
        self.cut_after(0);
    }

    /// Like [`Proxies::cut`], after `bytes` more bytes.
    pub fn cut_after(&self, bytes: u64) {
        let mut flow = self.shared.flow.lock().unwrap();
        flow.cut_at = Some(flow.carried + bytes);
    }

    /// Whether the link is cut.
    pub fn is_cut(&self) -> bool {
        self.shared.flow.lock().unwrap().is_cut()
    }

    /// Ends a cut. Bytes that were sent meanwhile arrive late, as TCP would retransmit them.
    pub fn restore(&self) {
        self.shared.flow.lock().unwrap().cut_at = None;
        self.shared.restored.notify_all();
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        self.shared.flow.lock().unwrap().held = [false; 2];
        self.restore();
        // A connection wakes each listener.
        self.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
    }
}

impl Shared {
    /// Returns when bytes that are sent now arrive.
    fn arrival(&self) -> Instant {
        let mut delay = self.delay.lock().unwrap();
        let percent = 100 - JITTER_PERCENT + delay.rng.below(2 * JITTER_PERCENT + 1);
        let mut more = delay.jitter * delay.rng.below(100) as u32 / 100;
        delay.offered += 1;
        for attempt in 0..RETRANSMISSIONS_MAX {
            if delay.rng.below(100) >= delay.loss_percent {
                break;
            }
            delay.lost += 1;
            more += RETRANSMISSION * (1 << attempt);
        }
        Instant::now().max(delay.spike_end) + delay.round_trip / 2 * percent as u32 / 100 + more
    }

    /// Waits until the link has carried `bytes`.
    fn pass(&self, direction: Direction, bytes: usize) {
        let waits = |flow: &mut Flow| flow.is_cut() || flow.held[direction as usize];
        let mut flow = self.restored.wait_while(self.flow.lock().unwrap(), waits).unwrap();
        flow.carried += bytes as u64;
        let Some((rate, busy_until)) = &mut flow.rate else { return };
        *busy_until = Instant::now().max(*busy_until) + Duration::from_secs_f64(bytes as f64 / *rate as f64);
        let passed = *busy_until;
        drop(flow);
        sleep_until(passed);
    }

    fn serve(&self, client: &TcpStream, target: SocketAddr) {
        if self.flow.lock().unwrap().is_cut() {
            self.delay.lock().unwrap().offered += 1;
            return self.pass(Direction::Requests, 0);
        }
        // The round trip of the TCP handshake.
        (0..2).for_each(|_| sleep_until(self.arrival()));
        let Ok(server) = TcpStream::connect(target) else { return };
        thread::scope(|scope| {
            scope.spawn(|| self.carry(Direction::Requests, client, &server));
            self.carry(Direction::Responses, &server, client);
        });
    }

    /// Copies one direction in order, until it ends.
    fn carry(&self, direction: Direction, mut from: &TcpStream, mut to: &TcpStream) {
        to.set_nodelay(true).ok();
        let (sender, in_transit) = mpsc::channel::<(Instant, Vec<u8>)>();
        thread::scope(|scope| {
            scope.spawn(move || {
                for (arrival, bytes) in in_transit {
                    sleep_until(arrival);
                    let mut deliver = |piece: &[u8]| {
                        self.pass(direction, piece.len());
                        to.write_all(piece)
                    };
                    if bytes.chunks(PIECE_BYTES).try_for_each(&mut deliver).is_err() {
                        break;
                    }
                }
                to.shutdown(Shutdown::Write).ok();
            });
            let mut buffer = vec![0; 64 << 10];
            while let Ok(read @ 1..) = from.read(&mut buffer) {
                if sender.send((self.arrival(), buffer[..read].to_vec())).is_err() {
                    break;
                }
            }
            drop(sender);
        });
    }
}

#[expect(clippy::disallowed_methods, reason = "the delay is the fault")]
fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
