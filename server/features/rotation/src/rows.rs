//! The rows of rotations, in `Table::Works`: one for each rotation, and for each target the ids of its rotations.

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::event::Ulid;
use keyward_model::{Id, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::{Columns, Draft, Opened};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::rotation::{Rotation, RotationId};

/// The key prefix of rotations.
pub(crate) const PREFIX: &[u8] = b"rot/";
/// The most rotations that are kept for one target.
const KEPT_MAX: usize = 10;

/// Reads a rotation. The caller checks the right to see it.
///
/// # Errors
/// The node is sealed, or the row cannot be read.
pub fn load(worker: &Worker, id: RotationId) -> Result<Option<Rotation>, Refusal> {
    decode(worker.app.barrier.read(worker.reader(), Table::Works, &key(id))?)
}

/// Reads the newest rotation of a target. Only that one can be active.
///
/// # Errors
/// As [`load`].
pub fn latest(worker: &Worker, mount: Id, path: &str) -> Result<Option<Rotation>, Refusal> {
    ids(worker, mount, path)?.pop().map_or(Ok(None), |id| load(worker, id))
}

/// Like [`latest`], including the effects of all earlier commands.
///
/// # Errors
/// A row cannot be read.
pub fn latest_in(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<Option<Rotation>, Refusal> {
    let index = index_key(draft.keyring(), mount, path);
    ids_in(draft, &index)?.pop().map_or(Ok(None), |id| load_in(draft, id))
}

/// The ids of a target's rotations, oldest first.
///
/// # Errors
/// As [`load`].
pub fn ids(worker: &Worker, mount: Id, path: &str) -> Result<Vec<RotationId>, Refusal> {
    let barrier = &worker.app.barrier;
    let index = index_key(&*barrier.keyring()?, mount, path);
    Ok(decode(barrier.read(worker.reader(), Table::Works, &index)?)?.unwrap_or_default())
}

/// Whether a mount has any rotation.
pub(crate) fn in_mount(worker: &Worker, mount: Id) -> Result<bool, Refusal> {
    let folder = index_folder(&*worker.app.barrier.keyring()?, mount);
    Ok(worker.reader().has_child(Table::Works, &folder.0).map_err(storage)?)
}

/// Reads up to `limit` rotations that are older than `after`, newest first.
///
/// # Errors
/// As [`load`].
pub fn page(worker: &Worker, after: Option<RotationId>, limit: usize) -> Result<Vec<Rotation>, Refusal> {
    let (keys, after) = (worker.app.barrier.keyring()?, after.map(key));
    let rows = worker.reader().children(Table::Works, PREFIX, after.as_deref(), limit).map_err(storage)?;
    let mut rotations = Vec::with_capacity(rows.len());
    for row in rows {
        rotations.extend(decode::<Rotation>(Some(open(&keys, Table::Works, &row)?))?);
    }
    Ok(rotations)
}

/// Removes the rotations of a mount that is being removed, as many as `left` allows. Returns whether none remain.
///
/// # Errors
/// A row cannot be read.
pub fn forget_mount(draft: &mut Draft<'_>, mount: Id, left: &mut usize) -> Result<bool, Refusal> {
    let folder = index_folder(draft.keyring(), mount);
    for index in draft.keys_below(Table::Works, &folder.0, None, left.saturating_add(1))? {
        if *left == 0 {
            return Ok(false);
        }
        let ids = ids_in(draft, &index)?;
        *left = left.saturating_sub(ids.len() + 1);
        for id in ids {
            draft.remove(Table::Works, &key(id))?;
        }
        draft.remove(Table::Works, &index)?;
    }
    Ok(true)
}

pub(crate) fn load_in(draft: &mut Draft<'_>, id: RotationId) -> Result<Option<Rotation>, Refusal> {
    decode(draft.get(Table::Works, &key(id))?)
}

pub(crate) fn put(draft: &mut Draft<'_>, rotation: &Rotation) -> Result<(), Refusal> {
    let columns = Columns { due: rotation.due().map(|due| due.0), ..Columns::default() };
    Ok(draft.put(Table::Works, &key(rotation.id), columns, &encode(rotation)?)?)
}

/// Makes a rotation the newest of its target, and removes the oldest beyond [`KEPT_MAX`].
pub(crate) fn register(draft: &mut Draft<'_>, rotation: &Rotation) -> Result<(), Refusal> {
    let index = index_key(draft.keyring(), rotation.mount, &rotation.path);
    let mut ids = ids_in(draft, &index)?;
    ids.push(rotation.id);
    for oldest in ids.drain(..ids.len().saturating_sub(KEPT_MAX)) {
        draft.remove(Table::Works, &key(oldest))?;
    }
    Ok(draft.put(Table::Works, &index, Columns::default(), &encode(&ids)?)?)
}

/// Removes a finished rotation.
pub(crate) fn remove(draft: &mut Draft<'_>, rotation: &Rotation) -> Result<(), Refusal> {
    let index = index_key(draft.keyring(), rotation.mount, &rotation.path);
    let mut ids = ids_in(draft, &index)?;
    ids.retain(|id| *id != rotation.id);
    draft.remove(Table::Works, &key(rotation.id))?;
    if ids.is_empty() {
        return Ok(draft.remove(Table::Works, &index)?);
    }
    Ok(draft.put(Table::Works, &index, Columns::default(), &encode(&ids)?)?)
}

/// The bits are inverted, so that the newest rotation has the first key.
pub(crate) fn key(id: RotationId) -> Vec<u8> {
    [PREFIX, &(!id.0.0).to_be_bytes()].concat()
}

/// The inverse of [`key`]; `None` for the key of another kind of row.
pub(crate) fn id_of(key: &[u8]) -> Option<RotationId> {
    Some(RotationId(Ulid(!u128::from_be_bytes(key.strip_prefix(PREFIX)?.try_into().ok()?))))
}

pub(crate) fn index_folder(keyring: &Keyring, mount: Id) -> Id {
    keyring.names().folder(mount, b"\0rotations")
}

fn index_key(keyring: &Keyring, mount: Id, path: &str) -> Vec<u8> {
    keyring.names().key(index_folder(keyring, mount), path.as_bytes())
}

fn ids_in(draft: &mut Draft<'_>, index: &[u8]) -> Result<Vec<RotationId>, Refusal> {
    Ok(decode(draft.get(Table::Works, index)?)?.unwrap_or_default())
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(value).map_err(|error| Refusal::internal(error.to_string()))
}

fn decode<T: DeserializeOwned>(row: Option<Opened>) -> Result<Option<T>, Refusal> {
    let decoded = row.map(|row| serde_json::from_slice(row.body.expose())).transpose();
    decoded.map_err(|error| Refusal::damaged("row of a rotation", error))
}
