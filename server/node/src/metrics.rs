//! Counters updated while serving requests.
//!
//! Workers share them, and an increment is one relaxed atomic addition. Values the node already has are read at scrape
//! time instead (`api::metrics`).

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter of events since startup.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

/// Counters for request forwarding and linearizable reads.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Requests forwarded to the leader.
    pub forwarded: Counter,
    /// Requests forwarded to this node by others.
    pub received: Counter,
    /// Failed connections to the leader, and forwarded requests without a response.
    pub link_failures: Counter,
    /// Requests that waited for the local state to include all acknowledged writes.
    pub read_points: Counter,
    /// Requests for which that wait failed.
    pub read_points_missed: Counter,
}

/// Counters for rule decisions.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Requests denied by a rule.
    pub forbidden: Counter,
    /// Denied requests for which a rule could not be evaluated.
    pub failed: Counter,
    /// Guards that would have denied a request in strict mode.
    pub would_deny: Counter,
    /// Requests for a mount that the tenant may not use.
    pub other_mounts: Counter,
}

impl Counter {
    /// Adds one.
    pub fn increment(&self) {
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
