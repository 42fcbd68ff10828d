//! Runs authorized operations: in a command for local secrets, otherwise through requests to the external store.

use std::cell::RefCell;

use keyward_core::audit::record::Facts;
use keyward_core::authorization::secret::{Authorization, Change};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::idempotency::Mark;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventOutcome;
use keyward_secrets::store::SecretStore;
use keyward_state::Draft;
use serde_json::{Value, json};

use super::decide::Authorized;

/// Maximum bytes of metadata in one batch response.
const METADATA_BYTES_MAX: usize = 32 << 20;

/// An operation's result, as it appears in the response.
pub(super) type Done = Value;

/// A failed operation.
pub(super) struct Failed {
    /// The error.
    pub(super) refusal: Refusal,
    /// The stage reached before the failure. Its changes are not rolled back.
    pub(super) stage: Option<&'static str>,
}

impl From<Refusal> for Failed {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, stage: None }
    }
}

/// Runs and audits a single operation. `fingerprint` detects retries. `metadata_bytes` counts the metadata in the
/// response so far.
pub(super) async fn one(
    authorized: &Authorized<'_>,
    mark: Option<&Mark>,
    metadata_bytes: &mut usize,
) -> Result<Done, Failed> {
    match authorized {
        Authorized::Copy(copy) => copy.run().await,
        Authorized::Change(authorization) => Ok(change(authorization, mark).await?),
        Authorized::Metadata(authorization) => {
            let metadata = SecretStore::metadata(authorization).await.and_then(|metadata| {
                *metadata_bytes += metadata.shown.len();
                if *metadata_bytes > METADATA_BYTES_MAX {
                    let why = "a batch returns at most 32 MiB of metadata: request the rest in another batch";
                    return Err(Refusal::explained(Problem::PAYLOAD_TOO_LARGE, why));
                }
                serde_json::from_str::<Value>(&metadata.shown).map_err(|error| Refusal::damaged("metadata", error))
            });
            Ok(json!({ "metadata": authorization.record(metadata).await? }))
        }
    }
}

/// Changes one secret in a local or external mount, and audits the change.
pub(super) async fn change(authorization: &Authorization<'_, Change>, mark: Option<&Mark>) -> Result<Done, Refusal> {
    if authorization.mount().is_local() {
        return written(authorization.worker(), authorization.facts(), mark, |draft| apply(draft, authorization)).await;
    }
    Ok(done(SecretStore::record_sent(authorization, SecretStore::send(authorization).await).await?.version))
}

/// Runs a write with the given audit context. No-ops and failures are audited too.
pub(super) async fn written<T>(
    worker: &Worker,
    facts: &RefCell<Facts>,
    mark: Option<&Mark>,
    mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        if let Some(mark) = mark {
            mark.refuse_again(draft)?;
        }
        let done = decide(draft)?;
        if let Some(mark) = mark.filter(|_| draft.changes_anything()) {
            let (request, version) = (facts.borrow().request, facts.borrow().version);
            if !worker.app.barrier.generations().repeats().has_room(mark.key()) {
                return Err(Refusal::Unavailable(keyward_core::pipeline::context::FULL.into()));
            }
            mark.remember(draft, request, version, None)?;
        }
        Ok(done)
    };
    let (outcome, code, result) = match worker.write(facts, decide).await {
        Ok((done, Some(_))) => return Ok(done),
        Ok((done, None)) => (EventOutcome::Success, None, Ok(done)),
        Err(refusal) if refusal.is_denial() => (EventOutcome::Deny, Some(refusal.parts().code), Err(refusal)),
        Err(refusal) => (EventOutcome::Error, Some(refusal.parts().code), Err(refusal)),
    };
    let recorded = worker.record(&facts.borrow(), outcome, code);
    recorded.await?;
    result
}

/// Adds an operation on local secrets to the command being drafted.
pub(super) fn within(draft: &mut Draft<'_>, authorized: &Authorized<'_>) -> Result<Done, Refusal> {
    match authorized {
        Authorized::Copy(copy) => copy.within(draft),
        Authorized::Change(authorization) => apply(draft, authorization),
        Authorized::Metadata(_) => Err(Refusal::explained(
            Problem::INVALID_FIELD,
            "`atomic` is for changes only: read the metadata in a separate request",
        )),
    }
}

fn apply(draft: &mut Draft<'_>, authorization: &Authorization<'_, Change>) -> Result<Done, Refusal> {
    Ok(done(SecretStore::apply(draft, authorization)?.versions.pop()))
}

fn done(version: Option<u64>) -> Done {
    version.map_or_else(|| json!({}), |version| json!({ "version": version }))
}
