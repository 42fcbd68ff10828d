//! The reads of a part of a node's secrets. At a limit, the counts of subjects are added to the secret's `others`, so
//! that its totals stay exact, and the table remembers until when it may therefore miss readers.

use keyward_model::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::Subject;
use crate::callers::{Caller, CallerSet, Origins};
use crate::days::{Day, Days};
use crate::eviction::{Cutoff, Lifetimes};
use crate::key::{SecretKey, Version};
use crate::left::TokenReads;
use crate::query::{Kind, Name};
use crate::ranges::{RANGES_MAX, Ranges};
use crate::read::{Read, ReadKind};
use crate::surge::Rate;

/// The tables of a node. Each has its share of each limit, so that an eviction is short.
pub(crate) const TABLES: usize = 256;
/// Most secrets of a node. At the limit, the quarter that was read longest ago is dropped.
pub(crate) const SECRETS_MAX: usize = 448_000;
/// Most counts of a node. Each is for one secret, version and subject. At the limit, up to a quarter of them are added
/// to `(others)`.
pub(crate) const COUNTS_MAX: usize = 512_000;
/// Most counts of one secret on a node. At the limit, up to a quarter of them are added to `(others)`.
pub(crate) const COUNTS_PER_SECRET_MAX: usize = 256;
/// Most counts of single keys of one secret on a node. Further keys count as all, so that they displace few readers.
const KEY_COUNTS_MAX: usize = 64;
/// Most watched versions. Beyond it, dropped counts of other secrets may delay the completion of a rotation.
const WATCHES_MAX: usize = 128_000;

/// A map with a fast, seeded hash function.
pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// The reads of one version by one subject, as members exchange them and as release 0.9.0 saved them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Total {
    pub(crate) version: Version,
    pub(crate) subject: Subject,
    pub(crate) reads: u64,
    pub(crate) last_read: Timestamp,
}

/// The reads of one version by one subject in one way.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) total: Total,
    pub(crate) way: ReadKind,
    pub(crate) days: Days,
    /// Stored at the end of the snapshot.
    #[serde(skip)]
    pub(crate) callers: CallerSet,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Secret {
    pub(crate) name: Option<(Name, Kind)>,
    pub(crate) last_read: Timestamp,
    /// Most secrets have one count, which then needs no allocation and no second cache miss.
    #[serde(with = "crate::file::as_list")]
    pub(crate) counts: SmallVec<Count, 1>,
    pub(crate) others: Option<Box<Others>>,
    /// The latest read that may be missing from `counts`, also from before the secret returned to the table.
    pub(crate) dropped_until: Option<Timestamp>,
}

/// The sum of a secret's dropped counts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Others {
    pub(crate) last_read: Timestamp,
    pub(crate) days: Days,
    /// Stored at the end of the snapshot.
    #[serde(skip)]
    pub(crate) ranges: Ranges,
}

/// A version that a rotation waits for. Only its own dropped counts make it incomplete, so that reads of other secrets
/// and versions cannot keep the rotation waiting.
#[derive(Debug)]
struct Watch {
    dropped_until: Option<Timestamp>,
    asked: Timestamp,
}

type Watches = HashMap<(SecretKey, u64), Watch>;

/// Its serialized form is part of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(crate) secrets: HashMap<SecretKey, Secret>,
    /// The number of counts in `secrets`.
    len: usize,
    /// The latest read of any secret that is no longer in `secrets`.
    pub(crate) dropped_until: Option<Timestamp>,
    /// Of the sensitive secrets.
    rates: HashMap<SecretKey, Rate>,
    #[serde(skip)]
    watches: Watches,
}

/// The table of a secret. The file depends on it.
pub(crate) fn table_of(key: SecretKey) -> usize {
    usize::from(key.0.iter().fold(0, |sum, byte| sum ^ byte))
}

impl Table {
    /// Adds a read, and returns the callers that were merged for it: see [`CallerSet::add`].
    pub(crate) fn add(
        &mut self,
        read: &Read<'_>,
        origins: Option<&Origins>,
        lifetimes: &Mutex<Lifetimes>,
    ) -> Vec<(Subject, Caller)> {
        let secret = secret(&mut self.secrets, read.key, read.at, self.dropped_until);
        secret.name.get_or_insert_with(|| (Name::new(read.mount.0, read.mount.1, read.path), read.kind));
        let count = secret.count(read.version, read.subject, read.way, &mut self.len);
        count.total.add(1, read.at);
        count.days.add(Day::of(read.at), read.flags.with_way(read.way), 1);
        let mut merged = Vec::from_iter(count.callers.add(origins, read.at).map(|it| (read.subject.clone(), it)));
        let len = secret.counts.len();
        if read.is_sensitive {
            self.rates.entry(read.key).or_insert_with(|| Rate::new(read.at)).add(1, read.at);
        }
        self.keep_limits(read.key, len, lifetimes);

        if len > COUNTS_PER_SECRET_MAX
            && let Some(others) = self.secrets.get_mut(&read.key).and_then(|secret| secret.others.as_mut())
        {
            for range in &mut others.ranges.all {
                while let Some(caller) = range.callers.pop_excess() {
                    merged.push((range.total.subject.clone(), caller));
                }
            }
        }
        merged
    }

    /// Adds the counts of another table.
    pub(crate) fn add_all(&mut self, other: Self, lifetimes: &Mutex<Lifetimes>) {
        if let Some(until) = other.dropped_until {
            // Secrets of this table may have been among the dropped ones.
            self.secrets.values_mut().for_each(|secret| secret.dropped_until = secret.dropped_until.max(Some(until)));
            self.dropped_until = self.dropped_until.max(Some(until));
        }
        for (key, rate) in other.rates {
            self.rates.entry(key).or_insert(rate);
        }
        other.secrets.into_iter().for_each(|(key, secret)| self.add_secret(key, secret, lifetimes));
    }

    pub(crate) fn add_secret(&mut self, key: SecretKey, new: Secret, lifetimes: &Mutex<Lifetimes>) {
        let secret = secret(&mut self.secrets, key, new.last_read, self.dropped_until);
        secret.name = new.name.or(secret.name.take());
        secret.dropped_until = secret.dropped_until.max(new.dropped_until);

        if let Some(others) = new.others {
            let sum = secret.others.get_or_insert_default();
            sum.add(others.last_read, &others.days);
            sum.ranges.lost_until = sum.ranges.lost_until.max(others.ranges.lost_until);
            sum.ranges.all.extend(others.ranges.all);
        }

        for Count { total, way, days, callers } in &new.counts {
            let count = secret.count(total.version, &total.subject, *way, &mut self.len);
            count.total.add(total.reads, total.last_read);
            count.days.add_all(days);
            count.callers.add_all(callers);
        }

        let len = secret.counts.len();
        self.keep_limits(key, len, lifetimes);
    }

    /// The readers of a secret, and the time until which some may have been dropped.
    pub(crate) fn of_secret(&self, key: SecretKey) -> (Vec<Total>, Option<Timestamp>) {
        (self.readers(key).cloned().collect(), self.dropped_until(key))
    }

    /// Like [`Table::of_secret`] for one version, which is watched from now on.
    pub(crate) fn watch(&mut self, key: SecretKey, number: u64, now: Timestamp) -> (Vec<Total>, Option<Timestamp>) {
        if self.watches.len() >= WATCHES_MAX / TABLES && !self.watches.contains_key(&(key, number)) {
            let cutoff = Cutoff::oldest(self.watches.values().map(|watch| watch.asked));
            self.watches.retain(|_, watch| !cutoff.drops(watch.asked, false));
        }
        let dropped_until = self.dropped_until(key);
        let watch = self.watches.entry((key, number)).or_insert(Watch { dropped_until, asked: now });
        watch.asked = now;
        let dropped_until = watch.dropped_until;
        (self.readers(key).filter(|total| total.version.number == number).cloned().collect(), dropped_until)
    }

    /// The reads of `previous-or-current`, which [`Self::of_secret`] leaves out.
    pub(crate) fn of_verifiers(&self, key: SecretKey) -> Vec<Total> {
        let counts = self.secrets.get(&key).into_iter().flat_map(|secret| &secret.counts);
        let optional = counts.filter(|count| count.way != ReadKind::Copied && count.total.version.is_optional());
        optional.map(|count| count.total.clone()).collect()
    }

    /// The reads of [`Self::of_secret`], by token.
    pub(crate) fn of_tokens(&self, key: SecretKey) -> Vec<TokenReads> {
        let counts = self.secrets.get(&key).into_iter().flat_map(|secret| &secret.counts);
        let mut all = Vec::new();
        for Count { total, callers, .. } in counts.filter(|count| count.is_use()) {
            for (token, reads, last_read) in callers.by_token(total.last_read) {
                all.push(TokenReads { token, total: Total { reads, last_read, ..total.clone() } });
            }
        }
        all
    }

    /// The number of sensitive secrets with a surge of reads.
    pub(crate) fn surges(&self, now: Timestamp) -> usize {
        self.rates.values().filter(|rate| rate.is_surge(now)).count()
    }

    fn readers(&self, key: SecretKey) -> impl Iterator<Item = &Total> {
        let counts = self.secrets.get(&key).into_iter().flat_map(|secret| &secret.counts);
        counts.filter(|count| count.is_use()).map(|count| &count.total)
    }

    fn dropped_until(&self, key: SecretKey) -> Option<Timestamp> {
        self.secrets.get(&key).map_or(self.dropped_until, |secret| secret.dropped_until)
    }

    /// `len` is the number of counts of the secret that was just added to.
    fn keep_limits(&mut self, key: SecretKey, len: usize, lifetimes: &Mutex<Lifetimes>) {
        if len > COUNTS_PER_SECRET_MAX {
            let ranges = self.secrets.values().filter_map(|secret| Some(secret.others.as_ref()?.ranges.all.len()));
            let room = &mut RANGES_MAX.saturating_sub(ranges.sum());
            let Some(secret) = self.secrets.get_mut(&key) else { return };
            let lifetimes = lifetimes.lock();
            while secret.counts.len() > COUNTS_PER_SECRET_MAX {
                let cutoff = cutoff(secret.counts.iter(), &lifetimes);
                self.len -=
                    secret.drop_counts(key, &mut self.watches, room, |count| count.is_dropped(cutoff, &lifetimes));
            }
        }

        if self.secrets.len() > SECRETS_MAX / TABLES {
            self.drop_secrets();
        }

        if self.len > COUNTS_MAX / TABLES {
            let lifetimes = lifetimes.lock();
            let cutoff = cutoff(self.secrets.values().flat_map(|secret| &secret.counts), &lifetimes);
            for (key, secret) in &mut self.secrets {
                self.len -=
                    secret.drop_counts(*key, &mut self.watches, &mut 0, |count| count.is_dropped(cutoff, &lifetimes));
            }
        }
    }

    fn drop_secrets(&mut self) {
        let cutoff = Cutoff::oldest(self.secrets.values().map(|secret| secret.last_read));
        for (key, mut secret) in self.secrets.extract_if(|_, secret| cutoff.drops(secret.last_read, false)) {
            self.len -= secret.drop_counts(key, &mut self.watches, &mut 0, |_| true);
            self.dropped_until = self.dropped_until.max(secret.dropped_until).max(Some(secret.last_read));
            self.rates.remove(&key);
        }
    }
}

/// Finds or adds a secret, and notes a read at `at`.
fn secret(
    secrets: &mut HashMap<SecretKey, Secret>,
    key: SecretKey,
    at: Timestamp,
    dropped_until: Option<Timestamp>,
) -> &mut Secret {
    let new = || Secret { name: None, last_read: at, counts: SmallVec::new(), others: None, dropped_until };
    let secret = secrets.entry(key).or_insert_with(new);
    secret.last_read = secret.last_read.max(at);
    secret
}

fn cutoff<'a>(counts: impl Iterator<Item = &'a Count>, lifetimes: &Lifetimes) -> Cutoff {
    Cutoff::of(counts.map(|count| (count.total.last_read, lifetimes.is_lasting(count.total.subject.id()))))
}

impl Secret {
    /// Finds a count, or adds an empty one and increments `len`.
    fn count(&mut self, version: Version, subject: &Subject, way: ReadKind, len: &mut usize) -> &mut Count {
        let id = subject.id();
        let is_same =
            |count: &Count| count.total.subject.id() == id && count.total.version == version && count.way == way;
        let known = self.counts.iter().position(is_same);
        let has_key = |version: Version| version != version.without_key() && !version.is_optional();
        let of_keys = self.counts.iter().filter(|count| has_key(count.total.version));
        if known.is_none() && has_key(version) && of_keys.count() >= KEY_COUNTS_MAX {
            return self.count(version.without_key(), subject, way, len);
        }

        let index = known.unwrap_or_else(|| {
            let total = Total { version, subject: subject.clone(), reads: 0, last_read: Timestamp(i64::MIN) };
            self.counts.push(Count { total, way, days: Days::default(), callers: CallerSet::default() });
            *len += 1;
            self.counts.len() - 1
        });
        &mut self.counts[index]
    }

    /// Adds the selected counts to `others`, and returns their number. `room` is for [`Ranges::add`].
    fn drop_counts(
        &mut self,
        key: SecretKey,
        watches: &mut Watches,
        room: &mut usize,
        is_dropped: impl Fn(&Count) -> bool,
    ) -> usize {
        let before = self.counts.len();
        self.counts.retain(|count| {
            if !is_dropped(count) {
                return true;
            }

            let last_read = count.total.last_read;
            let others = self.others.get_or_insert_default();
            others.add(last_read, &count.days);
            others.ranges.add(count, room);

            if count.is_use() {
                self.dropped_until = self.dropped_until.max(Some(last_read));
                if let Some(watch) = watches.get_mut(&(key, count.total.version.number)) {
                    watch.dropped_until = watch.dropped_until.max(Some(last_read));
                }
            }

            false
        });
        if self.counts.capacity() > 2 * self.counts.len() {
            self.counts.shrink_to_fit();
        }
        before - self.counts.len()
    }
}

impl Count {
    /// Whether a rotation waits for these reads.
    fn is_use(&self) -> bool {
        self.way != ReadKind::Copied && !self.total.version.is_optional()
    }

    fn is_dropped(&self, cutoff: Cutoff, lifetimes: &Lifetimes) -> bool {
        let last_read = self.total.last_read;

        // The first test saves looking up the subject of a count that is too recent anyway.
        cutoff.drops(last_read, false) && cutoff.drops(last_read, lifetimes.is_lasting(self.total.subject.id()))
    }
}

impl Total {
    fn add(&mut self, reads: u64, last_read: Timestamp) {
        self.reads = self.reads.saturating_add(reads);
        self.last_read = self.last_read.max(last_read);
    }
}

impl Others {
    fn add(&mut self, last_read: Timestamp, days: &Days) {
        self.last_read = self.last_read.max(last_read);
        self.days.add_all(days);
    }
}

#[cfg(test)]
mod tests;
