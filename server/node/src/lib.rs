//! Node-local parts of the server: configuration, files, node identity, TLS, connection limits and logging.

pub mod build;
pub mod config;
pub mod files;
pub mod identity;
pub mod key_file;
pub mod limits;
pub mod metrics;
pub mod socket;
pub mod telemetry;
pub mod tls;
pub mod uuid;
