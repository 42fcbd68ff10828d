//! The limits on concurrent calls, and the rates of rules. Each node counts its own calls.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::matched::Matched;

/// The most concurrent buffered calls.
const CALLS_MAX: usize = 64;
/// The most of them with one secret to one destination.
const SAME_CALLS_MAX: usize = 8;
/// The most concurrent streams. They last longer and hold less memory.
const STREAMS_MAX: usize = 1024;
/// The most of them with one secret to one destination.
const SAME_STREAMS_MAX: usize = 128;
/// The longest wait for another call to end.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The period of a rule's rate, in seconds.
const PERIOD_S: u64 = 60;

const BUSY: &str = "too many calls are under way, in all or with this secret to this destination: nothing was sent";

/// Calls of different kinds do not count against each other.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Kind {
    Buffered,
    Stream,
}

/// A secret, by mount and path, with a destination or the id of a rule.
type Key = ((Id, String), String);

/// The limits of one tenant on this node.
pub(super) struct Limits(Arc<Shared>);

struct Shared {
    began: Instant,
    counts: Mutex<Counts>,
    released: Notify,
}

struct Counts {
    /// By [`Kind`].
    shares: [Share; 2],
    all: HashMap<Kind, usize>,
    by_destination: HashMap<(Kind, Key), usize>,
    /// The calls under a rule in each of the last seconds.
    recent: HashMap<Key, VecDeque<(u64, u32)>>,
    /// The second in which `recent` was last cleaned.
    cleaned: u64,
}

/// A call that counts against the limits until this is dropped.
pub(super) struct CallPermit {
    shared: Arc<Shared>,
    kind: Kind,
    keys: Vec<Key>,
}

impl FromApp for Limits {
    fn from_app(app: &App) -> Self {
        let counts = Counts::new([Share::new(app, "calls", CALLS_MAX), Share::new(app, "relayed calls", STREAMS_MAX)]);
        Self(Arc::new(Shared { began: Instant::now(), counts: Mutex::new(counts), released: Notify::new() }))
    }
}

impl NodeState for Limits {}

impl Limits {
    pub(super) fn of(worker: &Worker) -> &Self {
        worker.app.state()
    }

    /// Takes a place for a call. If there is none, it waits briefly.
    pub(super) async fn admit(
        &self,
        kind: Kind,
        call: &Matched,
        deadline: Option<Instant>,
    ) -> Result<CallPermit, Refusal> {
        let mut keys = Vec::new();
        let mut rates = Vec::new();
        for slot in call.slots() {
            let key = (slot.secret.clone(), call.destination.to_string());
            if !keys.contains(&key) {
                keys.push(key);
            }
            let rate = slot.rule.rate_per_minute.map(|rate| ((slot.secret.clone(), slot.rule.id.clone()), rate));
            if let Some(rate) = rate.filter(|rate| !rates.contains(rate)) {
                rates.push(rate);
            }
        }

        let shared = &self.0;
        let until = Instant::now() + WAIT_MAX;
        loop {
            // Created first, so that no release is missed.
            let released = shared.released.notified();
            if shared
                .counts
                .lock()
                .enter(kind, &keys, &rates, shared.began.elapsed().as_secs())
                .map_err(Refusal::TooMany)?
            {
                return Ok(CallPermit { shared: Arc::clone(shared), kind, keys });
            }
            let until = deadline.map_or(until, |deadline| deadline.min(until));
            if Instant::now() >= until || timeout_at(until, released).await.is_err() {
                return Err(Refusal::explained(Problem::RATE_LIMITED, BUSY));
            }
        }
    }
}

impl Counts {
    fn new(shares: [Share; 2]) -> Self {
        Self { shares, all: HashMap::new(), by_destination: HashMap::new(), recent: HashMap::new(), cleaned: 0 }
    }

    /// Tells the other tenants the number of calls, and returns whether it is at the limit.
    fn publish(&self, kind: Kind) -> bool {
        self.shares[kind as usize].is_full(self.all.get(&kind).copied().unwrap_or(0))
    }

    /// Counts a call in the second `now`, and returns whether there was a place for it. The error is the number of
    /// seconds until its rates allow it.
    fn enter(&mut self, kind: Kind, keys: &[Key], rates: &[(Key, u32)], now: u64) -> Result<bool, u64> {
        let is_old = |(second, _): &(u64, u32)| second + PERIOD_S <= now;
        if now >= self.cleaned + PERIOD_S {
            self.recent.retain(|_, seconds| !seconds.iter().all(is_old));
            self.cleaned = now;
        }

        for (key, rate) in rates {
            let seconds = self.recent.entry(key.clone()).or_default();
            seconds.retain(|second| !is_old(second));
            if seconds.iter().map(|(_, calls)| u64::from(*calls)).sum::<u64>() >= u64::from(*rate) {
                return Err(seconds.front().map_or(PERIOD_S, |(second, _)| second + PERIOD_S - now));
            }
        }

        let one_max = if kind == Kind::Buffered { SAME_CALLS_MAX } else { SAME_STREAMS_MAX };
        let is_full = |key: &Key| self.by_destination.get(&(kind, key.clone())).is_some_and(|calls| *calls >= one_max);
        if self.publish(kind) || keys.iter().any(is_full) {
            return Ok(false);
        }

        *self.all.entry(kind).or_default() += 1;
        self.publish(kind);
        keys.iter().for_each(|key| *self.by_destination.entry((kind, key.clone())).or_default() += 1);

        for (key, _) in rates {
            let seconds = self.recent.entry(key.clone()).or_default();
            match seconds.back_mut() {
                Some((second, calls)) if *second >= now => *calls += 1,
                _ => seconds.push_back((now, 1)),
            }
        }

        Ok(true)
    }

    fn leave(&mut self, kind: Kind, keys: Vec<Key>) {
        self.all.entry(kind).and_modify(|calls| *calls -= 1);
        self.publish(kind);
        for key in keys.into_iter().map(|key| (kind, key)) {
            if let Some(calls) = self.by_destination.remove(&key).filter(|calls| *calls > 1) {
                self.by_destination.insert(key, calls - 1);
            }
        }
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.shared.counts.lock().leave(self.kind, std::mem::take(&mut self.keys));
        self.shared.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        ((Id::ZERO, number.to_string()), "a.example:443".into())
    }

    #[test]
    fn one_destination_cannot_take_all_places() {
        let mut counts = Counts::new([CALLS_MAX, STREAMS_MAX].map(Share::whole));
        let mut enter = |kind, number| counts.enter(kind, &[key(number)], &[], 0).unwrap();
        for number in 0..8 {
            assert_eq!((0..9).filter(|_| enter(Kind::Buffered, number)).count(), 8);
        }
        assert!(!enter(Kind::Buffered, 8) && enter(Kind::Stream, 0));
        counts.leave(Kind::Buffered, vec![key(0)]);
        assert_eq!(counts.enter(Kind::Buffered, &[key(8), key(1)], &[], 0), Ok(false));
        assert_eq!(counts.enter(Kind::Buffered, &[key(8), key(0)], &[], 0), Ok(true));
    }

    #[test]
    fn no_minute_has_more_calls_than_the_rate() {
        let mut counts = Counts::new([CALLS_MAX, STREAMS_MAX].map(Share::whole));
        let mut call = |now| counts.enter(Kind::Stream, &[], &[(key(0), 2)], now);
        assert_eq!([0, 50, 59, 60, 61, 110].map(&mut call), [Ok(true), Ok(true), Err(1), Ok(true), Err(49), Ok(true)]);
        counts.enter(Kind::Stream, &[], &[], 300).unwrap();
        assert!(counts.recent.is_empty());
    }
}
