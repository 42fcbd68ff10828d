//! The `edit` operation. It is decided on the applied state, and decided again if another write comes first.
//!
//! An edit sets, generates, removes, copies, moves or undoes single variables, the keys of one secret. `plan` reads the
//! present value and the sources, and authorizes the resulting writes. A write that depends on the present value
//! carries the version that was read, and its failed check-and-set makes `run` plan again.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use keyward_api::bulk::{OperationResult, Stage};
use keyward_api::variables::Existing;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{
    Authorization, Authorizer, Change, KeyEdit, KeySource, Read, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::idempotency::RequestFingerprint;
use keyward_core::runtime::state::NodeState;
use keyward_kv::keys::{as_json, each_member, json_string, to_secret};
use keyward_model::SecretBytes;
use keyward_model::text::printable;
use keyward_rotation::generator;
use keyward_secrets::store::credentials::Classifier;
use keyward_secrets::store::{EditBase, SecretStore, WantedKey, is_kv1};
use keyward_state::Draft;

use super::budget::Budget;
use super::copy::{is_cas_mismatch, record_failure};
use super::input::edit::{Edit, Source, Verb, Whole};
use super::run::{self, Failed, write_audited};

/// How often an edit is decided again because somebody else has written first.
const RETRIES_MAX: usize = 20;

/// The number of locks for secrets of KV version 1. Secrets that share one only wait longer.
const TURNS: usize = 32;

/// The changes of an edit by name, with their values.
type Wanted = BTreeMap<String, WantedKey>;

/// The locks for secrets of KV version 1.
#[derive(Default)]
struct Turns {
    hasher: RandomState,
    locks: [tokio::sync::Mutex<()>; TURNS],
}

impl NodeState for Turns {}

impl Turns {
    fn of(&self, path: &str) -> &tokio::sync::Mutex<()> {
        &self.locks[usize::from(self.hasher.hash_one(path).to_le_bytes()[0]) % TURNS]
    }
}

/// The authorizations for the parts of an edit. The values are authorized once they are known.
pub(super) struct AuthorizedEdit<'a> {
    /// The request.
    pub(super) edit: &'a Edit,
    /// The caller.
    pub(super) caller: Authorizer<'a>,
    /// Writes the edited secret.
    pub(super) write: Authorization<'a, Change>,
    /// Read the sources, by the names of the variables that get their values.
    pub(super) reads: BTreeMap<&'a str, Authorization<'a, Read>>,
    /// Reads the source of an edit that names no variables.
    pub(super) whole: Option<Authorization<'a, Read>>,
    /// Compares given values with the present ones, if the edit asks for that and the caller may read them.
    pub(super) compare: Option<Authorization<'a, Read>>,
    /// Removes the variables that are moved from another secret.
    pub(super) removal: Option<Authorization<'a, Change>>,
}

/// The writes of an edit, with their values.
pub(super) struct Plan<'a> {
    write: Option<Authorization<'a, Change>>,
    removal: Option<Authorization<'a, Change>>,
    /// The secrets as they were read: the edited one, and that of the removal.
    bases: (EditBase, Option<EditBase>),
    result: OperationResult,
}

impl<'a> AuthorizedEdit<'a> {
    /// Whether this server stores the secrets that it changes.
    pub(super) fn is_local(&self) -> bool {
        self.write.mount().is_local() && self.removal.as_ref().is_none_or(|removal| removal.mount().is_local())
    }

    /// The audit contexts of its writes.
    pub(super) fn audit_contexts(&self) -> Vec<AuditContext> {
        let removal = if self.edit.is_dry_run { None } else { self.removal.as_ref() };
        std::iter::once(&self.write).chain(removal).map(|write| write.audit().borrow().clone()).collect()
    }

    /// Makes the edit and writes the audit records.
    ///
    /// # Errors
    /// See [`AuthorizedEdit::plan`]; a write fails.
    pub(super) async fn run(
        &self,
        fingerprint: Option<&RequestFingerprint>,
        budget: &Budget,
    ) -> Result<OperationResult, Failed> {
        // Another store has nothing like check-and-set in KV version 1, so this server's edits take turns.
        let turns = self.write.worker().app.state::<Turns>();
        let _turn = if is_kv1(self.write.mount()) { Some(turns.of(self.write.path()).lock().await) } else { None };

        let mut retries = 0;
        loop {
            let plan = budget.lend(Box::pin(self.plan(budget))).await;
            let done = if self.is_local() { self.commit(&plan, fingerprint).await } else { self.send(plan).await };

            let is_overtaken = |failed: &Failed| failed.stage.is_none() && is_cas_mismatch(&failed.refusal);
            if self.edit.expected.is_some() || retries == RETRIES_MAX || !done.as_ref().is_err_and(is_overtaken) {
                return done;
            }
            retries += 1;
        }
    }

    /// Finds the values, and authorizes the writes with them. Only the reads are audited here.
    ///
    /// # Errors
    /// A source has no value, a guard refuses, or the secret is not as the edit expects.
    pub(super) async fn plan(&self, budget: &Budget) -> Result<Plan<'a>, Refusal> {
        // These come first, so that their versions guard the values that are read afterwards.
        budget.charge(0)?;
        let replaces = |name: &str| self.edit.replaces(name);
        let mut base = SecretStore::edit_base(&self.write, self.edit.recreates, &replaces).await?;
        let source = match &self.removal {
            Some(removal) => Some(SecretStore::edit_base(removal, false, &|_| false).await?),
            None => None,
        };
        budget.charge(base.size() + source.as_ref().map_or(0, EditBase::size))?;
        if let Some(compare) = &self.compare {
            base.compare_given(compare).await?;
        }

        let mut result = OperationResult::done();
        let wanted = match self.edit.whole.as_ref().zip(self.whole.as_ref()) {
            Some((Whole::Copy(_), read)) => Box::pin(self.copied(read, budget)).await?,
            Some((Whole::Undo, read)) => Box::pin(undone(read, &mut result.restored, budget)).await?,
            None => self.wanted(&mut result.restored, budget).await?,
        };
        let (write, keys) = self.caller.consult(|| base.decide(&self.write, &wanted, self.edit.expected)).await?;

        let moved: BTreeMap<_, _> = self.edit.moved_in().map(|source| (source.key.clone(), removed())).collect();
        let removal = match self.removal.as_ref().zip(source.as_ref()) {
            Some((removal, base)) => self.caller.consult(|| base.decide(removal, &moved, None)).await?.0,
            None => None,
        };

        // A record without this list may concern any variable.
        if write.is_none() {
            self.write.audit().borrow_mut().details.get_or_insert_default().variable_refs = Some(Vec::new());
        }

        result.keys = Some(keys);
        result.unchanged = write.is_none();
        if self.edit.is_dry_run {
            result.version = Some(base.version).into();
            return Ok(Plan { write: None, removal: None, bases: (base, source), result });
        }
        Ok(Plan { write, removal, bases: (base, source), result })
    }

    /// The change of each variable. `restored` gets the version that each undo goes back to.
    async fn wanted(&self, restored: &mut BTreeMap<String, u64>, budget: &Budget) -> Result<Wanted, Refusal> {
        let mut wanted: BTreeMap<_, _> = self.edit.renamed().map(|source| (source.key.clone(), removed())).collect();
        let mut uses = BTreeMap::<_, usize>::new();
        for (_, source) in self.edit.sources() {
            *uses.entry((&source.secret.path, &source.key)).or_default() += 1;
        }

        for (name, variable) in &self.edit.variables {
            let (value, source) = match &variable.verb {
                Verb::Set(value) => (Some(to_secret(crate::raw(value))), KeySource::Given),
                Verb::Remove => (None, KeySource::Given),
                Verb::Generate(kind) => {
                    let text = generator::generate(self.write.worker(), kind)?;
                    (Some(json_string(text.expose())), KeySource::Generated)
                }
                Verb::Copy(from) | Verb::Move(from) => {
                    let read = self.read_of(name)?;
                    let value = read.record(self.take(read, name, from).await).await?;
                    // The first copy of a value tells whether all of them fit.
                    let count = uses.remove(&(&from.secret.path, &from.key)).unwrap_or_default();
                    budget.lend(async { budget.charge(count * value.expose().len()) }).await?;
                    (Some(value), if from.is_same_secret { KeySource::Stored } else { KeySource::Copied })
                }
                Verb::Undo(_) => {
                    let read = self.read_of(name)?;
                    let (version, value) = read.record(Box::pin(SecretStore::previous_key(read, name)).await).await?;
                    restored.insert(name.clone(), version);
                    (Some(value), KeySource::Undone)
                }
            };
            budget.charge(value.as_ref().map_or(0, |value| value.expose().len()))?;

            // The name of a renamed variable is free for another one.
            let existing = if wanted.contains_key(name) { Existing::Replace } else { variable.existing };
            wanted.insert(name.clone(), WantedKey { edit: KeyEdit { value, source }, existing });
        }
        Ok(wanted)
    }

    /// All variables of the secret of `read`.
    async fn copied(&self, read: &Authorization<'_, Read>, budget: &Budget) -> Result<Wanted, Refusal> {
        let take = async {
            SecretStore::check_classes(read, &self.write)?;
            if self.edit.is_dry_run { SecretStore::read_any(read).await } else { SecretStore::take(read).await }
        };
        let found = read.record(take.await).await.map_err(|refusal| match refusal.problem() {
            problem @ Problem::SECRET_NOT_FOUND => Refusal::explained(problem, "the source does not exist"),
            problem @ Problem::SECRET_VERSION_DELETED => Refusal::explained(problem, "the source is deleted"),
            _ => refusal,
        })?;
        budget.charge(found.data.expose().len())?;

        let existing = self.edit.existing.unwrap_or(Existing::Refuse);
        let wanted = each_member(found.data.expose()).map(|(name, value)| {
            let edit = KeyEdit { value: Some(to_secret(value)), source: KeySource::Copied };
            (name.into_owned(), WantedKey { edit, existing })
        });
        let wanted: Wanted = wanted.collect();
        if wanted.is_empty() {
            return Err(Refusal::explained(Problem::SECRET_KEY_NOT_FOUND, "the source has no variables"));
        }
        Ok(wanted)
    }

    fn read_of(&self, name: &str) -> Result<&Authorization<'a, Read>, Refusal> {
        self.reads.get(name).ok_or_else(|| Refusal::internal("the source of a variable was not authorized"))
    }

    /// The value for the variable `name`. It counts as read only if it leaves its secret, or if it is a credential
    /// that `name` turns into a setting: a later read of a setting exposes nothing.
    async fn take(&self, read: &Authorization<'_, Read>, name: &str, from: &Source) -> Result<SecretBytes, Refusal> {
        SecretStore::check_classes(read, &self.write)?;

        let is_pinned = matches!(read.operation().version, VersionSelector::Number(_));
        let value = if from.is_same_secret && from.key == name && is_pinned {
            Box::pin(SecretStore::earlier_key(read, name)).await
        } else if from.is_same_secret || self.edit.is_dry_run {
            Box::pin(SecretStore::read_any(read)).await.map(|found| found.data)
        } else {
            Box::pin(SecretStore::take(read)).await.map(|found| found.data)
        };

        let value = value.map_err(|refusal| match refusal.problem() {
            problem @ (Problem::SECRET_NOT_FOUND | Problem::SECRET_KEY_NOT_FOUND) => {
                Refusal::Described(problem, format!("the source has no variable {}", printable(&from.key)).into())
            }
            _ => refusal,
        })?;

        if from.is_same_secret && from.key != name && !self.edit.is_dry_run {
            let classifier = Classifier::load(read.worker())?;
            let json = as_json(value.expose());
            if classifier.is_credential(&from.key, json) && !classifier.is_credential(name, json) {
                Box::pin(SecretStore::take(read)).await?;
            }
        }
        Ok(value)
    }

    /// Writes local secrets in one command. A failed plan is reported from there, since the request may be a repeated one.
    async fn commit(
        &self,
        plan: &Result<Plan<'_>, Refusal>,
        fingerprint: Option<&RequestFingerprint>,
    ) -> Result<OperationResult, Failed> {
        let apply = |draft: &mut Draft<'_>| {
            let plan = plan.as_ref().map_err(Refusal::clone)?;
            let result = plan.apply_to_draft(draft)?;
            if let Some(removal) = &plan.removal {
                let record = removal.audit().borrow().clone();
                self.write.audit().borrow_mut().add_record(record);
            }
            Ok(result)
        };
        Ok(write_audited(self.write.worker(), self.write.audit(), fingerprint, apply).await?)
    }

    /// With an external store, the source of a move is removed in a second step.
    async fn send(&self, plan: Result<Plan<'_>, Refusal>) -> Result<OperationResult, Failed> {
        let Plan { write, removal, mut result, .. } = record_failure(&self.write, plan).await?;
        match &write {
            Some(write) => {
                let sent = Box::pin(run::change(write, None)).await?;
                result.version = sent.version;
                result.warnings.extend(sent.warnings);
            }
            None => self.write.record(Ok(())).await?,
        }

        if let Some(removal) = &removal {
            Box::pin(run::change(removal, None))
                .await
                .map_err(|refusal| Failed { refusal, stage: Some(Stage::Copied) })?;
        }
        Ok(result)
    }
}

impl Plan<'_> {
    /// Adds the writes to `draft`. The secrets must be local.
    ///
    /// # Errors
    /// See [`SecretStore::apply`].
    pub(super) fn apply_to_draft(&self, draft: &mut Draft<'_>) -> Result<OperationResult, Refusal> {
        let mut result = self.result.clone();
        let (base, source) = &self.bases;
        if let Some(write) = &self.write {
            base.ensure_unchanged(draft, write)?;
            result.version = run::apply(draft, write)?.version;
        }
        if let Some((removal, base)) = self.removal.as_ref().zip(source.as_ref()) {
            base.ensure_unchanged(draft, removal)?;
            run::apply(draft, removal)?;
        }
        Ok(result)
    }
}

/// The changes that take back the last one. `restored` gets the version that they go back to.
async fn undone(
    read: &Authorization<'_, Read>,
    restored: &mut BTreeMap<String, u64>,
    budget: &Budget,
) -> Result<Wanted, Refusal> {
    let (version, states) = read.record(Box::pin(SecretStore::previous_keys(read)).await).await?;
    budget.charge(states.values().flatten().map(|value| value.expose().len()).sum())?;
    restored.extend(states.keys().map(|name| (name.clone(), version)));

    let wanted = |value| WantedKey { edit: KeyEdit { value, source: KeySource::Undone }, existing: Existing::Replace };
    Ok(states.into_iter().map(|(name, value)| (name, wanted(value))).collect())
}

fn removed() -> WantedKey {
    WantedKey { edit: KeyEdit { value: None, source: KeySource::Given }, existing: Existing::Replace }
}
