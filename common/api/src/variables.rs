//! The operations of `POST bulk` on the variables of one secret, and their results.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::Nullable;
use crate::rotations::Generator;

/// Changes variables of one secret in one version, and keeps the others.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkEdit {
    /// Always `edit`.
    pub op: String,
    /// A URI, or `mount/path`.
    pub uri: String,
    /// The changes by name. An edit has exactly one of `variables`, `from` and `undo`.
    #[serde(default)]
    pub variables: BTreeMap<String, VariableEdit>,
    /// Copies all variables of this secret.
    pub from: Option<String>,
    /// Takes back the last change that is not undone yet.
    #[serde(default)]
    pub undo: bool,
    pub existing: Option<Existing>,
    /// Starts without variables if the current version is deleted or destroyed.
    #[serde(default)]
    pub recreate: bool,
    /// The current version, or 0 if there is none; by default any.
    pub expected_version: Option<u64>,
    /// Only reports what would change. The result has the current `version`.
    #[serde(default)]
    pub dry_run: bool,
}

/// What happens to a variable that has another value. With it, given values are compared for a caller who may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExistingVariables))]
pub enum Existing {
    Refuse,
    Keep,
    Replace,
}

/// The change of one variable: exactly one of `value`, `generate`, `remove`, `copy`, `move` and `undo`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableEdit {
    /// Any JSON. It replaces the present value and is not merged with it.
    #[serde(default)]
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: Nullable<IgnoredAny>,
    pub generate: Option<Generator>,
    #[serde(default)]
    pub remove: bool,
    pub copy: Option<VariableSource>,
    #[serde(rename = "move")]
    pub move_from: Option<VariableSource>,
    /// Gives it the value from before its last change that is not undone yet.
    #[serde(default)]
    pub undo: bool,
    /// Whether an existing variable may be replaced. Without `existing`, only `copy` and `move` may not.
    pub overwrite: Option<bool>,
}

/// The variable that is copied or moved.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableSource {
    /// A URI or `mount/path`; by default the edited secret. For a copy, a URI can end with `?version=` or `?alias=`.
    pub uri: Option<String>,
    /// By default the name of the edited variable.
    pub key: Option<String>,
    /// For a copy, in place of a version in `uri`.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: Option<u64>,
}

/// Lists the changes of a secret's variables, without their values.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkHistory {
    /// Always `history`.
    pub op: String,
    /// A URI, or `mount/path`.
    pub uri: String,
    /// By default all variables.
    pub key: Option<String>,
}

/// Lists the names of a secret's variables, with the last change of each.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkNames {
    /// Always `names`.
    pub op: String,
    /// A URI, or `mount/path`.
    pub uri: String,
}

/// Names the variables in which two secrets differ.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkDiff {
    /// Always `diff`.
    pub op: String,
    /// A URI, or `mount/path`.
    pub uri: String,
    /// The second secret.
    pub other: String,
}

/// Destroys each version that holds one value of a variable. The other variables keep their present values.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkErase {
    /// Always `erase`.
    pub op: String,
    /// A URI, or `mount/path`.
    pub uri: String,
    pub key: String,
    /// A version that has the value; by default the current one.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: Option<u64>,
    /// Only reports what would go.
    #[serde(default)]
    pub dry_run: bool,
}

/// A variable of the current version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableName {
    pub key: String,
    /// Absent if the mount keeps no versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<VariableChange>,
}

/// The names of the variables of two secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = VariableDifferences))]
pub struct Differences {
    /// Only the first secret has them.
    pub missing: Vec<String>,
    /// Only the second secret has them.
    pub extra: Vec<String>,
    pub different: Vec<String>,
    pub equal: Vec<String>,
    /// False if the caller may not read both. All names that they share then count as different.
    pub compared: bool,
}

/// What goes with the value of a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = VariableErasure))]
pub struct Erasure {
    /// The versions that hold the value.
    pub versions: Vec<u64>,
    /// Whether it is the present value, so that a new version lacks the variable.
    pub removed: bool,
    /// The aliases that point to those versions.
    pub aliases: Vec<String>,
    /// The variables that have another value which only those versions hold.
    pub lost: Vec<String>,
    /// The other variables that have the value now, and keep it.
    pub copies: Vec<String>,
}

/// The names of the variables of an edit, by what happened to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EditedKeys {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<String>,
    /// Without `existing`, a given value counts as a change even if it equals the old one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// They had the value already.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchanged: Vec<String>,
    /// They had another value, and `existing` is `keep`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// They were to be removed, and did not exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<String>,
    /// In place of `added` and `changed`, for a caller who may not list the names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set: Vec<String>,
}

/// One entry of a history.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableChange {
    pub key: String,
    /// One of `set`, `removed`.
    pub change: String,
    /// The version that readers got by it.
    pub version: u64,
    pub time: String,
    /// As `created_by` in the metadata of a version.
    #[cfg_attr(test, schema(value_type = Object))]
    pub author: Option<Value>,
    /// False if an earlier version may have made the change.
    pub exact: bool,
    /// Whether `version` still serves the value.
    pub restorable: bool,
    /// A version that still serves the value.
    pub held_by: Option<u64>,
    /// Whether the variable is known to have been new.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub added: bool,
    /// Whether it took back an earlier change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
}
