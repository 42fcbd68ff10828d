//! What items say. Mounts are named by the UUID that they have at the source.
//!
//! | name of the item | content |
//! |---|---|
//! | `sys/mounts/<uuid>` | [`Mount`] |
//! | `sys/auth/token/tune` | [`Lifetimes`] |
//! | `sys/policies/acl/<name>` | [`Policy`] |
//! | `sys/policies/password/<name>` | its text |
//! | `identity/entity/id/<id>`, `identity/entity-alias/id/<id>` | [`Entity`], [`Alias`] |
//! | `identity/group/id/<id>` | [`Group`] |
//! | `identity/group-member/<group>/entity/<id>`, `…/group/<id>` | `true` |
//! | `auth/token/accessors/<accessor>` | [`Token`] |
//! | in a KV 2 mount | [`Secret`] |
//! | in a KV 1 mount | the value, as JSON text in a string |
//! | `secret-id/<role>/<accessor>` in an AppRole mount | [`SecretId`] |
//! | `crls/<name>` in a certificate mount | its serial numbers in decimal, with blanks between |
//! | `auth/token/roles/<name>`, and other paths of log-in methods | the parameters of a write to that path |
//!
//! An AppRole role has one parameter more, [`ROLE_KEY`].

use std::collections::BTreeMap;

use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use super::Hidden;
pub use crate::kv::KvConfig;

/// The parameter of an AppRole role that has the key of its secret ids.
pub const ROLE_KEY: &str = "hmac_key";
/// What stands for the token store where a mount is named.
pub const TOKEN_STORE: &str = "token";

/// A secrets engine or a log-in method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mount {
    /// Where it is to stand, with a slash at its end.
    pub path: String,
    /// The engine: `kv1`, `kv2`, `approle` …
    pub kind: String,
    /// For people.
    pub description: String,
    /// As templates in policies name it.
    pub accessor: String,
    /// As shown.
    pub options: Option<BTreeMap<String, String>>,
    /// Of its tokens or leases.
    pub lifetimes: Lifetimes,
    /// `hidden`, `unauth` or empty.
    pub listing_visibility: String,
    /// As shown.
    pub local: bool,
    /// Lists of its configuration, by name.
    pub lists: BTreeMap<String, Vec<String>>,
    /// Of a log-in method: `default-service` and so on.
    pub token_type: String,
    /// Of a log-in method: when wrong credentials lock a name.
    pub lockout: Option<Lockout>,
    /// Of KV 2.
    pub kv: KvConfig,
}

/// Seconds; 0 for the system's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lifetimes {
    /// Where nothing else is said.
    pub default_s: i64,
    /// At most.
    pub max_s: i64,
}

/// What is 0 has its default.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Lockout {
    /// Wrong credentials in a row.
    pub threshold: u32,
    /// Seconds that the lock lasts.
    pub duration_s: i64,
    /// Seconds after which the count begins anew.
    pub reset_s: i64,
    /// Whether nothing is locked.
    pub disabled: bool,
}

/// An ACL policy.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Policy {
    /// With the paths that mounts have here.
    pub text: String,
    /// When it ends.
    pub expires: Option<Timestamp>,
    /// Whether template values may contain `/`. Omitted if false, so that the hashes of earlier imports still match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_slashes_in_templates: bool,
    /// Whether template values may contain `*` and `+`. Omitted if false, for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_wildcards_in_templates: bool,
}

/// A KV 2 secret without its values.
#[derive(Debug, Serialize, Deserialize)]
pub struct Secret {
    /// When it was made.
    pub created: Timestamp,
    /// When it last changed.
    pub updated: Timestamp,
    /// By whom.
    pub updated_by: Option<Author>,
    /// What an unversioned read gets.
    pub current: u64,
    /// The lower end of what pruning left.
    pub oldest: u64,
    /// By ascending number.
    pub versions: Vec<Version>,
    /// Its own, of which 0 and `false` leave the matter to the mount.
    pub settings: KvConfig,
    /// How often the settings were written.
    pub metadata_version: u64,
    /// Its users' notes.
    pub custom_metadata: BTreeMap<String, String>,
}

/// A version of it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Version {
    /// 1, 2, 3 …
    pub number: u64,
    /// When it was written.
    pub created: Timestamp,
    /// Since when it is deleted, or when it will be.
    pub deletion: Option<Timestamp>,
    /// Whether its value is gone for good.
    pub destroyed: bool,
    /// Who wrote it.
    pub created_by: Option<Author>,
    /// Who deleted it.
    pub deleted_by: Option<Author>,
}

/// Who changed a secret, in the words of Vault's metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Author {
    /// The display name of the token.
    pub actor: String,
    /// `create`, `update` …
    pub operation: String,
    /// Its entity, or else the id of the client.
    pub client: String,
}

/// A service token.
#[derive(Debug, Serialize, Deserialize)]
pub struct Token {
    /// The token in its short form.
    pub id: Hidden,
    /// The accessor of the token that it ends with.
    pub parent: Option<String>,
    /// The mount of the method that made it, and the name that stands for the caller there.
    pub login: Option<(String, String)>,
    /// With the names that they have here.
    pub policies: Vec<String>,
    /// The path that made it.
    pub path: String,
    /// Shown in look-ups.
    pub display_name: String,
    /// Shown in look-ups, and read by the method at a renewal.
    pub meta: Option<BTreeMap<String, String>>,
    /// When it was made.
    pub created: Timestamp,
    /// When its lease began.
    pub issued: Option<Timestamp>,
    /// Its last renewal.
    pub renewed: Option<Timestamp>,
    /// When it ends.
    pub expires: Option<Timestamp>,
    /// Seconds that it was made for.
    pub ttl_s: i64,
    /// Seconds that it never outlives; 0 for none.
    pub explicit_max_ttl_s: i64,
    /// Seconds of each renewal; 0 if it is not periodic.
    pub period_s: i64,
    /// Uses left; 0 for any number.
    pub uses: i64,
    /// From where it works.
    pub bound_cidrs: Vec<String>,
    /// The token role that made it.
    pub role: Option<String>,
    /// The id of its entity.
    pub entity: Option<String>,
    /// Whether it can be renewed.
    pub renewable: bool,
}

/// A secret id of an AppRole role.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretId {
    /// The key of its role.
    pub role_key: Hidden,
    /// HMAC-SHA-256 of the secret id under that key, in hex.
    pub hmac: Hidden,
    /// When it was made.
    pub created: Timestamp,
    /// When it was last used or changed.
    pub updated: Timestamp,
    /// When it ends.
    pub expires: Option<Timestamp>,
    /// Seconds that it was made for.
    pub ttl_s: i64,
    /// Log-ins left; 0 for any number.
    pub uses: i64,
    /// Goes to its tokens.
    pub metadata: BTreeMap<String, String>,
    /// From where it works.
    pub cidr_list: Vec<String>,
    /// From where its tokens work.
    pub token_bound_cidrs: Vec<String>,
}

/// A person or a machine.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entity {
    /// Unique.
    pub name: String,
    /// With the names that they have here.
    pub policies: Vec<String>,
    /// An administrator's notes.
    pub metadata: BTreeMap<String, String>,
    /// Whether its tokens and log-ins are refused.
    pub disabled: bool,
    /// When it was made.
    pub created: Timestamp,
    /// Ids of the entities that became part of it.
    pub merged: Vec<String>,
}

/// The name of an entity or a group at a log-in method.
#[derive(Debug, Serialize, Deserialize)]
pub struct Alias {
    /// The id of the entity or group.
    pub owner: String,
    /// The method, or [`TOKEN_STORE`].
    pub mount: String,
    /// The name there.
    pub name: String,
    /// What the method said at the last log-in.
    pub metadata: BTreeMap<String, String>,
    /// An administrator's notes.
    pub custom_metadata: BTreeMap<String, String>,
    /// When it was made.
    pub created: Timestamp,
}

/// A group without its members.
#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    /// Unique.
    pub name: String,
    /// Whether a log-in method says who is in it.
    pub external: bool,
    /// With the names that they have here.
    pub policies: Vec<String>,
    /// An administrator's notes.
    pub metadata: BTreeMap<String, String>,
    /// The id of its alias, and that.
    pub alias: Option<(String, Alias)>,
    /// When it was made.
    pub created: Timestamp,
}
