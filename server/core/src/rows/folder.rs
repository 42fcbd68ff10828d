//! The named rows of a mount, in [`Table::Entries`], which an unmount removes. Names are case-sensitive.
//!
//! The functions take a whole path, for rows that are not JSON or whose type does not matter. All errors are those of
//! [`Records`].

use std::any::Any;
use std::sync::Arc;

use keyward_crypto::Keyring;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::tree::{Tree, join};
use keyward_state::{Columns, Draft};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Applied, Records, Rows, cache};
use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// The rows of one type in a folder that each mount of an engine has.
///
/// ```text
/// const ROLES: Folder<Role> = Folder::new("roles").limited();
/// ROLES.get(draft, mount, name)?
/// ```
#[derive(Debug)]
pub struct Folder<T> {
    /// Its path in the mount, without a final slash.
    pub name: &'static str,
    records: Records<T>,
}

impl<T> Folder<T> {
    /// The top of the mount, where the name of a row is its whole path.
    pub const TOP: Self = Self::new("");

    /// Declares a folder.
    pub const fn new(name: &'static str) -> Self {
        Self { name, records: Records::new(Table::Entries) }
    }

    /// Refuses a row above 1 MiB, unless the stored one is above that too. Not for rows that the server itself changes,
    /// since a rotation or revocation must not fail for its size.
    pub const fn limited(mut self) -> Self {
        self.records.storage.is_limited = true;
        self
    }

    /// The key of a row.
    pub fn key(&self, keyring: &Keyring, mount: Id, name: &str) -> Vec<u8> {
        tree(mount).key(keyring, &join(self.name, name))
    }

    /// The start of the keys of its rows.
    pub fn prefix(&self, keyring: &Keyring, mount: Id) -> Id {
        keyring.names().folder(mount, self.name.as_bytes())
    }

    /// The sorted names in the applied state.
    pub fn names(&self, worker: &Worker, mount: Id) -> Result<Vec<String>, Refusal> {
        names(worker, mount, self.name)
    }

    /// Whether a row exists.
    pub fn exists(&self, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<bool, Refusal> {
        let key = self.key(draft.keyring(), mount, name);
        Ok(draft.exists(Table::Entries, &key)?)
    }

    /// Removes a row, if it exists.
    pub fn remove(&self, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<(), Refusal> {
        remove(draft, mount, &join(self.name, name))
    }

    /// Returns the result of `load`, and keeps it until the row changes. Use one type `V` for a row.
    pub fn cached<V: Any + Send + Sync>(
        &self,
        worker: &Worker,
        mount: Id,
        name: &str,
        load: &dyn Fn() -> Result<Option<V>, Refusal>,
    ) -> Result<Option<Arc<V>>, Refusal> {
        let load = || Ok(load()?.map(|value| Arc::new(value) as cache::Value));
        let Some(value) = cache::get_or_load(worker, (mount, self.name), name, &load)? else { return Ok(None) };
        value.downcast().map(Some).map_err(|_| Refusal::internal("a row is cached as two types"))
    }
}

impl<T: DeserializeOwned> Folder<T> {
    /// Reads a row.
    pub fn get(&self, rows: &mut dyn Rows, mount: Id, name: &str) -> Result<Option<T>, Refusal> {
        let key = self.key(rows.keyring(), mount, name);
        self.records.get(rows, &key)
    }

    /// Reads a row of the applied state.
    pub fn find(&self, worker: &Worker, mount: Id, name: &str) -> Result<Option<T>, Refusal> {
        self.get(&mut Applied::of(worker)?, mount, name)
    }

    /// The path of a row in its mount.
    pub(crate) fn path(&self, name: &str) -> String {
        join(self.name, name)
    }

    /// Reads all rows, in no particular order.
    pub fn all(&self, rows: &mut dyn Rows, mount: Id) -> Result<Vec<T>, Refusal> {
        let prefix = self.prefix(rows.keyring(), mount);
        self.records.all(rows, &prefix.0)
    }
}

impl<T: Serialize> Folder<T> {
    /// Inserts or replaces a row.
    pub fn put(&self, draft: &mut Draft<'_>, mount: Id, name: &str, value: &T) -> Result<(), Refusal> {
        self.put_with(draft, mount, name, Columns::default(), value)
    }

    /// Like [`Folder::put`], with index columns.
    pub fn put_with(
        &self,
        draft: &mut Draft<'_>,
        mount: Id,
        name: &str,
        columns: Columns,
        value: &T,
    ) -> Result<(), Refusal> {
        let path = join(self.name, name);
        let key = tree(mount).key(draft.keyring(), &path);
        self.records.put_with(draft, &key, columns, value)?;
        Ok(tree(mount).add_folders(draft, &path)?)
    }
}

/// The sorted names in a folder of the applied state.
pub fn names(worker: &Worker, mount: Id, folder: &str) -> Result<Vec<String>, Refusal> {
    Ok(tree(mount).list(&*worker.app.barrier.keyring()?, worker.reader(), folder)?)
}

/// Reads the body of a row.
pub fn get_body(rows: &mut dyn Rows, mount: Id, path: &str) -> Result<Option<SecretBytes>, Refusal> {
    let key = tree(mount).key(rows.keyring(), path);
    Ok(rows.row(Table::Entries, &key)?.map(|row| row.body))
}

/// Inserts or replaces the body of a row.
pub fn put_body(draft: &mut Draft<'_>, mount: Id, path: &str, body: &[u8]) -> Result<(), Refusal> {
    tree(mount).add_folders(draft, path)?;
    let key = tree(mount).key(draft.keyring(), path);
    Ok(draft.put(Table::Entries, &key, Columns::default(), body)?)
}

/// Removes a row, if it exists, and the folders that it leaves empty.
pub fn remove(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<(), Refusal> {
    let key = tree(mount).key(draft.keyring(), path);
    draft.remove(Table::Entries, &key)?;
    Ok(tree(mount).remove_empty_folders(draft, path)?)
}

/// The names of a mount's rows.
pub const fn tree(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}
