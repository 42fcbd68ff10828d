//! The messages of [leases](crate::routes::leases), and of the queue of revocations on Vault's `sys/leases`.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::grants::{Confirmation, GrantUse};
use crate::{Hidden, Nullable, SecretData};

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

/// The query of the list of leases.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LeaseQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
    /// Only leases whose URI begins with this text.
    pub prefix: Option<String>,
}

/// A lease.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Lease {
    pub lease_id: String,
    /// Its id on Vault's paths.
    pub vault_lease_id: String,
    /// Null if the role cannot be written as a URI.
    pub uri: Option<String>,
    /// One of `active`, `revoking`.
    pub state: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub issued_at: String,
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: String,
    /// No renewal passes this time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub max_expires_at: String,
    /// The time left.
    pub ttl_seconds: u64,
    pub renewable: bool,
    pub purpose: Option<String>,
    pub cnf: Option<Confirmation>,
    pub grant: Option<LeaseGrant>,
}

/// A new lease.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct IssuedLease {
    #[serde(flatten)]
    pub lease: Lease,
    pub decision_id: String,
    #[cfg_attr(test, schema(value_type = Account))]
    pub data: SecretData,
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

impl From<GrantUse> for LeaseGrant {
    fn from(GrantUse { grant_id, max_uses, uses_remaining, expires_at }: GrantUse) -> Self {
        Self {
            grant_id,
            max_uses: max_uses.into(),
            uses_remaining: uses_remaining.into(),
            expires_at: Some(expires_at),
        }
    }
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

impl RevokedLease {
    /// Whether its account is gone. If not, the server keeps trying.
    pub fn is_revoked(&self) -> bool {
        self.state == "revoked"
    }
}

/// The credentials of an account. An external store can add members.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DatabaseAccount))]
pub struct Account {
    /// The user name.
    pub username: String,
    /// The password.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password, nullable = false))]
    pub password: Option<Hidden>,
}

/// The data of `sys/leases/lookup`. Vault has all members but `holder` and `revoke_error`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LeaseLookup {
    /// Null for a token that never expires.
    pub expire_time: Option<String>,
    /// The name of the person or machine that has logged in. It is given if the path of the login has no name, and the
    /// caller may search the directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Its id on Vault's paths.
    pub id: String,
    pub issue_time: Option<String>,
    pub last_renewal: Option<String>,
    /// The path that has issued it.
    pub path: String,
    pub renewable: bool,
    /// The cause of the last failed revocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoke_error: Option<String>,
    /// The seconds until it ends.
    pub ttl: i64,
}

/// The data of `sys/leases?type=revoking`. Vault has the path, but not this type.
#[derive(Debug, Serialize, Deserialize)]
pub struct RevocationQueue {
    pub lease_count: usize,
    /// The lease that ended first is at the top.
    pub leases: Vec<QueuedLease>,
}

/// A lease that has ended, and whose credential still exists.
#[derive(Debug, Serialize, Deserialize)]
pub struct QueuedLease {
    /// Its id on Vault's paths.
    pub lease_id: String,
    /// `ls_…`
    pub id: String,
    /// The accessor of its mount.
    pub mount_id: String,
    /// The system that has the credential.
    pub system: String,
    pub ended: String,
    pub attempts: u32,
    /// The cause of the last failure, or empty.
    pub error: String,
    /// `None` if it only waits for its turn.
    pub next_try: Option<String>,
}

/// The data of `sys/leases/count?type=revoking`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RevocationCount {
    /// By the accessor of the mount.
    pub counts: BTreeMap<String, u64>,
    pub lease_count: u64,
    /// The time since the first of them ended.
    pub oldest_seconds: i64,
}
