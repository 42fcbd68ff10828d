//! ECDSA keys on the three NIST curves.

use keyward_model::{Entropy, SecretBytes};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use zeroize::Zeroizing;

use crate::Marshaling;
use crate::error::{KeyError, Result};
use crate::key_type::Curve;
use crate::version::{Material, random};

/// Evaluates `$body` with `$module` as the crate of the curve.
macro_rules! on_curve {
    ($curve:expr, $module:ident => $body:expr) => {
        match $curve {
            Curve::P256 => {
                use p256 as $module;
                $body
            }
            Curve::P384 => {
                use p384 as $module;
                $body
            }
            Curve::P521 => {
                use p521 as $module;
                $body
            }
        }
    };
}

impl Curve {
    /// The size of a scalar and of a coordinate.
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }
}

/// Rejection sampling, as in FIPS 186-5 A.2.2.
pub(crate) fn generate(curve: Curve, entropy: &dyn Entropy) -> Material {
    loop {
        let mut scalar = random(curve.bytes(), entropy);
        if curve == Curve::P521 {
            scalar.expose_mut()[0] &= 1;
        }
        if let Some(material) = from_scalar(curve, scalar.expose()) {
            return material;
        }
    }
}

pub(crate) fn from_scalar(curve: Curve, scalar: &[u8]) -> Option<Material> {
    on_curve!(curve, nist => {
        let key = nist::SecretKey::from_slice(scalar).ok()?;
        let public = key.public_key().to_sec1_point(false).as_bytes().to_vec();
        Some(Material { private: Zeroizing::new(key.to_bytes()).to_vec(), public })
    })
}

pub(crate) fn from_point(curve: Curve, point: &[u8]) -> Option<Material> {
    let public = on_curve!(curve, nist => {
        nist::PublicKey::from_sec1_bytes(point).ok()?.to_sec1_point(false).as_bytes().to_vec()
    });
    Some(Material { private: Vec::new(), public })
}

pub(crate) fn from_pkcs8(curve: Curve, der: &[u8]) -> Option<Material> {
    on_curve!(curve, nist => from_scalar(curve, &Zeroizing::new(nist::SecretKey::from_pkcs8_der(der).ok()?.to_bytes())))
}

pub(crate) fn from_public_key_info(curve: Curve, der: &[u8]) -> Option<Material> {
    on_curve!(curve, nist => from_point(curve, &nist::PublicKey::from_public_key_der(der).ok()?.to_sec1_bytes()))
}

pub(crate) fn public_key_info(curve: Curve, point: &[u8]) -> Result<Vec<u8>> {
    on_curve!(curve, nist => {
        let key = nist::PublicKey::from_sec1_bytes(point).map_err(KeyError::damaged)?;
        Ok(key.to_public_key_der().map_err(KeyError::damaged)?.into_vec())
    })
}

pub(crate) fn pkcs8(curve: Curve, scalar: &[u8]) -> Result<SecretBytes> {
    on_curve!(curve, nist => {
        let key = nist::SecretKey::from_slice(scalar).map_err(KeyError::damaged)?;
        Ok(key.to_pkcs8_der().map_err(KeyError::damaged)?.as_bytes().to_vec().into())
    })
}

pub(crate) fn sec1(curve: Curve, scalar: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
    on_curve!(curve, nist => {
        nist::SecretKey::from_slice(scalar).map_err(KeyError::damaged)?.to_sec1_der().map_err(KeyError::damaged)
    })
}

pub(crate) fn sign(curve: Curve, scalar: &[u8], digest: &[u8], marshaling: Marshaling) -> Result<Vec<u8>> {
    on_curve!(curve, nist => {
        let key = nist::ecdsa::SigningKey::from_slice(scalar).map_err(KeyError::damaged)?;
        let signature: nist::ecdsa::Signature = key.sign_prehash(digest).map_err(KeyError::damaged)?;
        Ok(match marshaling {
            Marshaling::Asn1 => signature.to_der().as_bytes().to_vec(),
            Marshaling::Jws => signature.to_bytes().to_vec(),
        })
    })
}

pub(crate) fn verify(
    curve: Curve,
    point: &[u8],
    digest: &[u8],
    signature: &[u8],
    marshaling: Marshaling,
) -> Result<bool> {
    if marshaling == Marshaling::Asn1 && !is_pair_of_integers(signature) {
        return Err(KeyError::invalid("supplied signature is invalid"));
    }
    on_curve!(curve, nist => {
        let key = nist::ecdsa::VerifyingKey::from_sec1_bytes(point).map_err(KeyError::damaged)?;
        let signature = match marshaling {
            Marshaling::Asn1 => nist::ecdsa::Signature::from_der(signature),
            Marshaling::Jws => nist::ecdsa::Signature::from_slice(signature),
        };
        Ok(signature.is_ok_and(|signature| key.verify_prehash(digest, &signature).is_ok()))
    })
}

/// Integers that are out of range, as those of another curve, make a signature wrong but not malformed.
fn is_pair_of_integers(der: &[u8]) -> bool {
    use p256::pkcs8::der::Decode;
    use p256::pkcs8::der::asn1::IntRef;
    Vec::<IntRef<'_>>::from_der(der).is_ok_and(|integers| integers.len() == 2)
}
