//! TCP proxies that add delay, jitter and spikes. They need no privileges and no kernel support.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::suite::SeededRng;

/// The most by which a delay deviates from its mean, in percent.
const JITTER_PERCENT: u64 = 20;

/// Proxies with a common round trip. They stop listening on drop.
pub struct Proxies {
    shared: Arc<Shared>,
    addresses: Vec<SocketAddr>,
}

struct Shared {
    delay: Mutex<Delay>,
    stopped: AtomicBool,
}

struct Delay {
    round_trip: Duration,
    spike_end: Instant,
    rng: SeededRng,
}

impl Proxies {
    /// Creates an empty set of proxies.
    pub fn new(round_trip: Duration) -> Self {
        let delay = Mutex::new(Delay { round_trip, spike_end: Instant::now(), rng: SeededRng::from_env("proxies") });
        Self { shared: Arc::new(Shared { delay, stopped: AtomicBool::new(false) }), addresses: Vec::new() }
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
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        // A connection wakes each listener.
        self.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
    }
}

impl Shared {
    /// Returns when bytes that are sent now arrive.
    fn arrival(&self) -> Instant {
        let mut delay = self.delay.lock().unwrap();
        let percent = 100 - JITTER_PERCENT + delay.rng.below(2 * JITTER_PERCENT + 1);
        Instant::now().max(delay.spike_end) + delay.round_trip / 2 * percent as u32 / 100
    }

    fn serve(&self, client: &TcpStream, target: SocketAddr) {
        // The round trip of the TCP handshake.
        (0..2).for_each(|_| sleep_until(self.arrival()));
        let Ok(server) = TcpStream::connect(target) else { return };
        thread::scope(|scope| {
            scope.spawn(|| self.carry(client, &server));
            self.carry(&server, client);
        });
    }

    /// Copies one direction in order, until it ends.
    fn carry(&self, mut from: &TcpStream, mut to: &TcpStream) {
        to.set_nodelay(true).ok();
        let (sender, in_transit) = mpsc::channel::<(Instant, Vec<u8>)>();
        thread::scope(|scope| {
            scope.spawn(move || {
                for (arrival, bytes) in in_transit {
                    sleep_until(arrival);
                    if to.write_all(&bytes).is_err() {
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
