//! A client's key, and the proofs that it makes.

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_model::{Entropy, Secret, Timestamp};
use serde_json::json;

use crate::hashed;
use crate::jwk::Jwk;

/// Draws for a number that is a key. All but one in 2^32 are.
const DRAWS: usize = 16;

/// A private key on the curve P-256, for signatures by ES256.
///
/// It has no `Debug`, and is wiped when dropped.
pub struct Key {
    pair: EcdsaKeyPair,
    number: Secret<[u8; 32]>,
    /// The public key as a proof shows it.
    shown: String,
    thumbprint: String,
}

/// The bytes are no key, or the library cannot use it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this is no private key on the curve P-256")]
pub struct KeyError;

impl Key {
    /// A fresh key.
    ///
    /// # Errors
    /// `entropy` gives nothing that could be one.
    pub fn generate(entropy: &dyn Entropy) -> Result<Self, KeyError> {
        for _ in 0..DRAWS {
            let mut number = Secret::new([0; 32]);
            entropy.fill(number.expose_mut());
            if let Ok(key) = Self::from_bytes(number.expose()) {
                return Ok(key);
            }
        }
        Err(KeyError)
    }

    /// The key that was saved as these bytes: its number, in 32 octets.
    ///
    /// # Errors
    /// They are none.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, KeyError> {
        let number = Secret::new(<[u8; 32]>::try_from(bytes).map_err(|_| KeyError)?);
        let point = PrivateKey::from_private_key(&ECDH_P256, number.expose()).map_err(|_| KeyError)?;
        let point = point.compute_public_key().map_err(|_| KeyError)?;
        let point = point.as_ref();
        let signing = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pair = EcdsaKeyPair::from_private_key_and_public_key(signing, number.expose(), point);
        let pair = pair.map_err(|_| KeyError)?;
        // One octet for the form, then two numbers.
        let (x, y) = (point.get(1..33).ok_or(KeyError)?, point.get(33..65).ok_or(KeyError)?);
        let shown = Jwk::Ec { curve: "P-256".to_owned(), x: x.to_vec(), y: y.to_vec() }.canonical_json();
        Ok(Self { pair, number, thumbprint: hashed(&shown), shown })
    }

    /// What [`Key::from_bytes`] takes.
    pub fn to_bytes(&self) -> &Secret<[u8; 32]> {
        &self.number
    }

    /// BASE64URL(SHA-256) of the public key (RFC 7638): what a credential is bound to.
    pub fn thumbprint(&self) -> &str {
        &self.thumbprint
    }

    /// The value of the `DPoP` field for one request: its method, where it is sent, and the access token that goes with it.
    /// `nonce` is the newest that the server gave in `DPoP-Nonce`. Each request needs a proof of its own, also one that is sent
    /// again.
    ///
    /// # Errors
    /// The library cannot sign.
    pub fn prove(
        &self,
        method: &str,
        url: &str,
        token: &str,
        nonce: Option<&str>,
        now: Timestamp,
        entropy: &dyn Entropy,
    ) -> Result<String, KeyError> {
        let mut id = [0; 16];
        entropy.fill(&mut id);
        let mut claims = json!({
            "jti": URL_SAFE_NO_PAD.encode(id),
            "htm": method,
            "htu": url.split(['?', '#']).next(),
            "iat": now.seconds(),
            "ath": hashed(token),
        });
        if let Some(nonce) = nonce {
            claims["nonce"] = json!(nonce);
        }
        let header = format!(r#"{{"typ":"dpop+jwt","alg":"ES256","jwk":{}}}"#, self.shown);
        let mut proof = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims.to_string()));
        let signature = self.pair.sign(&SystemRandom::new(), proof.as_bytes()).map_err(|_| KeyError)?;
        proof.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut proof);
        Ok(proof)
    }
}
