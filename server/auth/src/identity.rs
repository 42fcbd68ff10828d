//! The identity API: entities, their aliases in auth methods, and groups that grant policies to their members.
//!
//! The records, and the policies that a token inherits from them, are in
//! [`subjects`](keyward_core::identity::subjects).

pub mod audit;

mod entity;

mod merge;

mod alias;

mod group;

mod group_alias;

mod lookup;

mod list;

mod name;

mod response;

mod import;

pub mod oidc;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{AliasName, Entity};
use keyward_core::identity::subjects::rows::{self, Rows};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Safeguard};
use keyward_core::tables::engine::MountPoint;
use keyward_core::tables::mounts::IDENTITY;
use keyward_model::Id;
use keyward_policy::Operation;

/// The identity engine, always mounted at `identity/`.
pub static ENGINE: Engine = Engine {
    kind: IDENTITY,
    family: RouteFamily::Identity,
    mount_point: MountPoint::Fixed("identity/"),
    resources: Some(&oidc::RESOURCES),
    endpoints: &[
        entity::ENDPOINTS,
        merge::ENDPOINTS,
        alias::ENDPOINTS,
        group::ENDPOINTS,
        group_alias::ENDPOINTS,
        lookup::ENDPOINTS,
        crate::mfa::KEY_ENDPOINTS,
        crate::mfa::METHOD_ENDPOINTS,
        crate::mfa::ENFORCEMENT_ENDPOINTS,
        oidc::ENDPOINTS,
    ],
    importers: import::IMPORTERS,
    ..Engine::SECRETS
};

const LIST: &[Operation] = &[Operation::List];
const DELETE: &[Operation] = &[Operation::Delete];

/// Template for an endpoint that reads an `object`.
const fn reads(object: &'static str) -> Endpoint {
    Endpoint { audit: AuditSpec::system(object), ..Endpoint::READ }
}

/// Template for an endpoint that modifies an `object`.
const fn changes(object: &'static str) -> Endpoint {
    Endpoint { audit: AuditSpec::config(object), ..Endpoint::WRITE }
}

/// Template for an endpoint that modifies an `object` through which callers get policies.
const fn changes_members(object: &'static str) -> Endpoint {
    Endpoint { effect: Effect::Widens(Safeguard::Membership), ..changes(object) }
}

/// The ID or name by which a path refers to an entity or a group.
#[derive(Clone, Copy)]
enum Key<'a> {
    Id(&'a str),
    Name(&'a str),
}

/// Returns a string parameter, or `None` if it is absent or empty.
pub(crate) fn text(context: &Context<'_>, field: &str) -> Result<Option<String>, Refusal> {
    let given = context.params.string(field)?.filter(|text| !text.is_empty());
    Ok(given.map(std::borrow::Cow::into_owned))
}

/// The entity whose ID a request gives.
pub(crate) fn entity_by_id(state: &mut impl Rows, id: &str) -> Result<Option<Entity>, Refusal> {
    Id::from_uuid(id).map_or(Ok(None), |id| rows::entity(state, id))
}

/// Parses a list of IDs. `kind` names the object type in the error message.
fn ids(context: &Context<'_>, field: &str, kind: &str) -> Result<Option<Vec<Id>>, Refusal> {
    let Some(given) = context.params.ids(field)? else { return Ok(None) };
    let read =
        |text: &String| Id::from_uuid(text).ok_or_else(|| Refusal::malformed(format!("invalid {kind} ID \"{text}\"")));
    given.iter().map(read).collect::<Result<_, _>>().map(Some)
}

/// Resolves the `name` and `mount_accessor` parameters, if both are given.
fn alias_location(context: &Context<'_>) -> Result<Option<AliasName>, Refusal> {
    let (Some(name), Some(accessor)) = (text(context, "name")?, text(context, "mount_accessor")?) else {
        return Ok(None);
    };
    let tables = context.worker.tables()?;
    let mount = tables.mounts.iter().find(|mount| mount.is_auth() && mount.accessor == accessor);
    let mount = mount.ok_or_else(|| Refusal::malformed(format!("invalid mount accessor \"{accessor}\"")))?;
    Ok(Some(AliasName::at(mount, &name)))
}
