//! Secrets that came from another store, as long as they may go back there: which are still as they came, and which were removed.

use keyward_crypto::Keyring;
use keyward_kv::SecretRecord;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use serde::{Deserialize, Serialize};

use super::{current, damaged, erase_leaf, place};
use crate::core::refusal::Refusal;

/// The group of a secret's row as long as it is as it came: each change puts the row in place without it.
const AS_IT_CAME: &[u8] = b"as it came";

/// What is known of a secret that was removed here and still stands in the other store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Removed {
    /// Its newest version as it came.
    pub newest: u64,
    /// When it was made, by that store.
    pub created: Timestamp,
}

/// Puts the record of a secret in place that is as the other store has it.
///
/// # Errors
/// The row's predecessor cannot be read.
pub fn put_as_it_came(draft: &mut Draft<'_>, key: &[u8], record: &SecretRecord) -> Result<(), Refusal> {
    let body = record.encode().map_err(damaged)?;
    let columns = Columns { group: AS_IT_CAME.to_vec(), head: record.head_blob(), ..Columns::default() };
    Ok(draft.put(Table::Secrets, key, columns, &body)?)
}

/// Lets a record that came take the place of the one that was `found` at `path`, if any, and gives the key for it. Values that it
/// no longer has are erased; what rules ask of the secret stays.
///
/// # Errors
/// A row cannot be read.
pub fn succeed(
    draft: &mut Draft<'_>,
    tree: Tree,
    path: &str,
    found: Option<(Vec<u8>, SecretRecord)>,
    record: &mut SecretRecord,
) -> Result<Vec<u8>, Refusal> {
    let Some((key, known)) = found else { return place(draft, tree, path, record) };
    let kept = record.blobs();
    known.blobs().into_iter().filter(|blob| !kept.contains(blob)).for_each(|blob| draft.erase_version(blob));
    record.attributes = known.attributes;
    Ok(key)
}

/// Whether the group of a secret's row says that it is as it came.
pub fn is_as_it_came(group: &[u8]) -> bool {
    group == AS_IT_CAME
}

/// The row that says that secrets of this mount may go back.
pub fn may_go_back_key(mount: Id) -> Vec<u8> {
    [b"back/", &mount.0[..]].concat()
}

/// What the keys of removed secrets begin with.
pub fn removed_of(keyring: &Keyring, mount: Id) -> Id {
    keyring.names().folder(mount, b"\0removed")
}

/// Removes a secret with all that belongs to it, without a trace for the store that it came from; nothing there is no error.
///
/// # Errors
/// A row cannot be read.
pub fn erase(draft: &mut Draft<'_>, tree: Tree, path: &str) -> Result<(), Refusal> {
    let key = tree.key(draft.keyring(), path);
    if !draft.exists(tree.leaves, &key)? {
        return Ok(());
    }
    erase_leaf(draft, &key)?;
    draft.remove(tree.leaves, &key)?;
    Ok(tree.remove_empty_folders(draft, path)?)
}

/// Remembers that a secret is about to be removed, if those of its mount may go back.
///
/// # Errors
/// A row cannot be read.
pub(super) fn remember_removal(draft: &mut Draft<'_>, tree: Tree, path: &str) -> Result<(), Refusal> {
    if !draft.exists(Table::Works, &may_go_back_key(tree.mount))? {
        return Ok(());
    }
    let Some((_, record)) = current(draft, tree, path)? else { return Ok(()) };
    let parent = removed_of(draft.keyring(), tree.mount);
    let key = draft.keyring().names().key(parent, path.as_bytes());
    if draft.exists(Table::Works, &key)? {
        return Ok(()); // it was removed and made anew: what the other store has is the first one
    }
    let removed = Removed { newest: record.newest, created: record.created };
    let body = serde_json::to_vec(&removed).map_err(|error| Refusal::internal(error.to_string()))?;
    Ok(draft.put(Table::Works, &key, Columns::default(), &body)?)
}
