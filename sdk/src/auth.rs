//! Logins, and requests about the client's own token.

use keyward_api::auth::{Auth, Credentials};
use keyward_api::token::{Capabilities, CapabilitiesRequest, TokenInfo};
use keyward_api::wrapping::{LookupRequest, WrapInfo};
use keyward_api::{Envelope, Hidden};
use keyward_model::Secret;
use serde::de::IgnoredAny;
use serde_json::Map;

use crate::{Client, Error, Response};

impl Client {
    /// Logs in with the auth method at `mount`, such as `auth/approle`. Pass the token to [`Client::with_token`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn login(&self, mount: &str, credentials: &Credentials) -> Result<Auth, Error> {
        let path = match credentials {
            Credentials::Userpass { username, .. } => format!("{mount}/login/{username}"),
            _ => format!("{mount}/login"),
        };
        Ok(auth(&self.put(&path, credentials)?))
    }

    /// Looks up the client's token. This takes one of its uses, if they are limited.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub fn lookup_self(&self) -> Result<TokenInfo, Error> {
        Ok(self.get("auth/token/lookup-self", &[])?.and_then(|response| response.data()).unwrap_or_default())
    }

    /// Renews the client's token once; [`renewal`](crate::renewal) keeps doing so.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn renew_self(&self) -> Result<Auth, Error> {
        Ok(auth(&self.put("auth/token/renew-self", &Map::new())?))
    }

    /// The capabilities of the client's token on `paths`.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn capabilities(&self, paths: &[&str]) -> Result<Capabilities, Error> {
        Ok(self.post("sys/capabilities-self", &CapabilitiesRequest { paths })?.data().unwrap_or_default())
    }

    /// Looks up a wrapping token without using it.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn lookup_wrapping(&self, token: &Secret<String>) -> Result<WrapInfo, Error> {
        let request = LookupRequest { token: Hidden::new(token.expose()) };
        Ok(self.put("sys/wrapping/lookup", &request)?.data().unwrap_or_default())
    }

    /// Returns the response that a wrapping token holds. This works once.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn unwrap_response(&self, token: &Secret<String>) -> Result<Response, Error> {
        self.with_token(token)?.put("sys/wrapping/unwrap", &Map::new())
    }
}

fn auth(response: &Response) -> Auth {
    response.decode::<Envelope<IgnoredAny>>().auth.unwrap_or_default()
}
