//! The active rules and their earlier versions.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};

/// The active rules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ActivePolicies {
    /// `pv_…`
    pub version: String,
    pub documents: Vec<ActiveDocument>,
    /// The draft in shadow mode, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shadow: Option<String>,
}

/// An active document without its text.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ActiveDocument {
    pub name: String,
    #[cfg_attr(test, schema(value_type = crate::schemas::PolicyLanguage))]
    pub language: String,
    /// The ids of its rules; null if this release cannot read it.
    pub policies: Option<Vec<String>>,
    /// The version that last changed it.
    pub since: String,
}

/// The text of a document.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyText {
    #[cfg_attr(test, schema(value_type = crate::schemas::PolicyLanguage))]
    pub language: String,
    pub text: String,
}

/// An active document.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyDocument {
    #[serde(flatten)]
    pub source: PolicyText,
    pub name: String,
    /// The version that last changed it.
    pub version: String,
}

/// A version of the rules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyVersion {
    pub version: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub at: String,
    pub by: String,
    /// The draft that it came from, or the version that it restored.
    pub from: String,
    pub reason: Option<String>,
}

/// A version in a list.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ListedPolicyVersion {
    #[serde(flatten)]
    pub summary: PolicyVersion,
    /// The names of those that it changed.
    pub documents: Vec<String>,
}

/// The query of a list of versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyVersionQuery {
    /// The `next` of the previous page.
    pub before: Option<String>,
}

/// A page of versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyVersionPage {
    pub versions: Vec<ListedPolicyVersion>,
    /// The `before` of the next page; null on the last.
    pub next: Option<String>,
}

/// A version with its changes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyVersionDetail {
    #[serde(flatten)]
    pub summary: PolicyVersion,
    pub changes: Vec<ChangedDocument>,
}

/// A document before and after a version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChangedDocument {
    pub name: String,
    pub before: Option<PolicyText>,
    pub after: Option<PolicyText>,
}
