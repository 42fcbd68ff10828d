//! Operations on many secrets: search, copy and move.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The conditions of a search. All must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SearchRequest {
    /// The URI of a mount or folder, with a trailing slash; by default all mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// A part of the path, in upper or lower case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Labels with exactly these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub label: BTreeMap<String, String>,
    /// The most secrets on a page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// The response to `POST secrets/search`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Found))]
pub struct SearchPage {
    /// The matching secrets.
    pub secrets: Vec<SearchMatch>,
    /// The mounts that could not be searched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<String>,
    /// The cursor for the next page, if any.
    pub next: Option<String>,
}

/// A secret found by a search.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Place))]
pub struct SearchMatch {
    /// The path, including the mount.
    pub path: String,
    /// The URI, unless the name has characters that a URI cannot express.
    pub uri: Option<String>,
}

/// The response to `POST bulk`.
#[derive(Debug, Default, Deserialize)]
pub struct BulkResponse {
    /// The results as sent, in request order. Each decodes as an [`OperationResult`].
    pub results: Vec<Value>,
}

/// The result of one bulk operation.
#[derive(Debug, Default, Deserialize)]
pub struct OperationResult {
    /// `done` on success.
    pub status: String,
    /// Whether the destination already had the same value.
    #[serde(default)]
    pub unchanged: bool,
    /// The stable error code.
    pub code: Option<String>,
    /// A summary of the error.
    #[serde(default)]
    pub title: String,
    /// A description of the error.
    #[serde(default)]
    pub detail: String,
    /// How far a failed operation got: `copied` or `copied_in_part`.
    #[serde(default)]
    pub stage: String,
}

impl OperationResult {
    /// Whether the operation succeeded.
    pub fn is_done(&self) -> bool {
        self.status == "done"
    }
}
