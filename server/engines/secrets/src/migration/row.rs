//! The state of a migration: one encrypted row, from which a new leader resumes.

use std::cell::RefCell;

pub(super) use keyward_api::migration::MigrationState as State;
use keyward_api::migration::Note;
use keyward_core::error::Refusal;
use keyward_core::rows::{Records, decode, works};
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Closed, Mount, background_audit_context, decode as decode_mount, key_of};
use keyward_kv::KvConfig;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use serde::{Deserialize, Serialize};

use super::settings;

const MIGRATIONS: Records<Migration> = Records::new(Table::Works);

/// Maximum number of stored notes. Further notes are only counted.
const NOTES_MAX: usize = 100;

/// The migration of a mount.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Migration {
    /// The current or last completed step.
    pub state: State,
    /// Incremented for each pass over all secrets. Results of an older pass are discarded.
    pub pass: u64,
    /// The last path that this pass has processed.
    pub after: String,
    /// When the pass began.
    pub began: Timestamp,
    /// The counters of this pass.
    pub seen: PassStats,
    /// Notes on individual secrets, for the operator.
    pub notes: Vec<Note>,
    /// Total number of notes, including those not stored.
    pub noted: u64,
    /// The error that currently blocks progress, if any.
    pub trouble: Option<String>,
    /// The mount's configuration before the switch.
    pub before: Option<PreviousMount>,
}

/// The counters of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct PassStats {
    /// Secrets in the store.
    pub secrets: u64,
    /// Their versions.
    pub versions: u64,
    /// Secrets that were copied because they were new or had changed.
    pub copied: u64,
    /// Bytes of values copied.
    pub bytes: u64,
    /// Secrets removed locally because they no longer exist in the store.
    pub removed: u64,
    /// The highest number of versions of a secret.
    pub widest: u32,
}

/// The configuration of a mount before it was switched to local storage.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct PreviousMount {
    /// Its engine.
    pub kind: String,
    /// Its KV version 2 configuration.
    pub kv: Option<KvConfig>,
    /// The settings that the store's engine had at the switch, unless they were the defaults or could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<KvConfig>,
    /// Whether the store had values at the switch that could not be copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_behind: bool,
    /// When the mount was switched.
    pub until: Timestamp,
}

impl Migration {
    /// Begins a pass through all secrets.
    pub(super) fn begin(&mut self, state: State, now: Timestamp) {
        let pass = self.pass + 1;
        let before = self.before.take();
        *self = Self { state, pass, before, began: now, ..Self::default() };
    }

    /// Adds a note on a secret.
    pub(super) fn note(&mut self, path: &str, what: impl Into<String>) {
        self.noted += 1;
        if self.notes.len() < NOTES_MAX {
            self.notes.push(Note { path: path.to_owned(), what: what.into() });
        }
    }

    /// Adds a note on the engine's settings, once and before all others, so that it is always stored.
    pub(super) fn note_settings(&mut self, what: &str) {
        let note = Note { path: settings::PATH.to_owned(), what: what.to_owned() };
        if self.notes.first() != Some(&note) {
            self.noted += 1;
            self.notes.insert(0, note);
            self.notes.truncate(NOTES_MAX);
        }
    }

    /// Writes the row.
    ///
    /// # Errors
    /// The previous row cannot be read.
    pub(super) fn put(&self, draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
        MIGRATIONS.put(draft, &key(mount), self)
    }
}

/// The row key of a mount's migration.
pub(super) fn key(mount: Id) -> Vec<u8> {
    [works::MIGRATIONS, &mount.0[..]].concat()
}

/// Reads a mount's migration, including the effects of all earlier commands.
///
/// # Errors
/// The row cannot be read.
pub(super) fn current(draft: &mut Draft<'_>, mount: Id) -> Result<Option<Migration>, Refusal> {
    MIGRATIONS.get(draft, &key(mount))
}

/// Runs a command in the background.
///
/// # Errors
/// Those of `decide`, or the write fails.
pub(super) async fn write<T>(
    worker: &Worker,
    decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let audit_context = RefCell::new(background_audit_context(worker));
    Ok(worker.write(&audit_context, decide).await?.0)
}

/// Like [`write()`], with the migration and its mount. `None` if the pass was superseded, or the mount is not usable.
pub(super) async fn write_in_pass<T>(
    worker: &Worker,
    (mount, pass): (Id, u64),
    mut decide: impl FnMut(&mut Draft<'_>, Migration, Mount) -> Result<T, Refusal>,
) -> Result<Option<T>, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        let Some(migration) = current(draft, mount)?.filter(|found| found.pass == pass) else { return Ok(None) };
        let Some(opened) = draft.get(Table::Mounts, &key_of(mount))? else { return Ok(None) };
        let mount = decode_mount(opened.body.expose())?;

        // A migration closes its mount only as `Moving`. Any other state belongs to other work, such as a removal.
        if !matches!(mount.closed, None | Some(Closed::Moving)) {
            return Ok(None);
        }
        decide(draft, migration, mount).map(Some)
    };
    write(worker, decide).await
}

/// Reads a mount's migration from the committed state.
///
/// # Errors
/// The node is sealed, or the row cannot be read.
pub(super) fn load(worker: &Worker, mount: Id) -> Result<Option<Migration>, Refusal> {
    MIGRATIONS.find(worker, &key(mount))
}

/// All migrations, by the ids of their mounts.
///
/// # Errors
/// Sealed, or a row cannot be read.
pub(super) fn all(worker: &Worker) -> Result<Vec<(Id, Migration)>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let rows = worker.reader().children(Table::Works, works::MIGRATIONS, None, usize::MAX).map_err(storage)?;
    let opened = rows.into_iter().filter_map(|row| {
        let mount = Id(row.key.strip_prefix(works::MIGRATIONS)?.try_into().ok()?);
        Some(
            open(&keys, Table::Works, &row)
                .map_err(Refusal::from)
                .and_then(|row| Ok((mount, decode(row.body.expose())?))),
        )
    });
    opened.collect()
}

pub(super) fn next_due(rows: &TenantRows<'_>) -> Due {
    let due = |found: Migration| found.state.is_in_progress().then_some(rows.now);
    rows.unless_suspended(rows.first_of(Table::Works, works::MIGRATIONS, due))
}
