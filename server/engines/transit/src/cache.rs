//! The keys in use, decrypted and parsed. A key is evicted before the change of its row is acknowledged.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock};

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_transit_keys::KeyVersion;

use crate::key::{Key, changed_meanwhile};
use crate::rows::{self, KEYS, VERSIONS};

/// The most cached versions of one key. Others are read again.
const CACHED_VERSIONS_MAX: usize = 16;

/// A key, and the versions that were used since it last changed.
pub(crate) struct CachedKey {
    mount: Id,
    key: Key,
    versions: RwLock<HashMap<u32, Arc<KeyVersion>>>,
}

/// Returns a key of the applied state.
pub(crate) fn find(worker: &Worker, mount: Id, name: &str) -> Result<Option<Arc<CachedKey>>, Refusal> {
    let load = || Ok(KEYS.find(worker, mount, name)?.map(|key| CachedKey { mount, key, versions: RwLock::default() }));
    KEYS.cached(worker, mount, name, &load)
}

impl CachedKey {
    /// Returns one of the key's stored versions.
    pub(crate) fn version(&self, worker: &Worker, number: u32) -> Result<Arc<KeyVersion>, Refusal> {
        if let Some(version) = self.versions.read().unwrap_or_else(PoisonError::into_inner).get(&number) {
            return Ok(Arc::clone(version));
        }
        let version = VERSIONS.find(worker, self.mount, &rows::version_name(self.key.id, number))?;
        let version = Arc::new(version.ok_or_else(changed_meanwhile)?);
        let mut versions = self.versions.write().unwrap_or_else(PoisonError::into_inner);
        if versions.len() >= CACHED_VERSIONS_MAX {
            versions.clear();
        }
        versions.insert(number, Arc::clone(&version));
        Ok(version)
    }
}

impl Deref for CachedKey {
    type Target = Key;

    fn deref(&self) -> &Key {
        &self.key
    }
}
