//! Cache of the parsed configurations and roles of mounts, with their keys and connections.
//!
//! After any change to the entries table, the next use reads the row and compares it with the bytes that were parsed.
//! So a cached value survives changes to other rows and never needs to be invalidated.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyward_model::{Id, SecretBytes, Table};
use keyward_state::Draft;
use parking_lot::RwLock;
use serde::de::DeserializeOwned;

use crate::error::Refusal;
use crate::rows;
use crate::rows::folder::{Folder, tree};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The table of users and roles, for caches that follow its generation.
pub(crate) const TABLE: Table = Table::Entries;
/// Maximum number of cached entries per mount. At the limit its roles are evicted; its configuration, which holds
/// fetched keys, stays.
const ENTRIES_MAX: usize = 4096;

/// The cached entries of one mount, by path.
type MountCache = HashMap<String, Arc<dyn Any + Send + Sync>>;

/// The cached entries of all mounts, shared by all threads.
#[derive(Default)]
struct Cache(RwLock<HashMap<Id, MountCache>>);

/// A row and its parsed content.
pub struct Parsed<T> {
    key: Vec<u8>,
    body: SecretBytes,
    /// The last generation of the entries table in which the row was verified to be unchanged.
    verified_generation: AtomicU64,
    value: T,
}

impl NodeState for Cache {
    fn on_seal(&self) {
        self.0.write().clear();
    }
}

/// Returns the parsed entry at a mount-relative `path`, from the state that this thread can read.
///
/// # Errors
/// The server is sealed, or the row cannot be read.
pub fn load<T: DeserializeOwned + Send + Sync + 'static>(
    worker: &Worker,
    mount: Id,
    path: &str,
) -> Result<Option<Arc<Parsed<T>>>, Refusal> {
    let barrier = &worker.app.barrier;
    let cache = &worker.app.state::<Cache>().0;
    let lookup = |all: &HashMap<Id, MountCache>| Arc::clone(all.get(&mount)?.get(path)?).downcast::<Parsed<T>>().ok();

    // Read the generation first: a concurrent change then makes the entry look stale, never falsely fresh.
    let generation = barrier.generations().of(Table::Entries);
    let entry = lookup(&cache.read());
    if entry.as_ref().is_some_and(|entry| entry.verified_generation.load(Ordering::Relaxed) == generation) {
        return Ok(entry);
    }

    let key = tree(mount).key(&*barrier.keyring()?, path);
    let Some(row) = barrier.read(worker.reader(), Table::Entries, &key)? else { return Ok(None) };
    let is_current = |entry: &Arc<Parsed<T>>| entry.key == key && entry.body.expose() == row.body.expose();
    if let Some(entry) = entry.filter(is_current) {
        entry.verified_generation.fetch_max(generation, Ordering::Relaxed);
        return Ok(Some(entry));
    }

    let value = rows::decode(row.body.expose())?;
    let tables = worker.tables()?;
    let mut all = cache.write();
    if let Some(entry) = lookup(&all).filter(is_current) {
        return Ok(Some(entry));
    }
    if barrier.is_sealed() {
        return Err(Refusal::Sealed); // the seal has cleared the cache, which must stay empty
    }

    if !all.contains_key(&mount) {
        all.retain(|id, _| tables.mounts.iter().any(|mount| mount.id == *id));
    }
    let entries = all.entry(mount).or_default();
    if entries.len() >= ENTRIES_MAX {
        entries.retain(|path, _| !path.contains('/'));
    }

    let entry = Arc::new(Parsed { key, body: row.body, verified_generation: AtomicU64::new(generation), value });
    entries.insert(path.to_owned(), Arc::<Parsed<T>>::clone(&entry));
    Ok(Some(entry))
}

impl<T: DeserializeOwned> Folder<T> {
    /// Like [`Folder::find`], for a value that is shared while the row has the same content, and that a later command
    /// can [confirm](Parsed::confirm).
    pub fn parsed(&self, worker: &Worker, mount: Id, name: &str) -> Result<Option<Arc<Parsed<T>>>, Refusal>
    where
        T: Send + Sync + 'static,
    {
        load(worker, mount, &self.path(name))
    }
}

impl<T> Parsed<T> {
    /// Checks, in the command that creates the token, that the row is unchanged since the login was verified against
    /// it.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the row was changed or deleted.
    pub fn confirm(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if draft.is_unchanged_since(Table::Entries, self.verified_generation.load(Ordering::Relaxed)) {
            return Ok(());
        }
        match draft.get(Table::Entries, &self.key)? {
            Some(row) if row.body.expose() == self.body.expose() => Ok(()),
            _ => Err(Refusal::unavailable("the role or the configuration changed during this login; try again")),
        }
    }
}

impl<T> std::ops::Deref for Parsed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
