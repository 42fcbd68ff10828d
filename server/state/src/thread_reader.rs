//! Per-thread access to the state: a database reader, and the queue on which Raft results arrive.
//!
//! All requests of one event-loop turn share a read transaction. Otherwise each lookup would take and release a
//! database lock, two system calls that cost more than the lookup. The transaction is renewed as soon as anything has
//! been applied, so a read after an acknowledged write sees that write on every worker. It always ends with the turn,
//! so that it never blocks a checkpoint.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

use keyward_model::{Row, Table};
use keyward_raft::CompletionQueue;
use keyward_storage::Reader;

use crate::generations::Generations;

/// The reader of one thread.
#[derive(Debug)]
pub struct ThreadReader {
    snapshots: Rc<Snapshots>,
    arrivals: OnceCell<CompletionQueue>,
}

#[derive(Debug)]
struct Snapshots {
    reader: Reader,
    generations: Arc<Generations>,
    /// The generation of the state that the open transaction sees, if one is open.
    pinned: Cell<Option<u64>>,
}

impl ThreadReader {
    /// Creates a reader for the calling thread.
    pub fn new(reader: Reader, generations: Arc<Generations>) -> Self {
        let snapshots = Rc::new(Snapshots { reader, generations, pinned: Cell::new(None) });
        Self { snapshots, arrivals: OnceCell::new() }
    }

    /// The queue that receives this thread's command outcomes and read points.
    pub fn arrivals(&self) -> &CompletionQueue {
        self.arrivals.get_or_init(|| {
            let (arrivals, dealer) = CompletionQueue::new();
            drop(tokio::task::spawn_local(dealer.run()));
            arrivals
        })
    }

    /// Returns the current row if it changed recently, without needing a transaction.
    pub fn latest(&self, table: Table, key: &[u8]) -> Option<Option<Row>> {
        self.snapshots.reader.latest(table, key)
    }

    /// Returns the reader, at a state that includes everything applied before this call. Use it before the next await.
    pub fn reader(&self) -> &Reader {
        let snapshots = &self.snapshots;
        let now = snapshots.generations.applied();
        match snapshots.pinned.get() {
            Some(pinned) if pinned == now => {}
            Some(_) => snapshots.begin(now),
            None => {
                snapshots.begin(now);
                let snapshots = Rc::clone(snapshots);
                // Queued behind everything that is ready in this turn.
                drop(tokio::task::spawn_local(async move { snapshots.end() }));
            }
        }
        &snapshots.reader
    }
}

impl Snapshots {
    /// If the transaction cannot be started, each lookup reads the newest state on its own: slower, but still correct.
    fn begin(&self, generation: u64) {
        self.pinned.set(self.reader.pin().is_ok().then_some(generation));
    }

    fn end(&self) {
        if self.pinned.take().is_some()
            && let Err(error) = self.reader.unpin()
        {
            tracing::error!(error = %error, "failed to end a read transaction");
        }
    }
}
