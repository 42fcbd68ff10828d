//! Resolves the entity of a login. This reads about six rows under the barrier's lock, so the result is cached until
//! any entity, alias or group changes.

use std::sync::Arc;

use keyward_model::{Id, Table};
use keyward_state::Draft;

use super::{LoginIdentity, causes};
use crate::error::Refusal;
use crate::identity::sender::Binding;
use crate::identity::subjects::admit::{admit, set_alias_metadata};
use crate::identity::subjects::identity::{Identity, METHODS_WITH_METADATA};
use crate::metrics::Cache;
use crate::pipeline::context::Context;
use crate::pipeline::login::Logins;

/// The entity of a caller who may log in.
#[derive(Debug)]
pub(super) struct ResolvedEntity {
    pub(super) entity: Id,
    /// The policies of the entity and all its ancestor groups.
    pub(super) policies: Vec<String>,
    pub(super) needs_binding: bool,
    /// The generation of the subjects table, captured before its rows were read.
    generation: u64,
}

impl ResolvedEntity {
    fn new(entity: Id, identity: Identity, generation: u64) -> Arc<Self> {
        let needs_binding = Binding::is_required_for(&identity);
        Arc::new(Self { entity, policies: identity.policies, needs_binding, generation })
    }
}

/// Returns the caller's entity, creating it or updating it from the issuer's claims. `generation` is that of the
/// subjects table before the command began.
pub(super) fn resolve(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    caller: &LoginIdentity,
    generation: u64,
) -> Result<Arc<ResolvedEntity>, Refusal> {
    let cache = &context.worker.app.state::<Logins>().entities;
    let key = key(draft, context.mount()?.id, caller)?;
    let (cached, cache_generation) = cache.get(&key);
    let cached = cached.filter(|cached| draft.is_unchanged_since(Table::Subjects, cached.generation));
    context.worker.metrics.count_lookup(Cache::Entity, cached.is_some());
    if let Some(cached) = cached {
        return Ok(cached);
    }

    let (entity, identity) = find(context, draft, caller)?;
    let resolved = ResolvedEntity::new(entity, identity, generation);
    if draft.is_unchanged_since(Table::Subjects, generation) && !context.request.staleness.is_final() {
        cache.put(key, Arc::clone(&resolved), cache_generation);
    }
    Ok(resolved)
}

/// Reads the entity of a stored login again.
pub(super) fn reload(draft: &mut Draft<'_>, entity: Id) -> Result<Arc<ResolvedEntity>, Refusal> {
    let identity = Identity::of(draft, entity)?;
    if !identity.enabled {
        return Err(Refusal::Forbidden("permission denied".into()));
    }
    Ok(ResolvedEntity::new(entity, identity, 0))
}

/// A keyed hash of all inputs of [`find`] other than the subjects table.
fn key(draft: &Draft<'_>, mount: Id, caller: &LoginIdentity) -> Result<[u8; 32], Refusal> {
    let metadata = caller.metadata_on_alias.then_some(&caller.metadata);
    let text = postcard::serialize_with_flavor(
        &("admitted", mount, &caller.alias, &caller.asserted, metadata),
        Vec::with_capacity(512),
    );
    Ok(draft.keyring().accessor_hash(&text.map_err(Refusal::internal)?))
}

/// Returns the entity's id and its identity.
fn find(context: &Context<'_>, draft: &mut Draft<'_>, caller: &LoginIdentity) -> Result<(Id, Identity), Refusal> {
    let mount = context.mount()?;
    let resolved = admit(draft, mount, &caller.alias);
    // A replica that is cut off cannot store the metadata. Policies then take it from the token.
    let stores_metadata = !(context.request.staleness.is_final() && METHODS_WITH_METADATA.contains(&&*mount.kind));

    let Some(asserted) = &caller.asserted else {
        if matches!(resolved, Err(Refusal::Forbidden(_))) {
            causes::record(context, "the entity is disabled");
        }
        if caller.metadata_on_alias && stores_metadata && resolved.is_ok() {
            set_alias_metadata(draft, mount, &caller.alias, &caller.metadata)?;
        }
        return resolved;
    };

    let is_disabled = matches!(resolved, Err(Refusal::Forbidden(_)));
    let updated = resolved.and_then(|(id, identity)| {
        Ok((id, asserted.apply(draft, mount, &caller.alias, id, identity, stores_metadata)?))
    });
    if let Err(Refusal::Forbidden(text) | Refusal::Malformed(text)) = &updated {
        let cause = if is_disabled { "the entity is disabled" } else { &**text };
        causes::record(context, &format!("{cause} (alias {:?})", caller.alias));
    }

    match updated {
        Err(Refusal::Forbidden(_)) => Err(Refusal::Forbidden("permission denied".into())),
        other => other,
    }
}
