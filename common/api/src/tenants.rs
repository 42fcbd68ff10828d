//! Tenants, as the cluster's operator manages them below `sys/tenants`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;
use crate::nullable::null_as_empty;
use crate::outcome::Accepted;

/// The status of a tenant whose requests are served.
pub const ACTIVE: &str = "active";
/// The status of a tenant whose requests are refused.
pub const SUSPENDED: &str = "suspended";
/// The status of a tenant that is being removed.
pub const DELETING: &str = "deleting";

/// A tenant, with its numbers.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Tenant {
    /// Its name, which is also its namespace.
    pub name: String,
    /// Its id. A later tenant of the same name has another.
    pub id: String,
    /// One of `active`, `suspended` or `deleting`.
    pub status: String,
    /// The time of its creation, in RFC 3339.
    pub created_time: String,
    /// The operator's labels.
    pub custom_metadata: BTreeMap<String, String>,
    /// Its limits.
    pub limits: Limits,
    /// The numbers that its limits apply to.
    pub usage: Usage,
    /// Its leases that are not revoked.
    pub leases: Leases,
    /// The cause, if a deletion cannot continue.
    pub deletion_waits_for: Option<String>,
    /// The first administrator's token; only in the response to a creation or an invitation.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub admin: Option<Invitation>,
}

/// A tenant in a list.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ListedTenant {
    /// Its name, which is also its namespace.
    pub name: String,
    /// Its id. A later tenant of the same name has another.
    pub id: String,
    /// One of `active`, `suspended` or `deleting`.
    pub status: String,
    /// The time of its creation, in RFC 3339.
    pub created_time: String,
    /// The operator's labels.
    pub custom_metadata: BTreeMap<String, String>,
    /// Its limits.
    pub limits: Limits,
    /// The subjects of alerts to which it contributes, such as `leases`; null if they are not known.
    pub attention: Option<Vec<String>>,
}

/// One page of the list.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TenantPage))]
pub struct Page {
    /// The names, sorted.
    pub keys: Vec<String>,
    /// The tenants by name.
    pub key_info: BTreeMap<String, ListedTenant>,
}

/// The limits of a tenant. 0 is no limit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TenantLimits))]
pub struct Limits {
    /// Requests per second and node.
    pub rate_max: u64,
    /// Secrets in all mounts.
    pub secrets_max: u64,
    /// Policies.
    pub policies_max: u64,
    /// Stored tokens.
    pub tokens_max: u64,
    /// Secrets engines and auth methods.
    pub mounts_max: u64,
    /// Bytes of everything that it stores.
    pub bytes_max: u64,
}

/// The counts of a tenant.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TenantUsage))]
pub struct Usage {
    /// Secrets, and the other entries of mounts, such as users, roles and keys.
    pub secrets: u64,
    /// Policies.
    pub policies: u64,
    /// Stored tokens.
    pub tokens: u64,
    /// Secrets engines and auth methods.
    pub mounts: u64,
    /// Bytes of everything that it stores, which are counted only under a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub bytes: Option<u64>,
}

/// The numbers of a tenant's leases.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TenantLeases))]
pub struct Leases {
    /// Leases that have not ended.
    pub active: u64,
    /// Leases that have ended, and whose credentials may still work.
    pub revoking: u64,
}

/// A wrapping token that holds a token with the policy `root` of one tenant.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TenantInvitation))]
pub struct Invitation {
    /// The wrapping token.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub token: Hidden,
    /// Its accessor.
    pub accessor: String,
    /// The seconds within which it must be unwrapped.
    pub ttl: u64,
    /// The time of its creation, in RFC 3339.
    pub creation_time: String,
    /// The path of the request that made it.
    pub creation_path: String,
    /// The accessor of the token inside.
    pub wrapped_accessor: String,
}

/// A request to create a tenant. A limit that is absent or 0 is none.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// Requests per second and node.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub rate_max: Option<u64>,
    /// Secrets in all mounts.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub secrets_max: Option<u64>,
    /// Policies.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub policies_max: Option<u64>,
    /// Stored tokens.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub tokens_max: Option<u64>,
    /// Secrets engines and auth methods.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub mounts_max: Option<u64>,
    /// Bytes of everything that it stores.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub bytes_max: Option<u64>,
    /// The operator's labels.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub custom_metadata: Option<BTreeMap<String, String>>,
    /// The time within which the invitation must be unwrapped: a duration, by default `24h`.
    pub wrap_ttl: Option<String>,
}

/// A change of a tenant. Absent settings stay as they are, and a limit of 0 is none.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TenantChange {
    /// Requests per second and node.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub rate_max: Option<u64>,
    /// Secrets in all mounts.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub secrets_max: Option<u64>,
    /// Policies.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub policies_max: Option<u64>,
    /// Stored tokens.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub tokens_max: Option<u64>,
    /// Secrets engines and auth methods.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub mounts_max: Option<u64>,
    /// Bytes of everything that it stores.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub bytes_max: Option<u64>,
    /// Replaces all labels.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub custom_metadata: Option<BTreeMap<String, String>>,
}

impl NewTenant {
    /// A tenant with these settings.
    pub fn new(settings: TenantChange, wrap_ttl: Option<String>) -> Self {
        let TenantChange { rate_max, secrets_max, policies_max, tokens_max, mounts_max, bytes_max, custom_metadata } =
            settings;
        Self { rate_max, secrets_max, policies_max, tokens_max, mounts_max, bytes_max, custom_metadata, wrap_ttl }
    }

    /// The settings and the `wrap_ttl`.
    pub fn into_parts(self) -> (TenantChange, Option<String>) {
        let Self { rate_max, secrets_max, policies_max, tokens_max, mounts_max, bytes_max, custom_metadata, wrap_ttl } =
            self;
        (
            TenantChange { rate_max, secrets_max, policies_max, tokens_max, mounts_max, bytes_max, custom_metadata },
            wrap_ttl,
        )
    }
}

/// A request for a new invitation.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TenantInvitationRequest {
    /// The time within which the invitation must be unwrapped: a duration, by default `24h`.
    pub wrap_ttl: Option<String>,
}

/// The query of a deletion.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TenantDeletion {
    /// `in-use` deletes a tenant that is in use. `exposes` drops the leases that cannot be revoked, also in a repeated request.
    #[serde(skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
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
