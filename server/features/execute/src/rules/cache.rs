//! The decrypted lists of a node, and the paths that are known to have none. Any change of a list empties it.

use std::collections::HashMap;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::rows::{Applied, works};
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table};
use parking_lot::{Mutex, MutexGuard};

use super::rows::{self, StoredList};

/// The size of rows and paths at which the cache is emptied.
const BYTES_MAX: usize = 8 << 20;
/// The assumed overhead of an entry.
const ENTRY_BYTES: usize = 128;

struct Cache {
    entries: Mutex<Entries>,
    share: Share,
}

#[derive(Default)]
struct Entries {
    /// Increases when the cache is emptied, so that a row that was read before is not added afterwards.
    generation: u64,
    bytes: usize,
    mounts: HashMap<Id, HashMap<String, Option<Arc<StoredList>>>>,
}

/// The list that is set at exactly this path.
pub(super) fn list(worker: &Worker, mount: Id, path: &str) -> Result<Option<Arc<StoredList>>, Refusal> {
    let cache = worker.app.state::<Cache>();
    let generation = {
        let entries = cache.lock();
        if let Some(known) = entries.mounts.get(&mount).and_then(|paths| paths.get(path)) {
            return Ok(known.clone());
        }
        entries.generation
    };

    let list = rows::get(&mut Applied::of(worker)?, mount, path)?.map(Arc::new);
    let mut entries = cache.lock();
    if cache.share.is_full(entries.bytes) {
        entries.clear();
    } else if entries.generation == generation {
        entries.bytes += ENTRY_BYTES + path.len() + list.as_ref().map_or(0, |list| list.bytes);
        entries.mounts.entry(mount).or_default().insert(path.to_owned(), list.clone());
    }

    Ok(list)
}

impl Cache {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }
}

impl Entries {
    fn clear(&mut self) {
        *self = Self { generation: self.generation + 1, ..Self::default() };
    }
}

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        Self { entries: Mutex::default(), share: Share::new(app, "egress rules", BYTES_MAX) }
    }
}

impl NodeState for Cache {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Works && key.starts_with(works::EGRESS_RULES) {
            self.lock().clear();
        }
    }

    fn on_snapshot(&self) {
        self.lock().clear();
    }

    fn on_seal(&self) {
        self.lock().clear();
    }
}
