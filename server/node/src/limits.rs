//! Limits that hold before anything is parsed: connections at once, requests per source, and bodies in memory.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use governor::clock::{Clock, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;

use crate::config::Limits;
use crate::metrics::Count;

/// How many requests pass before forgotten sources are dropped from the table.
const SWEEP_EVERY: u64 = 1 << 16;

/// KiB of request bodies in memory at once, of all requests together.
pub const BODIES_KIB_MAX: usize = 512 << 10;

/// Of those, what stays free for others when a connection without a valid token sends a body. WHY: nobody can hold up the
/// writes of others by bodies that never end.
const BODIES_KIB_KEPT: usize = BODIES_KIB_MAX / 2;

/// Bytes of a body that is not counted, since the request's header may be longer. WHY: nobody can hold up logins and unsealing
/// either.
const SMALL_BYTES: usize = 4096;

/// Descriptors that connections of clients leave for the log, the state, the audit and other nodes; half of all, where there
/// are fewer than twice as many.
const DESCRIPTORS_KEPT: u64 = 2048;

/// Connections that may be on their way out beside as many as there may be.
const LEAVING_MAX: usize = 64;

/// The gate in front of everything.
pub struct Gate {
    bodies: Arc<Semaphore>,
    seats: Arc<Seats>,
    connections_max: usize,
    rate: Option<DefaultKeyedRateLimiter<IpAddr>>,
    clock: DefaultClock,
    passed: AtomicU64,
    /// What was turned away.
    pub refused: Refused,
}

/// What the limits turned away, each since the start.
#[derive(Debug, Default)]
pub struct Refused {
    /// Connections closed because there were as many as may be.
    pub connections: Count,
    /// Requests of a source that was over its rate.
    pub rate: Count,
    /// Requests for whose body there was no room.
    pub bodies: Count,
}

/// The connections at once.
#[derive(Debug, Default)]
struct Seats {
    taken: AtomicUsize,
    begun: AtomicU64,
    /// Those that have not shown a valid token, by their numbers.
    strangers: Mutex<BTreeMap<u64, AbortHandle>>,
}

impl Seats {
    fn strangers(&self) -> MutexGuard<'_, BTreeMap<u64, AbortHandle>> {
        self.strangers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One of the connections at once. Dropped with the connection.
#[derive(Debug)]
pub struct Seat {
    seats: Arc<Seats>,
    number: u64,
    is_known: Cell<bool>,
}

impl Seat {
    /// The connection is served by `task`, which may be ended when others need its seat.
    pub fn lend(&self, task: AbortHandle) {
        self.seats.strangers().insert(self.number, task);
    }

    /// The connection keeps its seat if `has_token` says that it showed a valid token. Asked until it did.
    /// Gives whether it is kept.
    pub fn keep_if(&self, has_token: impl FnOnce() -> bool) -> bool {
        if !self.is_known.get() && has_token() {
            self.is_known.set(true);
            self.seats.strangers().remove(&self.number);
        }
        self.is_known.get()
    }
}

/// The part of the memory for bodies that one body takes. Dropped with the body.
#[derive(Debug)]
pub struct Room {
    bodies: Arc<Semaphore>,
    is_known: bool,
    taken: Option<OwnedSemaphorePermit>,
}

impl Room {
    /// Takes what a body of `bytes` needs, in whole KiB, beyond what was taken before; nothing for a small one. False if there is
    /// not that much.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let taken = self.taken.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = bytes.div_ceil(1024).saturating_sub(taken);
        if more == 0 || bytes <= SMALL_BYTES {
            return true;
        }
        let kept = if self.is_known { 0 } else { BODIES_KIB_KEPT };
        if self.bodies.available_permits() < more.saturating_add(kept) {
            return false;
        }
        let more = u32::try_from(more).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(&self.bodies).try_acquire_many_owned(more) else { return false };
        match &mut self.taken {
            Some(taken) => taken.merge(permit),
            None => self.taken = Some(permit),
        }
        true
    }
}

/// Asks the system for all descriptors that this process may have. Gives how many connections there may be at once: `wanted`,
/// or as many as leave enough descriptors for the rest. WHY: without one the log cannot go on, which ends the process.
pub fn make_room(wanted: usize) -> usize {
    let given = getrlimit(Resource::Nofile);
    let all = Rlimit { current: given.maximum, ..given };
    let limit = if setrlimit(Resource::Nofile, all).is_ok() { all } else { given };
    let seats = limit.current.map_or(wanted, |descriptors| seats(descriptors, wanted));
    if seats < wanted {
        tracing::warn!(
            "{seats} connections are taken at once, not {wanted} (limits.connections_max): raise the limit of open files \
             (`LimitNOFILE`, `ulimit -Hn`)"
        );
    }
    seats
}

fn seats(descriptors: u64, wanted: usize) -> usize {
    let free = descriptors - DESCRIPTORS_KEPT.min(descriptors / 2);
    usize::try_from(free).map_or(wanted, |free| free.min(wanted))
}

impl Gate {
    /// A gate with these limits.
    pub fn new(limits: &Limits) -> Self {
        let rate = NonZeroU32::new(limits.source_rate_per_s).map(|rate| {
            let burst = NonZeroU32::new(limits.source_burst).unwrap_or(rate);
            RateLimiter::keyed(Quota::per_second(rate).allow_burst(burst))
        });
        Self {
            bodies: Arc::new(Semaphore::new(BODIES_KIB_MAX)),
            seats: Arc::default(),
            connections_max: limits.connections_max,
            rate,
            clock: DefaultClock::default(),
            passed: AtomicU64::new(0),
            refused: Refused::default(),
        }
    }

    /// A seat for one more connection, if there is one. If all are taken, the connection is closed that has gone longest
    /// without a valid token. WHY: whoever has none could hold all seats, and lock out those who have one.
    pub fn seat(&self) -> Option<Seat> {
        let taken = self.seats.taken.fetch_add(1, Ordering::Relaxed);
        let number = self.seats.begun.fetch_add(1, Ordering::Relaxed);
        let seat = Seat { seats: Arc::clone(&self.seats), number, is_known: Cell::new(false) };
        if taken < self.connections_max {
            return Some(seat);
        }
        self.refused.connections.note();
        let refused = self.refused.connections.get();
        if refused.is_power_of_two() {
            tracing::warn!("{refused} connections were closed until now: limits.connections_max is reached");
        }
        let (_, stranger) = self.seats.strangers().pop_first()?;
        stranger.abort();
        // It still has its descriptor until its thread comes to it.
        (taken < self.connections_max + (self.connections_max / 8).clamp(1, LEAVING_MAX)).then_some(seat)
    }

    /// Connections at once, now.
    pub fn connections(&self) -> usize {
        self.seats.taken.load(Ordering::Relaxed)
    }

    /// Room for one body, nothing taken yet. `is_known` tells whether its connection has shown a valid token.
    pub fn room(&self, is_known: bool) -> Room {
        Room { bodies: Arc::clone(&self.bodies), is_known, taken: None }
    }

    /// Lets one request of `source` pass.
    ///
    /// # Errors
    /// Whole seconds to wait, at least 1, if the source is over its rate.
    pub fn pass(&self, source: IpAddr) -> Result<(), u64> {
        let Some(rate) = &self.rate else { return Ok(()) };
        if self.passed.fetch_add(1, Ordering::Relaxed) % SWEEP_EVERY == SWEEP_EVERY - 1 {
            rate.retain_recent();
        }
        rate.check_key(&source).map_err(|until| {
            self.refused.rate.note();
            until.wait_time_from(self.clock.now()).as_secs() + 1
        })
    }
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("connections", &self.connections()).finish_non_exhaustive()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.taken.fetch_sub(1, Ordering::Relaxed);
        if !self.is_known.get() {
            self.seats.strangers().remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_come_back() {
        let gate = Gate::new(&Limits { connections_max: 1, ..Limits::default() });
        let first = gate.seat();
        assert!(first.is_some());
        assert!(gate.seat().is_none());
        assert_eq!((gate.connections(), gate.refused.connections.get()), (1, 1));
        drop(first);
        assert!(gate.seat().is_some());
    }

    #[tokio::test]
    async fn whoever_showed_no_token_makes_room() {
        let gate = Gate::new(&Limits { connections_max: 3, ..Limits::default() });
        let sit = || {
            let seat = gate.seat()?;
            let (sender, receiver) = tokio::sync::oneshot::channel::<()>();
            let task = tokio::spawn(async move {
                let _open = sender;
                std::future::pending::<()>().await;
            });
            seat.lend(task.abort_handle());
            Some((seat, receiver))
        };
        let (known, first, mut second) = (sit().unwrap(), sit().unwrap(), sit().unwrap());
        known.0.keep_if(|| true);
        first.0.keep_if(|| false);
        let third = sit().unwrap();
        assert!(first.1.await.is_err(), "it was closed");
        drop(first.0);
        assert!(second.1.try_recv().is_err_and(|error| error == tokio::sync::oneshot::error::TryRecvError::Empty));
        second.0.keep_if(|| true);
        third.0.keep_if(|| true);
        assert!(sit().is_none(), "all have shown a token");
        assert_eq!((gate.connections(), gate.refused.connections.get()), (3, 2));
        drop(known.0);
        assert!(sit().is_some());
    }

    #[test]
    fn connections_leave_descriptors_for_the_rest() {
        assert_eq!([64, 1024, 4096, 65_536].map(|descriptors| seats(descriptors, 10_000)), [32, 512, 2048, 10_000]);
    }

    #[test]
    fn bodies_share_what_there_is() {
        let gate = Gate::new(&Limits::default());
        let (mut a, mut b) = (gate.room(true), gate.room(true));
        assert!(a.grow_to(1) && a.grow_to(SMALL_BYTES + 1) && a.grow_to((BODIES_KIB_MAX - 8) << 10));
        assert!(b.grow_to(8 << 10));
        assert!(!b.grow_to((8 << 10) + 1) && !a.grow_to(BODIES_KIB_MAX << 10));
        drop(a);
        assert!(b.grow_to(BODIES_KIB_MAX << 10));
    }

    #[test]
    fn bodies_without_a_token_leave_room_for_others() {
        let gate = Gate::new(&Limits::default());
        let rooms = std::iter::repeat_with(|| gate.room(false));
        let large: Vec<_> = rooms.map_while(|mut room| room.grow_to(32 << 20).then_some(room)).collect();
        assert_eq!(large.len(), 8);
        assert!(!gate.room(false).grow_to(SMALL_BYTES + 1));
        assert!(gate.room(false).grow_to(SMALL_BYTES), "a login");
        assert!(gate.room(true).grow_to(BODIES_KIB_KEPT << 10));
        drop(large);
        assert!(gate.room(false).grow_to(SMALL_BYTES + 1));
    }

    #[test]
    fn one_source_does_not_use_up_anothers_rate() {
        let gate = Gate::new(&Limits { source_rate_per_s: 1, source_burst: 2, ..Limits::default() });
        let (a, b) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2]));
        assert_eq!(gate.pass(a), Ok(()));
        assert_eq!(gate.pass(a), Ok(()));
        assert!(gate.pass(a).is_err());
        assert_eq!(gate.pass(b), Ok(()));
        assert_eq!(gate.refused.rate.get(), 1);
    }
}
