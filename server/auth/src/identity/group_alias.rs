//! `group-alias`: the names of external groups in auth methods.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{AliasName, Group, GroupAlias, GroupKind};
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

use super::group::generate_name;
use super::{DELETE, Key, LIST, alias_location, audit, changes_members, list, reads, response, text};
use crate::membership::{self, Gains};
use crate::mfa::Coverage;

const FIELDS: &[Field] =
    &[Field::text("id"), Field::text("name"), Field::text("canonical_id"), Field::text("mount_accessor")];

/// The group alias endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.group-alias.write",
        pattern: "group-alias",
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(async { write(context, text(context, "id")?).await })),
        ..WRITE
    },
    Endpoint {
        name: "identity.group-alias.ids",
        pattern: "group-alias/id/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| {
            Box::pin(list::by_id(context, rows::GROUP_ALIASES, response::listed_group_alias))
        }),
        ..READ
    },
    Endpoint {
        name: "identity.group-alias.read",
        pattern: "group-alias/id/*",
        fields: FIELDS,
        handler: Handler::Sync(read),
        ..READ
    },
    Endpoint {
        name: "identity.group-alias.id.write",
        pattern: "group-alias/id/*",
        fields: FIELDS,
        handler: Handler::Async(|context, id| Box::pin(write(context, Some(id.into())))),
        ..WRITE
    },
    Endpoint {
        name: "identity.group-alias.delete",
        pattern: "group-alias/id/*",
        verbs: DELETE,
        handler: Handler::Async(|context, id| Box::pin(delete(context, id))),
        ..WRITE
    },
];

const READ: Endpoint = reads("group-alias");
const WRITE: Endpoint = changes_members("group-alias");

/// Finds the alias with this ID and its group.
fn find(rows: &mut impl rows::Rows, id: &str) -> Result<Option<(Group, GroupAlias)>, Refusal> {
    let group = Id::from_uuid(id).map_or(Ok(None), |id| rows::group_with_alias(rows, id))?;
    Ok(group.and_then(|group| group.alias.clone().map(|alias| (group, alias))))
}

fn read(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let rows = &mut Applied::of(context.worker)?;
    let (group, alias) = find(rows, id)?.ok_or(Refusal::Absent)?;
    let data = response::group_alias(context.worker.app.tenant(), &context.worker.tables()?.mounts, group.id, &alias);
    Ok(ApiResponse::data(&data))
}

/// Sets the alias of an external group, replacing any previous one. A new alias without a group gets a new group.
async fn write(context: &Context<'_>, id: Option<String>) -> Result<ApiResponse, Refusal> {
    let location =
        alias_location(context)?.ok_or(Refusal::malformed("'mount_accessor' and 'name' must be provided"))?;
    let group = text(context, "canonical_id")?;

    context
        .write_with_response(
            |draft| {
                let coverage = Coverage::of(context, draft, &[])?;
                let linked = id.as_deref().map(|id| find(draft, id)).transpose()?.flatten();
                let denials = linked.map(|(group, _)| membership::Denials::of_members(context, draft, &group));
                let denials = denials.transpose()?.unwrap_or_default();
                let (mut group, alias) = resolve_alias(draft, id.as_deref(), group.as_deref(), &location)?;
                gate(context, draft, group.id, &location)?;

                let done = (group.id, alias.id);
                group.alias = Some(alias);
                audit::group(context, &group);
                change::put_group(draft, &group)?;
                denials.gate(context, draft)?;
                coverage.gate(context, draft)?;
                Ok(done)
            },
            |(group, alias)| {
                let data = json!({ "canonical_id": group.to_uuid(), "id": alias.to_uuid() });
                Ok(ApiResponse::data(&data))
            },
        )
        .await
}

/// An alias puts everybody into the group whom the provider lists under that name. A new group gives nothing yet.
fn gate(context: &Context<'_>, draft: &mut Draft<'_>, id: Id, place: &AliasName) -> Result<(), Refusal> {
    let Some(stored) = rows::group(draft, id)? else { return Ok(()) };
    if stored.alias.is_some_and(|alias| alias.place == *place) {
        return Ok(());
    }

    let mut gains = Gains::default();
    let group = gains.name(draft, id)?;
    gains.add(format!("add the members of `{}` at `{}` to {group}", place.name, place.method(context.worker)?));
    gains.gate(context, draft)
}

/// Resolves the target group and its alias, detaching the alias from another group if necessary.
fn resolve_alias(
    draft: &mut Draft<'_>,
    id: Option<&str>,
    group: Option<&str>,
    location: &AliasName,
) -> Result<(Group, GroupAlias), Refusal> {
    let now = draft.now();
    let existing = match id {
        Some(id) => Some(find(draft, id)?.ok_or(Refusal::malformed("invalid alias ID"))?),
        None => {
            let group = rows::group_at(draft, location.mount, &location.name)?;
            group.and_then(|group| group.alias.clone().map(|alias| (group, alias)))
        }
    };

    let group = match (group, &existing) {
        (Some(id), _) => super::group::find(draft, Key::Id(id))?.ok_or(Refusal::malformed("invalid canonical ID"))?,
        (None, Some((group, _))) => group.clone(),
        (None, None) => Group::new(generate_name(draft)?, GroupKind::External, now, draft.entropy()),
    };
    if group.kind == GroupKind::Internal {
        return Err(Refusal::malformed("alias can't be set on an internal group"));
    }

    let Some((mut before, alias)) = existing else {
        let alias = GroupAlias { id: Id::random(draft.entropy()), place: location.clone(), created: now, updated: now };
        return Ok((group, alias));
    };

    if before.id != group.id {
        before.alias = None;
        change::put_group(draft, &before)?;
    }

    Ok((group, GroupAlias { place: location.clone(), updated: now, ..alias }))
}

async fn delete(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let remove = |draft: &mut Draft<'_>| match find(draft, id)? {
        Some((mut group, _)) => {
            audit::group(context, &group);
            let coverage = Coverage::of(context, draft, &[])?;
            let denials = membership::Denials::of_members(context, draft, &group)?;
            group.alias = None;
            change::put_group(draft, &group)?;
            denials.gate(context, draft)?;
            coverage.gate(context, draft)
        }
        None => Ok(()),
    };
    context.write_no_content(remove).await
}
