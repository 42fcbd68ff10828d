//! The records of secrets that are read repeatedly. Their values stay encrypted.
//!
//! Each use of an entry asks the storage whether its row and blob are unchanged, so a cached read is never older than
//! an uncached one.
//!
//! A stamp (`SecretsStamp`) is the storage's token for the state from which an entry was read, and is passed back with
//! that question. All entries share one stamp, so a read under another one empties the cache.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::RandomState;
use keyward_core::authorization::secret::VersionSelector;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::cache_budget::CacheBudget;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_kv::SecretRecord;
use keyward_model::{Id, Table};
use keyward_storage::{Reader, SecretsStamp};
use parking_lot::{Mutex, RwLock};

use super::SecretStore;
use super::rows::{self, LoadedRecord, StoredRecord};

/// The part of the cache budget at which the cache is emptied.
const BUDGET_PERCENT: usize = 10;
/// Maximum size of one entry, so that a few cannot evict all others.
const ENTRY_BYTES_MAX: usize = 64 << 10;
/// The number of recent misses that are remembered. A secret enters at its second, so that a scan does not fill the cache.
const MISSES_MAX: usize = 14_000;

struct RecordCache {
    entries: RwLock<Entries>,
    misses: Mutex<HashSet<u32, RandomState>>,
    hasher: RandomState,
    share: Share,
}

#[derive(Default)]
struct Entries {
    /// The stamp of the states from which all entries were read.
    stamp: Option<SecretsStamp>,
    by_hash: HashMap<u64, Entry, RandomState>,
    /// The keys of `by_hash`, by the hash of the row's key.
    by_row: HashMap<u64, u64, RandomState>,
    bytes: usize,
}

struct Entry {
    mount: Id,
    path: Box<str>,
    stored: Arc<StoredRecord>,
}

impl FromApp for RecordCache {
    fn from_app(app: &App) -> Self {
        Self {
            entries: RwLock::default(),
            misses: Mutex::default(),
            hasher: RandomState::default(),
            share: CacheBudget::share(app, "secret records", BUDGET_PERCENT),
        }
    }
}

impl NodeState for RecordCache {
    fn on_seal(&self) {
        *self.entries.write() = Entries::default();
    }

    /// Reads do not depend on this. It wipes a deleted secret even if no read follows.
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table != Table::Secrets {
            return;
        }
        let row = self.hasher.hash_one(key);
        if !self.entries.read().by_row.contains_key(&row) {
            return;
        }

        let mut entries = self.entries.write();
        if let Some(hash) = entries.by_row.remove(&row) {
            entries.by_hash.remove(&hash);
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}

impl SecretStore {
    /// The number of records that a tenant has in its cache.
    pub fn cached_records(app: &App) -> usize {
        app.state::<RecordCache>().entries.read().by_hash.len()
    }
}

/// Like [`rows::find`]. Only the version that `selector` names may be opened.
pub(super) fn find<'a>(
    worker: &'a Worker,
    mount: Id,
    path: &str,
    selector: &VersionSelector,
) -> Result<Option<LoadedRecord<'a>>, Refusal> {
    let cache = worker.app.state::<RecordCache>();
    let hash = cache.hasher.hash_one((mount.0, path));

    // An entry has only the blob of the current version. Any other is read from a state that has the same record.
    let state = if matches!(selector, VersionSelector::Current) { None } else { Some(worker.reader()) };
    if let Some(stored) = cache.get(worker, state, hash, mount, path) {
        return Ok(Some(LoadedRecord { stored, state, keys: worker.app.barrier.keyring()? }));
    }

    let found = rows::find(worker, mount, path)?;
    let state = found.as_ref().and_then(|found| found.state).unwrap_or_else(|| worker.reader());
    let Some(stamp) = state.secrets_stamp() else { return Ok(found) };

    let admitted = found.as_ref().filter(|found| {
        cache.note_miss(hash) && is_cacheable(found) && state.is_secret_unchanged(&stamp, &found.key, found.head)
    });
    let entry = admitted.map(|found| Entry { mount, path: path.into(), stored: Arc::clone(&found.stored) });
    cache.update(worker, &stamp, hash, entry);
    Ok(found)
}

/// The latest record of a secret, if it is in the cache.
pub(super) fn peek(worker: &Worker, mount: Id, path: &str) -> Option<Arc<StoredRecord>> {
    let cache = worker.app.state::<RecordCache>();
    cache.get(worker, None, cache.hasher.hash_one((mount.0, path)), mount, path)
}

impl RecordCache {
    /// Returns a record if it is that of the latest state, and of the earlier `state` too.
    fn get(
        &self,
        worker: &Worker,
        state: Option<&Reader>,
        hash: u64,
        mount: Id,
        path: &str,
    ) -> Option<Arc<StoredRecord>> {
        let entries = self.entries.read();
        let Entry { stored, .. } = entries.by_hash.get(&hash).filter(|it| it.mount == mount && *it.path == *path)?;
        let is_valid = state.is_none_or(|state| state.secrets_stamp() == entries.stamp)
            && worker.reader.is_secret_unchanged(entries.stamp.as_ref()?, &stored.key, stored.head);
        is_valid.then(|| Arc::clone(stored))
    }

    /// Returns whether the same secret was missed recently.
    fn note_miss(&self, hash: u64) -> bool {
        let mut misses = self.misses.lock();
        if misses.len() >= MISSES_MAX {
            misses.clear();
        }
        !misses.insert((hash >> 32) as u32)
    }

    /// Drops the entries of another stamp, which may hold deleted data, and adds `entry`.
    fn update(&self, worker: &Worker, stamp: &SecretsStamp, hash: u64, entry: Option<Entry>) {
        let is_current = |it: &Entry| worker.reader.is_secret_unchanged(stamp, &it.stored.key, it.stored.head);
        let stamp = Some(stamp.clone());
        if entry.is_none() && self.entries.read().stamp == stamp {
            return;
        }

        let mut entries = self.entries.write();
        let mut evicted = None;
        if entries.stamp != stamp || self.share.is_full(entries.bytes) {
            evicted = Some(std::mem::replace(&mut *entries, Entries { stamp, ..Entries::default() }));
        }

        // A seal drops the keys, and a change becomes visible, before either takes this lock.
        if let Some(entry) = entry
            && worker.app.barrier.keyring().is_ok()
            && is_current(&entry)
        {
            entries.by_row.insert(self.hasher.hash_one(entry.stored.key.as_slice()), hash);
            entries.bytes += entry.path.len() + bytes(&entry.stored);
            entries.by_hash.insert(hash, entry);
        }

        // Other threads must not wait while the memory is wiped.
        drop(entries);
        drop(evicted);
    }
}

/// Whether a record is small enough, and comes with the blob of its current version.
fn is_cacheable(stored: &StoredRecord) -> bool {
    let current = stored.record.version(stored.record.current_number());
    current.is_some_and(|version| stored.head == Some(version.blob)) && bytes(stored) <= ENTRY_BYTES_MAX
}

/// Estimates the memory of a record, which is a few times larger than its row.
fn bytes(stored: &StoredRecord) -> usize {
    let blob = stored.blob.as_ref().map_or(0, |blob| blob.wrapped.len() + blob.payload.len());
    size_of::<(Entry, StoredRecord, SecretRecord)>() + stored.key.len() + 4 * stored.body_bytes + blob
}
