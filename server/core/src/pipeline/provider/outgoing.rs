//! Tracks in-flight writes to external stores, which a migration of the mount's secrets must account for.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use keyward_model::Id;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::runtime::state::NodeState;

/// Maximum number of changed paths tracked per mount. Beyond it tracking stops, and the migration starts over.
const PATHS_MAX: usize = 100_000;
/// Paths share this many counters of writes, which bounds their memory.
const COUNTERS: u64 = 1 << 16;

/// The writes that this node sends to external stores, by mount.
#[derive(Default)]
pub struct Outgoing {
    mounts: Mutex<BTreeMap<Id, MountWrites>>,
    ended: Notify,
    counters: Mutex<BTreeMap<u64, u64>>,
    hasher: RandomState,
}

#[derive(Default)]
struct MountWrites {
    in_flight: Vec<String>,
    changed: Option<BTreeSet<String>>,
}

/// Marks a write as in flight until dropped.
pub struct WriteGuard<'a> {
    outgoing: &'a Outgoing,
    mount: Id,
    path: String,
}

impl Outgoing {
    /// Registers the start of a write to the secret at `path`.
    pub fn begin(&self, mount: Id, path: &str) -> WriteGuard<'_> {
        let mut mounts = self.lock();
        let writes = mounts.entry(mount).or_default();
        writes.in_flight.push(path.to_owned());
        if let Some(changed) = &mut writes.changed {
            changed.insert(path.to_owned());
            if changed.len() > PATHS_MAX {
                writes.changed = None;
            }
        }
        WriteGuard { outgoing: self, mount, path: path.to_owned() }
    }

    /// Starts tracking which secrets of a mount are changed, including writes already in flight.
    pub fn start_tracking(&self, mount: Id) {
        let mut mounts = self.lock();
        let writes = mounts.entry(mount).or_default();
        writes.changed = Some(writes.in_flight.iter().cloned().collect());
    }

    /// Stops tracking and returns the changed paths. `None` if tracking was not started or there were too many.
    pub fn take_changed(&self, mount: Id) -> Option<BTreeSet<String>> {
        let mut mounts = self.lock();
        let changed = mounts.get_mut(&mount)?.changed.take();
        mounts.retain(|_, writes| !writes.is_idle());
        changed
    }

    /// A number for the secret at `path` that changes whenever a write to it ends.
    pub fn stamp(&self, mount: Id, path: &str) -> u64 {
        self.hasher.hash_one((mount, path, self.count_writes(path, 0)))
    }

    /// Waits until a mount has no writes in flight.
    pub async fn wait_idle(&self, mount: Id) {
        loop {
            let ended = self.ended.notified();
            if self.lock().get(&mount).is_none_or(|writes| writes.in_flight.is_empty()) {
                return;
            }
            ended.await;
        }
    }

    fn count_writes(&self, path: &str, added: u64) -> u64 {
        let mut counters = self.counters.lock();
        let count = counters.entry(self.hasher.hash_one(path) % COUNTERS).or_default();
        *count += added;
        *count
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id, MountWrites>> {
        self.mounts.lock()
    }
}

impl MountWrites {
    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.changed.is_none()
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.outgoing.count_writes(&self.path, 1);

        let mut mounts = self.outgoing.lock();
        if let Some(writes) = mounts.get_mut(&self.mount) {
            if let Some(at) = writes.in_flight.iter().position(|path| *path == self.path) {
                writes.in_flight.swap_remove(at);
            }
            if writes.is_idle() {
                mounts.remove(&self.mount);
            }
        }
        drop(mounts);
        self.outgoing.ended.notify_waiters();
    }
}

impl NodeState for Outgoing {}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn tracks_writes_from_start_to_completion() {
        let outgoing = Outgoing::default();
        let mount = Id([1; 16]);
        let other = Id([2; 16]);
        drop(outgoing.begin(mount, "before"));
        let early = outgoing.begin(mount, "early");
        outgoing.start_tracking(mount);
        let _other = outgoing.begin(other, "other");
        let late = outgoing.begin(mount, "late");
        let mut ended = pin!(outgoing.wait_idle(mount));
        drop(early);
        assert!(poll_fn(|context| Poll::Ready(ended.as_mut().poll(context))).await.is_pending());
        drop(late);
        ended.await;
        let changed = outgoing.take_changed(mount).unwrap();
        assert!(changed.iter().eq(["early", "late"]), "{changed:?}");
        assert_eq!(outgoing.take_changed(mount), None);
        assert_eq!(outgoing.lock().len(), 1);
    }
}
