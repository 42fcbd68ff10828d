//! Audit job: writes pending records to the file, writes checkpoints, and submits the head of the stream to the leader.

use std::rc::Rc;

use keyward_core::runtime::job::{EVERY, On, Stop, repeat};
use keyward_core::runtime::worker::Worker;

use crate::heads;

/// Runs on every node, sealed or not.
pub(super) async fn run(worker: Rc<Worker>, stop: Stop) {
    let mut given = heads::Progress::default();
    repeat(worker, stop, "audit", (On::EveryNode, EVERY), async |worker| {
        // Rejected writes only check the backlog. Otherwise each of them would retry all pending records.
        worker.app.catch_up_audit();
        if let Err(error) = worker.app.journal().checkpoint(worker.app.barrier.now()) {
            tracing::warn!(error = %error, "the audit checkpoint is late");
        }
        heads::turn(worker, &mut given).await;
        Ok(())
    })
    .await;
}
