//! Looking things up: what the database says, with what changed lately laid over it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use keyward_model::{Row, StateSum, Table, Timestamp, VersionBlob};
use rusqlite::Connection;

use crate::connect::{self, Role};
use crate::indexes::Expected;
use crate::memtable::{Kept, Latest, View};
use crate::recent::Recent;
use crate::store::Place;
use crate::{Position, Store, StoreError, lookup};

/// A reader: one per thread. Each call sees all that was applied before it, also when another state was put in the place of
/// the one before; what is read between [`Reader::pin`] and [`Reader::unpin`] is of one state.
#[derive(Debug)]
pub struct Reader {
    held: RefCell<Held>,
    recent: RefCell<Recent>,
    store: Store,
}

/// A connection to one of the states that a store had.
#[derive(Debug)]
struct Held {
    connection: Connection,
    pinned: Option<Pinned>,
    /// Keeps the files. WHY: after the connection, so that they go when it is closed.
    place: Arc<Place>,
}

/// What a read transaction shows.
#[derive(Debug)]
struct Pinned {
    view: Arc<View>,
    /// The last entry that the database had when the transaction began.
    index: Option<u64>,
}

/// How far the state is, and what it adds up to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Meta {
    /// The last applied log entry.
    pub applied: Option<Position>,
    /// The sum over all rows, as kept by `apply`.
    pub sum: StateSum,
    /// The leader's signature over the sum; zeros before the first command.
    pub signature: [u8; 32],
    /// The highest version number ever used; 0 before the first.
    pub last_version: u64,
}

/// What a scan of all rows found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verification {
    /// What the state says about itself, in the same moment.
    pub meta: Meta,
    /// What its rows really add up to. If that is not `meta.sum`, it was changed from outside.
    pub found: StateSum,
    /// How many rows there are.
    pub rows: u64,
}

impl Reader {
    pub(crate) fn open(store: Store) -> Result<Self, StoreError> {
        Ok(Self { held: RefCell::new(Held::open(&store)?), recent: RefCell::default(), store })
    }

    /// Look-ups until [`Reader::unpin`] see the state as it is now, and take no lock on the database each. Called again, it
    /// moves on to the state as it is then.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn pin(&self) -> Result<(), StoreError> {
        let mut held = self.held.borrow_mut();
        if !held.place.counts() {
            // First: should the other one not open, nobody may take this one for the state.
            held.unpin()?;
            *held = Held::open(&self.store)?;
            self.recent.take();
        }
        self.recent.borrow_mut().hold(held.pin()?);
        Ok(())
    }

    /// Ends what [`Reader::pin`] began.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn unpin(&self) -> Result<(), StoreError> {
        self.held.borrow_mut().unpin()
    }

    /// Runs `look` on the pinned state, or on the one that there is now.
    fn look<T>(&self, look: impl FnOnce(&Connection, &View) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let held = self.held.borrow();
        if let Some(pinned) = &held.pinned {
            return look(&held.connection, &pinned.view);
        }
        drop(held);
        self.pin()?;
        let found = self.look(look);
        self.unpin()?;
        found
    }

    /// The row under `key`.
    ///
    /// # Errors
    /// As all look-ups: [`StoreError`] if the database fails or is damaged.
    pub fn row(&self, table: Table, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.look(|connection, view| match view.row(table, key) {
            Some(latest) => Ok(latest.map(|kept| kept.row.clone())),
            None => lookup::row(connection, table, key),
        })
    }

    /// The row under `key` as it is now, whatever is pinned, if it changed lately: asks no database. `Some(None)`: it is gone.
    pub fn latest(&self, table: Table, key: &[u8]) -> Option<Option<Row>> {
        let place = Arc::clone(&self.held.borrow().place);
        let latest = place.memtable().view().row(table, key).filter(|_| place.counts())?;
        Some(latest.map(|kept| kept.row.clone()))
    }

    /// The secret's row under `key`, and the version blob that its `head` names, in one look-up. The blob is `None` if the row
    /// names none, or one that was erased.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn secret(&self, key: &[u8]) -> Result<Option<(Row, Option<VersionBlob>)>, StoreError> {
        self.look(|connection, view| {
            if let Some(latest) = view.row(Table::Secrets, key) {
                let Some(kept) = latest else { return Ok(None) };
                let blob = kept.row.head.map(|head| version(connection, view, head)).transpose()?.flatten();
                return Ok(Some((kept.row.clone(), blob)));
            }
            let mut recent = self.recent.borrow_mut();
            let mut found = match recent.get(key) {
                Some(found) => found.clone(),
                None => {
                    let Some(found) = lookup::secret(connection, key)? else { return Ok(None) };
                    recent.note(key, &found);
                    found
                }
            };
            if let Some(head) = found.0.head
                && let Some(latest) = view.version(head)
            {
                found.1 = latest.map_or(Ok(None), |blob| blob.whole(connection, head))?;
            }
            Ok(Some(found))
        })
    }

    /// The blob with this number, unless it was erased.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn version(&self, id: u64) -> Result<Option<VersionBlob>, StoreError> {
        self.look(|connection, view| version(connection, view, id))
    }

    /// At most `limit` rows whose key begins with `prefix`, by key, from the first one after `after`.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn children(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.look(|connection, view| {
            let (mut found, mut from) = (Vec::new(), first(prefix, after));
            loop {
                let page = lookup::page(connection, table, prefix, &from, limit)?;
                let last = page.last().filter(|_| page.len() >= limit).map(|row| row.key.clone());
                let upto = last.as_deref().map_or(Bound::Unbounded, Bound::Included);
                let latest = view.rows(table, prefix, (Bound::Included(&from), upto));
                found.extend(laid_over(page, latest));
                match last {
                    Some(last) if found.len() < limit => from = first(prefix, Some(&last)),
                    _ => break,
                }
            }
            found.truncate(limit);
            Ok(found)
        })
    }

    /// Whether any row's key begins with `prefix`.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn has_child(&self, table: Table, prefix: &[u8]) -> Result<bool, StoreError> {
        let has = self.look(|connection, view| {
            let key = lookup::first_key(connection, table, prefix)?.filter(|key| key.starts_with(prefix));
            if key.is_some_and(|key| view.row(table, &key).is_none()) {
                return Ok(Some(true));
            }
            let latest = view.rows(table, prefix, (Bound::Included(prefix), Bound::Unbounded));
            Ok(latest.is_empty().then_some(false))
        })?;
        has.map_or_else(|| Ok(!self.children(table, prefix, None, 1)?.is_empty()), Ok)
    }

    /// How many rows the table has. Reads all of it.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn count(&self, table: Table) -> Result<u64, StoreError> {
        self.look(|connection, view| {
            let mut count = lookup::count(connection, table)?;
            for (key, latest) in view.rows(table, &[], ALL) {
                count += u64::from(latest.is_some());
                count -= u64::from(lookup::row(connection, table, &key)?.is_some());
            }
            Ok(count)
        })
    }

    /// At most `limit` rows of a group that is not empty, by key, from the first one after `after`. An index look-up in the
    /// tables whose rows have groups; in any other one it reads all rows.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn group(
        &self,
        table: Table,
        group: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        self.look(|connection, view| {
            let mut from = first(&[], after);
            let mut found: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
            let latest = view.group(table, group);
            found.extend(latest.into_iter().filter(|(key, _)| *key >= from).map(|(key, kept)| (key, kept.row.clone())));
            let mut settled = 0;
            while settled < limit {
                let page = lookup::group(connection, table, group, &from, limit)?;
                let last = page.last().filter(|_| page.len() >= limit).map(|row| row.key.clone());
                let unchanged = page.into_iter().filter(|row| view.row(table, &row.key).is_none());
                let before = found.len();
                found.extend(unchanged.map(|row| (row.key.clone(), row)));
                settled += found.len() - before;
                let Some(last) = last else { break };
                from = first(&[], Some(&last));
            }
            Ok(found.into_values().take(limit).collect())
        })
    }

    /// At most `limit` rows that fall due at `until` (nanoseconds since 1970) or before, the most overdue first. An index
    /// look-up in the tables whose rows fall due; in any other one it reads all rows.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn due(&self, table: Table, until: i64, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.look(|connection, view| {
            let latest = view.rows(table, &[], ALL);
            // Each of these may stand for one of those that are read.
            let page = lookup::due(connection, table, until, limit.saturating_add(latest.len()))?;
            let mut found = laid_over(page, latest);
            found.retain(|row| row.due.is_some_and(|due| due <= until));
            found.sort_by(|a, b| (a.due, &a.key).cmp(&(b.due, &b.key)));
            found.truncate(limit);
            Ok(found)
        })
    }

    /// At most `limit` rows, by key, from the first one after `after`: for walking through a whole table.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StoreError> {
        self.children(table, &[], after, limit)
    }

    /// The numbers and wrapped keys of at most `limit` version blobs after `id`, in order: for wrapping them anew.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn versions_after(&self, id: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        self.look(|connection, view| {
            let (mut found, mut after) = (Vec::new(), id);
            loop {
                let page = lookup::versions_after(connection, after, limit)?;
                let last = page.last().filter(|_| page.len() >= limit).map(|(id, _)| *id);
                let upto = last.as_ref().map_or(Bound::Unbounded, Bound::Included);
                let mut merged: BTreeMap<u64, Vec<u8>> = page.into_iter().collect();
                for (id, latest) in view.versions((Bound::Excluded(&after), upto)) {
                    match latest {
                        Some(blob) => drop(merged.insert(id, blob.wrapped.clone())),
                        None => drop(merged.remove(&id)),
                    }
                }
                found.extend(merged);
                match last {
                    Some(last) if found.len() < limit => after = last,
                    _ => break,
                }
            }
            found.truncate(limit);
            Ok(found)
        })
    }

    /// How far the state is, and what it adds up to.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn meta(&self) -> Result<Meta, StoreError> {
        self.look(|_, view| Ok(view.standing.meta))
    }

    /// The newest moment that a command in this state was stamped with; 0 before the first.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn newest(&self) -> Result<Timestamp, StoreError> {
        self.look(|_, view| Ok(view.standing.newest))
    }

    /// The last applied membership and where it stood in the log.
    ///
    /// # Errors
    /// As all look-ups.
    pub fn membership(&self) -> Result<Option<(Position, Vec<u8>)>, StoreError> {
        self.look(|_, view| Ok(view.standing.membership.as_deref().cloned()))
    }

    /// Hands over every row of one state, table by table, until `take` fails.
    ///
    /// # Errors
    /// As all look-ups, and what `take` returns.
    pub fn each_row<E: From<StoreError>>(&self, mut take: impl FnMut(Table, Row) -> Result<(), E>) -> Result<(), E> {
        self.look(|connection, view| {
            Ok(Table::ALL.into_iter().try_for_each(|table| {
                let latest = view.rows(table, &[], ALL);
                let unchanged = |row: Row| if latest.contains_key(&row.key) { Ok(()) } else { take(table, row) };
                lookup::each_row(connection, table, unchanged)?;
                latest.values().flatten().try_for_each(|kept| take(table, kept.row.clone()))
            }))
        })?
    }

    /// The same for the blobs of versions, each with its number.
    ///
    /// # Errors
    /// As [`Reader::each_row`].
    pub fn each_version<E: From<StoreError>>(
        &self,
        mut take: impl FnMut(u64, VersionBlob) -> Result<(), E>,
    ) -> Result<(), E> {
        self.look(|connection, view| {
            let latest = view.versions((Bound::Unbounded, Bound::Unbounded));
            let unchanged = |id, blob| if latest.contains_key(&id) { Ok(()) } else { take(id, blob) };
            Ok(lookup::each_version(connection, unchanged).and_then(|()| {
                latest.keys().try_for_each(|id| version(connection, view, *id)?.map_or(Ok(()), |blob| take(*id, blob)))
            }))
        })?
    }

    /// Reads every row and adds it up, all in one moment, beside whatever the writer does. Also holds the indexes against
    /// their tables, since a token that is missing from one would escape revocation.
    ///
    /// # Errors
    /// As all look-ups, and [`StoreError::Corrupt`] for an index that does not match. Rows that do not add up are no error here; see [`Verification`].
    pub fn verify(&self) -> Result<Verification, StoreError> {
        self.look(|connection, view| {
            let (mut found, mut rows) = (StateSum::default(), 0);
            let mut add = |digest| {
                found = found.plus(digest);
                rows += 1;
            };
            let latest = Table::ALL.map(|table| view.rows(table, &[], ALL));
            latest.iter().flat_map(BTreeMap::values).flatten().for_each(|kept| add(kept.digest));
            let mut indexes = Expected::default();
            lookup::each_parts(connection, &Table::ALL, |table, key, parts| {
                indexes.add(table, key, parts);
                if !latest[table as usize - 1].contains_key(key) {
                    add(parts.digest(table, key));
                }
            })?;
            indexes.check(connection)?;
            Ok(Verification { meta: view.standing.meta, found, rows })
        })
    }
}

impl Held {
    fn open(store: &Store) -> Result<Self, StoreError> {
        let place = store.place();
        Ok(Self { connection: connect::open(place.file(), Role::Reader, store.options())?, pinned: None, place })
    }

    /// Gives the last entry of which the database alone has something.
    fn pin(&mut self) -> Result<Option<u64>, StoreError> {
        let view = self.place.memtable().view();
        if let Some(pinned) = &mut self.pinned
            && view.fits(pinned.index)
        {
            let beneath = view.beneath();
            pinned.view = view;
            return Ok(beneath);
        }
        self.unpin()?;
        let mut before = None;
        loop {
            // WHY: in this order. What the view lacks was in the database before the view was made.
            let view = self.place.memtable().view();
            lookup::transaction(&self.connection, lookup::BEGIN)?;
            let index = lookup::index(&self.connection);
            if let Ok(index) = index
                && view.fits(index)
            {
                let beneath = view.beneath();
                self.pinned = Some(Pinned { view, index });
                return Ok(beneath);
            }
            lookup::transaction(&self.connection, lookup::COMMIT)?;
            // The state went on in between, and the next view has what the database has; or this is not its database.
            if index? <= view.index() || before == Some(view.index()) {
                let what = "the database is not the one that this server wrote: were its files exchanged?";
                return Err(StoreError::corrupt("applied", &[], what));
            }
            before = Some(view.index());
        }
    }

    fn unpin(&mut self) -> Result<(), StoreError> {
        if self.pinned.take().is_some() { lookup::transaction(&self.connection, lookup::COMMIT) } else { Ok(()) }
    }
}

fn version(connection: &Connection, view: &View, id: u64) -> Result<Option<VersionBlob>, StoreError> {
    match view.version(id) {
        Some(latest) => latest.map_or(Ok(None), |blob| blob.whole(connection, id)),
        None => lookup::version(connection, id),
    }
}

/// The rows of a page, by key, with what changed lately in the same range.
fn laid_over(page: Vec<Row>, latest: BTreeMap<Vec<u8>, Latest<Kept>>) -> Vec<Row> {
    if latest.is_empty() {
        return page;
    }
    let mut found: BTreeMap<Vec<u8>, Row> = page.into_iter().map(|row| (row.key.clone(), row)).collect();
    for (key, latest) in latest {
        match latest {
            Some(kept) => drop(found.insert(key, kept.row.clone())),
            None => drop(found.remove(&key)),
        }
    }
    found.into_values().collect()
}

/// The smallest key of a range: `prefix` itself, or what comes right after `after`.
fn first(prefix: &[u8], after: Option<&[u8]>) -> Vec<u8> {
    match after {
        Some(after) if after >= prefix => [after, &[0]].concat(),
        _ => prefix.to_vec(),
    }
}

/// All keys.
const ALL: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Unbounded, Bound::Unbounded);
