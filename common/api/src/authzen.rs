//! The store from which the AuthZEN API answers under the profile `generic`.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

/// The profile and the documents of the AuthZEN store.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuthzenStore {
    /// `keyward` for answers about this server's secrets, or `generic` for answers from the documents.
    pub profile: String,
    /// Such as `pv_3`. It increases with every change.
    pub policy_version: String,
    /// The names of the documents with policies.
    pub policies: Vec<String>,
    /// The names of the documents with entities.
    pub entities: Vec<String>,
}

/// A choice of the profile.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuthzenProfileChange {
    /// One of `keyward`, `generic`.
    pub profile: String,
}

/// The content of a document: `policy` below `policies/`, and `entities` below `entities/`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuthzenContent {
    /// A Cedar text.
    pub policy: Option<String>,
    /// A list of entities, or its JSON text.
    pub entities: Option<Value>,
}

/// A document of the AuthZEN store.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuthzenDocument {
    /// Its name.
    pub name: String,
    /// Below `policies/`: the Cedar text.
    pub policy: Option<String>,
    /// Below `entities/`: the entities, as they were written.
    pub entities: Option<Vec<Value>>,
}
