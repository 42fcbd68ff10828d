//! Questions about decisions.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;

use crate::Nullable;
use crate::grant_requests::RequestedDestination;

/// The members of `POST policies/explain`.
pub const EXPLAIN: &[&str] =
    &["uri", "action", "purpose", "destination", "resource", "subject", "context", "decision_id"];
/// The members of `POST policies/who-can`.
pub const WHO_CAN: &[&str] = &["uri", "action", "purpose", "destination", "resource", "all", "limit", "after"];
/// The members of a test case of a draft.
pub const TEST: &[&str] = &["uri", "action", "purpose", "destination", "subject", "context", "expect"];

/// A question with the members of [`EXPLAIN`], [`WHO_CAN`] or [`TEST`].
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AccessQuestion {
    /// The URI of a secret, or of a folder with a trailing slash.
    pub uri: Option<String>,
    /// Another name for `uri`.
    pub resource: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::RuleAction>))]
    pub action: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    /// For `use`. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Destination>))]
    pub destination: Nullable<RequestedDestination>,
    /// `policy:`, `entity:`, `user:` or `group:` with a name, or `token:` with an accessor. Except in a test, the default
    /// is `self`.
    pub subject: Option<String>,
    /// Overrides members of the context that rules see.
    #[cfg_attr(test, schema(value_type = Option<std::collections::BTreeMap<String, Value>>))]
    pub context: Option<Map<String, Value>>,
    /// The id of an earlier denial.
    pub decision_id: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Decision>))]
    pub expect: Option<String>,
    /// True asks for pages of 50,000 lines in place of 1000.
    #[cfg_attr(test, schema(value_type = Option<bool>))]
    pub all: Option<Value>,
    /// The most lines on a page. It overrides `all`.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}
