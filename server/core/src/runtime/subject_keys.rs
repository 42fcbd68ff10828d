//! The key prefixes of the identity store that [events](super::events) recognize.

use keyward_model::Id;

/// Key prefix of entities.
pub const ENTITIES: Id = Id(*b"identity-entity-");
/// Key prefix of aliases.
pub const ALIASES: Id = Id(*b"identity-alias--");
/// Key prefix of groups.
pub const GROUPS: Id = Id(*b"identity-group--");
/// Key prefix of entity memberships.
pub const ENTITY_MEMBERS: Id = Id(*b"identity-members");
/// Key prefix of group memberships.
pub const GROUP_MEMBERS: Id = Id(*b"identity-subgrps");
