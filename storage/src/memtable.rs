//! In-memory rows and version blobs that are applied but not yet in SQLite. They shadow those in the database.
//!
//! The Raft log holds these changes until the database does, so they need not survive a crash. Flushing thousands of
//! commands in one transaction writes a shared page once and skips short-lived rows, and clients do not wait for
//! SQLite.
//!
//! Readers see a consistent state: each value is tagged with the batch that wrote it, and a [`View`] ignores later
//! batches. Values that no view can see are dropped at the next write to their key.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak};

use arc_swap::ArcSwap;
use keyward_model::{Row, Table, Timestamp, VersionBlob};
use rusqlite::Connection;

use crate::reader::Meta;
use crate::{Position, StoreError, lookup};

/// Approximate memory overhead per value.
const OVERHEAD_BYTES: usize = 250;

/// The database's page size.
const PAGE_BYTES: usize = 4096;
/// Pages written per changed row. Rows are not ordered by time, so each dirties its own page, and so does its old blob.
/// New blobs are appended.
const ROW_PAGES: usize = 2;

/// Number of tracked views at which dropped ones are pruned.
const SHOWN_MAX: usize = 1024;

/// A row with its digest.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) row: Row,
    pub(crate) digest: [u8; 32],
}

/// A version blob.
#[derive(Debug)]
pub(crate) struct Blob {
    pub(crate) wrapped: Vec<u8>,
    pub(crate) payload: Payload,
}

/// The encrypted payload of a version, which never changes.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// Recently written, and held in memory.
    Here(Arc<[u8]>),
    /// Only in the database, with this length. A keyring rotation rewraps the data key of every version, and their
    /// payloads would not fit in memory.
    Beneath(usize),
}

impl Blob {
    pub(crate) fn new(VersionBlob { wrapped, payload }: &VersionBlob) -> Self {
        Self { wrapped: wrapped.clone(), payload: Payload::Here(payload.as_slice().into()) }
    }

    /// Returns the complete blob `id`, reading its payload from `connection` if necessary.
    pub(crate) fn whole(&self, connection: &Connection, id: u64) -> Result<Option<VersionBlob>, StoreError> {
        let payload = match &self.payload {
            Payload::Here(payload) => Some(payload.to_vec()),
            Payload::Beneath(_) => lookup::version(connection, id)?.map(|blob| blob.payload),
        };
        Ok(payload.map(|payload| VersionBlob { wrapped: self.wrapped.clone(), payload }))
    }

    /// Returns the number of bytes that the database writes for this blob.
    fn bytes(&self) -> usize {
        let payload = match &self.payload {
            Payload::Here(payload) => payload.len(),
            Payload::Beneath(bytes) => *bytes,
        };
        self.wrapped.len() + payload
    }
}

/// The latest value of a row or blob; `None` if it was removed.
pub(crate) type Latest<T> = Option<Arc<T>>;

/// The changes of one command.
#[derive(Debug, Default)]
pub(crate) struct Left {
    pub(crate) rows: Vec<(Table, Vec<u8>, Latest<Kept>)>,
    pub(crate) versions: Vec<(u64, Latest<Blob>)>,
}

/// The values of one row or blob, each with the batch that wrote it, oldest first.
#[derive(Debug)]
struct Values<T>(Vec<(u64, Latest<T>)>);

impl<T> Values<T> {
    fn at(&self, batch: u64) -> Option<&Latest<T>> {
        self.0.iter().rev().find(|(of, _)| *of <= batch).map(|(_, value)| value)
    }

    /// Adds a value and drops those that are invisible from batch `oldest` on. Returns the change in bytes, measured
    /// with `size`.
    fn put(&mut self, batch: u64, oldest: u64, value: Latest<T>, size: impl Fn(&T) -> usize) -> isize {
        let size = |value: &Latest<T>| (OVERHEAD_BYTES + value.as_deref().map_or(0, &size)).cast_signed();
        let added = size(&value);
        self.0.push((batch, value));
        // The batch in progress is not visible yet.
        let seen = self.0.iter().rposition(|(of, _)| *of <= oldest).unwrap_or(0);
        added - self.0.drain(..seen).map(|(_, gone)| size(&gone)).sum::<isize>()
    }
}

impl<T> Default for Values<T> {
    fn default() -> Self {
        Self(Vec::with_capacity(1))
    }
}

/// Changes that are flushed to the database together.
#[derive(Debug, Default)]
pub(crate) struct Layer(RwLock<Changes>);

#[derive(Debug, Default)]
struct Changes {
    rows: [BTreeMap<Vec<u8>, Values<Kept>>; Table::ALL.len()],
    /// Table, group and key of each row that has, or had, a group.
    groups: BTreeSet<(Table, Vec<u8>, Vec<u8>)>,
    versions: BTreeMap<u64, Values<Blob>>,
    bytes: usize,
    /// The number of changed rows.
    changed: usize,
}

impl Changes {
    fn rows(&self, table: Table) -> &BTreeMap<Vec<u8>, Values<Kept>> {
        &self.rows[table as usize - 1]
    }

    fn put(&mut self, batch: u64, oldest: u64, left: Left) {
        for (table, key, kept) in left.rows {
            if let Some(Kept { row, .. }) = kept.as_deref()
                && !row.group.is_empty()
            {
                self.groups.insert((table, row.group.clone(), key.clone()));
            }
            let values = self.rows[table as usize - 1].entry(key).or_default();
            self.changed += usize::from(values.0.is_empty());
            let size = |Kept { row, .. }: &Kept| 2 * row.key.len() + row.group.len() + row.body.len();
            self.bytes = self.bytes.saturating_add_signed(values.put(batch, oldest, kept, size));
        }
        for (id, blob) in left.versions {
            let grown = self.versions.entry(id).or_default().put(batch, oldest, blob, Blob::bytes);
            self.bytes = self.bytes.saturating_add_signed(grown);
        }
    }
}

impl Layer {
    fn read(&self) -> RwLockReadGuard<'_, Changes> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Visits the latest value of each row, by table and key, and then of each blob, by id.
    pub(crate) fn each<E>(
        &self,
        mut row: impl FnMut(Table, &[u8], Option<&Row>) -> Result<(), E>,
        mut version: impl FnMut(u64, Option<&Blob>) -> Result<(), E>,
    ) -> Result<(), E> {
        let changes = self.read();
        for table in Table::ALL {
            for (key, values) in changes.rows(table) {
                let last = values.0.last().and_then(|(_, kept)| kept.as_deref());
                row(table, key, last.map(|kept| &kept.row))?;
            }
        }
        for (id, values) in &changes.versions {
            version(*id, values.0.last().and_then(|(_, blob)| blob.as_deref()))?;
        }
        Ok(())
    }
}

/// The metadata of the state as of the last applied entry.
#[derive(Clone, Debug)]
pub(crate) struct Standing {
    pub(crate) meta: Meta,
    pub(crate) newest: Timestamp,
    pub(crate) membership: Option<Arc<(Position, Vec<u8>)>>,
}

impl Standing {
    /// Returns the index of the last applied entry.
    pub(crate) fn index(&self) -> Option<u64> {
        self.meta.applied.map(|at| at.index)
    }
}

/// An immutable layer, with the applied state after it.
#[derive(Clone, Debug)]
pub(crate) struct Full {
    pub(crate) layer: Arc<Layer>,
    pub(crate) standing: Standing,
}

/// A consistent view of the memtable.
#[derive(Clone, Debug)]
pub(crate) struct View {
    batch: u64,
    growing: Arc<Layer>,
    /// The layer that is being flushed.
    leaving: Option<Full>,
    /// The last flushed layer. It is retained because recent changes are read most, and each transaction empties the
    /// readers' caches.
    settled: Option<Full>,
    /// The index of the last entry that is only in the database.
    beneath: Option<u64>,
    pub(crate) standing: Standing,
}

impl View {
    /// Returns the index of the last applied entry.
    pub(crate) fn index(&self) -> Option<u64> {
        self.standing.index()
    }

    /// Returns the index of the last entry that is only in the database.
    pub(crate) fn beneath(&self) -> Option<u64> {
        self.beneath
    }

    /// Whether this view and a database at `index` form a consistent state: there is no gap between them, and the
    /// database is not ahead.
    pub(crate) fn fits(&self, index: Option<u64>) -> bool {
        self.beneath <= index && index <= self.index()
    }

    /// The layers, the newest first.
    fn layers(&self) -> impl DoubleEndedIterator<Item = &Layer> {
        let full = [&self.leaving, &self.settled].into_iter().flatten().map(|full| &*full.layer);
        std::iter::once(&*self.growing).chain(full)
    }

    /// Returns the row, if the memtable has an entry for it.
    pub(crate) fn row(&self, table: Table, key: &[u8]) -> Option<Latest<Kept>> {
        self.layers().find_map(|layer| layer.read().rows(table).get(key)?.at(self.batch).cloned())
    }

    /// Returns the blob, if the memtable has an entry for it.
    pub(crate) fn version(&self, id: u64) -> Option<Latest<Blob>> {
        self.layers().find_map(|layer| layer.read().versions.get(&id)?.at(self.batch).cloned())
    }

    /// Returns the memtable's rows in `range` whose keys begin with `prefix`. The range must start with that prefix
    /// too.
    pub(crate) fn rows(
        &self,
        table: Table,
        prefix: &[u8],
        range: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> BTreeMap<Vec<u8>, Latest<Kept>> {
        let mut found = BTreeMap::new();
        for layer in self.layers().rev() {
            let changes = layer.read();
            let there = changes.rows(table).range::<[u8], _>(range).take_while(|(key, _)| key.starts_with(prefix));
            found.extend(there.filter_map(|(key, values)| Some((key.clone(), values.at(self.batch)?.clone()))));
        }
        found
    }

    /// Returns the memtable's blobs in `range`.
    pub(crate) fn versions(&self, range: (Bound<&u64>, Bound<&u64>)) -> BTreeMap<u64, Latest<Blob>> {
        let mut found = BTreeMap::new();
        for layer in self.layers().rev() {
            let changes = layer.read();
            let there = changes.versions.range::<u64, _>(range);
            found.extend(there.filter_map(|(id, values)| Some((*id, values.at(self.batch)?.clone()))));
        }
        found
    }

    /// Returns the memtable's rows of a group, by key.
    pub(crate) fn group(&self, table: Table, group: &[u8]) -> BTreeMap<Vec<u8>, Arc<Kept>> {
        let mut keys = BTreeSet::new();
        for layer in self.layers() {
            let changes = layer.read();
            let from = (table, group.to_vec(), Vec::new());
            let there = changes.groups.range(from..).take_while(|(there, of, _)| *there == table && of == group);
            keys.extend(there.map(|(.., key)| key.clone()));
        }
        let belongs = |key: Vec<u8>| {
            let kept = self.row(table, &key)??;
            (kept.row.group == group).then_some((key, kept))
        };
        keys.into_iter().filter_map(belongs).collect()
    }
}

/// Publishes the latest view to readers.
#[derive(Debug)]
pub(crate) struct Memtable {
    view: ArcSwap<View>,
    /// Locked while a new view is built. Lists the views that may still be in use, oldest first, with their batch
    /// numbers.
    turn: Mutex<VecDeque<(u64, Weak<View>)>>,
    /// Whether a batch has unpublished changes. If the lock is free, the batch was abandoned, which is permanent.
    half: AtomicBool,
}

/// Exclusive access for building and publishing the next view.
pub(crate) struct Turn<'a> {
    memtable: &'a Memtable,
    /// The view under construction.
    pub(crate) next: View,
    shown: MutexGuard<'a, VecDeque<(u64, Weak<View>)>>,
}

impl Memtable {
    /// Creates an empty memtable over a database with this applied state.
    pub(crate) fn new(standing: Standing) -> Self {
        let (growing, beneath) = (Arc::default(), standing.index());
        let view = View { batch: 0, growing, leaving: None, settled: None, beneath, standing };
        let view = Arc::new(view);
        let shown = VecDeque::from([(view.batch, Arc::downgrade(&view))]);
        Self { view: ArcSwap::new(view), turn: Mutex::new(shown), half: AtomicBool::new(false) }
    }

    /// Returns the latest view.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Begins a batch.
    ///
    /// # Errors
    /// [`StoreError::Broken`] if an earlier batch was abandoned: its changes must not be published or built upon.
    pub(crate) fn begin(&self) -> Result<Turn<'_>, StoreError> {
        let mut shown = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if self.half.load(Ordering::Relaxed) {
            return Err(StoreError::Broken);
        }
        while shown.front().is_some_and(|(_, view)| view.strong_count() == 0) {
            shown.pop_front();
        }
        if shown.len() >= SHOWN_MAX {
            shown.retain(|(_, view)| view.strong_count() > 0);
        }
        let mut next = View::clone(&self.view.load());
        next.batch += 1;
        Ok(Turn { memtable: self, next, shown })
    }

    /// Estimates the bytes that are not flushed yet.
    pub(crate) fn bytes(&self) -> usize {
        let view = self.view.load();
        view.growing.read().bytes + view.leaving.as_ref().map_or(0, |full| full.layer.read().bytes)
    }

    /// Estimates the pages that the next flush writes.
    pub(crate) fn pages(&self) -> usize {
        let view = self.view.load();
        let changes = view.growing.read();
        (changes.changed * ROW_PAGES).max(changes.bytes / PAGE_BYTES)
    }

    /// Freezes and returns the next layer to flush, or `None` if there are no changes. Returns the same layer until
    /// [`Memtable::finish_flush`].
    ///
    /// # Errors
    /// As [`Memtable::begin`].
    pub(crate) fn leave(&self) -> Result<Option<Full>, StoreError> {
        let mut turn = self.begin()?;
        let next = &mut turn.next;
        if next.leaving.is_none() {
            if next.settled.as_ref().map_or(next.beneath, |full| full.standing.index()) == next.index() {
                return Ok(None);
            }
            let layer = std::mem::take(&mut next.growing);
            next.leaving = Some(Full { layer, standing: next.standing.clone() });
        }
        let leaving = next.leaving.clone();
        turn.end();
        Ok(leaving)
    }

    /// Marks the frozen layer as flushed and returns the layer that it replaces. Freeing that is slow, and should not
    /// be left to the last reader that uses it.
    ///
    /// # Errors
    /// As [`Memtable::begin`].
    pub(crate) fn settle(&self) -> Result<Option<Arc<Layer>>, StoreError> {
        let mut turn = self.begin()?;
        let next = &mut turn.next;
        let settled = next.leaving.take();
        let before = std::mem::replace(&mut next.settled, settled);
        if let Some(before) = &before {
            next.beneath = before.standing.index();
        }
        turn.end();
        Ok(before.map(|full| full.layer))
    }

    /// Drops the flushed layer.
    ///
    /// # Errors
    /// As [`Memtable::begin`].
    pub(crate) fn forget(&self) -> Result<(), StoreError> {
        let mut turn = self.begin()?;
        if let Some(before) = turn.next.settled.take() {
            turn.next.beneath = before.standing.index();
            turn.end();
        }
        Ok(())
    }
}

impl Turn<'_> {
    /// Adds the changes of one command. Until it is published, only later commands of this batch see them.
    pub(crate) fn put(&self, left: Left) {
        self.memtable.half.store(true, Ordering::Relaxed);
        let mut changes = self.next.growing.0.write().unwrap_or_else(PoisonError::into_inner);
        let oldest = self.shown.front().map_or(0, |(batch, _)| *batch);
        changes.put(self.next.batch, oldest, left);
    }

    /// Publishes the batch to readers.
    pub(crate) fn end(mut self) {
        let view = Arc::new(self.next);
        self.shown.push_back((view.batch, Arc::downgrade(&view)));
        self.memtable.view.store(view);
        self.memtable.half.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::StateSum;

    use super::*;

    fn memtable() -> Memtable {
        let meta = Meta { applied: None, sum: StateSum::default(), signature: [0; 32], last_version: 0 };
        Memtable::new(Standing { meta, newest: Timestamp(0), membership: None })
    }

    fn row(rev: u64) -> Left {
        let row = Row { key: vec![1], rev, group: Vec::new(), due: None, head: None, body: vec![0; 1000] };
        let kept = Arc::new(Kept { row, digest: [0; 32] });
        Left { rows: vec![(Table::Secrets, vec![1], Some(kept))], versions: Vec::new() }
    }

    /// Puts the row as log entry `rev`.
    fn put(memtable: &Memtable, rev: u64) {
        let mut turn = memtable.begin().unwrap();
        turn.put(row(rev));
        turn.next.standing.meta.applied = Some(Position { term: 1, leader: 1, index: rev });
        turn.end();
    }

    fn rev(view: &View) -> Option<u64> {
        view.row(Table::Secrets, &[1]).flatten().map(|kept| kept.row.rev)
    }

    #[test]
    fn drops_values_that_no_view_sees() {
        let memtable = memtable();
        put(&memtable, 1);
        let first = memtable.view();
        (2..100).for_each(|rev| put(&memtable, rev));
        assert_eq!((rev(&first), rev(&memtable.view())), (Some(1), Some(99)));
        assert!(memtable.bytes() > 99_000, "an old view retains all later values");
        drop(first);
        put(&memtable, 100);
        assert_eq!(rev(&memtable.view()), Some(100));
        assert!(memtable.bytes() < 5_000, "{}", memtable.bytes());

        let layer = Arc::downgrade(&memtable.leave().unwrap().unwrap().layer);
        assert!(memtable.settle().unwrap().is_none());
        assert_eq!(rev(&memtable.view()), Some(100), "the flushed layer is retained");
        memtable.forget().unwrap();
        assert_eq!((layer.strong_count(), rev(&memtable.view())), (0, None));
    }

    #[test]
    fn abandoned_batch_is_never_published() {
        let memtable = memtable();
        put(&memtable, 1);
        let leaving = memtable.leave().unwrap();
        let turn = memtable.begin().unwrap();
        turn.put(row(2));
        drop(turn);
        assert!(leaving.is_some() && memtable.settle().is_err() && memtable.leave().is_err());
        assert_eq!(rev(&memtable.view()), Some(1));
    }
}
