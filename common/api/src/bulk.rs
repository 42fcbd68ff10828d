//! Operations on many secrets: search, copy and move.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::Nullable;
use crate::variables::{Differences, EditedKeys, Erasure, VariableChange, VariableName};

/// The conditions of a search. All must match.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SearchRequest {
    /// The URI of a mount or folder, with a trailing slash; by default all mounts.
    pub prefix: Option<String>,
    /// A part of the path, in upper or lower case.
    pub name: Option<String>,
    /// A part of the name of a key of the current version, in upper or lower case.
    pub key: Option<String>,
    /// Labels with exactly these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub label: BTreeMap<String, String>,
    /// Only secrets whose current version is deleted or destroyed, in this server's own KV version 2 mounts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The most secrets on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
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
    /// The URI, unless a URI cannot express the name, or it is in KV version 1 and there is no `prefix`.
    pub uri: Option<String>,
}

/// The results of the operations, in order.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Results))]
pub struct BulkResponse {
    #[cfg_attr(test, schema(value_type = Vec<OperationResult>))]
    pub results: Vec<Value>,
}

/// The result of one operation.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BulkResult))]
pub struct OperationResult {
    #[serde(default)]
    pub index: usize,
    #[serde(default)]
    pub op: String,
    /// One of `done`, `pending`, `failed`, `refused`, `skipped`.
    pub status: String,
    /// The version that was written. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub version: Nullable<u64>,
    /// The versions that a copy wrote.
    pub versions: Option<Vec<u64>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// For `edit`.
    pub keys: Option<EditedKeys>,
    /// For each variable that an `edit` undid: the version that the value came from.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored: BTreeMap<String, u64>,
    /// For `history`: the changes, newest first.
    pub history: Option<Vec<VariableChange>>,
    /// For `names`.
    pub names: Option<Vec<VariableName>>,
    /// For `names`: the current version is deleted or destroyed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// For `diff`.
    pub differences: Option<Differences>,
    /// For `erase`.
    pub erasure: Option<Erasure>,
    /// The destination had the value already.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
    /// An earlier request with this `Idempotency-Key` did it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
    /// For `read_metadata`: the `data` of Vault's `metadata/` path.
    #[cfg_attr(test, schema(value_type = Object))]
    pub metadata: Option<Value>,
    pub rotation_id: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::rotations::State>))]
    pub state: Option<String>,
    /// The error code.
    pub code: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    pub approval_id: Option<String>,
    /// How far a failed copy or move got. One of `copied`, `copied_in_part`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stage: String,
}

impl OperationResult {
    /// A success without details.
    pub fn done() -> Self {
        Self { status: "done".into(), ..Self::default() }
    }

    /// Whether the operation succeeded.
    pub fn is_done(&self) -> bool {
        self.status == "done"
    }
}
