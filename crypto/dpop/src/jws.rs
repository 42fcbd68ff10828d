//! Verification of JSON Web Signatures (RFC 7515) with public keys, for DPoP proofs, JWT logins and ACME.
//!
//! Each of these decides which algorithms, key sizes and header parameters it accepts. `none` and HMAC have no
//! [`Algorithm`], so a public key can never be used as a shared secret.

use aws_lc_rs::signature::{self, ParsedPublicKey, RsaParameters, RsaPublicKeyComponents, VerificationAlgorithm};

use crate::Jwk;

/// The parts of a JWS in compact form, still in base64url.
pub struct Compact<'a> {
    /// The protected header.
    pub header: &'a str,
    /// The payload.
    pub payload: &'a str,
    /// The signature.
    pub signature: &'a str,
    /// Header and payload as they were signed.
    pub signing_input: &'a str,
}

/// A signature algorithm of RFC 7518 or RFC 8037.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Algorithm {
    /// RSASSA-PKCS1-v1_5 with SHA-256.
    Rs256,
    /// RSASSA-PKCS1-v1_5 with SHA-384.
    Rs384,
    /// RSASSA-PKCS1-v1_5 with SHA-512.
    Rs512,
    /// RSASSA-PSS with SHA-256.
    Ps256,
    /// RSASSA-PSS with SHA-384.
    Ps384,
    /// RSASSA-PSS with SHA-512.
    Ps512,
    /// ECDSA with SHA-256.
    Es256,
    /// ECDSA with SHA-384.
    Es384,
    /// ECDSA with SHA-512.
    Es512,
    /// EdDSA on the curve Ed25519.
    Ed25519,
}

/// A public key that verifies the signatures of one algorithm.
#[derive(Debug)]
pub struct VerifyingKey {
    algorithm: Algorithm,
    key: ParsedPublicKey,
}

enum Scheme {
    Rsa(&'static RsaParameters),
    /// With the name of the curve in a JWK.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl<'a> Compact<'a> {
    /// Splits at the first and the last dot. A further dot stays in the payload, which then cannot be decoded.
    pub fn split(text: &'a str) -> Option<Self> {
        let (signing_input, signature) = text.rsplit_once('.')?;
        let (header, payload) = signing_input.split_once('.')?;
        Some(Self { header, payload, signature, signing_input })
    }
}

impl Algorithm {
    /// Every algorithm.
    pub const ALL: [Self; 10] = [
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
        Self::Es512,
        Self::Ed25519,
    ];

    /// Parses the header parameter `alg`. `Ed25519` is the newer name of `EdDSA` (RFC 9864).
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "Ed25519" {
            return Some(Self::Ed25519);
        }
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// The value of `alg`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::Ed25519 => "EdDSA",
        }
    }

    /// Whether the algorithm is for keys of this type and curve.
    pub fn is_for(self, key: &Jwk) -> bool {
        match (self.scheme(), key) {
            (Scheme::Rsa(_), Jwk::Rsa { .. }) => true,
            (Scheme::Curve(name, _), Jwk::Ec { curve, .. } | Jwk::Okp { curve, .. }) => name == curve,
            _ => false,
        }
    }

    fn scheme(self) -> Scheme {
        match self {
            Self::Rs256 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Self::Es256 => Scheme::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            Self::Es384 => Scheme::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            Self::Es512 => Scheme::Curve("P-521", &signature::ECDSA_P521_SHA512_FIXED),
            Self::Ed25519 => Scheme::Curve("Ed25519", &signature::ED25519),
        }
    }
}

impl VerifyingKey {
    /// Returns `None` if the algorithm is not for this key, or the key is invalid, such as a point outside its curve.
    pub fn from_jwk(algorithm: Algorithm, jwk: &Jwk) -> Option<Self> {
        let key = match (algorithm.scheme(), jwk) {
            (Scheme::Rsa(padding), Jwk::Rsa { n, e }) => {
                RsaPublicKeyComponents { n, e }.to_parsed_public_key(padding).ok()?
            }
            (Scheme::Curve(_, verifier), _) if algorithm.is_for(jwk) => {
                let (_, point) = jwk.point()?;
                ParsedPublicKey::new(verifier, point).ok()?
            }
            _ => return None,
        };
        Some(Self { algorithm, key })
    }

    /// Parses the `SubjectPublicKeyInfo` of a key on a curve, which determines the algorithm.
    pub fn from_curve_info(der: &[u8]) -> Option<Self> {
        Algorithm::ALL.into_iter().find_map(|algorithm| {
            let Scheme::Curve(_, verifier) = algorithm.scheme() else { return None };
            Some(Self { algorithm, key: ParsedPublicKey::new(verifier, der).ok()? })
        })
    }

    /// The only algorithm whose signatures it accepts.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Whether `signature` is this key's signature of `signing_input`. Always false for RSA below 2048 bits.
    pub fn verifies(&self, signing_input: &str, signature: &[u8]) -> bool {
        self.key.verify_sig(signing_input.as_bytes(), signature).is_ok()
    }
}
