//! What a decision was made by: when any of it changes, grants are decided anew.

use keyward_model::Table;
use keyward_state::{Draft, Generations};

/// Everything that is replicated and decides: ACL policies, entities and groups, rules, mounts, settings of the tenant.
const TABLES: [Table; 5] = [Table::Policies, Table::Subjects, Table::PolicySets, Table::Mounts, Table::Tenants];

/// The generations of all that decides, as this process counts them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inputs([u64; TABLES.len()]);

impl Inputs {
    /// As they are now. To be taken before the decision.
    pub fn now(generations: &Generations) -> Self {
        Self(TABLES.map(|table| generations.of(table)))
    }

    /// Whether nothing has changed since, also by a command under way: what the draft decides is decided by the same.
    pub fn stand(&self, draft: &Draft<'_>) -> bool {
        TABLES.iter().zip(self.0).all(|(table, generation)| draft.stands(*table, generation))
    }
}
