//! Reads the secrets of one mount in a backup, with those that its changes have removed.

use std::cmp::Reverse;

use keyward_core::error::Refusal;
use keyward_core::tables::mounts::{self, Mount};
use keyward_crypto::Keyring;
use keyward_model::{Id, OrderBy as _, Row, Table, Timestamp};
use keyward_state::draft::open;
use keyward_state::tree::{Tree, name_of};
use keyward_storage::Reader;

use super::removed::{RemovedRow, RemovedRows, has_value};
use crate::store::destroyed::Destroyed;
use crate::store::rows;

/// A KV mount in an opened backup.
#[derive(Debug, Clone, Copy)]
pub struct BackupMount<'a> {
    /// Reads the backup.
    pub reader: &'a Reader,
    /// Its keys.
    pub keyring: &'a Keyring,
    /// The time of its state.
    pub created: Timestamp,
    /// The id that the mount had then.
    pub id: Id,
    /// If this is set, only secrets without a current value are restored, each with the last one that it had.
    pub removed: Option<&'a RemovedRows>,
    /// The destructions since it was made.
    pub destroyed: &'a Destroyed,
    /// The restore leaves out a value that was destroyed since.
    pub skips_destroyed: bool,
}

/// The row of a secret in a backup.
pub(super) struct StoredSecret<'a> {
    pub(super) row: Row,
    /// Set if the changes after the backup have removed it.
    pub(super) removal: Option<&'a RemovedRow>,
}

impl<'a> BackupMount<'a> {
    /// Chooses the mount that has anything at `top` or below it: that with the id `earlier`, or else one that the
    /// changes have removed from the path of the `present` one.
    ///
    /// # Errors
    /// The backup is damaged.
    pub fn holding(
        self,
        earlier: Option<Id>,
        present: &Mount,
        (top, only_below): (&str, bool),
    ) -> Result<Option<Self>, Refusal> {
        let mut disabled = self.removed_below(Table::Mounts, &[]);
        disabled.order_by_key(|kept| Reverse(kept.at));

        let mut ids: Vec<Id> = earlier.into_iter().collect();
        for kept in disabled {
            let row = open(self.keyring, Table::Mounts, &kept.row).map_err(unreadable)?;
            let mount = mounts::decode(row.body.expose()).map_err(unreadable)?;
            if mount.path == present.path && mount.kind == present.kind {
                ids.push(mount.id);
            }
        }

        let leaves = rows::tree_of(present).leaves;
        for id in ids {
            let backup = Self { id, ..self };
            let has_own = !only_below && !top.is_empty() && backup.secret(leaves, top)?.is_some();
            if has_own || !backup.names(leaves, top)?.is_empty() || !backup.names(Table::Folders, top)?.is_empty() {
                return Ok(Some(backup));
            }
        }
        Ok(None)
    }

    pub(super) fn secret(&self, leaves: Table, path: &str) -> Result<Option<StoredSecret<'a>>, Refusal> {
        let key = Tree { mount: self.id, leaves }.key(self.keyring, path);
        if let Some(kept) = self.removed.and_then(|removed| removed.get(self.reader.scope(), leaves, &key)) {
            return Ok(Some(StoredSecret { row: kept.row.clone(), removal: Some(kept) }));
        }

        let row = self.reader.row(leaves, &key).map_err(unreadable)?;
        let row = row.filter(|row| self.removed.is_none() || has_value(leaves, row));
        Ok(row.map(|row| StoredSecret { row, removal: None }))
    }

    /// The sorted names in `folder`: of its secrets, or with [`Table::Folders`] of its subfolders.
    pub(super) fn names(&self, table: Table, folder: &str) -> Result<Vec<String>, Refusal> {
        let parent = self.keyring.names().folder(self.id, folder.as_bytes());
        let mut keys = self.reader.keys(table, &parent.0, None, usize::MAX).map_err(unreadable)?;
        keys.extend(self.removed_below(table, &parent.0).iter().map(|kept| kept.row.key.clone()));

        let names = keys.iter().map(|key| name_of(self.keyring, parent, key));
        let mut names = names.collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn removed_below(&self, table: Table, prefix: &[u8]) -> Vec<&'a RemovedRow> {
        self.removed.map(|removed| removed.below(self.reader.scope(), table, prefix)).unwrap_or_default()
    }
}

/// An error in the backup must not count as damage on this node.
fn unreadable<E>(_: E) -> Refusal {
    Refusal::malformed("a row of the backup does not decrypt; use another backup")
}
