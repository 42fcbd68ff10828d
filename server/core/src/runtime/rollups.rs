//! Writes the audit's pending rollups: every minute, at a seal and at a stop.

use std::sync::Arc;
use std::time::Duration;

use keyward_audit::JournalError;
use keyward_model::event::{EventKind, EventOutcome};

use crate::audit::rollups::Rollups;
use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::job::{Job, RunsOn, repeat};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// Time between rollups. A crash loses the counts of at most this long.
const ROLLUP_INTERVAL: Duration = Duration::from_secs(60);

/// The job that writes the rollups of this node.
pub const JOB: Job = Job {
    name: "audit rollups",
    run: |worker, stop| {
        let turn = async |worker: &Worker| {
            let app = Arc::clone(&worker.app);
            let written = tokio::task::spawn_blocking(move || app.write_rollups()).await;
            written.map_err(Refusal::internal)
        };
        Box::pin(repeat(worker, stop, "audit rollups", (RunsOn::EveryNode, ROLLUP_INTERVAL), turn))
    },
};

impl App {
    /// Makes the pending rollups durable; this blocks. After a failure they stay pending, and no event is left out
    /// until they are written.
    pub fn write_rollups(&self) {
        let journal = self.journal();
        let written = self.state::<Rollups>().write(self.barrier.now(), self.barrier.entropy(), |records| {
            let mut batch = journal.batch();
            for record in records {
                batch.push(record);
            }
            let appended = journal.append(&mut batch);
            let metrics = self.metrics.shard();
            match appended {
                Ok(()) => metrics.audit_events[EventKind::AuditRollup][EventOutcome::Success].add(records.len()),
                Err(_) => metrics.audit_failures.increment(),
            }
            appended
        });
        match written {
            Ok(()) => {}
            Err(JournalError::Fatal(error)) => self.fail(&format!("the audit journal could not be flushed: {error}")),
            Err(error) => tracing::error!(error = %error, "audit rollups could not be written: sampling is suspended"),
        }
    }
}

impl NodeState for Rollups {
    fn is_shared() -> bool {
        true
    }
}
