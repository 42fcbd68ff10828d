//! The messages of [notification channels](crate::routes::notifications).

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// A new channel, or the settings of one that change.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChannelRequest {
    /// The receiver's URL, which is a secret. A new channel needs it.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub url: Option<Hidden>,
    /// The form of the calls, by default that of the URL's host. One of `json`, `slack`, `teams`.
    pub format: Option<String>,
    /// Topics like `break_glass`, events like `approval.requested`, or `*`, which is the default.
    pub events: Option<Vec<String>>,
    /// PEM certificates that are trusted instead of the system's. An empty text removes them.
    pub ca_cert: Option<String>,
    /// The signing key of a new channel. By default it is generated.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub signing_key: Option<Hidden>,
}

/// The settings of a channel, and the state of its queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChannelStatus {
    /// The signing key, only in the response that creates or replaces it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password, nullable = false))]
    pub signing_key: Option<Hidden>,
    /// The channel's name.
    pub name: String,
    /// The scheme, host and port of its URL. The rest is a secret.
    pub origin: String,
    /// One of `json`, `slack`, `teams`.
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

/// The state of all channels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = NotificationStatus))]
pub struct Status {
    /// All channels, sorted by name.
    pub channels: Vec<ChannelStatus>,
}
