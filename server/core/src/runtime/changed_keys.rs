//! The keys of the policies and mounts that changed recently, so that their tables need not be read whole.

use std::collections::VecDeque;

use keyward_model::Table;
use parking_lot::Mutex;

use crate::runtime::state::NodeState;

/// The most changes that are remembered. After more than these, a table is read whole.
const CHANGES_MAX: usize = 128;

/// Each change with the generation that it gives its table.
#[derive(Default)]
pub(crate) struct ChangedKeys(Mutex<VecDeque<(Table, u64, Vec<u8>)>>);

impl ChangedKeys {
    /// Remembers a change. Call it before the table gets that generation.
    pub(super) fn add(&self, table: Table, generation: u64, key: &[u8]) {
        let mut changes = self.0.lock();
        if changes.len() == CHANGES_MAX {
            changes.pop_front();
        }
        changes.push_back((table, generation, key.to_vec()));
    }

    /// The keys that changed after the generation `loaded`; `None` unless all up to the generation `now` are known.
    pub(crate) fn after(&self, table: Table, loaded: u64, now: u64) -> Option<Vec<Vec<u8>>> {
        let mut keys = Vec::new();
        let mut reached = loaded;
        for (_, generation, key) in self.0.lock().iter().filter(|change| change.0 == table && change.1 > loaded) {
            reached += 1;
            if *generation != reached {
                return None;
            }
            keys.push(key.clone());
        }
        (reached >= now).then_some(keys)
    }
}

impl NodeState for ChangedKeys {
    fn on_snapshot(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_known_only_if_no_generation_is_missing() {
        let changed = ChangedKeys::default();
        for (table, generation) in
            [(Table::Policies, 2), (Table::Mounts, 3), (Table::Policies, 4), (Table::Policies, 5)]
        {
            changed.add(table, generation, &generation.to_le_bytes()[..1]);
        }
        let after = |loaded, now| changed.after(Table::Policies, loaded, now);
        assert_eq!(after(3, 5), Some(vec![vec![4_u8], vec![5]]));
        assert_eq!(after(3, 4), after(3, 5), "the reader may see a later change");
        assert_eq!(after(1, 5), None);
        assert_eq!(after(3, 6), None);

        (4..).take(CHANGES_MAX).for_each(|generation| changed.add(Table::Mounts, generation, b""));
        assert_eq!(after(3, 5), None);
    }
}
