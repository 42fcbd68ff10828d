//! `entity`: people and machines, independent of how they log in.

use keyward_approvals::administration::Administrator;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::admit::unused_name;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::{change, rows, validation};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Handler};
use keyward_core::pipeline::{listing, names};
use keyward_core::rows::Applied;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::{DELETE, Key, LIST, audit, changes_members, entity_by_id, ids, list, name, reads, response, text};
use crate::membership::{self, Denials, Gains};
use crate::mfa::Coverage;

const FIELDS: &[Field] = &[
    Field::text("id"),
    Field::text("name"),
    Field::pairs("metadata"),
    Field::texts("policies"),
    Field::bool("disabled").restricts(),
    Field::text("external_id").harmless("Keyward finds nothing by it"),
    Field::text("scim_client_id").harmless("Keyward has no SCIM"),
];

/// The entity endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.entity.write",
        pattern: "entity",
        fields: FIELDS,
        handler: Handler::Async(|context, _| {
            Box::pin(async { write(context, text(context, "id")?, text(context, "name")?).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity.batch-delete",
        pattern: "entity/batch-delete",
        verb: "delete",
        fields: &[Field::texts("entity_ids")],
        handler: Handler::Async(|context, _| Box::pin(batch_delete(context))),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity.ids",
        pattern: "entity/id/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(list::by_id(context, rows::ENTITIES, response::listed_entity))),
        ..READ
    },
    Endpoint {
        name: "identity.entity.id.read",
        pattern: "entity/id/*",
        fields: FIELDS,
        handler: Handler::Sync(|context, id| read(context, Key::Id(id))),
        ..READ
    },
    Endpoint {
        name: "identity.entity.id.write",
        pattern: "entity/id/*",
        fields: FIELDS,
        handler: Handler::Async(|context, id| {
            Box::pin(async { write(context, Some(id.into()), text(context, "name")?).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity.id.delete",
        pattern: "entity/id/*",
        verbs: DELETE,
        handler: Handler::Async(|context, id| Box::pin(delete(context, Key::Id(id)))),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity.names",
        pattern: "entity/name/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| {
            Box::pin(list::by_name(context, rows::ENTITY_NAMES, rows::ENTITIES, response::listed_entity))
        }),
        ..READ
    },
    Endpoint {
        name: "identity.entity.name.read",
        pattern: "entity/name/**",
        fields: FIELDS,
        handler: Handler::Sync(|context, name| read(context, Key::Name(&resolve_name(context, name)?))),
        ..READ
    },
    Endpoint {
        name: "identity.entity.name.write",
        pattern: "entity/name/**",
        fields: FIELDS,
        handler: Handler::Async(|context, name| Box::pin(write(context, None, Some(name.into())))),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity.name.delete",
        pattern: "entity/name/**",
        verbs: DELETE,
        handler: Handler::Async(|context, name| {
            Box::pin(async { delete(context, Key::Name(&resolve_name(context, name)?)).await })
        }),
        ..WRITE
    },
];

const READ: Endpoint = reads("entity");
const WRITE: Endpoint = changes_members("entity");

fn find(rows: &mut impl rows::Rows, key: Key<'_>) -> Result<Option<Entity>, Refusal> {
    match key {
        Key::Id(id) => entity_by_id(rows, id),
        Key::Name(name) => rows::entity_named(rows, name),
    }
}

fn resolve_name(context: &Context<'_>, given: &str) -> Result<String, Refusal> {
    name::resolve(context, rows::ENTITY_NAMES, given)
}

fn read(context: &Context<'_>, key: Key<'_>) -> Result<ApiResponse, Refusal> {
    let rows = &mut Applied::of(context.worker)?;
    let entity = find(rows, key)?.ok_or(Refusal::Absent)?;
    audit::entity(context, rows, &entity)?;
    response::entity(context, rows, &entity)
}

/// Creates an entity, or updates the one with this ID or name. Absent fields are left unchanged.
async fn write(context: &Context<'_>, id: Option<String>, name: Option<String>) -> Result<ApiResponse, Refusal> {
    // With an ID, the name is the new one.
    let name = match name {
        Some(given) if id.is_none() => Some(resolve_name(context, &given)?),
        name => name,
    };

    let metadata = context.params.pairs("metadata")?;
    let policies = context.params.strings("policies")?.map(|given| validation::policies(&given)).transpose()?;
    let disabled = context.params.bool("disabled")?;

    let administrator = Administrator::of(context)?;
    context
        .write_with_response(
            |draft| {
                let existing = match (&id, &name) {
                    (Some(id), _) => {
                        let absent = || Refusal::malformed("entity not found from id");
                        let mut entity = find(draft, Key::Id(id))?.ok_or_else(absent)?;
                        if let Some(name) = name.as_ref().filter(|name| **name != entity.name) {
                            name::check_new(name)?;
                            names::require_no_denial_by_name(context.worker, entity.id, &entity.name, false)?;
                            entity.name.clone_from(name);
                        }
                        Some(entity)
                    }
                    (None, Some(name)) => find(draft, Key::Name(name))?,
                    (None, None) => None,
                };

                let is_new = existing.is_none();
                let now = draft.now();
                let mut entity = match (existing, &name) {
                    (Some(existing), _) => existing,
                    (None, Some(name)) => {
                        name::check_new(name)?;
                        Entity::new(name.clone(), now, draft.entropy())
                    }
                    (None, None) => Entity::new(unused_name(draft)?, now, draft.entropy()),
                };

                // A change of the metadata must not change who made the entity.
                let is_added = if is_new { membership::adds_member(context) } else { names::is_managed(&entity) };
                entity.history.is_added = Some(is_added);

                let before = entity.metadata.clone();
                if let Some(metadata) = &metadata {
                    entity.metadata.clone_from(metadata);
                }

                if let Some(policies) = &policies {
                    let mut gains = Gains::default();
                    let holder = match &name {
                        _ if !is_new => gains.name(draft, entity.id)?,
                        Some(name) => format!("the new entity `{name}`"),
                        None => "a new entity".to_owned(),
                    };
                    gains.add_policies(context, &holder, &entity.policies, policies)?;
                    gains.gate(context, draft)?;
                    entity.policies.clone_from(policies);
                }

                let verb = match disabled {
                    _ if is_new => "create",
                    Some(true) if !entity.disabled => "disable",
                    Some(false) if entity.disabled => "enable",
                    _ => "write",
                };
                context.update_audit(|record| record.verb = Some(verb));
                audit::entity(context, draft, &entity)?;

                entity.disabled = disabled.unwrap_or(entity.disabled);
                entity.history.is_unlisted &= disabled.is_none();
                entity.updated = now;

                // The metadata can mark a person as a machine, which the enforcement of a group spares.
                let coverage = Coverage::of(context, draft, &[entity.id])?;
                change::put_entity(draft, &entity)?;
                coverage.gate(context, draft)?;

                administrator.note_metadata(draft, entity.id, &before, &entity.metadata)?;
                Ok(is_new.then_some(entity))
            },
            |created| {
                let Some(created) = created else { return Ok(ApiResponse::no_content()) };
                let data = json!({ "aliases": null, "id": created.id.to_uuid(), "name": created.name });
                Ok(ApiResponse::data(&data))
            },
        )
        .await
}

async fn delete(context: &Context<'_>, key: Key<'_>) -> Result<ApiResponse, Refusal> {
    let administrator = Administrator::of(context)?;
    let remove = |draft: &mut Draft<'_>| match find(draft, key)? {
        Some(entity) => {
            audit::entity(context, draft, &entity)?;
            change_logins(context, &administrator, draft, &[entity.id], |draft| change::remove_entity(draft, entity.id))
        }
        None => Ok(()),
    };
    context.write_no_content(remove).await
}

async fn batch_delete(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mut ids = ids(context, "entity_ids", "entity")?.unwrap_or_default();
    ids.sort_unstable();
    ids.dedup();
    if ids.is_empty() {
        return Err(Refusal::malformed("missing entity ids to delete"));
    }

    let administrator = Administrator::of(context)?;
    context
        .write_no_content(|draft| {
            let found = ids.iter().map(|id| rows::entity(draft, *id)).collect::<Result<Vec<_>, _>>()?;
            audit::entities(context, draft, found.iter().flatten())?;

            let remove = |draft: &mut Draft<'_>| ids.iter().try_for_each(|id| change::remove_entity(draft, *id));
            change_logins(context, &administrator, draft, &ids, remove)
        })
        .await
}

/// Makes a change that can take a login from `entities`. Losing a denial or a second factor by it needs an approval.
pub(super) fn change_logins(
    context: &Context<'_>,
    administrator: &Administrator,
    draft: &mut Draft<'_>,
    entities: &[Id],
    change: impl FnOnce(&mut Draft<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let coverage = Coverage::of(context, draft, entities)?;
    let denials = Denials::of(context, draft, entities)?;
    administrator.watch_aliases(draft, change)?;
    denials.gate(context, draft)?;
    coverage.gate(context, draft)
}
