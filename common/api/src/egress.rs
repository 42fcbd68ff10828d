//! Egress rules: where the server may send a secret. The server reads and writes these same types.
//!
//! A rule is strict: a reader that does not know a member must not drop it, because it may be a restriction.

mod connectors;

use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::outcome::Accepted;

pub use self::connectors::{Argument, Command, Driver, Statement, ValueType};
pub use crate::execute::{Connector, ResponseMode, Sign};

/// One destination of a secret, and how the secret may be sent there.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressRule))]
pub struct Rule {
    /// Its name in audit records and in `dsn_ref`. Default: derived from the host. By default the host or the database.
    pub id: String,
    /// The protocol.
    pub connector: Connector,
    /// HTTP: `https` (default) or `http`. LDAP: `ldaps` (default), or `ldap` with StartTLS.
    pub scheme: Option<Scheme>,
    /// A DNS name, `*.` and a DNS name, or with `host_ip` an IP address without brackets.
    #[cfg_attr(test, schema(required = true))]
    pub host: String,
    /// Whether `host` is an IP address.
    #[serde(skip_serializing_if = "Not::not")]
    pub host_ip: bool,
    /// The port. Required.
    #[cfg_attr(test, schema(minimum = 1, maximum = 65535, required = true))]
    pub port: u16,
    /// The addresses that the host may have.
    pub network: Network,
    /// With `network: private`: the networks, in CIDR notation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cidrs: Vec<String>,
    /// How the destination's certificate is verified.
    #[serde(skip_serializing_if = "Tls::is_default")]
    pub tls: Tls,
    /// The most bytes of a response.
    pub max_response_bytes: Option<u64>,
    /// The least strict mode of a response.
    pub response_mode: ResponseMode,
    /// The most calls in a minute, on each node.
    pub rate_per_minute: Option<u32>,

    /// HTTP: the methods. Empty: `GET`, `HEAD`, `POST`, `PUT`, `PATCH`, `DELETE` and `OPTIONS`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// HTTP: the whole segments with which the path begins. Default: `/`.
    pub path_prefix: Option<String>,
    /// HTTP: allows `%2F` in the path.
    #[serde(skip_serializing_if = "Not::not")]
    pub encoded_slashes: bool,
    /// HTTP: where the secret may stand: `header:NAME`, `query:NAME`, `body:FIELD`, `body`, `path`, `sign:aws-v4`,
    /// `sign:hmac`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<String>,
    /// If not empty, the only JSON Pointers that a response may return.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub json_allow: Vec<String>,
    /// HTTP: allows `Range`, with which a caller can fetch an echoed secret in pieces.
    #[serde(skip_serializing_if = "Not::not")]
    pub ranges: bool,
    /// HTTP: a relayed response keeps `Set-Cookie`, although a session can outlast the right to use the secret.
    #[serde(skip_serializing_if = "Not::not")]
    pub cookies: bool,
    /// HTTP: responses hold new credentials, which can be captured but are not returned.
    #[serde(skip_serializing_if = "Not::not")]
    pub yields_credential: bool,
    /// HTTP: the secret URI, or with a final slash the prefix, to which `capture` may write.
    pub capture_to: Option<String>,
    /// HTTP: the parameters of a signature that a request cannot choose.
    pub sign: Option<Sign>,

    /// SQL: the kind of server. Required.
    pub driver: Option<Driver>,
    /// SQL: the database.
    pub database: Option<String>,
    /// SQL: the account, unless the secret names it. SSH: the account; required.
    pub user: Option<String>,
    /// SQL: the statements that can be run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub statements: Vec<Statement>,

    /// LDAP: the name that binds. Required.
    pub bind_dn: Option<String>,
    /// LDAP: searches start at or below this name. Without it, only a bind is allowed.
    pub search_base: Option<String>,

    /// SSH: the host's keys, as `TYPE BASE64` or as fingerprints `SHA256:BASE64`. Required.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_keys: Vec<String>,
    /// SSH: the commands that can be run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<Command>,
}

/// The scheme of an HTTP or LDAP destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressScheme))]
pub enum Scheme {
    /// HTTP over TLS.
    Https,
    /// Plain HTTP: only to loopback, except on a development server.
    Http,
    /// LDAP over TLS.
    Ldaps,
    /// LDAP with StartTLS.
    Ldap,
}

impl Scheme {
    /// Its name in a URL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Https => "https",
            Self::Http => "http",
            Self::Ldaps => "ldaps",
            Self::Ldap => "ldap",
        }
    }
}

/// The kind of addresses that a rule's host may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressNetwork))]
pub enum Network {
    /// Public addresses; on a development server also loopback.
    #[default]
    Public,
    /// The rule's `cidrs`, as far as the server's `[egress] private_networks` has them, too.
    Private,
}

/// The verification of a destination's certificate. It cannot be turned off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressTls))]
pub struct Tls {
    /// The lowest version.
    pub min: TlsVersion,
    /// If not empty, the chain must have one of these keys: base64 of the SHA-256 of a `SubjectPublicKeyInfo`.
    pub spki_pins: Vec<String>,
    /// Certificates in PEM form that are trusted instead of the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
}

impl Tls {
    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    V1_3,
}

/// Replaces the rules of a secret or folder.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressChange))]
pub struct RuleChange {
    /// The new rules. An empty list allows nothing, and hides the rules of enclosing folders.
    pub rules: Vec<Rule>,
    /// Changes them only if they have this `version`; 0 if there must be none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cas: Option<u64>,
    /// Sets a path's first rules although they leave out some that it inherits, which then end for it.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// The rules that are set on one secret or folder.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressRuleList))]
pub struct RuleList {
    /// The path with its mount. That of a folder ends with a slash.
    pub path: String,
    /// The rules.
    pub rules: Vec<Rule>,
    /// Differs after each change. Never 0.
    pub version: u64,
    /// The display name of the caller who set them.
    pub set_by: String,
    /// When they were set, in RFC 3339.
    #[cfg_attr(test, schema(format = DateTime))]
    pub set_at: String,
}

/// The rules of a secret or folder.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressStatus))]
pub struct RuleStatus {
    /// The path with its mount.
    pub path: String,
    /// Its own rules.
    pub own: Option<RuleList>,
    /// The rules of the nearest enclosing folder that has some. They apply only without `own`.
    pub inherited: Option<RuleList>,
    /// Likely mistakes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The query of the removal of a path's rules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RemovalQuery {
    /// Removes them only if they have this `version`.
    pub cas: Option<u64>,
}

/// The query of a list of rules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RuleQuery {
    /// Only the rules of paths that begin with this text.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most lists on a page.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000, format = Int32))]
    pub limit: Option<usize>,
}

/// A page of the rule lists that the caller may read.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressRulePage))]
pub struct RulePage {
    /// The lists, in no particular order.
    pub lists: Vec<RuleList>,
    /// The `after` of the next page. A page may be empty before the last.
    pub next: Option<String>,
}

/// Asks whether the rules of a secret or folder allow a call.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressTest))]
pub struct TestRequest {
    /// The destination: `https`, `http`, `postgres`, `mysql`, `ldaps`, `ldap` or `ssh`.
    pub url: String,
    /// HTTP: the method. Default: any that a rule has.
    pub method: Option<String>,
    /// HTTP: where the secret would stand.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<String>,
    /// SQL: the id of a statement.
    pub statement_id: Option<String>,
    /// LDAP: the name that would bind.
    pub bind_dn: Option<String>,
    /// SSH: the id of a command.
    pub command_id: Option<String>,
}

/// Whether the rules and the server's address filter allow a call. The caller's right to use the secret is not tested.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EgressTestResult))]
pub struct TestResult {
    /// Whether they do.
    pub allowed: bool,
    /// The secret or folder whose rules apply.
    pub rules_of: Option<String>,
    /// The id of the rule that matches.
    pub rule: Option<String>,
    /// If they do not: the problem code that a call would get.
    pub code: Option<String>,
    /// If they do not: the reason, from a closed list.
    pub reason: Option<String>,
    /// The reason as a sentence.
    pub detail: Option<String>,
}
