//! Entities, aliases and groups, as kept sealed in their rows.

use std::collections::BTreeMap;

use keyward_model::{Entropy, Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::tables::mounts::Mount;

/// A person or a machine, whichever way it logs in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entity {
    /// Never reused: tokens name their entity by it.
    pub id: Id,
    /// Unique, whatever its case.
    pub name: String,
    /// Names of policies, sorted.
    pub policies: Vec<String>,
    /// What an administrator noted about it.
    pub metadata: BTreeMap<String, String>,
    /// Its tokens and its log-ins are refused.
    pub disabled: bool,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
    /// Entities that became part of it.
    pub merged: Vec<Id>,
}

/// The name of an entity at one log-in method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Alias {
    /// Its own id.
    pub id: Id,
    /// Whose it is.
    pub entity: Id,
    /// Where it is known by that name.
    pub place: Place,
    /// What an administrator noted about it.
    pub custom_metadata: BTreeMap<String, String>,
    /// What the log-in method said about it at the last log-in.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
    /// Entities that it belonged to before they were merged.
    pub merged_from: Vec<Id>,
}

/// A name at a log-in method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Place {
    /// The method's mount.
    pub mount: Id,
    /// The accessor of that mount. It never changes, and is known here after the mount is gone.
    pub accessor: String,
    /// The name: a user's name, a role's id.
    pub name: String,
}

/// Entities and groups that share policies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    /// Never reused.
    pub id: Id,
    /// Unique, whatever its case.
    pub name: String,
    /// Who says who is in it. Never changes.
    pub kind: GroupKind,
    /// Names of policies, sorted.
    pub policies: Vec<String>,
    /// What an administrator noted about it.
    pub metadata: BTreeMap<String, String>,
    /// Of an external group: what a log-in method calls it.
    pub alias: Option<GroupAlias>,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
}

/// Who says who is in a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupKind {
    /// Administrators.
    Internal,
    /// A log-in method.
    External,
}

/// What a log-in method calls a group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupAlias {
    /// Its own id.
    pub id: Id,
    /// Where it is known by that name.
    pub place: Place,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
}

impl Entity {
    /// An entity that has nothing but its name.
    pub fn new(name: String, now: Timestamp, entropy: &dyn Entropy) -> Self {
        Self {
            id: Id::random(entropy),
            name,
            policies: Vec::new(),
            metadata: BTreeMap::new(),
            disabled: false,
            created: now,
            updated: now,
            merged: Vec::new(),
        }
    }
}

impl Alias {
    /// The name of `entity` at `place`.
    pub fn new(entity: Id, place: Place, now: Timestamp, entropy: &dyn Entropy) -> Self {
        Self {
            id: Id::random(entropy),
            entity,
            place,
            custom_metadata: BTreeMap::new(),
            metadata: BTreeMap::new(),
            created: now,
            updated: now,
            merged_from: Vec::new(),
        }
    }
}

impl Place {
    /// `name` at the log-in method of this mount.
    pub fn at(mount: &Mount, name: &str) -> Self {
        Self { mount: mount.id, accessor: mount.accessor.clone(), name: name.to_owned() }
    }
}

impl Group {
    /// A group without members.
    pub fn new(name: String, kind: GroupKind, now: Timestamp, entropy: &dyn Entropy) -> Self {
        Self {
            id: Id::random(entropy),
            name,
            kind,
            policies: Vec::new(),
            metadata: BTreeMap::new(),
            alias: None,
            created: now,
            updated: now,
        }
    }
}

impl GroupKind {
    /// The word on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Internal => "internal",
            Self::External => "external",
        }
    }

    /// The kind that a word stands for.
    pub fn named(word: &str) -> Option<Self> {
        [Self::Internal, Self::External].into_iter().find(|kind| kind.name() == word)
    }
}
