//! The counts of this node through its start, seal and stop.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use keyward_audit::tlog::if_present;
use keyward_core::authorization::decision::observer::DecisionObserver;
use keyward_core::pipeline::pep::use_counts::UseObserver;
use keyward_core::runtime::app::App;
use keyward_core::runtime::counts::CountsIndex;
use keyward_core::runtime::denial_observer::DenialObserver;
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::{Clock, Table, Timestamp};
use parking_lot::Mutex;

use crate::counter::Counter;
use crate::decisions::{self, Log};
use crate::folder::{self, FINAL_SNAPSHOT, Folder, HEADER, SNAPSHOT};
use crate::index::Index;
use crate::indexer::{self, Indexer};
use crate::readers::Cause;
use crate::removed::RemovedMembers;
use crate::{copies, events, file, holders, tenants};

/// Time between two updates of the index, and of its copies.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between two writes of the inputs of decisions.
const DECISIONS_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Larger files of decisions are written less often: this many bytes per second.
const DECISIONS_BYTES_PER_SECOND: usize = 256 * 1024;
/// Such a file counts as at least this large, since each costs a flush.
const DECISIONS_BYTES_MIN: usize = 32 * 1024;

/// The jobs that index and copy the counts, and expire the reports of clients.
pub static JOBS: &[Job] = &[
    Job { name: "read counts", run: |worker, stop| Box::pin(save_regularly(worker, stop)) },
    copies::JOB,
    holders::JOB,
];

struct Usage {
    /// `None` until it is needed, and while sealed.
    index: Mutex<Option<Index>>,
    removed: Mutex<Option<RemovedMembers>>,
    /// The copies of the members that did not answer last time.
    silent: Mutex<Option<RemovedMembers>>,
    decisions: Log,
    /// The last number of surges, so that metrics need not wait for the index.
    surges: AtomicUsize,
    clock: Arc<dyn Clock>,
}

/// Whether the node counts. If so, the tenant's state is created, so that it is saved before it is unloaded.
pub(crate) fn is_counting(app: &App) -> bool {
    decision_log(app).is_some()
}

/// The log of decisions of a node that counts.
pub(crate) fn decision_log(app: &App) -> Option<&Log> {
    app.config.usage.enabled.then(|| &app.state::<Usage>().decisions)
}

/// The number of secrets of class 3 or 4 that this node serves far more often than it usually does.
pub fn surges(app: &App) -> usize {
    let of = |app: &App| {
        let Some(usage) = app.existing_state::<Usage>() else { return 0 };
        if let Some(index) = usage.index.try_lock() {
            let surges = index.as_ref().map_or(0, |index| index.counter.surges(app.barrier.now()));
            usage.surges.store(surges, Ordering::Relaxed);
        }
        usage.surges.load(Ordering::Relaxed)
    };
    of(app) + app.loaded_tenants().iter().map(|tenant| of(tenant)).sum::<usize>()
}

/// Notes whether reads before this start are missing. Must be called before the node serves a request.
///
/// # Errors
/// The files of the last run cannot be marked as in use.
pub fn start(app: &App) -> io::Result<()> {
    DenialObserver(events::count_denial).install(app);
    UseObserver(events::count_use).install(app);
    DecisionObserver(decisions::note).install(app);

    CountsIndex {
        store: indexer::store,
        add_loss: indexer::add_loss,
        catch_up: indexer::release_records,
        take_over: |worker, member| Box::pin(copies::take_over(worker, member)),
        is_handed_over: copies::is_handed_over,
    }
    .install(app);

    let indexer = app.state::<Indexer>();
    let root = &indexer.root;
    let was_stopped = root.join(FINAL_SNAPSHOT).exists();
    let is_new = !app.is_initialised();
    if !is_new {
        let decisions = &app.state::<Usage>().decisions;
        decisions.begin_at(app.started);
        if !was_stopped {
            decisions.add_loss(app.started);
        }
    }

    indexer.start(app, was_stopped || is_new)?;

    // The mark of a clean stop is removed durably, so that a crash of this run is noticed.
    if_present(fs::rename(root.join(FINAL_SNAPSHOT), root.join(SNAPSHOT)))?;
    if_present(fs::File::open(root).and_then(|folder| folder.sync_all()))?;
    holders::start(app)
}

/// Saves the counts. Must be called after the last request, and before the keys are dropped.
pub fn stop(app: &App) {
    if !app.config.usage.enabled {
        return;
    }
    holders::stop(app);
    app.loaded_tenants().iter().for_each(|tenant| save_all(tenant));
    save_all(app);
    if let Err(error) = app.state::<Indexer>().stop(app).and_then(|()| mark_final(app)) {
        tracing::warn!(error = %error, "cannot save the read counts");
    }
}

/// Tells the next run if the snapshots have all counts.
fn mark_final(app: &App) -> io::Result<()> {
    let root = &app.state::<Indexer>().root;
    let mut is_final = true;
    for tenant in folder::tenants(root)? {
        is_final &= Folder::of(root, tenant).end()?.changes_len <= HEADER.len() as u64;
    }
    if is_final { if_present(fs::rename(root.join(SNAPSHOT), root.join(FINAL_SNAPSHOT))).map(drop) } else { Ok(()) }
}

/// Runs `query` on all counts of this node, on a blocking thread.
pub(crate) async fn scan<T: Send + 'static>(
    app: &Arc<App>,
    query: impl FnOnce(&Counter) -> T + Send + 'static,
) -> Result<T, Cause> {
    if !app.config.usage.enabled {
        return Err(Cause::Disabled);
    }
    let found = run_blocking(app, |app| with_index(app, |index, _| Ok(query(&index.counter))));
    found.await.map_err(|_| Cause::NoAnswer)?.ok_or(Cause::Sealed)
}

/// Like [`scan`], for the members that were removed at these times; `None` if there are none.
pub(crate) async fn scan_removed<T: Send + 'static>(
    app: &Arc<App>,
    removals: Vec<(u64, Timestamp)>,
    query: impl FnOnce(&Counter) -> T + Send + 'static,
) -> Option<Result<T, Cause>> {
    if removals.is_empty() {
        return None;
    }
    let found = run_blocking(app, move |app| {
        let mut known = app.state::<Usage>().removed.lock();
        let keys = app.barrier.keyring().map_err(io::Error::other)?;
        let loaded = RemovedMembers::load(known.take(), app, &keys, &removals)?;
        Ok(query(&known.insert(loaded).counter))
    });
    Some(found.await.map_err(|_| Cause::NoAnswer))
}

/// Like [`scan`], for this node's copies of other members. It also returns the end of each copy.
pub(crate) async fn scan_copies<T: Send + 'static>(
    app: &Arc<App>,
    members: Vec<u64>,
    query: impl FnOnce(&Counter) -> T + Send + 'static,
) -> io::Result<(T, Vec<Option<Timestamp>>)> {
    let found = run_blocking(app, move |app| {
        let now = app.barrier.now();
        let members: Vec<_> = members.into_iter().map(|member| (member, now)).collect();
        let mut known = app.state::<Usage>().silent.lock();
        let keys = app.barrier.keyring().map_err(io::Error::other)?;
        let loaded = RemovedMembers::load(known.take(), app, &keys, &members)?;
        let loaded = known.insert(loaded);
        Ok((query(&loaded.counter), loaded.copied_until.clone()))
    });
    found.await
}

/// Frees the memory of [`scan_copies`], unless that is at work.
pub(crate) fn forget_copies(app: &App) {
    if let Some(mut known) = app.existing_state::<Usage>().and_then(|usage| usage.silent.try_lock()) {
        *known = None;
    }
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    app: &Arc<App>,
    work: impl FnOnce(&App) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let app = Arc::clone(app);
    tokio::task::spawn_blocking(move || work(&app)).await?
}

/// Runs `work` on the current index of a tenant; `None` while sealed.
fn with_index<T>(app: &App, work: impl FnOnce(&mut Index, &Keyring) -> io::Result<T>) -> io::Result<Option<T>> {
    let usage = app.state::<Usage>();

    // Locked first, so that a seal either is seen here or drops the index afterwards.
    let mut index = usage.index.lock();
    let Ok(keys) = app.barrier.keyring() else { return Ok(None) };
    if index.is_none() {
        if !app.tenant().is_default() {
            // Its snapshot may have losses of the whole node.
            update(app.default_tenant())?;
        }
        if let Err(error) = if_present(file::load_decisions(&tenants::folder(app), &keys, &usage.decisions)) {
            tracing::warn!(error = %error, "cannot read the saved inputs of decisions; replay lacks them");
            usage.decisions.add_loss(app.barrier.now());
        }
    }

    let index = index.get_or_insert_with(|| Index::new(Counter::of(app)));
    index.refresh(app, &keys)?;
    work(index, &keys).map(Some)
}

fn update(app: &App) -> io::Result<()> {
    with_index(app, |index, keys| if index.needs_snapshot(app) { index.write_snapshot(app, keys) } else { Ok(()) })
        .map(drop)
}

/// Writes the inputs of decisions if they have changed, and returns the cost in bytes.
fn save_decisions(app: &App) -> io::Result<usize> {
    let Some(usage) = app.existing_state::<Usage>().filter(|usage| usage.decisions.is_changed()) else { return Ok(0) };
    let folder = tenants::folder(app);
    let saved = with_index(app, |_, keys| file::save_decisions(&folder, &usage.decisions, keys, app.barrier.entropy()));
    Ok(saved?.map_or(0, |bytes| bytes.max(DECISIONS_BYTES_MIN)))
}

/// Puts a tenant's changes into its snapshot.
fn save_all(app: &App) {
    let saved = with_index(app, |index, keys| {
        if index.has_changes() || app.tenant().is_default() { index.write_snapshot(app, keys) } else { Ok(()) }
    });
    if let Err(error) = saved.and(save_decisions(app)) {
        tracing::warn!(tenant = app.tenant().name(), error = %error, "cannot save the read counts");
    }
}

/// The state of the job between its turns.
#[derive(Clone, Copy, Default)]
struct Turn {
    /// The number of writes that the loaded indexes have.
    writes: u64,
    decisions_due: Option<Instant>,
    /// The generation of the tenants at which the files of deleted ones were removed.
    swept: Option<u64>,
}

async fn save_regularly(worker: Rc<Worker>, mut stop: Stop) {
    let mut turn = Turn::default();
    let mut was_failing = false;
    while tokio::time::timeout(SAVE_INTERVAL, stop.wait_for(|stop| *stop)).await.is_err() {
        let next = run_blocking(&worker.app, move |app| turn.run(app)).await;
        if let (Err(error), false) = (&next, was_failing) {
            tracing::warn!(error = %error, "cannot save the read counts; they stay in the audit log");
        }
        was_failing = next.is_err();
        turn = next.unwrap_or(turn);
    }
}

impl Turn {
    fn run(mut self, app: &App) -> io::Result<Self> {
        if app.config.usage.enabled {
            let indexer = app.state::<Indexer>();
            indexer.catch_up(app)?;
            let writes = indexer.writes.lock();
            let changed = writes.tenants_after(std::mem::replace(&mut self.writes, writes.count));
            drop(writes);
            update(app)?;
            changed.into_iter().filter_map(|id| app.loaded_tenant(id)).try_for_each(|tenant| update(&tenant))?;
        }

        if self.decisions_due <= Some(Instant::now()) {
            let of_tenants: io::Result<usize> = app.loaded_tenants().iter().map(|app| save_decisions(app)).sum();
            let pause = Duration::from_secs(((save_decisions(app)? + of_tenants?) / DECISIONS_BYTES_PER_SECOND) as u64);
            self.decisions_due = Some(Instant::now() + pause.min(DECISIONS_INTERVAL_MAX));
        }
        let generation = Some(app.barrier.generations().of(Table::Tenants));

        // A node whose state is being restored or replaced is sealed.
        if self.swept != generation && !app.barrier.is_sealed() {
            tenants::remove_deleted(app)?;
            self.swept = generation;
        }

        Ok(self)
    }
}

impl FromApp for Usage {
    fn from_app(app: &App) -> Self {
        Self {
            index: Mutex::default(),
            removed: Mutex::default(),
            silent: Mutex::default(),
            decisions: if app.tenant().is_default() { Log::default() } else { Log::for_tenant() },
            surges: AtomicUsize::new(0),
            clock: Arc::clone(app.barrier.clock()),
        }
    }
}

impl NodeState for Usage {
    fn on_unload(&self, app: &App) {
        if app.config.usage.enabled {
            save_all(app);
        }
    }

    /// Names were decrypted, so they are dropped.
    fn on_seal(&self) {
        let mut index = self.index.lock();
        *index = None;
        *self.removed.lock() = None;
        *self.silent.lock() = None;
        self.decisions.clear(self.clock.now());
    }
}
