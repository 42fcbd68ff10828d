//! `entity-alias`: the names of entities in auth methods.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::admit::unused_name;
use keyward_core::identity::subjects::records::{Alias, AliasName, Entity};
use keyward_core::identity::subjects::{change, rows};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Handler};
use keyward_core::pipeline::listing;
use keyward_core::rows::Applied;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::entity::change_logins;
use super::{DELETE, LIST, alias_location, audit, changes_members, entity_by_id, list, reads, response, text};
use crate::membership;

const FIELDS: &[Field] = &[
    Field::text("id"),
    Field::text("name"),
    Field::text("canonical_id"),
    Field::text("mount_accessor"),
    Field::pairs("custom_metadata"),
    Field::text("entity_id").help("The old name of canonical_id."),
    Field::text("external_id").harmless("Keyward finds nothing by it"),
    Field::text("issuer").harmless("Keyward finds nothing by it"),
];
const NOT_NAMED: Refusal = Refusal::Malformed(Message::new("'id' or 'mount_accessor' and 'name' must be provided"));

/// The entity alias endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.entity-alias.write",
        pattern: "entity-alias",
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(async { write(context, text(context, "id")?).await })),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity-alias.ids",
        pattern: "entity-alias/id/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(list::by_id(context, rows::ALIASES, response::listed_alias))),
        ..READ
    },
    Endpoint {
        name: "identity.entity-alias.read",
        pattern: "entity-alias/id/*",
        fields: FIELDS,
        handler: Handler::Sync(read),
        ..READ
    },
    Endpoint {
        name: "identity.entity-alias.id.write",
        pattern: "entity-alias/id/*",
        fields: FIELDS,
        handler: Handler::Async(|context, id| Box::pin(write(context, Some(id.into())))),
        ..WRITE
    },
    Endpoint {
        name: "identity.entity-alias.delete",
        pattern: "entity-alias/id/*",
        verbs: DELETE,
        handler: Handler::Async(|context, id| Box::pin(delete(context, id))),
        ..WRITE
    },
];

const READ: Endpoint = reads("entity-alias");
const WRITE: Endpoint = changes_members("entity-alias");

fn read(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let rows = &mut Applied::of(context.worker)?;
    let alias = Id::from_uuid(id).map_or(Ok(None), |id| rows::alias(rows, id))?.ok_or(Refusal::Absent)?;
    let data = response::alias(context.worker.app.tenant(), &context.worker.tables()?.mounts, &alias);
    Ok(ApiResponse::data(&data))
}

/// Creates an alias, or updates the one with this ID or with this mount and name.
async fn write(context: &Context<'_>, id: Option<String>) -> Result<ApiResponse, Refusal> {
    let location = alias_location(context)?;
    if id.is_none() && location.is_none() {
        return Err(NOT_NAMED);
    }

    let entity = text(context, "canonical_id")?.or(text(context, "entity_id")?);
    let custom_metadata = context.params.pairs("custom_metadata")?;

    // In a policy, `{{…}}*` with an empty value would match every name.
    if let Some((name, _)) = custom_metadata.iter().flatten().find(|(_, value)| value.is_empty()) {
        return Err(Refusal::malformed(format!(
            "custom_metadata validation failed: the value for key {name:?} is empty"
        )));
    }

    let administrator = Administrator::of(context)?;
    context
        .write_with_response(
            |draft| {
                let mut alias = resolve_alias(draft, id.as_deref(), location.as_ref(), entity.as_deref())?;
                let before = rows::alias(draft, alias.id)?;
                let metadata = alias.custom_metadata.clone();
                if let Some(custom_metadata) = &custom_metadata {
                    alias.custom_metadata.clone_from(custom_metadata);
                }
                alias.updated = draft.now();
                audit::alias(context, draft, &alias)?;

                let is_other_login = before.as_ref().is_none_or(|before| !before.is_same_login(&alias));

                // An approver can judge an address, but cannot see who knows the password of an existing user.
                let is_approved = (membership::gate_alias(context, draft, &alias)? && alias.is_at_provider())
                    || context.request.parent.is_approved;

                let former_entity = before.as_ref().map(|before| before.entity);
                change_logins(context, &administrator, draft, former_entity.as_slice(), |draft| {
                    change::put_alias(draft, &alias)
                })?;

                administrator.note_metadata(draft, alias.entity, &metadata, &alias.custom_metadata)?;
                if !is_approved && is_other_login {
                    let name = rows::entity(draft, alias.entity)?.map(|entity| entity.name).unwrap_or_default();
                    let action = format_args!("gave `{name}` an alias at `{}`", alias.place.accessor);
                    administrator.note(draft, Target::Entity(alias.entity), action)?;
                }
                Ok(alias)
            },
            |alias| {
                let data = json!({ "canonical_id": alias.entity.to_uuid(), "id": alias.id.to_uuid() });
                Ok(ApiResponse::data(&data))
            },
        )
        .await
}

/// Finds or creates the alias that a request names, and sets the requested mount, name and entity.
fn resolve_alias(
    draft: &mut Draft<'_>,
    id: Option<&str>,
    location: Option<&AliasName>,
    entity: Option<&str>,
) -> Result<Alias, Refusal> {
    let existing = match (id, location) {
        (Some(id), _) => {
            let existing = Id::from_uuid(id).map_or(Ok(None), |id| rows::alias(draft, id))?;
            Some(existing.ok_or(Refusal::malformed("invalid alias ID"))?)
        }
        (None, Some(location)) => rows::alias_at(draft, location)?,
        (None, None) => None,
    };

    let entity = match entity {
        Some(id) => Some(entity_by_id(draft, id)?.ok_or(Refusal::malformed("invalid canonical ID"))?.id),
        None => None,
    };

    let now = draft.now();
    if let Some(mut alias) = existing {
        alias.entity = entity.unwrap_or(alias.entity);
        if let Some(location) = location {
            alias.place = location.clone();
        }
        return Ok(alias);
    }

    let location = location.ok_or(NOT_NAMED)?.clone();
    let entity = match entity {
        Some(entity) => entity,
        None => {
            let entity = Entity::new(unused_name(draft)?, now, draft.entropy());
            change::put_entity(draft, &entity)?;
            entity.id
        }
    };
    Ok(Alias::new(entity, location, now, draft.entropy()))
}

async fn delete(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let Some(id) = Id::from_uuid(id) else { return Ok(ApiResponse::no_content()) };
    let administrator = Administrator::of(context)?;
    let remove = |draft: &mut Draft<'_>| match rows::alias(draft, id)? {
        Some(alias) => {
            audit::alias(context, draft, &alias)?;
            change_logins(context, &administrator, draft, &[alias.entity], |draft| change::remove_alias(draft, &alias))
        }
        None => Ok(()),
    };
    context.write_no_content(remove).await
}
