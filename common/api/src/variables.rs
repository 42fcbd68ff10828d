//! The operations of `POST bulk` on the variables of one secret, and their results.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::SecretJson;
use crate::rotations::Generator;

/// Changes variables of one secret in one version, and keeps the others.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkEdit {
    /// A URI, or `mount/path`.
    pub uri: String,
    /// The changes by name. An edit has exactly one of `variables`, `from` and `undo`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, VariableEdit>,
    /// Copies all variables of this secret.
    pub from: Option<String>,
    /// Takes back the last change that is not undone yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    pub existing: Option<Existing>,
    /// Also removes the variables that `variables` or `from` lacks, and replaces the others unless `existing` is given.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    /// Starts without variables if the current version is deleted or destroyed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recreate: bool,
    /// The current version, or 0 if there is none; by default any.
    pub expected_version: Option<u64>,
    /// Only reports what would change. The result has the current `version`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl BulkEdit {
    /// An edit of these variables. The caller names the secret.
    pub fn of(variables: impl IntoIterator<Item = (String, VariableEdit)>) -> Self {
        Self { variables: variables.into_iter().collect(), ..Self::default() }
    }
}

/// The rule for a variable that has another value. `refuse` fails the operation, and `confirm` gives a finding of the
/// kind `drops`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExistingVariables))]
pub enum Existing {
    Refuse,
    Keep,
    Replace,
    Confirm,
}

/// The change of one variable: exactly one of `value`, `generate`, `remove`, `copy`, `move` and `undo`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableEdit {
    /// Any JSON. It replaces the present value and is not merged with it.
    #[serde(default, deserialize_with = "SecretJson::present")]
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: Option<SecretJson>,
    pub generate: Option<Generator>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove: bool,
    pub copy: Option<VariableSource>,
    #[serde(rename = "move")]
    pub move_from: Option<VariableSource>,
    /// Gives it the value from before its last change that is not undone yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// Whether an existing variable may be replaced. Without `existing`, `copy` and `move` refuse, and
    /// `generate` is as with `confirm`.
    pub overwrite: Option<bool>,
}

impl VariableEdit {
    /// Gives it this value.
    pub fn set(value: SecretJson) -> Self {
        Self { value: Some(value), ..Self::default() }
    }

    /// Gives it a random value.
    pub fn generate(generator: Generator) -> Self {
        Self { generate: Some(generator), ..Self::default() }
    }

    /// Removes it.
    pub fn remove() -> Self {
        Self { remove: true, ..Self::default() }
    }

    /// Gives it the value of another variable.
    pub fn copy(source: VariableSource) -> Self {
        Self { copy: Some(source), ..Self::default() }
    }

    /// Gives it the value of another variable, and removes that one.
    pub fn move_from(source: VariableSource) -> Self {
        Self { move_from: Some(source), ..Self::default() }
    }

    /// Takes back its last change.
    pub fn undo() -> Self {
        Self { undo: true, ..Self::default() }
    }
}

/// The variable that is copied or moved.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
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
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkHistory {
    /// A URI, or `mount/path`.
    pub uri: String,
    /// By default all variables.
    pub key: Option<String>,
}

/// Lists the names of a secret's variables, with the last change of each.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkNames {
    /// A URI, or `mount/path`.
    pub uri: String,
}

/// Names the variables in which two secrets differ.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkDiff {
    /// A URI, or `mount/path`.
    pub uri: String,
    /// The second secret.
    pub other: String,
}

/// Destroys each version that holds one value of a variable. The other variables keep their present values.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkErase {
    /// A URI, or `mount/path`.
    pub uri: String,
    pub key: String,
    /// A version that has the value; by default the current one.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: Option<u64>,
    /// Only reports what would go.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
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

/// Everything that goes with the value of a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl Erasure {
    /// The lists that are not empty, each with its label, for both clients. `key` is the erased variable, and `elsewhere`
    /// names the other environments that have its value.
    pub fn effects(&self, key: &str, elsewhere: &[String]) -> Vec<(&'static str, String)> {
        let lists: [(&'static str, Vec<String>); 6] = [
            ("versions that go", self.versions.iter().map(u64::to_string).collect()),
            ("variables that go", if self.removed { vec![key.to_owned()] } else { Vec::new() }),
            ("aliases that lose their version", self.aliases.clone()),
            ("variables that lose an earlier value", self.lost.clone()),
            ("variables that keep the same value", self.copies.clone()),
            ("environments that keep the same value", elsewhere.to_vec()),
        ];
        lists
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(label, names)| (label, names.join(", ")))
            .collect()
    }
}

/// The caller and the operation behind a change of a variable.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VariableAuthor {
    pub actor: String,
    pub client_id: String,
    #[cfg_attr(test, schema(format = "uuid"))]
    pub entity_id: Option<String>,
    pub operation: String,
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
    pub author: Option<VariableAuthor>,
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
    /// The change brought back an earlier version, of the secret or of this variable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
}
