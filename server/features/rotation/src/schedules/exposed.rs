//! Versions that were read in an emergency. A secret is due for rotation while one of them is its current version.
//!
//! The rows are in `Table::Works`, under `~exposed/` and the hash of the path.

use keyward_core::error::Refusal;
use keyward_core::rows::{Records, works};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::error::storage;
use serde::{Deserialize, Serialize};

use super::rows;

const EXPOSED: Records<Exposed> = Records::new(Table::Works);

/// Seconds within which an exposed secret must be rotated.
pub const ROTATE_WITHIN_S: i64 = 24 * 3600;
/// The most versions that are remembered for one secret; the highest are kept.
const VERSIONS_MAX: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
struct Exposed {
    /// Another secret may have the path later.
    secret: Id,
    /// Each version, with the time since which it is due.
    versions: Vec<(u64, Timestamp)>,
}

/// Makes a secret due for rotation from the time `since`, for as long as one of `versions` is current. The caller has
/// required format 9.
///
/// # Errors
/// A row cannot be read or written.
pub fn add(
    draft: &mut Draft<'_>,
    (mount, path): (Id, &str),
    secret: Id,
    versions: &[u64],
    since: Timestamp,
) -> Result<(), Refusal> {
    let key = key(draft.keyring(), mount, path);
    let mut all =
        EXPOSED.get(draft, &key)?.filter(|row| row.secret == secret).map(|row| row.versions).unwrap_or_default();
    all.extend(versions.iter().map(|version| (*version, since)));
    // A second emergency does not move the deadline of the first.
    all.sort_unstable();
    all.dedup_by_key(|(version, _)| *version);
    all.drain(..all.len().saturating_sub(VERSIONS_MAX));
    EXPOSED.put(draft, &key, &Exposed { secret, versions: all })
}

/// Forgets the versions of a secret that became due at or before `until`.
///
/// # Errors
/// A row cannot be read or written.
pub fn forget(draft: &mut Draft<'_>, (mount, path): (Id, &str), until: Timestamp) -> Result<(), Refusal> {
    let key = key(draft.keyring(), mount, path);
    let Some(mut row) = EXPOSED.get(draft, &key)? else { return Ok(()) };
    row.versions.retain(|(_, since)| *since > until);
    if row.versions.is_empty() { EXPOSED.remove(draft, &key) } else { EXPOSED.put(draft, &key, &row) }
}

pub(super) fn any(worker: &Worker) -> Result<bool, Refusal> {
    Ok(worker.reader().has_child(Table::Works, works::EXPOSED).map_err(storage)?)
}

/// The time since which a version is due, if it was exposed.
pub(super) fn since(
    worker: &Worker,
    (mount, path): (Id, &str),
    secret: Id,
    version: u64,
) -> Result<Option<Timestamp>, Refusal> {
    let row = EXPOSED.find(worker, &key(&*worker.app.barrier.keyring()?, mount, path))?;
    let versions = row.filter(|row| row.secret == secret).map(|row| row.versions).unwrap_or_default();
    Ok(versions.into_iter().find(|(number, _)| *number == version).map(|(_, since)| since))
}

fn key(keyring: &Keyring, mount: Id, path: &str) -> Vec<u8> {
    [works::EXPOSED, &rows::hash(keyring, mount, path).0].concat()
}
