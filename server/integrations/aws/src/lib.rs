//! AWS credentials and signed requests.
//!
//! A [`Provider`] chooses one source of credentials, and renews temporary ones. A [`Client`] signs and sends calls to
//! a service with a JSON protocol. Variables and files are read at each use, so a change needs no restart.

mod client;
mod credentials;
mod endpoint;
mod environment;
mod error;
pub mod local_http;
mod metadata;
mod provider;
mod source;
mod transport;
mod web_identity;

pub use client::Client;
pub use credentials::Credentials;
pub use endpoint::{Endpoint, REGION_VARIABLES};
pub use environment::Environment;
pub use error::{Error, Refusal};
pub use metadata::INSTANCE_V4;
pub use provider::{Provider, Settings};
pub use source::SourceKind;
pub use transport::{ATTEMPT_MAX, RESPONSE_BYTES_MAX, RETRY_PAUSES, connect, read_secret, secret_header, with_retries};
