//! In-memory state that a feature owns, stored by type so that [`App`] need not know the feature.

use std::any::{Any, TypeId};
use std::hash::{Hash, Hasher};
use std::iter::successors;
use std::sync::{Arc, OnceLock};

use keyward_model::Table;

use crate::runtime::app::App;

/// The size of the index, about twice the number of types.
const SLOTS: usize = 128;

/// State of which a node has one instance for each tenant; see [`App::state`].
pub trait NodeState: FromApp + Any + Send + Sync {
    /// Whether all tenants use the instance of `default`, which learns only of that tenant's rows.
    fn is_shared() -> bool
    where
        Self: Sized,
    {
        false
    }

    /// Whether it holds something that must not be lost, so that its idle tenant stays loaded.
    fn is_in_use(&self, _: &App) -> bool {
        false
    }

    /// Its tenant, which is not `default`, may be unloaded next, or the node stops: save what must last. May block.
    fn on_unload(&self, _: &App) {}

    /// The node was sealed, or the tenant unloaded: drop everything that was decrypted or entered.
    fn on_seal(&self) {}

    /// A row was written or removed. Runs on the thread that applies commands, before the writer is answered.
    fn on_row_change(&self, _table: Table, _key: &[u8]) {}

    /// A snapshot replaced the state, so any row may have changed.
    fn on_snapshot(&self) {}
}

/// How a [`NodeState`] is created. One that needs nothing of the [`App`] implements [`Default`] instead.
pub trait FromApp {
    /// Creates the instance on first use. Under a race it may be called twice, and one result dropped.
    fn from_app(app: &App) -> Self
    where
        Self: Sized;
}

impl<T: Default> FromApp for T {
    fn from_app(_: &App) -> Self {
        Self::default()
    }
}

/// The instances of a node. They are only ever added, so requests read them without a lock.
pub(super) struct NodeStates {
    list: List,
    /// A hash table over the list, since each request makes several searches. It lacks those that do not fit.
    index: [OnceLock<Instance>; SLOTS],
}

#[derive(Default)]
struct List(OnceLock<Box<Entry>>);

struct Entry {
    instance: Instance,
    next: List,
}

#[derive(Clone)]
struct Instance {
    /// The type of `state`, so that a search makes no virtual calls.
    type_id: TypeId,
    state: Arc<dyn NodeState>,
}

/// Takes one byte of a [`TypeId`], which is a hash already.
struct FirstByte(u8);

impl Hasher for FirstByte {
    #[inline]
    fn finish(&self) -> u64 {
        self.0.into()
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 ^= bytes.first().copied().unwrap_or_default();
    }
}

impl Default for NodeStates {
    fn default() -> Self {
        Self { list: List::default(), index: [const { OnceLock::new() }; SLOTS] }
    }
}

impl NodeStates {
    pub(super) fn get_or_insert_with<T: NodeState>(&self, create: impl FnOnce() -> T) -> &T {
        self.get().unwrap_or_else(|| self.insert(create))
    }

    pub(super) fn get<T: NodeState>(&self) -> Option<&T> {
        downcast(self.find(TypeId::of::<T>())?)
    }

    fn find(&self, type_id: TypeId) -> Option<&dyn NodeState> {
        let is_wanted = |instance: &&Instance| instance.type_id == type_id;
        let indexed = self.slots(type_id).map_while(OnceLock::get).find(is_wanted);
        Some(&*indexed.or_else(|| self.instances().find(is_wanted))?.state)
    }

    /// The slots in which a type can be, in order.
    fn slots(&self, type_id: TypeId) -> impl Iterator<Item = &OnceLock<Instance>> {
        let mut first = FirstByte(0);
        type_id.hash(&mut first);
        let first = usize::from(first.0);
        (first..first + SLOTS).map(|at| &self.index[at % SLOTS])
    }

    fn add_to_index(&self, instance: &Instance) {
        for slot in self.slots(instance.type_id) {
            if slot.get_or_init(|| instance.clone()).type_id == instance.type_id {
                break;
            }
        }
    }

    #[cold]
    fn insert<T: NodeState>(&self, create: impl FnOnce() -> T) -> &T {
        // Created outside the cell, because `create` may ask for another state.
        let instance = Instance { type_id: TypeId::of::<T>(), state: Arc::new(create()) };
        let mut entry = Box::new(Entry { instance, next: List::default() });
        let mut list = &self.list;
        loop {
            let rejected = list.0.set(entry).err();
            let present = list.0.wait();
            match (downcast(&*present.instance.state), rejected) {
                (Some(found), _) => {
                    self.add_to_index(&present.instance);
                    return found;
                }
                (None, Some(rejected)) => (entry, list) = (rejected, &present.next),
                (None, None) => unreachable!("the entry that was just added holds a `T`"),
            }
        }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = &dyn NodeState> {
        self.instances().map(|instance| &*instance.state)
    }

    fn instances(&self) -> impl Iterator<Item = &Instance> {
        successors(self.list.0.get(), |entry| entry.next.0.get()).map(|entry| &entry.instance)
    }
}

fn downcast<T: NodeState>(state: &dyn NodeState) -> Option<&T> {
    let state: &dyn Any = state;
    state.downcast_ref()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    #[derive(Default)]
    struct Numbered<const N: usize>(usize);

    impl<const N: usize> NodeState for Numbered<N> {}

    #[test]
    fn racing_threads_get_the_same_instance_of_each_type() {
        let states = NodeStates::default();
        let created = Barrier::new(4);
        let get = |thread: usize| {
            let first = states.get_or_insert_with(|| {
                created.wait();
                Numbered::<1>(thread)
            });
            (first.0, states.get_or_insert_with(|| Numbered::<2>(thread)).0)
        };
        let seen = thread::scope(|scope| [0, 1, 2, 3].map(|n| scope.spawn(move || get(n))).map(|t| t.join().unwrap()));
        assert!(seen.iter().all(|pair| *pair == seen[0]), "{seen:?}");
        assert_eq!(states.each().count(), 2);
    }

    #[test]
    fn a_state_can_use_another_while_it_is_created() {
        let states = NodeStates::default();
        let outer = states.get_or_insert_with(|| Numbered::<1>(states.get_or_insert_with(|| Numbered::<2>(7)).0 + 1));
        assert_eq!(outer.0, 8);
    }
}
