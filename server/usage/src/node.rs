//! The counts of this node through its start, seal and stop.

use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyward_core::formats;
use keyward_core::identity::token::Session;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::Clock;
use tokio::task::spawn_blocking;

use crate::cluster::FORMAT;
use crate::counter::{Counter, lock};
use crate::file::{self, CountsFile};
use crate::key::{SecretKey, Version};
use crate::readers::Cause;
use crate::subject;
use crate::table::Table;

/// Shortest time between two writes of the file.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// A larger table is saved less often: at most this many counts per second.
const SAVED_PER_SECOND_MAX: usize = 4000;

/// The job that saves the counts.
pub const JOBS: &[Job] = &[Job { name: "read counts", run: |worker, stop| Box::pin(save_regularly(worker, stop)) }];

struct Usage {
    counter: Counter,
    /// Locked during every use of the file.
    file: Mutex<CountsFile>,
    /// Whether the table includes the file. Changed only while the file is locked.
    is_loaded: AtomicBool,
    clock: Arc<dyn Clock>,
}

/// Counts a read of a version by the subject of `session`. Call it wherever a value is disclosed.
pub fn count(worker: &Worker, session: &Session, secret: SecretKey, version: impl Into<Version>) {
    let app = &worker.app;
    if app.config.usage.enabled {
        let (id, name) = subject::cached(worker, session);
        app.state::<Usage>().counter.count_by(secret, version.into(), (*id, name), app.barrier.now());
    }
}

/// Notes whether reads before this start are missing. Must be called before the node serves a request.
///
/// # Errors
/// The file of the last run cannot be marked as in use.
pub fn start(app: &App) -> io::Result<()> {
    let usage = app.state::<Usage>();
    // Also with counting off, so that a later run with counting on knows of the gap.
    let was_stopped = lock(&usage.file).open()?;
    if !was_stopped && app.is_initialised() {
        usage.counter.table().add_gap(app.started);
    }
    Ok(())
}

/// Saves the counts. Must be called after the last request, and before the keys are dropped.
pub fn stop(app: &App) {
    if !app.config.usage.enabled {
        return;
    }
    let usage = app.state::<Usage>();
    let closed = usage.save(app, true).and_then(|()| {
        let file = lock(&usage.file);
        // A sealed node cannot save.
        let is_saved = !usage.counter.table().is_changed && file.exists();
        if is_saved && !may_be_downgraded(app) { file.close() } else { Ok(()) }
    });
    if let Err(error) = closed {
        tracing::warn!(error = %error, "cannot save the read counts");
    }
}

/// Whether a release that does not count reads may run before the next start. A sealed node cannot tell.
fn may_be_downgraded(app: &App) -> bool {
    let (Ok(keys), Ok(reader)) = (app.barrier.keyring(), app.store.reader()) else { return false };
    !formats::load(&keys, &reader).is_ok_and(|format| format >= FORMAT)
}

/// Runs `query` on all counts of this node.
pub(crate) async fn with_table<T>(app: &Arc<App>, query: impl FnOnce(&mut Table) -> T) -> Result<T, Cause> {
    if !app.config.usage.enabled {
        return Err(Cause::Disabled);
    }
    let usage = app.state::<Usage>();
    if !usage.is_loaded.load(Ordering::SeqCst) {
        let app = Arc::clone(app);
        let load = move || {
            let usage = app.state::<Usage>();
            let file = lock(&usage.file);
            if let Ok(keys) = app.barrier.keyring() {
                usage.load(&file, &keys);
            }
        };
        spawn_blocking(load).await.map_err(|_| Cause::NoAnswer)?;
    }
    let mut table = usage.counter.table();
    // Checked with the table locked, because a seal empties it.
    if usage.is_loaded.load(Ordering::SeqCst) { Ok(query(&mut table)) } else { Err(Cause::Sealed) }
}

async fn save_regularly(worker: Rc<Worker>, mut stop: Stop) {
    if !worker.app.config.usage.enabled {
        return;
    }
    let (mut pause, mut is_failing) = (SAVE_INTERVAL, false);
    while tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await.is_err() {
        let (is_changed, len) = {
            let table = worker.app.state::<Usage>().counter.table();
            (table.is_changed, table.len())
        };
        if !is_changed {
            continue;
        }
        pause = SAVE_INTERVAL.max(Duration::from_secs((len / SAVED_PER_SECOND_MAX) as u64));
        let app = Arc::clone(&worker.app);
        let saved = spawn_blocking(move || app.state::<Usage>().save(&app, false)).await;
        let error = saved.unwrap_or_else(|error| Err(error.into())).err();
        if let (Some(error), false) = (&error, is_failing) {
            tracing::warn!(error = %error, "cannot save the read counts; they stay in memory");
        }
        is_failing = error.is_some();
    }
}

impl Usage {
    fn load(&self, file: &CountsFile, keyring: &Keyring) {
        if self.is_loaded.load(Ordering::SeqCst) {
            return;
        }
        match file.load(keyring) {
            Ok(saved) => self.counter.table().add_saved(saved),
            // `start` has decided whether that is a gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(error = %error, "cannot read the saved read counts; counting starts again");
                self.counter.table().add_gap(self.clock.now());
            }
        }
        self.is_loaded.store(true, Ordering::SeqCst);
    }

    /// Writes the file if the table has changed, or with `create` if there is none. Does nothing while sealed.
    fn save(&self, app: &App, create: bool) -> io::Result<()> {
        let file = lock(&self.file);
        let Ok(keys) = app.barrier.keyring() else { return Ok(()) };
        self.load(&file, &keys);
        let is_wanted = create && !file.exists();
        let plain = {
            let mut table = self.counter.table();
            if !table.is_changed && !is_wanted {
                return Ok(());
            }
            let plain = file::encode(&table)?;
            table.is_changed = false;
            plain
        };
        file.save(&plain, &keys, app.barrier.entropy()).inspect_err(|_| self.counter.table().is_changed = true)
    }
}

impl NodeState for Usage {
    fn new(app: &App) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            counter: Counter::new(cores.max(app.config.listen.workers)),
            file: Mutex::new(CountsFile::new(&app.config.data)),
            is_loaded: AtomicBool::new(false),
            clock: Arc::clone(app.barrier.clock()),
        }
    }

    /// The names of subjects were decrypted, so they are dropped. The keys are gone, so unsaved counts become a gap.
    fn on_seal(&self) {
        let _file = lock(&self.file);
        let mut table = self.counter.table();
        self.is_loaded.store(false, Ordering::SeqCst);
        if std::mem::take(&mut *table).is_changed {
            table.add_gap(self.clock.now());
        }
    }
}
