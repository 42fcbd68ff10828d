//! Metrics of the retention and the Merkle trees of this node's audit files.

use std::sync::atomic::Ordering;

use keyward_audit_search::TreeHealth;
use keyward_core::runtime::app::App;
use keyward_core::runtime::audit_archive::ArchiveProgress;
use keyward_sinks::retention::{Obstacle, Retention};

use super::Collector;

impl Collector {
    pub(super) fn retention(&mut self, app: &App) {
        let retention = app.state::<Retention>();
        let obstacle = retention.obstacle();
        let waits = obstacle == Some(Obstacle::Sink);
        let fails = matches!(obstacle, Some(Obstacle::Failed(_)));
        self.counter("audit_retention_removed", "Audit files that retention removed", retention.removed());
        self.flag("audit_retention_waiting", "Whether a sink lacks a file that is due", waits);
        self.flag("audit_retention_failing", "Whether an error keeps a file that is due", fails);
        let fails = app.state::<ArchiveProgress>().is_failing.load(Ordering::Relaxed);
        self.flag("audit_archive_failing", "Whether audit files cannot be archived", fails);
    }

    pub(super) fn audit_trees(&mut self, app: &App) {
        let refused = TreeHealth::has_refusal(app);
        self.flag("audit_checkpoint_refused", "Whether a checkpoint was refused in the last hour", refused);
        let fails = TreeHealth::is_failing(app);
        self.flag("audit_tree_failing", "Whether an error prevents proofs or cosignatures", fails);
    }
}
