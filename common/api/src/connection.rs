//! How a client on another machine reaches the server and verifies it.

use keyward_model::text::quoted;
use serde::{Deserialize, Serialize};

/// Precedes the fingerprint of the CA in a link.
pub const FINGERPRINT_PREFIX: &str = "ca-";

/// Whether the URL names a Service of Kubernetes, as the chart does, which only pods can resolve.
pub fn is_for_pods(address: &str) -> bool {
    address.ends_with(".svc") || address.contains(".svc:")
}

/// The query for the addresses of a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ConnectionQuery {
    /// The URL at which the caller has reached the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// The addresses and the CA of a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ServerConnection))]
pub struct Connection {
    /// The URL to give to others, without a slash at its end.
    pub address: String,
    /// Whether that is the cluster's public address, which projects should name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_public: bool,
    /// The URLs of the voters; empty if there is only one, or if clients could not verify them.
    pub nodes: Vec<String>,
    /// The name to expect in their certificate, if that lacks their own addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The root certificate in PEM, if the server has it.
    pub ca: Option<String>,
    /// The SHA-256 digest of that certificate, in hex.
    pub ca_sha256: Option<String>,
}

impl Connection {
    /// The console's login page with the fingerprint, relative to `/ui/`.
    pub fn login_page(&self) -> String {
        match &self.ca_sha256 {
            Some(fingerprint) => format!("login#{FINGERPRINT_PREFIX}{fingerprint}"),
            None => "login".to_owned(),
        }
    }

    /// Makes a line of `keyward login` work on a machine that knows nothing of the server. `tenant` may be empty.
    pub fn login_command(&self, line: &str, tenant: &str) -> String {
        let link = format!("{}/ui/{}", self.address, self.login_page());
        let namespace = if tenant.is_empty() { String::new() } else { format!(" -namespace={}", quoted(tenant)) };
        format!("{}{namespace} {}\n", line.trim_end(), quoted(&link))
    }
}
