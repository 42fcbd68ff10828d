//! The envelope around most responses of Vault's API.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::auth::Auth;
use crate::wrapping::WrapInfo;

/// A response whose `data` is a `T`.
#[derive(Debug, Deserialize)]
#[serde(default, bound = "T: DeserializeOwned")]
pub struct Envelope<T> {
    /// The ID of the request, as in the audit log.
    pub request_id: Option<String>,
    /// The ID of the lease; empty for a static secret.
    pub lease_id: Option<String>,
    /// The TTL of the lease in seconds.
    #[serde(deserialize_with = "unless_negative")]
    pub lease_duration: Option<u64>,
    /// Whether the lease can be renewed.
    pub renewable: Option<bool>,
    /// The payload.
    pub data: Option<T>,
    /// Warnings for the user.
    pub warnings: Option<Vec<String>>,
    /// The token of a login or renewal.
    pub auth: Option<Auth>,
    /// Set instead of the other fields if the response is wrapped.
    pub wrap_info: Option<WrapInfo>,
}

impl<T> Default for Envelope<T> {
    fn default() -> Self {
        Self {
            request_id: None,
            lease_id: None,
            lease_duration: None,
            renewable: None,
            data: None,
            warnings: None,
            auth: None,
            wrap_info: None,
        }
    }
}

/// The query of a `LIST`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ListQuery {
    /// Only the names after this one.
    pub after: Option<String>,
    /// The most names.
    pub limit: Option<usize>,
}

/// The `data` of a `LIST` response.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct KeyList {
    /// The names; those of folders end in a slash.
    pub keys: Vec<String>,
}

/// The fields by which a certificate is recognised in the `data` of Vault's PKI engine.
#[derive(Debug, Default, Deserialize)]
pub struct IssuedCertificate {
    /// The serial number.
    pub serial_number: Option<String>,
    /// The end of validity in Unix seconds.
    pub expiration: Option<i64>,
}

/// Durations can be negative: a mount accepts such a TTL, and KV version 1 sends any `ttl` key of a secret.
pub(crate) fn unless_negative<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::<serde_json::Number>::deserialize(field)?.and_then(|seconds| seconds.as_u64()))
}
