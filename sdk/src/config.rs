//! The configuration of a client.

use std::sync::Arc;
use std::time::Duration;

use keyward_model::Secret;
use reqwest::header::HeaderMap;

use crate::tls::{Identity, Trust};
use crate::{Authority, Client, Error, Request};

/// A setting, with the name of where it came from so that an error can say it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The setting itself.
    pub value: String,
    /// `--address`, `KEYWARD_ADDR`, `the default`, …
    pub origin: String,
}

/// Where to, and as whom.
pub struct Target {
    /// The server's address and where it came from.
    pub address: Setting,
    /// Which certificates to accept.
    pub trust: Trust,
    /// Our own certificate.
    pub identity: Option<Identity>,
    /// The token, if any.
    pub token: Option<Secret<String>>,
    /// The namespace of an OpenBao or Vault; Keyward has none.
    pub namespace: Option<String>,
    /// Asks for the answer to be wrapped for that long, as Vault writes durations.
    pub wrap_ttl: Option<String>,
    /// How long one request may take.
    pub timeout: Duration,
}

/// What people add to that for the commands they run. Requests of our own go without.
#[derive(Clone, Default)]
pub struct Options {
    /// Additional headers for every request.
    pub headers: HeaderMap,
    /// The proxy that every request goes through.
    pub proxy: Option<Setting>,
    /// The name to ask for and to expect in the server's certificate, instead of the address's.
    pub server_name: Option<Setting>,
    /// Where the token came from, if not from the command itself.
    pub token_origin: Option<String>,
    /// What an error says when the server's certificate is not believed.
    pub authority: Authority,
    /// Called before each request is sent.
    pub interceptor: Option<Interceptor>,
}

/// Inspects a request before it is sent. An error cancels the request.
pub type Interceptor = Arc<dyn Fn(&Client, &Request<'_>) -> Result<(), Error> + Send + Sync>;
