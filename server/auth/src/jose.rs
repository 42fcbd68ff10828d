//! JWTs that others signed. Errors here are causes for the log, never answers to a caller.
//!
//! Reading order: `token` (form and standard claims), `keys` (signatures), `published` (keys that are fetched).

mod token;

mod keys;

pub(super) mod published;

pub use keys::{KeySet, is_algorithm};
pub use token::{Claims, Jwt, Leeway};
