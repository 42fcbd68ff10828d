//! Outgoing calls with secrets that the caller does not see.

mod connectors;
mod execute;
mod relay;
mod rights;
