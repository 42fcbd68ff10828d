//! The record of versions that were destroyed on purpose. Each entry is written in the command that destroys.
//!
//! The rows are in `Table::Works`. They hold ids, numbers and times, and neither names nor values.
//!
//! A backup from before a destruction still has the value. This record lets a restore find such values, and erase them
//! again or leave them out: see `revived`.

mod revived;

use keyward_core::authorization::secret::{Authorization, ReadMetadata};
use keyward_core::error::Refusal;
use keyward_core::rows::{Records, decode, works};
use keyward_core::tables::mounts::Mount;
use keyward_crypto::Keyring;
use keyward_kv::{SecretRecord, Status, Version};
use keyward_model::{Id, Row, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_storage::Reader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use keyward_api::destructions::Scope;

pub use self::revived::{Destroyed, Revived};
use super::{KV2, SecretStore};
use crate::engines::kv1;

/// The key prefix of all rows of the record. It is also the key of the [`Coverage`].
pub const PREFIX: &[u8] = works::DESTROYED;
/// Rows that are read at once.
const PAGE_ROWS: usize = 1024;

/// One destruction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Destruction {
    /// The time of its command.
    pub at: Timestamp,
    /// The kind of thing that was destroyed.
    pub scope: Scope,
    /// The id of the secret, or of the mount. Ids are random and never used again.
    pub id: Id,
    /// A keyed hash of the mount's id and the path.
    pub place: Id,
    /// The versions that lost their values.
    pub versions: Vec<VersionId>,
}

/// Identifies a version of a secret. The number alone does not: it is used again after a restore.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct VersionId {
    /// Its number.
    pub number: u64,
    /// The time of its write.
    pub created: Timestamp,
    /// The number of its blob, which differs if a version is imported twice.
    pub blob: u64,
}

/// The period for which the record is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Coverage {
    /// A time at which destructions were being recorded. The recording may have begun earlier.
    pub since: Timestamp,
    /// The time of the newest entry that was dropped.
    pub dropped_until: Option<Timestamp>,
}

impl Coverage {
    /// Reads it. A record without entries is complete from `now`.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn load(keys: &Keyring, reader: &Reader, now: Timestamp) -> Result<Self, Refusal> {
        let stored = reader.row(Table::Works, PREFIX).map_err(storage)?.map(|row| open_row(keys, &row));
        Ok(stored.transpose()?.unwrap_or(Self { since: now, dropped_until: None }))
    }

    /// The time from which no entry is missing.
    pub fn complete_from(self) -> Timestamp {
        self.since.max(self.dropped_until.unwrap_or_default())
    }
}

impl Destruction {
    /// Reads the whole record. Slow: call it on a thread of its own.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn all(keys: &Keyring, reader: &Reader) -> Result<Vec<Self>, Refusal> {
        let mut all = Vec::new();
        let mut after = PREFIX.to_vec();
        loop {
            let mut rows = reader.children(Table::Works, PREFIX, Some(&after), PAGE_ROWS).map_err(storage)?;
            for row in &rows {
                all.push(open_row(keys, row)?);
            }
            let Some(last) = rows.pop() else { return Ok(all) };
            after = last.key;
        }
    }

    /// Adds the entry, unless the record has it. All tenants have one record, in the rows of `default`,
    /// so that it outlasts a tenant.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn put(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        draft.in_default(|draft| {
            let key = self.key();
            if draft.exists(Table::Works, &key)? {
                return Ok(());
            }

            // The first entry also stores from when the record is complete.
            if !draft.exists(Table::Works, PREFIX)? {
                put_row(draft, PREFIX, &Coverage { since: draft.now(), dropped_until: None })?;
            }
            put_row(draft, &key, self)
        })
    }

    /// Drops entries, and notes that the record is incomplete up to their time.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn drop_all(draft: &mut Draft<'_>, entries: &[Self]) -> Result<(), Refusal> {
        let Some(row) = draft.get(Table::Works, PREFIX)? else { return Ok(()) };
        let mut coverage: Coverage = decode(row.body.expose())?;
        for entry in entries {
            draft.remove(Table::Works, &entry.key())?;
            coverage.dropped_until = coverage.dropped_until.max(Some(entry.at));
        }
        put_row(draft, PREFIX, &coverage)
    }

    /// The entries of one path are adjacent, the newest first.
    fn key(&self) -> Vec<u8> {
        let blob = self.versions.first().map_or(0, |version| version.blob);
        [PREFIX, &self.place.0, &(!self.at.0).to_be_bytes(), &self.id.0, &blob.to_be_bytes()].concat()
    }
}

impl From<&Version> for VersionId {
    fn from(version: &Version) -> Self {
        Self { number: version.number, created: version.created, blob: version.blob }
    }
}

impl SecretStore {
    /// The newest `limit` destructions at the path of a secret, including those of earlier secrets at that path.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn destructions(
        authorization: &Authorization<'_, ReadMetadata>,
        limit: usize,
    ) -> Result<Vec<Destruction>, Refusal> {
        let worker = authorization.worker();
        let keys = worker.app.barrier.keyring()?;
        let prefix = [PREFIX, &place(&keys, authorization.mount().id, authorization.path()).0].concat();
        let rows = worker.reader().children(Table::Works, &prefix, None, limit).map_err(storage)?;
        rows.iter().map(|row| open_row(&keys, row)).collect()
    }

    /// Records that the removal of a mount begins. One entry stands for all its secrets.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn record_mount_removal(draft: &mut Draft<'_>, mount: &Mount) -> Result<(), Refusal> {
        if is_own_kv(mount) { record(draft, Scope::Mount, mount.id, (mount.id, ""), Vec::new()) } else { Ok(()) }
    }
}

/// Records the versions that have a value in `before` and are destroyed in `after`.
pub(super) fn record_versions(
    draft: &mut Draft<'_>,
    location: (Id, &str),
    before: &SecretRecord,
    after: &SecretRecord,
) -> Result<(), Refusal> {
    let is_destroyed = |number| after.version(number).is_some_and(|version| version.status == Status::Destroyed);
    let versions: Vec<_> =
        before.stored().filter(|version| is_destroyed(version.number)).map(VersionId::from).collect();
    if versions.is_empty() { Ok(()) } else { record(draft, Scope::Versions, before.id, location, versions) }
}

/// Records the removal of a secret with its metadata.
pub(super) fn record_removal(
    draft: &mut Draft<'_>,
    location: (Id, &str),
    secret: &SecretRecord,
) -> Result<(), Refusal> {
    record(draft, Scope::Secret, secret.id, location, secret.stored().map(VersionId::from).collect())
}

fn record(
    draft: &mut Draft<'_>,
    scope: Scope,
    id: Id,
    (mount, path): (Id, &str),
    versions: Vec<VersionId>,
) -> Result<(), Refusal> {
    Destruction { at: draft.now(), scope, id, place: place(draft.keyring(), mount, path), versions }.put(draft)
}

fn is_own_kv(mount: &Mount) -> bool {
    [KV2, kv1::KIND, kv1::GENERIC.kind].contains(&&*mount.kind)
}

fn place(keys: &Keyring, mount: Id, path: &str) -> Id {
    keys.names().folder(mount, &[b"\0destroyed\0", path.as_bytes()].concat())
}

fn put_row(draft: &mut Draft<'_>, key: &[u8], body: &impl Serialize) -> Result<(), Refusal> {
    Records::new(Table::Works).put(draft, key, body)
}

fn open_row<T: DeserializeOwned>(keys: &Keyring, row: &Row) -> Result<T, Refusal> {
    decode(open(keys, Table::Works, row)?.body.expose())
}
