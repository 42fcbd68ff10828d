//! Records of key services. The service encrypts a random key, and that key wraps the root key as a key file's does.

use keyward_crypto::{KeyFileSeal, RootKey};
use keyward_model::{Entropy, Id, Secret, SecretBytes, Timestamp};
use serde::{Deserialize, Serialize};

use super::{KEY_FILE, OpenError, SealName, SealRecord};
use crate::error::StateError;

/// The number of earlier keys that a record lists.
const EARLIER_KEYS_MAX: usize = 32;

/// A key as a key service encrypted it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptedKey {
    /// The id of the service's key, with its version if the service tells it.
    pub key: String,
    /// The ciphertext, base64.
    pub ciphertext: String,
    /// The keys that this seal had before, each with the time of its replacement. Older backups need them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<(String, Timestamp)>,
}

/// Gives `record` the earlier keys of the one that it replaces among `stored`.
pub(super) fn with_earlier_keys(mut record: SealRecord, stored: &[SealRecord], now: Timestamp) -> SealRecord {
    let old = stored.iter().find(|old| old.name() == record.name() && old.name().is_rewrapped());
    if let Some((old, new)) = old.and_then(|old| old.service.as_ref()).zip(record.service.as_mut()) {
        let replaced = old.earlier.iter().cloned().chain([(old.key.clone(), now)]);
        new.earlier = replaced.filter(|(key, _)| *key != new.key).collect();
        new.earlier.drain(..new.earlier.len().saturating_sub(EARLIER_KEYS_MAX));
    }
    record
}

/// A new key for the record of a key service.
#[derive(Debug)]
pub struct ServiceKey {
    /// The service.
    pub name: SealName,
    /// The installation that the ciphertext is bound to.
    pub domain: Id,
    /// The key.
    pub key: Secret<[u8; 32]>,
    /// The same key, encrypted by the service.
    pub encrypted: EncryptedKey,
}

impl ServiceKey {
    /// Wraps `root`.
    ///
    /// # Errors
    /// Wrapping fails.
    pub fn wrap(self, root: &RootKey, entropy: &dyn Entropy) -> Result<SealRecord, StateError> {
        let record = super::record(&KeyFileSeal::new(self.key), root, self.domain, (1, 1), false, entropy)?;
        Ok(SealRecord { kind: self.name.to_string(), service: Some(self.encrypted), ..record })
    }
}

impl SealRecord {
    /// Unwraps the root key with the key that the service decrypted from [`SealRecord::service`].
    ///
    /// # Errors
    /// As [`SealRecord::unlock`].
    pub fn unlock_with_service_key(&self, domain: Id, key: SecretBytes) -> Result<RootKey, OpenError> {
        Self { kind: KEY_FILE.to_owned(), ..self.clone() }.unlock(domain, &[key])
    }
}
