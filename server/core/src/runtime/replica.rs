//! The age of a read replica's state.
//!
//! A replica asks for a read point several times a second. Once it has reached one, its state includes every write that
//! was acknowledged before it asked, so the age counts from that moment.

mod restart;

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use keyward_model::Timestamp;
use parking_lot::RwLock;

use crate::runtime::app::App;
use crate::runtime::job::{Job, Stop};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The time between two read points.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);

/// Confirms the state of a replica.
pub const JOB: Job = Job { name: "replica", run: |worker, stop| Box::pin(confirm_repeatedly(worker, stop)) };

/// A moment on both clocks. The monotonic one stands still while the machine is suspended, and the wall clock can be
/// set back, so the longer of their two intervals counts.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    monotonic: Instant,
    wall: Timestamp,
}

impl Moment {
    /// The present moment.
    pub fn now(app: &App) -> Self {
        Self { monotonic: Instant::now(), wall: app.barrier.now() }
    }

    fn since(self, earlier: Self) -> Duration {
        let wall = u64::try_from(self.wall.0.saturating_sub(earlier.wall.0)).unwrap_or(0);
        self.monotonic.saturating_duration_since(earlier.monotonic).max(Duration::from_nanos(wall))
    }
}

/// The knowledge of a replica about its own state. A replica that starts must reach a read point before it responds,
/// unless `replica.serve_after_restart` is set.
#[derive(Debug, Default)]
pub struct Freshness {
    /// When the replica asked for the newest read point that it reached.
    confirmed: RwLock<Option<Moment>>,
    /// Whether the last read point was missed.
    has_missed: AtomicBool,
    /// The highest log index that a response of the leader reflected, if this node passed it on without having it.
    required_index: AtomicU64,
}

impl NodeState for Freshness {
    fn is_shared() -> bool {
        true
    }
}

impl Freshness {
    /// Notes that a read point was reached, which was asked for at `asked`.
    pub fn confirm(&self, asked: Moment) {
        let mut confirmed = self.confirmed.write();
        if confirmed.is_none_or(|confirmed| confirmed.monotonic < asked.monotonic) {
            *confirmed = Some(asked);
        }
        self.has_missed.store(false, Ordering::Release);
    }

    /// Notes that a read point was missed.
    pub fn miss(&self) {
        self.has_missed.store(true, Ordering::Release);
    }

    /// Whether the last read point was missed: the replica is cut off, or far behind.
    pub fn has_missed(&self) -> bool {
        self.has_missed.load(Ordering::Acquire)
    }

    /// Whether the replica misses its read points and has no leader.
    pub fn is_cut_off(&self, app: &App) -> bool {
        self.has_missed() && app.barrier.node().leadership().borrow().leader.is_none()
    }

    /// An upper bound on the age of the state; `None` before the first read point.
    pub fn age(&self, now: Moment) -> Option<Duration> {
        let confirmed = *self.confirmed.read();
        confirmed.map(|confirmed| now.since(confirmed))
    }

    /// Forbids responses from a state that lacks the entry `index`.
    pub fn require(&self, index: u64) {
        self.required_index.fetch_max(index, Ordering::AcqRel);
    }

    /// Whether the state lacks an entry that a client of this node has seen.
    pub fn lacks_required_entry(&self, app: &App) -> bool {
        app.barrier.node().applied_index() < self.required_index.load(Ordering::Acquire)
    }

    /// The age of the state, if the replica may respond from it.
    pub fn usable_age(&self, app: &App) -> Option<Duration> {
        self.age(Moment::now(app)).filter(|age| *age < stale_max(app) && !self.lacks_required_entry(app))
    }

    /// The time until the state is too old for responses, unless it is confirmed again.
    pub fn time_left(&self, app: &App) -> Duration {
        self.age(Moment::now(app)).map_or(Duration::ZERO, |age| stale_max(app).saturating_sub(age))
    }
}

/// The age at which a replica stops responding from its own state.
pub fn stale_max(app: &App) -> Duration {
    Duration::from_secs(app.config.replica.stale_max_s)
}

async fn confirm_repeatedly(worker: Rc<Worker>, mut stop: Stop) {
    tokio::select! {
        () = confirm_forever(&worker.app) => {}
        () = restart::keep_contact(&worker.app), if worker.app.config.replica.serve_after_restart => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

async fn confirm_forever(app: &App) {
    let mut reported = Contact::Unconfirmed;
    loop {
        // A node becomes a replica when it joins, and a voter when it is recovered.
        if app.is_replica() {
            let freshness = app.state::<Freshness>();
            let asked = Moment::now(app);
            let contact = if app.barrier.node().read_point().await.is_ok() {
                freshness.confirm(asked);
                Contact::Current
            } else {
                freshness.miss();
                match (freshness.age(asked), freshness.usable_age(app)) {
                    (None, _) => Contact::Unconfirmed,
                    (_, Some(_)) => Contact::Stale,
                    (_, None) => Contact::Expired,
                }
            };
            if std::mem::replace(&mut reported, contact) != contact {
                contact.log(app);
            }
        }
        tokio::time::sleep(CONFIRM_INTERVAL).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Unconfirmed,
    Current,
    Stale,
    Expired,
}

impl Contact {
    fn log(self, app: &App) {
        match self {
            Self::Unconfirmed => {}
            Self::Current => tracing::info!("this replica is up to date"),
            Self::Stale => tracing::warn!(
                stale_max_s = app.config.replica.stale_max_s,
                "this replica is cut off from the voters or far behind them, and responds from its own state"
            ),
            Self::Expired => tracing::error!(
                "this replica is cut off from the voters or far behind them, and its own state is too old for responses"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_clock_jump_makes_the_state_younger() {
        let began = Moment { monotonic: Instant::now(), wall: Timestamp(1_700_000_000_000_000_000) };
        let after = |monotonic_s, wall_s| Moment {
            monotonic: began.monotonic + Duration::from_secs(monotonic_s),
            wall: began.wall.plus_seconds(wall_s),
        };
        let freshness = Freshness::default();
        assert_eq!(freshness.age(began), None);
        freshness.confirm(began);
        let age_s = |now| freshness.age(now).unwrap().as_secs();
        assert_eq!(age_s(after(60, 60)), 60);
        assert_eq!(age_s(after(60, -3600)), 60, "the wall clock was set back");
        assert_eq!(age_s(after(60, 0)), 60, "the wall clock stands still");
        assert_eq!(age_s(after(1, 3600)), 3600, "the machine was suspended");

        freshness.confirm(after(100, -3600));
        assert_eq!(age_s(after(101, -3599)), 1);
        freshness.confirm(began);
        assert_eq!(age_s(after(101, -3599)), 1, "an older read point changes nothing");
    }
}
