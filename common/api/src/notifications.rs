//! Notification channels.

use serde::{Deserialize, Serialize};

/// The settings of a channel, and the state of its queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ChannelStatus {
    /// The channel's name.
    pub name: String,
    /// The scheme, host and port of its URL. The rest is a secret.
    pub origin: String,
    /// `json`, `slack` or `teams`.
    pub format: String,
    /// The topics and events that it takes; empty for all.
    pub events: Vec<String>,
    /// PEM certificates that are trusted instead of the system's.
    pub ca_cert: Option<String>,
    /// Until when a replaced key signs as well, in RFC 3339.
    pub previous_key_until: Option<String>,
    /// The notifications that wait.
    pub queued: u64,
    /// The age of the oldest of them.
    pub oldest_seconds: u64,
    /// The notifications that were given up since the channel was created.
    pub dropped: u64,
    /// The cause, if the last call failed.
    pub last_error: Option<String>,
    /// The time of the next call after a failure, in RFC 3339.
    pub retry_at: Option<String>,
}

/// The data of `GET sys/notifications/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// All channels, sorted by name.
    pub channels: Vec<ChannelStatus>,
}
