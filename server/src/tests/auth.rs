//! Tests of `keyward-auth` that need a whole node.

mod approle;
mod identity;
mod last_root;
mod token_roles;
mod userpass;
