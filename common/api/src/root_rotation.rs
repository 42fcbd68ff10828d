//! The rotation of the root key, which gives every seal new keys.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// The keys that a rotation makes. The numbers of shares stay as they are unless they are given.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RootRotationRequest {
    /// The present seal whose keys authorise the rotation.
    pub with: Option<String>,
    /// The number of new unseal shares.
    pub secret_shares: Option<u64>,
    /// The number of them that unseal.
    pub secret_threshold: Option<u64>,
    /// The number of new recovery shares.
    pub recovery_shares: Option<u64>,
    /// The number of them that are needed.
    pub recovery_threshold: Option<u64>,
    /// The new passphrase, which an installation with that seal needs.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub passphrase: Option<Hidden>,
    /// Leaves out members that are down or sealed. They need the new keys when they return.
    #[serde(default)]
    pub skip_unavailable: bool,
}

/// One key for the rotation in progress.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RootRotationKey {
    /// A passphrase, or a share or the key of a key file in hex or base64.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub key: Hidden,
    /// The present nonce of the rotation.
    pub nonce: String,
}

/// The rotation in progress, if `started`, and the result of the request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RootRotation {
    /// Whether a rotation is in progress.
    pub started: bool,
    /// The nonce for the awaited keys. It changes after the keys of each seal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    /// The description of the rotation, for the key holders.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// Whether the awaited keys are new shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verifying: Option<bool>,
    /// The seal whose keys are awaited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seal: Option<String>,
    /// The kind of key that is awaited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The number of these keys entered so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<u64>,
    /// The number of these keys needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<u64>,
    /// The new unseal shares in hex. Only the response to the last present key has new shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub keys: Vec<Hidden>,
    /// The same in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub keys_base64: Vec<Hidden>,
    /// The new recovery shares in hex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub recovery_keys: Vec<Hidden>,
    /// The same in base64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub recovery_keys_base64: Vec<Hidden>,
    /// Whether this request changed the root key.
    pub complete: bool,
    /// If it did, whether it replaced key files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_key_files: Option<bool>,
    /// If it did, the members that it left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<String>>,
    /// If it did, the members that did not confirm the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<Vec<String>>,
    /// When the root key last changed.
    #[cfg_attr(test, schema(format = DateTime))]
    pub last_rotation: Option<String>,
    /// The phase of the node CA; `settled` once the old one has ended.
    pub authority_rotation: String,
}

impl RootRotation {
    /// Whether the rotation is authorised, and awaits the new shares.
    pub fn is_verifying(&self) -> bool {
        self.verifying == Some(true)
    }
}
