//! Requests that change a secret below `/v1/secrets`.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::outcome::Accepted;
use crate::{Nullable, SecretJson};

/// A new secret.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CreateSecretRequest {
    /// The first segment of the path.
    pub environment: String,
    /// The rest of the path.
    pub path: String,
    pub owner_team: String,
    /// A label.
    pub rotation_strategy: String,
    #[cfg_attr(test, schema(value_type = Option<crate::secrets::Classification>))]
    pub classification: Option<u8>,
    /// By default `secret`.
    pub mount: Option<String>,
    /// One line of at most 512 bytes. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub description: Nullable<String>,
}

/// A new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AddVersionRequest {
    /// A string is stored under the key `value`.
    #[cfg_attr(test, schema(schema_with = crate::schemas::new_value))]
    pub value: SecretJson,
    /// Reads without a version return only `CURRENT`. One of `PENDING`, `CURRENT`.
    pub status: String,
    /// The current version, 0 if there is none, or null for any. Required for `CURRENT`.
    #[serde(rename = "expected_version", default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub expected_version: Nullable<u64>,
    /// When the version ends. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = DateTime))]
    pub expires_at: Nullable<String>,
    /// The harm to accept.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// The options for disabling a version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DisableRequest {
    /// Allows disabling the current version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub emergency: bool,
    /// Ends only these keys and their copies, so that the others can still be read one at a time. Not for the current
    /// version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

/// A move of an alias.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SetAliasRequest {
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: u64,
    /// The version that the alias points to, or null if it does not exist.
    #[cfg_attr(test, schema(value_type = Option<u64>, required = true))]
    pub expected_previous_version: Nullable<u64>,
    /// For `current`: disables the old version in the same step. Always `disable`.
    pub demote: Option<String>,
    /// The harm to accept, such as the loss of changes that came after a staged version.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// The condition for removing an alias.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RemoveAliasQuery {
    /// The version that the alias points to.
    // A text, since a malformed version has its own error code.
    #[cfg_attr(test, schema(value_type = u64, minimum = 1, maximum = 4294967295_u32))]
    pub expected_version: String,
}

/// A new owner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OwnerRequest {
    pub owner_team: String,
}

/// A secret and its new owner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OwnerByUriRequest {
    /// Without key and version.
    pub uri: String,
    pub owner_team: String,
}

/// A new classification.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ClassificationRequest {
    #[cfg_attr(test, schema(value_type = crate::secrets::Classification))]
    pub classification: u8,
    /// The server may use the value, but no caller may read it. Unchanged if omitted.
    pub egress_only: Option<bool>,
}

/// A new description.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DescriptionRequest {
    /// One line of at most 512 bytes; null removes it.
    #[cfg_attr(test, schema(value_type = Option<String>, required = true))]
    pub description: Nullable<String>,
}
