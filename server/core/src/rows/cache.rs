//! Values that are derived from a mount's rows, such as parsed private keys. A value is dropped before the change of its
//! row is acknowledged.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use keyward_model::{Id, Table};
use keyward_planted::{Bug, is_active};
use keyward_state::tree::join;
use parking_lot::RwLock;

use super::folder::tree;
use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::shared_limit::Share;
use crate::runtime::state::{FromApp, NodeState};
use crate::runtime::worker::Worker;

/// The most values in the cache, of all mounts. Others are read again.
const CACHED_ROWS_MAX: usize = 20_480;

pub(super) type Value = Arc<dyn Any + Send + Sync>;
/// A mount and one of its folders.
type Place = (Id, &'static str);
type Slot = Arc<OnceLock<Value>>;

struct Cache {
    slots: RwLock<Slots>,
    share: Share,
}

#[derive(Default)]
struct Slots {
    /// By name, so that a hit need not encrypt it.
    by_name: HashMap<Place, HashMap<String, Slot>>,
    names_by_key: HashMap<Vec<u8>, (Place, String)>,
}

pub(super) fn get_or_load(
    worker: &Worker,
    place: Place,
    name: &str,
    load: &dyn Fn() -> Result<Option<Value>, Refusal>,
) -> Result<Option<Value>, Refusal> {
    let cache = worker.app.state::<Cache>();
    if let Some(value) = cache.get(place, name) {
        return Ok(Some(value));
    }

    let (mount, folder) = place;
    let key = tree(mount).key(&*worker.app.barrier.keyring()?, &join(folder, name));

    // The slot exists before the row is read, so a change in between discards the value with it.
    let slot = cache.reserve(place, name, &key);
    match load() {
        Ok(Some(value)) => Ok(Some(Arc::clone(slot.get_or_init(|| value)))),
        absent_or_failed => {
            cache.slots.write().remove(&key);
            absent_or_failed
        }
    }
}

impl Cache {
    fn get(&self, place: Place, name: &str) -> Option<Value> {
        let slots = self.slots.read();
        slots.by_name.get(&place)?.get(name)?.get().cloned()
    }

    fn reserve(&self, place: Place, name: &str, key: &[u8]) -> Slot {
        let mut slots = self.slots.write();
        if let Some(slot) = slots.by_name.get(&place).and_then(|names| names.get(name)) {
            return Arc::clone(slot);
        }
        if self.share.is_full(slots.names_by_key.len()) {
            *slots = Slots::default();
        }
        // A change finds one slot for its key, so the row must not remain under another folder and name.
        slots.remove(key);
        slots.names_by_key.insert(key.to_vec(), (place, name.to_owned()));
        Arc::clone(slots.by_name.entry(place).or_default().entry(name.to_owned()).or_default())
    }
}

impl Slots {
    fn remove(&mut self, key: &[u8]) {
        let Some((place, name)) = self.names_by_key.remove(key) else { return };
        let Some(names) = self.by_name.get_mut(&place) else { return };
        names.remove(&name);
        if names.is_empty() {
            self.by_name.remove(&place);
        }
    }
}

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        Self { slots: RwLock::default(), share: Share::new(app, "rows of mounts", CACHED_ROWS_MAX) }
    }
}

impl NodeState for Cache {
    fn on_seal(&self) {
        *self.slots.write() = Slots::default();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Entries && !is_active(Bug::TransitCacheStale) {
            self.slots.write().remove(key);
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLES: Place = (Id::ZERO, "roles");

    #[test]
    fn a_value_that_was_read_before_a_change_is_not_kept() {
        let cache = Cache { slots: RwLock::default(), share: Share::whole(8) };
        let slot = cache.reserve(ROLES, "web", b"key");
        cache.on_row_change(Table::Entries, b"key");
        slot.set(Arc::new(1)).unwrap();
        assert!(cache.get(ROLES, "web").is_none());
    }

    #[test]
    fn a_change_drops_only_the_value_of_its_row() {
        let cache = Cache { slots: RwLock::default(), share: Share::whole(8) };
        cache.reserve(ROLES, "web", b"key").set(Arc::new(1)).unwrap();
        cache.on_row_change(Table::Entries, b"other");
        assert!(cache.get(ROLES, "web").is_some());
        cache.on_row_change(Table::Entries, b"key");
        assert!(cache.get(ROLES, "web").is_none());
    }
}
