//! The responses of `/v1/execute`. None states a slot's value, length or hash.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use super::ResponseMode;
use crate::parse::one_of;

/// The response to a call.
#[derive(Debug, Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum CallResult {
    /// The call was made.
    Made(Box<Answer>),
    /// The request had `dry_run`.
    DryRun(DryRun),
}

impl<'de> Deserialize<'de> for CallResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        one_of(deserializer, Self::Made, Self::DryRun)
    }
}

/// The response to a batch.
#[derive(Debug, Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExecuteBatchResult))]
pub enum BatchResult {
    /// The steps were tried.
    Made(BatchAnswer),
    /// The request had `dry_run`.
    DryRun(DryRun),
}

impl<'de> Deserialize<'de> for BatchResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        one_of(deserializer, Self::Made, Self::DryRun)
    }
}

/// The result of a call that was made. An error status of the target is such a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExecuteAnswer))]
pub struct Answer {
    /// The ID in the audit log, `ex_…`.
    pub execution_id: String,
    /// The HTTP status, the LDAP result code or the exit status of the SSH command; 0 for a statement that succeeded.
    pub status: u32,
    /// The headers that the caller asked for, by lower-case name.
    #[serde(default)]
    pub headers: BTreeMap<String, Vec<String>>,
    /// The body, as `body_encoding` says. For the other connectors it is a JSON object.
    #[serde(default)]
    pub body: Value,
    /// The form of `body`.
    #[serde(default)]
    pub body_encoding: BodyEncoding,
    /// Whether the body was longer than the limit.
    #[serde(default)]
    pub truncated: bool,
    /// The mode that was applied: the strictest of the request, the rules and the obligations.
    #[serde(default)]
    pub response_mode: ResponseMode,
    /// How often each slot's value was removed from the response.
    #[serde(default)]
    pub redactions: BTreeMap<String, u64>,
    /// The optional slots that had no value.
    #[serde(default)]
    pub slots_unset: Vec<String>,
    /// The version that `capture` stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub captured: Option<Captured>,
    /// The duration of the call in milliseconds.
    #[serde(default)]
    pub duration_ms: u64,
    /// The decisions that permitted the call.
    #[serde(default)]
    pub decision_ids: Vec<String>,
}

/// The form of an answer's `body`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum BodyEncoding {
    /// A JSON value.
    Json,
    /// A string with the text.
    Text,
    /// A string with the bytes in standard Base64.
    Base64,
    /// Null: the body is withheld.
    #[default]
    Suppressed,
}

/// The secret version that holds a captured value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Captured {
    /// The version number, if the secret's mount has versions.
    pub version: Option<u64>,
}

/// The response to a request with `dry_run`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DryRun {
    /// Whether the call would be made.
    pub would_permit: bool,
    /// The reasons why it would not.
    pub errors: Vec<Refusal>,
}

/// The reason why a call was, or would be, refused or broken off.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = CallError))]
pub struct Refusal {
    /// The problem code, such as `EGRESS_NOT_ALLOWED`.
    pub code: String,
    /// The HTTP status of that code.
    #[cfg_attr(test, schema(minimum = 100, maximum = 599))]
    pub status: u16,
    /// The explanation.
    pub detail: String,
    /// The slot that it concerns.
    #[cfg_attr(test, schema(nullable = false))]
    pub slot: Option<String>,
    /// The index of the step in a batch, from 0.
    #[cfg_attr(test, schema(nullable = false))]
    pub step: Option<usize>,
}

/// The result of one step: an object with exactly one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = StepResult))]
pub enum StepAnswer {
    /// The call was made.
    Answer(Box<Answer>),
    /// The call was refused or broke off.
    Error(Refusal),
    /// Nothing was sent, because an earlier step failed. Always true.
    Skipped(bool),
}

/// The results of the steps. The server writes them one by one, to limit their size.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BatchAnswer {
    /// One for each step, in order.
    pub results: Vec<StepAnswer>,
}
