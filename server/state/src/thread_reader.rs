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
use keyward_storage::{Reader, Scope};

use crate::generations::Generations;

/// The reader of one thread, for the rows of one tenant.
#[derive(Debug)]
pub struct ThreadReader {
    snapshots: Rc<Snapshots>,
    scoped: Reader,
}

#[derive(Debug)]
struct Snapshots {
    reader: Reader,
    arrivals: OnceCell<CompletionQueue>,
    generations: Arc<Generations>,
    /// The generation of the state that the open transaction sees, if one is open.
    pinned: Cell<Option<u64>>,
}

impl ThreadReader {
    /// Creates a reader for the calling thread.
    pub fn new(reader: Reader, generations: Arc<Generations>) -> Self {
        let scoped = reader.with_scope(Scope::DEFAULT);
        let snapshots = Rc::new(Snapshots { reader, arrivals: OnceCell::new(), generations, pinned: Cell::new(None) });
        Self { snapshots, scoped }
    }

    /// Returns this thread's reader of another tenant's rows.
    #[must_use]
    pub fn with_scope(&self, scope: Scope) -> Self {
        Self { snapshots: Rc::clone(&self.snapshots), scoped: self.scoped.with_scope(scope) }
    }

    /// The queue that receives this thread's command outcomes and read points.
    pub fn arrivals(&self) -> &CompletionQueue {
        self.snapshots.arrivals.get_or_init(|| {
            let (arrivals, dealer) = CompletionQueue::new();
            drop(tokio::task::spawn_local(dealer.run()));
            arrivals
        })
    }

    /// Returns the current stored row if it changed recently, without needing a transaction.
    pub(crate) fn latest(&self, table: Table, key: &[u8]) -> Option<Option<Row>> {
        self.snapshots.reader.latest(table, key)
    }

    /// Returns the reader, at a state that includes everything applied before this call. Use it before the next await.
    pub fn reader(&self) -> &Reader {
        self.stored();
        &self.scoped
    }

    /// Like [`ThreadReader::reader`], for the rows as they are stored.
    pub(crate) fn stored(&self) -> &Reader {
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
