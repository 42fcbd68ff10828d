//! The messages between the server and clients that cache secrets.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// With this header, the server may take the text after the scheme of a `uri` as a path, and find its mount.
///
/// A client cannot tell from `team/kv/app` where the mount ends or which engine it has.
pub const RESOLVE_HEADER: &str = "keyward-resolve-paths";
/// With the thumbprint of a DPoP key, a login asks for a token that is bound to that key.
pub const BIND_HEADER: &str = "keyward-bound-jkt";
/// With `true`, a created token has only the policies that the request names, and not its creator's entity.
pub const NO_ENTITY_HEADER: &str = "keyward-no-entity";
/// The most versions in one report.
pub const HOLDS_MAX: usize = 2000;

/// The member `cache` of a read: the longest that a client may use the value. A client's own bounds can be shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CacheGuidance {
    /// For how long the value is fresh.
    #[serde(deserialize_with = "seconds")]
    #[cfg_attr(test, schema(nullable = false))]
    pub ttl_seconds: Option<u64>,
    /// For how much longer it may be served while it cannot be refreshed.
    #[serde(deserialize_with = "seconds")]
    #[cfg_attr(test, schema(nullable = false))]
    pub max_stale_seconds: Option<u64>,
}

/// The state of one client. It replaces the earlier reports of the same `instance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ClientReport))]
pub struct Report {
    /// A random id of the client: 32 hexadecimal digits.
    pub instance: String,
    /// Grows with each report of the instance.
    pub sequence: u64,
    /// The library and its version, such as `python/0.14.0`.
    pub client: String,
    /// All versions that the client holds.
    #[serde(default)]
    #[cfg_attr(test, schema(max_items = 2000))]
    pub holds: Vec<Held>,
    /// Expired values served since the last accepted report.
    #[serde(default)]
    pub stale_serves: u64,
    /// Failed refreshes since the last accepted report.
    #[serde(default)]
    pub refresh_failures: u64,
}

/// A version of a secret in a client's memory or files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HeldVersion))]
pub struct Held {
    /// The secret's URI, without key and version.
    pub uri: String,
    /// The version's number.
    #[cfg_attr(test, schema(maximum = 4294967295.0))]
    pub version: u64,
}

/// Guidance that a library cannot read counts as none, and does not fail the read of the secret.
fn seconds<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    Ok(Value::deserialize(field)?.as_u64())
}
