//! Tenants, as the cluster's operator manages them below `sys/tenants`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// The path of the list; a tenant is below it, under its name.
pub const PATH: &str = "sys/tenants";
/// The status of a tenant whose requests are served.
pub const ACTIVE: &str = "active";
/// The status of a tenant whose requests are refused.
pub const SUSPENDED: &str = "suspended";

/// The `data` of a response about one tenant.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Tenant {
    /// Its name, which is also its namespace.
    pub name: String,
    /// Its id. A later tenant of the same name has another.
    pub id: String,
    /// [`ACTIVE`], [`SUSPENDED`] or `deleting`.
    pub status: String,
    /// The time of its creation, in RFC 3339.
    pub created_time: String,
    /// The operator's labels.
    pub custom_metadata: BTreeMap<String, String>,
    /// Its limits.
    pub limits: Limits,
    /// The numbers that its limits apply to.
    pub usage: Usage,
    /// Its leases that are not revoked. A list does not have them.
    pub leases: Option<Leases>,
    /// In a list: the subjects of alerts to which it contributes, such as `leases`. `None` if they are not known.
    pub attention: Option<Vec<String>>,
    /// The cause, if a deletion cannot continue.
    pub deletion_waits_for: Option<String>,
    /// The first administrator's token; only in the response to a creation or an invitation.
    pub admin: Option<Invitation>,
}

/// The limits of a tenant. 0 is no limit; in a request, `None` changes nothing.
#[skip_serializing_none]
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Limits {
    /// Requests per second and node.
    pub rate_max: Option<u64>,
    /// Secrets in all mounts.
    pub secrets_max: Option<u64>,
    /// Policies.
    pub policies_max: Option<u64>,
    /// Stored tokens.
    pub tokens_max: Option<u64>,
    /// Secrets engines and auth methods.
    pub mounts_max: Option<u64>,
    /// Bytes of everything that it stores.
    pub bytes_max: Option<u64>,
}

/// The counts of a tenant.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct Usage {
    /// See [`Limits::secrets_max`].
    pub secrets: u64,
    /// See [`Limits::policies_max`].
    pub policies: u64,
    /// See [`Limits::tokens_max`].
    pub tokens: u64,
    /// See [`Limits::mounts_max`].
    pub mounts: u64,
    /// See [`Limits::bytes_max`]; `None` without that limit.
    pub bytes: Option<u64>,
}

/// The numbers of a tenant's leases.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct Leases {
    /// Leases that have not ended.
    pub active: u64,
    /// Leases that have ended, and whose credentials may still work.
    pub revoking: u64,
}

/// A wrapping token that holds a token with the policy `root` of one tenant.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Invitation {
    /// The wrapping token.
    pub token: Option<Hidden>,
    /// Its accessor.
    pub accessor: String,
    /// The seconds within which it must be unwrapped.
    pub ttl: u64,
}

/// The body of a creation, a tuning or an invitation.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize)]
pub struct Settings {
    /// The limits to set.
    #[serde(flatten)]
    pub limits: Limits,
    /// Replaces all labels.
    pub custom_metadata: Option<BTreeMap<String, String>>,
    /// The lifetime of the [`Invitation`], as a duration.
    pub wrap_ttl: Option<String>,
}

/// The `data` of one page of the list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Page {
    /// The names, sorted.
    pub keys: Vec<String>,
    /// The tenants by name, with only some of their fields.
    pub key_info: BTreeMap<String, Tenant>,
}

/// The tenant that a token names in its suffix; `None` for a token of `default`. OpenBao has the id of a namespace there.
pub fn of_token(token: &str) -> Option<&str> {
    let (kind, rest) = token.split_once('.')?;
    let (_, name) = rest.split_once('.')?;
    matches!(kind, "s" | "b").then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_suffix_names_a_tenant() {
        for (token, tenant) in
            [("s.abc.shop", Some("shop")), ("b.abc.shop", Some("shop")), ("s.abc", None), ("eyJa.b.c", None)]
        {
            assert_eq!(of_token(token), tenant, "{token}");
        }
    }
}
