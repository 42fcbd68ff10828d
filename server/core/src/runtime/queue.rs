//! The leader's queue of due work. It holds only times, locks and delays, so a new leader rebuilds it from the rows.
//!
//! Each due item runs in its own task, so a slow system delays no other. A node works on an item in one task at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyward_model::{Row, Table, Timestamp};
use keyward_state::error::storage;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};

use crate::error::Refusal;
use crate::request::Reply;
use crate::runtime::app::App;
use crate::runtime::job::{self, JOB_INTERVAL, JobFuture, RunsOn, Stop, repeat};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The most tasks that one turn starts, so that an election causes no burst.
const STARTS_PER_TURN: usize = 64;
/// Seconds until a row is tried again that is still due and has not changed.
const RECHECK_S: i64 = 15;
/// The longest delay after failures, in seconds. The first is one second, and each doubles.
const BACKOFF_MAX_S: i64 = 60;
/// The longest delay that another system can ask for, in seconds.
const DELAY_MAX_S: i64 = 600;
/// The most changed rows that are remembered. Beyond that, all rows are read again.
const CHANGED_MAX: usize = 4096;
const PAGE_ROWS: usize = 512;

/// The key of a row.
pub type Key = Vec<u8>;
/// The time at which a row is due, and its group, which may be empty; `None` if it has no work.
pub type RowDue = Result<Option<(Timestamp, Key)>, Refusal>;
/// Returns keys or their prefixes.
pub type ListKeys = fn(&Worker) -> Result<Vec<Key>, Refusal>;

/// One kind of due work.
#[derive(Debug)]
pub struct Work {
    /// Its name in the log. It must be unique.
    pub name: &'static str,
    /// Whether it also runs during a pause.
    pub on: RunsOn,
    /// The source of its items.
    pub items: Items,
    /// The most items of one group that run at a time. Further ones wait.
    pub group_max: usize,
    /// Works on one item. An error is logged and retried.
    pub run: for<'a> fn(&'a Worker, &'a [u8]) -> Reply<'a, Outcome>,
}

/// The source of the items of a [`Work`].
#[derive(Clone, Copy, Debug)]
pub enum Items {
    /// The rows with these prefixes. All are read after an election or a change of mounts, and then only changed ones.
    Rows(Table, ListKeys, fn(&Worker, &Row) -> RowDue),
    /// A few keys that are due now, listed in each turn.
    Listed(ListKeys),
}

/// The end of the work on an item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Nothing more can be done now.
    Done,
    /// It is retried after a backoff of at least this many seconds.
    Retry(i64),
}

/// Keeps the other tasks of this node from working on a row.
pub struct RowLock(Arc<App>, Key);

#[derive(Default)]
struct Queues {
    /// A bit for each watched table, which spares other writes the lock.
    tables: AtomicU64,
    by_name: Mutex<BTreeMap<&'static str, Queue>>,
    locked: Mutex<BTreeSet<Key>>,
    unlocked: Notify,
}

#[derive(Default)]
struct Queue {
    /// The term and the generation of the mounts in which all rows were read.
    loaded: Option<(u64, u64)>,
    watched: Vec<(Table, Key)>,
    changed: BTreeSet<Key>,
    items: BTreeMap<Key, Item>,
    by_time: BTreeSet<(Timestamp, Key)>,
}

#[derive(Default)]
struct Item {
    at: Timestamp,
    group: Key,
    failures: u32,
    delayed_until: Option<Timestamp>,
}

impl Work {
    /// Takes turns until it is stopped.
    pub fn job(&'static self, worker: Rc<Worker>, stop: Stop) -> JobFuture {
        let turn = async move |worker: &Worker| self.turn(worker).map(drop);
        Box::pin(repeat(worker, stop, self.name, (RunsOn::Leader, JOB_INTERVAL), turn))
    }

    /// Starts a task for each item that is due, within the limits, and returns the tasks.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn turn(&'static self, worker: &Worker) -> Result<Vec<JoinHandle<()>>, Refusal> {
        let Some((handle, term)) = worker.handle().zip(worker.app.barrier.node().settled_term()) else {
            return Ok(Vec::new());
        };
        self.refresh(worker, term).inspect_err(|_| self.with(worker, |queue| queue.loaded = None))?;
        Ok(self.take_due(worker, STARTS_PER_TURN).into_iter().map(|lock| self.spawn(&handle, lock)).collect())
    }

    /// Works on a locked item in a new task, regardless of delays and limits.
    pub fn spawn(&'static self, worker: &Rc<Worker>, lock: RowLock) -> JoinHandle<()> {
        let worker = Rc::clone(worker);
        let work = keyward_trace::inherit(async move {
            let outcome = (self.run)(&worker, &lock.1).await.unwrap_or_else(|refusal| {
                if !matches!(refusal, Refusal::NotLeader | Refusal::Sealed) {
                    tracing::warn!(job = self.name, error = %refusal, "a job failed and will be retried");
                    worker.app.note_damage(&refusal);
                }
                Outcome::Retry(0)
            });

            let now = worker.app.barrier.now();
            let has_group = self.with(&worker, |queue| {
                let Some(item) = queue.items.get_mut(&lock.1) else { return false };
                item.finish(outcome, now);
                !item.group.is_empty()
            });
            drop(lock);

            // The rest of a long group does not wait for the next turn.
            if has_group && outcome == Outcome::Done {
                self.take_due(&worker, 1).into_iter().for_each(|next| drop(self.spawn(&worker, next)));
            }
        });

        // A request that starts an item waits for it.
        if keyward_outbound::is_background() { job::spawn(work) } else { spawn_local(work) }
    }

    /// The end of an item's delay.
    pub fn retry_at(&self, worker: &Worker, key: &[u8]) -> Option<Timestamp> {
        self.with(worker, |queue| queue.items.get(key)?.delayed_until)
    }

    /// Forgets an item's failures, and ends its delay.
    pub fn reset(&self, worker: &Worker, key: &[u8]) {
        self.with(worker, |queue| queue.items.get_mut(key).into_iter().for_each(Item::reset));
    }

    fn refresh(&self, worker: &Worker, term: u64) -> Result<(), Refusal> {
        let barrier = &worker.app.barrier;
        let now = worker.app.barrier.effective_now();
        let (table, prefixes, due) = match self.items {
            Items::Rows(table, prefixes, due) => (table, prefixes, due),
            Items::Listed(list) => {
                return list(worker).map(|keys| self.with(worker, |queue| queue.set_all(&keys, now)));
            }
        };

        let loaded = Some((term, barrier.generations().of(Table::Mounts)));
        if self.with(worker, |queue| mem::replace(&mut queue.loaded, loaded)) != loaded {
            // Watched first, so that no change falls between the scan and the watch.
            let prefixes = prefixes(worker)?;
            self.with(worker, |queue| queue.watched = prefixes.iter().map(|prefix| (table, prefix.clone())).collect());
            worker.app.state::<Queues>().tables.fetch_or(bit(table), Ordering::SeqCst);

            let mut gone: BTreeSet<Key> = self.with(worker, |queue| queue.items.keys().cloned().collect());
            for prefix in &prefixes {
                let mut page = worker.reader().children(table, prefix, None, PAGE_ROWS).map_err(storage)?;
                while let Some(last) = page.last().map(|row| row.key.clone()) {
                    for row in &page {
                        gone.remove(&row.key);
                        let due = due(worker, row)?;
                        self.with(worker, |queue| queue.set(&row.key, due, barrier.effective_now()));
                    }
                    page = worker.reader().children(table, prefix, Some(&last), PAGE_ROWS).map_err(storage)?;
                }
            }
            self.with(worker, |queue| gone.iter().for_each(|key| queue.set(key, None, now)));
        }

        for key in self.with(worker, |queue| mem::take(&mut queue.changed)) {
            let due = worker.reader().row(table, &key).map_err(storage)?.map_or(Ok(None), |row| due(worker, &row))?;
            self.with(worker, |queue| queue.set(&key, due, barrier.effective_now()));
        }
        Ok(())
    }

    /// Locks up to `limit` due items whose group has room.
    fn take_due(&self, worker: &Worker, limit: usize) -> Vec<RowLock> {
        let now = worker.app.barrier.now();
        let effective = worker.app.barrier.effective_now();
        let is_due = |entry: &&(Timestamp, Key)| entry.0 <= effective;
        if self.with(worker, |queue| queue.by_time.first().filter(is_due).is_none()) || !self.on.permits(worker) {
            return Vec::new();
        }

        self.with(worker, |Queue { items, by_time, .. }| {
            let mut running = BTreeMap::<Key, usize>::new();
            for item in worker.app.state::<Queues>().locked.lock().iter().filter_map(|key| items.get(key)) {
                *running.entry(item.group.clone()).or_default() += 1;
            }

            let take = |(_, key): &(Timestamp, Key)| {
                let has_room = |item: &Item| running.get(&item.group).is_none_or(|count| *count < self.group_max);
                let item = items.get_mut(key).filter(|item| !item.is_delayed(now) && has_room(item))?;
                let lock = RowLock::try_acquire(worker, key)?;
                *running.entry(item.group.clone()).or_default() += 1;
                item.delayed_until = matches!(self.items, Items::Rows(..)).then(|| now.plus_seconds(RECHECK_S));
                Some(lock)
            };
            by_time.iter().take_while(is_due).filter_map(take).take(limit).collect()
        })
    }

    /// `action` must not read rows: the thread that applies commands waits for this lock.
    fn with<T>(&self, worker: &Worker, action: impl FnOnce(&mut Queue) -> T) -> T {
        action(worker.app.state::<Queues>().by_name.lock().entry(self.name).or_default())
    }
}

impl Queue {
    fn set(&mut self, key: &[u8], due: Option<(Timestamp, Key)>, now: Timestamp) {
        let mut item = self.items.remove(key).unwrap_or_default();
        self.by_time.remove(&(item.at, key.to_vec()));
        let Some((at, group)) = due else { return };
        // A failure may be noted in the row, and that must not end its backoff.
        if item.failures == 0 || at > now {
            item.reset();
        }
        self.by_time.insert((at, key.to_vec()));
        self.items.insert(key.to_vec(), Item { at, group, ..item });
    }

    /// Makes exactly these keys due, in their order.
    fn set_all(&mut self, keys: &[Key], now: Timestamp) {
        self.items.retain(|key, _| keys.contains(key));
        self.by_time.clear();
        keys.iter().zip(0..).for_each(|(key, place)| self.set(key, Some((Timestamp(place), Key::new())), now));
    }
}

impl Item {
    fn reset(&mut self) {
        (self.failures, self.delayed_until) = (0, None);
    }

    fn finish(&mut self, outcome: Outcome, now: Timestamp) {
        let failures = mem::take(&mut self.failures);
        if let Outcome::Retry(asked_s) = outcome {
            let delay_s = 2_i64.saturating_pow(failures).min(BACKOFF_MAX_S).max(asked_s.min(DELAY_MAX_S));
            (self.failures, self.delayed_until) = (failures.saturating_add(1), Some(now.plus_seconds(delay_s)));
        }
    }

    /// A longer wait than any delay was set by a clock that was ahead.
    fn is_delayed(&self, now: Timestamp) -> bool {
        self.delayed_until.is_some_and(|until| now < until && until <= now.plus_seconds(DELAY_MAX_S))
    }
}

impl RowLock {
    /// `None` if another task has the lock.
    pub fn try_acquire(worker: &Worker, key: &[u8]) -> Option<Self> {
        let is_free = worker.app.state::<Queues>().locked.lock().insert(key.to_vec());
        is_free.then(|| Self(Arc::clone(&worker.app), key.to_vec()))
    }

    /// Waits for the lock. Several must be acquired in the order of their keys.
    pub async fn acquire(worker: &Worker, key: &[u8]) -> Self {
        loop {
            let unlocked = worker.app.state::<Queues>().unlocked.notified();
            match Self::try_acquire(worker, key) {
                Some(lock) => return lock,
                None => unlocked.await,
            }
        }
    }
}

impl Drop for RowLock {
    fn drop(&mut self) {
        let queues = self.0.state::<Queues>();
        queues.locked.lock().remove(&self.1);
        queues.unlocked.notify_waiters();
    }
}

impl NodeState for Queues {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if self.tables.load(Ordering::SeqCst) & bit(table) == 0 {
            return;
        }
        for queue in self.by_name.lock().values_mut() {
            let is_watched = queue.watched.iter().any(|(of, prefix)| *of == table && key.starts_with(prefix));
            if is_watched && queue.changed.insert(key.to_vec()) && queue.changed.len() > CHANGED_MAX {
                (queue.loaded, queue.changed) = (None, BTreeSet::new());
            }
        }
    }

    fn on_snapshot(&self) {
        self.by_name.lock().clear();
    }

    fn on_seal(&self) {
        self.on_snapshot();
    }
}

const fn bit(table: Table) -> u64 {
    1_u64.rotate_left(table as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_a_minute_and_follow_the_other_system() {
        let delay_s = |failures, asked_s| {
            let mut item = Item { failures, ..Item::default() };
            item.finish(Outcome::Retry(asked_s), Timestamp(0));
            item.delayed_until.unwrap().seconds()
        };
        assert_eq!([0, 1, 5, 6, u32::MAX].map(|failures| delay_s(failures, 0)), [1, 2, 32, 60, 60]);
        assert_eq!([-5, 30, i64::MAX].map(|asked_s| delay_s(0, asked_s)), [1, 30, 600]);
    }
}
