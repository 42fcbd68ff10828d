//! The state of one API thread, and the single path by which it writes.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use keyward_model::event::EventOutcome;
use keyward_peers::leader_link::LeaderLink;
use keyward_state::{Committed, Draft, ThreadReader};
use keyward_storage::Reader;

use crate::audit::record::{Facts, Others};
use crate::audit::recorder::{Receipt, Recorder};
use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::detached::Begun;
/// The state of one thread, including its reader and audit recorder. Never shared, so it needs no locks.
#[derive(Debug)]
pub struct Worker {
    /// The shared parts.
    pub app: Arc<App>,
    /// This thread's state reader.
    pub desk: ThreadReader,
    /// The requests that this thread runs to completion.
    pub begun: Rc<Begun>,
    /// Its link to the leader, where that is another node.
    pub leader_link: LeaderLink,
    recorder: Rc<Recorder>,
    /// A handle to this worker, for tasks that outlive a request.
    own: Weak<Self>,
}

impl Worker {
    /// A worker for the current thread.
    ///
    /// # Errors
    /// The state database cannot be opened for reading.
    pub fn new(app: Arc<App>) -> Result<Self, keyward_storage::StoreError> {
        let desk = ThreadReader::new(app.store.reader()?, Arc::clone(app.barrier.generations()));
        let recorder = Recorder::new(Arc::clone(app.journal()), Arc::clone(&app.failure));
        Ok(Self { app, desk, begun: Rc::default(), leader_link: LeaderLink::default(), recorder, own: Weak::new() })
    }

    /// Creates the worker of a serving thread, shared by its tasks.
    ///
    /// # Errors
    /// As [`Worker::new`].
    pub fn shared(app: Arc<App>) -> Result<Rc<Self>, keyward_storage::StoreError> {
        let worker = Self::new(app)?;
        Ok(Rc::new_cyclic(|own| Self { own: Weak::clone(own), ..worker }))
    }

    /// Returns a handle for a task that outlives its request; `None` unless created by [`Worker::shared`].
    pub fn handle(&self) -> Option<Rc<Self>> {
        self.own.upgrade()
    }

    /// This thread's reader, at the newest state. To be used before the next await.
    pub fn reader(&self) -> &Reader {
        self.desk.reader()
    }

    /// Runs `decide` and commits its changes. This is the only write path. `audit` becomes the command's audit record,
    /// including what `decide` adds. The second result is `None` if nothing changed.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`], and those of [`Barrier::write`].
    pub async fn write<T>(
        &self,
        facts: &RefCell<Facts>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> Result<(T, Option<Committed>), Refusal> {
        self.app.audit_ready()?;
        let barrier = &self.app.barrier;
        let (request, term) = (facts.borrow().request, facts.borrow().progress.term);
        // The token and policies were checked against the state of that term, and another leader may have changed them.
        let decide = |draft: &mut Draft<'_>| {
            facts.borrow_mut().others = Others::default();
            let leads_on = term.is_none() || barrier.node().settled_term() == term;
            if leads_on { decide(draft) } else { Err(Refusal::NotLeader) }
        };
        let intent = || facts.borrow().intent(barrier.entropy(), barrier.now());
        let written = barrier.write(&self.desk, request, &intent, decide).await?;
        facts.borrow_mut().progress.begun |= written.1.is_some();
        Ok(written)
    }

    /// Makes the record of a request durable.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`].
    pub fn record(
        &self,
        facts: &Facts,
        outcome: EventOutcome,
        code: Option<&'static str>,
    ) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        let text = facts.request.to_uuid();
        let event = facts.event(&text, self.app.barrier.entropy(), self.app.barrier.now(), outcome, code);
        self.recorder.record(&event)
    }
}
