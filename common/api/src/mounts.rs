//! Mounts of secrets engines and auth methods.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{ParseError, parse};

/// The path below which a client looks up the mount of another path.
pub const MOUNT_LOOKUP: &str = "sys/internal/ui/mounts/";

/// The `data` of a `GET` below [`MOUNT_LOOKUP`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountInfo {
    /// The path of the mount, with a trailing slash.
    pub path: String,
    /// The type of the engine.
    #[serde(rename = "type")]
    pub kind: String,
    /// The options of the engine.
    pub options: MountOptions,
    /// The URI scheme of its secrets. Only Keyward sets it.
    pub scheme: Option<String>,
    /// The resources that its engine declares. Only Keyward sets it.
    pub resources: Option<crate::engines::Resources>,
}

/// The options of a secrets engine.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountOptions {
    /// A string or a number, depending on the server.
    version: Value,
}

impl MountOptions {
    /// Whether the options select version 2 of the KV engine.
    pub fn is_kv2(&self) -> bool {
        self.version == "2" || self.version == 2_u64
    }
}

/// The `data` of `GET sys/mounts` and `GET sys/auth`: the mounts by path, in the server's order.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Map<String, Value>")]
pub struct MountTable(pub Vec<(String, MountEntry)>);

impl TryFrom<Map<String, Value>> for MountTable {
    type Error = ParseError;

    fn try_from(mounts: Map<String, Value>) -> Result<Self, ParseError> {
        mounts.into_iter().map(|(path, mount)| Ok((path, parse(&mount)?))).collect::<Result<_, _>>().map(Self)
    }
}

impl MountTable {
    /// The mount at `path`, which ends in a slash.
    pub fn get(&self, path: &str) -> Option<&MountEntry> {
        self.0.iter().find(|(mounted, _)| mounted == path).map(|(_, mount)| mount)
    }
}

/// A mounted secrets engine or auth method.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountEntry {
    /// The type of the engine or method.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// The accessor.
    pub accessor: Option<String>,
    /// The UUID.
    pub uuid: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The type of the external store. Only Keyward sets it.
    pub provider: Option<String>,
    /// The tunable settings.
    pub config: MountConfig,
    /// The options of the engine.
    pub options: Option<Map<String, Value>>,
    /// The regions whose read replicas serve it; empty for all. Only Keyward sets it.
    pub regions: Vec<String>,
}

impl MountEntry {
    /// The `version` option, if it is a string.
    pub fn version(&self) -> Option<&str> {
        self.options.as_ref()?.get("version")?.as_str()
    }
}

/// The tunable settings of a mount.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountConfig {
    /// The default TTL in seconds; 0 is the system default.
    #[serde(deserialize_with = "zero_if_negative")]
    pub default_lease_ttl: u64,
    /// The maximum TTL in seconds; 0 is the system default.
    #[serde(deserialize_with = "zero_if_negative")]
    pub max_lease_ttl: u64,
    /// The type of token that an auth method issues.
    pub token_type: Option<String>,
}

/// The `data` of `GET sys/internal/ui/mounts`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct VisibleMounts {
    /// The auth methods visible to the caller.
    pub auth: MountTable,
}

/// The `data` of `POST sys/remount` and `GET sys/remount/status/<id>`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Remount {
    /// The ID of the move.
    pub migration_id: String,
    /// The progress; only in a status response.
    pub migration_info: RemountInfo,
}

/// The progress of moving a mount.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RemountInfo {
    /// `in-progress`, `success` or `failure`.
    pub status: String,
}

/// The `data` of `GET sys/mounts/<path>/store`: the external store behind a mount.
#[derive(Debug, Default, Deserialize)]
pub struct StoreInfo {
    /// The URL of a remote store.
    pub address: Option<String>,
    /// The path of a file store.
    pub path: Option<String>,
    /// The KV mount in the remote store.
    pub mount: Option<String>,
    /// The namespace in the remote store.
    pub namespace: Option<String>,
    /// The version of that KV engine.
    pub version: Option<u64>,
    /// How the server logs in.
    pub auth: Option<StoreAuth>,
    /// Whether the store is reachable.
    pub state: Option<StoreState>,
}

/// How the server logs in to an external store.
#[derive(Debug, Default, Deserialize)]
pub struct StoreAuth {
    /// The auth method.
    pub method: Option<String>,
    /// The mount of the auth method.
    pub mount: Option<String>,
    /// The AppRole role ID.
    pub role_id: Option<String>,
}

/// The health of an external store.
#[derive(Debug, Default, Deserialize)]
pub struct StoreState {
    /// Whether the store responds.
    pub ready: bool,
    /// The error, if it does not.
    pub error: Option<String>,
    /// When the error began, in RFC 3339.
    pub since: Option<String>,
    /// When the server's token for the store expires, in RFC 3339.
    pub session_ends: Option<String>,
}

fn zero_if_negative<'de, D: serde::Deserializer<'de>>(field: D) -> Result<u64, D::Error> {
    Ok(crate::envelope::unless_negative(field)?.unwrap_or_default())
}
