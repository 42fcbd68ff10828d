//! The public keys that a proof may carry, and their thumbprints (RFC 7638).

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, ParsedPublicKey, RSA_PSS_2048_8192_SHA256,
    RsaPublicKeyComponents, VerificationAlgorithm,
};

use crate::jwk::Jwk;
use crate::object::Object;
use crate::{decode_base64url, sha256_base64url};

/// Members that only a private or symmetric key has.
const PRIVATE: [&str; 8] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k"];
/// Sizes of an RSA modulus.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=4096;
/// The smallest public exponent.
const EXPONENT_MIN: u64 = 65_537;

/// An accepted signature algorithm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Algorithm {
    Es256,
    Es384,
    Ed25519,
    Ps256,
}

impl Algorithm {
    /// Parses the `alg` header parameter. `EdDSA` is the older name of `Ed25519` (RFC 9864).
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "Ed25519" | "EdDSA" => Self::Ed25519,
            "PS256" => Self::Ps256,
            _ => return None,
        })
    }
}

/// A public key that matches its algorithm.
pub(crate) struct PublicKey {
    key: ParsedPublicKey,
    /// BASE64URL(SHA-256) of the key's required members.
    pub(crate) thumbprint: String,
}

impl PublicKey {
    /// Parses a key for `algorithm`. Lengths must be exact and points on their curve, so each key has one encoding.
    pub(crate) fn read(jwk: &Object<'_>, algorithm: Algorithm) -> Option<Self> {
        if PRIVATE.iter().any(|name| jwk.has(name)) {
            return None;
        }
        let jwk = Jwk::parse(|name| jwk.text(name), decode_base64url)?;
        let key = match (algorithm, &jwk) {
            (Algorithm::Es256, Jwk::Ec { x, y, .. }) if x.len() == 32 && y.len() == 32 => {
                curve_key(&jwk, "P-256", &ECDSA_P256_SHA256_FIXED)
            }
            (Algorithm::Es384, Jwk::Ec { x, y, .. }) if x.len() == 48 && y.len() == 48 => {
                curve_key(&jwk, "P-384", &ECDSA_P384_SHA384_FIXED)
            }
            (Algorithm::Ed25519, Jwk::Okp { x, .. }) if x.len() == 32 => curve_key(&jwk, "Ed25519", &ED25519),
            (Algorithm::Ps256, Jwk::Rsa { n, e }) => rsa_key(n, e),
            _ => None,
        }?;
        Some(Self { key, thumbprint: sha256_base64url(&jwk.canonical_json()) })
    }

    /// Whether `signature` is this key's signature of `message`.
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.key.verify_sig(message, signature).is_ok()
    }
}

fn curve_key(jwk: &Jwk, curve: &str, algorithm: &'static dyn VerificationAlgorithm) -> Option<ParsedPublicKey> {
    let (_, point) = jwk.point().filter(|(name, _)| *name == curve)?;
    ParsedPublicKey::new(algorithm, point).ok()
}

fn rsa_key(modulus: &[u8], exponent: &[u8]) -> Option<ParsedPublicKey> {
    // Leading zeros would give one key several thumbprints.
    let first = modulus.first().filter(|first| **first != 0)?;
    let bits = modulus.len() * 8 - first.leading_zeros() as usize;
    let is_small = exponent.first().is_some_and(|first| *first != 0) && exponent.len() <= 8;
    let value = exponent.iter().filter(|_| is_small).fold(0, |value, byte| value << 8 | u64::from(*byte));
    if !RSA_BITS.contains(&bits) || value < EXPONENT_MIN || value % 2 == 0 {
        return None;
    }
    RsaPublicKeyComponents { n: modulus, e: exponent }.to_parsed_public_key(&RSA_PSS_2048_8192_SHA256).ok()
}
