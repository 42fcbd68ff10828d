//! Outgoing calls with secrets that the caller does not see.

mod execute;
mod relay;
