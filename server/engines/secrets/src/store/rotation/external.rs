//! Rotation in an external store. Every write has a check-and-set, so at most one of its attempts takes effect, and a read
//! shows whether one did.
//!
//! Such a store has no pending versions. So the old and the new value wait in the rotation's lock row here, and a
//! promotion or rollback writes one of them as the store's next version.

use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::{Problem, Refusal};
use keyward_kv::holding::VersionSet;
use keyward_kv::keys::{is_kept, members};
use keyward_kv::{Version, from_stored, to_stored};
use keyward_model::SecretBytes;
use keyward_model::event::Ulid;
use keyward_providers::Fault;
use keyward_providers::kv::RequestedVersion;
use keyward_state::Draft;

use super::edits::{check_external, may_compare, only_keys, with_keys_of};
use super::lock::{self, Lock};
use super::{NewKey, Rotate, replace_keys};
use crate::migration::source::unless_absent;
use crate::store::external::read_internally;
use crate::store::variables::Edit;
use crate::store::{Fetched, SecretStore, Stance, leaked};

/// The old and the new value of a secret, which only the store can open.
#[derive(Debug)]
pub struct ExternalValues {
    /// The current version.
    pub from: u64,
    /// The keys that change.
    pub keys: Vec<String>,
    /// The versions that may have an old value.
    pub old_versions: VersionSet,
    old: SecretBytes,
    new: SecretBytes,
}

/// The successor of a version in an external store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Written {
    /// There is none.
    Nothing,
    /// The rotation's value, as this version.
    Version(u64),
    /// Somebody else wrote, or removed the secret.
    Other,
}

/// The versions in a store that may have an old value.
#[derive(Default)]
struct OldVersions {
    all: VersionSet,
    /// All versions that the store serves, with any value.
    served: VersionSet,
    current: u64,
}

impl SecretStore {
    /// Reads the current value from the store and makes the new one.
    ///
    /// # Errors
    /// The store fails or has no such secret; a key is missing or denied.
    pub async fn prepare_external(
        authorization: &Authorization<'_, Rotate>,
        new_keys: &[NewKey],
    ) -> Result<ExternalValues, Refusal> {
        let current = read_internally(authorization, RequestedVersion::Current).await?;
        let from = current.version.ok_or(Refusal::Problem(Problem::PROVIDER_NOT_SUPPORTED))?.number;
        let (new, keys) = replace_keys(authorization, &current.data, new_keys)?;
        super::ensure_new(authorization, &current.data, &keys, new_keys)?;
        let new = from_stored(new);

        // Without a comparison, the rotation waits for the readers of all versions. Its result would tell a caller who
        // may not read whether a stored guess was right.
        let mut old_versions = VersionSet::from(1..=from);
        if may_compare(authorization)
            && let Ok(found) = compare(authorization, &current.data, &new, &keys).await
        {
            old_versions = found.all;
        }
        Ok(ExternalValues { from, keys, old_versions, old: current.data, new })
    }

    /// The versions that the store serves with a new or an old value of the rotation `id` in `keys`, and whether the
    /// current version is one of them. Those in `assumed` count whatever they hold, once a later one is current.
    ///
    /// # Errors
    /// The store fails.
    pub async fn served_versions(
        authorization: &Authorization<'_, Rotate>,
        id: Ulid,
        keys: &[String],
        is_new: bool,
        assumed: &VersionSet,
    ) -> Result<(VersionSet, bool), Refusal> {
        let lock = lock::find(authorization, id)?;
        let OldVersions { all, served, current } =
            compare(authorization, lock.value(is_new), lock.value(!is_new), keys).await?;

        // A secret that was removed and written again uses the numbers anew.
        let is_assumed = |number: u64| assumed.contains(number) && number.max(lock.from) < current;
        let found: VersionSet = served.iter().filter(|number| all.contains(*number) || is_assumed(*number)).collect();
        let is_current = found.contains(current);
        Ok((found, is_current))
    }

    /// Keeps both values, and locks the secret for the rotation `id`.
    ///
    /// # Errors
    /// A key is locked, the mount is being migrated, or the values are too large.
    pub fn stage_external(
        draft: &mut Draft<'_>,
        authorization: &Authorization<'_, Rotate>,
        id: Ulid,
        values: &ExternalValues,
    ) -> Result<(), Refusal> {
        let keys = values.keys.clone();
        let mut locks = lock::current(draft, authorization)?;
        if let Some(other) = locks.iter().find(|it| it.keys.is_empty() || it.keys.iter().any(|key| keys.contains(key)))
        {
            return Err(lock::active(other.id));
        }

        let copy = |value: &SecretBytes| SecretBytes::new(value.expose().clone());
        locks.push(Lock { id, from: values.from, keys, old: copy(&values.old), new: copy(&values.new) });
        Edit::of_rotation(&values.keys).audit(authorization)?;
        lock::put(draft, authorization, &locks)
    }

    /// Whether a rotation would refuse this change of a secret in an external store.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn is_held_external(change: &Authorization<'_, Change>) -> Result<bool, Refusal> {
        match check_external(change) {
            Err(refusal) if refusal.problem() == Problem::ROTATION_ACTIVE => Ok(true),
            other => other.map(|()| false),
        }
    }

    /// Checks the old values of the rotation `id` before a rollback writes them to the store.
    ///
    /// # Errors
    /// One has leaked, or a row cannot be read.
    pub async fn ensure_not_leaked_external(
        authorization: &Authorization<'_, Rotate>,
        id: Ulid,
    ) -> Result<(), Refusal> {
        let Some(lock) = lock::load(authorization)?.into_iter().find(|lock| lock.id == id) else { return Ok(()) };
        let mut old = to_stored(lock.old.expose());
        if !lock.keys.is_empty() {
            old = only_keys(&old, &lock.keys);
        }
        leaked::check_external_keys(authorization, old).await
    }

    /// Writes the new or the old value as the successor of version `after` or of later edits, unless an earlier attempt did.
    ///
    /// # Errors
    /// The store fails. The value may have been written.
    pub async fn write_rotated(
        authorization: &Authorization<'_, Rotate>,
        id: Ulid,
        mut after: u64,
        is_new: bool,
    ) -> Result<Written, Refusal> {
        let lock = lock::find(authorization, id)?;
        let mut value = to_stored(lock.value(is_new).expose());
        if !lock.keys.is_empty() {
            Edit::of_rotation(&lock.keys).audit(authorization)?;
        }

        // Edits of other keys since `after` are kept: only the rotated keys are replaced in the current version.
        if !lock.keys.is_empty()
            && let Some((number, edited)) = read(authorization, RequestedVersion::Current).await?
            && number >= after
            && lock.is_same(&edited, lock.value(!is_new))
        {
            value = with_keys_of(&edited, &value, &lock.keys);
            after = number;
        }

        // The check-and-set lets at most one attempt take effect.
        let write = authorization.reauthorize(Change::write(value, Some(i64::try_from(after).unwrap_or(i64::MAX))))?;
        let refusal = match Self::send(&write, &Stance::Unjudged).await.map(|sent| sent.answer.version) {
            Ok(Some(number)) => return Ok(Written::Version(number)),
            Ok(None) => Fault::Unconfirmed("its response has no version").into(),
            Err(Refusal::Store(fault)) if matches!(*fault, Fault::CasMismatch | Fault::Unconfirmed(_)) => {
                Refusal::Store(fault)
            }
            Err(refusal) => return Err(refusal),
        };

        // An earlier attempt, or this unconfirmed one, may have written the value.
        match Self::find_rotated(authorization, id, after, is_new).await? {
            Written::Nothing => Err(refusal),
            found => Ok(found),
        }
    }

    /// Finds out whether the new or the old value was written as the successor of version `after`.
    ///
    /// # Errors
    /// The store fails, or no longer has that successor.
    pub async fn find_rotated(
        authorization: &Authorization<'_, Rotate>,
        id: Ulid,
        after: u64,
        is_new: bool,
    ) -> Result<Written, Refusal> {
        let lock = lock::find(authorization, id)?;
        let is_ours = |data: &SecretBytes| lock.is_same(data, lock.value(is_new));
        let is_edit = |data: &SecretBytes| !lock.keys.is_empty() && lock.is_same(data, lock.value(!is_new));

        match read(authorization, RequestedVersion::Current).await? {
            Some((current, _)) if current == after => return Ok(Written::Nothing),
            Some((current, data)) if current > after && is_ours(&data) => return Ok(Written::Version(current)),
            Some((current, data)) if current > after && is_edit(&data) => return Ok(Written::Nothing),
            Some((current, _)) if current > after => {}
            _ => return Ok(Written::Other),
        }

        // A later version may have been patched from ours, and so depend on its credential.
        let why = "it is unknown whether the value was written: the store no longer has the version that would show it";
        let successor = read(authorization, RequestedVersion::Version(after + 1)).await?;
        let (number, data) = successor.ok_or(Refusal::explained(Problem::ROTATION_STATE_CONFLICT, why))?;
        Ok(if is_ours(&data) { Written::Version(number) } else { Written::Other })
    }

    /// Whether the store has a readable current version after `number`. A secret that was removed and written again may
    /// have that number as its current one.
    ///
    /// # Errors
    /// The store fails.
    pub async fn is_superseded(authorization: &Authorization<'_, Rotate>, number: u64) -> Result<bool, Refusal> {
        Ok(read(authorization, RequestedVersion::Current).await?.is_some_and(|(current, _)| current > number))
    }
}

async fn compare(
    authorization: &Authorization<'_, Rotate>,
    old: &SecretBytes,
    new: &SecretBytes,
    keys: &[String],
) -> Result<OldVersions, Refusal> {
    let worker = authorization.worker();
    let fetched = Box::pin(Fetched::one(worker, authorization.mount(), authorization.path())).await;
    let found = fetched.find(worker, authorization.mount().id, authorization.path())?;
    let Some(found) = found else { return Ok(OldVersions::default()) };
    let record = &found.record;
    let mut open = |version: &Version| found.open(version).ok();

    let old = members(old.expose());
    let new = members(new.expose());
    let mut all = VersionSet::default();
    for key in keys.iter().map(String::as_str) {
        let Some(value) = old.get(key) else { continue };
        // A copy under another key does not make a version with the new value an old one.
        let has_new = |opened: SecretBytes| is_kept(new.get(key), members(opened.expose()).get(key));
        let replaced = record.stored().filter(|version| open(version).is_some_and(has_new));
        let replaced: VersionSet = replaced.map(|version| version.number).collect();
        all.add(&record.versions_holding(*value, &mut open).all().without(&replaced));
    }

    let served = record.stored().map(|version| version.number).collect();
    Ok(OldVersions { all, served, current: record.current_number() })
}

/// The number and the value of a version; `None` if it has no value.
async fn read(
    authorization: &Authorization<'_, Rotate>,
    version: RequestedVersion,
) -> Result<Option<(u64, SecretBytes)>, Refusal> {
    let Some(found) = unless_absent(read_internally(authorization, version).await)? else { return Ok(None) };
    Ok(found.version.map(|version| (version.number, found.data)))
}
