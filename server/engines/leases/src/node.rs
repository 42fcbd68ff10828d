//! The in-memory state of a node: counters, and the signals for its jobs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyward_core::identity::lease_orders::{GROUP_ORDERS, SCAN_ORDERS};
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

pub(crate) struct Node {
    /// Identifies this process in pending leases.
    pub(crate) process: u64,
    /// Wakes the job before its next regular turn.
    pub(crate) wake: Notify,
    /// Cleared while the table is known to be empty, so that the job reads nothing.
    pub(crate) may_have_rows: AtomicBool,
    /// Counts the changes that may have ended a right. The start counts as one.
    pub(crate) right_changes: AtomicU64,
    /// The count up to which the leases have followed those changes.
    pub(crate) followed_changes: AtomicU64,
    /// Failed revocations since the start, by backend.
    failures: Mutex<BTreeMap<String, u64>>,
}

impl FromApp for Node {
    fn from_app(app: &App) -> Self {
        let mut random = [0; 8];
        app.barrier.entropy().fill(&mut random);
        Self {
            process: u64::from_be_bytes(random),
            wake: Notify::new(),
            may_have_rows: AtomicBool::new(true),
            right_changes: AtomicU64::new(1),
            followed_changes: AtomicU64::new(0),
            failures: Mutex::default(),
        }
    }
}

impl NodeState for Node {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if matches!(table, Table::Policies | Table::PolicySets | Table::Subjects) {
            self.right_changes.fetch_add(1, Ordering::SeqCst);
        }
        if table == Table::Leases {
            self.may_have_rows.store(true, Ordering::SeqCst);
            if key.starts_with(GROUP_ORDERS) || key.starts_with(SCAN_ORDERS) {
                self.wake.notify_one();
            }
        }
    }

    fn on_snapshot(&self) {
        self.right_changes.fetch_add(1, Ordering::SeqCst);
        self.may_have_rows.store(true, Ordering::SeqCst);
    }
}

impl Node {
    pub(crate) fn of(worker: &Worker) -> &Self {
        worker.app.state()
    }

    pub(crate) fn has_changed_rights(&self) -> bool {
        self.right_changes.load(Ordering::SeqCst) != self.followed_changes.load(Ordering::SeqCst)
    }

    /// The failed revocations of all tenants.
    pub(crate) fn failures(worker: &Worker) -> MutexGuard<'_, BTreeMap<String, u64>> {
        worker.app.default_tenant().state::<Self>().failures.lock()
    }
}
