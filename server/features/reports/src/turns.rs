//! Limits the reports that a node makes at a time. One subject gets one turn, so that it cannot keep others waiting.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::{Permit, Permits};
use keyward_core::runtime::state::{FromApp, NodeState};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Reports that a node makes at a time.
const RUNNING_MAX: usize = 2;
/// The time for which a further one waits. Then it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Turns {
    node: Permits,
    /// By the id of each subject that has a turn or waits for one.
    subjects: Mutex<HashMap<u64, Weak<Semaphore>>>,
}

/// Ends when it is dropped.
pub(crate) type Turn = (OwnedSemaphorePermit, Permit);

impl FromApp for Turns {
    fn from_app(app: &App) -> Self {
        Self { node: Permits::new(app, "reports", RUNNING_MAX), subjects: Mutex::default() }
    }
}

impl NodeState for Turns {}

impl Turns {
    pub(crate) async fn take(&self, subject: u64) -> Result<Turn, Refusal> {
        timeout(WAIT_MAX, self.wait(subject)).await.ok().flatten().ok_or(Refusal::TooMany(1))
    }

    async fn wait(&self, subject: u64) -> Option<Turn> {
        let own = self.of_subject(subject).acquire_owned().await.ok()?;
        Some((own, self.node.acquire().await))
    }

    fn of_subject(&self, subject: u64) -> Arc<Semaphore> {
        let mut subjects = self.subjects.lock();
        if let Some(own) = subjects.get(&subject).and_then(Weak::upgrade) {
            return own;
        }
        subjects.retain(|_, own| own.strong_count() > 0);
        let own = Arc::new(Semaphore::new(1));
        subjects.insert(subject, Arc::downgrade(&own));
        own
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn one_subject_cannot_take_every_turn() {
        let turns = Turns { node: Permits::whole(RUNNING_MAX), subjects: Mutex::default() };
        let first = turns.wait(1).now_or_never().unwrap();
        let mut second = Box::pin(turns.wait(1));
        assert!(second.as_mut().now_or_never().is_none());
        let other = turns.wait(2).now_or_never().unwrap();
        assert!(other.is_some() && turns.wait(3).now_or_never().is_none());
        drop(first);
        assert!(second.now_or_never().unwrap().is_some());
    }
}
