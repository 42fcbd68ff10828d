//! The counts of this node through its start, seal and stop.
//!
//! Each tenant has its own counts and files. A loss in any of them is noted in the history of `default`, from which a
//! tenant learns of it when it is loaded. Loading and unloading therefore need not mark a file.

use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyward_core::authorization::decision::observer::DecisionObserver;
use keyward_core::formats;
use keyward_core::pipeline::pep::use_counts::UseObserver;
use keyward_core::runtime::app::App;
use keyward_core::runtime::denial_observer::DenialObserver;
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::Clock;
use keyward_state::Barrier;
use tokio::task::spawn_blocking;

use crate::counter::{Counter, lock};
use crate::decisions::{self, Log};
use crate::events;
use crate::file::CountsFile;
use crate::history::History;
use crate::holders;
use crate::members::FORMAT;
use crate::readers::Cause;
use crate::tenants;

/// Shortest time between two writes of the file.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between two writes of changed counts.
pub(crate) const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// A larger file is written less often: this many bytes per second.
pub(crate) const SAVED_BYTES_PER_SECOND: usize = 256 * 1024;

/// The jobs that save the counts, and expire the reports of clients.
pub static JOBS: &[Job] = &[
    Job { name: "read counts", run: |worker, stop| Box::pin(save_regularly(worker, stop)) },
    tenants::JOB,
    holders::JOB,
];

struct Usage {
    counter: Arc<Counter>,
    decisions: Log,
    /// Locked during every use of the file.
    file: Mutex<CountsFile>,
    /// Whether the counter includes the file. Changed only while the file is locked.
    is_loaded: AtomicBool,
    /// The number of seals, each of which empties the counter.
    seals: AtomicU64,
    clock: Arc<dyn Clock>,
    /// `None` for the tenant `default`.
    guest: Option<TenantUsage>,
}

/// The parts that only a tenant other than `default` has.
struct TenantUsage {
    /// The counter of `default`.
    of_node: Arc<Counter>,
    barrier: Arc<Barrier>,
    /// Whether the tenant was about to be unloaded, as opposed to deleted.
    was_idle: AtomicBool,
}

/// The counter of a node that counts.
pub(crate) fn counter(app: &App) -> Option<&Counter> {
    app.config.usage.enabled.then(|| &*app.state::<Usage>().counter)
}

/// The log of decisions of a node that counts.
pub(crate) fn decision_log(app: &App) -> Option<&Log> {
    app.config.usage.enabled.then(|| &app.state::<Usage>().decisions)
}

/// The number of secrets of class 3 or 4 that this node serves far more often than it usually does.
pub fn surges(app: &App) -> usize {
    let of = |app: &App| {
        // The averages are in the file.
        let usage = app.existing_state::<Usage>().filter(|usage| usage.is_loaded.load(Ordering::SeqCst));
        usage.map_or(0, |usage| usage.counter.surges(app.barrier.now()))
    };
    of(app) + app.loaded_tenants().iter().map(|tenant| of(tenant)).sum::<usize>()
}

/// Whether a tenant has counts that its files lack.
pub(crate) fn is_changed(app: &App) -> bool {
    app.existing_state::<Usage>().is_some_and(Usage::is_changed)
}

/// Writes the files of a tenant that have changed, and returns their size. Blocks.
pub(crate) fn save(app: &App) -> io::Result<usize> {
    if is_changed(app) { app.state::<Usage>().save(app, false) } else { Ok(0) }
}

/// Notes whether reads before this start are missing. Must be called before the node serves a request.
///
/// # Errors
/// The file of the last run cannot be marked as in use.
pub fn start(app: &App) -> io::Result<()> {
    DenialObserver(events::count_denial).install(app);
    UseObserver(events::count_use).install(app);
    DecisionObserver(decisions::note).install(app);
    let (usage, is_new) = (app.state::<Usage>(), !app.is_initialised());
    {
        let mut history = lock(&usage.counter.history);
        (history.since, history.is_from_start) = (app.started, is_new);
    }
    if !is_new {
        usage.decisions.begin_at(app.started);
    }
    // Also with counting off, so that a later run with counting on knows of the gap.
    let was_stopped = lock(&usage.file).open()?;
    if !was_stopped && !is_new {
        usage.counter.add_gap(app.started);
    }
    holders::start(app)
}

/// Saves the counts. Must be called after the last request, and before the keys are dropped.
pub fn stop(app: &App) {
    if !app.config.usage.enabled {
        return;
    }
    holders::stop(app);
    let usage = app.state::<Usage>();
    for tenant in app.loaded_tenants() {
        save_or_warn(&tenant);
        if is_changed(&tenant) {
            usage.counter.add_gap(app.barrier.now());
        }
    }
    let closed = usage.save(app, true).and_then(|_| {
        let file = lock(&usage.file);
        // A sealed node cannot save.
        let is_saved = !usage.is_changed() && file.exists();
        if is_saved && !may_be_downgraded(app) { file.close() } else { Ok(()) }
    });
    if let Err(error) = closed {
        tracing::warn!(error = %error, "cannot save the read counts");
    }
}

fn save_or_warn(app: &App) {
    if let Err(error) = save(app) {
        tracing::warn!(tenant = app.tenant().name(), error = %error, "cannot save the read counts");
    }
}

/// Whether a release that does not count reads may run before the next start. A sealed node cannot tell.
fn may_be_downgraded(app: &App) -> bool {
    let (Ok(keys), Ok(reader)) = (app.barrier.keyring(), app.store.reader()) else { return false };
    !formats::load(&keys, &reader).is_ok_and(|format| format >= FORMAT)
}

/// Runs `query`, which must be short, on all counts of this node.
pub(crate) async fn with_counter<T>(app: &Arc<App>, query: impl FnOnce(&Counter) -> T) -> Result<T, Cause> {
    load(app).await?;
    app.state::<Usage>().query(query)
}

/// Like [`with_counter`], on a blocking thread.
pub(crate) async fn scan<T: Send + 'static>(
    app: &Arc<App>,
    query: impl FnOnce(&Counter) -> T + Send + 'static,
) -> Result<T, Cause> {
    load(app).await?;
    let app = Arc::clone(app);
    spawn_blocking(move || app.state::<Usage>().query(query)).await.map_err(|_| Cause::NoAnswer)?
}

async fn load(app: &Arc<App>) -> Result<(), Cause> {
    if !app.config.usage.enabled {
        return Err(Cause::Disabled);
    }
    if app.state::<Usage>().is_loaded.load(Ordering::SeqCst) {
        return Ok(());
    }
    let app = Arc::clone(app);
    let load = move || {
        let usage = app.state::<Usage>();
        let file = lock(&usage.file);
        if let Ok(keys) = app.barrier.keyring() {
            usage.load(&app, &file, &keys);
        }
    };
    spawn_blocking(load).await.map_err(|_| Cause::NoAnswer)
}

async fn save_regularly(worker: Rc<Worker>, mut stop: Stop) {
    if counter(&worker.app).is_none() {
        return;
    }
    let (mut pause, mut is_failing) = (SAVE_INTERVAL, false);
    while tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await.is_err() {
        if !worker.app.state::<Usage>().is_changed() {
            continue;
        }
        let app = Arc::clone(&worker.app);
        let saved = spawn_blocking(move || app.state::<Usage>().save(&app, false)).await;
        let saved = saved.unwrap_or_else(|error| Err(error.into()));
        match &saved {
            Ok(bytes) => {
                let seconds = (bytes / SAVED_BYTES_PER_SECOND) as u64;
                pause = Duration::from_secs(seconds).clamp(SAVE_INTERVAL, SAVE_INTERVAL_MAX);
            }
            Err(_) if is_failing => {}
            Err(error) => tracing::warn!(error = %error, "cannot save the read counts; they stay in memory"),
        }
        is_failing = saved.is_err();
    }
}

/// The history of the tenant `default`, including its file.
fn node_history(app: &App) -> History {
    let usage = app.state::<Usage>();
    let file = lock(&usage.file);
    if let Ok(keys) = app.barrier.keyring() {
        usage.load(app, &file, &keys);
    }
    lock(&usage.counter.history).clone()
}

impl Usage {
    fn is_changed(&self) -> bool {
        self.counter.is_changed() || self.decisions.is_changed()
    }

    fn query<T>(&self, query: impl FnOnce(&Counter) -> T) -> Result<T, Cause> {
        let seals = self.seals.load(Ordering::SeqCst);
        let found = self.is_loaded.load(Ordering::SeqCst).then(|| query(&self.counter));
        found.filter(|_| self.seals.load(Ordering::SeqCst) == seals).ok_or(Cause::Sealed)
    }

    fn load(&self, app: &App, file: &CountsFile, keyring: &Keyring) {
        if self.is_loaded.load(Ordering::SeqCst) {
            return;
        }
        let of_node = self.guest.as_ref().map(|_| node_history(app.default_tenant()));
        if let Some(of_node) = &of_node {
            let mut history = lock(&self.counter.history);
            (history.since, history.is_from_start) = (of_node.since, of_node.is_from_start);
        }
        match file.load(keyring, &self.counter) {
            Ok(()) => {}
            // `start` has decided whether that is a gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(error = %error, "cannot read the saved read counts; counting starts again");
                self.counter.add_gap(self.clock.now());
            }
        }
        if let Some(until) = of_node.and_then(|history| history.lost_until()) {
            let own = lock(&self.counter.history).clone();
            if own.saved <= Some(until) && own.lost_until() < Some(until) && tenants::existed_at(app, until) {
                self.counter.add_gap(until);
            }
        }
        match file.load_decisions(keyring, &self.decisions) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(error = %error, "cannot read the saved inputs of decisions; replay lacks them");
                self.decisions.add_loss(self.clock.now());
            }
            _ => {}
        }
        self.is_loaded.store(true, Ordering::SeqCst);
    }

    /// Writes the file if the counts have changed, or with `create` if there is none. Does nothing while sealed.
    /// Returns the bytes written.
    fn save(&self, app: &App, create: bool) -> io::Result<usize> {
        let file = lock(&self.file);
        let Ok(keys) = app.barrier.keyring() else { return Ok(0) };
        self.load(app, &file, &keys);
        let is_wanted = self.counter.is_changed() || (create && !file.exists());
        let entropy = app.barrier.entropy();
        let counts = if is_wanted { file.save(&self.counter, self.clock.now(), &keys, entropy)? } else { 0 };
        let decisions =
            if self.decisions.is_changed() { file.save_decisions(&self.decisions, &keys, entropy)? } else { 0 };
        Ok(counts + decisions)
    }
}

impl NodeState for Usage {
    fn new(app: &App) -> Self {
        let (counter, decisions, guest) = if app.tenant().is_default() {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            (Counter::new(cores.max(app.config.listen.workers)), Log::default(), None)
        } else {
            let (default, was_idle) = (app.default_tenant(), AtomicBool::new(false));
            let of_node = Arc::clone(&default.state::<Self>().counter);
            let counter = Counter::for_tenant(of_node.threads());
            (counter, Log::for_tenant(), Some(TenantUsage { of_node, barrier: Arc::clone(&default.barrier), was_idle }))
        };
        Self {
            counter: Arc::new(counter),
            decisions,
            guest,
            file: Mutex::new(CountsFile::new(tenants::folder(app))),
            is_loaded: AtomicBool::new(false),
            seals: AtomicU64::new(0),
            clock: Arc::clone(app.barrier.clock()),
        }
    }

    fn on_unload(&self, app: &App) {
        if let Some(guest) = &self.guest {
            guest.was_idle.store(true, Ordering::SeqCst);
        }
        save_or_warn(app);
    }

    /// Names were decrypted, so they are dropped. The keys are gone, so unsaved counts become a gap.
    fn on_seal(&self) {
        let _file = lock(&self.file);
        // In this order, a query either does not start or notices the seal.
        self.is_loaded.store(false, Ordering::SeqCst);
        self.seals.fetch_add(1, Ordering::SeqCst);
        self.counter.clear(self.clock.now());
        self.decisions.clear(self.clock.now());
        // The counts of a deleted tenant are no loss.
        if let Some(guest) =
            self.guest.as_ref().filter(|it| it.barrier.is_sealed() || it.was_idle.load(Ordering::SeqCst))
            && self.counter.is_changed()
        {
            guest.of_node.add_gap(self.clock.now());
        }
    }
}
