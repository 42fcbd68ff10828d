//! Writes a new person or machine within a command that also makes other changes. These functions check no right.
//!
//! Each fails if a name is in use, or a row cannot be read.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{Alias, AliasName, Entity};
use keyward_core::identity::subjects::{change, rows as subjects};
use keyward_core::pipeline::names::{KIND_KEY, Kind};
use keyward_core::tables::mounts::Mount;
use keyward_model::{Entropy, Timestamp};
use keyward_state::Draft;

pub use crate::approle::add_role as add_approle;
pub use crate::userpass::invitation::add_uninvited as add_user;

/// The entity of a new member.
pub fn entity(name: &str, kind: Kind, now: Timestamp, entropy: &dyn Entropy) -> Entity {
    let mut entity = Entity::new(name.to_owned(), now, entropy);
    entity.metadata.insert(KIND_KEY.to_owned(), kind.name().to_owned());
    entity.history.is_added = Some(true);
    entity
}

/// Stores an entity with the login `alias` at `mount`. Only a removed member can lose that login to it.
pub fn put(draft: &mut Draft<'_>, entity: &Entity, mount: &Mount, alias: &str) -> Result<(), Refusal> {
    change::put_entity(draft, entity)?;

    let place = AliasName::at(mount, alias);
    let mut alias = Alias::new(entity.id, place.clone(), draft.now(), draft.entropy());
    if let Some(former) = subjects::alias_at(draft, &place)?
        && subjects::entity(draft, former.entity)?.is_some_and(|owner| owner.is_removed())
    {
        alias = Alias { entity: entity.id, updated: draft.now(), ..former };
    }
    change::put_alias(draft, &alias)
}
