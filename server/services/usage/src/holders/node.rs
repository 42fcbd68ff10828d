//! The reports of this node through its start, seal and stop.
//!
//! Reports are not saved. An empty file says that there were some, so that a restart is a gap only where clients
//! report.
//!
//! A report is a client's statement of the versions that it holds. The file is called the marker.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Clock, Timestamp};
use keyward_node::files;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;

use super::table::{REPORTS_BYTES_MAX, Table};
use super::{ClientReport, is_valid};
use crate::readers::Cause;
use crate::{restore, tenants};

/// Time between two updates of the file. A crash before the update is a gap in the read counts anyway.
const MARK_INTERVAL: Duration = Duration::from_secs(5);
/// Most stale serves that one report adds to the metric.
const STALE_SERVES_MAX: u64 = 1_000_000;
/// Most failed refreshes that one report adds to the metric.
const REFRESH_FAILURES_MAX: u64 = 100_000;

/// The job that frees expired reports and updates the file.
pub(crate) const JOB: Job = Job { name: "client reports", run: |worker, stop| Box::pin(mark_regularly(worker, stop)) };

/// The counts in the reports of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Expired values that clients served.
    pub stale_serves: u64,
    /// Refreshes that failed.
    pub refresh_failures: u64,
}

struct Clients {
    reports: Mutex<Reports>,
    share: Share,
    /// Those of the tenant `default` count for all.
    stale_serves: AtomicU64,
    refresh_failures: AtomicU64,
    /// Locked during every use of the file.
    marker: Mutex<PathBuf>,
    clock: Arc<dyn Clock>,
    /// Whether a seal drops this state, too.
    is_of_tenant: bool,
}

#[derive(Default)]
pub(super) struct Reports {
    pub(super) table: Table,
    /// Whether reports were lost, and the node has not been unsealed since.
    is_lost: bool,
    /// The first time after the last loss at which clients could report again.
    resumed: Option<Timestamp>,
}

/// Keeps a report and adds its counts to the metrics.
pub fn accept(app: &App, report: ClientReport, counts: Counters) {
    let clients = app.default_tenant().state::<Clients>();
    clients.stale_serves.fetch_add(counts.stale_serves.min(STALE_SERVES_MAX), Ordering::Relaxed);
    clients.refresh_failures.fetch_add(counts.refresh_failures.min(REFRESH_FAILURES_MAX), Ordering::Relaxed);
    if let Ok(mut reports) = reports(app) {
        reports.table.bytes_max = Some(app.state::<Clients>().share.limit(reports.table.bytes()));
        reports.table.add(report, app.barrier.now());
    }
}

/// The sums of the reports that this process has accepted.
pub fn counters(app: &App) -> Counters {
    let clients = app.state::<Clients>();
    Counters {
        stale_serves: clients.stale_serves.load(Ordering::Relaxed),
        refresh_failures: clients.refresh_failures.load(Ordering::Relaxed),
    }
}

/// Notes whether the last run had reports.
pub(crate) fn start(app: &App) -> io::Result<()> {
    let clients = app.state::<Clients>();
    let had_reports = clients.marker.lock().try_exists()?;
    clients.reports.lock().is_lost = had_reports;
    Ok(())
}

/// Tells the next run whether this one had reports.
pub(crate) fn stop(app: &App) {
    warn_if_unmarked(mark_all(app));
}

fn warn_if_unmarked(marked: io::Result<()>) {
    if let Err(error) = marked {
        tracing::warn!(error = %error, "cannot note that clients have reported; the next start may miss their copies");
    }
}

/// The reports of an unsealed node that keeps them.
pub(super) fn reports(app: &App) -> Result<MutexGuard<'_, Reports>, Cause> {
    if !app.config.usage.enabled {
        return Err(Cause::Disabled);
    }

    // Locked first, so that a seal either is seen here or clears the table afterwards.
    let mut reports = app.state::<Clients>().reports.lock();
    if app.barrier.is_sealed() {
        return Err(Cause::Sealed);
    }

    if std::mem::take(&mut reports.is_lost) {
        reports.resumed = Some(app.barrier.now());
    }
    Ok(reports)
}

async fn mark_regularly(worker: Rc<Worker>, mut stop: Stop) {
    let mut is_failing = false;
    while tokio::time::timeout(MARK_INTERVAL, stop.wait_for(|stop| *stop)).await.is_err() {
        // A rotation reads the same row, and reports the error.
        restore::follow_pause(&worker).ok();

        let app = Arc::clone(&worker.app);
        let marked = spawn_blocking(move || mark_all(&app)).await.unwrap_or_else(|error| Err(error.into()));
        if let (Err(error), false) = (&marked, is_failing) {
            tracing::warn!(error = %error, "cannot note that clients have reported");
        }
        is_failing = marked.is_err();
    }
}

fn mark_all(app: &App) -> io::Result<()> {
    let mut marked = mark(app);
    for tenant in app.loaded_tenants().iter().filter(|tenant| tenant.existing_state::<Clients>().is_some()) {
        marked = mark(tenant).and(marked);
    }
    marked
}

fn mark(app: &App) -> io::Result<()> {
    let clients = app.state::<Clients>();
    let now = app.barrier.now();
    let marker = clients.marker.lock();
    if let Ok(mut reports) = reports(app) {
        reports.table.sweep(now);
        clients.share.limit(reports.table.bytes());
    }
    let is_in_use = clients.reports.lock().is_in_use(now);
    set_marker(&marker, is_in_use)
}

fn set_marker(marker: &Path, is_in_use: bool) -> io::Result<()> {
    match (is_in_use, marker.try_exists()?) {
        (true, false) => {
            marker.parent().map_or(Ok(()), files::create_private_dir)?;
            files::write_private(marker, b"")
        }
        (false, true) => fs::remove_file(marker),
        _ => Ok(()),
    }
}

impl Reports {
    /// Whether a lost report may still be valid.
    pub(super) fn has_loss(&self, now: Timestamp) -> bool {
        self.is_lost || self.resumed.is_some_and(|at| is_valid(at, now))
    }

    /// Whether clients report to this node.
    fn is_in_use(&self, now: Timestamp) -> bool {
        self.has_loss(now) || self.table.is_in_use(now)
    }
}

impl FromApp for Clients {
    fn from_app(app: &App) -> Self {
        let marker = tenants::folder(app).join("clients");
        let is_of_tenant = !app.tenant().is_default();
        let is_lost = is_of_tenant && marker.try_exists().unwrap_or(true);

        Self {
            reports: Mutex::new(Reports { is_lost, ..Reports::default() }),
            share: Share::new(app, "client reports", REPORTS_BYTES_MAX),
            is_of_tenant,
            stale_serves: AtomicU64::new(0),
            refresh_failures: AtomicU64::new(0),
            marker: Mutex::new(marker),
            clock: Arc::clone(app.barrier.clock()),
        }
    }
}

impl NodeState for Clients {
    fn is_in_use(&self, app: &App) -> bool {
        reports(app).is_ok_and(|reports| reports.is_in_use(app.barrier.now()))
    }

    fn on_unload(&self, app: &App) {
        warn_if_unmarked(mark(app));
    }

    /// The names of subjects were decrypted, so the reports are dropped.
    fn on_seal(&self) {
        let marker = self.marker.lock();
        let mut reports = self.reports.lock();
        let is_lost = reports.is_in_use(self.clock.now());
        *reports = Reports { is_lost, ..Reports::default() };
        if self.is_of_tenant && is_lost {
            warn_if_unmarked(set_marker(&marker, true));
        }
    }
}
