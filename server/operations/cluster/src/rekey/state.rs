//! The change of seals in progress. It lives in the leader's memory, and nothing is stored before its last step.

use std::sync::atomic::{AtomicU32, Ordering};

use keyward_core::runtime::state::NodeState;
use keyward_model::{SecretBytes, Timestamp};
use keyward_state::Barrier;
use keyward_state::seal::{Change, SealRecord};
use tokio::sync::{Mutex, MutexGuard};

/// Seconds after which an unfinished rekey is dropped, with the shares given to it.
pub(crate) const LIFETIME_S: i64 = 24 * 3600;

/// Holds the single rekey that can be in progress.
#[derive(Debug, Default)]
pub struct RekeyCeremony {
    rekey: Mutex<Option<Rekey>>,
    /// The keyring's epoch when no rekey was last in progress.
    epoch_before: AtomicU32,
}

/// A rekey in progress.
#[derive(Debug)]
pub struct Rekey {
    /// The requested change.
    pub change: Change,
    /// Identifies the rekey to holders of the current keys.
    pub nonce: String,
    /// Number and threshold of the new shares, if it makes any.
    pub shape: Option<(u8, u8)>,
    /// The new record: from the start for a passphrase, after authorisation for shares.
    pub record: Option<SealRecord>,
    /// The nonce of the verification, once new shares were handed out.
    pub verification: Option<String>,
    /// The keys submitted in the current phase.
    pub keys: Vec<SecretBytes>,
    /// When the rekey started.
    pub started_at: Timestamp,
    /// The Raft term in which it began. In a later one, another leader may have changed the seals.
    pub term: Option<u64>,
}

impl RekeyCeremony {
    /// Locks the rekey in progress for one step. A stale rekey is dropped first.
    pub async fn lock(&self, barrier: &Barrier) -> MutexGuard<'_, Option<Rekey>> {
        let mut current = self.rekey.lock().await;
        current.take_if(|rekey| {
            barrier.is_sealed()
                || rekey.term != barrier.node().settled_term()
                || rekey.started_at.plus_seconds(LIFETIME_S) <= barrier.now()
        });

        if current.is_none()
            && let Ok(keys) = barrier.keyring()
        {
            self.epoch_before.store(keys.active_epoch(), Ordering::Release);
        }

        current
    }

    /// The keyring's epoch before the locked rekey began. Its record wraps the root key of that epoch, or a later one.
    pub fn epoch_before(&self) -> u32 {
        self.epoch_before.load(Ordering::Acquire)
    }

    /// Drops the rekey of a node that was sealed. If a step is running, the next [`RekeyCeremony::lock`] does.
    pub fn cancel(&self) {
        if let Ok(mut current) = self.rekey.try_lock() {
            *current = None;
        }
    }
}

impl NodeState for RekeyCeremony {
    fn on_seal(&self) {
        self.cancel();
    }
}
