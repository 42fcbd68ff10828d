//! Where a migration stands: one sealed row, which the next leader goes on from.

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Closed, Mount, decode as decode_mount, key_of};
use keyward_kv::KvConfig;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::{Columns, Draft};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// What the keys of these rows begin with.
const PREFIX: &[u8] = b"migration/";
/// Paths that are named of those that something is to be said of; the others are counted.
const NAMED_MAX: usize = 100;

/// The migration of a mount.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Migration {
    /// What is being done, or was done last.
    pub state: State,
    /// Grows with each pass through all secrets. What an older one finds counts no more.
    pub pass: u64,
    /// The last path that this pass is done with.
    pub after: String,
    /// When the pass began.
    pub began: Timestamp,
    /// What it saw so far.
    pub seen: Seen,
    /// What somebody should know of single secrets.
    pub notes: Vec<Note>,
    /// How many notes there are, also those that are not kept.
    pub noted: u64,
    /// What keeps the work from going on, as long as it does.
    pub trouble: Option<String>,
    /// What the mount was before the switch.
    pub before: Option<Before>,
}

/// What a pass saw.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Seen {
    /// Secrets in the store.
    pub secrets: u64,
    /// Their versions.
    pub versions: u64,
    /// Secrets that were copied because they were new or had changed.
    pub copied: u64,
    /// Bytes of the values that came.
    pub bytes: u64,
    /// Secrets that were gone from the store, and so went here.
    pub removed: u64,
    /// The most versions that a secret had whose number the mount decides.
    pub widest: u32,
}

/// What a mount was whose secrets came to stand here.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Before {
    /// Its engine.
    pub kind: String,
    /// What was set for it as a mount of KV version 2.
    pub kv: Option<KvConfig>,
    /// Until when it was that.
    pub until: Timestamp,
}

/// Something that somebody should know of a secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Note {
    /// Its path below the mount.
    pub path: String,
    /// What it is.
    pub what: String,
}

/// What is being done, or was done last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// Nothing yet.
    #[default]
    None,
    /// Secrets are being copied.
    Copying,
    /// All were, as they were then.
    Copied,
    /// Values are being compared.
    Verifying,
    /// They were.
    Verified,
    /// What changed since is copied; then the mount answers from here.
    Switching,
    /// It does.
    Switched,
    /// What changed here is written to the store; then the mount answers from there.
    Returning,
    /// What was copied is being removed.
    Cancelling,
    /// The way back is being removed.
    Finishing,
}

impl State {
    /// Whether there is something to do.
    pub(super) const fn is_work(self) -> bool {
        match self {
            Self::Copying
            | Self::Verifying
            | Self::Switching
            | Self::Returning
            | Self::Cancelling
            | Self::Finishing => true,
            Self::None | Self::Copied | Self::Verified | Self::Switched => false,
        }
    }
}

impl Migration {
    /// Begins a pass through all secrets.
    pub(super) fn begin(&mut self, state: State, now: Timestamp) {
        let (pass, before) = (self.pass + 1, self.before.take());
        *self = Self { state, pass, before, began: now, ..Self::default() };
    }

    /// Notes something of a secret.
    pub(super) fn note(&mut self, path: &str, what: impl Into<String>) {
        self.noted += 1;
        if self.notes.len() < NAMED_MAX {
            self.notes.push(Note { path: path.to_owned(), what: what.into() });
        }
    }

    /// As it is told to whoever may ask.
    pub(super) fn shown(&self) -> Value {
        let seen = &self.seen;
        json!({
            "state": self.state,
            "began": (self.began != Timestamp::default()).then(|| self.began.rfc3339()),
            "secrets": seen.secrets,
            "versions": seen.versions,
            "copied": seen.copied,
            "bytes": seen.bytes,
            "removed": seen.removed,
            "notes": self.notes,
            "notes_in_all": self.noted,
            "trouble": self.trouble,
        })
    }

    /// Puts it in place.
    ///
    /// # Errors
    /// The row's predecessor cannot be read.
    pub(super) fn put(&self, draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
        let body = serde_json::to_vec(self).map_err(|error| Refusal::internal(error.to_string()))?;
        Ok(draft.put(Table::Works, &key(mount), Columns::default(), &body)?)
    }
}

/// The row of a mount's migration.
pub(super) fn key(mount: Id) -> Vec<u8> {
    [PREFIX, &mount.0[..]].concat()
}

/// The migration of a mount, as all commands before this one leave it.
///
/// # Errors
/// The row cannot be read.
pub(super) fn current(draft: &mut Draft<'_>, mount: Id) -> Result<Option<Migration>, Refusal> {
    draft.get(Table::Works, &key(mount))?.map(|opened| decode(opened.body.expose())).transpose()
}

/// The migration and its mount, if they are still what a pass is for.
///
/// # Errors
/// A row cannot be read.
pub(super) fn still(draft: &mut Draft<'_>, mount: Id, pass: u64) -> Result<Option<(Migration, Mount)>, Refusal> {
    let Some(migration) = current(draft, mount)?.filter(|found| found.pass == pass) else { return Ok(None) };
    let mount =
        draft.get(Table::Mounts, &key_of(mount))?.map(|opened| decode_mount(opened.body.expose())).transpose()?;
    let open = mount.filter(|mount| matches!(mount.closed, None | Some(Closed::Moving)));
    Ok(open.map(|mount| (migration, mount)))
}

/// The migration of a mount in the state.
///
/// # Errors
/// Sealed, or the row cannot be read.
pub(super) fn load(worker: &Worker, mount: Id) -> Result<Option<Migration>, Refusal> {
    let opened = worker.app.barrier.read(worker.reader(), Table::Works, &key(mount))?;
    opened.map(|opened| decode(opened.body.expose())).transpose()
}

/// All migrations, by the ids of their mounts.
///
/// # Errors
/// Sealed, or a row cannot be read.
pub(super) fn all(worker: &Worker) -> Result<Vec<(Id, Migration)>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let rows = worker.reader().children(Table::Works, PREFIX, None, usize::MAX).map_err(storage)?;
    let opened = rows.into_iter().filter_map(|row| {
        let mount = Id(row.key.strip_prefix(PREFIX)?.try_into().ok()?);
        Some(
            open(&keys, Table::Works, &row)
                .map_err(Refusal::from)
                .and_then(|row| Ok((mount, decode(row.body.expose())?))),
        )
    });
    opened.collect()
}

fn decode(body: &[u8]) -> Result<Migration, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::damaged("row of a migration", error))
}
