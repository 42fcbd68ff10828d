//! Checks a history of KV v2 secrets against the guarantees of a read replica.
//!
//! The server numbers the versions of a secret in the order of its writes, so no search for an order is needed.

use std::collections::BTreeMap;
use std::time::Duration;

/// A write that was acknowledged, or whose outcome is unknown. Times count from the start of the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Write {
    /// The secret.
    pub key: u64,
    /// A value that no other write has.
    pub value: u64,
    /// When the request was sent.
    pub called: Duration,
    /// When it was acknowledged, and its version.
    pub acknowledged: Option<(Duration, u64)>,
    /// Whether the replica got the request.
    pub through_replica: bool,
}

/// A read that the replica answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// The secret.
    pub key: u64,
    /// When the request was sent.
    pub called: Duration,
    /// When the response arrived.
    pub returned: Duration,
    /// The version and its value; `None` for "not found".
    pub found: Option<(u64, u64)>,
    /// The age in the response; zero if it has none, which claims that it is current.
    pub age: Duration,
}

impl Read {
    fn version(&self) -> u64 {
        self.found.map_or(0, |(version, _)| version)
    }
}

/// A guarantee that a read broke.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Guarantee {
    /// A value comes from a write of that secret and version, which began before the read ended.
    WrittenValue,
    /// The age is within the configured limit.
    AgeLimit,
    /// A read includes every write that was acknowledged more than its age before it began.
    StalenessBound,
    /// A read includes every write that the replica acknowledged before it began.
    ReadYourWrites,
    /// A read includes all that an earlier read at the replica included.
    MonotonicReads,
}

/// The operations of all clients, in any order.
#[derive(Default, Debug)]
pub struct History {
    /// The writes at any node. Those that were rejected are left out, so reading their value is a violation.
    pub writes: Vec<Write>,
    /// The reads at one replica.
    pub reads: Vec<Read>,
}

impl History {
    /// Checks every read, for a replica that may be `age_max` behind.
    ///
    /// # Errors
    /// Returns the first read that breaks a guarantee.
    pub fn check(&self, age_max: Duration) -> Result<(), (Guarantee, Read)> {
        let by_value: BTreeMap<u64, &Write> = self.writes.iter().map(|write| (write.value, write)).collect();
        assert_eq!(by_value.len(), self.writes.len(), "each write needs its own value");
        let acknowledged = |write: &Write| write.acknowledged.map(|(at, version)| (write.key, at, version));
        let anywhere = Versions::new(self.writes.iter().filter_map(acknowledged));
        let here = Versions::new(self.writes.iter().filter(|write| write.through_replica).filter_map(acknowledged));
        let seen = Versions::new(self.reads.iter().map(|read| (read.key, read.returned, read.version())));
        for read in &self.reads {
            let is_written = |(version, value)| {
                by_value.get(&value).is_some_and(|write| {
                    write.key == read.key
                        && write.called < read.returned
                        && write.acknowledged.is_none_or(|(_, written)| written == version)
                })
            };
            let includes = |versions: &Versions, time| read.version() >= versions.before(read.key, time);
            let guarantees = [
                (Guarantee::WrittenValue, read.found.is_none_or(is_written)),
                (Guarantee::AgeLimit, read.age <= age_max),
                (Guarantee::StalenessBound, includes(&anywhere, read.called.saturating_sub(read.age))),
                (Guarantee::ReadYourWrites, includes(&here, read.called)),
                (Guarantee::MonotonicReads, includes(&seen, read.called)),
            ];
            if let Some((broken, _)) = guarantees.into_iter().find(|(_, holds)| !holds) {
                return Err((broken, *read));
            }
        }
        Ok(())
    }

    /// Counts the reads that lack a write which was acknowledged before they began.
    pub fn stale_reads(&self) -> usize {
        let acknowledged = |write: &Write| write.acknowledged.map(|(at, version)| (write.key, at, version));
        let versions = Versions::new(self.writes.iter().filter_map(acknowledged));
        self.reads.iter().filter(|read| read.version() < versions.before(read.key, read.called)).count()
    }
}

/// The highest version of each key over time, sorted by key and time.
struct Versions(Vec<(u64, Duration, u64)>);

impl Versions {
    fn new(events: impl Iterator<Item = (u64, Duration, u64)>) -> Self {
        let mut events: Vec<_> = events.collect();
        events.sort_unstable();
        let mut highest = (0, 0);
        for (key, _, version) in &mut events {
            highest = highest.max((*key, *version));
            *version = highest.1;
        }
        Self(events)
    }

    /// Returns the highest version of `key` before `time`, or 0.
    fn before(&self, key: u64, time: Duration) -> u64 {
        let earlier = self.0.partition_point(|(of, at, _)| (*of, *at) < (key, time));
        self.0[..earlier].last().filter(|(of, ..)| *of == key).map_or(0, |(.., version)| *version)
    }
}

#[cfg(test)]
mod tests;
