//! Leaked credentials. An incident marks the secrets that have one, and a change that brings it back is refused.
//!
//! A `Mark` is a row with the digests of the credentials that leaked at one path. A `Guard` notes which of them the
//! secret has before a change, and afterwards opens each version that has become readable or current. The submodules
//! compute these digests, called parts, and compare secrets by them for incidents and rotations. The guard also
//! refuses a value that is marked as `revoked`.

pub(super) mod erased;
mod examine;
pub(super) mod fingerprints;
mod known;
mod readings;
mod restore;
mod revoked;
mod text;
mod variables;

use std::collections::{BTreeSet, HashSet};

use keyward_core::authorization::secret::{
    Authorization, Change, Lifecycle, Read, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::rows::{Applied, Records, Rows, works};
use keyward_core::tables::HAS_LEAKS;
use keyward_kv::{RotationChange, SecretRecord, Status, from_stored, to_stored};
use keyward_model::event::Ulid;
use keyward_model::{Id, SecretBytes, Table, Timestamp};
use keyward_state::{Columns, Draft};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(super) use self::examine::Depth;
pub use self::examine::{Availability, Content, Contents};
pub use self::fingerprints::{Fingerprints, digests};
pub use self::known::Knowledge;
pub use self::restore::LEAK_MARKS;
pub use self::text::TextSearch;
pub use self::variables::VariableCopy;
use super::credentials::{Classifier, KeyClass};
use super::edit::with_edits;
use super::rotation::edits::with_keys_of;
use super::{Fetched, SecretStore, rows};

const MARKS: Records<Mark> = Records::new(Table::Works);
/// The label that names the incidents and rotations whose marks a secret ignores.
const ACCEPT_LABEL: &str = "accept_leak";
/// The start of the refusal, which has no code of its own.
pub(super) const REFUSAL: &str = "this would bring back a value that";

/// The leaked credentials that one incident has found at one path, or one revoked part.
#[derive(Default, Serialize, Deserialize)]
struct Mark {
    /// For a revoked part, it may be a rotation.
    incident: String,
    values: Vec<Fingerprints>,
    /// The key that was reported. It counts as a credential even if it looks like a setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reported_key: Option<String>,
    /// The secrets whose value had the revoked part.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    places: Vec<Id>,
}

/// A secret before a change, in a tenant that has marks.
pub(super) struct Guard {
    place: Id,
    /// Its label [`ACCEPT_LABEL`].
    accepted: String,
    marks: Vec<Mark>,
    classifier: Classifier,
    live: BTreeSet<u64>,
    current: u64,
    /// The parts of the current version's credentials.
    digests: HashSet<u64>,
}

impl SecretStore {
    /// Adds to the mark of a secret whose versions the caller may disable.
    ///
    /// # Errors
    /// A member would ignore it, or a row cannot be read.
    pub fn mark_leaked(
        draft: &mut Draft<'_>,
        disable: &Authorization<'_, Change>,
        incident: &str,
        reported_key: Option<&str>,
        new: &Fingerprints,
    ) -> Result<(), Refusal> {
        let key = [prefix(&*draft, disable).as_slice(), incident.as_bytes()].concat();
        let mut mark = MARKS.get(draft, &key)?.unwrap_or_else(|| Mark { incident: incident.into(), ..Mark::default() });
        let added: Fingerprints = new.all.iter().copied().filter(|part| !mark.has(*part)).collect();
        if !added.all.is_empty() {
            mark.values.push(added.for_storage());
            mark.reported_key = reported_key.map(str::to_owned);
            MARKS.put(draft, &key, &mark)?;
        }
        announce_marks(draft)
    }

    /// Checks what a rollback of the rotation `id` to the version `from` of a KV version 2 secret will make current.
    ///
    /// # Errors
    /// It has leaked or is revoked, or a row cannot be read.
    pub fn ensure_not_leaked<O>(secret: &Authorization<'_, O>, id: Ulid, from: u64) -> Result<(), Refusal> {
        let worker = secret.worker();
        let Some(mut guard) = Guard::load(&mut Applied::of(worker)?, secret)? else { return Ok(()) };
        let found = rows::find(worker, secret.mount().id, secret.path())?;
        let Some(found) = found else { return Ok(()) };

        let current = found.open_stored(found.record.current_number())?;
        let mut restored = found.open_stored(from)?;

        // After an edit, a rollback takes only the rotated keys from the old version.
        let rotation = found.record.rotations().into_iter().find(|rotation| rotation.lock.id == id);
        if let Some(rotation) = rotation.filter(|it| found.record.merge_source(it, RotationChange::Discard).is_some())
            && let Some(current) = &current
        {
            restored = restored.map(|old| with_keys_of(current, &old, &rotation.keys));
        }

        guard.set_before(&found.record, current, worker.app.barrier.effective_now());
        guard.check(&mut Applied::of(worker)?, restored)
    }
}

/// Checks a caller's write before it goes to an external store. Only a marked secret or value costs requests to the store.
pub(super) async fn check_external(change: &Authorization<'_, Change>) -> Result<(), Refusal> {
    let worker = change.worker();
    if change.session().is_none() || !worker.tables()?.has_leaks {
        return Ok(());
    }

    let written = match change.operation() {
        Change::Write { data, .. } | Change::Patch { data, .. } => to_stored(data.expose()),
        Change::SetKeys { keys, .. } => with_edits(b"{}", keys)?,
        _ => return Ok(()),
    };
    check_external_keys(change, written).await
}

/// Whether an incident has marked a value of the secret as leaked.
pub(super) fn is_marked(change: &Authorization<'_, Change>) -> Result<bool, Refusal> {
    Ok(Guard::load(&mut Applied::of(change.worker())?, change)?.is_some_and(|guard| !guard.marks.is_empty()))
}

/// The warning for an undelete in an external store, which does not let a deleted version be compared beforehand.
pub(crate) fn external_undelete_warning(change: &Authorization<'_, Change>) -> Result<Option<String>, Refusal> {
    if !matches!(change.operation(), Change::Undelete(_)) {
        return Ok(None);
    }
    let guard = Guard::load(&mut Applied::of(change.worker())?, change)?;
    let Some(guard) = guard.filter(|guard| !guard.marks.is_empty()) else { return Ok(None) };

    let incidents: Vec<_> = guard.marks.iter().map(|mark| mark.incident.as_str()).collect();
    Ok(Some(format!(
        "a value of this secret leaked in incident {}: if the undeleted version has it, delete that version again",
        incidents.join(", ")
    )))
}

/// Checks keys, in their stored form, that will be written to a secret in an external store.
pub(super) async fn check_external_keys<O>(change: &Authorization<'_, O>, written: SecretBytes) -> Result<(), Refusal> {
    let worker = change.worker();
    let Some(mut guard) = Guard::load(&mut Applied::of(worker)?, change)? else { return Ok(()) };
    if guard.marks.is_empty() && guard.check_revoked(&mut Applied::of(worker)?, Some(&written)).is_ok() {
        return Ok(());
    }

    let fetched = Box::pin(Fetched::one(worker, change.mount(), change.path())).await;
    if let Some(found) = fetched.find(worker, change.mount().id, change.path())? {
        let value = found.open_stored(found.record.current_number())?;
        guard.set_before(&found.record, value, worker.app.barrier.effective_now());
    }
    guard.check(&mut Applied::of(worker)?, Some(written))
}

impl Mark {
    fn has(&self, part: u64) -> bool {
        self.values.iter().any(|value| value.all.contains(&part) || value.distinctive.contains(&part))
    }
}

impl Guard {
    /// `None` in a tenant without marks, for which it reads no row.
    pub(super) fn before<O>(draft: &mut Draft<'_>, change: &Authorization<'_, O>) -> Result<Option<Self>, Refusal> {
        let Some(mut guard) = Self::load(draft, change)? else { return Ok(None) };
        if let Some(record) = rows::record_in(draft, change)? {
            // A damaged value must stay replaceable.
            let value =
                record.stored_version(record.current_number()).and_then(|it| rows::open_in(draft, &record, it).ok());
            guard.set_before(&record, value, draft.now());
        }
        Ok(Some(guard))
    }

    /// Judges the versions that the change in the draft has made readable or current.
    pub(super) fn enforce<O>(&self, draft: &mut Draft<'_>, change: &Authorization<'_, O>) -> Result<(), Refusal> {
        let Some(record) = rows::record_in(draft, change)? else { return Ok(()) };
        for number in live_versions(&record, draft.now()) {
            let is_promoted = number == record.current_number() && number != self.current;
            let is_new = !self.live.contains(&number);
            let is_pending = record.version(number).is_some_and(|it| it.status == Status::Pending);

            // A revoked value does no harm in the history, which a copy takes along.
            let is_served = is_promoted || (is_new && is_pending);
            if is_served || (is_new && !self.marks.is_empty()) {
                let value = record.stored_version(number).map(|it| rows::open_in(draft, &record, it)).transpose()?;
                if is_served { self.check(draft, value)? } else { self.check_leaked(value)? }
            }
        }
        Ok(())
    }

    fn load<O>(source: &mut dyn Rows, secret: &Authorization<'_, O>) -> Result<Option<Self>, Refusal> {
        let tables = secret.worker().tables()?;
        if !tables.has_leaks {
            return Ok(None);
        }
        let prefix = prefix(&*source, secret);
        let marks = MARKS.all(source, &prefix)?;
        let place = revoked::place(source.keyring(), secret.mount().id, secret.path());

        // A blocked caller may have declared a credential a setting in order to hide it.
        let is_blocked =
            |origins: &[Id], issued: Timestamp| tables.blocks.as_ref().is_some_and(|it| it.cover(origins, issued));
        let mut classifier = Classifier::read(source)?.without(&is_blocked);
        for key in marks.iter().filter_map(|mark| mark.reported_key.as_deref()) {
            if classifier.correction(key) == KeyClass::Automatic {
                classifier.assume_credential(key);
            }
        }

        Ok(Some(Self {
            place,
            accepted: String::new(),
            marks,
            classifier,
            live: BTreeSet::new(),
            current: 0,
            digests: HashSet::new(),
        }))
    }

    fn set_before(&mut self, record: &SecretRecord, current: Option<SecretBytes>, now: Timestamp) {
        self.accepted = record.custom_metadata.get(ACCEPT_LABEL).cloned().unwrap_or_default();
        self.marks.retain(|mark| !self.accepted.contains(&mark.incident));
        self.live = live_versions(record, now);
        self.current = record.current_number();
        self.digests = self.credential_digests(current);
    }

    /// Judges a value that readers are to get.
    pub(super) fn check(&self, source: &mut dyn Rows, value: Option<SecretBytes>) -> Result<(), Refusal> {
        let revoked = self.check_revoked(source, value.as_ref());
        self.check_leaked(value).and(revoked)
    }

    /// A leaked credential may stay until it is replaced, so that a secret can be repaired key by key.
    fn check_leaked(&self, value: Option<SecretBytes>) -> Result<(), Refusal> {
        let digests = self.credential_digests(value);
        for mark in &self.marks {
            let before: HashSet<_> = self.digests.iter().filter(|part| mark.has(**part)).collect();
            let after: HashSet<_> = digests.iter().filter(|part| mark.has(**part)).collect();

            // A current version that is not readable no longer serves the leak, so bringing it back counts as new.
            let undoes_removal = !self.live.contains(&self.current) && !after.is_empty() && after == before;
            if undoes_removal || !after.is_subset(&before) {
                return Err(refusal(mark));
            }
        }
        Ok(())
    }

    /// Settings are left out here, because a mark may be older than a correction.
    fn credential_digests(&self, stored: Option<SecretBytes>) -> HashSet<u64> {
        let Some(json) = stored.map(from_stored) else { return HashSet::new() };
        let keys =
            fingerprints::keys(json.expose()).filter(|(name, value)| self.classifier.is_credential(name, *value));
        keys.flat_map(|(_, value)| digests(value)).collect()
    }
}

/// Without this row, writes do not look for marks.
fn announce_marks(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    if !draft.exists(Table::Tenants, HAS_LEAKS)? {
        draft.put(Table::Tenants, HAS_LEAKS, Columns::default(), b"true")?;
    }
    Ok(())
}

/// Whether a version is pending, has an alias, or is held by a rotation.
pub fn is_in_use(record: &SecretRecord, number: u64) -> bool {
    let is_pending = record.version(number).is_some_and(|version| version.status == Status::Pending);
    let is_held = record.rotations().iter().any(|it| [it.lock.from, it.lock.to].contains(&number));
    is_pending || is_held || record.aliases.references(number)
}

fn refusal(Mark { incident, .. }: &Mark) -> Refusal {
    let text = format!(
        "{REFUSAL} leaked in incident {incident}: store a new one, or accept the risk with \
         `keyward kv metadata patch -custom-metadata={ACCEPT_LABEL}={incident} PATH`"
    );
    Refusal::Described(Problem::INVALID_FIELD, text.into())
}

fn prefix<O>(source: &dyn Rows, secret: &Authorization<'_, O>) -> Vec<u8> {
    let key = rows::records(secret.mount().id).key(source.keyring(), secret.path());
    [works::LEAKED, &Sha256::digest(key)[..]].concat()
}

fn read(version: VersionSelector) -> Read {
    Read::new(version, Reason::Copy)
}

/// Whether the caller may read a version, and undelete or enable it.
fn may_revive<O: SecretOperation>(secret: &Authorization<'_, O>, number: u64) -> bool {
    let changes = [Change::Undelete(vec![number.cast_signed()]), Change::Lifecycle(Lifecycle::Enable(number))];
    secret.may(&read(VersionSelector::Number(number))) && changes.iter().any(|change| secret.may(change))
}

fn live_versions(record: &SecretRecord, now: Timestamp) -> BTreeSet<u64> {
    record.versions.iter().map(|version| version.number).filter(|number| record.is_live(*number, now)).collect()
}
