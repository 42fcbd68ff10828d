//! Questions about decisions.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;

use crate::Nullable;
use crate::grant_requests::RequestedDestination;

/// An action on a secret or folder. Each message repeats these members, because serde cannot refuse unknown fields
/// beside a flattened one.
#[derive(Debug, Default)]
pub struct AccessQuestion {
    /// `None` unless the message names exactly one secret or folder.
    pub uri: Option<String>,
    pub action: Option<String>,
    pub purpose: Option<String>,
    pub destination: Nullable<RequestedDestination>,
}

/// A question with `uri`, or `decision_id` alone.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ExplainRequest {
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
}

/// A question with `uri`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WhoCanRequest {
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
    /// True asks for pages of 50,000 lines in place of 1000.
    pub all: Option<bool>,
    /// The most lines on a page. It overrides `all`.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// A decision that must come out as stated. It needs `uri`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicyTest {
    /// The URI of a secret, or of a folder with a trailing slash.
    pub uri: String,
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
    pub subject: String,
    /// Overrides members of the context that rules see.
    #[cfg_attr(test, schema(value_type = Option<std::collections::BTreeMap<String, Value>>))]
    pub context: Option<Map<String, Value>>,
    #[cfg_attr(test, schema(value_type = crate::schemas::Decision))]
    pub expect: String,
}

impl ExplainRequest {
    /// The secret and the action that it asks about.
    pub fn question(&self) -> AccessQuestion {
        AccessQuestion {
            uri: self.uri.clone().xor(self.resource.clone()),
            action: self.action.clone(),
            purpose: self.purpose.clone(),
            destination: self.destination.clone(),
        }
    }
}

impl WhoCanRequest {
    /// The secret and the action that it asks about.
    pub fn question(&self) -> AccessQuestion {
        AccessQuestion {
            uri: self.uri.clone().xor(self.resource.clone()),
            action: self.action.clone(),
            purpose: self.purpose.clone(),
            destination: self.destination.clone(),
        }
    }
}

impl PolicyTest {
    /// The secret and the action that it asks about.
    pub fn question(&self) -> AccessQuestion {
        AccessQuestion {
            uri: Some(self.uri.clone()),
            action: self.action.clone(),
            purpose: self.purpose.clone(),
            destination: self.destination.clone(),
        }
    }
}

impl From<AccessQuestion> for ExplainRequest {
    fn from(AccessQuestion { uri, action, purpose, destination }: AccessQuestion) -> Self {
        Self { uri, action, purpose, destination, ..Self::default() }
    }
}

impl From<AccessQuestion> for WhoCanRequest {
    fn from(AccessQuestion { uri, action, purpose, destination }: AccessQuestion) -> Self {
        Self { uri, action, purpose, destination, ..Self::default() }
    }
}
