//! The history of a secret's variables: each command adds to the record's log and names them in its audit record.
//!
//! A variable is one key of a secret. A `Step` of the log is one move of the current version, with the variables that
//! changed by it. A command takes `Served::before` first, since it may erase the value that readers had, and afterwards
//! compares that with the new one. Steps that the stored versions still show may be left out of the log, and are
//! derived when they are needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_core::audit::references;
use keyward_core::authorization::secret::{
    Authorization, Change, KeyEdit, KeySource, Read, ReadMetadata, Reason, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::formats;
use keyward_kv::changes::{Cause, Comparison, Replaced, Step, Undos, VariableChange};
use keyward_kv::keys::{each_member, members};
use keyward_kv::{Attribution, Resolution, SecretRecord, Selector, Version};
use keyward_model::{SecretBytes, Timestamp};
use keyward_providers::Fault;
use keyward_state::Draft;
use keyward_state::keys::Keys;
use keyward_usage::SeenKeys;
use sha2::{Digest as _, Sha256};

use super::read::is_named;
use super::rows::{self, LoadedRecord};
use super::{Fetched, SecretStore, keys};

/// The most variables that an audit record names. A record of more names none, and so may have changed any.
const AUDITED_MAX: usize = 256;

/// The changes of a secret's variables.
#[derive(Debug)]
pub struct VariableHistory {
    /// The newest first.
    pub changes: Vec<VariableChange>,
    /// It tells which of their versions are still there.
    pub record: Arc<SecretRecord>,
}

/// The value that readers get before a command moves `current`. The command may erase it.
pub(super) struct Served {
    number: u64,
    value: Option<SecretBytes>,
    unlogged: Vec<Step>,
}

/// The variables that an edit names. Its writer saw no other value.
pub(super) struct Edit {
    cause: Cause,
    names: Vec<String>,
    /// Those whose new values the writer knows.
    known: Vec<String>,
}

impl SecretStore {
    /// The changes of all variables of a secret. It discloses no value, and is not counted as a read.
    ///
    /// # Errors
    /// The caller may not know the names, there is no such secret, or its mount keeps no versions.
    pub async fn variable_history(metadata: &Authorization<'_, ReadMetadata>) -> Result<VariableHistory, Refusal> {
        history(metadata).await
    }

    /// Notes in the audit record that a read gives only `key`. Without that, the record stands for all variables.
    ///
    /// # Errors
    /// The node is sealed.
    pub fn audit_only_key(read: &Authorization<'_, Read>, key: &str) -> Result<(), Refusal> {
        audit_names(read, &BTreeSet::from([key]))
    }

    /// The variables whose values a writer knows, by the member `given_variables` of the write's audit record.
    pub fn given_variables(keys: &Keys, sealed: &str) -> Option<SeenKeys> {
        let epoch = sealed.split('.').nth(1)?.parse().ok()?;
        serde_json::from_str(&keys.references_of(keys.tenant.name(), epoch)?.name_in(sealed)?).ok()
    }
}

impl Served {
    pub(super) fn before(draft: &mut Draft<'_>, record: &SecretRecord) -> Self {
        let now = draft.now();
        // A damaged value must stay replaceable, so it only makes the step inexact.
        let mut open = |version: &Version| rows::open_in(draft, record, version).ok();

        // A comparison with a value that nobody may read would confirm guesses of it.
        let value = match record.resolve(Selector::Current, now) {
            Resolution::Live(version) => open(version),
            _ => None,
        };
        let unlogged = record.unlogged_steps(&mut open);
        Self { number: record.current_number(), value, unlogged }
    }

    /// Logs the move of `current`, if the command has made one. `written` are the variables that an edit names.
    pub(super) fn log(
        self,
        draft: &mut Draft<'_>,
        record: &mut SecretRecord,
        cause: Cause,
        by: Option<Arc<Attribution>>,
        written: Option<&[String]>,
    ) {
        let Some(version) = record.version(record.current_number()).filter(|it| it.number != self.number) else {
            return;
        };
        let mut step = Step::new(self.number, version.number, draft.now(), cause, by);
        let value = rows::open_in(draft, record, version).ok();
        if let Some(value) = &value {
            step.compare(self.value.as_ref(), value.expose(), written);
        }
        let whole = Replaced::Whole(value.as_ref().map(|value| value.expose().as_slice()).unwrap_or_default());
        self.add(record, step, cause, written.map_or(whole, Replaced::Named));
    }

    /// Like [`Served::log`], after a caller's `change` has made `value` current. It names the variables in the audit too.
    pub(super) fn log_change(
        self,
        draft: &mut Draft<'_>,
        change: &Authorization<'_, Change>,
        record: &mut SecretRecord,
        by: Option<Arc<Attribution>>,
        value: &[u8],
    ) -> Result<(), Refusal> {
        let edit = Edit::of(change.operation());
        let cause = match &edit {
            // A node of the previous release could not decode the log.
            Some(edit) if edit.cause == Cause::Rollback && formats::is_previous(draft)? => Cause::Edit,
            Some(edit) => edit.cause,
            None if matches!(change.operation(), Change::Lifecycle(_)) => Cause::Promotion,
            None => Cause::Write,
        };
        let mut step = Step::new(self.number, record.current_number(), draft.now(), cause, by);
        step.compare(self.value.as_ref(), value, edit.as_ref().map(|edit| edit.names.as_slice()));

        let is_reader = is_reader(change, record);
        if edit.is_none()
            && let Some(mut changed) = step.changed_names()
        {
            // A writer who reads the audit log would otherwise see that a guess was right.
            let written;
            let keeps_a_value = each_member(value).any(|(name, _)| !changed.contains(&*name));
            if keeps_a_value && !is_reader {
                written = members(value);
                changed.extend(written.keys().map(|name| &**name));
            }
            audit_names(change, &changed)?;
        }

        // The versions that are kept would show it too.
        let replaced = match &edit {
            _ if is_reader => Replaced::Compared,
            Some(edit) => Replaced::Named(&edit.names),
            None => Replaced::Whole(value),
        };
        self.add(record, step, cause, replaced);
        Ok(())
    }

    fn add(self, record: &mut SecretRecord, step: Step, cause: Cause, replaced: Replaced<'_>) {
        // A first version that was written whole is its own step, so many secrets need no log.
        if self.number == 0 && cause == Cause::Write {
            return;
        }
        record.note_previous(&step, &self.unlogged, replaced);
        record.log_step(step, self.unlogged);
    }
}

impl Edit {
    /// `None` if the change is not one of named variables.
    pub(super) fn of(change: &Change) -> Option<Self> {
        match change {
            Change::Patch { data, .. } => {
                let patch = members(data.expose());
                let given = patch.iter().filter(|(_, value)| value.text() != "null");
                Some(Self {
                    cause: Cause::Patch,
                    names: patch.keys().map(|name| name.to_string()).collect(),
                    known: given.map(|(name, _)| name.to_string()).collect(),
                })
            }
            Change::SetKeys { keys, .. } => Some(Self::of_keys(keys)),
            _ => None,
        }
    }

    pub(super) fn of_keys(keys: &BTreeMap<String, KeyEdit>) -> Self {
        let is_known =
            |key: &KeyEdit| key.value.is_some() && matches!(key.source, KeySource::Given | KeySource::Copied);
        let known = keys.iter().filter(|(_, key)| is_known(key)).map(|(name, _)| name.clone()).collect();
        let are_all = |source: KeySource| keys.values().all(|key| key.source == source);
        let cause = if are_all(KeySource::Undone) {
            Cause::Undo
        } else if are_all(KeySource::RolledBack) {
            Cause::Rollback
        } else {
            Cause::Edit
        };
        Self { cause, names: keys.keys().cloned().collect(), known }
    }

    /// The caller of a rotation chooses its hooks and its generator, and so may know even the generated values.
    pub(super) fn of_rotation(keys: &[String]) -> Self {
        Self { cause: Cause::Rotation, names: keys.to_vec(), known: keys.to_vec() }
    }

    /// Names the variables in the audit record of the edit.
    pub(super) fn audit<O>(&self, authorization: &Authorization<'_, O>) -> Result<(), Refusal> {
        audit_names(authorization, &self.names.iter().map(String::as_str).collect())?;

        let mut sealed = None;
        if self.known.len() <= AUDITED_MAX {
            let known = SeenKeys::of(self.known.iter().map(String::as_str));
            let text = serde_json::to_string(&known).map_err(Refusal::internal)?;
            let keys = authorization.worker().app.barrier.keyring()?;
            sealed =
                Some(keys.references.ref_with_text(&authorization.mount().reference_uri(authorization.path()), &text));
        }
        authorization.audit().borrow_mut().details.get_or_insert_default().given_variables = sealed;
        Ok(())
    }
}

/// See [`SecretStore::variable_history`].
pub(super) async fn history<O>(secret: &Authorization<'_, O>) -> Result<VariableHistory, Refusal> {
    let caller = secret.authorizer().ok_or(Refusal::Denied)?;
    let mount = secret.mount();
    let path = secret.path();
    let may_read = caller.consult(|| caller.with_any_purpose().may_read(mount, path, None)).await?;
    if !may_read && !caller.consult(|| SecretStore::may_read_names(caller, mount, path)).await? {
        let why = "the history needs the right to list the names; if a rule demands a purpose, add `-purpose`";
        return Err(Refusal::explained(Problem::ACCESS_DENIED, why));
    }

    let fetched = fetch(secret).await?;
    let mut comparison = Comparison::Shown;
    if !may_read {
        // In another store, the caller may write without this server.
        let names = SecretStore::key_names(caller, mount, path, &fetched)?;
        if !mount.is_local() || keys::may_guess(caller, mount, path, names.iter().map(String::as_str))? {
            comparison = Comparison::Hidden;
        }
    }
    let undos = if may_read { undos(secret) } else { Undos::Logged };

    // A decision may read rows, which ends the snapshot that has the values. So all decisions come first.
    let found = find(secret, &fetched, Reason::Disclose)?;
    let mut changes = found.record.variable_changes(comparison, undos, &mut |version| found.open(version).ok());
    if may_read {
        mark_rollbacks(&mut changes, &found, secret.worker().app.barrier.effective_now());
    }
    Ok(VariableHistory { changes, record: Arc::clone(&found.record) })
}

/// Marks the writes that brought back the whole value of an earlier version, as `kv rollback` does.
fn mark_rollbacks(changes: &mut [VariableChange], found: &LoadedRecord<'_>, now: Timestamp) {
    // A rollback needs a version to return to, and one to leave.
    let may_be_one = |change: &VariableChange| change.cause == Cause::Write && change.is_exact && change.version > 2;
    if !changes.iter().any(may_be_one) {
        return;
    }

    // A comparison with a value that nobody may read would confirm guesses of it.
    let live = found.record.stored().filter(|version| found.record.is_live(version.number, now));
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for version in live {
        let Ok(value) = found.open(version) else { continue };
        if !seen.insert(Sha256::digest(value.expose().as_slice()).to_vec()) {
            repeated.insert(version.number);
        }
    }
    for change in changes {
        change.is_rollback |= may_be_one(change) && repeated.contains(&change.version);
    }
}

/// Returns true if the writer may read the whole secret. A write does not wait for a remote decision point to say so.
fn is_reader(change: &Authorization<'_, Change>, record: &SecretRecord) -> bool {
    let Some(caller) = change.authorizer() else { return true };
    let read = Read::new(VersionSelector::Current, Reason::Copy);
    !change.worker().needs_remote_permit()
        && rows::is_disclosed(&record.attributes)
        && caller.permits_locally(change.mount(), change.path(), &read).unwrap_or(false)
}

pub(super) fn undos<O>(secret: &Authorization<'_, O>) -> Undos {
    if secret.mount().is_local() { Undos::Logged } else { Undos::Inferred }
}

/// Logs the steps that only the versions of `before` tell, so that a destruction hides no author.
pub(super) fn log_derived_steps(draft: &mut Draft<'_>, before: &SecretRecord, record: &mut SecretRecord) {
    let mut steps = before.unlogged_steps(&mut |version| rows::open_in(draft, before, version).ok());
    if !steps.is_empty() && before.newest > 1 {
        let last = steps.remove(0);
        record.log_step(last, steps);
    }
}

fn audit_names<O>(authorization: &Authorization<'_, O>, names: &BTreeSet<&str>) -> Result<(), Refusal> {
    let keys = authorization.worker().app.barrier.keyring()?;
    let uri = authorization.mount().reference_uri(authorization.path());
    let reference = |name: &&str| references::of_variable(&keys, &uri, name);
    let variables = (names.len() <= AUDITED_MAX).then(|| names.iter().map(reference).collect());
    authorization.audit().borrow_mut().details.get_or_insert_default().variable_refs = variables;
    Ok(())
}

pub(super) async fn fetch<O>(authorization: &Authorization<'_, O>) -> Result<Fetched, Refusal> {
    let mount = authorization.mount();
    if !SecretStore::has_history(mount) {
        return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, "the mount keeps no versions"));
    }
    mount.ensure_readable()?;
    Ok(Box::pin(Fetched::one(authorization.worker(), mount, authorization.path())).await)
}

fn find<'a, O>(
    authorization: &Authorization<'a, O>,
    fetched: &Fetched,
    reason: Reason,
) -> Result<LoadedRecord<'a>, Refusal> {
    let found = fetched.find_with(
        authorization.worker(),
        authorization.mount().id,
        authorization.path(),
        SecretRecord::decode,
    )?;
    let found = found.filter(|found| is_named(authorization, &found.record)).ok_or(Fault::Absent)?;
    rows::check_reason(&found.record.attributes, reason)?;
    Ok(found)
}
