//! The public keys that a proof may carry, and their thumbprints (RFC 7638).

use crate::jwk::Jwk;
use crate::jws::{Algorithm, VerifyingKey};
use crate::object::Object;
use crate::{decode_base64url, sha256_base64url};

/// Members that only a private or symmetric key has.
const PRIVATE: [&str; 8] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k"];
/// Sizes of an RSA modulus.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=4096;
/// The smallest public exponent.
const EXPONENT_MIN: u64 = 65_537;

/// A public key that matches its algorithm.
pub(crate) struct PublicKey {
    pub(crate) verifier: VerifyingKey,
    /// BASE64URL(SHA-256) of the key's required members.
    pub(crate) thumbprint: String,
}

impl PublicKey {
    /// Parses a key for `algorithm`. Lengths must be exact and points on their curve, so each key has one encoding.
    pub(crate) fn read(jwk: &Object<'_>, algorithm: Algorithm) -> Option<Self> {
        if PRIVATE.iter().any(|name| jwk.has(name)) {
            return None;
        }
        let jwk = Jwk::parse(|name| jwk.text(name), decode_base64url).filter(Jwk::is_canonical)?;
        if let Jwk::Rsa { n, e } = &jwk
            && !is_accepted_rsa(n, e)
        {
            return None;
        }
        let verifier = VerifyingKey::from_jwk(algorithm, &jwk)?;
        Some(Self { verifier, thumbprint: sha256_base64url(&jwk.canonical_json()) })
    }
}

fn is_accepted_rsa(modulus: &[u8], exponent: &[u8]) -> bool {
    let unused_bits = modulus.first().map_or(0, |first| first.leading_zeros() as usize);
    if !RSA_BITS.contains(&(modulus.len() * 8 - unused_bits)) || exponent.len() > size_of::<u64>() {
        return false;
    }
    let exponent = exponent.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
    exponent >= EXPONENT_MIN && exponent % 2 == 1
}
