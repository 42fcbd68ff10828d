//! The numbers of leases and the queue of revocations, for operators.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Table, Timestamp};
use keyward_state::error::storage;

use crate::backend;
use crate::lease::{Lease, State};
use crate::node::Node;
use crate::rows::{self, BACKLOG, PAGE_ROWS, QUEUED, SYSTEMS, System, WAITING};

/// The numbers of one backend.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Totals {
    /// Leases that are pending or active.
    pub active: u64,
    /// Leases that have ended and are not revoked.
    pub revoking: u64,
    /// Seconds since the oldest of those ended, overstated by up to a minute; 0 if there is none.
    pub oldest_s: i64,
    /// Failed revocations of this node since its start.
    pub failures: u64,
}

/// Returns the numbers by the name of the backend. Reads one row per system.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub fn totals(worker: &Worker) -> Result<BTreeMap<String, Totals>, Refusal> {
    let names = backend::names(&worker.app).into_iter();
    let mut all: BTreeMap<_, _> = names.map(|name| (name.to_owned(), Totals::default())).collect();
    let stored = worker.reader().children(Table::Leases, SYSTEMS, None, usize::MAX >> 1).map_err(storage)?;
    let now = worker.app.barrier.effective_now();
    for system in rows::open_all::<System>(worker, &stored)? {
        let totals = all.entry(system.backend.clone()).or_default();
        totals.active += system.leases.saturating_sub(system.revoking());
        totals.revoking += system.revoking();
        totals.oldest_s = totals.oldest_s.max(system.oldest_s(now));
    }

    for (name, failures) in Node::failures(worker).iter() {
        all.entry(name.clone()).or_default().failures = *failures;
    }
    Ok(all)
}

/// Whether each lease that is to be revoked has had `attempts` calls, or its system has, and now waits for another. A
/// call that still runs and a backoff are no attempts.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub async fn have_all_failed(worker: &Worker, attempts: u32) -> Result<bool, Refusal> {
    for (key, system) in backlogs(worker)? {
        if system.outage.is_some_and(|outage| outage.attempts >= attempts) {
            continue;
        }
        if !worker.reader().group(Table::Leases, &[QUEUED, &key].concat(), None, 1).map_err(storage)?.is_empty() {
            return Ok(false);
        }

        let mut pages = rows::walk_group(worker, [WAITING, &key].concat());
        while let Some(page) = pages.next_batch(PAGE_ROWS).await? {
            if page.iter().any(|lease| lease.attempts < attempts) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

impl System {
    pub(crate) fn revoking(&self) -> u64 {
        self.backlog.values().sum()
    }

    pub(crate) fn oldest_s(&self, now: Timestamp) -> i64 {
        self.backlog.keys().next().map_or(0, |since_s| (now.seconds() - since_s).max(0))
    }
}

/// A lease that has ended and is not revoked. Its own failures and those of its system count.
pub(crate) struct Entry {
    pub(crate) lease: Lease,
    pub(crate) attempts: u32,
    pub(crate) error: Option<String>,
    /// `None` if it only waits for its turn.
    pub(crate) next_try: Option<Timestamp>,
}

impl Entry {
    fn new(lease: Lease, system: &System) -> Self {
        let own = if let State::Revoking { retry, .. } = lease.state { retry } else { None };
        let outage = system.outage.as_ref();
        Self {
            attempts: lease.attempts.max(outage.map_or(0, |outage| outage.attempts)),
            error: outage.map(|outage| outage.error.clone()).or_else(|| lease.error.clone()),
            next_try: own.max(outage.map(|outage| outage.retry)),
            lease,
        }
    }

    /// Returns the entry of a lease, if it has one.
    pub(crate) fn of(worker: &Worker, lease: &Lease) -> Result<Option<Self>, Refusal> {
        if !lease.is_revoking() {
            return Ok(None);
        }
        let system = rows::SYSTEM.find(worker, &rows::system_key(&*worker.app.barrier.keyring()?, lease))?;
        Ok(system.map(|system| Self::new(lease.clone(), &system)))
    }
}

/// Returns the systems that have leases to revoke, with their row keys.
pub(crate) fn backlogs(worker: &Worker) -> Result<Vec<(Vec<u8>, System)>, Refusal> {
    let stored = worker.reader().group(Table::Leases, BACKLOG, None, usize::MAX >> 1).map_err(storage)?;
    let systems = rows::open_all::<System>(worker, &stored)?;
    Ok(stored.into_iter().map(|row| row.key).zip(systems).collect())
}

/// Visits the leases to revoke.
pub(crate) async fn each_entry(worker: &Worker, mut visit: impl FnMut(Entry)) -> Result<(), Refusal> {
    for (key, system) in backlogs(worker)? {
        for group in [WAITING, QUEUED] {
            let mut pages = rows::walk_group(worker, [group, &key].concat());
            while let Some(page) = pages.next_batch(PAGE_ROWS).await? {
                page.into_iter().for_each(|lease| visit(Entry::new(lease, &system)));
            }
        }
    }
    Ok(())
}
