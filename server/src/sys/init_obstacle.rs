//! The reason why the `initialize` blocks have founded no cluster yet, for `sys/seal-status`.

use std::fmt::Display;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use parking_lot::{Mutex, MutexGuard};

/// The reason why an attempt founded no cluster.
#[derive(PartialEq, Eq)]
pub(crate) struct Obstacle {
    /// Anyone may read it.
    summary: String,
    /// For the log only, since it may name buckets, accounts and keys, or quote files.
    pub(crate) details: String,
}

impl Obstacle {
    pub(crate) fn new(summary: &str, error: &dyn Display) -> Self {
        Self { summary: format!("{summary}; the node's log has details"), details: format!("{summary}: {error}") }
    }

    pub(crate) fn of_backups(error: &Refusal) -> Self {
        let summary = if matches!(error, Refusal::Unavailable(_)) {
            "the backup destination cannot be listed"
        } else {
            "the backup destination is not empty"
        };
        Self::new(summary, error)
    }

    /// It is shown in full, because the status of an empty node reports on its peers anyway.
    pub(crate) fn of_peers(error: &Refusal) -> Self {
        let details = error.to_string();
        Self { summary: details.replace('\n', "; "), details }
    }
}

#[derive(Default)]
struct LastObstacle(Mutex<Option<Obstacle>>);

impl NodeState for LastObstacle {}

/// The public reason why the last attempt founded no cluster.
pub(super) fn waiting(app: &App) -> Option<String> {
    last_obstacle(app).as_ref().map(|obstacle| format!("`initialize`: {}", obstacle.summary))
}

pub(crate) fn last_obstacle(app: &App) -> MutexGuard<'_, Option<Obstacle>> {
    app.state::<LastObstacle>().0.lock()
}
