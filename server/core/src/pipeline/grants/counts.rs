//! Per-node counters of grant events.

use keyward_node::metrics::Counter;
use keyward_policy::grant::GrantStatus;

/// Counters of grant events on this node.
#[derive(Debug, Default)]
pub struct Counts {
    /// Grants issued.
    pub issued: Counter,
    /// Presented grants that authorized the request.
    pub hit: Counter,
    /// Presented grants that were unknown, belonged to another holder, or did not match the request.
    pub miss: Counter,
    /// Grants presented after their last use.
    pub exhausted: Counter,
    /// Grants presented after they expired.
    pub expired: Counter,
    /// Grants presented after revocation, or revoked by a new decision.
    pub revoked: Counter,
    /// Uses that found their grant suspended, or suspended it.
    pub suspended: Counter,
}

impl Counts {
    /// Counts the presentation of a grant that is no longer active.
    pub fn count_inactive(&self, status: GrantStatus) {
        match status {
            GrantStatus::Active | GrantStatus::Exhausted => self.exhausted.increment(),
            GrantStatus::Suspended => self.suspended.increment(),
            GrantStatus::Revoked => self.revoked.increment(),
            GrantStatus::Expired => self.expired.increment(),
        }
    }

    /// Returns each counter with its name.
    pub fn all(&self) -> [(&'static str, u64); 7] {
        [
            ("issued", self.issued.get()),
            ("hit", self.hit.get()),
            ("miss", self.miss.get()),
            ("exhausted", self.exhausted.get()),
            ("expired", self.expired.get()),
            ("revoked", self.revoked.get()),
            ("suspended", self.suspended.get()),
        ]
    }
}
