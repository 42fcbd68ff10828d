//! Mounts of secrets engines.

use serde::Deserialize;
use serde_json::Value;

use crate::lenient;

/// The path below which a client looks up the mount of another path.
pub const MOUNT_LOOKUP: &str = "sys/internal/ui/mounts/";

/// The `data` of a `GET` below [`MOUNT_LOOKUP`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountInfo {
    /// The path of the mount, with a trailing slash.
    #[serde(deserialize_with = "lenient")]
    pub path: String,
    /// The options of the engine.
    #[serde(deserialize_with = "lenient")]
    pub options: MountOptions,
    /// The URI scheme of its secrets. Only Keyward sets it.
    #[serde(deserialize_with = "lenient")]
    pub scheme: Option<String>,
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
