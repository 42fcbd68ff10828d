//! Proofs that the sender of a request holds a key (DPoP, RFC 9449): made by clients, checked by the server.
//!
//! A client has a [`Key`] and sends a proof with each request ([`Key::prove`]); the server looks at it with [`verify`] and
//! learns the key's thumbprint. Time and randomness are arguments. What a proof may be used for only once (its nonce and its
//! id) is for the server to remember.
//!
//! Reading order: `proof` (the checks, in their order), `object` (JSON without doubles), `jwk` (public keys), [`Url`], [`Key`].

mod proof;

mod object;

mod jwk;

mod public_key;

mod url;

mod key;

pub use jwk::Jwk;
pub use key::{Key, KeyError};
pub use proof::{Expected, Failure, Proof, verify};
pub use url::Url;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The signature algorithms that are accepted, as a challenge names them.
pub const ALGORITHMS: &str = "ES256 ES384 Ed25519 EdDSA PS256";

/// BASE64URL(SHA-256(text)): the form of `ath` and of thumbprints.
fn hashed(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Bytes in base64url without padding. There is one text for each: spare bits must be zero.
fn decoded(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
