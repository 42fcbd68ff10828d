//! Tracks in-flight writes to external stores, which a migration of the mount's secrets must account for.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_model::Id;
use tokio::sync::Notify;

use crate::runtime::app::App;
use crate::runtime::state::NodeState;

/// Maximum number of changed paths tracked per mount. Beyond it tracking stops, and the migration starts over.
const PATHS_MAX: usize = 100_000;

/// The writes that this node sends to external stores, by mount.
#[derive(Default)]
pub struct Outgoing {
    mounts: Mutex<BTreeMap<Id, OfMount>>,
    ended: Notify,
}

#[derive(Default)]
struct OfMount {
    under_way: Vec<String>,
    noted: Option<BTreeSet<String>>,
}

/// Marks a write as in flight until dropped.
pub struct Sent<'a> {
    outgoing: &'a Outgoing,
    mount: Id,
    path: String,
}

impl Outgoing {
    /// Registers the start of a write to the secret at `path`.
    pub fn begin(&self, mount: Id, path: &str) -> Sent<'_> {
        let mut mounts = self.lock();
        let of_mount = mounts.entry(mount).or_default();
        of_mount.under_way.push(path.to_owned());
        if let Some(noted) = &mut of_mount.noted {
            noted.insert(path.to_owned());
            if noted.len() > PATHS_MAX {
                of_mount.noted = None;
            }
        }
        Sent { outgoing: self, mount, path: path.to_owned() }
    }

    /// Starts tracking which secrets of a mount are changed, including writes already in flight.
    pub fn note(&self, mount: Id) {
        let mut mounts = self.lock();
        let of_mount = mounts.entry(mount).or_default();
        of_mount.noted = Some(of_mount.under_way.iter().cloned().collect());
    }

    /// Stops tracking and returns the changed paths. `None` if tracking was not started or there were too many.
    pub fn noted(&self, mount: Id) -> Option<BTreeSet<String>> {
        let mut mounts = self.lock();
        let noted = mounts.get_mut(&mount)?.noted.take();
        mounts.retain(|_, of_mount| !of_mount.is_idle());
        noted
    }

    /// Waits until a mount has no writes in flight.
    pub async fn all_ended(&self, mount: Id) {
        loop {
            let ended = self.ended.notified();
            if self.lock().get(&mount).is_none_or(|of_mount| of_mount.under_way.is_empty()) {
                return;
            }
            ended.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id, OfMount>> {
        self.mounts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OfMount {
    fn is_idle(&self) -> bool {
        self.under_way.is_empty() && self.noted.is_none()
    }
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        let mut mounts = self.outgoing.lock();
        if let Some(of_mount) = mounts.get_mut(&self.mount) {
            if let Some(at) = of_mount.under_way.iter().position(|path| *path == self.path) {
                of_mount.under_way.swap_remove(at);
            }
            if of_mount.is_idle() {
                mounts.remove(&self.mount);
            }
        }
        drop(mounts);
        self.outgoing.ended.notify_waiters();
    }
}

impl fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing").finish_non_exhaustive()
    }
}

impl fmt::Debug for Sent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteGuard").field("mount", &self.mount).finish_non_exhaustive()
    }
}

impl NodeState for Outgoing {
    fn new(_: &App) -> Self {
        Self::default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn tracks_writes_from_start_to_completion() {
        let (outgoing, mount, other) = (Outgoing::default(), Id([1; 16]), Id([2; 16]));
        drop(outgoing.begin(mount, "before"));
        let early = outgoing.begin(mount, "early");
        outgoing.note(mount);
        let _other = outgoing.begin(other, "other");
        let late = outgoing.begin(mount, "late");
        let mut ended = pin!(outgoing.all_ended(mount));
        drop(early);
        assert!(poll_fn(|context| Poll::Ready(ended.as_mut().poll(context))).await.is_pending());
        drop(late);
        ended.await;
        let noted = outgoing.noted(mount).unwrap();
        assert!(noted.iter().eq(["early", "late"]), "{noted:?}");
        assert_eq!(outgoing.noted(mount), None);
        assert_eq!(outgoing.lock().len(), 1);
    }
}
