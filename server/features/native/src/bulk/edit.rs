//! The `edit` operation. It is decided on the applied state, and decided again if another write comes first.
//!
//! An edit sets, generates, removes, copies, moves or undoes single variables, the keys of one secret. `plan` reads the
//! present value and the sources, and authorizes the resulting writes. A write that depends on the present value
//! carries the version that was read, and its failed check-and-set makes `run` plan again.

mod wanted;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;

use keyward_api::bulk::{OperationResult, Stage};
use keyward_api::outcome::Outcome;
use keyward_api::variables::Existing;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorization, Authorizer, Change, Read};
use keyward_core::error::Refusal;
use keyward_core::runtime::idempotency::RequestFingerprint;
use keyward_core::runtime::state::NodeState;
use keyward_model::text::quoted;
use keyward_secrets::store::{Decision, EditBase, Intent, Judge, Rehearsal, SecretStore, Stance, is_kv1};
use keyward_state::Draft;

use self::wanted::{Wanted, removed};
use super::budget::Budget;
use super::copy::{is_cas_mismatch, record_failure};
use super::input::edit::{Edit, Verb};
use super::run::{self, Failed, add_findings, write_audited};

/// How often an edit is decided again because somebody else has written first.
const RETRIES_MAX: usize = 20;

/// The number of locks for secrets of KV version 1. Secrets that share one only wait longer.
const TURNS: usize = 32;

/// The reason for a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// It is tried out. Its reads are neither counted nor audited.
    Rehearsal,
    /// It is written.
    Real,
}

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
    /// Judges that write.
    pub(super) judge: Rc<Judge>,
    /// Read the sources, by the names of the variables that get their values.
    pub(super) reads: BTreeMap<&'a str, Authorization<'a, Read>>,
    /// Reads the source of an edit that names no variables.
    pub(super) whole: Option<Authorization<'a, Read>>,
    /// Compares given values with the present ones, if the edit asks for that and the caller may read them.
    pub(super) compare: Option<Authorization<'a, Read>>,
    /// Removes the variables that are moved from another secret.
    pub(super) removal: Option<(Rc<Judge>, Authorization<'a, Change>)>,
}

/// The writes of an edit, with their values.
pub(super) struct Plan<'a> {
    write: Option<(Authorization<'a, Change>, Stance)>,
    removal: Option<(Authorization<'a, Change>, Stance)>,
    /// The secrets as they were read: the edited one, and that of the removal.
    bases: (EditBase, Option<EditBase>),
    result: OperationResult,
}

impl<'a> AuthorizedEdit<'a> {
    /// Whether this server stores the secrets that it changes.
    pub(super) fn is_local(&self) -> bool {
        self.write.mount().is_local() && self.removal.as_ref().is_none_or(|(_, removal)| removal.mount().is_local())
    }

    /// The audit contexts of its writes.
    pub(super) fn audit_contexts(&self) -> Vec<AuditContext> {
        let removal = self.removal.as_ref().map(|(_, removal)| removal);
        std::iter::once(&self.write).chain(removal).map(|write| write.audit().borrow().clone()).collect()
    }

    /// Tries the edit out.
    ///
    /// # Errors
    /// As [`AuthorizedEdit::plan`].
    pub(super) async fn rehearse(
        &self,
        rehearsal: &mut Rehearsal,
        budget: &Budget,
    ) -> Result<OperationResult, Refusal> {
        let Plan { write, removal, bases, mut result } =
            Box::pin(self.plan_in(rehearsal, budget, Mode::Rehearsal)).await?;
        if let Some((write, stance)) = &write {
            let verdict = Box::pin(rehearsal.change(write, write.operation(), stance)).await?;
            add_write(&mut result, super::rehearse::result(verdict));
        } else {
            self.judge.note_idle_rehearsal();
        }
        if let Some((removal, stance)) = &removal {
            let verdict = Box::pin(rehearsal.change(removal, removal.operation(), stance)).await?;
            add_findings(&mut result, Some(verdict.outcome));
        }
        Ok(OperationResult { version: Some(bases.0.version).into(), ..result })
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
            let done =
                if self.is_local() { self.commit(&plan, fingerprint).await } else { Box::pin(self.send(plan)).await };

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
        Box::pin(self.plan_in(&mut Rehearsal::default(), budget, Mode::Real)).await
    }

    async fn plan_in(&self, secrets: &mut Rehearsal, budget: &Budget, mode: Mode) -> Result<Plan<'a>, Refusal> {
        // These come first, so that their versions guard the values that are read afterwards.
        budget.charge(0)?;
        let replaces = |name: &str| self.edit.replaces(name);
        let mut base = secrets.edit_base(&self.write, self.edit.recreates, &replaces).await?;
        let source = match &self.removal {
            Some((_, removal)) => Some(secrets.edit_base(removal, false, &|_| false).await?),
            None => None,
        };
        budget.charge(base.size() + source.as_ref().map_or(0, EditBase::size))?;
        if let Some(compare) = self.compare.as_ref().filter(|compare| base.compare_given(compare)) {
            mode.record(compare, Ok(())).await?;
        }

        let Wanted { mut keys, restored, mut intent } = Box::pin(Wanted::of(self, secrets, budget, mode)).await?;
        if self.edit.is_exact {
            for name in self.caller.consult(|| base.names(&self.write)).await? {
                keys.entry(name).or_insert_with(removed);
            }
        }
        if intent.keeps_version {
            base.write_equal();
        }

        // An exact edit must not miss a variable that another write adds.
        let expected = self.edit.expected.or(self.edit.is_exact.then_some(base.version));
        let Decision { write, written, left_out } =
            self.caller.consult(|| base.decide(&self.write, &keys, expected)).await?;
        if write.is_none() {
            SecretStore::audit_no_variables(&self.write);
        }

        intent.edited = Some(written);
        intent.unnamed =
            keys.into_iter().filter(|(_, key)| key.existing == Existing::Confirm).map(|(name, _)| name).collect();
        intent.moved = self.moved(true);
        let result =
            OperationResult { keys: Some(left_out), restored, unchanged: write.is_none(), ..OperationResult::done() };
        let write = write.map(|write| (write, self.judge.of(intent)));

        let mut removal = None;
        if let Some(((judge, authorization), base)) = self.removal.as_ref().zip(source.as_ref()) {
            let keys: BTreeMap<_, _> = self.edit.moved_in().map(|source| (source.key.clone(), removed())).collect();
            let Decision { write, written, .. } =
                self.caller.consult(|| base.decide(authorization, &keys, None)).await?;
            let intent = Intent { edited: Some(written), moved: self.moved(false), ..Intent::default() };
            removal = write.map(|write| (write, judge.of(intent)));
        }
        Ok(Plan { write, removal, bases: (base, source), result })
    }

    /// The variables that are moved out of the edited secret, or else out of the other one, each with the safe way.
    fn moved(&self, is_same_secret: bool) -> BTreeMap<String, String> {
        let mut moved = BTreeMap::new();
        for (name, variable) in &self.edit.variables {
            if let Verb::Move(source) = &variable.verb
                && source.is_same_secret == is_same_secret
            {
                let from = quoted(&format!("{}#{}", source.secret.path, source.key));
                let to = quoted(&format!("{}#{name}", self.edit.secret.path));
                let flag = if variable.existing == Existing::Replace { " -overwrite" } else { "" };
                let remedy = format!(
                    "use `keyward kv copy{flag} {from} {to}`, give them the new name, and then `keyward unset`"
                );
                moved.insert(source.key.clone(), remedy);
            }
        }
        moved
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
            if let Some((removal, _)) = &plan.removal {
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
            Some((write, stance)) => add_write(&mut result, Box::pin(run::change(write, stance, None)).await?),
            None => self.write.record(Ok(())).await?,
        }

        if let Some((removal, stance)) = &removal {
            let sent = Box::pin(run::change(removal, stance, None)).await;
            add_findings(&mut result, sent.map_err(|refusal| Failed { refusal, stage: Some(Stage::Copied) })?.keys);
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
        if let Some((write, stance)) = &self.write {
            base.ensure_unchanged(draft, write)?;
            add_write(&mut result, run::apply(draft, write, stance)?);
        }
        if let Some(((removal, stance), base)) = self.removal.as_ref().zip(source.as_ref()) {
            base.ensure_unchanged(draft, removal)?;
            add_findings(&mut result, run::apply(draft, removal, stance)?.keys);
        }
        Ok(result)
    }
}

impl Mode {
    /// Audits a read of a plan that is written.
    async fn record<T>(self, read: &Authorization<'_, Read>, outcome: Result<T, Refusal>) -> Result<T, Refusal> {
        if self == Self::Real { read.record(outcome).await } else { outcome }
    }
}

/// Adds the result of the write to that of its plan, which has the variables that were left out.
fn add_write(result: &mut OperationResult, write: OperationResult) {
    let Outcome { unchanged, kept, absent, .. } = result.keys.take().unwrap_or_default();
    let mut outcome = Outcome { kept, ..write.keys.unwrap_or_default() };
    for (names, left_out) in [(&mut outcome.unchanged, unchanged), (&mut outcome.absent, absent)] {
        names.extend(left_out);
        names.sort_unstable();
    }

    result.keys = Some(outcome);
    result.unchanged = write.unchanged;
    result.warnings.extend(write.warnings);
    if !write.unchanged {
        result.version = write.version;
    }
}
