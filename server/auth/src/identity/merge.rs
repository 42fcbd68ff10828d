//! `entity/merge`: merges entities that represent the same client.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::{change, rows};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Handler, Safeguard};
use keyward_core::pipeline::names;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;

use super::{audit, changes, entity_by_id, ids, text};
use crate::membership::{self, Gains};
use crate::mfa::Coverage;

const FIELDS: &[Field] = &[
    Field::texts("from_entity_ids"),
    Field::text("to_entity_id"),
    Field::texts("conflicting_alias_ids_to_keep"),
    Field::bool("force"),
];

/// The merge endpoint.
pub(super) const ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "identity.entity.merge",
    pattern: "entity/merge",
    effect: Effect::Widens(Safeguard::Membership),
    verb: "merge",
    fields: FIELDS,
    handler: Handler::Async(|context, _| Box::pin(merge(context))),
    ..changes("entity")
}];

async fn merge(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mut from = ids(context, "from_entity_ids", "entity")?.unwrap_or_default();
    from.sort_unstable();
    from.dedup();
    if from.is_empty() {
        return Err(Refusal::malformed("missing entity ids to merge from"));
    }

    let to = text(context, "to_entity_id")?.ok_or(Refusal::malformed("missing entity id to merge to"))?;
    if from.iter().any(|id| id.to_uuid() == to) {
        return Err(Refusal::malformed("to_entity_id should not be present in from_entity_ids"));
    }

    let force = context.params.flag("force")?;
    let keep = ids(context, "conflicting_alias_ids_to_keep", "alias")?.unwrap_or_default();
    let administrator = Administrator::of(context)?;

    context
        .write_no_content(|draft| {
            let target = entity_by_id(draft, &to)?.ok_or(Refusal::malformed("entity id to merge to is invalid"))?;
            let mut sources = Vec::with_capacity(from.len());
            for id in &from {
                let source = rows::entity(draft, *id)?;
                sources.push(source.ok_or(Refusal::malformed("entity id to merge from is invalid"))?);
            }

            for source in &sources {
                names::require_no_denial_by_name(context.worker, source.id, &source.name, false)?;
            }

            audit::entities(context, draft, sources.iter().chain([&target]))?;
            let is_approved = gate(context, draft, target.id, &from)?;
            let coverage = Coverage::of(context, draft, &[from.as_slice(), &[target.id]].concat())?;
            crate::mfa::merge(draft, target.id, &sources, force)?;

            let id = target.id;
            let action = format!("merged other entities into `{}`", target.name);
            administrator.watch_aliases(draft, |draft| change::merge_entities(draft, target, &sources, &keep))?;
            coverage.gate(context, draft)?;

            if is_approved { Ok(()) } else { administrator.note(draft, Target::Entity(id), action) }
        })
        .await
}

/// After a merge, each login has the groups of all the entities, and the policies of the target.
/// Returns whether it has used an approval.
fn gate(context: &Context<'_>, draft: &mut Draft<'_>, target: Id, sources: &[Id]) -> Result<bool, Refusal> {
    let mut gains = Gains::default();
    let mut widens = membership::has_guarded_logins(context, draft, target)?;
    let target = gains.name(draft, target)?;
    for source in sources {
        widens |= membership::has_guarded_logins(context, draft, *source)?;
        let source = gains.name(draft, *source)?;
        gains.add(format!("merge {source} into {target}"));
    }

    if !widens {
        return Ok(false);
    }
    gains.gate(context, draft)?;
    membership::is_guarded(context, draft)
}
