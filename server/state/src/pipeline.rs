//! Tracks in-flight commands and the state they will produce.

use std::collections::HashMap;
use std::sync::Arc;

use keyward_model::{Outcome, Row, StateSum, Table, Timestamp, VersionBlob};
use keyward_raft::{Submission, SubmitError};
use tokio::sync::SetOnce;

use crate::barrier::Barrier;
use crate::draft::Touched;

/// Rows changed by in-flight commands, which shadow the applied rows.
#[derive(Default)]
pub(crate) struct Overlay(HashMap<Table, HashMap<Vec<u8>, Coming>>);

struct Coming {
    /// `None` if the row will be removed.
    row: Option<Row>,
    /// Number of in-flight commands that change the row.
    commands: usize,
}

impl Overlay {
    /// Returns the pending row, if an in-flight command changes it.
    pub(crate) fn get(&self, table: Table, key: &[u8]) -> Option<&Option<Row>> {
        self.0.get(&table)?.get(key).map(|coming| &coming.row)
    }

    /// Returns all pending rows of a table, in no particular order.
    pub(crate) fn of(&self, table: Table) -> impl Iterator<Item = (&Vec<u8>, &Option<Row>)> {
        self.0.get(&table).into_iter().flatten().map(|(key, coming)| (key, &coming.row))
    }

    /// Returns the number of pending rows of a table.
    pub(crate) fn count(&self, table: Table) -> usize {
        self.0.get(&table).map_or(0, HashMap::len)
    }

    fn put(&mut self, table: Table, key: Vec<u8>, row: Option<Row>) {
        let coming = self.0.entry(table).or_default().entry(key).or_insert(Coming { row: None, commands: 0 });
        coming.row = row;
        coming.commands += 1;
    }

    /// Records that one command that changes the row has completed.
    fn landed(&mut self, table: Table, key: &[u8]) {
        let Some(rows) = self.0.get_mut(&table) else { return };
        let Some(coming) = rows.get_mut(key) else { return };
        coming.commands -= 1;
        if coming.commands == 0 {
            rows.remove(key);
        }
    }
}

/// The pending state on which writes are prepared. Its lock determines the order of commands.
#[derive(Default)]
pub(crate) struct Pipeline {
    /// The sum after all commands enqueued so far; `None` until read from the state.
    pub(crate) sum: Option<StateSum>,
    pub(crate) overlay: Overlay,
    /// The Raft term in which this state was built; 0 for none.
    pub(crate) term: u64,
    /// Blobs added by in-flight commands: a patch may build on a value that is not applied yet.
    pub(crate) blobs: HashMap<u64, VersionBlob>,
    /// Number of commands enqueued and not yet completed.
    pub(crate) in_flight: usize,
    /// The completion of the most recently enqueued command.
    newest: Option<Seen>,
    /// Set when a command found an unexpected state. Nothing more is enqueued until the remaining commands complete.
    pub(crate) stale: bool,
    /// The next version blob ID; `None` until read from the state.
    pub(crate) next_blob: Option<u64>,
    /// The newest timestamp assigned, including to in-flight commands.
    pub(crate) last: Timestamp,
}

impl Pipeline {
    /// Records a command that was just enqueued: its rows and blobs, and the resulting sum and next blob ID.
    pub(crate) fn enqueued(
        &mut self,
        touched: Vec<Touched>,
        added: Vec<(u64, VersionBlob)>,
        sum: StateSum,
        next_blob: u64,
    ) -> Cargo {
        self.sum = Some(sum);
        self.next_blob = Some(next_blob);
        self.in_flight += 1;
        let seen = Seen::default();
        self.newest = Some(Seen::clone(&seen));
        let blobs = added.iter().map(|(id, _)| *id).collect();
        self.blobs.extend(added);
        let changed = touched.into_iter().filter(|row| row.changed);
        let rows = changed.map(|Touched { table, key, now, .. }| {
            self.overlay.put(table, key.clone(), now);
            (table, key)
        });
        Cargo { rows: rows.collect(), blobs, came: seen }
    }

    /// Returns the completion of the newest in-flight command, if any.
    pub(crate) fn newest_under_way(&self) -> Option<Seen> {
        self.newest.clone().filter(|_| self.in_flight > 0)
    }

    /// Releases the reservation of a command that completed or was lost. After a loss, the pipeline is reset once the
    /// remaining commands have completed.
    fn landed(&mut self, cargo: &mut Cargo) {
        self.in_flight -= 1;
        for id in &cargo.blobs {
            self.blobs.remove(id);
        }
        for (table, key) in cargo.rows.drain(..) {
            self.overlay.landed(table, &key);
        }
    }

    /// Discards the pending state, so that the next write reloads it from the applied state.
    pub(crate) fn forget(&mut self) {
        self.sum = None;
        self.next_blob = None;
        self.overlay = Overlay::default();
        self.blobs.clear();
        self.stale = false;
    }
}

/// Set when a command completes: `true` if it was applied as prepared. That implies the same for all earlier commands,
/// since each expects the sum left by its predecessor.
pub(crate) type Seen = Arc<SetOnce<bool>>;

/// Waits for the newest in-flight command that a draft saw. Returns `false` if it was not applied as prepared, in which
/// case the draft's view was wrong.
pub(crate) async fn came_true(seen: Option<Seen>) -> bool {
    match seen {
        None => true,
        Some(newest) => *newest.wait().await,
    }
}

/// The overlay rows and blobs that a command holds until it completes.
pub(crate) struct Cargo {
    rows: Vec<(Table, Vec<u8>)>,
    blobs: Vec<u64>,
    came: Seen,
}

/// A handle to an in-flight command.
///
/// The client may disconnect, but the command's overlay entries must last exactly as long as the command. If the handle
/// is dropped, a spawned task therefore waits in its place.
pub(crate) struct UnderWay(Option<Flight>);

/// A submitted command and its reservation. If dropped before completion, as when its thread exits, the command counts
/// as lost: later writes are prepared on the applied state, and retried if the command is applied after all.
struct Flight {
    barrier: Arc<Barrier>,
    ticket: Submission,
    cargo: Cargo,
}

impl UnderWay {
    pub(crate) fn new(barrier: Arc<Barrier>, ticket: Submission, cargo: Cargo) -> Self {
        Self(Some(Flight { barrier, ticket, cargo }))
    }

    /// Waits for the command to complete.
    pub(crate) async fn land(mut self) -> Result<Outcome, SubmitError> {
        let Some(flight) = &mut self.0 else { return Err(SubmitError::Unknown) };
        let outcome = flight.land().await;
        self.0 = None;
        outcome
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        if let Some(mut flight) = self.0.take() {
            drop(tokio::task::spawn_local(async move { flight.land().await }));
        }
    }
}

impl Flight {
    async fn land(&mut self) -> Result<Outcome, SubmitError> {
        let outcome = (&mut self.ticket).await;
        self.end(matches!(outcome, Ok(Outcome::Done)));
        outcome
    }

    fn end(&mut self, done: bool) {
        if self.cargo.came.initialized() {
            return;
        }
        let mut pipeline = self.barrier.lock();
        pipeline.landed(&mut self.cargo);
        pipeline.stale |= !done;
        let drained = pipeline.stale && pipeline.in_flight == 0;
        if drained {
            pipeline.forget();
        }
        drop(pipeline);
        self.cargo.came.set(done).ok(); // set only here
        if drained {
            self.barrier.drained.notify_waiters();
        }
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.end(false);
    }
}
