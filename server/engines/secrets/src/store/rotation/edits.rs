//! Edits of the other keys of a secret during its rotation.
//!
//! A rotation holds only the keys that it replaces, so a write that leaves those alone is accepted. The versions that
//! the rotation made or remembered then lack that edit. So before one of them is served, `merge` builds a new version
//! from the current value and the rotated keys of that one.

use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::{Problem, Refusal};
use keyward_kv::holding::VersionSet;
use keyward_kv::keys::{is_kept, members};
use keyward_kv::{Expected, KeyRotation, KvConfig, SecretRecord, Status, from_members, is_same};
use keyward_model::SecretBytes;
use keyward_providers::kv::RequestedVersion;
use keyward_state::Draft;

use super::{NOT_LIVE, lock};
use crate::store::external::read_internally;
use crate::store::rows;
use crate::store::write::{append_version, current_cas};

/// Fails if a rotation holds the secret, unless `value` becomes the current version and keeps the rotated keys.
pub(in crate::store) fn check(
    draft: &mut Draft<'_>,
    change: &Authorization<'_, Change>,
    record: &SecretRecord,
    value: &[u8],
) -> Result<(), Refusal> {
    let Some(newest) = record.rotation else { return Ok(()) };
    let rotations = record.rotations();
    let holder = |is_meant: &dyn Fn(&str) -> bool| {
        rotations.iter().find(|it| it.keys.iter().any(|key| is_meant(key))).map(|it| it.lock.id)
    };
    let holder_of_given_key = match change.operation() {
        Change::SetKeys { keys, .. } => holder(&|name| keys.contains_key(name)),
        Change::Patch { data, .. } => {
            let given = members(data.expose());
            holder(&|name| given.contains_key(name))
        }
        Change::Write { status: Status::Current, expires: None, .. } => holder(&|_| true),
        _ => return Err(lock::active(newest.id)),
    };

    // Accepting a given value confirms a guess, so only a caller who could read it may give it.
    let may_read = || rows::is_disclosed(&record.attributes) && change.may_read(None).unwrap_or(false);
    let rotated = &record.keys.rotated;
    let refusal = lock::active(holder_of_given_key.unwrap_or(newest.id));
    if rotated.is_empty() || (holder_of_given_key.is_some() && !may_read()) {
        return Err(refusal);
    }

    let Ok(current) = open(draft, record, record.current_number()) else { return Err(refusal) };
    let old = members(current.expose());
    let new = members(value);
    if let Some(id) = holder(&|name| !is_kept(old.get(name), new.get(name))) {
        return Err(lock::active(id));
    }

    let has_other_key = old.keys().chain(new.keys()).any(|name| rotated.iter().all(|key| key != name));
    if has_other_key { Ok(()) } else { Err(refusal) }
}

/// Like [`check`], for any change of a caller to a secret in an external store. It does not ask the store.
pub(in crate::store) fn check_external(change: &Authorization<'_, Change>) -> Result<(), Refusal> {
    for lock in lock::load(change)? {
        let is_older = |number: &i64| u64::try_from(*number).is_ok_and(|number| number < lock.from);
        let is_rotated = |name: &str| lock.keys.iter().any(|key| key == name);
        let is_allowed = match change.operation() {
            Change::ForwardMetadata(..) | Change::ForwardConfig(_) | Change::Undelete(_) => true,
            Change::DeleteVersions(numbers) | Change::Destroy(numbers) => numbers.iter().all(is_older),
            _ if lock.keys.is_empty() => false,
            Change::SetKeys { keys, .. } => !keys.keys().any(|name| is_rotated(name)),
            Change::Patch { data, .. } => !members(data.expose()).keys().any(|name| is_rotated(name)),
            // Accepting a given value confirms a guess, so only a caller who could read it may give it.
            Change::Write { .. } => change.may_read(None).unwrap_or(false),
            _ => false,
        };
        if !is_allowed {
            return Err(lock::active(lock.id));
        }
    }
    Ok(())
}

/// Follows [`check_external`]. Fails if a caller's write of a whole value changes a rotated key.
pub(in crate::store) async fn check_external_value(change: &Authorization<'_, Change>) -> Result<(), Refusal> {
    let (Change::Write { data, .. }, Some(_)) = (change.operation(), change.session()) else { return Ok(()) };
    let locks = lock::load(change)?;
    if locks.is_empty() {
        return Ok(());
    }
    let current = Box::pin(read_internally(change, RequestedVersion::Current)).await?.data;
    locks.iter().find(|lock| !lock.is_same(data, &current)).map_or(Ok(()), |lock| Err(lock::active(lock.id)))
}

/// The versions into which edits have carried the new values, even if those equal the old ones.
pub(super) fn with_new_keys(record: &SecretRecord, rotation: &KeyRotation) -> VersionSet {
    if rotation.is_overlapping {
        return (rotation.lock.to..=record.newest).into();
    }
    let pending = record.stored().filter(|it| rotation.is_canary && it.status == Status::Pending).map(|it| it.number);
    let is_staged = |number: u64| record.concurrent.iter().any(|other| other.staged == number);
    pending.filter(|number| *number > rotation.staged && !is_staged(*number)).collect()
}

/// Points the `next` of a canary to a new pending version that has the edits, if there are any.
pub(in crate::store) fn update_next(
    draft: &mut Draft<'_>,
    record: &mut SecretRecord,
    config: &KvConfig,
) -> Result<(), Refusal> {
    let canary = record.rotations().into_iter().find(|rotation| rotation.is_canary);
    let Some((canary, next)) = canary.zip(record.aliases.next) else { return Ok(()) };
    if canary.keys.is_empty() || next.version > record.current_number() {
        return Ok(());
    }
    merge(draft, record, config, &[(&canary, canary.lock.to)], Status::Pending)?;
    let expected = Expected { version: Some(next.version), revision: None };
    record.set_alias("next", record.newest, expected, draft.now()).map_err(Refusal::internal)
}

/// Keeps the old values of all overlaps under `previous`, although another rotation has moved or disabled that.
pub(super) fn update_previous(
    draft: &mut Draft<'_>,
    record: &mut SecretRecord,
    config: &KvConfig,
) -> Result<(), Refusal> {
    let rotations = record.concurrent.clone();
    let sources: Vec<_> = rotations.iter().filter(|it| it.is_overlapping).map(|it| (it, it.lock.from)).collect();
    if sources.is_empty() {
        return Ok(());
    }
    // An old value that has expired is not served again.
    let Ok(wanted) = merged(draft, record, &sources) else { return Ok(()) };

    // The choice of an earlier version would confirm a guess of its value.
    let first = sources.iter().map(|(_, from)| *from).min();
    let previous = record.stored().filter(|it| it.status == Status::Previous && Some(it.number) >= first);
    let found = previous
        .map(|version| version.number)
        .find(|number| open(draft, record, *number).is_ok_and(|value| is_same(value.expose(), wanted.expose())));
    if found.is_none() {
        merge(draft, record, config, &sources, Status::Pending)?;
    }
    record.set_previous(found.unwrap_or(record.newest));
    Ok(())
}

/// Adds a version that has the edits, and the keys of each rotation as they are in the version beside it.
pub(super) fn merge(
    draft: &mut Draft<'_>,
    record: &mut SecretRecord,
    config: &KvConfig,
    sources: &[(&KeyRotation, u64)],
    status: Status,
) -> Result<(), Refusal> {
    let value = merged(draft, record, sources)?;
    let versions = || sources.iter().filter_map(|(_, number)| record.version(*number));
    let author = versions().find_map(|version| version.created_by.clone());
    let expires = versions().filter_map(|version| version.expires).min();

    let cas = current_cas(record);
    let number = append_version(draft, record, config, cas, (status, author), value.expose())?;
    if let Some(at) = expires {
        record.expire(number, at);
    }
    Ok(())
}

fn merged(
    draft: &mut Draft<'_>,
    record: &SecretRecord,
    sources: &[(&KeyRotation, u64)],
) -> Result<SecretBytes, Refusal> {
    let mut value = open(draft, record, record.current_number())?;
    for (rotation, number) in sources {
        value = with_keys_of(&value, &open(draft, record, *number)?, &rotation.keys);
    }
    Ok(value)
}

/// Returns `value` in its stored form, with `keys` as they are in `source`.
pub(in crate::store) fn with_keys_of(value: &SecretBytes, source: &SecretBytes, keys: &[String]) -> SecretBytes {
    let is_taken = |name: &str| keys.iter().any(|key| key == name);
    let mut all = members(value.expose());
    all.retain(|name, _| !is_taken(name));
    all.extend(members(source.expose()).into_iter().filter(|(name, _)| is_taken(name)));
    from_members(&all)
}

/// The object that has only these keys of `source`, in its stored form.
pub(in crate::store) fn only_keys(source: &SecretBytes, keys: &[String]) -> SecretBytes {
    with_keys_of(&SecretBytes::new(Vec::new()), source, keys)
}

/// Opens a disabled version too: only the rotation of another key can have disabled one that a rotation holds.
fn open(draft: &mut Draft<'_>, record: &SecretRecord, number: u64) -> Result<SecretBytes, Refusal> {
    let version = record.stored_version(number).filter(|it| !it.is_deleted(draft.now()));
    rows::open_in(draft, record, version.ok_or(Refusal::explained(Problem::VERSION_STATE_CONFLICT, NOT_LIVE))?)
}

/// Whether the writer could read the current value, if need be by stating a purpose.
pub(super) fn may_compare<O>(change: &Authorization<'_, O>) -> bool {
    let Some(caller) = change.authorizer() else { return true };
    caller.with_any_purpose().may_read(change.mount(), change.path(), None).unwrap_or(false)
}
