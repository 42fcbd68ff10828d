//! Recent problems of this node's trees and cosignatures, for the metrics.

use std::sync::atomic::{AtomicI64, Ordering};

use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;

/// A node that has rewritten its log may ask only once, so a refusal stays visible for long.
const REFUSAL_SHOWN_S: i64 = 3600;
/// Longer than the time between two rounds of cosigning, each of which repeats a lasting failure.
const FAILURE_SHOWN_S: i64 = 90;

/// The times until which each problem is shown.
#[derive(Debug, Default)]
pub struct TreeHealth {
    refused_until: AtomicI64,
    failing_until: AtomicI64,
}

impl TreeHealth {
    /// Whether this node has refused a checkpoint in the last hour, or had one refused.
    pub fn has_refusal(app: &App) -> bool {
        app.barrier.now().0 < app.state::<Self>().refused_until.load(Ordering::Relaxed)
    }

    /// Whether this node cannot extend one of its trees, or cannot store the checkpoint of another member.
    pub fn is_failing(app: &App) -> bool {
        app.barrier.now().0 < app.state::<Self>().failing_until.load(Ordering::Relaxed)
    }

    pub(crate) fn note_refusal(app: &App) {
        app.state::<Self>().refused_until.store(app.barrier.now().plus_seconds(REFUSAL_SHOWN_S).0, Ordering::Relaxed);
    }

    pub(crate) fn note_failure(app: &App) {
        app.state::<Self>().failing_until.store(app.barrier.now().plus_seconds(FAILURE_SHOWN_S).0, Ordering::Relaxed);
    }
}

impl NodeState for TreeHealth {
    fn is_shared() -> bool {
        true
    }
}
