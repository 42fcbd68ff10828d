//! Tracks in-flight commands and the state they will produce.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use keyward_model::{Outcome, StateSum, Table, Timestamp, VersionBlob};
use keyward_raft::{Submission, SubmitError};
use keyward_storage::DigestedRow;
use parking_lot::MutexGuard;
use smallvec::SmallVec;
use tokio::sync::SetOnce;

use crate::barrier::Barrier;
use crate::draft::TouchedRow;
use crate::watch::Watches;

/// Rows changed by in-flight commands, which shadow the applied rows.
#[derive(Default)]
pub(crate) struct Overlay([PendingRows; Table::ALL.len()]);

type PendingRows = HashMap<Arc<[u8]>, PendingRow, RandomState>;

/// The blobs that a command adds, with their IDs.
pub(crate) type AddedBlobs = SmallVec<(u64, VersionBlob), 1>;

struct PendingRow {
    /// `None` if the row will be removed.
    row: Option<Arc<DigestedRow>>,
    /// Number of in-flight commands that change the row.
    commands: usize,
}

impl Overlay {
    fn rows(&self, table: Table) -> &PendingRows {
        &self.0[table as usize - 1]
    }

    /// Returns the pending row, if an in-flight command changes it.
    pub(crate) fn get(&self, table: Table, key: &[u8]) -> Option<&Option<Arc<DigestedRow>>> {
        self.rows(table).get(key).map(|pending| &pending.row)
    }

    /// Returns all pending rows of a table, in no particular order.
    pub(crate) fn of(&self, table: Table) -> impl Iterator<Item = (&Arc<[u8]>, &Option<Arc<DigestedRow>>)> {
        self.rows(table).iter().map(|(key, pending)| (key, &pending.row))
    }

    /// Returns the number of pending rows of a table.
    pub(crate) fn count(&self, table: Table) -> usize {
        self.rows(table).len()
    }

    fn put(&mut self, table: Table, key: Arc<[u8]>, row: Option<Arc<DigestedRow>>) {
        let pending = self.0[table as usize - 1].entry(key).or_insert(PendingRow { row: None, commands: 0 });
        pending.row = row;
        pending.commands += 1;
    }

    /// Records that one command that changes the row has completed.
    fn release(&mut self, table: Table, key: &[u8]) {
        let rows = &mut self.0[table as usize - 1];
        let Some(pending) = rows.get_mut(key) else { return };
        pending.commands -= 1;
        if pending.commands == 0 {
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
    pub(crate) watches: Watches,
    /// The Raft term in which this state was built; 0 for none.
    pub(crate) term: u64,
    /// Blobs added by in-flight commands: a patch may build on a value that is not applied yet.
    pub(crate) blobs: HashMap<u64, VersionBlob, RandomState>,
    /// Number of commands enqueued and not yet completed.
    pub(crate) in_flight: usize,
    /// The completion of the most recently enqueued command.
    newest: Option<CommandCompletion>,
    /// Set when a command found an unexpected state. Nothing more is enqueued until the remaining commands complete.
    pub(crate) stale: bool,
    /// Whether a command has been enqueued on this state, so that its format is at least [`crate::format::FLOOR`].
    pub(crate) has_floor: bool,
    /// The next version blob ID; `None` until read from the state.
    pub(crate) next_blob: Option<u64>,
    /// The newest timestamp assigned, including to in-flight commands.
    pub(crate) last: Timestamp,
}

impl Pipeline {
    /// Records a command that was just enqueued: its rows and blobs, and the resulting sum and next blob ID.
    pub(crate) fn enqueued(
        &mut self,
        mut touched: Vec<TouchedRow>,
        added: AddedBlobs,
        sum: StateSum,
        next_blob: u64,
    ) -> Reservation {
        self.sum = Some(sum);
        self.next_blob = Some(next_blob);
        self.in_flight += 1;

        let done_signal = CommandCompletion::default();
        self.newest = Some(CommandCompletion::clone(&done_signal));
        let blobs = added.iter().map(|(id, _)| *id).collect();
        self.blobs.extend(added);
        touched.retain(|row| row.changed);
        for row in &mut touched {
            self.watches.note(row.table, &row.key);
            self.overlay.put(row.table, Arc::clone(&row.key), row.current.take());
        }
        Reservation { rows: touched, blobs, completion: done_signal }
    }

    /// Returns the completion of the newest in-flight command, if any.
    pub(crate) fn newest_in_flight(&self) -> Option<CommandCompletion> {
        self.newest.clone().filter(|_| self.in_flight > 0)
    }

    /// Releases the reservation of a command that completed or was lost. After a loss, the pipeline is reset once the
    /// remaining commands have completed.
    fn release(&mut self, reservation: &Reservation) {
        self.in_flight -= 1;
        for id in &reservation.blobs {
            self.blobs.remove(id);
        }
        for row in &reservation.rows {
            self.overlay.release(row.table, &row.key);
        }
    }

    /// Discards the pending state, so that the next write reloads it from the applied state.
    pub(crate) fn reset(&mut self) {
        self.sum = None;
        self.has_floor = false;
        self.next_blob = None;
        self.overlay = Overlay::default();
        self.blobs.clear();
        self.stale = false;
    }
}

/// Set when a command completes: `true` if it was applied as prepared. That implies the same for all earlier commands,
/// since each expects the sum left by its predecessor.
pub(crate) type CommandCompletion = Arc<SetOnce<bool>>;

/// Waits for the newest in-flight command that a draft saw. Returns `false` if it was not applied as prepared, in which
/// case the draft's view was wrong.
pub(crate) async fn was_applied(done_signal: Option<CommandCompletion>) -> bool {
    match done_signal {
        None => true,
        Some(newest) => *newest.wait().await,
    }
}

/// The overlay rows and blobs that a command holds until it completes.
pub(crate) struct Reservation {
    rows: Vec<TouchedRow>,
    blobs: SmallVec<u64, 2>,
    completion: CommandCompletion,
}

/// A handle to an in-flight command.
///
/// The client may disconnect, but the command's overlay entries must last exactly as long as the command. If the handle
/// is dropped, a spawned task therefore waits in its place.
pub(crate) struct InFlight(Option<SubmittedCommand>);

/// A submitted command and its reservation. If dropped before completion, as when its thread exits, the command counts
/// as lost: later writes are prepared on the applied state, and retried if the command is applied after all.
struct SubmittedCommand {
    barrier: Arc<Barrier>,
    ticket: Submission,
    /// The result of `ticket`, kept in case the wait for the lock is cancelled.
    outcome: Option<Result<Outcome, SubmitError>>,
    reservation: Reservation,
}

impl InFlight {
    pub(crate) fn new(barrier: Arc<Barrier>, ticket: Submission, reservation: Reservation) -> Self {
        Self(Some(SubmittedCommand { barrier, ticket, outcome: None, reservation }))
    }

    /// Waits for the command to complete.
    pub(crate) async fn wait(mut self) -> Result<Outcome, SubmitError> {
        let Some(command) = &mut self.0 else { return Err(SubmitError::Unknown) };
        let outcome = command.wait().await;
        self.0 = None;
        outcome
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(mut command) = self.0.take() {
            drop(tokio::task::spawn_local(async move { command.wait().await }));
        }
    }
}

impl SubmittedCommand {
    async fn wait(&mut self) -> Result<Outcome, SubmitError> {
        if self.outcome.is_none() {
            self.outcome = Some((&mut self.ticket).await);
        }
        let done = matches!(self.outcome, Some(Ok(Outcome::Done)));
        self.end(self.barrier.lock().await, done);
        self.outcome.take().unwrap_or(Err(SubmitError::Unknown))
    }

    fn end(&self, mut pipeline: MutexGuard<'_, Pipeline>, done: bool) {
        pipeline.release(&self.reservation);
        pipeline.stale |= !done;

        let drained = pipeline.stale && pipeline.in_flight == 0;
        if drained {
            pipeline.reset();
        }

        drop(pipeline);
        self.reservation.completion.set(done).ok(); // set only here
        if drained {
            self.barrier.shared.drained.notify_waiters();
        }
    }
}

impl Drop for SubmittedCommand {
    fn drop(&mut self) {
        if !self.reservation.completion.initialized() {
            self.end(self.barrier.lock_blocking(), false);
        }
    }
}
