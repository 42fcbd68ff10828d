//! Tells a feature of every denial that is audited.

use crate::audit::record::AuditContext;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// Receives the fields and the error code of each audit record with the outcome `deny`.
#[derive(Clone, Copy, Debug)]
pub struct DenialObserver(pub fn(&Worker, &AuditContext, &'static str));

impl DenialObserver {
    /// Installs the observer on a new node, before its first request.
    pub fn install(self, app: &App) {
        app.set_state(self);
    }

    pub(super) fn notify(worker: &Worker, audit: &AuditContext, code: Option<&'static str>) {
        (worker.app.state::<Self>().0)(worker, audit, code.unwrap_or_default());
    }
}

impl Default for DenialObserver {
    fn default() -> Self {
        Self(|_, _, _| {})
    }
}

impl NodeState for DenialObserver {
    fn is_shared() -> bool {
        true
    }
}
