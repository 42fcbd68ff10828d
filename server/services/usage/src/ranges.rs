//! Keeps who has read which versions when a much-read secret drops counts, so that incidents need no gap.

use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::callers::CallerSet;
use crate::read::ReadKind;
use crate::table::{Count, Total};

/// Most ranges of one table. The callers of further counts are lost.
pub(crate) const RANGES_MAX: usize = 4096;

/// The dropped counts of one secret.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ranges {
    pub(crate) all: Vec<VersionRange>,
    /// The last read that is in no range.
    pub(crate) lost_until: Option<Timestamp>,
}

/// The reads of consecutive versions by one subject in one way.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionRange {
    /// Has the first version, and the most reads of any.
    pub(crate) total: Total,
    pub(crate) last_version: u64,
    pub(crate) way: ReadKind,
    pub(crate) callers: CallerSet,
}

impl Ranges {
    pub(crate) const fn lost(until: Timestamp) -> Self {
        Self { all: Vec::new(), lost_until: Some(until) }
    }

    /// `room` is the number of ranges that may still be added.
    pub(crate) fn add(&mut self, Count { total, way, callers, .. }: &Count, room: &mut usize) {
        let number = total.version.number;
        let continues = |range: &VersionRange| {
            range.total.subject.id() == total.subject.id()
                && range.way == *way
                && range.total.version.created == total.version.created
                && (range.total.version.number..=range.last_version.saturating_add(1)).contains(&number)
        };

        if let Some(range) = self.all.iter_mut().find(|range| continues(range)) {
            range.last_version = range.last_version.max(number);
            range.total.reads = range.total.reads.max(total.reads);
            range.callers.add_all(callers);
        } else if *room > 0 {
            *room -= 1;
            self.all.push(VersionRange {
                total: total.clone(),
                last_version: number,
                way: *way,
                callers: callers.clone(),
            });
        } else {
            self.lost_until = self.lost_until.max(Some(total.last_read));
        }
    }
}
