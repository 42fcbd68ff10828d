//! A cache of decrypted rows whose keys are hashes. An entry is evicted when its row changes.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::runtime::app::App;
use crate::runtime::shared_limit::Share;

/// Most entries in the cache.
const ENTRIES_MAX: usize = 65_536;

/// Decrypted rows by key.
#[derive(Debug)]
pub struct RowCache<T>(RwLock<Cache<T>>);

#[derive(Debug)]
struct Cache<T> {
    by_key: HashMap<[u8; 32], Arc<T>, BuildPrefix>,
    /// Incremented on every row change, so that a value read before the change is not inserted after it.
    generation: u64,
    share: Share,
}

impl<T> Default for RowCache<T> {
    fn default() -> Self {
        Self::with_share(Share::whole(ENTRIES_MAX))
    }
}

impl<T> RowCache<T> {
    /// Creates a tenant's cache, which shares its limit with the other caches of this name.
    pub fn new(app: &App, name: &'static str) -> Self {
        Self::with_share(Share::new(app, name, ENTRIES_MAX))
    }

    fn with_share(share: Share) -> Self {
        Self(RwLock::new(Cache { by_key: HashMap::default(), generation: 0, share }))
    }

    /// Returns the cached value, if any, and the generation to pass to [`RowCache::put`] after reading the row.
    pub fn get(&self, key: &[u8; 32]) -> (Option<Arc<T>>, u64) {
        let cache = self.read();
        (cache.by_key.get(key).cloned(), cache.generation)
    }

    /// The generation of the rows.
    pub fn generation(&self) -> u64 {
        self.read().generation
    }

    /// Inserts a value, unless any row changed since `generation`.
    pub fn put(&self, key: [u8; 32], value: Arc<T>, generation: u64) {
        let mut cache = self.write();
        if cache.generation == generation {
            if cache.share.is_full(cache.by_key.len()) {
                cache.by_key.clear();
            }
            cache.by_key.insert(key, value);
        }
    }

    /// Evicts a changed row.
    pub fn invalidate(&self, key: &[u8]) {
        let mut cache = self.write();
        cache.generation += 1;
        if let Ok(key) = <[u8; 32]>::try_from(key) {
            cache.by_key.remove(&key);
        }
    }

    /// Evicts all rows.
    pub fn clear(&self) {
        let mut cache = self.write();
        cache.generation += 1;
        cache.by_key.clear();
    }

    fn read(&self) -> RwLockReadGuard<'_, Cache<T>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Cache<T>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Uses the first bytes of a key as its hash, since keys are already hashes.
#[derive(Debug, Default, Clone)]
struct BuildPrefix;

impl BuildHasher for BuildPrefix {
    type Hasher = Prefix;

    fn build_hasher(&self) -> Prefix {
        Prefix(0)
    }
}

struct Prefix(u64);

impl Hasher for Prefix {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        if let Some(first) = bytes.first_chunk::<8>() {
            self.0 = u64::from_le_bytes(*first);
        }
    }

    fn write_usize(&mut self, _: usize) {} // the length prefix of the array
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_value_is_not_cached() {
        let cache = RowCache::default();
        let (key, generation) = ([7; 32], cache.generation());
        cache.put(key, Arc::new(1), generation);
        assert_eq!(cache.get(&key).0.as_deref(), Some(&1));
        cache.invalidate(&key);
        assert_eq!(cache.get(&key).0, None);
        cache.put(key, Arc::new(1), generation);
        assert_eq!(cache.get(&key).0, None);
    }
}
