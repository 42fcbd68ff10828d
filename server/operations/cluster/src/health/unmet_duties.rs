//! The duties of the cluster that this node does not meet, such as backups. `keyward_backup::duties` finds them.

use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
struct UnmetDuties(Mutex<Vec<String>>);

/// Replaces their descriptions, and logs a change.
pub fn set(app: &App, unmet: Vec<String>) {
    let mut present = of(app);
    if *present == unmet {
        return;
    }

    if unmet.is_empty() {
        tracing::info!("this node has no unmet duty any more");
    } else {
        tracing::warn!(causes = %unmet.join("; "), "this node cannot meet a duty of its cluster");
    }
    *present = unmet;
}

pub(super) fn of(app: &App) -> MutexGuard<'_, Vec<String>> {
    app.state::<UnmetDuties>().0.lock()
}

impl NodeState for UnmetDuties {
    fn is_shared() -> bool {
        true
    }
}
