//! Counts a read in a buffer of its thread. Buffers are moved into the shared table when they are full, and before the
//! table is read.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyward_model::Timestamp;

use crate::key::{SecretKey, Version};
use crate::subject::Subject;
use crate::table::{Count, HashMap, Table};

/// Most counts in the buffer of one thread.
const BUFFERED_MAX: usize = 1024;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// The read counts of a node.
#[derive(Debug)]
pub struct Counter {
    buffers: Box<[Buffer]>,
    table: Mutex<Table>,
}

/// Aligned, so that two threads do not share a cache line. Another thread takes the lock only to empty the buffer.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Buffer(Mutex<HashMap<Key, Count>>);

#[derive(Debug, PartialEq, Eq)]
struct Key {
    secret: SecretKey,
    version: Version,
    subject: u64,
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
        Self { buffers: (0..threads.max(1)).map(|_| Buffer::default()).collect(), table: Mutex::default() }
    }

    /// Counts one read.
    pub fn count(&self, secret: SecretKey, version: Version, subject: &Subject, now: Timestamp) {
        self.count_by(secret, version, (subject.id, &subject.name), now);
    }

    /// Like [`Counter::count`], for the id and name of a subject as a session caches them.
    pub(crate) fn count_by(&self, secret: SecretKey, version: Version, (id, name): (u64, &Arc<str>), now: Timestamp) {
        let mut buffer = lock(&self.buffers[THREAD.with(|thread| *thread) % self.buffers.len()].0);
        let count = buffer.entry(Key { secret, version, subject: id }).or_insert_with(|| Count {
            version,
            subject: Subject { id, name: Arc::clone(name) },
            reads: 0,
            last_read: now,
        });
        count.reads += 1;
        count.last_read = count.last_read.max(now);
        if buffer.len() >= BUFFERED_MAX {
            self.flush(&mut buffer);
        }
    }

    /// The table, with every read that was counted before this call.
    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        self.buffers.iter().for_each(|buffer| self.flush(&mut lock(&buffer.0)));
        lock(&self.table)
    }

    fn flush(&self, buffer: &mut HashMap<Key, Count>) {
        if !buffer.is_empty() {
            let mut table = lock(&self.table);
            buffer.drain().for_each(|(key, count)| table.add(key.secret, count));
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use keyward_model::Id;

    use super::*;

    #[test]
    fn no_read_is_lost_between_threads_and_queries() {
        let (counter, web) = (Counter::new(2), Subject::named("web"));
        let keys: Vec<_> = (0..BUFFERED_MAX + 10).map(|n| SecretKey::of_path(Id::ZERO, &n.to_string())).collect();
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    keys.iter().chain(&keys).for_each(|key| counter.count(*key, 1.into(), &web, Timestamp(1)));
                });
            }
            (0..20).for_each(|_| drop(counter.table()));
        });
        let table = counter.table();
        assert!(keys.iter().all(|key| table.of_secret(*key).0[0].reads == 6));
    }
}
