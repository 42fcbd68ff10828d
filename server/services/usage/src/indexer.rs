//! Follows this node's audit log from a stored position, and appends the counts in its records to the files of their
//! tenants. It needs no key, so it also works while the node is sealed or a tenant is not loaded.
//!
//! Locks are taken in this order: a tenant's index, the progress, the writes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use keyward_audit::follow::{Follower, Next};
use keyward_audit::tlog::if_present;
use keyward_core::runtime::app::App;
use keyward_core::runtime::counts;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_model::{Id, Timestamp};
use keyward_node::config::Durability;
use keyward_node::files;
use memchr::memmem;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::folder::{self, Folder};
use crate::history::History;

/// Most records whose counts are collected in memory. The position is stored after as many.
const STEP_RECORDS: u64 = 100_000;
/// Seconds after which a changed position is stored.
const STORE_INTERVAL_S: i64 = 60;
pub(crate) const POSITION: &str = "position";

/// The extent of a node's index.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Position {
    stream: String,
    /// The last record whose counts are in the files.
    seq: u64,
    /// Applies to all tenants.
    pub(crate) history: History,
    /// The machine's boot, while the node answers requests before their counts are on the disk.
    unflushed_in: Option<String>,
}

pub(crate) struct Indexer {
    pub(crate) root: PathBuf,
    progress: Mutex<Progress>,
    /// Locked during every use of a tenant's files.
    pub(crate) writes: Mutex<Writes>,
}

#[derive(Default)]
struct Progress {
    position: Position,
    stored: Position,
    follower: Option<Follower>,
    /// The number of writes that are on the disk.
    flushed: u64,
}

/// Numbers the writes since the start.
#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) count: u64,
    last_by_tenant: HashMap<Id, u64>,
}

impl Position {
    pub(crate) fn load(root: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(root.join(POSITION)).ok()?).ok()
    }

    pub(crate) fn store(&self, root: &Path) -> io::Result<()> {
        files::create_private_dir(root)?;
        files::write_private(&root.join(POSITION), &serde_json::to_vec(self)?)
    }
}

impl Writes {
    pub(crate) fn note(&mut self, tenant: Id) {
        self.count += 1;
        self.last_by_tenant.insert(tenant, self.count);
    }

    pub(crate) fn tenants_after(&self, count: u64) -> Vec<Id> {
        self.last_by_tenant.iter().filter(|(_, last)| **last > count).map(|(tenant, _)| *tenant).collect()
    }
}

impl Indexer {
    /// Continues at the stored position. `is_complete` says that the snapshots have every count of earlier runs.
    pub(crate) fn start(&self, app: &App, is_complete: bool) -> io::Result<()> {
        if !app.config.usage.enabled {
            // A later run that counts then knows of the gap.
            return if_present(fs::remove_file(self.root.join(POSITION))).map(drop);
        }

        for tenant in folder::tenants(&self.root).unwrap_or_default() {
            // A failure becomes a gap.
            drop(Folder::of(&self.root, tenant).mark_torn());
        }

        let journal = app.journal();
        let history = History { since: app.started, is_from_start: !app.is_initialised(), ..History::default() };
        let mut position = Position::load(&self.root).unwrap_or(Position { history, ..Position::default() });
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let is_same_log = position.stream == journal.stream() && position.seq <= journal.opened_at();
        let may_have_lost_power = position.unflushed_in.is_some() && position.unflushed_in != boot;
        if !is_complete && (!is_same_log || may_have_lost_power) {
            position.history.add_loss(app.started, true);
        }

        if is_complete || !is_same_log {
            position.stream = journal.stream().to_owned();
            position.seq = journal.opened_at();
            position.history.saved = Some(app.started);
        }
        position.unflushed_in = (!is_flushing(app)).then(|| boot.unwrap_or_default());

        // A node must start on a full disk.
        let stored = position.store(&self.root).map(|()| position.clone()).unwrap_or_default();
        *self.progress.lock() = Progress { position, stored, ..Progress::default() };
        Ok(())
    }

    pub(crate) fn update_history<T>(&self, update: impl FnOnce(&mut History) -> T) -> T {
        update(&mut self.progress.lock().position.history)
    }

    /// Brings the counts of all records into the files, and returns the position after them.
    pub(crate) fn catch_up(&self, app: &App) -> io::Result<Position> {
        let mut progress = self.progress.lock();
        let now = app.barrier.now();
        let journal = app.journal();
        let head = journal.head().0;
        while progress.position.seq < head {
            let until = head.min(progress.position.seq + STEP_RECORDS);
            self.follow(app, &mut progress, until)?;
        }

        progress.position.history.saved = Some(now);
        let Progress { position, stored, .. } = &*progress;
        let is_old = stored.seq < head && stored.history.saved < Some(now.plus_seconds(-STORE_INTERVAL_S));
        if is_old || head >= stored.seq + STEP_RECORDS || position.history.losses != stored.history.losses {
            self.store_position(app, &mut progress)?;
        }
        Ok(progress.position.clone())
    }

    /// Catches up and stores the position, so that no record so far is replayed. Returns `seq` of the last one.
    pub(crate) fn commit(&self, app: &App) -> io::Result<u64> {
        self.catch_up(app)?;
        let mut progress = self.progress.lock();
        self.store_position(app, &mut progress).map(|()| progress.position.seq)
    }

    /// The last commit, after which a power cut loses nothing.
    pub(crate) fn stop(&self, app: &App) -> io::Result<()> {
        self.progress.lock().position.unflushed_in = None;
        self.commit(app).map(drop)
    }

    fn store_position(&self, app: &App, progress: &mut Progress) -> io::Result<()> {
        // After a power cut, other records would get the numbers of those that were not flushed.
        if app.journal().durable() < progress.position.seq {
            app.journal().sync().map_err(io::Error::other)?;
        }

        let writes = self.writes.lock();
        for tenant in writes.tenants_after(progress.flushed) {
            Folder::of(&self.root, tenant).flush()?;
        }

        progress.flushed = writes.count;
        drop(writes);
        progress.position.store(&self.root)?;
        progress.stored = progress.position.clone();
        Ok(())
    }

    /// After an error, the same records are read again.
    fn follow(&self, app: &App, progress: &mut Progress, until: u64) -> io::Result<()> {
        let Position { stream, seq, history, .. } = &mut progress.position;
        let open = || Follower::after(&app.config.data.join("audit"), stream, *seq).unchecked();
        let mut follower = progress.follower.take().unwrap_or_else(open);
        let mut changes = HashMap::<Id, Vec<u8>>::new();
        let mut lost_until: Option<Timestamp> = None;
        while follower.last() < until {
            match follower.next(until)? {
                Next::Record { seq, line } => {
                    if let Some((tenant, sealed)) = keyward_audit::record::sealed_counts(line).map(counts::split) {
                        folder::push_line(changes.entry(tenant).or_default(), sealed);
                    } else if seq <= app.journal().opened_at() && is_of_older_release(line) {
                        lost_until = lost_until.max(Some(app.started));
                    }
                }
                other => {
                    lost_until = Some(app.barrier.now());
                    if other == Next::Nothing {
                        break;
                    }
                }
            }
        }

        for (tenant, lines) in changes {
            self.append(tenant, &lines)?;
        }

        lost_until.into_iter().for_each(|until| history.add_loss(until, true));
        *seq = until;
        progress.follower = Some(follower).filter(|follower| follower.last() == until);
        Ok(())
    }

    fn append(&self, tenant: Id, lines: &[u8]) -> io::Result<fs::File> {
        let mut writes = self.writes.lock();
        writes.note(tenant);
        Folder::of(&self.root, tenant).append(lines)
    }
}

/// Stores counts that no audit record carries.
pub(crate) fn store(app: &App, member: &str) -> io::Result<()> {
    let (tenant, sealed) = counts::split(member);
    let mut line = Vec::new();
    folder::push_line(&mut line, sealed);
    let appended = app.state::<Indexer>().append(tenant, &line);
    appended.and_then(|file| if is_flushing(app) { file.sync_data() } else { Ok(()) }).inspect_err(|error| {
        tracing::error!(error = %error, "cannot write the read counts of a request");
    })
}

/// Notes that a count of this moment is missing.
pub(crate) fn add_loss(app: &App) {
    app.state::<Indexer>().update_history(|history| history.add_loss(app.barrier.now(), true));
}

/// The last record that retention may remove. A failure must not keep a full disk full, and becomes a gap.
pub(crate) fn release_records(app: &App) -> u64 {
    if app.config.usage.enabled { app.state::<Indexer>().commit(app).unwrap_or(u64::MAX) } else { u64::MAX }
}

/// Whether the operator wants every request on the disk before its response.
fn is_flushing(app: &App) -> bool {
    app.config.audit.durability == Durability::Fsync && app.config.audit.sample_one_in <= 1
}

/// Such a release has kept its counts only in memory since it last saved them. A replicated record says nothing about
/// this node, because the leader made it.
fn is_of_older_release(record: &[u8]) -> bool {
    let has = |text: &str| memmem::find(record, text.as_bytes()).is_some();
    if has(r#""event":"SYS_START""#) {
        return !has(r#""action":"#);
    }
    has(r#""token_jti_hash":"#) && !has(r#""origins":"#) && !has(r#""index":"#)
}

impl FromApp for Indexer {
    fn from_app(app: &App) -> Self {
        Self { root: app.config.data.join("usage"), progress: Mutex::default(), writes: Mutex::default() }
    }
}

impl NodeState for Indexer {
    fn is_shared() -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::is_of_older_release;

    #[test]
    fn only_the_release_of_this_node_counts() {
        assert!(is_of_older_release(br#"{"event":"SYS_START"}"#));
        assert!(is_of_older_release(br#"{"auth":{"token_jti_hash":"01"}}"#));
        assert!(!is_of_older_release(br#"{"action":"start","event":"SYS_START"}"#));
        assert!(!is_of_older_release(br#"{"auth":{"token_jti_hash":"01"},"index":29}"#));
    }
}
