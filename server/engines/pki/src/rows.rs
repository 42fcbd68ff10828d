//! The rows of a PKI mount, in [`Table::Entries`], which an unmount removes.
//!
//! | path | content |
//! |---|---|
//! | `authority` | a [`Config`](crate::authority::Config); every change of a key or an issuer rewrites it |
//! | `keys/<id>`, `issuers/<id>` | a [`Key`](crate::authority::Key); an [`Issuer`](crate::authority::Issuer) |
//! | `roles/<name>` | a [`Role`](crate::role::Role) |

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockWriteGuard};

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The most rows in the cache, of all mounts. Others are read again.
const CACHED_ROWS_MAX: usize = 4096;

pub(crate) fn tree(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

/// Returns the sorted names in a folder of the applied state.
pub(crate) fn list(worker: &Worker, mount: Id, folder: &str) -> Result<Vec<String>, Refusal> {
    Ok(tree(mount).list(&*worker.app.barrier.keyring()?, worker.reader(), folder)?)
}

/// Reads a row of the applied state.
pub(crate) fn find<T: DeserializeOwned>(worker: &Worker, mount: Id, path: &str) -> Result<Option<T>, Refusal> {
    find_body(worker, mount, path)?.as_ref().map(decode).transpose()
}

pub(crate) fn find_body(worker: &Worker, mount: Id, path: &str) -> Result<Option<SecretBytes>, Refusal> {
    let barrier = &worker.app.barrier;
    let row_key = tree(mount).key(&*barrier.keyring()?, path);
    Ok(barrier.read(worker.reader(), Table::Entries, &row_key)?.map(|row| row.body))
}

/// Returns the result of `load`, and keeps it until the row at `path` changes.
pub(crate) fn cached<T: Any + Send + Sync>(
    worker: &Worker,
    mount: Id,
    path: &str,
    load: &dyn Fn() -> Result<Option<T>, Refusal>,
) -> Result<Option<Arc<T>>, Refusal> {
    let (cache, row_key) = (worker.app.state::<Cache>(), tree(mount).key(&*worker.app.barrier.keyring()?, path));
    // The slot exists before the row is read, so a change in between discards the result with it.
    let slot = cache.slot(&row_key);
    if let Some(found) = slot.get().and_then(|found| Arc::clone(found).downcast::<T>().ok()) {
        return Ok(Some(found));
    }
    let Some(loaded) = load()?.map(Arc::new) else {
        cache.write().remove(&row_key);
        return Ok(None);
    };
    slot.set(Arc::<T>::clone(&loaded)).ok();
    Ok(Some(loaded))
}

/// Reads a row as the draft sees it.
pub(crate) fn get<T: DeserializeOwned>(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<Option<T>, Refusal> {
    get_body(draft, mount, path)?.as_ref().map(decode).transpose()
}

pub(crate) fn get_body(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<Option<SecretBytes>, Refusal> {
    let row_key = tree(mount).key(draft.keyring(), path);
    Ok(draft.get(Table::Entries, &row_key)?.map(|row| row.body))
}

pub(crate) fn put(draft: &mut Draft<'_>, mount: Id, path: &str, value: &impl Serialize) -> Result<(), Refusal> {
    put_with(draft, mount, path, Columns::default(), value)
}

pub(crate) fn put_with(
    draft: &mut Draft<'_>,
    mount: Id,
    path: &str,
    columns: Columns,
    value: &impl Serialize,
) -> Result<(), Refusal> {
    tree(mount).add_folders(draft, path)?;
    let row_key = tree(mount).key(draft.keyring(), path);
    // Room for an RSA key, since a buffer that grows leaves copies behind.
    let mut body = SecretBytes::new(Vec::with_capacity(if path.starts_with("keys/") { 16 << 10 } else { 2 << 10 }));
    serde_json::to_writer(body.expose_mut(), value).map_err(|error| Refusal::internal(error.to_string()))?;
    Ok(draft.put(Table::Entries, &row_key, columns, body.expose())?)
}

pub(crate) fn remove(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<(), Refusal> {
    let row_key = tree(mount).key(draft.keyring(), path);
    draft.remove(Table::Entries, &row_key)?;
    Ok(tree(mount).remove_empty_folders(draft, path)?)
}

pub(crate) fn decode<T: DeserializeOwned>(body: &SecretBytes) -> Result<T, Refusal> {
    serde_json::from_slice(body.expose()).map_err(|error| Refusal::damaged("row of a PKI mount", error))
}

type Slot = Arc<OnceLock<Arc<dyn Any + Send + Sync>>>;

struct Cache {
    slots: RwLock<HashMap<Vec<u8>, Slot>>,
    share: Share,
}

impl Cache {
    fn slot(&self, row_key: &[u8]) -> Slot {
        if let Some(slot) = self.slots.read().unwrap_or_else(PoisonError::into_inner).get(row_key) {
            return Arc::clone(slot);
        }
        let mut slots = self.write();
        if self.share.is_full(slots.len()) {
            slots.clear();
        }
        Arc::clone(slots.entry(row_key.to_vec()).or_default())
    }

    fn write(&self) -> RwLockWriteGuard<'_, HashMap<Vec<u8>, Slot>> {
        self.slots.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeState for Cache {
    fn new(app: &App) -> Self {
        Self { slots: RwLock::default(), share: Share::new(app, "pki rows", CACHED_ROWS_MAX) }
    }

    fn on_seal(&self) {
        self.write().clear();
    }

    fn on_row_change(&self, table: Table, row_key: &[u8]) {
        if table == Table::Entries {
            self.write().remove(row_key);
        }
    }

    fn on_snapshot(&self) {
        self.write().clear();
    }
}
