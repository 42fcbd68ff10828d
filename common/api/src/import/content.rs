//! The content types of import items. Mounts are identified by their UUID at the source.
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
//! | `crls/<name>` in a certificate mount | its serial numbers in decimal, separated by spaces, and any URL on a second line |
//! | `static-roles/<name>`, `creds/<role>/<id>` in a database mount | [`StaticRole`], [`DatabaseLease`] |
//! | `auth/token/roles/<name>`, and other paths of auth methods and database mounts | the parameters of a write to that path |
//!
//! An AppRole role has one extra parameter, [`ROLE_KEY`].

use std::collections::BTreeMap;

use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use super::Hidden;
pub use crate::kv::KvConfig;

/// The AppRole role parameter that holds the HMAC key of the role's secret IDs.
pub const ROLE_KEY: &str = "hmac_key";
/// Identifies the token store in place of a mount UUID.
pub const TOKEN_STORE: &str = "token";

/// A secrets engine or an auth method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Mount {
    /// Target path, with a trailing slash.
    pub path: String,
    /// The engine: `kv1`, `kv2`, `approle` …
    pub kind: String,
    /// Human-readable description.
    pub description: String,
    /// The accessor, which policy templates refer to.
    pub accessor: String,
    /// Mount options, as displayed.
    pub options: Option<BTreeMap<String, String>>,
    /// TTLs of its tokens or leases.
    pub lifetimes: Lifetimes,
    /// `hidden`, `unauth` or empty.
    pub listing_visibility: String,
    /// The `local` flag, as displayed.
    pub local: bool,
    /// List-valued settings, by name.
    pub lists: BTreeMap<String, Vec<String>>,
    /// For an auth method, the token type, such as `default-service`.
    pub token_type: String,
    /// For an auth method, the user lockout settings.
    pub lockout: Option<Lockout>,
    /// For KV 2, the engine configuration.
    pub kv: KvConfig,
}

/// TTLs in seconds; 0 selects the system default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lifetimes {
    /// Default TTL.
    pub default_s: i64,
    /// Maximum TTL.
    pub max_s: i64,
}

/// User lockout settings; 0 selects the default.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Lockout {
    /// Consecutive failed logins that trigger a lockout.
    pub threshold: u32,
    /// Lockout duration in seconds.
    pub duration_s: i64,
    /// Seconds after which the failure counter resets.
    pub reset_s: i64,
    /// Whether lockout is disabled.
    pub disabled: bool,
}

/// An ACL policy.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Policy {
    /// Policy text, rewritten for the target mount paths.
    pub text: String,
    /// Expiry time.
    pub expires: Option<Timestamp>,
    /// Whether template values may contain `/`. Omitted if false, so that the hashes of earlier imports still match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_slashes_in_templates: bool,
    /// Whether template values may contain `*` and `+`. Omitted if false, for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_wildcards_in_templates: bool,
    /// Whether a write must name the version that it replaces. Omitted if false, for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cas_required: bool,
}

/// A KV 2 secret without its values.
#[derive(Debug, Serialize, Deserialize)]
pub struct Secret {
    /// Creation time.
    pub created: Timestamp,
    /// Time of the last change.
    pub updated: Timestamp,
    /// Author of the last change.
    pub updated_by: Option<Author>,
    /// The version that an unversioned read returns.
    pub current: u64,
    /// The oldest version left after pruning.
    pub oldest: u64,
    /// The versions, in ascending order.
    pub versions: Vec<Version>,
    /// Per-secret settings; 0 and `false` defer to the mount.
    pub settings: KvConfig,
    /// How often the settings were written.
    pub metadata_version: u64,
    /// User-defined metadata.
    pub custom_metadata: BTreeMap<String, String>,
}

/// One version of a KV 2 secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct Version {
    /// Version number, starting at 1.
    pub number: u64,
    /// Creation time.
    pub created: Timestamp,
    /// Deletion time, which may be in the future.
    pub deletion: Option<Timestamp>,
    /// Whether the value was permanently destroyed.
    pub destroyed: bool,
    /// Author of the write.
    pub created_by: Option<Author>,
    /// Author of the deletion.
    pub deleted_by: Option<Author>,
}

/// The author of a change to a secret, as in Vault's metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Author {
    /// The display name of the token.
    pub actor: String,
    /// `create`, `update` …
    pub operation: String,
    /// The token's entity ID, or else the client ID.
    pub client: String,
}

/// A service token.
#[derive(Debug, Serialize, Deserialize)]
pub struct Token {
    /// The token in its short form.
    pub id: Hidden,
    /// Accessor of the parent token.
    pub parent: Option<String>,
    /// The mount of the auth method that issued it, and the caller's name in that method.
    pub login: Option<(String, String)>,
    /// Policies, by their target names.
    pub policies: Vec<String>,
    /// Creation path.
    pub path: String,
    /// Display name, shown in lookups.
    pub display_name: String,
    /// Metadata, shown in lookups and read by the auth method on renewal.
    pub meta: Option<BTreeMap<String, String>>,
    /// Creation time.
    pub created: Timestamp,
    /// Start of its lease.
    pub issued: Option<Timestamp>,
    /// Time of the last renewal.
    pub renewed: Option<Timestamp>,
    /// Expiry time.
    pub expires: Option<Timestamp>,
    /// Creation TTL in seconds.
    pub ttl_s: i64,
    /// Explicit maximum TTL in seconds; 0 for none.
    pub explicit_max_ttl_s: i64,
    /// Renewal period in seconds; 0 if the token is not periodic.
    pub period_s: i64,
    /// Remaining uses; 0 for unlimited.
    pub uses: i64,
    /// CIDR blocks from which it may be used.
    pub bound_cidrs: Vec<String>,
    /// The token role it was created with.
    pub role: Option<String>,
    /// Entity ID.
    pub entity: Option<String>,
    /// Whether it can be renewed.
    pub renewable: bool,
}

/// A secret ID of an AppRole role.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretId {
    /// The HMAC key of its role.
    pub role_key: Hidden,
    /// HMAC-SHA-256 of the secret id under that key, in hex.
    pub hmac: Hidden,
    /// Creation time.
    pub created: Timestamp,
    /// Time of the last use or change.
    pub updated: Timestamp,
    /// Expiry time.
    pub expires: Option<Timestamp>,
    /// Creation TTL in seconds.
    pub ttl_s: i64,
    /// Remaining logins; 0 for unlimited.
    pub uses: i64,
    /// Metadata, copied to the tokens it issues.
    pub metadata: BTreeMap<String, String>,
    /// CIDR blocks from which it may be used.
    pub cidr_list: Vec<String>,
    /// CIDR blocks from which its tokens may be used.
    pub token_bound_cidrs: Vec<String>,
}

/// The members of a JSON Web Key.
pub type Jwk = BTreeMap<String, Hidden>;

/// A key of identity tokens.
#[derive(Debug, Serialize, Deserialize)]
pub struct SigningKey {
    /// The JOSE name of its algorithm.
    pub algorithm: String,
    /// The audiences for which it signs.
    pub allowed_client_ids: Vec<String>,
    /// The time between rotations.
    pub rotation_period_s: i64,
    /// The time for which a former key stays published.
    pub verification_ttl_s: i64,
    /// The time of its next rotation.
    pub next_rotation: Timestamp,
    /// The private key that signs.
    pub current: Jwk,
    /// Its successor.
    pub next: Jwk,
    /// Former public keys, each with the end of its publication.
    pub retired: Vec<(Jwk, Timestamp)>,
}

/// An identity entity: a person or a machine.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entity {
    /// Unique name.
    pub name: String,
    /// Policies, by their target names.
    pub policies: Vec<String>,
    /// Metadata set by an administrator.
    pub metadata: BTreeMap<String, String>,
    /// Whether its tokens and logins are rejected.
    pub disabled: bool,
    /// Creation time.
    pub created: Timestamp,
    /// IDs of the entities merged into it.
    pub merged: Vec<String>,
}

/// An alias: the name of an entity or group in an auth method.
#[derive(Debug, Serialize, Deserialize)]
pub struct Alias {
    /// The id of the entity or group.
    pub owner: String,
    /// The auth method's mount, or [`TOKEN_STORE`].
    pub mount: String,
    /// The name in that method.
    pub name: String,
    /// Metadata set by the auth method at the last login.
    pub metadata: BTreeMap<String, String>,
    /// Metadata set by an administrator.
    pub custom_metadata: BTreeMap<String, String>,
    /// Creation time.
    pub created: Timestamp,
}

/// A group without its members.
#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    /// Unique name.
    pub name: String,
    /// Whether an auth method determines the membership.
    pub external: bool,
    /// Policies, by their target names.
    pub policies: Vec<String>,
    /// Metadata set by an administrator.
    pub metadata: BTreeMap<String, String>,
    /// The group's alias, with its ID.
    pub alias: Option<(String, Alias)>,
    /// Creation time.
    pub created: Timestamp,
}

/// A static role of a database mount.
#[derive(Debug, Serialize, Deserialize)]
pub struct StaticRole {
    /// The parameters of a write to the role.
    pub settings: serde_json::Value,
    /// The password of its user, if the source has set one.
    pub password: Option<Hidden>,
    /// When it was set.
    pub rotated: Option<Timestamp>,
}

/// The lease of a database account.
#[derive(Debug, Serialize, Deserialize)]
pub struct DatabaseLease {
    /// The name of the connection; empty for the lease of an IAM user.
    pub connection: String,
    /// The account.
    pub username: String,
    /// The role's statements when the lease was issued.
    pub revocation_statements: Vec<String>,
    /// The accessor of the service token with which it ends.
    pub token: Option<String>,
    /// Issue time.
    pub issued: Timestamp,
    /// Time of the last renewal.
    pub renewed: Option<Timestamp>,
    /// Expiry time.
    pub expires: Timestamp,
    /// The TTL of the issue or the last renewal, in seconds.
    pub ttl_s: i64,
    /// Whether it may be renewed.
    pub renewable: bool,
}
