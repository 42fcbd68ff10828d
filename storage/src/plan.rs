//! Validates a command against the state and computes its changes, before any of them is applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_model::{Change, Command, StateSum, Table};
use rusqlite::Connection;

use crate::memtable::{Blob, CommandChanges, DigestedRow, Latest, Payload, View};
use crate::sql::{PerTable, per_table};
use crate::{StoreError, lookup, row_digest};

/// The state that a command is validated against.
pub(crate) struct PriorState<'a> {
    /// The memtable, including the earlier commands of this batch.
    pub(crate) view: &'a View,
    /// The database below the memtable.
    pub(crate) connection: &'a Connection,
}

/// The changes of a valid command, with the resulting state sum.
pub(crate) struct CommandPlan {
    pub(crate) sum: StateSum,
    pub(crate) last_version: u64,
    pub(crate) changes: CommandChanges,
}

/// Validates `command` against `prior`, which has this `sum` and `last_version`. Returns `None` if the command is
/// stale.
///
/// It is valid if it was prepared for exactly this sum and each change finds the revision that it expects. A change
/// sees the earlier changes of the same command.
pub(crate) fn prepare(
    prior: &PriorState<'_>,
    sum: StateSum,
    last_version: u64,
    command: &Command,
) -> Result<Option<CommandPlan>, StoreError> {
    if command.before != sum {
        return Ok(None);
    }
    let (mut sum, mut last_version) = (sum, last_version);
    let mut rows: BTreeMap<(Table, &[u8]), Latest<DigestedRow>> = BTreeMap::new();
    let mut versions: BTreeMap<u64, Latest<Blob>> = BTreeMap::new();
    let existing_row = |rows: &BTreeMap<_, Latest<DigestedRow>>, table, key| match rows.get(&(table, key)) {
        Some(known) => Ok(known.as_deref().map(ExistingRow::of)),
        None => prior.existing_row(table, key),
    };
    for change in &command.changes {
        match change {
            Change::Put { table, row } => {
                let key = row.key.as_slice();
                let old = existing_row(&rows, *table, key)?;
                let expected = old.as_ref().map_or(Some(1), |old| old.rev.checked_add(1));
                if expected != Some(row.rev) || row.rev > SIGNED_MAX {
                    return Ok(None);
                }
                let digest = row_digest(*table, row);
                sum = old.map_or(sum, |old| sum.minus(old.digest)).plus(digest);
                rows.insert((*table, key), Some(Arc::new(DigestedRow { row: row.clone(), digest })));
            }
            Change::Remove { table, key, rev } => {
                match existing_row(&rows, *table, key)? {
                    Some(old) if old.rev == *rev => sum = sum.minus(old.digest),
                    _ => return Ok(None),
                }
                rows.insert((*table, key), None);
            }
            Change::AddVersion { id, blob } => {
                if *id <= last_version || *id > SIGNED_MAX {
                    return Ok(None);
                }
                last_version = *id;
                versions.insert(*id, Some(Arc::new(Blob::new(blob))));
            }
            // Rewrapping or erasing a missing blob does nothing.
            Change::Rewrap { id, wrapped } => {
                let payload = match versions.get(id) {
                    Some(known) => known.as_ref().map(|blob| blob.payload.clone()),
                    None => prior.payload(*id)?,
                };
                if let Some(payload) = payload {
                    versions.insert(*id, Some(Arc::new(Blob { wrapped: wrapped.clone(), payload })));
                }
            }
            Change::EraseVersion { id } => drop(versions.insert(*id, None)),
        }
    }
    let rows = rows.into_iter().map(|((table, key), entry)| (table, key.to_vec(), entry)).collect();
    let changes = CommandChanges { rows, versions: versions.into_iter().collect() };
    Ok(Some(CommandPlan { sum, last_version, changes }))
}

/// The revision and digest of an existing row.
#[derive(Clone, Copy)]
struct ExistingRow {
    rev: u64,
    digest: [u8; 32],
}

impl ExistingRow {
    fn of(entry: &DigestedRow) -> Self {
        Self { rev: entry.row.rev, digest: entry.digest }
    }
}

impl PriorState<'_> {
    fn existing_row(&self, table: Table, key: &[u8]) -> Result<Option<ExistingRow>, StoreError> {
        if let Some(latest) = self.view.row(table, key) {
            return Ok(latest.as_deref().map(ExistingRow::of));
        }
        let failed = |e: rusqlite::Error| StoreError::at(table.name(), key, &e);
        let mut statement = self.connection.prepare_cached(SELECT_CURRENT_ROW.of(table)).map_err(failed)?;
        let mut rows = statement.query([key]).map_err(failed)?;
        let Some(row) = rows.next().map_err(failed)? else { return Ok(None) };
        let parts = lookup::parts(row, 0).map_err(failed)?;
        Ok(Some(ExistingRow { rev: parts.rev, digest: parts.digest(table, key) }))
    }

    /// Returns the payload of the blob `id`, if it exists.
    fn payload(&self, id: u64) -> Result<Option<Payload>, StoreError> {
        match self.view.version(id) {
            Some(latest) => Ok(latest.map(|blob| blob.payload.clone())),
            None => Ok(lookup::payload_bytes(self.connection, id)?.map(Payload::InDatabase)),
        }
    }
}

pub(crate) const SELECT_CURRENT_ROW: PerTable =
    per_table!("-- storage::plan::standing\nSELECT rev, grp, due, head, body FROM ", " WHERE key = ?1");

/// SQLite's integers are signed. No counter reaches this limit.
const SIGNED_MAX: u64 = i64::MAX as u64;
