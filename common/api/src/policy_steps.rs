//! The steps that change the active rules: from the submission of a draft to its activation, and a rollback.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::outcome::Accepted;

/// A submission.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SubmissionRequest {
    /// The text for the approvers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// An approval.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DraftApprovalRequest {
    /// The draft's `content_sha256`.
    pub sha256: String,
    /// A comment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A rejection.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DraftRejectionRequest {
    /// The text for the authors.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(required = true))]
    pub reason: Option<String>,
}

/// The period of a replay.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReplayRequest {
    /// By default 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 7))]
    pub days: Option<u8>,
}

/// An activation.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ActivationRequest {
    /// Accepts that the caller loses a right.
    #[serde(default)]
    pub force: Accepted,
}

/// A rollback.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyRollbackRequest {
    /// By default the version before the last change of a rule that is no access entry.
    pub to: Option<String>,
    /// Required while approvals are on.
    pub reason: Option<String>,
    /// Accepts that the caller loses a right.
    #[serde(default)]
    pub force: Accepted,
}

/// The version that is now active.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ActivatedVersion {
    /// `pv_…`
    pub version: String,
}
