//! Tests of `keyward-auth` that need a running node.

mod approle;
mod identity;
mod last_root;
mod token_roles;
mod userpass;
