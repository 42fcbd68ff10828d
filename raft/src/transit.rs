//! Retains the log entries that the receiver of a snapshot will need next.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time for which the log is retained after the last progress of a member's snapshot. It covers creating, sending,
/// verifying and installing the snapshot, and resuming an interrupted transfer.
const KEPT_MAX: Duration = Duration::from_secs(60);

/// The members for which the log is retained, and the index from which each needs it.
#[derive(Default)]
pub(crate) struct Transit(Mutex<BTreeMap<u64, Kept>>);

struct Kept {
    /// The last entry in the snapshot.
    index: u64,
    until: Instant,
}

impl Transit {
    fn kept(&self) -> MutexGuard<'_, BTreeMap<u64, Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a snapshot up to entry `index` is being sent to `node`.
    pub(crate) fn keep(&self, node: u64, index: u64) {
        self.kept().insert(node, Kept { index, until: Instant::now() + KEPT_MAX });
    }

    /// Records that `node` has the log up to entry `upto`.
    pub(crate) fn arrived(&self, node: u64, upto: u64) {
        let mut kept = self.kept();
        if kept.get(&node).is_some_and(|kept| kept.index < upto) {
            kept.remove(&node);
        }
    }

    /// Returns the index after which the log must be retained, or `None` if no member needs it.
    pub(crate) fn first(&self) -> Option<u64> {
        let mut kept = self.kept();
        let now = Instant::now();
        kept.retain(|_, kept| kept.until > now);
        kept.values().map(|kept| kept.index).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_log_until_all_receivers_are_past_their_snapshot() {
        let transit = Transit::default();
        assert_eq!(transit.first(), None);
        transit.keep(2, 7);
        transit.keep(3, 9);
        assert_eq!(transit.first(), Some(7));
        transit.arrived(2, 7);
        assert_eq!(transit.first(), Some(7), "the member has the snapshot and still needs the following entries");
        transit.arrived(2, 8);
        assert_eq!(transit.first(), Some(9));
        transit.arrived(3, 12);
        assert_eq!(transit.first(), None);
    }
}
