//! The events that this node has written as the leader, and the accesses that need attention.

use std::sync::atomic::{AtomicU64, Ordering};

use keyward_api::break_glass::State;
use keyward_approvals::Applied;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;

use crate::notice::Notice;
use crate::rows;

/// The values of a scrape.
#[derive(Clone, Copy, Debug)]
pub struct Metrics {
    /// The count of each event since the node started.
    pub events: [(&'static str, u64); Notice::ALL.len()],
    /// The active accesses; 0 on a sealed node.
    pub active: u64,
    /// The accesses whose review is overdue; 0 on a sealed node.
    pub overdue: u64,
}

#[derive(Default)]
struct Counts([AtomicU64; Notice::ALL.len()]);

impl NodeState for Counts {
    fn is_shared() -> bool {
        true
    }
}

/// Returns the values.
pub fn get(worker: &Worker) -> Metrics {
    let counts = &worker.app.state::<Counts>().0;
    let open = Applied::of(worker).and_then(|mut state| rows::open(&mut state)).unwrap_or_default();
    let count = |state| open.iter().filter(|emergency| emergency.state == state).count() as u64;
    Metrics {
        events: Notice::ALL.map(|notice| (notice.name(), counts[notice as usize].load(Ordering::Relaxed))),
        active: count(State::Active),
        overdue: count(State::Overdue),
    }
}

/// Counts an event whose command is committed.
pub(crate) fn count(worker: &Worker, notice: Notice) {
    worker.app.state::<Counts>().0[notice as usize].fetch_add(1, Ordering::Relaxed);
}
