//! Delay, jitter and spikes on the simulated network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyward_model::{Entropy, SeededEntropy};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// The round trips between nodes. Each varies by up to 20 %.
pub struct Latency {
    /// A link has the longer of its two nodes' round trips.
    round_trips: Mutex<BTreeMap<u64, Duration>>,
    spike_end: Mutex<Instant>,
    entropy: SeededEntropy,
}

impl Latency {
    /// A network on which the links of `nodes` have this round trip.
    pub fn new(nodes: &[u64], round_trip_ms: u64) -> Arc<Self> {
        let spike_end = Mutex::new(Instant::now());
        let latency = Self { round_trips: Mutex::default(), spike_end, entropy: SeededEntropy::new(1) };
        latency.set(nodes, round_trip_ms);
        Arc::new(latency)
    }

    /// Changes the round trip of the links of `nodes`, also of open ones.
    pub fn set(&self, nodes: &[u64], round_trip_ms: u64) {
        self.round_trips.lock().unwrap().extend(nodes.iter().map(|node| (*node, Duration::from_millis(round_trip_ms))));
    }

    /// Holds back for `length` all that is sent from now on.
    pub fn spike(&self, length: Duration) {
        *self.spike_end.lock().unwrap() = Instant::now() + length;
    }

    fn one_way(&self, a: u64, b: u64) -> Duration {
        let round_trips = self.round_trips.lock().unwrap();
        let round_trip = round_trips.get(&a).max(round_trips.get(&b)).copied().unwrap_or_default();
        let mut random = [0];
        self.entropy.fill(&mut random);
        round_trip.mul_f64(0.4 + 0.2 * f64::from(random[0]) / 255.0)
    }

    /// Returns the ends of a connection, after the two round trips of TCP and TLS.
    pub async fn connect(self: &Arc<Self>, a: u64, b: u64) -> (DuplexStream, DuplexStream) {
        sleep(4 * self.one_way(a, b)).await;
        let ((near, near_inner), (far, far_inner)) = (duplex(64 << 10), duplex(64 << 10));
        let ((from_near, to_near), (from_far, to_far)) = (split(near_inner), split(far_inner));
        tokio::spawn(Arc::clone(self).carry((a, b), from_near, to_far));
        tokio::spawn(Arc::clone(self).carry((a, b), from_far, to_near));
        (near, far)
    }

    async fn carry(
        self: Arc<Self>,
        (a, b): (u64, u64),
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let (sender, mut in_transit) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
        tokio::spawn(async move {
            while let Some((due, bytes)) = in_transit.recv().await {
                sleep_until(due).await;
                if to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
            drop(to.shutdown().await);
        });
        let mut buffer = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let due = Instant::now().max(*self.spike_end.lock().unwrap()) + self.one_way(a, b);
            if sender.send((due, buffer[..read].to_vec())).is_err() {
                return;
            }
        }
    }
}
