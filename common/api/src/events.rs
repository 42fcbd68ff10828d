//! Change events of `GET events`.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use keyward_model::secret_uri::unescape;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The events of a stream; by default all that the caller may see.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EventQuery {
    /// The URI of a secret, or of a folder with a trailing slash.
    pub prefix: Option<String>,
    /// Event types, separated by commas.
    pub types: Option<String>,
}

/// The kinds of event that clients treat specially.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    Other,
}

impl EventDetails {
    /// The event that says that others may have been missed.
    pub fn resync() -> Self {
        Self { kind: "resync".into(), ..Self::default() }
    }

    /// Its type, as far as clients tell the types apart.
    pub fn known_kind(&self) -> EventKind {
        match self.kind.as_str() {
            "resync" => EventKind::Resync,
            "policy_activated" => EventKind::PolicyActivated,
            "rights_changed" => EventKind::RightsChanged,
            "token_revoked" => EventKind::TokenRevoked,
            "lease_revoked" => EventKind::LeaseRevoked,
            _ => EventKind::Other,
        }
    }

    /// The mount and path of the secret or role that changed, also if they make no valid URI.
    pub fn path(&self) -> Option<String> {
        unescape(self.uri.as_deref()?.split_once("://")?.1.split(['#', '?']).next()?)
    }
}

/// The `data` of an event. It never has a value.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ChangeEvent))]
pub struct EventDetails {
    /// `version_created`, `alias_moved`, `version_disabled`, `version_enabled`, `secret_deleted`, `secret_undeleted`,
    /// `version_destroyed`, `secret_destroyed`, `rotation_state`, `grant_revoked`, `lease_revoked`, `policy_activated`,
    /// `rights_changed`, `token_revoked` or `resync`. Ignore other types.
    #[serde(rename = "type")]
    pub kind: String,
    /// Absent for `resync`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(test, schema(format = DateTime))]
    pub time: String,
    /// The name of the secret in the audit log.
    pub resource_ref: Option<String>,
    /// The secret, if the caller may know its name.
    pub uri: Option<String>,
    /// Absent if several versions changed.
    pub version: Option<u64>,
    pub alias: Option<String>,
    pub grant_id: Option<String>,
    pub lease_id: Option<String>,
    pub policy_version: Option<String>,
    /// True if new rules take nothing from the token, so that it may keep cached values while it reads them again.
    pub revalidate: Option<bool>,
    pub rotation_id: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::rotations::State>))]
    pub state: Option<String>,
}
