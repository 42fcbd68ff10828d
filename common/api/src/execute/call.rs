//! The `request` of each connector.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

/// The protocol of an outgoing call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum Connector {
    /// HTTP and HTTPS.
    #[default]
    Http,
    /// PostgreSQL and MySQL.
    Sql,
    /// LDAP over TLS.
    Ldap,
    /// SSH.
    Ssh,
}

impl Connector {
    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Sql => "sql",
            Self::Ldap => "ldap",
            Self::Ssh => "ssh",
        }
    }
}

/// An outgoing call.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "connector", content = "request", rename_all = "lowercase")]
pub enum Call {
    /// An HTTP request.
    Http(HttpCall),
    /// A registered statement.
    Sql(SqlCall),
    /// An LDAP bind or search.
    Ldap(LdapCall),
    /// A registered command.
    Ssh(SshCall),
}

impl Call {
    /// The connector that makes the call.
    pub fn connector(&self) -> Connector {
        match self {
            Self::Http(_) => Connector::Http,
            Self::Sql(_) => Connector::Sql,
            Self::Ldap(_) => Connector::Ldap,
            Self::Ssh(_) => Connector::Ssh,
        }
    }
}

/// An HTTP request. Templates refer to slots as `{{slot:NAME}}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HttpCall {
    /// The method, such as `POST`.
    pub method: String,
    /// The URL. Its path and the values of its query are templates.
    pub url: String,
    /// The headers, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<Header>,
    /// The body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
}

/// A request header. It has either `value` or `template`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HttpHeader))]
pub struct Header {
    /// The name.
    pub name: String,
    /// A text that is sent as it is.
    pub value: Option<String>,
    /// A text in which references to slots are replaced.
    pub template: Option<String>,
}

/// A request body: an object with exactly one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HttpBody))]
pub enum Body {
    /// A text that is sent as it is.
    Value(String),
    /// A text in which references to slots are replaced.
    Template(String),
    /// Bytes that are sent as they are, in standard Base64.
    Base64(String),
}

/// A statement that is registered in an egress rule. The call has one slot: the account.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SqlCall {
    /// The ID of the rule that names the database; optional if only one rule has the statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dsn_ref: Option<String>,
    /// The ID of the statement in the rule.
    pub statement_id: String,
    /// The values of the statement's parameters.
    #[serde(default)]
    pub params: Vec<Value>,
}

/// A simple bind, and optionally a search.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LdapCall {
    /// The host of the directory.
    pub host: String,
    /// Its port.
    #[cfg_attr(test, schema(minimum = 1, maximum = 65535))]
    pub port: u16,
    /// The name to bind as.
    pub bind_dn: String,
    /// The slot with the password; optional if the call has only one.
    pub password_slot: Option<String>,
    /// The operation.
    pub op: LdapOperation,
    /// The search, if `op` is `search`.
    pub search: Option<LdapSearch>,
}

/// The operation of an [`LdapCall`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum LdapOperation {
    /// Only binds.
    #[default]
    Bind,
    /// Binds and searches.
    Search,
}

/// An LDAP search (RFC 4511, 4.5.1).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LdapSearch {
    /// The name of the entry at which the search starts.
    pub base: String,
    /// How far below `base` it goes.
    #[serde(default)]
    pub scope: LdapScope,
    /// The filter (RFC 4515).
    pub filter: String,
    /// The attributes to return; all user attributes if empty.
    #[serde(default)]
    pub attributes: Vec<String>,
    /// The most entries to return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(maximum = 4294967295.0))]
    pub size_limit: Option<u32>,
}

/// The scope of an [`LdapSearch`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum LdapScope {
    /// The base entry.
    Base,
    /// Its children.
    One,
    /// The base entry and everything below it.
    #[default]
    #[serde(alias = "subtree")]
    Sub,
}

/// A command that is registered in an egress rule. The call has one slot: the private key or the password.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SshCall {
    /// The host.
    pub host: String,
    /// Its port.
    #[cfg_attr(test, schema(minimum = 1, maximum = 65535))]
    pub port: u16,
    /// The user to log in as.
    pub user: String,
    /// The ID of the command in the rule.
    pub command_id: String,
    /// The command's arguments, by name.
    #[serde(default)]
    pub args: BTreeMap<String, Value>,
}
