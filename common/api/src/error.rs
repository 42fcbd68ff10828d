//! Error responses: Vault's list of messages, and the problem documents (RFC 9457) of the native API.

use serde::Deserialize;
use serde_json::Value;

use crate::parse;

/// The prefix of the `type` of Keyward's problem documents.
pub const PROBLEM_TYPE_PREFIX: &str = "urn:keyward:error:";

/// The body of an error on Vault's paths.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ErrorBody {
    /// The error messages.
    pub errors: Vec<String>,
    /// Some responses give the reason only as a warning.
    pub warnings: Vec<String>,
}

/// The body of an error of the native API.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The URN of the error.
    #[serde(rename = "type")]
    pub kind: String,
    /// The stable code, such as `GRANT_EXHAUSTED`.
    pub code: Option<String>,
    /// A summary of this kind of error.
    pub title: Option<String>,
    /// A description of this occurrence.
    pub detail: Option<String>,
    /// How to make the request succeed.
    pub hint: Option<String>,
    /// The ID of the authorisation decision.
    pub decision_id: Option<String>,
    /// The rejected items of a batch.
    pub errors: Vec<ItemError>,
}

/// A rejected item of a batch.
#[derive(Debug, Default, Deserialize)]
pub struct ItemError {
    /// Its position in the request.
    pub index: Option<usize>,
    /// The stable code.
    pub code: Option<String>,
    /// The defect, in words.
    pub detail: Option<String>,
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

/// Whether the body of a 404 is a regular response, as for a deleted version of a secret.
pub fn carries_data(body: &Value) -> bool {
    body.get("errors").is_none() && body.get("data").is_some_and(|data| !data.is_null())
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}
