//! Listings and metadata below `/v1/secrets`, and the responses to changes.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::schedules::RotationStatus;

/// The status of a version.
// Only the schema: the field is a text, so that a client accepts later values.
#[cfg(test)]
#[derive(Serialize, utoipa::ToSchema)]
#[serde(rename_all = "UPPERCASE")]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) enum VersionStatus {
    Pending,
    Current,
    Previous,
    Disabled,
    Destroyed,
}

/// The schema of a classification.
#[cfg(test)]
pub(crate) enum Classification {}

#[cfg(test)]
impl utoipa::PartialSchema for Classification {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        let description = "0 public, 1 internal, 2 confidential (the default), 3 restricted, 4 critical.";
        let number = utoipa::openapi::ObjectBuilder::new().schema_type(utoipa::openapi::Type::Integer);
        number.minimum(Some(0)).maximum(Some(4)).description(Some(description)).into()
    }
}

#[cfg(test)]
impl utoipa::ToSchema for Classification {}

/// A page of a folder.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct FolderQuery {
    /// The URI of the folder, with a trailing slash.
    pub prefix: String,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
}

/// The entries of a folder.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretPage {
    pub secrets: Vec<ListedSecret>,
    /// The URIs of its folders.
    pub prefixes: Vec<String>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A secret in a folder.
#[derive(Debug, Default, Serialize, Deserialize)]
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
#[derive(Debug, Default, Serialize, Deserialize)]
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
#[derive(Debug, Default, Serialize, Deserialize)]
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
    #[cfg_attr(test, schema(value_type = Classification))]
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
    pub rotation_scheduled: bool,
}

/// The caller and the operation behind a change.
#[derive(Debug, Default, Serialize, Deserialize)]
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
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VersionList {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub versions: Vec<VersionMetadata>,
}

/// A version without its value.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VersionMetadata {
    pub version: u64,
    #[cfg_attr(test, schema(value_type = VersionStatus))]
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
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AddedVersion {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub version: u64,
    #[cfg_attr(test, schema(value_type = VersionStatus))]
    pub status: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: Option<String>,
}

/// A version after a change of its status.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChangedVersion {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub version: u64,
    #[cfg_attr(test, schema(value_type = VersionStatus))]
    pub status: String,
}

/// The aliases of a secret, by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AliasList {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub aliases: BTreeMap<String, AliasTarget>,
}

/// The version that an alias points to.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AliasTarget {
    pub version: u64,
    /// Grows with each move.
    pub revision: u64,
}

/// An alias after a move.
#[derive(Debug, Default, Serialize, Deserialize)]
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
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretAttributes {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub owner_team: Option<String>,
    #[cfg_attr(test, schema(value_type = Classification))]
    pub classification: u8,
    pub egress_only: bool,
}

/// The description of a secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretDescription {
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
    pub description: Option<String>,
}
