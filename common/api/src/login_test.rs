//! A trial of a directory login, which issues no token.

use serde::{Deserialize, Serialize};

use crate::Hidden;

/// A request for a trial.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LoginTestRequest {
    /// The user's password, which a mount without `binddn` may need.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub password: Option<Hidden>,
}

/// The course and the result of a trial.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LoginTest {
    /// The operations in the directory, in order.
    pub steps: Vec<Step>,
    /// The reason why the login would fail.
    pub error: Option<String>,
    /// Whether a password was given and accepted.
    pub password_checked: bool,
    /// The user's entry.
    pub dn: String,
    /// The name of the entity alias.
    pub alias: String,
    /// The groups from the directory and from `users/`.
    pub groups: Vec<String>,
    /// The origins of the policies.
    pub sources: Vec<PolicySource>,
    /// All policies of the token and its entity.
    pub policies: Vec<String>,
}

/// One operation in the directory.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = LoginTestStep))]
pub struct Step {
    /// `connect`, `bind` or `search`.
    pub operation: String,
    /// The URL, the name that binds, or the base.
    pub target: String,
    /// The filter of a search.
    pub filter: String,
    /// The result in words.
    pub result: String,
    /// The names of the entries that a search found.
    pub entries: Vec<String>,
}

/// An object that gives policies.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PolicySource {
    /// Its path in the API.
    pub path: String,
    /// Its policies.
    pub policies: Vec<String>,
}
