//! Grants: permissions to use one secret for a limited time and number of uses.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::Hidden;

/// The members that every description of a grant has.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantSummary {
    pub grant_id: String,
    pub uri: String,
    #[cfg_attr(test, schema(value_type = crate::schemas::GrantAction))]
    pub action: String,
    pub destination: Option<Destination>,
    pub purpose: Option<String>,
    pub cnf: Option<Confirmation>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub issued_at: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: String,
    /// Null for any number.
    pub max_uses: Option<u64>,
    pub uses_remaining: Option<u64>,
    /// When a use is authorized again: `on_change`, `interval:<seconds>` or `each_use`.
    #[serde(default)]
    pub revalidate: String,
    #[serde(default)]
    pub renewable: bool,
    #[serde(default)]
    pub policy_version: String,
}

/// A new grant.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct IssuedGrant {
    #[serde(flatten)]
    pub summary: GrantSummary,
    /// The credential for `Keyward-Grant`. No other response has it.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub handle: Hidden,
    pub aud: String,
    pub ttl_seconds: u64,
    /// The name of the secret in the audit log.
    #[serde(default)]
    pub resource_ref: String,
    pub decision_id: String,
    pub obligations: Vec<Obligation>,
    /// In a batch: the position in `items`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<usize>,
}

/// A demand of the rule that permitted a request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Obligation {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub properties: Value,
}

/// A grant with its state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Grant {
    #[serde(flatten)]
    pub summary: GrantSummary,
    /// `entity:<id>` or `token`.
    pub subject: String,
    /// One of `active`, `suspended`, `exhausted`, `expired`, `revoked`.
    pub state: String,
    /// Null if the uses are not limited.
    pub uses: Option<u64>,
    pub batch_id: Option<String>,
    pub workflow_run_id: Option<String>,
    pub node_id: Option<String>,
}

/// The destination of a call with a secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Destination {
    /// One of `http`, `sql`, `ldap`, `ssh`.
    pub connector: String,
    pub host: String,
    #[cfg_attr(test, schema(minimum = 1, maximum = 65535))]
    pub port: u16,
}

/// The key or client certificate that a credential is bound to (RFC 7800).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Confirmation {
    /// The thumbprint of a DPoP key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jkt: Option<String>,
    /// The thumbprint of a client certificate.
    #[serde(rename = "x5t#S256", skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

/// The grant after this use.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantUse {
    pub grant_id: String,
    pub max_uses: Option<u64>,
    pub uses_remaining: Option<u64>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: String,
}

/// The result of a batch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct IssuedGrants {
    pub batch_id: String,
    pub grants: Vec<IssuedGrant>,
    pub denied: Vec<DeniedGrant>,
}

/// An item that got no grant.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeniedGrant {
    pub index: usize,
    pub code: String,
}

/// The query of a list of grants.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// Only grants whose URI begins with this text.
    pub prefix: Option<String>,
    /// The grants of all holders, for an administrator.
    pub all: Option<bool>,
}

/// The query of the revocation of one grant.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevocationQuery {
    /// Also ends its leases.
    pub cascade: Option<bool>,
}

/// A page of grants.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantPage {
    pub grants: Vec<Grant>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A revocation of several grants.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevokeGrantsRequest {
    /// The grants.
    pub selector: GrantSelector,
    /// One line for the leader's log.
    pub reason: Option<String>,
    /// Also ends their leases. True by default with `subject` and `tenant_all`.
    pub cascade: Option<bool>,
}

/// Selects the grants that match all members. It needs at least one.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GrantSelector {
    /// `self`, `entity:<id>` or `token:<accessor>`.
    pub subject: Option<String>,
    /// The beginning of the URI.
    pub resource_prefix: Option<String>,
    /// The thumbprint of the bound key.
    pub cnf_jkt: Option<String>,
    /// The run of a workflow.
    pub workflow_run_id: Option<String>,
    /// Such as `pv_4`.
    pub policy_version_before: Option<String>,
    /// True for all grants, for an administrator.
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
