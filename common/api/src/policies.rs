//! ACL policies, and drafts of rules with their validation.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::approvals::{Approval, Person};

/// The `data` of `GET sys/policies/acl/<name>`.
#[derive(Debug, Default, Deserialize)]
pub struct AclPolicy {
    /// The policy text.
    pub policy: Option<String>,
}

/// The `data` of `POST sys/policies/lint/<name>`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct AclWarnings {
    /// One text for each path that has no effect.
    pub warnings: Vec<String>,
}

/// A document to write (`text`) or to remove (`remove`).
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyChange {
    pub name: String,
    pub text: Option<String>,
    /// By default JSON if the text begins with `{` or `[`.
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::PolicyLanguage>))]
    pub language: Option<String>,
    pub remove: Option<bool>,
}

/// The members of `POST policies/validate`.
pub const CHANGE: &[&str] = &["changes", "tests"];
/// The members of a new or edited draft.
pub const DRAFT: &[&str] = &["changes", "tests", "base_version"];

/// A request with the members of [`CHANGE`] or of [`DRAFT`].
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DraftRequest {
    #[cfg_attr(test, schema(value_type = Vec<PolicyChange>))]
    pub changes: Value,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(value_type = Vec<crate::schemas::PolicyTest>, max_items = 100))]
    pub tests: Vec<Value>,
    /// The version that must be active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_version: Option<String>,
}

/// A change that is not active yet, or that has ended.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyDraft))]
pub struct Draft {
    pub id: String,
    /// One of `draft`, `in_review`, `approved`, `active`, `superseded`, `rejected`, `withdrawn`.
    pub state: String,
    pub base_version: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: String,
    pub by: Option<String>,
    pub authors: Vec<Person>,
    /// Whether the caller is an author.
    pub own: bool,
    /// Empty once it has ended, and in the response to an approval.
    #[cfg_attr(test, schema(value_type = Vec<PolicyChange>))]
    pub changes: Value,
    #[cfg_attr(test, schema(value_type = Vec<crate::schemas::PolicyTest>))]
    pub tests: Vec<Value>,
    /// The hash that an approval must name.
    pub content_sha256: String,
    pub reason: Option<String>,
    pub approvals: Vec<Approval>,
    pub approvals_needed: u32,
    pub rejection: Option<DraftRejection>,
    /// Why it lost its approvals. One of `base_moved`, `expired`.
    pub returned: Option<String>,
    /// The version that it became.
    pub version: Option<String>,
}

/// A rejection.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DraftRejection {
    pub by: Person,
    #[cfg_attr(test, schema(format = DateTime))]
    pub at: String,
    pub reason: String,
}

/// The open drafts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyDraftList))]
pub struct Drafts {
    pub drafts: Vec<Draft>,
}

/// The result of checking a change.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyValidation))]
pub struct Validation {
    pub valid: bool,
    pub errors: Vec<Diagnostic>,
    pub warnings: Vec<Diagnostic>,
    pub readings: Vec<Reading>,
    pub effects: Effects,
    pub base_version: String,
    /// The caller would lose a right, so the change needs `force`.
    pub loses_own: bool,
    #[serde(default)]
    pub approvals_needed: u32,
    /// These bar the submission.
    #[serde(default)]
    pub lints: Vec<Diagnostic>,
    #[serde(default)]
    pub failed_tests: Vec<String>,
}

/// An error or a warning about a document.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyDiagnostic))]
pub struct Diagnostic {
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<u64>,
    pub text: String,
}

/// The interpretation of a short resource name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ResourceReading))]
pub struct Reading {
    pub given: String,
    pub read_as: String,
}

/// The rights that a change gives and takes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyEffects))]
pub struct Effects {
    pub gains: Vec<Effect>,
    pub loses: Vec<Effect>,
}

/// A right that is gained or lost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PolicyEffect))]
pub struct Effect {
    pub subject: String,
    pub action: String,
    pub resource: String,
    pub why: String,
}
