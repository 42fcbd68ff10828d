//! Edits of the other keys of a secret during its rotation.

use keyward_core::authorization::secret::{Authorization, Change, Read, Reason, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::formats;
use keyward_kv::keys::{is_kept, members};
use keyward_kv::{Expected, KvConfig, SecretRecord, Selector, Status, from_members};
use keyward_model::SecretBytes;
use keyward_state::Draft;

use super::{NOT_LIVE, lock};
use crate::store::rows;
use crate::store::write::{append_version, current_cas, live};

/// Fails if a rotation holds the secret, unless `value` becomes the current version and keeps the rotated keys.
pub(in crate::store) fn check(
    draft: &mut Draft<'_>,
    change: &Authorization<'_, Change>,
    record: &SecretRecord,
    value: &[u8],
) -> Result<(), Refusal> {
    let Some(rotation) = record.rotation else { return Ok(()) };
    let rotated = &record.keys.rotated;
    let gives_rotated_key = match change.operation() {
        Change::SetKey { key, .. } => rotated.contains(key),
        Change::Patch { data, .. } => members(data.expose()).keys().any(|name| rotated.iter().any(|key| key == name)),
        Change::Write { status: Status::Current, expires: None, .. } => true,
        _ => return Err(lock::active(rotation.id)),
    };
    // Accepting a given value confirms a guess, so only a caller who could read it may give it.
    let may_read = || {
        rows::check_reason(&record.attributes, Reason::Disclose).is_ok()
            && change.may(&Read::new(VersionSelector::Current, Reason::Copy))
    };
    if rotated.is_empty() || (gives_rotated_key && !may_read()) {
        return Err(lock::active(rotation.id));
    }
    let current = open(draft, record, Selector::Current).map_err(|_| lock::active(rotation.id))?;
    let old = members(current.expose());
    let new = members(value);
    let has_other_key = old.keys().chain(new.keys()).any(|name| rotated.iter().all(|key| key != name));
    let keeps_rotated_keys = rotated.iter().all(|key| is_kept(old.get(key.as_str()), new.get(key.as_str())));
    if has_other_key && keeps_rotated_keys { Ok(()) } else { Err(lock::active(rotation.id)) }
}

/// Points the `next` of a canary to a new pending version that has the edits, if there are any.
pub(in crate::store) fn update_next(
    draft: &mut Draft<'_>,
    record: &mut SecretRecord,
    config: &KvConfig,
) -> Result<(), Refusal> {
    let Some((lock, next)) = record.rotation.zip(record.aliases.next) else { return Ok(()) };
    if record.keys.rotated.is_empty() || next.version > record.current_number() {
        return Ok(());
    }
    merge(draft, record, config, lock.to, Status::Pending)?;
    let expected = Expected { version: Some(next.version), revision: None };
    record.set_alias("next", record.newest, expected, draft.now()).map_err(|error| Refusal::internal(error.to_string()))
}

/// Adds a version that has the edits, and the rotated keys of version `source`.
pub(super) fn merge(
    draft: &mut Draft<'_>,
    record: &mut SecretRecord,
    config: &KvConfig,
    source: u64,
    status: Status,
) -> Result<(), Refusal> {
    let edited = open(draft, record, Selector::Current)?;
    let rotated = open(draft, record, Selector::Version(source))?;
    let is_rotated = |name: &str| record.keys.rotated.iter().any(|key| key == name);
    let mut merged = members(edited.expose());
    merged.retain(|name, _| !is_rotated(name));
    merged.extend(members(rotated.expose()).into_iter().filter(|(name, _)| is_rotated(name)));
    let author = record.version(source).and_then(|version| version.created_by.clone());
    let expires = record.version(source).and_then(|version| version.expires);
    let value = from_members(&merged);
    let cas = current_cas(record);
    let number = append_version(draft, formats::VARIABLES, record, config, cas, (status, author), value.expose())?;
    if let Some(at) = expires {
        record.expire(number, at);
    }
    Ok(())
}

fn open(draft: &mut Draft<'_>, record: &SecretRecord, selector: Selector<'_>) -> Result<SecretBytes, Refusal> {
    let version = live(record, selector, draft.now())
        .map_err(|_| Refusal::explained(Problem::VERSION_STATE_CONFLICT, NOT_LIVE))?;
    rows::open_in(draft, record, version)
}
