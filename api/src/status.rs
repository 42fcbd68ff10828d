//! The state of a server. These responses have no envelope.

use serde::Deserialize;

use crate::lenient;

/// The response to `GET sys/init`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct InitStatus {
    /// Whether the server is initialised.
    #[serde(deserialize_with = "lenient")]
    pub initialized: Option<bool>,
}

/// The response to `GET sys/seal-status`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SealStatus {
    /// Whether the server is sealed.
    #[serde(deserialize_with = "lenient")]
    pub sealed: Option<bool>,
    /// Whether the server is paused after a restore. Only Keyward sets it.
    #[serde(deserialize_with = "lenient")]
    pub paused: bool,
    /// The UUID of the cluster.
    #[serde(deserialize_with = "lenient")]
    pub cluster_id: Option<String>,
}

/// The response to `GET sys/health`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The server's time in Unix seconds.
    #[serde(deserialize_with = "lenient")]
    pub server_time_utc: Option<i64>,
}
