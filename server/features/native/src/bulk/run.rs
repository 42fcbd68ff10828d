//! Runs authorized operations: in a command for local secrets, otherwise through requests to the external store.

use std::cell::RefCell;

use keyward_api::bulk::{OperationResult, Stage};
use keyward_api::outcome::Outcome;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::idempotency::RequestFingerprint;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventOutcome;
use keyward_secrets::store::{ChangeOutcome, SecretStore, Sent, Stance};
use keyward_state::Draft;
use serde_json::Value;

use super::budget::Budget;
use super::decide::Authorized;
use super::history;

/// A failed operation.
pub(super) struct Failed {
    /// The error.
    pub(super) refusal: Refusal,
    /// The stage reached before the failure. Its changes are not rolled back.
    pub(super) stage: Option<Stage>,
}

impl From<Refusal> for Failed {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, stage: None }
    }
}

/// Runs and audits a single operation. `fingerprint` detects retries.
pub(super) async fn run_one(
    authorized: &Authorized<'_>,
    fingerprint: Option<&RequestFingerprint>,
    budget: &Budget,
) -> Result<OperationResult, Failed> {
    match authorized {
        Authorized::Copy(copy) => copy.run().await,
        Authorized::Edit(edit) => Box::pin(edit.run(fingerprint, budget)).await,
        Authorized::Erase(erase) => Ok(Box::pin(erase.run(fingerprint)).await?),
        Authorized::Diff(diff) => Ok(Box::pin(diff.run(budget)).await?),
        Authorized::Names(secret) => Ok(secret.record(Box::pin(history::names(secret, budget)).await).await?),
        Authorized::History(metadata, key) => {
            Ok(metadata.record(Box::pin(history::list(metadata, *key, budget)).await).await?)
        }
        Authorized::Rotate(start) => Ok(Box::pin(super::rotate::run(start, fingerprint)).await?),
        Authorized::Change(authorization, stance) => Ok(Box::pin(change(authorization, stance, fingerprint)).await?),
        Authorized::Metadata(authorization) => {
            let metadata = SecretStore::metadata(authorization).await.and_then(|metadata| {
                budget.charge(metadata.raw_json.len())?;
                serde_json::from_str::<Value>(&metadata.raw_json).map_err(|error| Refusal::damaged("metadata", error))
            });
            Ok(OperationResult { metadata: Some(authorization.record(metadata).await?), ..OperationResult::done() })
        }
    }
}

/// Changes one secret in a local or external mount, and audits the change.
pub(super) async fn change(
    authorization: &Authorization<'_, Change>,
    stance: &Stance,
    fingerprint: Option<&RequestFingerprint>,
) -> Result<OperationResult, Refusal> {
    if authorization.mount().is_local() {
        return write_audited(authorization.worker(), authorization.audit(), fingerprint, |draft| {
            apply(draft, authorization, stance)
        })
        .await;
    }

    let Sent { answer, outcome, is_unchanged } = Box::pin(send(authorization, stance)).await?;
    Ok(OperationResult { warnings: answer.warnings, ..success_result(answer.version, outcome, is_unchanged) })
}

/// Changes one secret in an external store, and audits the change.
pub(super) async fn send(authorization: &Authorization<'_, Change>, stance: &Stance) -> Result<Sent, Refusal> {
    match SecretStore::send(authorization, stance).await {
        // Watchers hear only of changes.
        Ok(sent) if sent.is_unchanged => authorization.record(Ok(sent)).await,
        sent => SecretStore::record_sent(authorization, sent).await,
    }
}

/// Runs a write with the given audit context. No-ops and failures are audited too.
pub(super) async fn write_audited<T>(
    worker: &Worker,
    audit_context: &RefCell<AuditContext>,
    fingerprint: Option<&RequestFingerprint>,
    mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        if let Some(fingerprint) = fingerprint {
            fingerprint.reject_if_repeated(draft)?;
        }

        let output = decide(draft)?;
        if let Some(fingerprint) = fingerprint
            && draft.has_changes()
        {
            let request = audit_context.borrow().request;
            let version = audit_context.borrow().version;
            if !worker.app.barrier.generations().idempotency_counts().has_capacity(fingerprint.key()) {
                return Err(Refusal::idempotency_limit());
            }
            fingerprint.store(draft, request, version, None)?;
        }

        Ok(output)
    };

    let result = match worker.write(audit_context, decide).await {
        // A committed command has carried the audit record.
        Ok((output, Some(_))) => return Ok(output),
        result => result.map(|(output, _)| output),
    };
    let (outcome, code) = audit_outcome(&result);
    let recorded = worker.record(&audit_context.borrow(), outcome, code);
    recorded.await?;
    result
}

pub(super) fn audit_outcome<T>(result: &Result<T, Refusal>) -> (EventOutcome, Option<&'static str>) {
    let Err(refusal) = result else { return (EventOutcome::Success, None) };
    (if refusal.is_denial() { EventOutcome::Deny } else { EventOutcome::Error }, Some(refusal.parts().code))
}

/// Adds an operation on local secrets to the command being drafted.
pub(super) fn apply_to_draft(draft: &mut Draft<'_>, authorized: &Authorized<'_>) -> Result<OperationResult, Refusal> {
    match authorized {
        Authorized::Copy(copy) => copy.apply_to_draft(draft),
        Authorized::Change(authorization, stance) => apply(draft, authorization, stance),
        Authorized::Rotate(_) | Authorized::Edit(_) => {
            Err(Refusal::internal("an operation was applied before it was prepared"))
        }
        Authorized::Erase(_) => Err(Refusal::explained(Problem::INVALID_FIELD, "`erase` cannot be part of `atomic`")),
        Authorized::Metadata(_) | Authorized::History(..) | Authorized::Names(_) | Authorized::Diff(_) => {
            let why = "`atomic` is for changes only: read the metadata in a separate request";
            Err(Refusal::explained(Problem::INVALID_FIELD, why))
        }
    }
}

/// Adds one change to the command being drafted. If it changes nothing, the result has the current version.
pub(super) fn apply(
    draft: &mut Draft<'_>,
    authorization: &Authorization<'_, Change>,
    stance: &Stance,
) -> Result<OperationResult, Refusal> {
    let ChangeOutcome { record, mut versions, outcome, is_unchanged } =
        SecretStore::apply(draft, authorization, stance)?;
    let current = record.filter(|_| is_unchanged).map(|record| record.current_number());
    Ok(success_result(versions.pop().or(current), outcome, is_unchanged))
}

/// Adds the findings of a further change that belongs to the same operation.
pub(super) fn add_findings(result: &mut OperationResult, further: Option<Outcome>) {
    result.keys.get_or_insert_default().findings.extend(further.into_iter().flat_map(|outcome| outcome.findings));
}

fn success_result(version: Option<u64>, outcome: Option<Box<Outcome>>, unchanged: bool) -> OperationResult {
    let mut result = OperationResult { keys: outcome.map(|outcome| *outcome), unchanged, ..OperationResult::done() };
    if version.is_some() {
        result.version = version.into();
    }
    result
}
