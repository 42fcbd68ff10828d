//! Tests of `keyward-cluster` that need a running node.

mod endpoints;
mod generate_root;
mod audit_heads;
mod key_rotation;
pub(crate) mod members;
mod unseal;
