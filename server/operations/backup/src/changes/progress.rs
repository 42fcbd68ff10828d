//! The leader's knowledge of how much a total loss would cost now. It is not replicated: that would be a change to store.

use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use keyward_api::backup::ChangesStatus;
use keyward_core::runtime::app::App;
use keyward_core::runtime::pause::Restored;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::{StateSum, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use super::publish::Turn;
use crate::status::BackupStatus;
use crate::verdict::Verification;

/// The pause after an additional backup. While they do not help, each pause is longer by the factor, up to the same
/// fraction of a period, because each makes retention remove an older one.
const REPAIR_PAUSE: Duration = Duration::from_secs(4);
const REPAIR_FACTOR: u32 = 4;
/// Only a leader writes, so a node that has handed over would otherwise never count as able again.
const FAILED_WRITE_AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Progress {
    /// The last state that a restore is known to reach, and the last time at which it was the present one.
    pub(super) stored: Option<(StateSum, Timestamp)>,
    /// The last entry of the last piece, while changes are being stored.
    pub(crate) stored_index: u64,
    pub(crate) error: Option<String>,
    /// The input of the thread that stores changes.
    pub(super) turns: Option<SyncSender<Turn>>,
    /// The time of a scheduled backup that no changes can continue, so that another is due.
    pub(crate) unusable_backup: Option<Timestamp>,
    /// When that was requested, and the pause until the next request.
    pub(crate) last_repair: Option<(Instant, Duration)>,
    pub(crate) verification: Option<Verification>,
    /// The time and cause, if this node's last write to the destination failed.
    failed_write: Option<(Instant, String)>,
}

#[derive(Default)]
struct SharedProgress(Mutex<Progress>);

/// Returns `None` unless this node leads and is configured to store changes.
pub fn status(worker: &Worker, backups: &BackupStatus) -> Option<ChangesStatus> {
    let app = &worker.app;
    if app.config.backup.destination.is_none() || !app.config.backup.continuous || !app.barrier.node().is_leader() {
        return None;
    }

    let present = worker.reader().meta().ok().map(|meta| meta.sum);
    let restored = Restored::load(worker.reader()).ok().flatten().map(|restored| restored.at);
    let backup = backups.scheduled.as_ref().map(|backup| backup.time);

    let progress = Progress::of(app);
    let is_complete = progress.stored.is_some_and(|(sum, _)| Some(sum) == present);
    let since = progress.stored.map(|(_, time)| time).max(backup).or(restored).unwrap_or(app.started);
    let age_s = (app.barrier.now().seconds() - since.seconds()).max(1).unsigned_abs();
    Some(ChangesStatus { unsaved_s: if is_complete { 0 } else { age_s }, error: progress.error.clone() })
}

impl Progress {
    pub(crate) fn of(app: &App) -> MutexGuard<'_, Self> {
        app.state::<SharedProgress>().0.lock()
    }

    /// Records the result of a write to the destination.
    pub(crate) fn note_write(&mut self, error: Option<&std::io::Error>) {
        self.failed_write = error.map(|error| (Instant::now(), format!("its last write failed: {error}")));
    }

    /// The cause, if the last write has failed recently.
    pub(crate) fn failed_write(&self) -> Option<String> {
        let (time, cause) = self.failed_write.as_ref()?;
        (time.elapsed() < FAILED_WRITE_AGE_MAX).then(|| cause.clone())
    }

    /// Asks the schedule to replace the backup of this `time`. Returns false if it was asked already, or too recently.
    pub(crate) fn request_backup(&mut self, app: &App, time: Timestamp) -> bool {
        if self.unusable_backup == Some(time) || self.last_repair.is_some_and(|(last, pause)| last.elapsed() < pause) {
            return false;
        }

        let longest = Duration::from_secs(app.config.backup.interval_s.into()) / REPAIR_FACTOR;
        let pause = self.last_repair.map_or(REPAIR_PAUSE, |(_, pause)| pause * REPAIR_FACTOR);
        self.last_repair = Some((Instant::now(), pause.min(longest)));
        self.unusable_backup = Some(time);
        true
    }
}

impl NodeState for SharedProgress {}
