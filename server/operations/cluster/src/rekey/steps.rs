//! The rekey steps that accept keys: current keys to authorise the rekey, then new shares to verify them.

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::SecretBytes;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::seal::root::RootRotation;
use keyward_state::seal::{NewSeal, SealName, SealRecord, Seals};
use serde_json::{Value, json};

use super::new_nonce;
use crate::ceremony::{RootCeremony, contains_share};
use crate::rekey::state::{Rekey, RekeyCeremony};
use crate::{key_files, key_services, seal_keys};

/// Accepts a key of the authorising seal. Once the threshold is reached, returns the response with the new shares.
pub(super) async fn authorise(
    context: &Context<'_>,
    seals: &Seals,
    current: &mut Option<Rekey>,
) -> Result<Option<Value>, Refusal> {
    let app = &context.worker.app;
    let rekey = current.as_mut().ok_or_else(|| Refusal::malformed("no barrier rekey in progress"))?;
    if rekey.verification.is_some() {
        return Err(Refusal::malformed(
            "rekey operation already finished; verification must be performed, or cancel it if the new shares were lost",
        ));
    }

    let with = rekey.change.with;
    let Some(keys) = collect(context, rekey, with, seals.require(with)?.threshold)? else { return Ok(None) };

    verify_keys(context, seals, with, keys).await?;

    let mut body = json!({
        "nonce": rekey.nonce,
        "complete": true,
        "keys": [],
        "keys_base64": [],
        "pgp_fingerprints": null,
        "backup": false,
        "verification_required": rekey.change.verified,
    });
    if let Some((shares, threshold)) = rekey.shape {
        let keys = context.keys()?;
        let seal = NewSeal::Shamir { shares, threshold };
        let (record, shares) = seal.wrap(&keys.root, keys.domain(), app.barrier.entropy())?;
        rekey.record = Some(SealRecord { recovery: rekey.change.set == Some(SealName::Recovery), ..record });
        seal_keys::disclose(&mut body, "keys", &shares);
    }

    // With verification, the present keys stay valid until the holders have shown that they received the new ones.
    if rekey.change.verified {
        body["verification_nonce"] = rekey.verification.insert(new_nonce(context)).as_str().into();
    } else {
        commit(context, current).await?;
    }

    Ok(Some(body))
}

/// Reads or restarts the verification, or accepts a new share. The last share commits the change.
pub(super) async fn verify(context: &Context<'_>, current: &mut Option<Rekey>) -> Result<Value, Refusal> {
    let rekey = current.as_mut().ok_or_else(|| Refusal::malformed("no rekey configuration found"))?;
    let (shares, threshold) = rekey.shape.unwrap_or_default();
    match (context.request.operation, rekey.verification.clone().zip(rekey.record.clone())) {
        (Operation::Update, None) => return Err(Refusal::malformed("no rekey verification in progress")),
        (Operation::Update, Some((nonce, record))) => {
            if let Some(keys) = collect(context, rekey, record.name(), threshold)? {
                if record.unlock(context.keys()?.domain(), &keys).is_err() {
                    rekey.verification = Some(new_nonce(context));
                    return Err(Refusal::malformed("rekey verification failed; incorrect key shares supplied"));
                }
                commit(context, current).await?;
                return Ok(json!({ "nonce": nonce, "complete": true }));
            }
        }
        (Operation::Delete, Some(_)) => {
            rekey.keys.clear();
            rekey.verification = Some(new_nonce(context));
        }
        _ => {}
    }

    let nonce = rekey.verification.as_deref();
    Ok(json!({
        "nonce": nonce.unwrap_or_default(),
        "started": nonce.is_some(),
        "t": threshold,
        "n": shares,
        "progress": nonce.map_or(0, |_| rekey.keys.len()),
    }))
}

/// Adds the request's key to the current phase. Returns all keys once the threshold is reached.
fn collect(
    context: &Context<'_>,
    rekey: &mut Rekey,
    seal: SealName,
    threshold: u8,
) -> Result<Option<Vec<SecretBytes>>, Refusal> {
    let key = seal_keys::key_param(context, seal)?;
    let (nonce, phase) = rekey.verification.as_ref().map_or((&rekey.nonce, "generation"), |nonce| (nonce, "verify"));
    if context.params.string("nonce")?.unwrap_or_default() != *nonce {
        return Err(Refusal::malformed("incorrect nonce supplied; the nonce is shown by the status of the rekey"));
    }
    if contains_share(&rekey.keys, &key) {
        return Err(Refusal::malformed(format!("given key has already been provided during this {phase} operation")));
    }

    rekey.keys.push(key);
    if rekey.keys.len() < usize::from(threshold) {
        return Ok(None);
    }
    Ok(Some(std::mem::take(&mut rekey.keys)))
}

/// Writes the change. The ceremony ends whatever the outcome, because an unknown outcome may have changed the seals.
async fn commit(context: &Context<'_>, current: &mut Option<Rekey>) -> Result<(), Refusal> {
    let Rekey { change, record, .. } = current.take().ok_or_else(|| Refusal::internal("no rekey to commit"))?;
    context.update_audit(|audit_context| {
        audit_context.object = Some(if change.set.or(change.remove).is_some() { "seal" } else { "seal check" })
    });

    // Members and their key services may have changed since the first step.
    let members: Vec<_> = super::members(context)?.into_iter().map(|(id, _)| id).collect();
    let relied_on = Seals::load(context.reader())?.relied_on(&change, record.as_ref(), &members);
    let proof = key_services::members::prove(context.worker, &relied_on, context.keys()?.domain()).await?;

    let epoch = context.worker.app.state::<RekeyCeremony>().epoch_before();
    let decide = |draft: &mut Draft<'_>| {
        // A rotation whose client disconnects releases the lock of the rekey before its command is applied.
        if RootRotation::of_draft(draft)?.is_some_and(|rotation| epoch < rotation.epoch) {
            return Err(Refusal::malformed("the root key was rotated meanwhile; nothing was changed: begin again"));
        }

        let members = key_files::members(context.worker, draft)?;
        proof.covers(&Seals::of(draft)?.relied_on(&change, record.as_ref(), &members), &members)?;
        Ok(Seals::edit(draft, |seals| seals.apply(&change, record.as_ref(), &members))?)
    };

    context.write(decide).await?;
    tracing::info!(%change, with = %change.with, "a rekey is complete");
    Ok(())
}

/// Refuses keys that do not open the seal `with`.
pub(crate) async fn verify_keys(
    context: &Context<'_>,
    seals: &Seals,
    with: SealName,
    keys: Vec<SecretBytes>,
) -> Result<(), Refusal> {
    // Only a passphrase can be guessed. Its attempts count together with those for a root token.
    if with == SealName::Passphrase {
        context.worker.app.state::<RootCeremony>().check_rate_limit(context.request.source)?;
    }
    if seal_keys::unlock(seals, with, keys).await?.is_none() {
        return Err(Refusal::malformed_as(
            Code::WRONG_CEREMONY_KEYS,
            format!("failed to read root key: {}", seal_keys::INVALID_KEY),
        ));
    }

    Ok(())
}
