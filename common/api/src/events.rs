//! Change events of `GET events`.

use keyward_model::secret_uri::unescape;
use serde::Deserialize;

/// The `data` of one server-sent event.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ChangeEvent {
    /// The kind of change.
    #[serde(rename = "type")]
    pub kind: EventKind,
    /// The URI of the secret, if the event is about one.
    pub uri: Option<String>,
}

/// The kinds of event that clients treat specially.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// Events may have been missed, so cached secrets must be read again.
    Resync,
    /// A new policy version is active, so permissions may have changed.
    PolicyActivated,
    /// The permissions of the token may have changed.
    RightsChanged,
    /// The token was revoked, or its entity disabled. This is the last event of a stream.
    TokenRevoked,
    /// A lease of the token or of its entity was revoked.
    LeaseRevoked,
    /// Any other kind.
    #[default]
    #[serde(other)]
    Other,
}

impl ChangeEvent {
    /// The mount and path of the secret or role that changed, also if they make no valid URI.
    pub fn path(&self) -> Option<String> {
        unescape(self.uri.as_deref()?.split_once("://")?.1.split(['#', '?']).next()?)
    }
}

/// All fields of an event, for display.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct EventDetails {
    /// The kind of change, including kinds that [`EventKind`] does not list.
    #[serde(rename = "type")]
    pub kind: String,
    /// When it happened, in RFC 3339.
    pub time: String,
    /// The URI of the secret.
    pub uri: Option<String>,
    /// The opaque reference to the secret.
    pub resource_ref: Option<String>,
    /// The version of the secret.
    pub version: Option<u64>,
    /// The alias that moved.
    pub alias: Option<String>,
    /// The affected grant.
    pub grant_id: Option<String>,
    /// The activated policy version.
    pub policy_version: Option<String>,
}
