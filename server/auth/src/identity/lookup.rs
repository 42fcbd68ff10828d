//! `lookup`: finds an entity or a group by ID, name or alias.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::identity::subjects::rows::Rows;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint};
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;

use super::{reads, shown, text};

const FIELDS: [Field; 5] = [
    Field::text("name"),
    Field::text("id"),
    Field::text("alias_id"),
    Field::text("alias_name"),
    Field::text("alias_mount_accessor"),
];

/// The lookup endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.lookup.entity",
        at: "lookup/entity",
        verbs: &[Operation::Update],
        act: Act::Now(|context, _| entity(context)),
        ..reads("entity")
    },
    Endpoint {
        name: "identity.lookup.group",
        at: "lookup/group",
        verbs: &[Operation::Update],
        act: Act::Now(|context, _| group(context)),
        ..reads("group")
    },
];

/// The criterion of a lookup.
enum By {
    Name(String),
    Id(Option<Id>),
    Alias(Option<Id>),
    Place(Option<Id>, String),
}

fn by(context: &Context<'_>) -> Result<By, Refusal> {
    context.params.check(&FIELDS)?;
    if let Some(id) = text(context, "id")? {
        return Ok(By::Id(Id::from_uuid(&id)));
    }
    if let Some(name) = text(context, "name")? {
        return Ok(By::Name(name));
    }
    if let Some(id) = text(context, "alias_id")? {
        return Ok(By::Alias(Id::from_uuid(&id)));
    }
    match (text(context, "alias_name")?, text(context, "alias_mount_accessor")?) {
        (Some(name), Some(accessor)) => {
            let tables = context.worker.tables()?;
            let mount = tables.mounts.iter().find(|mount| mount.accessor == accessor);
            Ok(By::Place(mount.map(|mount| mount.id), name))
        }
        (None, None) => Err(Refusal::malformed("query parameter not supplied")),
        _ => Err(Refusal::malformed("both 'alias_name' and 'alias_mount_accessor' needs to be set")),
    }
}

/// Calls `find` with the ID, or returns `None` if there is no ID.
fn found<R: Rows, T>(
    rows: &mut R,
    id: Option<Id>,
    find: impl FnOnce(&mut R, Id) -> Result<Option<T>, Refusal>,
) -> Result<Option<T>, Refusal> {
    id.map_or(Ok(None), |id| find(rows, id))
}

fn entity(context: &Context<'_>) -> Result<Answer, Refusal> {
    let keys = context.keys()?;
    let rows = &mut rows::Seen { keyring: &keys, reader: context.reader() };
    let entity = match by(context)? {
        By::Name(name) => rows::entity_named(rows, &name)?,
        By::Id(id) => found(rows, id, rows::entity)?,
        By::Alias(id) => {
            let alias = found(rows, id, rows::alias)?;
            found(rows, alias.map(|alias| alias.entity), rows::entity)?
        }
        By::Place(mount, name) => {
            let id = found(rows, mount, |rows, mount| rows::entity_at(rows, mount, &name))?;
            found(rows, id, rows::entity)?
        }
    };
    let Some(entity) = entity else { return Ok(Answer::no_content()) };
    let data = shown::entity(rows, &context.worker.tables()?.mounts, &entity)?;
    Ok(context.with_parameter_warnings(Answer::data(&data), &FIELDS))
}

fn group(context: &Context<'_>) -> Result<Answer, Refusal> {
    let keys = context.keys()?;
    let rows = &mut rows::Seen { keyring: &keys, reader: context.reader() };
    let group = match by(context)? {
        By::Name(name) => rows::group_named(rows, &name)?,
        By::Id(id) => found(rows, id, rows::group)?,
        By::Alias(id) => found(rows, id, rows::group_with_alias)?,
        By::Place(mount, name) => found(rows, mount, |rows, mount| rows::group_at(rows, mount, &name))?,
    };
    let Some(group) = group else { return Ok(Answer::no_content()) };
    let data = shown::group(rows, &context.worker.tables()?.mounts, &group)?;
    Ok(context.with_parameter_warnings(Answer::data(&data), &FIELDS))
}
