//! Outgoing calls with secrets that the caller does not see, and the egress rules that allow them.

pub mod network;
pub mod rules;
