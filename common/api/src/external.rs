//! Callers without a login: issuers of OAuth access tokens, SPIFFE workloads, and their deny list.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;
use crate::nullable::null_as_empty;

/// An OAuth authorization server. An empty text is a setting that is not used.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OAuthIssuer))]
pub struct Issuer {
    /// The exact `iss`. It cannot change, and no other entry may have it.
    pub issuer: String,
    /// The URL of the issuer's keys. Without it, they are discovered.
    pub jwks_url: String,
    /// The certificate authorities of the issuer's server, in place of the system's.
    pub ca_pem: String,
    /// Keys in PEM, in place of fetched ones.
    pub public_keys: Vec<String>,
    /// Some of `ES256`, `ES384`, `EdDSA`, `PS256` and `RS256`; by default all.
    pub algorithms: Vec<String>,
    /// The settings for a product: `auth0`, `entra`, `keycloak` or `okta`.
    pub preset: String,
    /// `aud` must contain one of these; by default the server's `enforcement.secrets_audience`.
    pub audience: Vec<String>,
    /// Whether tokens with the `typ` `JWT` or none, and tokens without an id, are accepted.
    pub allow_untyped: bool,
    /// The claim with the subject; by default `sub`.
    pub subject_claim: String,
    /// The claim with the client; by default `client_id`, `azp`, `appid` or `cid`.
    pub client_id_claim: String,
    /// The claim with the token's id; by default `jti` or `uti`.
    pub token_id_claim: String,
    /// The claim with the scopes; by default `scope` or `scp`.
    pub scope_claim: String,
    /// The most seconds that `exp` may be after `iat`.
    pub max_lifetime: i64,
    /// A claim that must be the tenant's name.
    pub tenant_claim: String,
    /// The claim with the groups.
    pub groups_claim: String,
    /// The further policies of each group, separated by commas.
    pub group_policies: BTreeMap<String, String>,
    /// Whether the subjects are people. One of `auto`, `user` or `workload`.
    pub subject_type: String,
    /// The text before a subject in rules; by default the entry's name and a colon.
    pub subject_prefix: String,
    /// The auth method at which callers have their aliases.
    pub entity_mount_accessor: String,
    /// The claim with that alias; by default the first `subject_claim`.
    pub entity_claim: String,
    /// The values of `amr` that prove a second factor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mfa_amr: Vec<String>,
    /// The values of `acr` that prove a second factor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mfa_acr: Vec<String>,
    /// The ACL policies of every caller; never `root`.
    pub policies: Vec<String>,
    /// Whether callers lack the policy `default`.
    pub no_default_policy: bool,
    /// The cluster that rules see as `sourceCluster`.
    pub source_cluster: Option<String>,
}

/// A new or changed issuer. Absent settings stay as they are.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OAuthIssuerChange))]
#[serde(deny_unknown_fields)]
pub struct IssuerChange {
    /// The exact `iss`. It cannot change, and no other entry may have it.
    pub issuer: Option<String>,
    /// The URL of the issuer's keys. Without it, they are discovered.
    pub jwks_url: Option<String>,
    /// The certificate authorities of the issuer's server, in place of the system's.
    pub ca_pem: Option<String>,
    /// Keys in PEM, in place of fetched ones.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub public_keys: Option<Vec<String>>,
    /// Some of `ES256`, `ES384`, `EdDSA`, `PS256` and `RS256`; by default all.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub algorithms: Option<Vec<String>>,
    /// The settings for a product: `auth0`, `entra`, `keycloak` or `okta`.
    pub preset: Option<String>,
    /// `aud` must contain one of these; by default the server's `enforcement.secrets_audience`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub audience: Option<Vec<String>>,
    /// Whether tokens with the `typ` `JWT` or none, and tokens without an id, are accepted.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub allow_untyped: Option<bool>,
    /// The claim with the subject; by default `sub`.
    pub subject_claim: Option<String>,
    /// The claim with the client; by default `client_id`, `azp`, `appid` or `cid`.
    pub client_id_claim: Option<String>,
    /// The claim with the token's id; by default `jti` or `uti`.
    pub token_id_claim: Option<String>,
    /// The claim with the scopes; by default `scope` or `scp`.
    pub scope_claim: Option<String>,
    /// The most that `exp` may be after `iat`: a duration up to `24h`, by default `1h`.
    pub max_lifetime: Option<String>,
    /// A claim that must be the tenant's name.
    pub tenant_claim: Option<String>,
    /// The claim with the groups.
    pub groups_claim: Option<String>,
    /// The further policies of each group, separated by commas.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub group_policies: Option<BTreeMap<String, String>>,
    /// Whether the subjects are people. One of `auto`, `user` or `workload`.
    pub subject_type: Option<String>,
    /// The text before a subject in rules; by default the entry's name and a colon.
    pub subject_prefix: Option<String>,
    /// The auth method at which callers have their aliases.
    pub entity_mount_accessor: Option<String>,
    /// The claim with that alias; by default the first `subject_claim`.
    pub entity_claim: Option<String>,
    /// The values of `amr` that prove a second factor.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub mfa_amr: Option<Vec<String>>,
    /// The values of `acr` that prove a second factor.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub mfa_acr: Option<Vec<String>>,
    /// The ACL policies of every caller; never `root`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub policies: Option<Vec<String>>,
    /// Whether callers lack the policy `default`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub no_default_policy: Option<bool>,
    /// The cluster that rules see as `sourceCluster`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub source_cluster: Option<String>,
}

/// The trust bundle of a SPIFFE trust domain.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SpiffeTrustDomain))]
pub struct TrustDomain {
    /// The domain's certificate authorities, in place of `bundle_url`.
    pub bundle_pem: String,
    /// An `https_web` endpoint with the bundle.
    pub bundle_url: String,
    /// The certificate authorities of that server, in place of the system's.
    pub ca_pem: String,
}

/// A new or changed trust domain. Absent settings stay as they are.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SpiffeTrustDomainChange))]
#[serde(deny_unknown_fields)]
pub struct TrustDomainChange {
    /// The domain's certificate authorities, in place of `bundle_url`.
    pub bundle_pem: Option<String>,
    /// An `https_web` endpoint with the bundle.
    pub bundle_url: Option<String>,
    /// The certificate authorities of that server, in place of the system's.
    pub ca_pem: Option<String>,
}

/// The rights of the SVIDs that match a SPIFFE ID.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SpiffeWorkload))]
pub struct Workload {
    /// An ID, or a template whose placeholders each match one segment. It cannot change.
    pub spiffe_id: String,
    /// The name in rules, which may use the placeholders; by default the SPIFFE ID.
    pub principal: String,
    /// The scopes. Without them, the policies alone limit a caller.
    pub scopes: Option<Vec<String>>,
    /// The ACL policies of every caller; never `root`.
    pub policies: Vec<String>,
    /// Whether callers lack the policy `default`.
    pub no_default_policy: bool,
    /// The cluster that rules see as `sourceCluster`.
    pub source_cluster: Option<String>,
}

/// A new or changed workload. Absent settings stay as they are.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SpiffeWorkloadChange))]
#[serde(deny_unknown_fields)]
pub struct WorkloadChange {
    /// An ID, or a template whose placeholders each match one segment. It cannot change.
    pub spiffe_id: Option<String>,
    /// The name in rules, which may use the placeholders; by default the SPIFFE ID.
    pub principal: Option<String>,
    /// The scopes. Without them, the policies alone limit a caller.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub scopes: Option<Vec<String>>,
    /// The ACL policies of every caller; never `root`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub policies: Option<Vec<String>>,
    /// Whether callers lack the policy `default`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub no_default_policy: Option<bool>,
    /// The cluster that rules see as `sourceCluster`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub source_cluster: Option<String>,
}

/// A request to deny credentials: `issuer` with one of `jti` and `subject`, or `spiffe_id`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CredentialDenialRequest {
    /// The name of an entry below `sys/oauth/issuers`.
    pub issuer: Option<String>,
    // `Hidden` keeps all bytes of these two, which are compared with claims.
    /// The id of one token.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub jti: Option<Hidden>,
    /// The subject of tokens, or the client id of a machine.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub subject: Option<Hidden>,
    /// The SPIFFE ID of SVIDs.
    pub spiffe_id: Option<String>,
    /// Denies only what was issued before this time, in RFC 3339 or Unix seconds; by default 31 seconds from now.
    pub issued_before: Option<String>,
}

/// An entry of the deny list. Times are in RFC 3339.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CredentialDenial {
    /// Its id.
    pub id: String,
    /// The `iss` of the tokens, or `spiffe://` and the trust domain.
    pub issuer: String,
    /// The time at which the entry ends; null for SVIDs.
    #[serialize_always]
    pub expire_time: Option<String>,
    /// The id of the one denied token.
    pub jti: Option<String>,
    /// The denied subject or SPIFFE ID.
    pub subject: Option<String>,
    /// The subject's credentials from this time on are accepted.
    pub issued_before: Option<String>,
}

/// The deny list.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CredentialDenials {
    /// Its entries.
    pub entries: Vec<CredentialDenial>,
}
