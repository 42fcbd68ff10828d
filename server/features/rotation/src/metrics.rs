//! The outcomes of the rotations that this node has decided, as the leader.

use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use crate::rotation::{Rotation, State};
use crate::schedules;

/// The states that are counted when a rotation enters them.
pub const OUTCOMES: [State; 5] = [State::Promoted, State::Completed, State::RolledBack, State::Aborted, State::Failed];
/// The upper bounds of the times from start to promotion, in seconds. The last four are the targets for a compromised
/// secret, by classification.
pub const PROMOTION_BOUNDS_S: [u32; 9] = [1, 10, 60, 600, 1800, 3600, 14_400, 86_400, 259_200];

/// Counts since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Metrics {
    /// One count for each of [`OUTCOMES`].
    pub outcomes: [u64; OUTCOMES.len()],
    /// The failed ones, by classification.
    pub failures: [u64; 5],
    /// For each of [`PROMOTION_BOUNDS_S`] and for all longer times: the promotions above the previous bound.
    pub promotions: [u64; PROMOTION_BOUNDS_S.len() + 1],
    /// The sum of their times, in seconds.
    pub promotion_seconds: f64,
}

#[derive(Default)]
struct Counts(Mutex<Metrics>);

impl NodeState for Counts {
    fn is_shared() -> bool {
        true
    }
}

/// Returns the counts.
pub fn get(app: &App) -> Metrics {
    *lock(app)
}

/// Counts the states of a committed rotation after the first `known` ones.
pub(crate) fn count(worker: &Worker, rotation: &Rotation, known: usize) {
    for entered in rotation.history.iter().skip(known) {
        if entered.state == State::Failed {
            count_failure(worker, rotation.mount, &rotation.path);
            continue;
        }
        let mut metrics = lock(&worker.app);
        metrics.count(entered.state);
        if let Some(first) = rotation.history.first().filter(|_| entered.state == State::Promoted) {
            metrics.observe(first.at, entered.at);
        }
    }
}

/// Counts a failed rotation, or a scheduled one that could not start.
pub(crate) fn count_failure(worker: &Worker, mount: Id, path: &str) {
    let classification = schedules::classification(worker, mount, path);
    let mut metrics = lock(&worker.app);
    metrics.count(State::Failed);
    if let Some(count) = metrics.failures.get_mut(usize::from(classification)) {
        *count += 1;
    }
}

impl Metrics {
    fn count(&mut self, state: State) {
        for (count, outcome) in self.outcomes.iter_mut().zip(OUTCOMES) {
            *count += u64::from(outcome == state);
        }
    }

    fn observe(&mut self, started: Timestamp, promoted: Timestamp) {
        let seconds = promoted.0.saturating_sub(started.0).max(0) as f64 / 1e9;
        self.promotions[PROMOTION_BOUNDS_S.partition_point(|bound| f64::from(*bound) < seconds)] += 1;
        self.promotion_seconds += seconds;
    }
}

fn lock(app: &App) -> MutexGuard<'_, Metrics> {
    app.state::<Counts>().0.lock()
}
