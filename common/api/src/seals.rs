//! Initialisation, seals, rekeying and root token generation.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::{Hidden, Nullable};

/// The body of `PUT sys/init`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize)]
pub struct InitRequest {
    /// The number of unseal shares.
    pub secret_shares: Option<u64>,
    /// The number of shares needed to unseal.
    pub secret_threshold: Option<u64>,
    /// The number of recovery shares.
    pub recovery_shares: Option<u64>,
    /// The number of recovery shares needed.
    pub recovery_threshold: Option<u64>,
    /// The passphrase of a passphrase seal.
    pub passphrase: Option<Hidden>,
}

/// The response to `PUT sys/init`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct InitKeys {
    /// The unseal shares in hex.
    pub keys: Vec<Hidden>,
    /// The unseal shares in base64.
    pub keys_base64: Vec<Hidden>,
    /// The recovery shares in hex.
    pub recovery_keys: Vec<Hidden>,
    /// The recovery shares in base64.
    pub recovery_keys_base64: Vec<Hidden>,
    /// The initial root token.
    pub root_token: Option<Hidden>,
}

/// The seals of an installation. Any one of them unseals it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Seals {
    /// The configured seals.
    pub seals: Vec<SealInfo>,
    /// The own seals of read replicas, each with the probe of its replica. The name is unknown if that does not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replica_seals: Vec<SealInfo>,
    /// The nodes that have not enrolled a new key file yet.
    pub pending_key_files: Vec<String>,
    /// The name of the responding node, if its key file holds a wrong key.
    pub wrong_key_file: Option<String>,
}

/// One seal. That of a read replica has only `name`, `key` and `probes`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SealInfo {
    /// The name, such as `keyfile` or `shamir`.
    pub name: Option<String>,
    /// The number of shares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares: Option<u64>,
    /// The number of shares needed to unseal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threshold: Option<u64>,
    /// Whether it is removed once every node has its key file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retiring: Option<bool>,
    /// For a key service: the id and version of the key that encrypted its record; null if its replica does not answer.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub key: Nullable<String>,
    /// For a key service: the last probe of each member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<Probe>,
    /// The keys that the seal had before, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_keys: Vec<EarlierKey>,
}

/// A key of a key service that only backups still need.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EarlierSealKey))]
pub struct EarlierKey {
    /// Its id and version.
    pub key: String,
    /// The time at which it was replaced.
    #[cfg_attr(test, schema(format = DateTime))]
    pub until: String,
}

/// The last call in which one member had a key service decrypt its record.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SealProbe))]
pub struct Probe {
    /// The name of the member.
    pub node: Option<String>,
    /// The time of the call, unless there was none yet, or the member does not answer.
    pub time: Option<String>,
    /// The credentials that it used.
    pub identity: Option<String>,
    /// The failure, if it failed.
    pub error: Option<String>,
    /// The reasons why a later call may fail.
    pub warnings: ProbeWarnings,
}

/// The reasons why a key service that works now may stop unsealing.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SealProbeWarnings))]
pub struct ProbeWarnings {
    /// Describes the end of credentials that renewal does not keep valid.
    pub expiry: Option<String>,
    /// Describes the near end of the newest key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_expiry: Option<String>,
    /// The key or version that a rekey would use, if the seal has another.
    pub newer_key: Option<String>,
    /// Why the call that looks for these has failed. An expired Azure key decrypts, but fails here.
    pub failure: Option<String>,
}

/// The response of the endpoints below `sys/rekey/`. The server takes only Keyward's members from it.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RekeyStatus {
    /// Whether a rekey is in progress.
    pub started: Option<bool>,
    /// The nonce of the rekey.
    pub nonce: Option<String>,
    /// The number of new shares.
    #[serde(rename = "n")]
    pub shares: Option<u64>,
    /// The threshold of the new shares.
    #[serde(rename = "t")]
    pub threshold: Option<u64>,
    /// The number of keys entered so far.
    pub progress: Option<u64>,
    /// The number of current keys needed; absent during verification.
    pub required: Option<u64>,
    /// Whether this phase is complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub complete: bool,
    /// The new shares in base64.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys_base64: Vec<Hidden>,
    /// Whether the new shares must be entered before they take effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub verification_required: bool,
    /// The nonce of the verification.
    pub verification_nonce: Option<String>,
    /// A description of the change.
    pub keyward_change: Option<String>,
    /// The kind of key that authorises the change.
    pub keyward_key: Option<String>,
    /// The seal that gets new keys.
    pub keyward_seal: Option<String>,
}

/// The response of the endpoints below `sys/generate-root/`. The server takes only Keyward's members from it.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RootGeneration {
    /// Whether an attempt is in progress.
    pub started: Option<bool>,
    /// The nonce of the attempt.
    pub nonce: Option<String>,
    /// The number of keys entered so far.
    pub progress: Option<u64>,
    /// The number of keys needed.
    pub required: Option<u64>,
    /// Whether enough keys were entered.
    pub complete: Option<bool>,
    /// The root token, XORed with the one-time password.
    pub encoded_token: Option<Hidden>,
    /// The one-time password, if the server generated it.
    pub otp: Option<Hidden>,
    /// The required length of a one-time password.
    pub otp_length: Option<u64>,
    /// The kind of key that is needed.
    pub keyward_key: Option<String>,
    /// The tenant of the token, unless that is `default`.
    pub tenant: Option<String>,
}

/// The `data` of `GET sys/key-status`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct KeyStatus {
    /// The term of the active encryption key.
    pub term: Option<u64>,
    /// When the key was installed.
    pub install_time: Option<String>,
    /// The number of encryptions with the key.
    pub encryptions: Option<u64>,
    /// When the root key last changed, if it has.
    pub keyward_root_rotation_time: Option<String>,
}
