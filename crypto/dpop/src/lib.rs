//! Proof of possession of a key (DPoP, RFC 9449), for clients and the server.
//!
//! A client holds a [`Key`] and sends a proof with each request ([`Key::prove`]). The server checks it with [`verify`],
//! which returns the key's thumbprint. Time and randomness are arguments. Replay protection (tracking nonces and proof
//! ids) is left to the server.
//!
//! [`Jwk`] parses public keys and [`jws`] verifies signatures, for JWT logins and ACME too.

mod proof;

mod object;

mod jwk;

pub mod jws;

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

/// The accepted signature algorithms, as listed in a `WWW-Authenticate` challenge.
pub const ALGORITHMS: &str = "ES256 ES384 Ed25519 EdDSA PS256";

/// BASE64URL(SHA-256(text)): the form of `ath` and of thumbprints.
fn sha256_base64url(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Decodes unpadded base64url. Trailing bits must be zero, so each value has one encoding.
fn decode_base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
