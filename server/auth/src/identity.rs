//! Identity: entities, their aliases at the log-in methods, and groups that give policies to their members.
//!
//! What they are, and what a token has from them, is in [`subjects`](keyward_core::identity::subjects).

mod entity;

mod merge;

mod alias;

mod group;

mod group_alias;

mod lookup;

mod list;

mod shown;

mod import;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Place;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Engine, Told};
use keyward_core::tables::engine::Stands;
use keyward_core::tables::mounts::IDENTITY;
use keyward_model::Id;
use keyward_policy::Operation;

/// The one mount of identities.
pub static ENGINE: Engine = Engine {
    kind: IDENTITY,
    stands: Stands::Fixed("identity/"),
    endpoints: &[
        entity::ENDPOINTS,
        merge::ENDPOINTS,
        alias::ENDPOINTS,
        group::ENDPOINTS,
        group_alias::ENDPOINTS,
        lookup::ENDPOINTS,
    ],
    imports: import::IMPORTERS,
    ..Engine::SECRETS
};

const LIST: &[Operation] = &[Operation::List];
const DELETE: &[Operation] = &[Operation::Delete];

/// A read about this kind of thing.
const fn reads(object: &'static str) -> Endpoint {
    Endpoint { told: Told::system(object), ..Endpoint::READ }
}

/// A change of this kind of thing.
const fn changes(object: &'static str) -> Endpoint {
    Endpoint { told: Told::config(object), ..Endpoint::WRITE }
}

/// A text that is given and not empty.
fn text(context: &Context<'_>, field: &str) -> Result<Option<String>, Refusal> {
    let given = context.params.string(field)?.filter(|text| !text.is_empty());
    Ok(given.map(std::borrow::Cow::into_owned))
}

/// Ids of a list. `what` they are of stands in the refusal.
fn ids(context: &Context<'_>, field: &str, what: &str) -> Result<Option<Vec<Id>>, Refusal> {
    let Some(given) = context.params.strings(field)? else { return Ok(None) };
    let read =
        |text: &String| Id::from_uuid(text).ok_or_else(|| Refusal::malformed(format!("invalid {what} ID \"{text}\"")));
    given.iter().map(read).collect::<Result<_, _>>().map(Some)
}

/// What is asked for by `name` and `mount_accessor`, if both are given.
fn place(context: &Context<'_>) -> Result<Option<Place>, Refusal> {
    let (Some(name), Some(accessor)) = (text(context, "name")?, text(context, "mount_accessor")?) else {
        return Ok(None);
    };
    let tables = context.worker.tables()?;
    let mount = tables.mounts.iter().find(|mount| mount.is_auth() && mount.accessor == accessor);
    let mount = mount.ok_or_else(|| Refusal::malformed(format!("invalid mount accessor \"{accessor}\"")))?;
    Ok(Some(Place::at(mount, &name)))
}
