//! Entities, aliases and groups, as stored in their encrypted rows.

use std::collections::BTreeMap;

use keyward_model::{Entropy, Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The key of a single sign-on's metadata that has the person's name or address, if that is not their alias.
pub const OTHER_NAME_KEY: &str = "also_known_as";
/// A key of an alias's custom metadata. A new value lets another account at the provider claim the alias.
pub const ASSIGNMENT_KEY: &str = "sso_assignment";
/// A key of the custom metadata of an AppRole's alias: the name of its role, for the time before its first login.
pub const ROLE_NAME_KEY: &str = "role_name";

/// A person or machine, independent of the auth method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entity {
    /// Never reused: tokens name their entity by it.
    pub id: Id,
    /// Unique, ignoring case.
    pub name: String,
    /// Names of policies, sorted.
    pub policies: Vec<String>,
    /// Metadata set by an administrator.
    pub metadata: BTreeMap<String, String>,
    /// Whether its tokens and logins are rejected.
    pub disabled: bool,
    /// Creation time.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
    /// Entities that were merged into it.
    pub merged: Vec<Id>,
    /// What renames and a removal took from it.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
}

/// The past of an entity, by which incidents, reports and approvals still recognise it. It gives no access.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Its former names, oldest first.
    pub names: Vec<String>,
    /// Its former users.
    pub logins: Vec<AliasName>,
    /// See [`Entity::is_removed`].
    pub removed: bool,
    /// Whether `people add`, `machine add` or `team apply` made it; `None` if a login or an earlier release did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_added: Option<bool>,
    /// Whether it is disabled only because a team file lacked it, so that a file may enable it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unlisted: bool,
}

/// The name of an entity at one auth method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Alias {
    /// Its own id.
    pub id: Id,
    /// The entity that it belongs to.
    pub entity: Id,
    /// The auth mount and the name there.
    pub place: AliasName,
    /// Metadata set by an administrator.
    pub custom_metadata: BTreeMap<String, String>,
    /// Metadata set by the auth method at the last login.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Creation time.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
    /// The e-mail address that an identity provider stated at the last login. It gives no access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// An address that the provider stated as not verified. It only points to a likely double, and names nobody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified_email: Option<String>,
    /// When the provider last stated groups at a person's login, to within an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_on: Option<Timestamp>,
    /// The start and the end of the newest client certificate that has logged in, in Unix seconds, for its deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validity_s: Option<(i64, i64)>,
    /// Entities that it belonged to before they were merged.
    pub merged_from: Vec<Id>,
}

/// A name at an auth method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AliasName {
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
    /// Unique, ignoring case.
    pub name: String,
    /// How membership is managed. Never changes.
    pub kind: GroupKind,
    /// Names of policies, sorted.
    pub policies: Vec<String>,
    /// Metadata set by an administrator.
    pub metadata: BTreeMap<String, String>,
    /// The alias of an external group.
    pub alias: Option<GroupAlias>,
    /// Creation time.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
}

/// How the membership of a group is managed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupKind {
    /// By administrators.
    Internal,
    /// By an auth method.
    External,
}

/// The name of a group at an auth method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupAlias {
    /// Its own id.
    pub id: Id,
    /// The auth mount and the name there.
    pub place: AliasName,
    /// Creation time.
    pub created: Timestamp,
    /// When it was last changed.
    pub updated: Timestamp,
}

impl Entity {
    /// Creates an entity with only a name.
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
            history: History::default(),
        }
    }

    /// Whether it was removed from the team. One that is enabled again can act, so it must be listed again.
    pub fn is_removed(&self) -> bool {
        self.history.removed && self.disabled
    }

    /// The name with which it was added, which a machine's role keeps.
    pub fn first_name(&self) -> &str {
        self.history.names.first().unwrap_or(&self.name)
    }
}

impl History {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Alias {
    /// Creates an alias of `entity`.
    pub fn new(entity: Id, place: AliasName, now: Timestamp, entropy: &dyn Entropy) -> Self {
        Self {
            id: Id::random(entropy),
            entity,
            place,
            custom_metadata: BTreeMap::new(),
            metadata: BTreeMap::new(),
            created: now,
            updated: now,
            merged_from: Vec::new(),
            email: None,
            unverified_email: None,
            signed_on: None,
            validity_s: None,
        }
    }

    /// Whether the same callers log in with both, as the same entity.
    pub fn is_same_login(&self, other: &Self) -> bool {
        self.entity == other.entity
            && self.place == other.place
            && self.custom_metadata.get(ASSIGNMENT_KEY) == other.custom_metadata.get(ASSIGNMENT_KEY)
    }

    /// Whether an identity provider or a directory checks this login.
    pub fn is_at_provider(&self) -> bool {
        ["auth_oidc_", "auth_jwt_", "auth_ldap_"].iter().any(|prefix| self.place.accessor.starts_with(prefix))
    }

    /// The present address of the person with this login: the one that the provider stated, or else the one that was added.
    pub fn address(&self) -> Option<&str> {
        let stated = self.email.as_deref().or(self.unverified_email.as_deref());
        stated.or_else(|| self.login_names().filter(|name| name.contains('@')).last())
    }

    /// Whether it is a login at a provider that was added, and never used. Only a login gives an alias its metadata.
    pub fn is_unused(&self) -> bool {
        self.is_at_provider() && self.metadata.is_empty()
    }

    /// The name by which people know this login.
    pub fn login_name(&self) -> &str {
        self.login_names().next().unwrap_or("an AppRole")
    }

    /// The name of an AppRole, as its last login stated it, or else as the team's commands did. It gives no access.
    pub fn approle_name(&self) -> Option<&str> {
        let name = self.metadata.get(ROLE_NAME_KEY).or_else(|| self.custom_metadata.get(ROLE_NAME_KEY));
        name.filter(|_| self.place.accessor.starts_with("auth_approle_")).map(String::as_str)
    }

    /// All names by which a rule can deny this login.
    pub fn login_names(&self) -> impl Iterator<Item = &str> {
        login_names(&self.place.accessor, &self.place.name, &self.metadata).into_iter().flatten()
    }
}

pub(crate) fn login_names<'a>(
    accessor: &str,
    alias: &'a str,
    metadata: &'a BTreeMap<String, String>,
) -> [Option<&'a str>; 2] {
    // The alias of an AppRole is its role id, which is a credential.
    if accessor.starts_with("auth_approle_") {
        return [metadata.get("role_name").map(String::as_str), None];
    }

    // A directory or a provider may know a person by a name that is not their alias.
    let key = if accessor.starts_with("auth_ldap_") { "name" } else { OTHER_NAME_KEY };
    [Some(alias), metadata.get(key).map(String::as_str)]
}

impl AliasName {
    /// Returns `name` at the auth method `mount`.
    pub fn at(mount: &Mount, name: &str) -> Self {
        Self { mount: mount.id, accessor: mount.accessor.clone(), name: name.to_owned() }
    }

    /// The path of its auth method, or the accessor if that is gone.
    pub fn method(&self, worker: &Worker) -> Result<String, Refusal> {
        Ok(worker.tables()?.mounts.by_id(self.mount).map_or(&self.accessor, |mount| &mount.path).clone())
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
    /// Returns the name used in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Internal => "internal",
            Self::External => "external",
        }
    }

    /// Parses the name used in the API.
    pub fn named(word: &str) -> Option<Self> {
        [Self::Internal, Self::External].into_iter().find(|kind| kind.name() == word)
    }
}
