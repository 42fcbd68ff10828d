//! Initialisation, seals, rekeying and root token generation.

use serde::{Deserialize, Serialize};

use crate::{Hidden, lenient};

/// The body of `PUT sys/init`.
#[derive(Debug, Default, Serialize)]
pub struct InitRequest {
    /// The number of unseal shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_shares: Option<u64>,
    /// The number of shares needed to unseal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_threshold: Option<u64>,
    /// The number of recovery shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_shares: Option<u64>,
    /// The number of recovery shares needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_threshold: Option<u64>,
    /// The passphrase of a passphrase seal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passphrase: Option<Hidden>,
}

/// The response to `PUT sys/init`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct InitKeys {
    /// The unseal shares in hex.
    #[serde(deserialize_with = "lenient")]
    pub keys: Vec<Hidden>,
    /// The unseal shares in base64.
    #[serde(deserialize_with = "lenient")]
    pub keys_base64: Vec<Hidden>,
    /// The recovery shares in hex.
    #[serde(deserialize_with = "lenient")]
    pub recovery_keys: Vec<Hidden>,
    /// The recovery shares in base64.
    #[serde(deserialize_with = "lenient")]
    pub recovery_keys_base64: Vec<Hidden>,
    /// The initial root token.
    #[serde(deserialize_with = "lenient")]
    pub root_token: Option<Hidden>,
}

/// The `data` of `GET sys/seals`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Seals {
    /// The configured seals.
    #[serde(deserialize_with = "lenient")]
    pub seals: Vec<SealInfo>,
    /// The own seals of read replicas, each with the probe of its replica. The name is absent if that does not answer.
    #[serde(deserialize_with = "lenient")]
    pub replica_seals: Vec<SealInfo>,
    /// The nodes that have not enrolled a new key file yet.
    #[serde(deserialize_with = "lenient")]
    pub pending_key_files: Vec<String>,
    /// The name of the responding node, if its key file holds a wrong key.
    #[serde(deserialize_with = "lenient")]
    pub wrong_key_file: Option<String>,
}

/// One seal.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SealInfo {
    /// The name, such as `keyfile` or `shamir`.
    #[serde(deserialize_with = "lenient")]
    pub name: Option<String>,
    /// The number of shares.
    #[serde(deserialize_with = "lenient")]
    pub shares: Option<u64>,
    /// The number of shares needed to unseal.
    #[serde(deserialize_with = "lenient")]
    pub threshold: Option<u64>,
    /// Whether it is removed once every node has its key file.
    #[serde(deserialize_with = "lenient")]
    pub retiring: bool,
    /// For a key service: the id and version of the key that encrypted its record.
    #[serde(deserialize_with = "lenient")]
    pub key: Option<String>,
    /// For a key service: the last probe of each member.
    #[serde(deserialize_with = "lenient")]
    pub probes: Vec<Probe>,
    /// The keys that the seal had before, oldest first.
    #[serde(deserialize_with = "lenient")]
    pub earlier_keys: Vec<EarlierKey>,
}

/// A key of a key service that only backups still need.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct EarlierKey {
    /// Its id and version.
    pub key: String,
    /// The time at which it was replaced.
    pub until: String,
}

/// The last call in which one member had a key service decrypt its record.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Probe {
    /// The name of the member.
    #[serde(deserialize_with = "lenient")]
    pub node: Option<String>,
    /// The time of the call. Absent if there was none yet, or the member does not answer.
    #[serde(deserialize_with = "lenient")]
    pub time: Option<String>,
    /// The credentials that it used.
    #[serde(deserialize_with = "lenient")]
    pub identity: Option<String>,
    /// The failure, if it failed.
    #[serde(deserialize_with = "lenient")]
    pub error: Option<String>,
    /// The reasons why a later call may fail.
    #[serde(deserialize_with = "lenient")]
    pub warnings: ProbeWarnings,
}

/// The reasons why a key service that works now may stop unsealing.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ProbeWarnings {
    /// Describes the end of credentials that renewal does not keep valid.
    #[serde(deserialize_with = "lenient")]
    pub expiry: Option<String>,
    /// The key or version that a rekey would use, if the seal has another.
    #[serde(deserialize_with = "lenient")]
    pub newer_key: Option<String>,
}

/// The response of the endpoints below `sys/rekey/`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RekeyStatus {
    /// Whether a rekey is in progress.
    #[serde(deserialize_with = "lenient")]
    pub started: Option<bool>,
    /// The nonce of the rekey.
    #[serde(deserialize_with = "lenient")]
    pub nonce: Option<String>,
    /// The number of new shares.
    #[serde(rename = "n", deserialize_with = "lenient")]
    pub shares: Option<u64>,
    /// The threshold of the new shares.
    #[serde(rename = "t", deserialize_with = "lenient")]
    pub threshold: Option<u64>,
    /// The number of keys entered so far.
    #[serde(deserialize_with = "lenient")]
    pub progress: Option<u64>,
    /// The number of current keys needed; absent during verification.
    #[serde(deserialize_with = "lenient")]
    pub required: Option<u64>,
    /// Whether this phase is complete.
    #[serde(deserialize_with = "lenient")]
    pub complete: bool,
    /// The new shares in base64.
    #[serde(deserialize_with = "lenient")]
    pub keys_base64: Vec<Hidden>,
    /// Whether the new shares must be entered before they take effect.
    #[serde(deserialize_with = "lenient")]
    pub verification_required: bool,
    /// The nonce of the verification.
    #[serde(deserialize_with = "lenient")]
    pub verification_nonce: Option<String>,
    /// A description of the change.
    #[serde(deserialize_with = "lenient")]
    pub keyward_change: Option<String>,
    /// The kind of key that authorises the change.
    #[serde(deserialize_with = "lenient")]
    pub keyward_key: Option<String>,
    /// The seal that gets new keys.
    #[serde(deserialize_with = "lenient")]
    pub keyward_seal: Option<String>,
}

/// The `data` of the endpoints below `sys/root-rotation/`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RootRotation {
    /// Whether a rotation is in progress.
    #[serde(deserialize_with = "lenient")]
    pub started: bool,
    /// The nonce for the awaited keys.
    #[serde(deserialize_with = "lenient")]
    pub nonce: Option<String>,
    /// The description of the rotation, for the key holders.
    #[serde(deserialize_with = "lenient")]
    pub change: Option<String>,
    /// Whether the awaited keys are new shares.
    #[serde(deserialize_with = "lenient")]
    pub verifying: bool,
    /// The kind of key that is awaited.
    #[serde(deserialize_with = "lenient")]
    pub key: Option<String>,
    /// The number of these keys entered so far.
    #[serde(deserialize_with = "lenient")]
    pub progress: Option<u64>,
    /// The number of these keys needed.
    #[serde(deserialize_with = "lenient")]
    pub required: Option<u64>,
    /// The new unseal shares in base64.
    #[serde(deserialize_with = "lenient")]
    pub keys_base64: Vec<Hidden>,
    /// The new recovery shares in base64.
    #[serde(deserialize_with = "lenient")]
    pub recovery_keys_base64: Vec<Hidden>,
    /// Whether this request changed the root key.
    #[serde(deserialize_with = "lenient")]
    pub complete: bool,
    /// Whether it replaced key files.
    #[serde(deserialize_with = "lenient")]
    pub new_key_files: bool,
    /// The members that it left out.
    #[serde(deserialize_with = "lenient")]
    pub skipped: Vec<String>,
    /// The members that did not confirm the change.
    #[serde(deserialize_with = "lenient")]
    pub unconfirmed: Vec<String>,
    /// When the root key last changed.
    #[serde(deserialize_with = "lenient")]
    pub last_rotation: Option<String>,
    /// The phase of the node CA; `settled` once the old one has ended.
    #[serde(deserialize_with = "lenient")]
    pub authority_rotation: Option<String>,
}

/// The response of the endpoints below `sys/generate-root/`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RootGeneration {
    /// Whether an attempt is in progress.
    #[serde(deserialize_with = "lenient")]
    pub started: Option<bool>,
    /// The nonce of the attempt.
    #[serde(deserialize_with = "lenient")]
    pub nonce: Option<String>,
    /// The number of keys entered so far.
    #[serde(deserialize_with = "lenient")]
    pub progress: Option<u64>,
    /// The number of keys needed.
    #[serde(deserialize_with = "lenient")]
    pub required: Option<u64>,
    /// Whether enough keys were entered.
    #[serde(deserialize_with = "lenient")]
    pub complete: Option<bool>,
    /// The root token, XORed with the one-time password.
    #[serde(deserialize_with = "lenient")]
    pub encoded_token: Option<Hidden>,
    /// The one-time password, if the server generated it.
    #[serde(deserialize_with = "lenient")]
    pub otp: Option<Hidden>,
    /// The required length of a one-time password.
    #[serde(deserialize_with = "lenient")]
    pub otp_length: Option<u64>,
    /// The kind of key that is needed.
    #[serde(deserialize_with = "lenient")]
    pub keyward_key: Option<String>,
    /// The tenant of the token, unless that is `default`.
    #[serde(deserialize_with = "lenient")]
    pub tenant: Option<String>,
}

/// The `data` of `GET sys/key-status`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct KeyStatus {
    /// The term of the active encryption key.
    #[serde(deserialize_with = "lenient")]
    pub term: Option<u64>,
    /// When the key was installed.
    #[serde(deserialize_with = "lenient")]
    pub install_time: Option<String>,
    /// The number of encryptions with the key.
    #[serde(deserialize_with = "lenient")]
    pub encryptions: Option<u64>,
    /// When the root key last changed, if it has.
    #[serde(deserialize_with = "lenient")]
    pub keyward_root_rotation_time: Option<String>,
}
