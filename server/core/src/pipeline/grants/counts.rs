//! How often what happened to grants, on this node.

use keyward_node::metrics::Count;
use keyward_policy::grant::Standing;

/// See the module.
#[derive(Debug, Default)]
pub struct Counts {
    /// Made.
    pub issued: Count,
    /// Covered a request.
    pub hit: Count,
    /// Presented, and covered nothing: unknown, somebody else's, or for something else.
    pub miss: Count,
    /// Presented after their last use.
    pub exhausted: Count,
    /// Presented after their end.
    pub expired: Count,
    /// Presented after they were revoked, or revoked by a new decision.
    pub revoked: Count,
}

impl Counts {
    /// Somebody presented a grant that has ended.
    pub fn note_ended(&self, standing: Standing) {
        match standing {
            Standing::Active | Standing::Exhausted => self.exhausted.note(),
            Standing::Revoked => self.revoked.note(),
            Standing::Expired => self.expired.note(),
        }
    }

    /// Each with its name.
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
