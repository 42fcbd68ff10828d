//! Retains the log entries that the receiver of a snapshot will need next.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time for which the log is retained after the last progress of a member's snapshot. It covers creating, sending,
/// verifying and installing the snapshot, and resuming an interrupted transfer.
const RETENTION_MAX: Duration = Duration::from_secs(60);

/// The members for which the log is retained, and the index from which each needs it.
#[derive(Default)]
pub(crate) struct LogRetention(Mutex<BTreeMap<u64, Retained>>);

struct Retained {
    /// The last entry in the snapshot.
    index: u64,
    until: Instant,
}

impl LogRetention {
    fn retained(&self) -> MutexGuard<'_, BTreeMap<u64, Retained>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a snapshot up to entry `index` is being sent to `node`.
    pub(crate) fn retain_for(&self, node: u64, index: u64) {
        self.retained().insert(node, Retained { index, until: Instant::now() + RETENTION_MAX });
    }

    /// Records that `node` has the log up to entry `upto`.
    pub(crate) fn acknowledge(&self, node: u64, upto: u64) {
        let mut retained = self.retained();
        if retained.get(&node).is_some_and(|retained| retained.index < upto) {
            retained.remove(&node);
        }
    }

    /// Returns the index after which the log must be retained, or `None` if no member needs it.
    pub(crate) fn retained_after(&self) -> Option<u64> {
        let mut retained = self.retained();
        let now = Instant::now();
        retained.retain(|_, retained| retained.until > now);
        retained.values().map(|retained| retained.index).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_log_until_all_receivers_are_past_their_snapshot() {
        let retention = LogRetention::default();
        assert_eq!(retention.retained_after(), None);
        retention.retain_for(2, 7);
        retention.retain_for(3, 9);
        assert_eq!(retention.retained_after(), Some(7));
        retention.acknowledge(2, 7);
        assert_eq!(
            retention.retained_after(),
            Some(7),
            "the member has the snapshot and still needs the following entries"
        );
        retention.acknowledge(2, 8);
        assert_eq!(retention.retained_after(), Some(9));
        retention.acknowledge(3, 12);
        assert_eq!(retention.retained_after(), None);
    }
}
