//! Encryption and decryption.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use chacha20poly1305::aead::AeadInOut;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use keyward_model::{Entropy, SecretBytes};

use super::{CONVERGENT_VERSION, KeyVersion, once};
use crate::error::{KeyError, Result};
use crate::key_type::Family;
use crate::text::{self, BASE64};
use crate::{HashAlgorithm, KeyType, Versioned, WrappingHash, decode_base64, rsa_key};

const TAG_BYTES: usize = 16;
/// Convergent encryption derives two more keys of this size: for nonces without associated data, and with it.
const NONCE_KEY_BYTES: usize = 32;

impl KeyVersion {
    /// Returns `vault:v<version>:<ciphertext>`.
    pub fn encrypt(
        &self,
        version: u32,
        plaintext: &[u8],
        context: &[u8],
        associated_data: &[u8],
        entropy: &dyn Entropy,
    ) -> Result<String> {
        let key_type = self.parameters.key_type;
        let ciphertext = match key_type.family() {
            Family::Aead { key_bytes } => self.seal(key_bytes, plaintext, context, associated_data, entropy)?,
            Family::Rsa { .. } => {
                self.refuse_associated_data(associated_data)?;
                rsa_key::encrypt(&self.material.public, WrappingHash::Sha256, plaintext)?
            }
            _ => return Err(KeyError::invalid(format!("message encryption not supported for key type {key_type}"))),
        };
        Ok(text::versioned(version, &ciphertext, &BASE64))
    }

    /// Returns the plaintext.
    pub fn decrypt(&self, ciphertext: Versioned<'_>, context: &[u8], associated_data: &[u8]) -> Result<SecretBytes> {
        let key_type = self.parameters.key_type;
        if !key_type.supports_encryption() {
            return Err(KeyError::invalid(format!("message decryption not supported for key type {key_type}")));
        }

        let ciphertext = decode_base64(ciphertext.encoded)
            .map_err(|_| KeyError::invalid("invalid ciphertext: could not decode base64"))?;
        if let Family::Aead { key_bytes } = key_type.family() {
            return self.open(key_bytes, &ciphertext, context, associated_data);
        }

        self.refuse_associated_data(associated_data)?;
        if !self.has_private_key() {
            return Err(KeyError::failed("cannot decrypt ciphertext, key version does not have a private counterpart"));
        }

        self.rsa()?
            .decrypt(WrappingHash::Sha256, &ciphertext)
            .ok_or_else(|| KeyError::failed("failed to RSA decrypt the ciphertext: crypto/rsa: decryption error"))
    }

    fn refuse_associated_data(&self, associated_data: &[u8]) -> Result<()> {
        if associated_data.is_empty() {
            return Ok(());
        }
        let key_type = self.parameters.key_type;
        Err(KeyError::invalid(format!("'associated_data' provided for non-AEAD cipher suite {key_type}")))
    }

    fn seal(
        &self,
        key_bytes: usize,
        plaintext: &[u8],
        context: &[u8],
        associated_data: &[u8],
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>> {
        let convergent = self.parameters.convergent;
        if convergent && self.convergent_version != CONVERGENT_VERSION {
            return Err(KeyError::invalid(format!(
                "this key version uses version {} of convergent encryption, which is not safe: rotate the key",
                self.convergent_version
            )));
        }
        let length = key_bytes + if convergent { 2 * NONCE_KEY_BYTES } else { 0 };
        let derived = self.parameters.kdf.map(|kdf| self.derive(kdf, context, length)).transpose()?;
        let keys = derived.as_ref().map(|derived| derived.expose().split_at(key_bytes));

        let nonce_bytes = self.nonce_bytes();
        let mut sealed = Vec::with_capacity(nonce_bytes + plaintext.len() + TAG_BYTES);
        sealed.resize(nonce_bytes, 0);
        match keys {
            Some((_, nonce_keys)) if convergent => {
                sealed.copy_from_slice(&self.convergent_nonce(nonce_keys, plaintext, associated_data)?[..nonce_bytes]);
            }
            _ => entropy.fill(&mut sealed),
        }
        sealed.extend_from_slice(plaintext);
        let (nonce, message) = sealed.split_at_mut(nonce_bytes);
        let tag = self.with_cipher(keys.map(|(key, _)| key), |cipher| cipher.seal(nonce, associated_data, message))?;
        sealed.extend_from_slice(&tag.ok_or_else(|| KeyError::invalid("the plaintext is too long"))?);
        Ok(sealed)
    }

    /// Two messages that share a nonce reveal the key of the tag, even if only their associated data differs.
    fn convergent_nonce(&self, nonce_keys: &[u8], plaintext: &[u8], associated_data: &[u8]) -> Result<Vec<u8>> {
        // With only one key, a chosen plaintext could have the nonce of another that has associated data.
        let (plain_key, associated_key) = nonce_keys.split_at(NONCE_KEY_BYTES);
        if associated_data.is_empty() || !self.nonce_covers_associated_data {
            return HashAlgorithm::Sha256.hmac(plain_key, plaintext);
        }
        let key = SecretBytes::new(HashAlgorithm::Sha256.hmac(associated_key, associated_data)?);
        HashAlgorithm::Sha256.hmac(key.expose(), plaintext)
    }

    fn open(&self, key_bytes: usize, sealed: &[u8], context: &[u8], associated_data: &[u8]) -> Result<SecretBytes> {
        if self.convergent_version == 1 {
            return Err(KeyError::invalid(
                "this key version uses version 1 of convergent encryption, whose ciphertexts do not hold their nonce: \
                 decrypt them with Vault and encrypt them again",
            ));
        }

        let derived = self.parameters.kdf.map(|kdf| self.derive(kdf, context, key_bytes)).transpose()?;
        let (nonce, message) = sealed
            .split_at_checked(self.nonce_bytes())
            .ok_or_else(|| KeyError::invalid("invalid ciphertext length"))?;
        let mut plaintext = SecretBytes::new(message.to_vec());
        let key = derived.as_ref().map(|key| key.expose().as_slice());
        self.with_cipher(key, |cipher| cipher.open(nonce, associated_data, plaintext.expose_mut()))?
            .ok_or(match self.parameters.key_type {
                KeyType::Aes128Gcm96 | KeyType::Aes256Gcm96 => crate::error::AES_NOT_AUTHENTIC,
                _ => crate::error::CHACHA_NOT_AUTHENTIC,
            })
            .map_err(KeyError::invalid)?;
        Ok(plaintext)
    }

    fn nonce_bytes(&self) -> usize {
        if self.parameters.key_type == KeyType::XChaCha20Poly1305 { 24 } else { aead::NONCE_LEN }
    }

    /// Calls `operation` with the cipher of the derived key, or else of the version's own key.
    fn with_cipher<T>(&self, derived: Option<&[u8]>, operation: impl FnOnce(Cipher<'_>) -> T) -> Result<T> {
        let key = derived.unwrap_or(&self.material.private);
        let algorithm = match self.parameters.key_type {
            KeyType::Aes128Gcm96 => &aead::AES_128_GCM,
            KeyType::Aes256Gcm96 => &aead::AES_256_GCM,
            KeyType::ChaCha20Poly1305 => &aead::CHACHA20_POLY1305,
            _ => {
                let cipher = XChaCha20Poly1305::new_from_slice(key).map_err(KeyError::damaged)?;
                return Ok(operation(Cipher::Extended(&cipher)));
            }
        };
        let prepare = || UnboundKey::new(algorithm, key).map(LessSafeKey::new).map_err(KeyError::damaged);

        Ok(match derived {
            Some(_) => operation(Cipher::Standard(&prepare()?)),
            None => operation(Cipher::Standard(once(&self.parsed.aead, prepare)?)),
        })
    }
}

/// AWS-LC has no cipher with an extended nonce.
#[derive(Clone, Copy)]
enum Cipher<'a> {
    Standard(&'a LessSafeKey),
    Extended(&'a XChaCha20Poly1305),
}

impl Cipher<'_> {
    /// Encrypts `message` in place and returns the tag.
    fn seal(self, nonce: &[u8], associated_data: &[u8], message: &mut [u8]) -> Option<[u8; TAG_BYTES]> {
        match self {
            Self::Standard(key) => {
                let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
                let tag = key.seal_in_place_separate_tag(nonce, Aad::from(associated_data), message).ok()?;
                tag.as_ref().try_into().ok()
            }
            Self::Extended(key) => {
                let nonce = XNonce::try_from(nonce).ok()?;
                key.encrypt_inout_detached(&nonce, associated_data, message.into()).ok().map(Into::into)
            }
        }
    }

    /// Replaces ciphertext and tag with the plaintext.
    fn open(self, nonce: &[u8], associated_data: &[u8], message: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Standard(key) => {
                let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
                let length = key.open_in_place(nonce, Aad::from(associated_data), message).ok()?.len();
                message.truncate(length);
                Some(())
            }
            Self::Extended(key) => key.decrypt_in_place(&XNonce::try_from(nonce).ok()?, associated_data, message).ok(),
        }
    }
}
