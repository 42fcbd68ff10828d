//! Tests of `keyward-secrets` that need a whole node.

mod attribution;
mod external;
mod folder;
mod kv;
mod migration;
pub(super) mod rewrap;
