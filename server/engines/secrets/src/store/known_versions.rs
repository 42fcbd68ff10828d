//! The versions that comparisons have fetched from external stores, so that the next one reads only metadata.
//!
//! No client is served from here. An entry counts only while the store lists its version unchanged, and its value is
//! encrypted.

#![expect(clippy::disallowed_methods, reason = "values are sealed and opened for the secret store's own comparisons")]

use std::collections::BTreeMap;

use keyward_core::authorization::secret::{Authorization, ReadMetadata};
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::cache_budget::CacheBudget;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretBytes, Timestamp, VersionBlob};
use keyward_providers::kv::{RequestedVersion, Version};
use parking_lot::Mutex;

use super::external;
use crate::migration::source::unless_absent;

/// The part of the cache budget at which no more versions are added. Evicting would not help a walk that repeats.
const BUDGET_PERCENT: usize = 25;
/// Seconds for which an unused version is kept. Schedules use theirs every ten minutes.
const UNUSED_VERSION_KEPT_S: i64 = 60 * 60;
/// Seconds between two searches for unused versions.
const SWEEP_INTERVAL_S: i64 = 60;

/// A mount, a path and the number of a version.
type Key = (Id, String, u64);

struct KnownVersions {
    entries: Mutex<Entries>,
    share: Share,
}

#[derive(Default)]
struct Entries {
    by_key: BTreeMap<Key, Entry>,
    bytes: usize,
    swept_at: Timestamp,
}

#[derive(Clone)]
struct Entry {
    /// Other settings may lead to another store.
    store_revision: u64,
    /// Its time of creation tells it from the same version of a removed secret.
    listed: Version,
    /// `None` if the version is deleted.
    value: Option<VersionBlob>,
    used_at: Timestamp,
}

/// Returns the value of a version that the store has just listed, unless the store does not serve it.
pub(super) async fn read(
    secret: &Authorization<'_, ReadMetadata>,
    listed: &Version,
) -> Result<Option<SecretBytes>, Refusal> {
    let app = &secret.worker().app;
    let mount = secret.mount();
    let known = app.state::<KnownVersions>();
    let key = (mount.id, secret.path().to_owned(), listed.number);
    let now = app.barrier.now();

    if let Some(entry) = known.get(&key, now)
        && entry.store_revision == mount.store_revision
        && entry.listed == *listed
    {
        let Some(blob) = entry.value else { return Ok(None) };

        // Only the store knows whether a scheduled deletion has taken effect. A destroyed epoch opens nothing.
        if listed.deletion.is_none_or(|time| now < time)
            && let Ok(value) = app.barrier.keyring()?.open_version(mount.id, key.2, &blob.wrapped, &blob.payload)
        {
            return Ok(Some(value));
        }
    }

    let found = unless_absent(external::read_internally(secret, RequestedVersion::Version(listed.number)).await)?;

    // The secret may have changed between the two requests.
    let is_as_listed = match &found {
        Some(value) => value.version.as_ref() == Some(listed),
        None => listed.deletion.is_some_and(|time| time <= now),
    };
    let value = found.map(|value| value.data);
    if is_as_listed {
        let keyring = app.barrier.keyring()?;
        let sealed =
            value.as_ref().map(|value| keyring.seal_version(mount.id, key.2, value.expose(), app.barrier.entropy()));
        let entry = Entry { store_revision: mount.store_revision, listed: listed.clone(), value: sealed, used_at: now };
        known.put(key, entry);
    }
    Ok(value)
}

/// Drops the versions of a secret, some of which are being destroyed.
pub(super) fn forget(worker: &Worker, mount: Id, path: &str) {
    let mut entries = worker.app.state::<KnownVersions>().entries.lock();
    let versions = (mount, path.to_owned(), 0)..=(mount, path.to_owned(), u64::MAX);
    let keys: Vec<Key> = entries.by_key.range(versions).map(|(key, _)| key.clone()).collect();
    for key in &keys {
        entries.remove(key);
    }
}

/// Drops the versions that nothing compares any more, such as those that were destroyed directly in their store.
pub(crate) fn forget_unused(worker: &Worker) {
    let known = worker.app.state::<KnownVersions>();
    let now = worker.app.barrier.now();
    let mut entries = known.entries.lock();
    if (entries.swept_at..entries.swept_at.plus_seconds(SWEEP_INTERVAL_S)).contains(&now) {
        return;
    }

    entries.swept_at = now;
    entries.by_key.retain(|_, entry| now < entry.used_at.plus_seconds(UNUSED_VERSION_KEPT_S));
    entries.bytes = entries.by_key.iter().map(|(key, entry)| bytes_of(key, entry)).sum();
    known.share.limit(entries.bytes);
}

impl KnownVersions {
    fn get(&self, key: &Key, now: Timestamp) -> Option<Entry> {
        let mut entries = self.entries.lock();
        let entry = entries.by_key.get_mut(key)?;
        entry.used_at = now;
        Some(entry.clone())
    }

    fn put(&self, key: Key, entry: Entry) {
        let mut entries = self.entries.lock();
        entries.remove(&key);
        if self.share.is_full(entries.bytes) {
            return;
        }
        entries.bytes += bytes_of(&key, &entry);
        entries.by_key.insert(key, entry);
    }
}

impl Entries {
    fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.by_key.remove(key) {
            self.bytes -= bytes_of(key, &entry);
        }
    }
}

fn bytes_of(key: &Key, entry: &Entry) -> usize {
    let value = entry.value.as_ref().map_or(0, |blob| blob.wrapped.len() + blob.payload.len());
    size_of::<(Key, Entry)>() + key.1.len() + value
}

impl FromApp for KnownVersions {
    fn from_app(app: &App) -> Self {
        Self { entries: Mutex::default(), share: CacheBudget::share(app, "versions of other stores", BUDGET_PERCENT) }
    }
}

impl NodeState for KnownVersions {
    fn on_seal(&self) {
        *self.entries.lock() = Entries::default();
    }
}
