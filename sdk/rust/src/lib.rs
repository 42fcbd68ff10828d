//! The Keyward client library for applications.
//!
//! ```no_run
//! # fn main() -> Result<(), keyward_client::Error> {
//! let secrets = keyward_client::Client::from_env()?; // address, trust and login from the environment
//! let password = secrets.get("secret/prod/app/db#password")?;
//! let text: &str = password.reveal()?;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] caches values, refreshes them before they expire, serves them for a bounded time during an outage, and
//! drops them when the server announces a revocation. Call [`Client::get`] each time that you need a value.
//!
//! Every operation that can wait has a twin that ends in `_async`. The client does its work on a thread of its own, so
//! both kinds work inside and outside of any executor. Dropping a future does not cancel an operation that has begun.

#[cfg(test)]
extern crate self as keyward_client;

mod cache;
mod calls;
mod canary;
mod client;
mod clock;
mod credentials;
mod error;
mod events;
mod grant;
mod lease;
mod login;
mod reads;
mod reference;
mod reports;
mod runtime;
mod secret;
mod session;
mod settings;
mod shared;
mod stored;
mod transport;
mod watch;
mod writes;

#[cfg(test)]
mod tests;

/// The request and the answer of [`Client::execute`].
pub mod execute {
    pub use keyward_api::execute::{
        Answer, AwsV4, Body, BodyEncoding, Call, Capture, Captured, Connector, Execute, Header, Hmac, HmacAlgorithm,
        HttpCall, KeyEncoding, LdapCall, LdapOperation, LdapScope, LdapSearch, ResponseMode, ResponseOptions, Sign,
        SignatureEncoding, Slot, SqlCall, SshCall,
    };
}

pub use keyward_api::outcome::{Accepted, Finding, HarmKind};

pub use self::canary::Canary;
pub use self::client::Client;
pub use self::clock::{Clock, SystemClock};
pub use self::credentials::{CredentialSource, Credentials};
pub use self::error::{Error, ErrorKind, Result};
pub use self::grant::{Grant, GrantAction, GrantOptions};
pub use self::lease::Lease;
pub use self::login::{Credential, Login};
pub use self::secret::Secret;
pub use self::settings::Builder;
pub use self::watch::Watch;
