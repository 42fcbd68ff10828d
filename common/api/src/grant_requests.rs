//! Requests for grants.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::Nullable;

/// The members of a request for one grant.
pub const SINGLE: &[&str] = &[
    "uri",
    "action",
    "destination",
    "purpose",
    "ttl_seconds",
    "max_uses",
    "aud",
    "jti",
    "workflow_run_id",
    "node_id",
    "cnf",
];
/// The members of a batch.
pub const BATCH: &[&str] =
    &["items", "purpose", "ttl_seconds", "max_uses", "aud", "jti", "workflow_run_id", "node_id", "cnf"];

/// A request with the members of [`SINGLE`] or of [`BATCH`].
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantRequest {
    /// The secret; it can name a key, and a version or an alias.
    pub uri: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::GrantAction>))]
    pub action: Option<String>,
    /// For `use`. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Destination>))]
    pub destination: Nullable<RequestedDestination>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(min_items = 1, max_items = 100))]
    pub items: Vec<GrantItem>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    #[cfg_attr(test, schema(minimum = 1, maximum = 3600, format = Int32))]
    pub ttl_seconds: Option<u64>,
    /// With null, any number.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>, minimum = 1, maximum = 10000, format = Int32))]
    pub max_uses: Nullable<u64>,
    /// The audience that the server must have.
    pub aud: Option<String>,
    /// An id of the request. A second request with it is rejected.
    pub jti: Option<String>,
    pub workflow_run_id: Option<String>,
    /// The step of the workflow.
    pub node_id: Option<String>,
    /// It must name the key or certificate that this request proves.
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Confirmation>))]
    pub cnf: Option<Value>,
}

/// The body of `POST sys/access-requests`: a request for a grant that another person approves.
#[skip_serializing_none]
#[derive(Debug, Serialize)]
pub struct AccessRequest {
    pub uri: String,
    pub action: String,
    #[serde(skip_serializing_if = "Nullable::is_absent")]
    pub destination: Nullable<RequestedDestination>,
    pub purpose: Option<String>,
    pub reason: Option<String>,
    pub uses: Option<u32>,
    pub minutes: Option<u64>,
}

/// One grant of a batch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantItem {
    /// The secret; it can name a key, and a version or an alias.
    pub uri: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::GrantAction>))]
    pub action: Option<String>,
    /// For `use`. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Destination>))]
    pub destination: Nullable<RequestedDestination>,
    /// Its denial rejects the whole batch.
    #[serde(default)]
    pub required: bool,
}

/// A [`crate::grants::Destination`] in a request, where an unknown member is an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestedDestination {
    pub connector: String,
    pub host: String,
    pub port: u16,
}
