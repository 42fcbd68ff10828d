//! Mounts backed by an external store: their settings and their cached provider state.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use keyward_api::mounts::{StoreChange, StoreInfo};
use keyward_crypto::Keyring;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use parking_lot::RwLock;

use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::provider::ProviderOf;
use crate::request::Reply;
use crate::rows::works;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The part of an engine's declaration that describes its external store.
pub struct ExternalStore {
    /// The store's name: the type that its mounts are enabled with, also used in audit records.
    pub name: &'static str,
    /// The URI scheme of its secrets, without `://`.
    pub scheme: &'static str,
    /// The provider. Also set for stores whose secrets have no URIs, and so no
    /// [`provider`](crate::pipeline::endpoint::Engine::provider) on the engine.
    pub provider: ProviderOf,
    /// Validates the settings in a request against the store.
    pub validate: Validate,
    /// Describes a mount's settings and the store's status. Never includes a credential.
    pub describe: Describe,
}

/// Validates the settings of a request. Omitted settings keep their values from `mount`, if it
/// already exists.
pub type Validate =
    for<'a> fn(&'a Context<'a>, mount: Option<&'a Arc<Mount>>, store: &'a StoreChange) -> Reply<'a, ValidatedSettings>;
/// Describes the settings of a mount.
pub type Describe = for<'a> fn(&'a Context<'a>, &'a Arc<Mount>) -> Reply<'a, StoreInfo>;

/// Store settings that have been validated.
#[derive(Debug)]
pub struct ValidatedSettings {
    /// The type name of the engine that serves the mount.
    pub kind: &'static str,
    /// The KV version that clients see; `None` for a database engine.
    pub version: Option<&'static str>,
    /// The URI scheme, if it is not the [usual one](ExternalStore::scheme) of the store.
    pub scheme: Option<&'static str>,
    /// Whether they name another mount or namespace of the store than the settings that they replace.
    pub is_other_engine: bool,
    /// The store's location and trust settings for approvers, without credentials: before (empty if new), and after.
    pub locations: [String; 2],
    /// The serialized settings, which the engine reads back with [`settings`].
    pub settings: SecretBytes,
}

impl ValidatedSettings {
    /// Writes the settings under their mount and updates `mount`, which the caller writes afterwards.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn put(&self, draft: &mut Draft<'_>, mount: &mut Mount) -> Result<(), Refusal> {
        mount.kind = self.kind.into();
        if let Some(version) = self.version {
            mount.options.get_or_insert_default().insert("version".into(), version.into());
        }
        mount.store_revision += 1;
        Ok(draft.put(Table::Entries, &key(draft.keyring(), mount.id), Columns::default(), self.settings.expose())?)
    }
}

/// Reads the store settings of a mount.
///
/// # Errors
/// The server is sealed, or the settings are missing or cannot be read.
pub fn settings(worker: &Worker, mount: &Mount) -> Result<SecretBytes, Refusal> {
    let barrier = &worker.app.barrier;
    let found = match barrier.read(worker.reader(), Table::Entries, &key(&*barrier.keyring()?, mount.id))? {
        None => barrier.read(worker.reader(), Table::Works, &detached_key(mount.id))?,
        found => found,
    };
    found
        .map(|opened| opened.body)
        .ok_or_else(|| Refusal::internal("the external store settings of a mount are missing"))
}

/// Removes the store settings of a mount whose secrets are now stored locally.
///
/// # Errors
/// The row cannot be read.
pub fn remove_settings(draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
    let key = key(draft.keyring(), mount);
    Ok(draft.remove(Table::Entries, &key)?)
}

/// Removes the store settings that [`detach_settings`] moved, if there are any.
///
/// # Errors
/// The row cannot be read.
pub fn remove_detached_settings(draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
    Ok(draft.remove(Table::Works, &detached_key(mount))?)
}

/// Moves the store settings out of a mount's entries, or back. Once the mount is served as KV version 1, listings and
/// an upgrade would take the credentials for one of its secrets.
///
/// # Errors
/// The row cannot be read.
pub fn detach_settings(draft: &mut Draft<'_>, mount: Id, detach: bool) -> Result<(), Refusal> {
    let entry = (Table::Entries, key(draft.keyring(), mount));
    let detached = (Table::Works, detached_key(mount));
    let (from, to) = if detach { (entry, detached) } else { (detached, entry) };
    let Some(opened) = draft.get(from.0, &from.1)? else { return Ok(()) };
    draft.remove(from.0, &from.1)?;
    Ok(draft.put(to.0, &to.1, Columns::default(), opened.body.expose())?)
}

fn detached_key(mount: Id) -> Vec<u8> {
    [works::DETACHED_STORES, &mount.0[..]].concat()
}

/// The key of the settings row: an entry that is removed with the mount, under the empty name, which no secret has.
fn key(keyring: &Keyring, mount: Id) -> Vec<u8> {
    Tree { mount, leaves: Table::Entries }.key(keyring, "")
}

/// Per-mount provider state, such as connections and logins, shared by all threads. Cleared on seal.
#[derive(Default)]
pub struct ProviderCache {
    mounts: RwLock<HashMap<Id, CacheEntry>>,
    /// The number of stores that did not respond to their last request.
    pub failing: Arc<AtomicU64>,
}

/// The version of a mount's store settings, and the state built from them.
type CacheEntry = (u64, Arc<dyn Any + Send + Sync>);

impl ProviderCache {
    /// Returns the cached state of a mount, building it with `make` if the settings are new.
    ///
    /// # Errors
    /// The errors of `make`.
    pub fn get<T: Send + Sync + 'static>(
        &self,
        worker: &Worker,
        mount: &Mount,
        make: impl FnOnce(SecretBytes) -> Result<T, Refusal>,
    ) -> Result<Arc<T>, Refusal> {
        let known = self.mounts.read().get(&mount.id).cloned();
        if let Some(cached) =
            known.filter(|known| known.0 == mount.store_revision).and_then(|known| known.1.downcast().ok())
        {
            return Ok(cached);
        }

        let made = Arc::new(make(settings(worker, mount)?)?);
        let mounts = Arc::clone(&worker.tables()?.mounts);

        // Another thread may have built the state meanwhile, and all must use the same.
        let mut all = self.mounts.write();
        all.retain(|id, _| mounts.iter().any(|mount| mount.id == *id));
        if let Some((_, other)) = all.get(&mount.id).filter(|known| known.0 == mount.store_revision) {
            return Arc::clone(other)
                .downcast()
                .map_err(|_| Refusal::internal("two engines cached state for the same mount"));
        }

        if !worker.app.barrier.is_sealed() {
            all.insert(mount.id, (mount.store_revision, Arc::clone(&made) as Arc<dyn Any + Send + Sync>));
        }
        Ok(made)
    }

    /// Returns the state of a mount if it is cached.
    pub fn peek<T: Send + Sync + 'static>(&self, mount: &Mount) -> Option<Arc<T>> {
        let known = self.mounts.read().get(&mount.id).cloned();
        known.filter(|known| known.0 == mount.store_revision)?.1.downcast().ok()
    }

    /// Drops the state of all mounts but these.
    pub fn retain(&self, mounts: &[Arc<Mount>]) {
        let is_kept = |id: &Id| mounts.iter().any(|mount| mount.id == *id);
        self.mounts.write().retain(|id, _| is_kept(id));
    }

    /// Drops all cached state.
    pub fn clear(&self) {
        self.mounts.write().clear();
    }
}

impl NodeState for ProviderCache {
    fn on_seal(&self) {
        self.clear();
    }
}
