//! The ids of all leases, for listings, without decrypting each lease every time.
//!
//! The rows decide which leases exist. What is kept cannot go stale: a row's key is a hash of the lease's id, and a
//! lease never becomes pending again.

use std::collections::HashMap;

use keyward_core::error::Refusal;
use keyward_core::identity::lease_orders::LEASES;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use keyward_state::error::storage;
use parking_lot::Mutex;

use crate::lease::State;
use crate::rows::{LEASE, PAGE_ROWS};

/// The most ids that are kept. Others are read again.
const KNOWN_MAX: usize = 65_536;

/// The ids of leases that are not pending, by the keys of their rows.
#[derive(Default)]
struct Known(Mutex<HashMap<Vec<u8>, String>>);

/// Calls `visit` with the id of each lease that is not pending.
pub(crate) async fn for_each(worker: &Worker, mut visit: impl FnMut(&str)) -> Result<(), Refusal> {
    let known = worker.app.state::<Known>();
    let mut after = None::<Vec<u8>>;
    let mut count = 0;
    loop {
        let page = worker.reader().keys(Table::Leases, LEASES, after.as_deref(), PAGE_ROWS).map_err(storage)?;
        known.visit(worker, &page, &mut visit)?;
        count += page.len();

        after = page.into_iter().nth(PAGE_ROWS - 1);
        if after.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }

    // Most of them are of leases that have ended.
    let mut ids = known.0.lock();
    if ids.len() > 2 * count {
        ids.clear();
    }
    Ok(())
}

impl Known {
    /// The lock is held while rows are decrypted, so that a seal leaves no id behind.
    fn visit(&self, worker: &Worker, keys: &[Vec<u8>], visit: &mut impl FnMut(&str)) -> Result<(), Refusal> {
        let mut ids = self.0.lock();
        for key in keys {
            if let Some(id) = ids.get(key) {
                visit(id);
            } else if let Some(lease) = LEASE.find(worker, key)?
                && !matches!(lease.state, State::Pending { .. })
            {
                visit(&lease.id);
                if ids.len() < KNOWN_MAX {
                    ids.insert(key.clone(), lease.id.clone());
                }
            }
        }
        Ok(())
    }
}

impl NodeState for Known {
    fn on_seal(&self) {
        self.0.lock().clear();
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}
