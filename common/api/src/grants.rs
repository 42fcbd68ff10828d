//! Grants: permissions to use one secret for a limited time and number of uses.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Hidden, SecretData};

/// A grant, as issued, renewed, listed or reported after a use.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Grant {
    /// The public ID.
    pub grant_id: Option<String>,
    /// The credential that a client presents to use the grant; only returned on issue and renewal.
    pub handle: Option<Hidden>,
    /// The URI of the secret.
    pub uri: Option<String>,
    /// The permitted action.
    pub action: Option<String>,
    /// For the action `use`: the only destination that it is valid for.
    pub destination: Option<GrantDestination>,
    /// The declared purpose.
    pub purpose: Option<String>,
    /// The subject that holds the grant.
    pub subject: Option<String>,
    /// The state, such as `revoked` or `expired`.
    pub state: Option<String>,
    /// The use limit; `None` is unlimited.
    pub max_uses: Option<u64>,
    /// The number of uses so far.
    pub uses: u64,
    /// The remaining uses; `None` is unlimited.
    pub uses_remaining: Option<u64>,
    /// The TTL in seconds.
    pub ttl_seconds: Option<u64>,
    /// When the grant expires, in RFC 3339.
    pub expires_at: Option<String>,
    /// The key or certificate that the grant is bound to.
    pub cnf: Confirmation,
}

/// The destination of a grant.
#[derive(Debug, Default, Deserialize)]
pub struct GrantDestination {
    /// `http`, `sql`, `ldap` or `ssh`.
    pub connector: String,
    /// The DNS name or address.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// The proof-of-possession binding of a grant (RFC 7800).
#[derive(Debug, Default, Deserialize)]
pub struct Confirmation {
    /// The thumbprint of a DPoP key.
    pub jkt: Option<String>,
    /// The thumbprint of a client certificate.
    #[serde(rename = "x5t#S256")]
    pub certificate: Option<String>,
}

/// The response to `POST grants/batch`.
#[derive(Debug, Default, Deserialize)]
pub struct GrantBatch {
    /// The issued grants.
    pub grants: Option<Vec<Grant>>,
}

/// The response to `GET grants`.
#[derive(Debug, Default, Deserialize)]
pub struct GrantPage {
    /// The grants as raw JSON, so that they can be printed in full. Each decodes as a [`Grant`].
    pub grants: Vec<Value>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// A revocation of several grants.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevokeGrantsRequest {
    /// The grants.
    pub selector: GrantSelector,
    /// One line for the leader's log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Also ends their leases. True by default with `subject` and `tenant_all`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cascade: Option<bool>,
}

/// Selects the grants that match all members. It needs at least one.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantSelector {
    /// `self`, `entity:<id>` or `token:<accessor>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The beginning of the URI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_prefix: Option<String>,
    /// The thumbprint of the bound key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cnf_jkt: Option<String>,
    /// The run of a workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow_run_id: Option<String>,
    /// Such as `pv_4`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_version_before: Option<String>,
    /// True for all grants, for an administrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_all: Option<bool>,
}

/// The result of a revocation.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RevokedGrants))]
pub struct Revoked {
    /// The number of revoked grants.
    pub revoked: u64,
    /// The leases that were ended, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub leases: Option<u64>,
}

/// The response to `POST secrets/read` or `POST leases`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrantedRead {
    /// The value of the secret.
    pub data: Option<SecretData>,
    /// The version, a number or a string.
    pub version: Value,
    /// When the version was written, in RFC 3339.
    pub created: Option<String>,
    /// The id of a new lease.
    pub lease_id: Option<String>,
    /// The TTL of that lease in seconds.
    pub ttl_seconds: u64,
    /// The grant after this use.
    pub grant: Grant,
}
