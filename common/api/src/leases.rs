//! Leases of database credentials on the native API: `/v1/leases`.

use serde::{Deserialize, Serialize};

use crate::Hidden;
use crate::grants::{Confirmation, Grant};

/// The body of `POST leases`.
#[derive(Debug, Default, Serialize)]
pub struct IssueRequest<'a> {
    /// The role, such as `keyward+db://database/app`.
    pub uri: &'a str,
    /// The declared purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<&'a str>,
    /// The TTL in seconds; by default that of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<u64>,
}

/// The body of `POST leases/{id}/renew`.
#[derive(Debug, Default, Serialize)]
pub struct RenewRequest {
    /// The new TTL in seconds, from now; by default that of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<u64>,
}

/// A lease, as issued, renewed, read or listed.
#[derive(Debug, Default, Deserialize)]
pub struct Lease {
    /// The id: `ls_…`.
    pub lease_id: String,
    /// The URI of the role.
    pub uri: Option<String>,
    /// `active`, `revoking` or, in the response to a revocation, `revoked`.
    pub state: String,
    /// Its id on Vault's API.
    #[serde(default)]
    pub vault_lease_id: String,
    /// The account; only returned on issue.
    pub data: Option<Account>,
    /// The remaining seconds.
    pub ttl_seconds: u64,
    /// When the lease expires, in RFC 3339.
    pub expires_at: Option<String>,
    /// The time that no renewal passes, in RFC 3339.
    pub max_expires_at: Option<String>,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// The declared purpose.
    pub purpose: Option<String>,
    /// The key or certificate that the lease is bound to.
    #[serde(default)]
    pub cnf: Confirmation,
    /// The grant that it was issued with; on issue, in its state after this use.
    pub grant: Option<Grant>,
}

/// The credentials of a database account.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Account {
    /// The user name.
    pub username: String,
    /// The password.
    pub password: Option<Hidden>,
}

/// The response to `GET leases`.
#[derive(Debug, Default, Deserialize)]
pub struct LeasePage {
    /// The leases. A page can be empty although another follows.
    pub leases: Vec<Lease>,
    /// The cursor of the next page.
    pub next: Option<String>,
}
