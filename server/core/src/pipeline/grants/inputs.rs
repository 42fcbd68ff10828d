//! The tables that a decision depends on. When any of them changes, grants are re-evaluated.

use keyward_model::Table;
use keyward_state::{Draft, Generations};

/// All replicated inputs of a decision: ACL policies, entities and groups, rules, mounts, and tenant settings.
const TABLES: [Table; 5] = [Table::Policies, Table::Subjects, Table::PolicySets, Table::Mounts, Table::Tenants];

/// The generations of those tables, as counted by this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inputs([u64; TABLES.len()]);

impl Inputs {
    /// Captures the current generations. Call it before the decision.
    pub fn current(generations: &Generations) -> Self {
        Self(TABLES.map(|table| generations.of(table)))
    }

    /// Whether none of the tables has changed since, including by commands in flight, so that the decision still holds
    /// for `draft`.
    pub fn is_unchanged(&self, draft: &Draft<'_>) -> bool {
        TABLES.iter().zip(self.0).all(|(table, generation)| draft.is_unchanged_since(*table, generation))
    }
}
