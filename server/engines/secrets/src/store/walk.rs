//! A resumable walk through the records of a folder, for work that looks at the age of every secret.

use keyward_core::authorization::secret::OperatorAuthorization;
use keyward_core::error::Refusal;
use keyward_core::rows::RowWalk;
use keyward_core::runtime::worker::Worker;
use keyward_kv::SecretRecord;

use super::path::join;
use super::{SearchPosition, SecretStore, rows};

impl SecretStore {
    /// Walks the KV version 2 records below the folder `top` that follow `position`, with their paths.
    pub fn records_after<'a>(
        worker: &'a Worker,
        operator: OperatorAuthorization,
        top: &str,
        position: SearchPosition,
    ) -> RowWalk<'a, (String, SecretRecord)> {
        RowWalk::of_tree(worker, rows::records(operator.mount()), top, &position.folder, position.name, |keys, row| {
            rows::open_record(keys, &row, SecretRecord::decode_unattributed)
        })
    }

    /// Returns up to `limit` KV version 2 records that follow `position` in its folder, with their paths, and the next
    /// position below the folder `top`, if there is one. A batch may be empty before the end.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    #[expect(clippy::type_complexity, reason = "a batch and its position")]
    pub fn next_records(
        worker: &Worker,
        operator: OperatorAuthorization,
        top: &str,
        position: &SearchPosition,
        limit: usize,
    ) -> Result<(Vec<(String, SecretRecord)>, Option<SearchPosition>), Refusal> {
        let (keys, tree) = (worker.app.barrier.keyring()?, rows::records(operator.mount()));
        let leaves = tree.leaves_after(&keys, worker.reader(), &position.folder, position.name.as_deref(), limit)?;
        let next = match leaves.last().filter(|_| leaves.len() == limit) {
            Some((name, _)) => Some(SearchPosition { name: Some(name.clone()), ..position.clone() }),
            None => tree
                .folder_after(&keys, worker.reader(), top, &position.folder, true)?
                .map(|folder| SearchPosition { mount: position.mount.clone(), folder, name: None }),
        };
        let records = leaves.iter().map(|(name, row)| {
            Ok((join(&position.folder, name), rows::open_record(&keys, row, SecretRecord::decode_unattributed)?))
        });
        Ok((records.collect::<Result<_, Refusal>>()?, next))
    }
}
