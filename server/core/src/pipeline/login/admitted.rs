//! Resolves the entity of a login. This reads about six rows under the barrier's lock, so the result is cached until
//! any entity, alias or group changes.

use std::sync::Arc;

use keyward_model::{Id, Table};
use keyward_state::Draft;

use super::{Who, causes};
use crate::error::Refusal;
use crate::identity::subjects::admit::{admit, set_alias_metadata};
use crate::pipeline::context::Context;
use crate::pipeline::login::Logins;

/// The entity of a caller who may log in.
#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) entity: Id,
    /// The policies of the entity and all its ancestor groups.
    pub(super) policies: Vec<String>,
    /// The generation of the subjects table, captured before its rows were read.
    generation: u64,
}

/// Returns the caller's entity, creating it or updating it from the issuer's claims. `generation` is that of the
/// subjects table before the command began.
pub(super) fn identify(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    who: &Who,
    generation: u64,
) -> Result<Arc<Admitted>, Refusal> {
    let (copies, key) = (&context.worker.app.state::<Logins>().admitted, key(draft, context.mount()?.id, who)?);
    let (kept, of_copies) = copies.get(&key);
    if let Some(kept) = kept.filter(|kept| draft.stands(Table::Subjects, kept.generation)) {
        return Ok(kept);
    }
    let (entity, policies) = find(context, draft, who)?;
    let admitted = Arc::new(Admitted { entity, policies, generation });
    if draft.stands(Table::Subjects, generation) {
        copies.put(key, Arc::clone(&admitted), of_copies);
    }
    Ok(admitted)
}

/// A keyed hash of all inputs of [`find`] other than the subjects table.
fn key(draft: &Draft<'_>, mount: Id, who: &Who) -> Result<[u8; 32], Refusal> {
    let metadata = who.metadata_on_alias.then_some(&who.metadata);
    let text = postcard::to_extend(&("admitted", mount, &who.alias, &who.asserted, metadata), Vec::with_capacity(512));
    Ok(draft.keyring().accessor_hash(&text.map_err(|error| Refusal::internal(error.to_string()))?))
}

/// Returns the entity's id and the names of its policies.
fn find(context: &Context<'_>, draft: &mut Draft<'_>, who: &Who) -> Result<(Id, Vec<String>), Refusal> {
    let mount = context.mount()?;
    let admitted = admit(draft, mount, &who.alias);
    let Some(asserted) = &who.asserted else {
        if who.metadata_on_alias && admitted.is_ok() {
            set_alias_metadata(draft, mount, &who.alias, &who.metadata)?;
        }
        return admitted.map(|(id, identity)| (id, identity.policies));
    };
    let is_disabled = matches!(admitted, Err(Refusal::Forbidden(_)));
    let updated = admitted.and_then(|(id, identity)| Ok((id, asserted.apply(draft, mount, &who.alias, id, identity)?)));
    if let Err(Refusal::Forbidden(text) | Refusal::Malformed(text)) = &updated {
        let cause = if is_disabled { "the entity is disabled" } else { text.as_ref() };
        causes::note(context, &format!("{cause} (alias {:?})", who.alias));
    }
    match updated {
        Err(Refusal::Forbidden(_)) => Err(Refusal::Forbidden("permission denied".into())),
        other => other.map(|(id, identity)| (id, identity.policies)),
    }
}
