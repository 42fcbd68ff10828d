//! Responses of `/v1/secrets`. That of a read has no type here: the server writes it around the stored bytes.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::Serialize;
use serde_with::skip_serializing_none;

use crate::schedules::RotationStatus;

/// The entries of a folder.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretPage {
    pub secrets: Vec<ListedSecret>,
    /// The URIs of its folders.
    pub prefixes: Vec<String>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A secret in a folder.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ListedSecret {
    pub uri: String,
    /// Only if the caller may read the metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: Option<String>,
}

/// A secret that was created.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CreatedSecret {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    /// Null if a URI cannot express the name.
    pub uri: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
}

/// A secret without its versions.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretMetadata {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    /// Null if a URI cannot express the name.
    pub uri: Option<String>,
    /// The URI with the tenant, which requests take in its place. Null if there is no URI.
    pub arn: Option<String>,
    pub description: Option<String>,
    pub owner_team: Option<String>,
    pub rotation_strategy: Option<String>,
    #[cfg_attr(test, schema(value_type = crate::schemas::Classification))]
    pub classification: u8,
    pub egress_only: bool,
    /// The labels.
    pub custom_metadata: BTreeMap<String, String>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub updated: String,
    pub updated_by: Option<Attribution>,
    pub current_version: Option<u64>,
    /// 0 if there is none.
    pub newest_version: u64,
    #[serde(rename = "rotation_status")]
    pub rotation_status: RotationStatus,
    /// Whether a schedule rotates it. `rotationStrategy` is only a label, and schedules nothing.
    #[serde(default)]
    pub rotation_scheduled: bool,
}

/// The caller and the operation behind a change.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Attribution {
    pub actor: String,
    pub client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(format = "uuid"))]
    pub entity_id: Option<String>,
    pub operation: String,
}

/// The versions of a secret.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VersionList {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub versions: Vec<VersionMetadata>,
}

/// A version without its value.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VersionMetadata {
    pub version: u64,
    #[cfg_attr(test, schema(value_type = crate::schemas::VersionStatus))]
    pub status: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: Option<String>,
    /// When it will count as deleted.
    #[cfg_attr(test, schema(format = DateTime))]
    pub delete_after: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub deleted_at: Option<String>,
    /// When it will be disabled.
    #[cfg_attr(test, schema(format = DateTime))]
    pub disable_after: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub disabled_at: Option<String>,
    pub created_by: Option<Attribution>,
    pub deleted_by: Option<Attribution>,
    pub destroyed_by: Option<Attribution>,
}

/// A version that was added.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AddedVersion {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub version: u64,
    #[cfg_attr(test, schema(value_type = crate::schemas::VersionStatus))]
    pub status: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: Option<String>,
}

/// A version after a change of its status.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChangedVersion {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub version: u64,
    #[cfg_attr(test, schema(value_type = crate::schemas::VersionStatus))]
    pub status: String,
}

/// The aliases of a secret, by name.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AliasList {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub aliases: BTreeMap<String, AliasTarget>,
}

/// The version that an alias points to.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AliasTarget {
    pub version: u64,
    /// Grows with each move.
    pub revision: u64,
}

/// An alias after a move.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MovedAlias {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub alias: String,
    pub version: u64,
    pub revision: u64,
}

/// The attributes that rules see.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretAttributes {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub owner_team: Option<String>,
    #[cfg_attr(test, schema(value_type = crate::schemas::Classification))]
    pub classification: u8,
    pub egress_only: bool,
}

/// The description of a secret.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretDescription {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub description: Option<String>,
}
