//! Secrets of the KV engines.

use std::collections::BTreeMap;

use keyward_api::import::content::{self, Author, KvConfig, Version};
use keyward_model::{Secret, SecretBytes};
use sha2::{Digest as _, Sha256};

use crate::proto::Message;
use crate::snapshot::or_error;
use crate::{Error, Items, Mount, Snapshot};

/// A secret of KV 1.
#[derive(Debug)]
pub struct Kv1Secret {
    /// Path relative to the mount.
    pub path: String,
    /// The JSON object, as it was stored.
    pub value: SecretBytes,
}

/// A KV 2 secret with all retained versions.
#[derive(Debug)]
pub struct Kv2Secret {
    /// Path relative to the mount, without `data/`.
    pub path: String,
    /// Its settings and versions. OpenBao records no authors.
    pub metadata: content::Secret,
    /// The stored JSON objects by version, also of deleted ones. One that is missing from Vault's storage is absent.
    pub values: BTreeMap<u64, SecretBytes>,
}

impl Snapshot {
    /// The secrets of a KV 1 mount. [`Snapshot::entries`] returns their count.
    pub fn kv1_secrets(&self, mount: &Mount) -> Items<'_, Kv1Secret> {
        self.store.items(&mount.folder, |path, value| Ok(Kv1Secret { path: path.to_owned(), value }))
    }

    /// The settings of a KV 2 mount.
    ///
    /// # Errors
    /// [`Error::Entry`], [`Error::Spool`].
    pub fn kv2_config(&self, mount: &Mount) -> Result<KvConfig, Error> {
        let config = self.store.get(&format!("{}config", folder(mount)), |value| {
            let config = Message::parse(value.expose())?;
            Ok(KvConfig {
                max_versions: config.number_u32(1)?,
                cas_required: config.flag(2)?,
                delete_version_after: config.seconds(3)?.max(-1),
                metadata_cas_required: config.flag(400)?,
            })
        });
        Ok(config?.unwrap_or_default())
    }

    /// The secrets of a KV 2 mount. The order is that of their encrypted names, and the same in every snapshot of the mount.
    pub fn kv2_secrets(&self, mount: &Mount) -> Items<'_, Kv2Secret> {
        let folder = folder(mount);
        or_error(self.kv2_salt(mount, &folder).map(|salt| {
            self.store.items(&format!("{folder}metadata/"), move |_, value| {
                let mut secret = secret(&Message::parse(value.expose())?)?;
                for version in secret.metadata.versions.iter().filter(|version| !version.destroyed) {
                    // Vault stores each version under the salted hash of the secret's path and the version's number.
                    let salt = salt.as_ref().ok_or_else(|| Error::entry("is missing").at(&format!("{folder}salt")))?;
                    let named = Sha256::new_with_prefix(salt.expose())
                        .chain_update(format!("{}|{}", secret.path, version.number));
                    let hash = hex::encode(named.finalize());
                    let path = format!("{folder}versions/{}/{}", &hash[..3], &hash[3..]);
                    let value = self
                        .store
                        .get(&path, |value| Ok(Secret::new(Message::parse(value.expose())?.bytes(1)?.to_vec())))?;
                    secret.values.extend(value.map(|value| (version.number, value)));
                }

                Ok(secret)
            })
        }))
    }

    /// Returns the salt for version paths. Fails if the mount is still upgrading from KV 1 to KV 2, since secrets would
    /// be missed.
    fn kv2_salt(&self, mount: &Mount, folder: &str) -> Result<Option<Secret<String>>, Error> {
        let upgrading = format!("{folder}upgrading");
        let done = self.store.get(&upgrading, |value| Message::parse(value.expose())?.flag(2))?;

        // Entries outside the folder of KV 2 are secrets of KV 1 that have not been moved yet.
        if done != Some(true) && self.entries(mount)? != self.store.count(folder)? {
            return Err(Error::entry("shows that the upgrade from KV 1 is not finished; take a snapshot after it")
                .at(&upgrading));
        }
        self.store.text(&format!("{folder}salt"))
    }
}

fn folder(mount: &Mount) -> String {
    format!("{}{}/", mount.folder, mount.backend_uuid)
}

fn secret(stored: &Message<'_>) -> Result<Kv2Secret, Error> {
    let mut versions = BTreeMap::new();
    for pair in stored.messages(2)? {
        let number = pair.number(1)?;
        let metadata = pair.message(2)?.unwrap_or_default();
        let version = Version {
            number,
            created: metadata.time(1)?.unwrap_or_default(),
            deletion: metadata.time(2)?,
            destroyed: metadata.flag(3)?,
            created_by: author(&metadata, 4)?,
            deleted_by: author(&metadata, 5)?,
        };
        versions.insert(number, version);
    }

    let metadata = content::Secret {
        current: stored.number(3)?,
        oldest: stored.number(4)?,
        created: stored.time(5)?.unwrap_or_default(),
        updated: stored.time(6)?.unwrap_or_default(),
        settings: KvConfig {
            max_versions: stored.number_u32(7)?,
            cas_required: stored.flag(8)?,
            delete_version_after: stored.seconds(9)?,
            metadata_cas_required: stored.flag(400)?,
        },
        custom_metadata: stored.pairs(10)?,
        updated_by: author(stored, 11)?,
        metadata_version: stored.number(401)?,
        versions: versions.into_values().collect(),
    };
    Ok(Kv2Secret { path: stored.text(1)?, metadata, values: BTreeMap::new() })
}

fn author(of: &Message<'_>, field: u64) -> Result<Option<Author>, Error> {
    let Some(attribution) = of.message(field)? else { return Ok(None) };
    let entity_id = attribution.text(3)?;
    let client = if entity_id.is_empty() { attribution.text(4)? } else { entity_id };
    Ok(Some(Author { actor: attribution.text(1)?, operation: attribution.text(2)?, client }))
}
