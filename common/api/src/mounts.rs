//! Mounts of secrets engines and auth methods.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;

use crate::{Hidden, Nullable, ParseError, parse};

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

/// Settings of the external store behind a mount. A member that is left out keeps its value.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StoreChange {
    /// The URL of a remote store, or several with commas between them.
    pub address: Option<String>,
    /// The path of the KV or database engine in a remote store.
    pub mount: Option<String>,
    /// The namespace in a remote store. An empty text or null removes it.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub namespace: Nullable<String>,
    /// The CA certificates of a remote store, as PEM. An empty text or null removes them.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub ca_cert: Nullable<String>,
    /// The mount of AppRole in a remote store; by default `approle`.
    pub auth_mount: Option<String>,
    /// The server's role id there.
    pub role_id: Option<String>,
    /// A secret id of that role.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub secret_id: Option<Hidden>,
    /// A token for a remote store, in place of an AppRole.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub token: Option<Hidden>,
    /// The path of a store of files, below the directory in the server's configuration.
    pub path: Option<String>,
    /// Whether writes change a YAML file, which only a development server allows.
    pub writable: Option<bool>,
}

/// The external store behind a mount.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StoreInfo {
    /// The URL of a remote store.
    pub address: Option<String>,
    /// The path of a file store.
    pub path: Option<String>,
    /// True if writes change the file.
    pub writable: Option<bool>,
    /// The KV mount in the remote store.
    pub mount: Option<String>,
    /// The namespace in the remote store; null if it has none.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub namespace: Nullable<String>,
    /// The CA certificates of the remote store, as PEM; null if it has none of its own.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub ca_cert: Nullable<String>,
    /// The version of that KV engine; null for a database engine.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub version: Nullable<u64>,
    /// How the server logs in.
    pub auth: Option<StoreAuth>,
    /// Whether the store is reachable.
    pub state: StoreState,
}

/// How the server logs in to an external store.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StoreAuth {
    /// One of `token`, `approle`.
    pub method: String,
    /// The mount of the auth method.
    pub mount: Option<String>,
    /// The AppRole role ID.
    pub role_id: Option<String>,
}

/// The health of an external store.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StoreState {
    /// Whether the store responds.
    pub ready: bool,
    /// The error, if it does not.
    pub error: Option<String>,
    /// When the error of a remote store began, in RFC 3339; null if that is unknown.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub since: Nullable<String>,
    /// When the server's token for the store expires, in RFC 3339; null if it has no known end.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub session_ends: Nullable<String>,
}

impl StoreState {
    /// The state of a store that does not respond.
    pub fn failing(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

fn zero_if_negative<'de, D: serde::Deserializer<'de>>(field: D) -> Result<u64, D::Error> {
    Ok(crate::envelope::unless_negative(field)?.unwrap_or_default())
}
