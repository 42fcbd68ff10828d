//! A whole key in Vault's format: the `backup` of the API, and the entries `policy/<name>` and `archive/<name>` of
//! Vault's storage.

mod entry;
mod policy;

use std::collections::BTreeMap;

use base64::Engine;
use keyward_model::{Secret, SecretBytes, Timestamp};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::error::{KeyError, Result};
use crate::text::BASE64;
use crate::{KeyVersion, Parameters, decode_base64};

/// The most versions that a backup may hold. A restore writes them all in one command.
pub const BACKUP_VERSIONS_MAX: u32 = 10_000;

/// A key with its settings and all its versions.
///
/// A parsed backup has valid material, every version from `max(min_available_version, 1)` to the latest, and minimum
/// versions within that range. Its name is not checked. `keyward migrate open` sends the serde form, which is read
/// without these checks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the settings are those of the API")]
pub struct Backup {
    pub name: String,
    pub parameters: Parameters,
    pub versions: BTreeMap<u32, KeyVersion>,
    /// 0 if the key was never trimmed.
    pub min_available_version: u32,
    pub min_decryption_version: u32,
    /// 0 if not set.
    pub min_encryption_version: u32,
    pub deletion_allowed: bool,
    pub exportable: bool,
    pub allow_plaintext_backup: bool,
    /// In seconds; 0 if the key does not rotate by schedule.
    pub auto_rotate_period: u64,
    pub imported: bool,
    /// `allow_rotation` of an import.
    pub allow_imported_key_rotation: bool,
    pub soft_deleted: bool,
    pub backup_info: Option<BackupEvent>,
    pub restore_info: Option<BackupEvent>,
}

/// The last backup or restore of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEvent {
    /// The time of the request.
    pub time: Timestamp,
    /// The latest version at that time.
    pub version: u32,
}

impl Backup {
    /// Parses the base64 text that `backup/<name>` of Keyward, Vault or OpenBao returned.
    pub fn parse(text: &str) -> Result<Self> {
        let json = decode_base64(text.trim()).map_err(|error| KeyError::invalid(format!("invalid backup: {error}")))?;
        let json = SecretBytes::new(json);
        let document: policy::Document<'_> = from_json(json.expose())?;
        policy::read(document.policy, &document.archived_keys.unwrap_or_default())
    }

    /// Parses the two entries of Vault's storage. The archive is needed for versions below the minimum for decryption.
    pub fn from_storage(policy: &[u8], archive: Option<&[u8]>) -> Result<Self> {
        policy::read(from_json(policy)?, &archive.map(from_json).transpose()?.unwrap_or_default())
    }

    /// The name of a stored policy's key type, if Keyward does not have that type.
    pub fn unsupported_type(policy: &[u8]) -> Option<String> {
        from_json::<policy::Policy<IgnoredAny>>(policy).ok()?.key_type().err()
    }

    /// Returns the text that [`Self::parse`] and Vault's `restore` read. Does not check `exportable`.
    pub fn encode(&self) -> Result<Secret<String>> {
        Ok(Secret::new(BASE64.encode(policy::write(self)?.expose())))
    }

    /// The number of the newest version.
    pub fn latest_version(&self) -> u32 {
        self.versions.last_key_value().map_or(0, |(number, _)| *number)
    }
}

/// The message leaves out serde's, which can quote key material.
fn from_json<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| {
        let cause = if error.is_eof() { "its JSON is cut off" } else { "it is not the JSON of a transit key" };
        KeyError::invalid(format!("invalid backup: {cause} (line {}, column {})", error.line(), error.column()))
    })
}
