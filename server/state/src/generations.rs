//! Counters that say when opened copies of rows are out of date.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_model::{Table, Timestamp};

use crate::idempotency::Remembered;

/// Counters that grow when rows of a kind change: whoever keeps opened copies compares before using them.
#[derive(Debug, Default)]
pub struct Generations {
    applied: AtomicU64,
    /// The newest stamp in the state, on whichever node it was given.
    newest: AtomicI64,
    credentials: AtomicU64,
    entries: AtomicU64,
    mounts: AtomicU64,
    policies: AtomicU64,
    policy_sets: AtomicU64,
    subjects: AtomicU64,
    tenants: AtomicU64,
    tokens: AtomicU64,
    /// Rows of [`Table::Repeats`]: how many writes are remembered.
    repeats: Mutex<Remembered>,
}

impl Generations {
    fn counter(&self, table: Table) -> Option<&AtomicU64> {
        match table {
            Table::Credentials => Some(&self.credentials),
            Table::Entries => Some(&self.entries),
            Table::Mounts => Some(&self.mounts),
            Table::Policies => Some(&self.policies),
            Table::PolicySets => Some(&self.policy_sets),
            Table::Subjects => Some(&self.subjects),
            Table::Tenants => Some(&self.tenants),
            Table::Tokens => Some(&self.tokens),
            _ => None,
        }
    }

    /// Rows of this table changed. Called for every applied command before its submitter is answered.
    pub fn touched(&self, table: Table) {
        if let Some(counter) = self.counter(table) {
            counter.fetch_add(1, Ordering::Release);
        }
    }

    /// A log entry was applied and its effects can be read. Called before its submitters are answered. Whoever reads takes
    /// another look from here on.
    pub fn advance(&self) {
        self.applied.fetch_add(1, Ordering::Release);
    }

    /// A command of this moment was applied, here or by whoever this state is from.
    pub fn note_time(&self, at: Timestamp) {
        self.newest.fetch_max(at.0, Ordering::AcqRel);
    }

    /// The newest moment that was noted: what is stamped next is not older.
    pub fn newest(&self) -> Timestamp {
        Timestamp(self.newest.load(Ordering::Acquire))
    }

    /// How many writes are remembered with an id of their caller's, those under way left out.
    pub fn repeats(&self) -> MutexGuard<'_, Remembered> {
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many log entries were applied since the start.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Everything may have changed.
    pub fn all(&self) {
        for table in Table::ALL {
            self.touched(table);
        }
    }

    /// The generation of a table's rows; 0 for tables of which nobody keeps copies.
    pub fn of(&self, table: Table) -> u64 {
        self.counter(table).map_or(0, |counter| counter.load(Ordering::Acquire))
    }
}
