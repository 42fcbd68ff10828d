//! Tells a write whether another has changed its rows since an earlier read.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use keyward_model::Table;
use parking_lot::Mutex;

use crate::barrier::Barrier;
use crate::draft::Draft;

/// The most rows that a watch remembers. Beyond that, every row counts as changed.
const ROWS_MAX: usize = 65_536;

type Rows = Mutex<HashSet<(Table, Arc<[u8]>)>>;

/// The rows that this leader has changed since [`Barrier::watch`], or was changing then.
#[derive(Clone, Debug)]
pub struct Watch(Arc<Rows>);

/// The watches that are in use.
#[derive(Default)]
pub(crate) struct Watches(Vec<Weak<Rows>>);

impl Barrier {
    /// Begins a watch. A read that follows sees every change that the watch lacks.
    pub async fn watch(&self) -> Watch {
        let mut pipeline = self.lock().await;
        let mut rows = HashSet::new();
        for table in Table::ALL {
            rows.extend(pipeline.overlay.of(table).map(|(key, _)| (table, Arc::clone(key))));
        }

        let rows = Arc::new(Mutex::new(rows));
        pipeline.watches.0.retain(|watch| watch.strong_count() > 0);
        pipeline.watches.0.push(Arc::downgrade(&rows));
        Watch(rows)
    }
}

impl Draft<'_> {
    /// Whether this draft changes a row that another command has changed during `watch`.
    pub fn is_overtaken(&self, watch: &Watch) -> bool {
        let rows = watch.0.lock();
        let mut changed = self.touched.iter().filter(|row| row.changed);
        changed.any(|row| rows.len() >= ROWS_MAX || rows.contains(&(row.table, Arc::clone(&row.key))))
    }
}

impl Watches {
    /// Notes a row of a command that was enqueued, and forgets the watches that have ended.
    pub(crate) fn note(&mut self, table: Table, key: &Arc<[u8]>) {
        self.0.retain(|watch| {
            let Some(watch) = watch.upgrade() else { return false };
            let mut rows = watch.lock();
            if rows.len() < ROWS_MAX {
                rows.insert((table, Arc::clone(key)));
            }
            true
        });
    }
}
