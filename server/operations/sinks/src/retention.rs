//! Compresses closed audit files, and removes the oldest by age and size, once all sinks and the archive have them.

mod compressor;
mod full_disk;
mod remover;

use std::cell::LazyCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use keyward_audit::JournalError;
use keyward_audit::segment::LastRecord;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::audit_archive::ArchiveProgress;
use keyward_core::runtime::clock;
use keyward_core::runtime::counts::CountsIndex;
use keyward_core::runtime::job::{Job, RunsOn, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_node::config;
use parking_lot::Mutex;

use compressor::Compressor;
pub use full_disk::free_space_at_start;
use remover::{RemoveError, Remover};

/// Time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(2);
/// A development server also looks when it has closed a file: under load, it fills its small space in less than that time.
const DEVELOPMENT_INTERVAL: Duration = Duration::from_millis(50);

/// The job that applies `audit.compress` and `[audit.retention]` on every node, sealed or not.
pub const JOB: Job = Job {
    name: "audit retention",
    run: |worker, stop| {
        let interval = if worker.app.is_development() { DEVELOPMENT_INTERVAL } else { INTERVAL };
        let mut last_look: Option<(Instant, PathBuf)> = None;
        let turn = async move |worker: &Worker| {
            let (_, active, _) = worker.app.journal().tail();
            if last_look.as_ref().is_some_and(|(at, seen)| *seen == active && at.elapsed() < INTERVAL - interval) {
                return Ok(());
            }
            last_look = Some((Instant::now(), active));

            let audit = &worker.app.config.audit;
            let compresses = audit.compress == Some(true);
            if !compresses && !audit.may_have_sinks() && audit.retention == config::Retention::default() {
                return Ok(());
            }
            let app = Arc::clone(&worker.app);
            let done = tokio::task::spawn_blocking(move || app.state::<Retention>().apply(&app)).await;
            done.map_err(Refusal::internal)
        };
        Box::pin(repeat(worker, stop, "audit retention", (RunsOn::EveryNode, interval), turn))
    },
};

/// The state of retention on this node.
#[derive(Debug, Default)]
pub struct Retention {
    removed: AtomicU64,
    compressor: Mutex<Compressor>,
    obstacle: Mutex<Option<Obstacle>>,
    /// Stream and `seq` of the last removal that has its record, so that a retry writes no further one.
    recorded: Mutex<Option<(String, u64)>>,
    /// Stream, last record and reason of a removal whose record is not durable yet.
    pending: Mutex<Option<(String, LastRecord, &'static str)>>,
}

/// The reason why files are kept beyond a limit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// A sink or the archive lacks records of the oldest file.
    Sink,
    /// A file could not be read, compressed or removed, or the record of the removal not written.
    Failed(String),
}

impl Retention {
    /// Returns the number of files removed since the start.
    pub fn removed(&self) -> u64 {
        self.removed.load(Ordering::Relaxed)
    }

    /// Returns why the last run kept files beyond a limit, if it did.
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle.lock().clone()
    }

    fn apply(&self, app: &App) {
        if !app.is_development() {
            full_disk::keep_reserve(&app.config);
        }

        // Until the sinks have started, their positions are unknown.
        let Some(acknowledged) = crate::node::acknowledged(app) else { return };

        // Records reach their Merkle tree before they go. A tree that fails must not keep a full disk full.
        let is_tree_behind = LazyCell::new(|| app.journal().trees().update().is_behind);
        let indexed = LazyCell::new(|| (app.state::<CountsIndex>().catch_up)(app));
        let remover = Remover {
            dir: &app.config.data.join("audit"),
            journal: app.journal(),
            limits: &app.config.audit.retention,
            acknowledged: &|stream| {
                let indexed = if stream == app.journal().stream() { *indexed } else { u64::MAX };
                let archived = app.state::<ArchiveProgress>().through(&app.config.audit, stream);
                if *is_tree_behind { 0 } else { acknowledged.through(stream).min(indexed).min(archived) }
            },
            now: app.barrier.now().min(clock::deletion_time(app)),
            entropy: app.barrier.entropy(),
            state: self,
        };
        let mut compressor = self.compressor.lock();

        // `max_size` must not remove files that fit once they are compressed.
        if app.config.audit.compress == Some(true) && compressor.run(remover.dir, remover.journal) {
            return;
        }

        let removed = if *remover.limits == config::Retention::default() { Ok(()) } else { remover.run() };
        let obstacle = match removed {
            Ok(()) => compressor.failure().map(Obstacle::Failed),
            Err(RemoveError::Unacknowledged) if *is_tree_behind => None,
            Err(RemoveError::Unacknowledged) => Some(Obstacle::Sink),
            Err(RemoveError::Journal(JournalError::Fatal(error))) => {
                return app.fail(&format!("the audit journal could not be flushed: {error}"));
            }
            Err(error) => Some(Obstacle::Failed(error.to_string())),
        };
        let mut known = self.obstacle.lock();

        // A sink that lags logs that itself.
        if let Some(Obstacle::Failed(error)) = obstacle.as_ref().filter(|_| obstacle != *known) {
            tracing::error!(error, "old audit files cannot be removed or compressed");
        }
        *known = obstacle;
    }
}

impl NodeState for Retention {}

#[cfg(test)]
mod tests;
