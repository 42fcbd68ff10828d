//! Leases of database credentials on the native API: `/v1/leases`.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::grants::Confirmation;
use crate::{Hidden, Nullable};

/// A request for an account.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = LeaseRequest))]
pub struct IssueRequest {
    /// The role, such as `keyward+db://database/app`.
    pub uri: String,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    /// By default that of the role.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub ttl_seconds: Option<u64>,
}

/// A renewal.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RenewLeaseRequest))]
pub struct RenewRequest {
    /// By default that of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub ttl_seconds: Option<u64>,
}

/// A lease.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Lease {
    pub lease_id: String,
    /// Its id on Vault's paths.
    #[serde(default)]
    pub vault_lease_id: String,
    /// Null if the role cannot be written as a URI.
    pub uri: Option<String>,
    /// One of `active`, `revoking`.
    pub state: String,
    #[serde(default)]
    #[cfg_attr(test, schema(format = DateTime))]
    pub issued_at: String,
    #[serde(default)]
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: String,
    /// No renewal passes this time.
    #[serde(default)]
    #[cfg_attr(test, schema(format = DateTime))]
    pub max_expires_at: String,
    /// The time left.
    pub ttl_seconds: u64,
    pub renewable: bool,
    pub purpose: Option<String>,
    pub cnf: Option<Confirmation>,
    pub grant: Option<LeaseGrant>,
    /// The account of a new lease. The server appends it as text, so that it is not copied.
    #[serde(skip_serializing)]
    pub data: Option<Account>,
}

/// The members that only a new [`Lease`] has.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct IssuedLease {
    pub decision_id: String,
    pub data: Account,
}

/// The grant that a lease was issued with. Only a new lease has more than its id.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LeaseGrant {
    pub grant_id: String,
    /// It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub max_uses: Nullable<u64>,
    /// It can be null.
    #[serde(default, skip_serializing_if = "Nullable::is_absent")]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub uses_remaining: Nullable<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: Option<String>,
}

/// A page of leases.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LeasePage {
    pub leases: Vec<Lease>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A lease that has ended.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevokedLease {
    pub lease_id: String,
    /// One of `revoked`, `revoking`.
    pub state: String,
    /// For credentials that end only by expiry: the time until which they still work.
    #[cfg_attr(test, schema(format = DateTime))]
    pub valid_until: Option<String>,
    pub warnings: Option<Vec<String>>,
}

/// The credentials of a database account.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DatabaseAccount))]
pub struct Account {
    /// The user name.
    pub username: String,
    /// The password.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub password: Option<Hidden>,
}
