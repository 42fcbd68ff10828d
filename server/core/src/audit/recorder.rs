//! Audit records of reads and rejected requests.
//!
//! The records of one event-loop turn are appended with one write and one flush; each request waits for its own.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Instant;

use keyward_audit::{Batch, Journal, JournalError, SLOW_FLUSH};
use keyward_model::Id;
use keyward_model::event::{Event, EventOutcome};
use keyward_planted::{Bug, is_active};
use keyward_state::Committed;

use crate::audit::rollups::Counted;
use crate::error::Refusal;
use crate::error::failure::Failure;
use crate::metrics::Shard;

/// Proof that the audit record of a response is durable.
///
/// Created only by a [`Recorder`], from a committed command, from a rollup, for a denial that is already recorded, or
/// by [`Receipt::for_public_status`].
/// Anything else that requires a receipt therefore has a record.
#[derive(Debug)]
pub struct Receipt(());

impl Receipt {
    /// Unauthenticated status that reveals no secret and that load balancers poll every second
    /// (`sys/health`, `sys/seal-status`, `sys/leader`, reading `sys/init` and `sys/generate-root`), and the public
    /// data of a mount, such as a CRL.
    pub(crate) fn for_public_status() -> Self {
        Self(())
    }

    /// An earlier run of the same handler has written the record of this denial.
    pub(crate) fn for_repeated_denial() -> Self {
        Self(())
    }

    /// Sampling left the record out, and a rollup counts it.
    pub(crate) fn from_rollup(_: Counted) -> Self {
        Self(())
    }

    /// The intent of a committed command is durable with the command.
    pub fn from_commit(_: &Committed) -> Self {
        Self(())
    }
}

/// The counted reads and denials that records carry.
pub(crate) trait CarriedCounts {
    /// Gives those of a request to the last record of `batch`. Returns whether there were any.
    fn carry(&self, request: Id, batch: &mut Batch) -> bool;

    /// Must be called before `batch` is appended.
    fn seal_into(&self, batch: &mut Batch);

    /// Checked after counts are written: either a hand-over has them, or the leader answers in place of this node.
    fn check_not_handed_over(&self) -> Result<(), Refusal>;
}

/// Approximate limit of records that share one flush. More would only delay the first of them.
const BATCH_RECORDS_MAX: usize = 32;

/// Appends the records of one worker: all of one event-loop turn with one write and one flush.
pub struct Recorder {
    journal: Arc<Journal>,
    failure: Arc<Failure>,
    metrics: Arc<Shard>,
    counts: Rc<dyn CarriedCounts>,
    batch: RefCell<Batch>,
    pending: RefCell<Rc<PendingFlush>>,
    scheduled: Cell<bool>,
    has_failed: Cell<bool>,
    /// Flushes that this worker waits for.
    flushing: Cell<u32>,
    /// Whether the last flush was slow.
    is_slow: Cell<bool>,
}

/// The requests that wait for the same flush.
#[derive(Default)]
struct PendingFlush {
    done: Cell<Option<bool>>,
    waiting: RefCell<Vec<Waker>>,
}

impl Recorder {
    /// Creates a recorder for the current thread.
    pub(crate) fn new(
        journal: Arc<Journal>,
        failure: Arc<Failure>,
        metrics: Arc<Shard>,
        counts: Rc<dyn CarriedCounts>,
    ) -> Rc<Self> {
        let journal_batch = journal.batch();
        Rc::new(Self {
            journal,
            failure,
            metrics,
            counts,
            batch: RefCell::new(journal_batch),
            pending: RefCell::new(Rc::new(PendingFlush::default())),
            scheduled: Cell::new(false),
            has_failed: Cell::new(false),
            flushing: Cell::new(0),
            is_slow: Cell::new(false),
        })
    }

    /// Makes `event` durable. The flush runs as a task queued behind everything that is ready in this turn, so that
    /// requests which arrive together share it. The record carries the pending counts of `request`.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`]: nothing may be released.
    pub fn record(
        self: &Rc<Self>,
        event: &Event<'_>,
        request: Option<Id>,
    ) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        self.batch.borrow_mut().push(event);
        let has_counts = request.is_some_and(|request| self.counts.carry(request, &mut self.batch.borrow_mut()));
        let counts = (has_counts && event.outcome != EventOutcome::Deny).then(|| Rc::clone(&self.counts));
        self.metrics.audit_events[event.event][event.outcome].increment();

        let pending = Rc::clone(&self.pending.borrow());
        if !self.scheduled.replace(true) {
            let recorder = Rc::clone(self);
            tokio::task::spawn_local(async move { recorder.flush().await });
        }

        poll_fn(move |context| match pending.done.get() {
            Some(true) => {
                Poll::Ready(counts.as_ref().map_or(Ok(()), |counts| counts.check_not_handed_over()).map(Receipt))
            }
            Some(false) => Poll::Ready(Err(Refusal::AuditUnavailable)),
            None => {
                pending.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
        })
    }

    /// Whether the last flush failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    async fn flush(&self) {
        let mut seen = 0;
        // Keep yielding while each event-loop turn adds records, so that they share the flush.
        while (seen + 1..BATCH_RECORDS_MAX).contains(&self.batch.borrow().len()) {
            seen = self.batch.borrow().len();
            tokio::task::yield_now().await;
        }

        // Records that arrive from here on belong to the next flush.
        self.scheduled.set(false);
        let pending = self.pending.replace(Rc::default());
        let began = Instant::now();
        let appended = self.append().await;
        let duration = began.elapsed();
        self.is_slow.set(duration >= SLOW_FLUSH);
        match appended {
            Ok(()) => self.metrics.audit_appends.observe_time(duration),
            Err(_) => self.metrics.audit_failures.increment(),
        }

        let durable = match appended {
            Ok(()) => true,
            Err(_) if is_active(Bug::AuditErrorIgnored) => true,
            Err(JournalError::Fatal(error)) => {
                self.failure.stop(&format!("the audit journal could not be flushed: {error}"));
                false
            }
            Err(error) => {
                tracing::error!(error = %error, "audit records could not be written: the requests are refused");
                false
            }
        };

        self.has_failed.set(!durable);
        pending.done.set(Some(durable));
        for waker in pending.waiting.take() {
            waker.wake();
        }
    }

    /// On a fast disk, a single record is flushed inline, since handing it off takes as long as the flush. Otherwise
    /// the flush is handed off, so that this thread's other requests do not wait for it.
    async fn append(&self) -> Result<(), JournalError> {
        self.counts.seal_into(&mut self.batch.borrow_mut());
        if is_active(Bug::AuditAfterResponse) {
            return self.journal.append_lazy(&mut self.batch.borrow_mut());
        }

        let flushed = {
            let mut batch = self.batch.borrow_mut();
            let is_inline = batch.len() == 1 && self.flushing.get() == 0 && !self.is_slow.get();
            let appended = if is_inline {
                self.journal.append(&mut batch).map(|()| None)
            } else {
                self.journal.append_shared(&mut batch).map(Some)
            };
            batch.clear();
            appended?
        };
        let Some(flushed) = flushed else { return Ok(()) };
        self.flushing.set(self.flushing.get() + 1);

        let flushed = flushed.await;
        self.flushing.set(self.flushing.get() - 1);
        flushed
    }
}
