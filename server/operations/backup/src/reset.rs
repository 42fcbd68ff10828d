//! Notices that the destination has writes which the log lacks, because the nodes were reset to older data.
//!
//! The cluster then begins a new history, whose files have other names. All calls block.

use std::io;

use keyward_core::runtime::app::App;
use keyward_model::{Command, Timestamp};
use serde::{Deserialize, Serialize};

use crate::changes::files::{Chain, FOLDER};
use crate::destination::{Destination, Name};
use crate::status::CompletedBackup;

/// The entries that are searched for the command that made a state. Blank entries and stale commands may follow it.
const ENTRIES_SEARCHED: usize = 64;
/// The number of backups that the status does not know, and whose manifests are compared with the log.
const BACKUPS_COMPARED: usize = 4;
/// The time for which a reset is reported.
const REPORTED_S: i64 = 7 * 86_400;

/// The start of a history.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reset {
    pub(crate) history: u32,
    noticed: Timestamp,
    /// The writes up to this time are known to be in both histories.
    shared_until: Option<Timestamp>,
    /// The time of the last file of the former history.
    missing_until: Timestamp,
}

impl Reset {
    /// Compares the log with what was stored after the `last` backup, before `new` is added to its history.
    pub(crate) fn find(
        app: &App,
        destination: Destination,
        new: Name,
        last: Option<&CompletedBackup>,
    ) -> io::Result<Option<Self>> {
        let mut shared_until = last.map(|last| last.time);
        let mut missing_until = None;

        let mut backups = destination.backups()?;
        backups.retain(|(name, _)| name.cluster == new.cluster && name.history >= new.history);
        let former = backups.iter().map(|(name, _)| name.history).max().unwrap_or(new.history);
        backups.retain(|(name, _)| name.history > new.history || Some(name.time) > shared_until);
        for (name, bytes) in backups.iter().rev().take(BACKUPS_COMPARED) {
            // Without the right to read, only the names count.
            let is_unknown = match destination.manifest(*name, *bytes) {
                Ok(manifest) if manifest.cluster == new.cluster => lacks(app, manifest.index, manifest.mark())?,
                _ => false,
            };
            if is_unknown || former > new.history {
                missing_until = missing_until.max(Some(name.time));
            }
        }

        let index = last.and_then(|last| last.index).unwrap_or(0);
        let chain = Chain::list(&destination.into_folder(FOLDER), Name { history: former, ..new }, index)?;
        if let Some(newest) = chain.newest
            && lacks(app, newest.last, newest.mark)?
        {
            missing_until = missing_until.max(Some(Timestamp(0).plus_seconds(newest.stored_s)));
            let shared = chain.pieces.partition_point(|(it, _)| matches!(lacks(app, it.last, it.mark), Ok(false)));
            if let Some((piece, _)) = chain.pieces[..shared].last() {
                shared_until = Some(Timestamp(0).plus_seconds(piece.stored_s));
            }
        }

        let history = former.saturating_add(1);
        Ok(missing_until.map(|missing_until| Self { history, noticed: new.time, shared_until, missing_until }))
    }

    /// Says what is missing, unless the reset was long ago.
    pub(crate) fn describe(&self, now: Timestamp) -> Option<String> {
        if now > self.noticed.plus_seconds(REPORTED_S) {
            return None;
        }

        // A wrong clock can reverse the two times.
        let since = self.shared_until.filter(|time| *time <= self.missing_until);
        let since = since.map(|time| format!(" from {}", time.rfc3339())).unwrap_or_default();
        Some(format!(
            "the nodes were reset to older data, and lack writes{since} until {}; the destination keeps them for \
             `keyward operator restore -history-id={}`",
            self.missing_until.rfc3339(),
            self.history.saturating_sub(1)
        ))
    }
}

/// Whether the log shows that this cluster never had the state with this `mark` at the entry `index`.
pub(crate) fn lacks(app: &App, index: u64, mark: u64) -> io::Result<bool> {
    let node = app.barrier.node();
    let status = node.status();
    if Some(index) > status.last_log_index.max(status.applied) {
        return Ok(true);
    }

    let mut has_other = false;
    for index in (0..=index).rev().take(ENTRIES_SEARCHED) {
        let Some((_, commands)) = node.read_entries(index..=index, u64::MAX)?.pop() else { break };
        if commands.iter().any(|command| mark_of(command) == mark) {
            return Ok(false);
        }
        has_other |= !commands.is_empty();
    }
    Ok(has_other)
}

/// The start of the signed sum after `command`.
pub(crate) fn mark_of(command: &Command) -> u64 {
    command.signature.first_chunk().copied().map_or(0, u64::from_be_bytes)
}
