//! Counts the writes stored under an `Idempotency-Key`.

use std::collections::HashMap;

use keyward_model::{Change, Table};
use keyward_storage::{Reader, StoreError};

/// Maximum number of stored idempotency keys. At the limit, new writes with a key are rejected, because evicting one
/// early would break the guarantee given to its caller.
pub const KEPT_MAX: u64 = 65_536;
/// Maximum number of stored keys per token, so that one caller cannot crowd out the others.
pub const KEPT_MAX_OF_ONE: u64 = KEPT_MAX / 16;
/// Length of the row key prefix that identifies the caller, for per-caller counting.
pub const CALLER_BYTES: usize = 8;
/// Rows read per scan when counting.
const COUNT_ROWS: usize = 1024;
/// The number of stored idempotency keys, in total and per caller, excluding in-flight writes.
#[derive(Debug, Default)]
pub struct Remembered {
    all: u64,
    of: HashMap<[u8; CALLER_BYTES], u64>,
}

impl Remembered {
    /// Counts the keys in a state.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn of_state(reader: &Reader) -> Result<Self, StoreError> {
        let mut remembered = Self::default();
        let mut after: Option<Vec<u8>> = None;
        loop {
            let rows = reader.scan(Table::Repeats, after.as_deref(), COUNT_ROWS)?;
            for row in &rows {
                remembered.add(&row.key);
            }
            match rows.into_iter().last() {
                Some(last) => after = Some(last.key),
                None => return Ok(remembered),
            }
        }
    }

    /// Updates the counts for an applied change.
    pub fn note(&mut self, change: &Change) {
        match change {
            Change::Put { table: Table::Repeats, row } if row.rev == 1 => self.add(&row.key),
            Change::Remove { table: Table::Repeats, key, .. } => {
                self.all = self.all.saturating_sub(1);
                let whose = whose(key);
                let left = self.of.get(&whose).map_or(0, |rows| rows.saturating_sub(1));
                if left == 0 {
                    self.of.remove(&whose);
                } else {
                    self.of.insert(whose, left);
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, key: &[u8]) {
        self.all += 1;
        *self.of.entry(whose(key)).or_default() += 1;
    }

    /// Returns the total number of keys.
    pub fn all(&self) -> u64 {
        self.all
    }

    /// Returns whether the caller that owns this row key may store another idempotency key.
    pub fn has_room(&self, key: &[u8]) -> bool {
        self.all < KEPT_MAX && self.of.get(&whose(key)).is_none_or(|rows| *rows < KEPT_MAX_OF_ONE)
    }
}

fn whose(key: &[u8]) -> [u8; CALLER_BYTES] {
    key.first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use keyward_model::Row;

    use super::*;

    #[test]
    fn a_caller_without_writes_takes_no_memory() {
        let key = vec![7; 32];
        let row = Row { key: key.clone(), rev: 1, group: vec![], due: None, head: None, body: vec![] };
        let mut remembered = Remembered::default();
        remembered.note(&Change::Put { table: Table::Repeats, row });
        assert_eq!((remembered.all(), remembered.of.len()), (1, 1));
        remembered.note(&Change::Remove { table: Table::Repeats, key, rev: 1 });
        assert_eq!((remembered.all(), remembered.of.len()), (0, 0));
    }
}
