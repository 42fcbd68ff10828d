//! Logins: the request of each auth method, and the token in the response.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Hidden;
use crate::mfa::Requirement;
use crate::token::TokenLimits;

/// The `auth` of the response to a login or a renewal.
#[derive(Debug, Default, Deserialize)]
pub struct Auth {
    /// The token.
    pub client_token: Option<Hidden>,
    /// The token's accessor.
    pub accessor: Option<String>,
    /// The ID of the entity; empty if the token has none.
    pub entity_id: Option<String>,
    /// The names of its policies.
    pub policies: Option<Vec<String>>,
    /// Metadata set by the auth method.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The TTL in seconds; 0 if the token does not expire.
    #[serde(default, deserialize_with = "crate::envelope::unless_negative")]
    pub lease_duration: Option<u64>,
    /// Whether the token can be renewed.
    pub renewable: Option<bool>,
    /// The remaining uses; 0 is unlimited.
    pub num_uses: Option<i64>,
    /// Set if the login waits for a second factor; there is no token then.
    pub mfa_requirement: Option<Requirement>,
}

impl Auth {
    /// The TTL and use limit of the token.
    pub fn limits(&self) -> TokenLimits {
        TokenLimits { ttl_s: self.lease_duration, num_uses: self.num_uses }
    }
}

/// The credentials of an auth method. Serialises as the body of its login request.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Credentials {
    /// AppRole.
    AppRole {
        /// The role ID.
        role_id: Hidden,
        /// The secret ID, unless the role needs none.
        #[serde(skip_serializing_if = "Option::is_none")]
        secret_id: Option<Hidden>,
    },
    /// JWT or Kubernetes.
    Jwt {
        /// The role; `None` selects the default role.
        #[serde(skip_serializing_if = "Option::is_none")]
        role: Option<String>,
        /// The signed token.
        jwt: Hidden,
    },
    /// The TLS client certificate of the connection.
    Cert {
        /// The role; `None` tries all.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    },
    /// User name and password.
    Userpass {
        /// The user name, which is sent in the path.
        #[serde(skip)]
        username: String,
        /// The password.
        password: Hidden,
    },
}

/// The `data` of `POST auth/approle/role/<name>/secret-id`.
#[derive(Debug, Default, Deserialize)]
pub struct NewSecretId {
    /// The secret ID.
    pub secret_id: Option<Hidden>,
}

/// The `data` of `PUT auth/<mount>/oidc/auth_url`.
#[derive(Debug, Default, Deserialize)]
pub struct OidcAuthUrl {
    /// The provider's login page; empty if the redirect URI is not allowed.
    pub auth_url: Option<String>,
}
