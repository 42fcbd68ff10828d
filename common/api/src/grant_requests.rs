//! Requests for grants.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Nullable;
use crate::grants::Confirmation;

/// A request for one grant.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantRequest {
    /// The secret; it can name a key, and a version or an alias.
    pub uri: String,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::GrantAction>))]
    pub action: Option<String>,
    /// For `use`. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Destination>))]
    pub destination: Nullable<RequestedDestination>,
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
    pub cnf: Option<Confirmation>,
}

/// A request for several grants.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantBatchRequest {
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
    pub cnf: Option<Confirmation>,
}

impl GrantBatchRequest {
    /// The request for one of its items alone.
    pub fn for_item(&self, item: &GrantItem) -> GrantRequest {
        GrantRequest {
            uri: item.uri.clone(),
            action: item.action.clone(),
            destination: item.destination.clone(),
            purpose: self.purpose.clone(),
            ttl_seconds: self.ttl_seconds,
            max_uses: self.max_uses,
            aud: self.aud.clone(),
            jti: self.jti.clone(),
            workflow_run_id: self.workflow_run_id.clone(),
            node_id: self.node_id.clone(),
            cnf: self.cnf.clone(),
        }
    }
}

/// A request for a grant that another person approves.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ApprovedGrantRequest))]
pub struct AccessRequest {
    /// The secret; it can name a key, and a version.
    pub uri: String,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::GrantAction>))]
    pub action: Option<String>,
    /// For `use`. It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<crate::grants::Destination>))]
    pub destination: Nullable<RequestedDestination>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    /// The number of uses. By default 1.
    #[cfg_attr(test, schema(minimum = 1, maximum = 10000))]
    pub uses: Option<u32>,
    /// The lifetime of the grant, from its collection. By default 15.
    #[cfg_attr(test, schema(minimum = 1, maximum = 60, format = Int32))]
    pub minutes: Option<u64>,
    /// The text for the approver.
    pub reason: Option<String>,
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
