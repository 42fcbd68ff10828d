//! Verification of externally signed JWTs. Errors are meant for the log and are never returned to the client.
//!
//! `token` parses tokens and checks the registered claims, `keys` verifies signatures, and `published` fetches an
//! issuer's keys.

mod token;

mod members;

mod keys;

pub(super) mod published;

pub use keys::{KeySet, is_algorithm};
pub use token::{Claims, Jwt, Leeway};
