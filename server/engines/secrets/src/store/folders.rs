//! The names in the small folders that searches have visited. No decision about a caller is kept.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::row_cache::{RowCache, text_bytes};
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::{Id, Table};
use keyward_state::tree::Tree;

/// The most secrets, or subfolders, of a folder that is cached. They are read without yielding.
const NAMES_MAX: usize = 256;

/// A folder's names in one table, in the order of their rows; `None` if it has too many.
type Names = Option<Vec<String>>;

struct FolderCache(RowCache<Names>);

/// Like [`Tree::leaves_after`], without the rows.
pub(super) fn names_after(
    worker: &Worker,
    keys: &Keyring,
    tree: Tree,
    folder: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, Refusal> {
    let cached = load(worker, keys, tree, folder)?;
    if let Some(names) = &*cached {
        let Some(after) = after else { return Ok(names.iter().take(limit).cloned().collect()) };
        if let Some(position) = names.iter().position(|name| name == after) {
            return Ok(names.iter().skip(position + 1).take(limit).cloned().collect());
        }
    }

    // The folder is large, or `after` was deleted, so that only its row key tells where to continue.
    read(worker, keys, tree, folder, after, limit)
}

/// Like [`Tree::folder_after`].
pub(super) fn folder_after(
    worker: &Worker,
    keys: &Keyring,
    mount: Id,
    top: &str,
    folder: &str,
    descend: bool,
) -> Result<Option<String>, Refusal> {
    let folders = Tree { mount, leaves: Table::Folders };
    let next = |parent: &str, after: Option<&str>| {
        names_after(worker, keys, folders, parent, after, 1).map(|names| names.into_iter().next())
    };
    Tree::folder_after_with(next, top, folder, descend)
}

fn load(worker: &Worker, keys: &Keyring, tree: Tree, folder: &str) -> Result<Arc<Names>, Refusal> {
    let cache = &worker.app.state::<FolderCache>().0;
    let key = cache_key(tree.leaves, &keys.names().folder(tree.mount, folder.as_bytes()).0);
    let (cached, generation) = cache.get(&key);
    if let Some(names) = cached {
        return Ok(names);
    }

    // Loaded after the generation, so that no name is cached after a seal.
    let keys = worker.app.barrier.keyring()?;
    let names = read(worker, &keys, tree, folder, None, NAMES_MAX + 1)?;
    let names = Arc::new((names.len() <= NAMES_MAX).then_some(names));
    cache.put(key, Arc::clone(&names), generation);
    Ok(names)
}

fn read(
    worker: &Worker,
    keys: &Keyring,
    tree: Tree,
    folder: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, Refusal> {
    let leaves = tree.leaves_after(keys, worker.reader(), folder, after, limit)?;
    // Moving the names would keep the larger allocation of the rows.
    Ok(leaves.iter().map(|(name, _)| name.clone()).collect())
}

/// The cache hashes a key's first bytes and evicts by its last, so both ends have the folder's id.
fn cache_key(table: Table, folder: &[u8; 16]) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(folder);
    key[16..].copy_from_slice(folder);
    key[16] = table as u8;
    key
}

impl FromApp for FolderCache {
    fn from_app(app: &App) -> Self {
        Self(RowCache::<Names>::new(app, |names| text_bytes(names.iter().flatten())))
    }
}

impl NodeState for FolderCache {
    fn on_seal(&self) {
        self.0.clear();
    }

    /// The key of a name's row begins with the id of its folder.
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if matches!(table, Table::Secrets | Table::Entries | Table::Folders)
            && let Some(folder) = key.first_chunk()
        {
            self.0.invalidate(&cache_key(table, folder));
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}
