//! Tests of `keyward-core` that need a running node.

mod app;
mod batch_tokens;
mod formats;
mod grants;
mod idempotency;
mod keyring;
mod lockout;
mod login;
mod pep;
mod rows;
pub(super) mod rules;
mod sampling;
mod sender;
mod shared_rights;
mod side;
mod staleness;
mod tables;
mod token_reaper;
