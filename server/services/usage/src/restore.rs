//! The time after a restore in which the users of a value are unknown, since a backup has neither reads nor reports.

use keyward_core::error::Refusal;
use keyward_core::runtime::pause::Restored;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use parking_lot::Mutex;

use crate::holders::REPORT_VALID_S;

/// The last time at which this node saw the cluster paused.
#[derive(Default)]
struct LastPause(Mutex<Option<Timestamp>>);

/// The time until which clients may have used the cluster that made the backup. They can do so throughout the pause,
/// whose end is not stored, so a job calls this regularly.
pub(crate) fn follow_pause(worker: &Worker) -> Result<Option<Timestamp>, Refusal> {
    let Some(restored) = Restored::load(worker.reader())? else { return Ok(None) };
    let default_tenant = worker.app.default_tenant();
    let mut last_pause = default_tenant.state::<LastPause>().0.lock();
    if restored.paused {
        *last_pause = Some(worker.app.barrier.now());
    }
    Ok(Some(restored.at).max(*last_pause))
}

/// The reason why a value of this age may have users that have not reported to this cluster yet.
pub(crate) fn gap(worker: &Worker, created: Timestamp) -> Result<Option<String>, Refusal> {
    let Some(moved) = follow_pause(worker)? else { return Ok(None) };
    let until = moved.plus_seconds(REPORT_VALID_S);
    if created > moved || worker.app.barrier.now() > until {
        return Ok(None);
    }

    let until = until.rounded_to_second().rfc3339();
    Ok(Some(format!("the cluster was restored, and programs have until {until} to report what they have cached")))
}

impl NodeState for LastPause {}
