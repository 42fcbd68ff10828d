//! Envelope encryption of secret versions. Each version has a single-use data key, wrapped under an epoch.
//!
//! Payload: suite (1), kind (1), key commitment (32), ciphertext, tag (16).
//! Wrapped: suite (1), kind of the wrapping key (1), epoch (4, big-endian), salt (32), wrapped key (32), tag (16).
//!
//! The payload does not depend on the wrapping key, so rewrapping leaves it unchanged. The kind byte of the wrapped
//! part defines the meaning of the number after it; other wrapping keys (per tenant and shred period) get their own
//! kind. GCM is not key-committing, so the payload starts with a commitment to the data key.

use keyward_model::{Entropy, Id, Secret, SecretBytes, VersionBlob};
use subtle::ConstantTimeEq;

use super::Keyring;
use crate::CryptoError;
use crate::aad::{Aad, Kind};
use crate::aead::{OnceKey, SALT, SUITE, TAG, strip_header};
use crate::kdf::derive_once;

/// A value under a data key.
const PAYLOAD: u8 = 0x02;

/// A data key under a key derived from an epoch key.
const BY_EPOCH: u8 = 0x03;

const COMMITMENT: usize = 32;

const LABEL: &str = "wrap";

impl Keyring {
    /// Seals the value of `version` of `secret` under a fresh data key, and wraps that key under the active epoch.
    pub fn seal_version(&self, secret: Id, version: u64, plaintext: &[u8], entropy: &dyn Entropy) -> VersionBlob {
        let aad = self.payload_aad(secret, version);
        let data_key = Secret::new(self.hedge.hedge(entropy, "data key", [aad.as_bytes(), plaintext]));
        let wrapped = self.wrap(secret, version, &data_key, entropy);
        let mut payload = Vec::with_capacity(2 + COMMITMENT + plaintext.len() + TAG);
        payload.extend_from_slice(&[SUITE, PAYLOAD]);
        payload.extend_from_slice(commitment(&data_key).expose());
        OnceKey::new(data_key).seal(aad.as_bytes(), plaintext, &mut payload);
        VersionBlob { wrapped, payload }
    }

    /// Decrypts the value of `version` of `secret`. Never panics on any input.
    ///
    /// # Errors
    /// [`CryptoError::Integrity`] if either part was modified or belongs to another version; otherwise
    /// [`CryptoError::Malformed`], [`CryptoError::UnknownSuite`], [`CryptoError::UnknownEpoch`] or
    /// [`CryptoError::DestroyedEpoch`].
    pub fn open_version(
        &self,
        secret: Id,
        version: u64,
        wrapped: &[u8],
        payload: &[u8],
    ) -> Result<SecretBytes, CryptoError> {
        let rest = strip_header(payload, PAYLOAD)?;
        let (stored, sealed) = rest.split_first_chunk::<COMMITMENT>().ok_or(CryptoError::Malformed)?;
        let data_key = self.unwrap(secret, version, wrapped)?;
        if !bool::from(commitment(&data_key).expose().ct_eq(stored)) {
            return Err(CryptoError::Integrity);
        }
        OnceKey::new(data_key).open(self.payload_aad(secret, version).as_bytes(), sealed)
    }

    /// Rewraps the data key under the active epoch, or returns `None` if it already uses that epoch. The payload is
    /// unchanged.
    ///
    /// # Errors
    /// See [`Keyring::open_version`].
    pub fn rewrap(
        &self,
        secret: Id,
        version: u64,
        wrapped: &[u8],
        entropy: &dyn Entropy,
    ) -> Result<Option<Vec<u8>>, CryptoError> {
        if wrap_epoch(wrapped) == Some(self.active_epoch()) {
            return Ok(None);
        }
        Ok(Some(self.wrap(secret, version, &self.unwrap(secret, version, wrapped)?, entropy)))
    }

    fn wrap(&self, secret: Id, version: u64, data_key: &Secret<[u8; 32]>, entropy: &dyn Entropy) -> Vec<u8> {
        let (epoch, prf) = self.sealing_epoch();
        let aad = self.wrap_aad(secret, version, epoch);
        let salt = self.hedge.hedge(entropy, LABEL, [aad.as_bytes(), data_key.expose()]);
        let mut out = Vec::with_capacity(6 + SALT + 32 + TAG);
        out.extend_from_slice(&[SUITE, BY_EPOCH]);
        out.extend_from_slice(&epoch.to_be_bytes());
        out.extend_from_slice(&salt);
        OnceKey::new(prf.derive(LABEL, &salt)).seal(aad.as_bytes(), data_key.expose(), &mut out);
        out
    }

    fn unwrap(&self, secret: Id, version: u64, wrapped: &[u8]) -> Result<Secret<[u8; 32]>, CryptoError> {
        let rest = strip_header(wrapped, BY_EPOCH)?;
        let (epoch, rest) = rest.split_first_chunk().ok_or(CryptoError::Malformed)?;
        let (salt, sealed) = rest.split_first_chunk::<SALT>().ok_or(CryptoError::Malformed)?;
        let epoch = u32::from_be_bytes(*epoch);
        let prf = self.opening_epoch(epoch)?;
        OnceKey::new(prf.derive(LABEL, salt)).open_key(self.wrap_aad(secret, version, epoch).as_bytes(), sealed)
    }

    fn payload_aad(&self, secret: Id, version: u64) -> Aad {
        let mut aad = Aad::new(self.domain, Kind::Payload);
        aad.field(&secret.0);
        aad.number(version);
        aad.field(b"value");
        aad
    }

    fn wrap_aad(&self, secret: Id, version: u64, epoch: u32) -> Aad {
        let mut aad = Aad::new(self.domain, Kind::Wrap);
        aad.field(&secret.0);
        aad.number(version);
        aad.field(b"value");
        aad.field(&[BY_EPOCH]);
        aad.number(epoch.into());
        aad
    }
}

/// Key commitment: an HKDF output that does not reveal the data key and for which no second key can be found.
fn commitment(data_key: &Secret<[u8; 32]>) -> Secret<[u8; COMMITMENT]> {
    derive_once(data_key.expose(), "commitment", &[0; 32])
}

/// Returns the epoch in a wrapped key's header, or `None` if it is not wrapped under an epoch. The value is not
/// authenticated.
pub fn wrap_epoch(wrapped: &[u8]) -> Option<u32> {
    strip_header(wrapped, BY_EPOCH).ok()?.first_chunk().copied().map(u32::from_be_bytes)
}
