//! First step of a rekey: validates the whole request before any key is entered.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::{Id, SecretBytes};
use keyward_state::seal::{Change, NewSeal, SealName, SealRecord, Seals};

use crate::rekey::state::Rekey;
use crate::{key_services, seal_keys};

/// Builds the rekey that the parameters request. `recovery` is whether the route is for recovery shares.
pub(super) async fn begin(context: &Context<'_>, seals: &Seals, recovery: bool) -> Result<Rekey, Refusal> {
    let barrier = &context.worker.app.barrier;
    let term = barrier.node().settled_term();
    let (set, remove) = if recovery { (Some(SealName::Recovery), None) } else { target(context, seals)? };
    let with = seal_keys::seal_param(context, "with")?.or_else(|| authority(seals, set, remove));
    let with = seals.chosen_or_authority(with)?;
    let shape = shape(context, set)?;

    // Shares that replace another kind of seal are always verified: no previous shares could stand in for them.
    let verified = shape.is_some() && (remove.is_some() || context.params.bool("require_verification")? == Some(true));
    let members = super::members(context)?;
    let change = Change { set, remove, with, node: node(context, set, &members)?, verified };
    let members: Vec<_> = members.into_iter().map(|(id, _)| id).collect();
    seals.check(&change, &members)?;

    let keys = context.keys()?;
    let record = match set {
        Some(SealName::Passphrase) => Some(passphrase(context).await?),
        Some(name) if name.is_key_service() => {
            Some(key_services::wrap(&context.worker.app, name, &keys.root, keys.domain()).await?)
        }
        _ => None,
    };

    // Repeated at the last step. Here it spares the key holders a change that cannot succeed.
    key_services::members::prove(context.worker, &seals.relied_on(&change, record.as_ref(), &members), keys.domain())
        .await?;

    let nonce = super::new_nonce(context);
    Ok(Rekey { change, nonce, shape, record, verification: None, keys: Vec::new(), started_at: barrier.now(), term })
}

/// The key service that the request only checks. That needs no keys, and so no ceremony.
pub(super) fn checked_service(context: &Context<'_>) -> Result<Option<SealName>, Refusal> {
    let param = |field| seal_keys::seal_param(context, field);
    let is_check = context.params.bool("check")? == Some(true) && param("seal")?.or(param("remove")?).is_none();
    match param("with")? {
        Some(with) if is_check && with.is_key_service() => Ok(Some(with)),
        _ => Ok(None),
    }
}

/// The seal that authorises a change unless the request names one.
pub(super) fn authority(seals: &Seals, set: Option<SealName>, remove: Option<SealName>) -> Option<SealName> {
    let staying = |remove: SealName| {
        seals.names().into_iter().find(|name| ![remove, SealName::Previous].contains(name) && !name.is_key_service())
    };
    let preferred = match (set, remove) {
        (Some(set), Some(remove)) if set.is_key_service() && !remove.is_key_service() => staying(remove),
        (Some(set), _) => Some(set).filter(|set| *set != SealName::KeyFile && !set.is_key_service() && seals.has(*set)),
        (None, Some(remove)) => staying(remove),
        (None, None) => seals.get(SealName::Previous).map(SealRecord::name),
    };
    preferred.or_else(|| seals.authority())
}

/// The seal to set and the seal to remove. Vault's clients name neither, and mean the unseal shares.
fn target(context: &Context<'_>, seals: &Seals) -> Result<(Option<SealName>, Option<SealName>), Refusal> {
    let named = (seal_keys::seal_param(context, "seal")?, seal_keys::seal_param(context, "remove")?);
    match (named, context.params.bool("check")? == Some(true)) {
        ((None, None), true) => Ok(named),
        (_, true) => Err(Refusal::malformed("a check changes nothing: leave `seal` and `remove` out")),
        ((None, None), false) if seals.has(SealName::Shamir) => Ok((Some(SealName::Shamir), None)),
        ((None, None), false) => Err(Refusal::malformed(
            "this installation has no unseal shares: for recovery shares use -target=recovery (sys/rekey-recovery-key), for \
             a key file, a passphrase or a key service `keyward operator rekey`",
        )),
        _ => Ok(named),
    }
}

fn shape(context: &Context<'_>, set: Option<SealName>) -> Result<Option<(u8, u8)>, Refusal> {
    seal_keys::reject_pgp_keys(context)?;
    let shape = seal_keys::share_config(context, "secret_shares", "secret_threshold")?;
    if context.params.bool("backup")? == Some(true) {
        return Err(Refusal::malformed(
            "cannot request a backup of the new keys without providing PGP keys for encryption",
        ));
    }

    match (shape, matches!(set, Some(SealName::Shamir | SealName::Recovery))) {
        (None, true) => Err(seal_keys::invalid_config("shares must be at least one")),
        (Some(_), false) => Err(seal_keys::invalid_config("only the seals shamir and recovery have shares")),
        _ => Ok(shape),
    }
}

fn node(context: &Context<'_>, set: Option<SealName>, members: &[(Id, String)]) -> Result<Option<Id>, Refusal> {
    let Some(requested) = context.params.string("node")? else { return Ok(None) };
    if set != Some(SealName::KeyFile) {
        return Err(Refusal::malformed("only key files belong to a node: leave `node` out"));
    }
    match members.iter().filter(|(id, name)| *name == requested || id.to_uuid() == requested).collect::<Vec<_>>()[..] {
        [(id, _)] => Ok(Some(*id)),
        _ => Err(Refusal::malformed("`node` must be the name or id of one member; see `keyward operator members`")),
    }
}

/// The passphrase becomes a record at once, so that it does not stay in memory during the ceremony.
async fn passphrase(context: &Context<'_>) -> Result<SealRecord, Refusal> {
    let seal = NewSeal::Passphrase(new_passphrase(context.params.verbatim("passphrase")?.as_deref())?);
    let keys = context.keys()?;
    let barrier = Arc::clone(&context.worker.app.barrier);
    Ok(seal_keys::blocking(move || seal.wrap(&keys.root, keys.domain(), barrier.entropy())).await??.0)
}

/// Checks the parameter `passphrase`.
pub(crate) fn new_passphrase(text: Option<&str>) -> Result<SecretBytes, Refusal> {
    let text = text.filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| Refusal::malformed("the new `passphrase` must be given"))?;
    if text.trim() != text || text.contains(['\r', '\n']) {
        return Err(Refusal::malformed(
            "the passphrase must be one line without leading or trailing whitespace, or it could not be entered at a prompt",
        ));
    }
    Ok(SecretBytes::new(text.as_bytes().to_vec()))
}
