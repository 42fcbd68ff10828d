//! Per-node counters of grant events.

use keyward_node::metrics::Count;
use keyward_policy::grant::Standing;

/// Counters of grant events on this node.
#[derive(Debug, Default)]
pub struct Counts {
    /// Grants issued.
    pub issued: Count,
    /// Presented grants that authorized the request.
    pub hit: Count,
    /// Presented grants that were unknown, belonged to another holder, or did not match the request.
    pub miss: Count,
    /// Grants presented after their last use.
    pub exhausted: Count,
    /// Grants presented after they expired.
    pub expired: Count,
    /// Grants presented after revocation, or revoked by a new decision.
    pub revoked: Count,
}

impl Counts {
    /// Counts the presentation of a grant that is no longer active.
    pub fn note_ended(&self, standing: Standing) {
        match standing {
            Standing::Active | Standing::Exhausted => self.exhausted.note(),
            Standing::Revoked => self.revoked.note(),
            Standing::Expired => self.expired.note(),
        }
    }

    /// Returns each counter with its name.
    pub fn all(&self) -> [(&'static str, u64); 6] {
        [
            ("issued", self.issued.get()),
            ("hit", self.hit.get()),
            ("miss", self.miss.get()),
            ("exhausted", self.exhausted.get()),
            ("expired", self.expired.get()),
            ("revoked", self.revoked.get()),
        ]
    }
}
