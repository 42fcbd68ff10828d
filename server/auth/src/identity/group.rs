//! `group`: entities and groups that share policies.

mod entries;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::change::MemberChange;
use keyward_core::identity::subjects::records::{Group, GroupKind};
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

use super::{DELETE, Key, LIST, audit, changes_members, ids, list, name, reads, response, text};
use crate::membership::{self, Denials, Gains};
use crate::mfa::Coverage;

const FIELDS: &[Field] = &[
    Field::text("id"),
    Field::text("name"),
    Field::text("type"),
    Field::pairs("metadata"),
    Field::texts("policies"),
    Field::ids("member_entity_ids"),
    Field::texts("member_group_ids"),
    Field::text("scim_client_id").harmless("Keyward has no SCIM"),
];

/// The group endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.group.write",
        pattern: "group",
        fields: FIELDS,
        handler: Handler::Async(|context, _| {
            Box::pin(async { write(context, text(context, "id")?, text(context, "name")?).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "identity.group.ids",
        pattern: "group/id/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(list::by_id(context, rows::GROUPS, response::listed_group))),
        ..READ
    },
    Endpoint {
        name: "identity.group.id.read",
        pattern: "group/id/*",
        fields: FIELDS,
        handler: Handler::Sync(|context, id| read(context, Key::Id(id))),
        ..READ
    },
    Endpoint {
        name: "identity.group.id.write",
        pattern: "group/id/*",
        fields: FIELDS,
        handler: Handler::Async(|context, id| {
            Box::pin(async { write(context, Some(id.into()), text(context, "name")?).await })
        }),
        ..WRITE
    },
    Endpoint {
        name: "identity.group.id.delete",
        pattern: "group/id/*",
        verbs: DELETE,
        handler: Handler::Async(|context, id| Box::pin(delete(context, Key::Id(id)))),
        ..WRITE
    },
    Endpoint {
        name: "identity.group.names",
        pattern: "group/name/",
        verbs: LIST,
        fields: &listing::FIELDS,
        handler: Handler::Async(|context, _| {
            Box::pin(list::by_name(context, rows::GROUP_NAMES, rows::GROUPS, response::listed_group))
        }),
        ..READ
    },
    Endpoint {
        name: "identity.group.name.read",
        pattern: "group/name/**",
        fields: FIELDS,
        handler: Handler::Sync(|context, name| read(context, Key::Name(&resolve_name(context, name)?))),
        ..READ
    },
    Endpoint {
        name: "identity.group.name.write",
        pattern: "group/name/**",
        fields: FIELDS,
        handler: Handler::Async(|context, name| Box::pin(write(context, None, Some(name.into())))),
        ..WRITE
    },
    Endpoint {
        name: "identity.group.name.delete",
        pattern: "group/name/**",
        verbs: DELETE,
        handler: Handler::Async(|context, name| {
            Box::pin(async { delete(context, Key::Name(&resolve_name(context, name)?)).await })
        }),
        ..WRITE
    },
];

const READ: Endpoint = reads("group");
const WRITE: Endpoint = changes_members("group");

pub(super) fn find(rows: &mut impl rows::Rows, key: Key<'_>) -> Result<Option<Group>, Refusal> {
    match key {
        Key::Id(id) => Id::from_uuid(id).map_or(Ok(None), |id| rows::group(rows, id)),
        Key::Name(name) => rows::group_named(rows, name),
    }
}

fn resolve_name(context: &Context<'_>, given: &str) -> Result<String, Refusal> {
    name::resolve(context, rows::GROUP_NAMES, given)
}

fn read(context: &Context<'_>, key: Key<'_>) -> Result<ApiResponse, Refusal> {
    let rows = &mut Applied::of(context.worker)?;
    let group = find(rows, key)?.ok_or(Refusal::Absent)?;
    audit::group(context, &group);
    response::group(context, rows, &group)
}

/// Creates a group, or updates the one with this ID or name. Absent fields are left unchanged.
async fn write(context: &Context<'_>, id: Option<String>, name: Option<String>) -> Result<ApiResponse, Refusal> {
    // With an ID, the name is the new one.
    let name = match name {
        Some(given) if id.is_none() => Some(resolve_name(context, &given)?),
        name => name,
    };

    let kind = match text(context, "type")? {
        None => None,
        Some(word) => {
            let unknown = || Refusal::malformed(format!("invalid group type \"{word}\""));
            Some(GroupKind::named(&word).ok_or_else(unknown)?)
        }
    };

    let metadata = context.params.pairs("metadata")?;
    let policies = context.params.strings("policies")?.map(|given| validation::policies(&given)).transpose()?;
    let entities = ids(context, "member_entity_ids", "entity")?;
    let groups = ids(context, "member_group_ids", "group")?;

    context
        .write_with_response(
            |draft| {
                let (mut group, is_new) = resolve_group(context, draft, id.as_deref(), name.as_deref(), kind)?;
                audit::group(context, &group);

                if let Some(metadata) = &metadata {
                    group.metadata.clone_from(metadata);
                }
                if let Some(policies) = &policies {
                    group.policies.clone_from(policies);
                }
                group.updated = draft.now();

                let mut compare = |of, wanted: Option<&[Id]>| {
                    wanted.map(|wanted| MemberChange::new(draft, of, group.id, wanted)).transpose()
                };
                let entities = compare(rows::ENTITY_MEMBERS, entities.as_deref())?;
                let groups = compare(rows::GROUP_MEMBERS, groups.as_deref())?;

                let mut leavers = entities.as_ref().map(|it| it.leavers.clone()).unwrap_or_default();
                let coverage = Coverage::of_leavers(context, draft, &leavers)?;
                leavers.extend(groups.iter().flat_map(|it| &it.leavers));
                let denials = Denials::of(context, draft, &leavers)?;

                let is_guarded = membership::is_guarded(context, draft)?;
                let before = rows::group(draft, group.id)?;

                change::put_group(draft, &group)?;
                let mut joiners = Vec::new();
                for members in entities.iter().chain(&groups) {
                    members.apply(draft, group.kind)?;
                    joiners.extend_from_slice(&members.joiners);
                }

                // The gates judge the changed draft. A refusal discards it.
                if is_guarded {
                    joiners.sort_unstable();
                    let mut gains = gains(context, draft, before.as_ref(), &group, name.as_deref(), &joiners)?;
                    denials.add_lifted(draft, &mut gains)?;
                    gains.gate(context, draft)?;
                }
                coverage.gate(context, draft)?;
                Ok(is_new.then_some(group))
            },
            |created| {
                let Some(created) = created else { return Ok(ApiResponse::no_content()) };
                let data = json!({ "id": created.id.to_uuid(), "name": created.name });
                Ok(ApiResponse::data(&data))
            },
        )
        .await
}

/// The rights that a changed group gives. A generated name differs in each attempt, so only a `given` one is shown.
fn gains(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    before: Option<&Group>,
    group: &Group,
    given: Option<&str>,
    joiners: &[Id],
) -> Result<Gains, Refusal> {
    let mut gains = Gains::default();
    let holder = match (before, given) {
        (Some(_), _) => gains.name(draft, group.id)?,
        (None, Some(name)) => format!("the new group `{name}`"),
        (None, None) => "a new group".to_owned(),
    };

    // Rules, owners and the approvers of emergencies know a group by its name.
    if let Some(old) = before.filter(|old| old.name != group.name) {
        gains.add(format!("rename the group `{}` to `{}`", old.name, group.name));
    }

    let policies = before.map(|old| old.policies.as_slice()).unwrap_or_default();
    gains.add_policies(context, &holder, policies, &group.policies)?;

    for member in joiners {
        let member = gains.name(draft, *member)?;
        gains.add(format!("add {member} to {holder}"));
    }
    Ok(gains)
}

/// Finds or creates the group that a request names, with the requested name and type. Also returns whether it is new.
fn resolve_group(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    id: Option<&str>,
    name: Option<&str>,
    kind: Option<GroupKind>,
) -> Result<(Group, bool), Refusal> {
    let existing = match (id, name) {
        (Some(id), name) => {
            let mut group = find(draft, Key::Id(id))?.ok_or(Refusal::malformed("group not found from id"))?;
            if let Some(name) = name.filter(|name| *name != group.name) {
                name::check_new(name)?;
                names::require_no_denial_by_name(context.worker, group.id, &group.name, true)?;
                name.clone_into(&mut group.name);
            }
            Some(group)
        }
        (None, Some(name)) => find(draft, Key::Name(name))?,
        (None, None) => None,
    };

    let Some(group) = existing else {
        let name = match name {
            Some(name) => {
                name::check_new(name)?;
                name.to_owned()
            }
            None => generate_name(draft)?,
        };
        let kind = kind.unwrap_or(GroupKind::Internal);
        return Ok((Group::new(name, kind, draft.now(), draft.entropy()), true));
    };

    if kind.is_some_and(|kind| kind != group.kind) {
        return Err(Refusal::malformed("group type cannot be changed"));
    }
    Ok((group, false))
}

/// Generates an unused name for a group created without one.
pub(super) fn generate_name(draft: &mut Draft<'_>) -> Result<String, Refusal> {
    loop {
        let mut suffix = [0; 4];
        draft.entropy().fill(&mut suffix);
        let name = format!("group_{}", hex::encode(suffix));
        if rows::group_named(draft, &name)?.is_none() {
            return Ok(name);
        }
    }
}

async fn delete(context: &Context<'_>, key: Key<'_>) -> Result<ApiResponse, Refusal> {
    let remove = |draft: &mut Draft<'_>| match find(draft, key)? {
        Some(group) => {
            audit::group(context, &group);
            let coverage = Coverage::of(context, draft, &[])?;
            let denials = Denials::of_members(context, draft, &group)?;
            change::remove_group(draft, group.id)?;
            denials.gate(context, draft)?;
            coverage.gate(context, draft)?;
            entries::remove(context, draft, &group)
        }
        None => Ok(()),
    };
    context.write_no_content(remove).await
}
