//! The row that says that a rotation holds a secret. For an external store it also has the old and the new value.
//!
//! The record of a local secret repeats the lock, so that its writes need no further lookup.

use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::rows::{remove_below, works};
use keyward_crypto::Keyring;
use keyward_kv::SecretRecord;
use keyward_model::event::Ulid;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::{Columns, Draft, Opened};

use super::Rotate;
use crate::migration;

/// A decoded row.
pub(super) struct Lock {
    pub(super) id: Ulid,
    from: u64,
    old: SecretBytes,
    new: SecretBytes,
}

/// The error for a change that the rotation `id` does not allow.
pub(in crate::store) fn active(id: Ulid) -> Refusal {
    Refusal::Explained(Problem::ROTATION_ACTIVE, Detail::Rotation(id))
}

/// Fails if a rotation holds the secret.
pub(in crate::store) fn ensure_unlocked(record: &SecretRecord) -> Result<(), Refusal> {
    record.rotation.map_or(Ok(()), |lock| Err(active(lock.id)))
}

/// Fails if a caller's change to a secret in an external store would disturb its rotation.
pub(in crate::store) fn check_external(authorization: &Authorization<'_, Change>) -> Result<(), Refusal> {
    let Some(lock) = load(authorization)? else { return Ok(()) };
    let is_older = |number: &i64| u64::try_from(*number).is_ok_and(|number| number < lock.from);
    match authorization.operation() {
        Change::ForwardMetadata(..) | Change::ForwardConfig(_) | Change::Undelete(_) => Ok(()),
        Change::DeleteVersions(numbers) | Change::Destroy(numbers) if numbers.iter().all(is_older) => Ok(()),
        _ => Err(active(lock.id)),
    }
}

/// The id of any rotation that holds a secret of the mount.
pub(super) fn any_in_mount(draft: &mut Draft<'_>, mount: Id) -> Result<Option<Ulid>, Refusal> {
    let folder = folder(draft.keyring(), mount);
    let Some(key) = draft.keys_below(Table::Works, &folder.0, None, 1)?.pop() else { return Ok(None) };
    Ok(decode(draft.get(Table::Works, &key)?)?.map(|lock| lock.id))
}

/// Removes up to `left` locks of a mount that is being removed. Returns whether none remain.
pub(in crate::store) fn clear(draft: &mut Draft<'_>, mount: Id, left: &mut usize) -> Result<bool, Refusal> {
    let folder = folder(draft.keyring(), mount);
    remove_below(draft, Table::Works, &folder.0, left)
}

/// Locks a secret. `values` are the old and the new value of a secret in an external store.
pub(super) fn put(
    draft: &mut Draft<'_>,
    authorization: &Authorization<'_, Rotate>,
    id: Ulid,
    from: u64,
    values: Option<(&[u8], &[u8])>,
) -> Result<(), Refusal> {
    if migration::is_changing_stores(draft, authorization.mount().id)? {
        return Err(Refusal::Unavailable("the mount is moving to another store: rotate when that is done".into()));
    }
    let ((old, new), key) = (values.unwrap_or_default(), key(draft.keyring(), authorization));
    let parts: [&[u8]; 5] = [&id.0.to_be_bytes(), &from.to_be_bytes(), &(old.len() as u64).to_be_bytes(), old, new];
    Ok(draft.put(Table::Works, &key, Columns::default(), SecretBytes::new(parts.concat()).expose())?)
}

pub(super) fn current(
    draft: &mut Draft<'_>,
    authorization: &Authorization<'_, Rotate>,
) -> Result<Option<Lock>, Refusal> {
    let key = key(draft.keyring(), authorization);
    decode(draft.get(Table::Works, &key)?)
}

pub(super) fn remove(draft: &mut Draft<'_>, authorization: &Authorization<'_, Rotate>) -> Result<(), Refusal> {
    let key = key(draft.keyring(), authorization);
    Ok(draft.remove(Table::Works, &key)?)
}

/// The new or the old value that the rotation `id` keeps for an external store.
pub(super) fn value(authorization: &Authorization<'_, Rotate>, id: Ulid, is_new: bool) -> Result<SecretBytes, Refusal> {
    let lock = load(authorization)?.filter(|lock| lock.id == id).ok_or_else(missing)?;
    Ok(if is_new { lock.new } else { lock.old })
}

pub(super) fn missing() -> Refusal {
    Refusal::explained(Problem::ROTATION_STATE_CONFLICT, "the rotation no longer holds its secret")
}

fn load<O>(authorization: &Authorization<'_, O>) -> Result<Option<Lock>, Refusal> {
    let (worker, barrier) = (authorization.worker(), &authorization.worker().app.barrier);
    decode(barrier.read(worker.reader(), Table::Works, &key(&*barrier.keyring()?, authorization))?)
}

fn folder(keyring: &Keyring, mount: Id) -> Id {
    keyring.names().folder(mount, works::ROTATION_LOCKS_LABEL)
}

fn key<O>(keyring: &Keyring, authorization: &Authorization<'_, O>) -> Vec<u8> {
    keyring.names().key(folder(keyring, authorization.mount().id), authorization.path().as_bytes())
}

fn decode(row: Option<Opened>) -> Result<Option<Lock>, Refusal> {
    let split = |body: &[u8]| {
        let (id, rest) = body.split_first_chunk()?;
        let (from, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (old, new) = rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
        let (old, new) = (SecretBytes::new(old.to_vec()), SecretBytes::new(new.to_vec()));
        Some(Lock { id: Ulid(u128::from_be_bytes(*id)), from: u64::from_be_bytes(*from), old, new })
    };
    row.map(|row| split(row.body.expose()).ok_or_else(|| Refusal::internal("the lock of a rotation is malformed")))
        .transpose()
}
