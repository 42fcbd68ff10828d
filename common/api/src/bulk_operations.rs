//! The request of `POST bulk`. Each operation is read by itself, so that its error has an index.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

#[cfg(test)]
mod schema;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;

use crate::outcome::Accepted;
use crate::parse::parse_variant;
use crate::projects::ProjectLines;
use crate::rotations::BulkRotate;
use crate::variables::{BulkDiff, BulkEdit, BulkErase, BulkHistory, BulkNames};
use crate::{Hidden, Null, Nullable, ParseError, SecretJson, parse_text};

/// Operations on secrets.
// A reader that reports errors by index leaves the operations unread, and gives each to `BulkOperation::read`.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkRequest<Operation = BulkOperation> {
    #[cfg_attr(test, schema(value_type = Vec<BulkOperation>, min_items = 1, max_items = 200))]
    pub operations: Vec<Operation>,
    /// Runs the remaining operations when one is rejected or fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continue_on_error: bool,
    /// Applies all operations or none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub atomic: bool,
    /// The harm to accept. Any other refuses the whole batch.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
    /// Changes nothing. Each result has the outcome of its operation, with all findings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// A change after which one of these projects has a new reason not to start is `breaks`. There are at most 64 pairs
    /// of a project and an operation on one of its secrets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub projects: Vec<ProjectLines>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
}

impl BulkRequest {
    /// These operations, of which a refusal or a failure stops the later ones.
    pub fn of(operations: impl IntoIterator<Item = impl Into<BulkOperation>>) -> Self {
        let operations = operations.into_iter().map(Into::into).collect();
        Self {
            operations,
            continue_on_error: false,
            atomic: false,
            force: Accepted::NONE,
            dry_run: false,
            projects: Vec::new(),
            purpose: None,
        }
    }
}

/// The member that names the kind of an operation.
const TAG: &str = "op";

macro_rules! operations {
    ($($name:literal => $variant:ident($message:ident),)*) => {
        /// One operation.
        #[derive(Debug, Serialize)]
        #[serde(tag = "op")]
        #[expect(clippy::large_enum_variant, reason = "a request has at most 200")]
        pub enum BulkOperation {
            $(#[serde(rename = $name)] $variant($message),)*
        }

        impl BulkOperation {
            /// Reads an operation from well-formed JSON.
            ///
            /// # Errors
            /// Its `op` is unknown, or its other members are not those of that operation.
            pub fn read(text: &str) -> Result<Self, ParseError> {
                #[derive(Deserialize)]
                enum Kind {
                    $(#[serde(rename = $name)] $variant,)*
                }

                #[derive(Deserialize)]
                struct Tagged {
                    op: Kind,
                }

                let Tagged { op } = parse_text(text, Null::Invalid)?;
                let null = if matches!(op, Kind::Rotate) { Null::OnlyInOption } else { Null::Invalid };
                match op {
                    $(Kind::$variant => parse_variant(text, null, TAG).map(Self::$variant),)*
                }
            }

            /// The name and the schema of each variant. `fields` gets the schemas of their fields.
            #[cfg(test)]
            fn variants(fields: &mut schema::Named) -> Vec<schema::Variant> {
                vec![$(schema::Variant::of::<$message>($name, fields)),*]
            }
        }

        $(impl From<$message> for BulkOperation {
            fn from(message: $message) -> Self {
                Self::$variant(message)
            }
        })*
    };
}

operations! {
    "copy" => Copy(BulkCopy),
    "delete" => Delete(BulkDelete),
    "destroy" => Destroy(BulkDestroy),
    "diff" => Diff(BulkDiff),
    "edit" => Edit(BulkEdit),
    "erase" => Erase(BulkErase),
    "history" => History(BulkHistory),
    "move" => Move(BulkMove),
    "names" => Names(BulkNames),
    "preview" => Preview(BulkPreview),
    "read_metadata" => ReadMetadata(BulkReadMetadata),
    "rollback" => Rollback(BulkRollback),
    "rotate" => Rotate(BulkRotate),
    "set" => Set(BulkSet),
    "undelete" => Undelete(BulkUndelete),
}

impl<'de> Deserialize<'de> for BulkOperation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read(SecretJson::deserialize(deserializer)?.expose().get()).map_err(D::Error::custom)
    }
}

/// Writes a version, or the one key that the URI names.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkSet {
    pub uri: String,
    /// A string or an object; for a key, any value but null.
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: SecretJson,
    /// The current version, 0 if there is none, or null for any. Required without a key.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub expected_version: Nullable<u64>,
}

/// The dry run of a request to a mount's own paths, which have none. It has one of `put`, `promote` and `remove`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkPreview {
    /// A URI, or `mount/path` in any KV mount.
    pub uri: String,
    /// The new value as the text of a JSON object, so that it can have numbers of any size.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub put: Option<Hidden>,
    /// The version that becomes current.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub promote: Option<u64>,
    /// Removes the secret with all its versions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove: bool,
    /// The check-and-set of `put` or `promote`: the current version.
    pub expected_version: Option<u64>,
    /// The person has stated `expected_version` herself, so that `put` names every value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stated: bool,
}

/// Soft-deletes versions.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkDelete {
    pub uri: String,
    /// By default the current one.
    #[cfg_attr(test, schema(schema_with = schema::versions_or_current))]
    pub versions: Option<Vec<u64>>,
}

/// Restores soft-deleted versions.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkUndelete {
    pub uri: String,
    #[cfg_attr(test, schema(schema_with = schema::versions))]
    pub versions: Vec<u64>,
}

/// Gives one key the value that it had in an earlier version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkRollback {
    /// With `#key`.
    pub uri: String,
    /// It may be disabled, if the caller may enable it.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: u64,
}

/// Erases versions permanently.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkDestroy {
    pub uri: String,
    #[cfg_attr(test, schema(schema_with = schema::versions))]
    pub versions: Vec<u64>,
}

/// Reads the metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkReadMetadata {
    pub uri: String,
}

/// Copies a secret.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkCopy {
    /// It can end with `?version=`.
    pub from: String,
    pub to: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_versions: bool,
    /// Copies the labels too.
    pub custom_metadata: Option<bool>,
    /// The version of the destination: 0 (the default) for none, null for any.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub expected_version: Nullable<u64>,
}

/// Copies a secret with all its versions, and deletes the source.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BulkMove {
    pub from: String,
    pub to: String,
    /// Copies the labels too; by default true.
    pub custom_metadata: Option<bool>,
    /// The version of the destination: 0 (the default) for none, null for any.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub expected_version: Nullable<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_written_as_it_was_read() {
        for text in [
            r#"{"op":"edit","uri":"a/b","variables":{"A":{"value":null},"B":{"value":[1.10,1e400]},"C":{"move":{"key":"D"}}}}"#,
            r#"{"op":"copy","from":"a","to":"b","expected_version":null}"#,
            r#"{"op":"move","from":"a","to":"b"}"#,
            r#"{"op":"rotate","uri":"a","generator":{}}"#,
        ] {
            assert_eq!(serde_json::to_string(&BulkOperation::read(text).unwrap()).unwrap(), text);
        }
    }

    #[test]
    fn an_error_names_the_member_and_a_value_is_never_printed() {
        let error = |text| BulkOperation::read(text).unwrap_err();
        assert_eq!(error(r#"{"op":"other"}"#).field(), Some("op"));
        assert_eq!(error(r#"{"op":"names"}"#).to_string(), "`uri` is missing");
        assert!(error(r#"{"op":"edit","uri":"a/b","variables":{"A":{"op":"edit"}}}"#).is_unknown_field());

        let set = BulkOperation::read(r#"{"op":"set","uri":"a","value":"hunter2"}"#).unwrap();
        assert!(!format!("{set:?}").contains("hunter2"));
    }
}
