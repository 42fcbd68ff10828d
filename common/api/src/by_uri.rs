//! The messages of `/api/secrets`. The names of their schemas are those that generated clients have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::grants::GrantUse;
use crate::outcome::Accepted;
use crate::sdk::CacheGuidance;
use crate::{SecretData, SecretJson};

/// A secret.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UriQuery {
    /// Its URI, without key and version.
    #[cfg_attr(test, schema(example = "keyward+kv2://secret/prod/app/db"))]
    pub uri: String,
}

/// Parameters of a read.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ValueQuery {
    /// The URI of the secret; it may name a key, and a version or an alias.
    #[cfg_attr(test, schema(example = "keyward+kv2://secret/prod/app/db#password"))]
    pub uri: String,
    /// The version; defaults to the current one.
    pub version: Option<u32>,
    /// The purpose of the read.
    pub purpose: Option<String>,
}

/// The value of a version, read by its URI.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Secret))]
pub struct ValueByUri {
    /// The URI of the secret.
    pub uri: String,
    /// Absent or null in an external store.
    #[serde(rename = "secretId")]
    pub secret_id: Option<String>,
    /// Absent or null if the store keeps no versions.
    pub version: Option<u64>,
    /// The status of the version, or null.
    pub status: Option<String>,
    /// When the version was written, or null.
    pub created: Option<String>,
    /// When the version stops being readable; null if never.
    #[serde(rename = "expiresAt")]
    pub expires_at: Option<String>,
    /// The alias that named the version, or null.
    pub alias: Option<String>,
    /// The decision in the audit log, or null.
    pub decision_id: Option<String>,
    /// The value, or the one key that `uri` names.
    #[cfg_attr(test, schema(value_type = Object))]
    pub data: SecretData,
    /// The grant that was used.
    pub grant: Option<GrantUse>,
    /// The longest times for which a client may use the value.
    pub cache: Option<CacheGuidance>,
}

/// A write request.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Write {
    /// The URI of the secret. If it names a key, only that key is changed.
    #[cfg_attr(test, schema(example = "keyward+kv2://secret/prod/app/db"))]
    pub uri: String,
    /// The whole value (an object, or a string to store under the key `value`), or the value of the key that the URI
    /// names.
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: SecretJson,
    /// Writes only if this is the current version; 0 if there must be none. With null it always writes.
    pub expected_version: Option<u32>,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// A version that was written.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Written {
    /// The URI of the secret.
    pub uri: String,
    /// The number of the version.
    pub version: u64,
    /// Its time.
    pub created: String,
    /// Whether the secret had the value already. `version` is then the one that it had.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
}

/// Parameters of a delete.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeleteQuery {
    /// The URI of the secret, without version. It may name a key only in a writable YAML file.
    pub uri: String,
    /// Permanently removes the secret and all its versions.
    #[serde(default)]
    pub destroy: bool,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// Versions of a secret.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Versions {
    /// The URI of the secret, without key and version.
    pub uri: String,
    /// The version numbers.
    #[cfg_attr(test, schema(min_items = 1, max_items = 100))]
    pub versions: Vec<u32>,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// Filters for an event stream.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WatchQuery {
    /// The URI of a secret, or of a folder with a trailing slash.
    pub prefix: Option<String>,
    /// Comma-separated event types.
    pub types: Option<String>,
}

/// A secret's metadata.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Metadata {
    /// The URI of the secret.
    pub uri: String,
    /// The current version; 0 if there is none.
    pub current_version: u64,
    /// When the secret was created.
    pub created: Option<String>,
    /// When it was last changed.
    pub updated: Option<String>,
    /// The label `description`.
    pub description: Option<String>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The versions, the oldest first. Only the route `metadata/detail` has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub versions: Option<Vec<Version>>,
}

/// A version's metadata.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Version {
    /// Its number.
    pub version: u64,
    /// When it was written.
    pub created: Option<String>,
    /// When it was deleted, or is scheduled to be.
    pub deleted: Option<String>,
    /// Whether its value is gone for good.
    pub destroyed: bool,
}

/// The versions of a secret, the oldest first.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VersionHistory(pub Vec<Version>);

/// The keys of a value.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Keys {
    /// The URI of the secret.
    pub uri: String,
    /// The current version.
    pub version: u64,
    /// The names of its keys.
    pub keys: Vec<String>,
}

/// A secret's owner.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Owner {
    /// The URI of the secret, without key and version.
    pub uri: String,
    /// The team.
    pub owner: String,
}

/// Search filters. All given filters must match.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SearchQuery {
    /// The URI of a folder, with a trailing slash.
    pub prefix: Option<String>,
    /// A substring of the path.
    pub name: Option<String>,
    /// A label and its value, as `team=payments`.
    pub label: Option<String>,
    /// Secrets per page: 1 to 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000))]
    pub limit: Option<u16>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}

/// A bulk request.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Bulk {
    /// Each has an `op` and its members, as in `POST /v1/bulk`.
    #[cfg_attr(test, schema(min_items = 1, max_items = 200, value_type = Vec<Object>))]
    pub operations: Vec<SecretJson>,
    /// Runs the remaining operations when one is rejected or fails.
    #[serde(default)]
    pub continue_on_error: bool,
    /// Applies all operations or none.
    #[serde(default)]
    pub atomic: bool,
    /// Changes nothing. Each result has the outcome of its operation, with all findings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
    /// The purpose, for rules and the audit log, or null.
    pub purpose: Option<String>,
}

/// A copy or move request.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Copy))]
pub struct CopyRequest {
    /// The URI of the source. It may name a version.
    pub from: String,
    /// The URI of the destination.
    pub to: String,
    /// The destination's expected version; 0 (the default, also for null) if it must not exist.
    pub expected_version: Option<u32>,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
    /// The purpose, for rules and the audit log, or null.
    pub purpose: Option<String>,
}

/// The result of a copy or move.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Copied {
    /// The URI of the destination.
    pub to: String,
    /// The version that was written; absent if the destination had the value already.
    pub version: Option<u64>,
    /// The parts of a moved secret that the destination did not get.
    pub warnings: Option<Vec<String>>,
}

/// A request to rotate.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Rotate {
    /// The URI of the secret. It must name a key if the secret has several and `value` is a string.
    #[cfg_attr(test, schema(example = "keyward+kv2://secret/prod/app/db#password"))]
    pub uri: String,
    /// The new value of the key, or an object with the keys that change.
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: SecretJson,
    /// The purpose, for rules and the audit log, or null.
    pub purpose: Option<String>,
}

/// A rotation that was started.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Rotated {
    /// The URI of the request.
    pub uri: String,
    /// Its id below `/v1/rotations`.
    pub rotation_id: String,
    /// Its state.
    pub state: String,
    /// The new version; null until an external store has confirmed it.
    pub version: Option<u64>,
    /// The version that stays readable during the overlap.
    pub previous_version: u64,
}
