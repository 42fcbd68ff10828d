//! The rows of an SSH mount, in [`Table::Entries`], which an unmount removes.
//!
//! | path | content |
//! |---|---|
//! | `config/ca` | the [`Authority`](crate::authority::Authority) |
//! | `roles/<name>` | a [`Role`](crate::role::Role) |
//! | `certs/<serial>` | a [`Record`](crate::records::Record) |

use keyward_core::error::Refusal;
use keyward_core::pipeline::import::state_of;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The sorted names in a folder.
pub(crate) fn list(worker: &Worker, mount: Id, folder: &str) -> Result<Vec<String>, Refusal> {
    Ok(tree(mount).list(&*worker.app.barrier.keyring()?, worker.reader(), folder)?)
}

/// Reads a row of the applied state.
pub(crate) fn find<T: DeserializeOwned>(worker: &Worker, mount: Id, path: &str) -> Result<Option<T>, Refusal> {
    let barrier = &worker.app.barrier;
    let key = tree(mount).key(&*barrier.keyring()?, path);
    barrier.read(worker.reader(), Table::Entries, &key)?.map(|row| decode(row.body.expose())).transpose()
}

/// Reads a row as the draft sees it.
pub(crate) fn get<T: DeserializeOwned>(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<Option<T>, Refusal> {
    let key = tree(mount).key(draft.keyring(), path);
    draft.get(Table::Entries, &key)?.map(|row| decode(row.body.expose())).transpose()
}

pub(crate) fn put(draft: &mut Draft<'_>, mount: Id, path: &str, value: &impl Serialize) -> Result<(), Refusal> {
    tree(mount).add_folders(draft, path)?;
    let key = tree(mount).key(draft.keyring(), path);
    Ok(draft.put(Table::Entries, &key, Columns::default(), state_of(value)?.expose())?)
}

pub(crate) fn remove(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<(), Refusal> {
    let key = tree(mount).key(draft.keyring(), path);
    draft.remove(Table::Entries, &key)?;
    Ok(tree(mount).remove_empty_folders(draft, path)?)
}

pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::damaged("row of an SSH mount", error))
}

const fn tree(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}
