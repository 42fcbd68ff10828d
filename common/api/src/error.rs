//! Error responses: their codes, and the problem documents (RFC 9457) of the native API.

mod code;
mod codes;
mod words;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::code::Code;
pub use self::codes::{APPROVAL_HEADER, CAUSE_HEADER, CODE_HEADER, Codes, DECISION_HEADER, HINT_HEADER, approval_id};
pub use self::words::{FORCE_SUFFIX, Warning, ignored_parameters, unknown_mount_type};
use crate::outcome::{Finding, HarmKind};
use crate::{Nullable, parse};

/// The prefix of the `type` of Keyward's problem documents.
pub const PROBLEM_TYPE_PREFIX: &str = "urn:keyward:error:";

/// With the value `true`, this header has one of Vault's paths refuse known harm, as Keyward's own routes do.
pub const GUARD_HEADER: &str = "keyward-guard";

/// An error of the native API (RFC 9457).
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Refused))]
pub struct Problem {
    /// `urn:keyward:error:<code>`
    #[serde(rename = "type")]
    pub kind: String,
    /// A summary that is constant for a code.
    #[cfg_attr(test, schema(value_type = String))]
    pub title: Option<String>,
    /// The HTTP status.
    #[cfg_attr(test, schema(minimum = 100, maximum = 599))]
    pub status: u16,
    /// The stable code, such as `GRANT_EXHAUSTED`.
    #[cfg_attr(test, schema(value_type = String))]
    pub code: Option<String>,
    /// The id in the audit record.
    pub request_id: String,
    /// Whether the same request may succeed later.
    pub retryable: bool,
    /// A description of this occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// How to make the request succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The decision behind a denial, for `POST /v1/policies/explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision_id: Option<String>,
    /// With `ALIAS_CAS_MISMATCH`: the version that the alias points to, or null.
    #[serde(skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub actual: Nullable<u64>,
    /// With `ROTATION_ACTIVE`: the rotation that locks the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation_id: Option<String>,
    /// With `APPROVAL_REQUIRED`: the request that waits for approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval_id: Option<String>,
    /// All harm that `force` has not accepted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The rejected items of a batch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ItemError>,
    /// The time to wait before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
}

/// A rejected item of a batch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RefusedItem))]
pub struct ItemError {
    /// Its position in the request, from 0.
    #[cfg_attr(test, schema(value_type = u64))]
    pub index: Option<usize>,
    /// The stable code.
    #[cfg_attr(test, schema(value_type = String))]
    pub code: Option<String>,
    /// The HTTP status.
    #[cfg_attr(test, schema(minimum = 100, maximum = 599))]
    pub status: u16,
    /// The defect, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// With `ROTATION_ACTIVE`: the rotation that locks the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation_id: Option<String>,
    /// With `APPROVAL_REQUIRED`: the request that waits for approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval_id: Option<String>,
    /// With `NEEDS_FORCE`: the harm of this item.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
}

impl Problem {
    /// Reads a body; `None` if it is not a problem document of Keyward.
    pub fn from_body(body: &Value) -> Option<Self> {
        parse::<Self>(body).ok().filter(|problem| problem.kind.starts_with(PROBLEM_TYPE_PREFIX))
    }

    /// The most specific text. A batch has its detail in the item that gave it its code.
    fn into_message(self) -> Option<String> {
        let item = self.errors.into_iter().find(|item| item.code == self.code);
        self.detail.or(item.and_then(|item| item.detail)).or(self.title)
    }
}

/// The messages of an error response: its `errors`, or else its `warnings` and the text of a problem document.
pub fn messages(body: &Value) -> Vec<String> {
    // The `errors` of a problem document are objects.
    let errors = texts(&body["errors"]);
    if !errors.is_empty() {
        return errors;
    }
    let mut warnings = texts(&body["warnings"]);
    warnings.extend(Problem::from_body(body).and_then(Problem::into_message));
    warnings
}

/// The harm that an error response of any API refuses; none if it is another error. A node of 0.22 sends only a message,
/// which becomes one finding of the kind [`HarmKind::Other`].
pub fn findings(codes: &Codes, body: &Value) -> Vec<Finding> {
    let sent: Vec<Finding> = parse(&body["findings"]).unwrap_or_default();
    if !sent.is_empty() || !codes.is_any(&[Code::NEEDS_FORCE, Code::POLICY_NEEDS_FORCE]) {
        return sent;
    }
    vec![Finding::new(HarmKind::Other, words::harm(&messages(body).join("\n")))]
}

/// Whether the body of a 404 is a regular response, as for a deleted version of a secret. A disabled version only looks
/// deleted for the sake of Vault's clients, and counts as absent.
pub fn carries_data(body: &Value) -> bool {
    body.get("errors").is_none() && body.get("data").is_some_and(|data| !data.is_null() && data["disabled"] != true)
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(status: u16, body: &Value) -> Vec<Finding> {
        findings(&Codes::read(status, &http::HeaderMap::new(), body), body)
    }

    #[test]
    fn a_refusal_has_the_findings_that_were_sent() {
        let sent = vec![Finding::new(HarmKind::Drops, "A is lost").variable("A").identified()];
        assert_eq!(read(409, &json!({ "errors": [format!("A is lost{FORCE_SUFFIX}")], "findings": sent })), sent);
        assert_eq!(read(409, &json!({ "errors": ["a rotation is under way"] })), []);
    }

    #[test]
    fn the_message_of_the_previous_release_is_one_finding() {
        let body = json!({ "errors": [format!("A is lost\nB is lost{FORCE_SUFFIX}")] });
        assert_eq!(read(409, &body), [Finding::new(HarmKind::Other, "A is lost\nB is lost")]);
    }
}
