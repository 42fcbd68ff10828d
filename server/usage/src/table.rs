//! The counts of one node. When a limit is reached, the counts with the oldest last read are dropped, and the table
//! remembers until when it may therefore miss reads.

use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::key::{SecretKey, Version};
use crate::subject::Subject;

/// Most counts of a node. Each is for one secret, version and subject.
pub(crate) const COUNTS_MAX: usize = 100_000;
/// Most counts of one secret on a node.
pub(crate) const COUNTS_PER_SECRET_MAX: usize = 256;
/// Most watched versions.
const WATCHES_MAX: usize = 50_000;
/// The number of counts from which the age of the oldest quarter is estimated.
const SAMPLE: usize = 2048;

/// A map with a fast, seeded hash function.
pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Most secrets have one count, which then needs no allocation and no second cache miss.
type Counts = SmallVec<[Count; 1]>;

/// The reads of one version by one subject.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) version: Version,
    pub(crate) subject: Subject,
    pub(crate) reads: u64,
    pub(crate) last_read: Timestamp,
}

#[derive(Debug, Serialize, Deserialize)]
struct SecretCounts {
    #[serde(with = "as_list")]
    counts: Counts,
    /// The latest read of this secret that may have been dropped.
    dropped_until: Option<Timestamp>,
}

/// A version that a rotation waits for. Only its own dropped counts make it incomplete, so that reads of other secrets
/// and versions cannot keep the rotation waiting.
#[derive(Debug)]
struct Watch {
    dropped_until: Option<Timestamp>,
    asked: Timestamp,
}

type Watches = HashMap<(SecretKey, u64), Watch>;

/// The counts of a node. Its serialized form is the content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Table {
    secrets: HashMap<SecretKey, SecretCounts>,
    /// The number of counts in `secrets`.
    len: usize,
    /// The latest read of any secret that is no longer in `secrets`.
    dropped_until: Option<Timestamp>,
    /// The end of the latest period whose reads were not counted or not saved.
    gap_until: Option<Timestamp>,
    #[serde(skip)]
    watches: Watches,
    /// Whether the table differs from the file.
    #[serde(skip)]
    pub(crate) is_changed: bool,
}

impl Table {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn add(&mut self, key: SecretKey, new: Count) {
        self.is_changed = true;
        let dropped_until = self.dropped_until;
        let secret = self.secrets.entry(key).or_insert_with(|| SecretCounts { counts: Counts::new(), dropped_until });
        let is_same = |count: &&mut Count| count.subject.id == new.subject.id && count.version == new.version;
        if let Some(count) = secret.counts.iter_mut().find(is_same) {
            count.reads = count.reads.saturating_add(new.reads);
            count.last_read = count.last_read.max(new.last_read);
            return;
        }
        if secret.counts.len() >= COUNTS_PER_SECRET_MAX {
            let cutoff = first_quartile(secret.counts.iter().map(|count| count.last_read).collect());
            self.len -= secret.drop_until(cutoff, key, &mut self.watches);
        }
        secret.counts.push(new);
        self.len += 1;
        if self.len > COUNTS_MAX {
            self.drop_oldest();
        }
    }

    /// Notes that reads of any secret up to `until` may be missing.
    pub(crate) fn add_gap(&mut self, until: Timestamp) {
        self.gap_until = self.gap_until.max(Some(until));
        self.is_changed = true;
    }

    /// Adds the table of the file to the counts that were made before it could be decrypted.
    pub(crate) fn add_saved(&mut self, saved: Self) {
        let recent = std::mem::replace(self, saved);
        let mut lost_until = recent.gap_until.max(recent.dropped_until);
        for (key, secret) in recent.secrets {
            lost_until = lost_until.max(secret.dropped_until);
            secret.counts.into_iter().for_each(|count| self.add(key, count));
        }
        if let Some(until) = lost_until {
            self.add_gap(until);
        }
    }

    /// The counts of a secret, and the time until which reads of it may be missing.
    pub(crate) fn of_secret(&self, key: SecretKey) -> (Vec<Count>, Option<Timestamp>) {
        let counts = self.secrets.get(&key).map(|secret| secret.counts.to_vec()).unwrap_or_default();
        (counts, self.dropped_until(key).max(self.gap_until))
    }

    /// Like [`Table::of_secret`] for one version, which is watched from now on.
    pub(crate) fn watch(&mut self, key: SecretKey, number: u64, now: Timestamp) -> (Vec<Count>, Option<Timestamp>) {
        if self.watches.len() >= WATCHES_MAX && !self.watches.contains_key(&(key, number)) {
            let cutoff = first_quartile(self.watches.values().map(|watch| watch.asked).collect());
            self.watches.retain(|_, watch| Some(watch.asked) > cutoff);
        }
        let dropped_until = self.dropped_until(key);
        let watch = self.watches.entry((key, number)).or_insert(Watch { dropped_until, asked: now });
        watch.asked = now;
        let counts = self.secrets.get(&key).into_iter().flat_map(|secret| &secret.counts);
        let counts = counts.filter(|count| count.version.number == number).cloned().collect();
        (counts, watch.dropped_until.max(self.gap_until))
    }

    fn dropped_until(&self, key: SecretKey) -> Option<Timestamp> {
        self.secrets.get(&key).map_or(self.dropped_until, |secret| secret.dropped_until)
    }

    /// Drops about a quarter of the counts at once, so that the search for the oldest is rare.
    fn drop_oldest(&mut self) {
        let counts = self.secrets.values().flat_map(|secret| &secret.counts);
        let cutoff = first_quartile(counts.take(SAMPLE).map(|count| count.last_read).collect());
        self.secrets.retain(|key, secret| {
            self.len -= secret.drop_until(cutoff, *key, &mut self.watches);
            if secret.counts.is_empty() {
                self.dropped_until = self.dropped_until.max(secret.dropped_until);
                return false;
            }
            if secret.counts.capacity() > 2 * secret.counts.len() {
                secret.counts.shrink_to_fit();
            }
            true
        });
    }
}

impl SecretCounts {
    /// Drops the counts whose last read is not after `cutoff`, and returns their number.
    fn drop_until(&mut self, cutoff: Option<Timestamp>, key: SecretKey, watches: &mut Watches) -> usize {
        let before = self.counts.len();
        self.counts.retain(|count| {
            let last_read = Some(count.last_read);
            if last_read > cutoff {
                return true;
            }
            self.dropped_until = self.dropped_until.max(last_read);
            if let Some(watch) = watches.get_mut(&(key, count.version.number)) {
                watch.dropped_until = watch.dropped_until.max(last_read);
            }
            false
        });
        before - self.counts.len()
    }
}

fn first_quartile(mut times: Vec<Timestamp>) -> Option<Timestamp> {
    let index = times.len() / 4;
    (!times.is_empty()).then(|| *times.select_nth_unstable(index).1)
}

mod as_list {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{Count, Counts};

    pub(super) fn serialize<S: Serializer>(counts: &Counts, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(counts)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Counts, D::Error> {
        Vec::<Count>::deserialize(deserializer).map(Counts::from_iter)
    }
}

#[cfg(test)]
mod tests;
