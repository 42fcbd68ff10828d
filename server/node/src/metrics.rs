//! Counters updated while serving requests.
//!
//! Workers share them, and an increment is one relaxed atomic addition. Values the node already has are read at scrape
//! time instead (`api::metrics`).

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter of events since startup.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

/// Counters for request forwarding and linearizable reads.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Requests forwarded to the leader.
    pub passed_on: Count,
    /// Requests forwarded to this node by others.
    pub taken: Count,
    /// Failed connections to the leader, and forwarded requests without a response.
    pub link_failures: Count,
    /// Requests that waited for the local state to include all acknowledged writes.
    pub read_points: Count,
    /// Requests for which that wait failed.
    pub read_points_missed: Count,
}

/// Counters for rule decisions.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Requests denied by a rule.
    pub forbidden: Count,
    /// Denied requests for which a rule could not be evaluated.
    pub failed: Count,
    /// Guards that would have denied a request in strict mode.
    pub would_deny: Count,
    /// Requests for a mount that the tenant may not use.
    pub other_mounts: Count,
}

impl Count {
    /// Adds one.
    pub fn note(&self) {
        self.add(1);
    }

    /// Adds `times`.
    pub fn add(&self, times: usize) {
        self.0.fetch_add(times as u64, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
