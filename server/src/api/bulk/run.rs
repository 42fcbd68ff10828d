//! Runs authorized operations: in a command if this server stores the secrets, else by requests to their external store.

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

/// Bytes of metadata in the answer to one batch.
const METADATA_BYTES_MAX: usize = 32 << 20;

/// What became of an operation, as the answer tells it.
pub(super) type Done = Value;

/// Why an operation was not done.
pub(super) struct Failed {
    /// The reason.
    pub(super) refusal: Refusal,
    /// What was done before that and stays.
    pub(super) stage: Option<&'static str>,
}

impl From<Refusal> for Failed {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, stage: None }
    }
}

/// Runs one operation by itself, with its records. `mark` tells whether it was done before. `metadata_bytes` counts the metadata
/// in the answer so far.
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
                    let why = "the metadata of one batch take at most 32 MiB: ask for the rest in another";
                    return Err(Refusal::explained(Problem::PAYLOAD_TOO_LARGE, why));
                }
                serde_json::from_str::<Value>(&metadata.shown).map_err(|error| Refusal::damaged("metadata", error))
            });
            Ok(json!({ "metadata": authorization.record(metadata).await? }))
        }
    }
}

/// Changes one secret in any mount, with its record.
pub(super) async fn change(authorization: &Authorization<'_, Change>, mark: Option<&Mark>) -> Result<Done, Refusal> {
    if authorization.mount().is_local() {
        return written(authorization.worker(), authorization.facts(), mark, |draft| apply(draft, authorization)).await;
    }
    Ok(done(SecretStore::record_sent(authorization, SecretStore::send(authorization).await).await?.version))
}

/// Writes with the record in `facts`. What changes nothing, and what fails, has one, too.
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

/// Adds an operation on secrets that this server stores to the command that is being decided.
pub(super) fn within(draft: &mut Draft<'_>, authorized: &Authorized<'_>) -> Result<Done, Refusal> {
    match authorized {
        Authorized::Copy(copy) => copy.within(draft),
        Authorized::Change(authorization) => apply(draft, authorization),
        Authorized::Metadata(_) => {
            Err(Refusal::explained(Problem::INVALID_FIELD, "`atomic` is for changes: read the metadata before"))
        }
    }
}

fn apply(draft: &mut Draft<'_>, authorization: &Authorization<'_, Change>) -> Result<Done, Refusal> {
    Ok(done(SecretStore::apply(draft, authorization)?.versions.pop()))
}

fn done(version: Option<u64>) -> Done {
    version.map_or_else(|| json!({}), |version| json!({ "version": version }))
}
