//! Counts a read in a buffer of its thread. Buffers are moved into the shared tables when they are full, and before the
//! tables are read.
//!
//! Locks are taken in this order: a buffer, a table, the lifetimes.

use std::fmt;
use std::hash::{BuildHasher as _, Hash, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use foldhash::fast::RandomState;
use keyward_model::{Id, Timestamp};

use crate::Subject;
use crate::days::Day;
use crate::denied::{DENIAL_TABLES, DenialTable, Denied, Times};
use crate::eviction::Lifetimes;
use crate::history::History;
use crate::key::{SecretKey, Version};
use crate::query::Kind;
use crate::read::{Flags, Read, ReadKind};
use crate::table::{HashMap, TABLES, Table, table_of};

/// Most counts in the buffer of one thread.
const BUFFERED_MAX: usize = 1024;
/// Most bytes of their paths.
const BUFFERED_BYTES_MAX: usize = 256 * 1024;
/// The tables of reads of a tenant other than `default`, which thus has a sixteenth of the limits. Part of its file.
const TENANT_TABLES: usize = 16;
/// The same for denials.
const TENANT_DENIAL_TABLES: usize = 4;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// The counts of one tenant on a node.
pub struct Counter {
    buffers: Box<[Aligned]>,
    pub(crate) tables: Box<[Mutex<Table>]>,
    pub(crate) denials: Box<[Mutex<DenialTable>]>,
    pub(crate) lifetimes: Mutex<Lifetimes>,
    pub(crate) history: Mutex<History>,
    /// Chooses the table of a denial.
    hasher: RandomState,
    has_unsaved_reads: AtomicBool,
    has_unsaved_denials: AtomicBool,
}

/// The kinds of counts that the file lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unsaved {
    pub(crate) reads: bool,
    pub(crate) denials: bool,
}

/// Two threads do not share a cache line. Another thread takes the lock only to empty the buffer.
#[derive(Default)]
#[repr(align(128))]
struct Aligned(Mutex<Buffer>);

#[derive(Default)]
struct Buffer {
    counts: HashMap<Key, Buffered>,
    /// The paths of all counts, so that a read allocates nothing.
    text: String,
}

#[derive(PartialEq, Eq)]
struct Key {
    secret: SecretKey,
    version: Version,
    subject: u64,
    day: Day,
    way: ReadKind,
    flags: Flags,
}

struct Buffered {
    reads: u64,
    last_read: Timestamp,
    subject: Subject,
    kind: Kind,
    is_sensitive: bool,
    mount: Id,
    mount_path: Range<usize>,
    path: Range<usize>,
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The secret's key and the subject's id are random already, so one word of them is enough.
        let secret = u128::from_le_bytes(self.secret.0) as u64;
        state.write_u64((secret ^ self.subject).wrapping_add(self.version.number));
    }
}

impl Counter {
    /// Creates a counter for this many threads. Further threads share their buffers.
    pub fn new(threads: usize) -> Self {
        Self::with_tables(threads, TABLES, DENIAL_TABLES)
    }

    /// Like [`Counter::new`], with the limits of a tenant other than `default`.
    pub(crate) fn for_tenant(threads: usize) -> Self {
        Self::with_tables(threads, TENANT_TABLES, TENANT_DENIAL_TABLES)
    }

    fn with_tables(threads: usize, tables: usize, denial_tables: usize) -> Self {
        Self {
            buffers: (0..threads.max(1)).map(|_| Aligned::default()).collect(),
            tables: (0..tables).map(|_| Mutex::default()).collect(),
            denials: (0..denial_tables).map(|_| Mutex::default()).collect(),
            lifetimes: Mutex::default(),
            history: Mutex::default(),
            hasher: RandomState::default(),
            has_unsaved_reads: AtomicBool::new(false),
            has_unsaved_denials: AtomicBool::new(false),
        }
    }

    pub(crate) fn threads(&self) -> usize {
        self.buffers.len()
    }

    /// Counts one read.
    pub fn count(&self, read: &Read<'_>) {
        let mut buffer = lock(&self.buffers[THREAD.with(|thread| *thread) % self.buffers.len()].0);
        let Buffer { counts, text } = &mut *buffer;
        let Read { key: secret, version, subject, way, flags, at, .. } = *read;
        let key = Key { secret, version, subject: subject.id(), day: Day::of(at), way, flags };
        let count = counts.entry(key).or_insert_with(|| Buffered {
            reads: 0,
            last_read: at,
            subject: subject.clone(),
            kind: read.kind,
            is_sensitive: read.is_sensitive,
            mount: read.mount.0,
            mount_path: push(text, read.mount.1),
            path: push(text, read.path),
        });
        count.reads += 1;
        count.last_read = count.last_read.max(at);
        if counts.len() >= BUFFERED_MAX || text.len() >= BUFFERED_BYTES_MAX {
            self.flush_buffer(&mut buffer);
        }
    }

    pub(crate) fn count_denial(&self, denied: Denied, at: Timestamp) {
        self.add_denials(denied, &Times::once(at));
        self.has_unsaved_denials.store(true, Ordering::SeqCst);
    }

    pub(crate) fn add_denials(&self, denied: Denied, times: &Times) {
        lock(&self.denials[self.hasher.hash_one(&denied) as usize % self.denials.len()]).add(denied, times);
    }

    /// Notes that reads of any secret up to `until` may be missing.
    pub(crate) fn add_gap(&self, until: Timestamp) {
        lock(&self.history).add_loss(until, true);
        self.has_unsaved_reads.store(true, Ordering::SeqCst);
    }

    /// Moves every read that was counted before this call into the tables.
    pub(crate) fn flush(&self) {
        self.buffers.iter().for_each(|buffer| self.flush_buffer(&mut lock(&buffer.0)));
    }

    /// The table of a secret, with every read that was counted before this call.
    pub(crate) fn table(&self, key: SecretKey) -> MutexGuard<'_, Table> {
        self.flush();
        lock(&self.tables[table_of(key) % self.tables.len()])
    }

    /// The number of sensitive secrets with a surge of reads.
    pub(crate) fn surges(&self, now: Timestamp) -> usize {
        self.flush();
        self.tables.iter().map(|table| lock(table).surges(now)).sum()
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.flush();
        self.has_unsaved_reads.load(Ordering::SeqCst) || self.has_unsaved_denials.load(Ordering::SeqCst)
    }

    /// Marks the tables as saved. To be called before they are read for that, so that no later count is missed.
    pub(crate) fn take_unsaved(&self) -> Unsaved {
        let take = |flag: &AtomicBool| flag.swap(false, Ordering::SeqCst);
        Unsaved { reads: take(&self.has_unsaved_reads), denials: take(&self.has_unsaved_denials) }
    }

    pub(crate) fn mark_unsaved(&self, unsaved: Unsaved) {
        self.has_unsaved_reads.fetch_or(unsaved.reads, Ordering::SeqCst);
        self.has_unsaved_denials.fetch_or(unsaved.denials, Ordering::SeqCst);
    }

    /// Drops all counts. Those that the file lacks become a loss.
    pub(crate) fn clear(&self, now: Timestamp) {
        // Held throughout, so that no read is dropped without being noticed as unsaved.
        let mut buffers: Vec<_> = self.buffers.iter().map(|buffer| lock(&buffer.0)).collect();
        buffers.iter_mut().for_each(|buffer| self.flush_buffer(buffer));
        self.tables.iter().for_each(|table| *lock(table) = Table::default());
        self.denials.iter().for_each(|table| *lock(table) = DenialTable::default());
        *lock(&self.lifetimes) = Lifetimes::default();
        let (unsaved, mut history) = (self.take_unsaved(), lock(&self.history));
        (history.losses, history.saved) = (Vec::new(), None);
        if unsaved.reads || unsaved.denials {
            history.add_loss(now, unsaved.reads);
            self.mark_unsaved(unsaved);
        }
    }

    fn flush_buffer(&self, Buffer { counts, text }: &mut Buffer) {
        if counts.is_empty() {
            return;
        }
        {
            let mut lifetimes = lock(&self.lifetimes);
            counts.iter().for_each(|(key, count)| lifetimes.note(key.subject, count.last_read));
        }
        for (Key { secret: key, version, way, flags, .. }, count) in counts.drain() {
            let read = Read {
                key,
                kind: count.kind,
                mount: (count.mount, &text[count.mount_path]),
                path: &text[count.path],
                is_sensitive: count.is_sensitive,
                version,
                subject: &count.subject,
                way,
                flags,
                at: count.last_read,
            };
            lock(&self.tables[table_of(key) % self.tables.len()]).add(&read, count.reads, &self.lifetimes);
        }
        text.clear();
        self.has_unsaved_reads.store(true, Ordering::SeqCst);
    }
}

fn push(text: &mut String, part: &str) -> Range<usize> {
    text.push_str(part);
    text.len() - part.len()..text.len()
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Counter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Target;

    #[test]
    fn no_read_is_lost_between_threads_and_queries() {
        let (counter, web) = (Counter::new(2), Subject::named("web"));
        let reads: Vec<_> = (0..BUFFERED_MAX + 10).map(|secret| Read::sample(secret, 1, &web, 1)).collect();
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| reads.iter().chain(&reads).for_each(|read| counter.count(read)));
            }
            (0..20).for_each(|_| counter.flush());
        });
        assert!(reads.iter().all(|read| counter.table(read.key).of_secret(read.key).0[0].reads == 6));
    }

    #[test]
    fn a_seal_is_a_gap_for_rotations_only_if_reads_were_unsaved() {
        let (counter, web) = (Counter::new(1), Subject::named("web"));
        let denied = Denied { subject: "web".into(), target: Target::Others, action: "".into(), reason: "".into() };
        let seal = |at| {
            counter.clear(Timestamp(at));
            let history = lock(&counter.history);
            (history.losses.len(), history.lost_until())
        };
        assert_eq!(seal(1), (0, None));
        counter.count_denial(denied, Timestamp(1));
        assert_eq!(seal(2), (1, None));
        let read = Read::sample(1, 1, &web, 0);
        counter.count(&read);
        assert_eq!([seal(3), seal(4)], [(1, Some(Timestamp(3))), (1, Some(Timestamp(4)))]);
        assert!(counter.table(read.key).secrets.is_empty());
    }

    #[test]
    fn only_sensitive_secrets_have_surges() {
        let (counter, web) = (Counter::new(1), Subject::named("web"));
        for (secret, is_sensitive, reads) in [(1, true, 200), (2, false, 200), (3, true, 5)] {
            (0..reads).for_each(|_| counter.count(&Read { is_sensitive, ..Read::sample(secret, 1, &web, 0) }));
        }
        assert_eq!([0, 600].map(|seconds| counter.surges(Timestamp(0).plus_seconds(seconds))), [1, 0]);
    }
}
