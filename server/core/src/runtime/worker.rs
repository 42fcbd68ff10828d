//! The state of one API thread, and the single path by which it writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{Either, LocalBoxFuture};
use keyward_model::event::{EventKind, EventOutcome};
use keyward_peers::leader_link::LeaderLink;
use keyward_state::{Committed, Draft, ThreadReader};
use keyward_storage::Reader;
use keyward_trace::Span;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

use crate::audit::record::{AuditContext, ExtraRecords, tenant_id};
use crate::audit::recorder::{Receipt, Recorder};
use crate::audit::refusal_counts;
use crate::error::held::{DeferredSubmission, change_id};
use crate::error::{Detail, NoDecision, Problem, Refusal};
use crate::metrics::Shard;
use crate::request::consultation::Consultation;
use crate::runtime::app::App;
use crate::runtime::counts::PendingCounts;
use crate::runtime::denial_observer::DenialObserver;
use crate::runtime::detached::TaskTracker;
use crate::runtime::remote::RUNS_MAX;
use crate::runtime::side::SideWorkers;

/// Records the changes of a write in its draft. It runs again after a conflict.
pub(crate) type Transaction<'a, T = ()> = dyn FnMut(&mut Draft<'_>) -> Result<T, Refusal> + 'a;

/// The state of one thread, including its reader and audit recorder. Never shared, so it needs no locks. A worker for
/// another tenant has the same parts, with that tenant's application and rows.
pub struct Worker {
    /// The shared parts.
    pub app: Arc<App>,
    /// This thread's state reader.
    pub reader: ThreadReader,
    /// This thread's share of the metrics.
    pub metrics: Arc<Shard>,
    /// The requests that this thread runs to completion.
    pub tasks: Rc<TaskTracker>,
    /// The threads to which it passes long requests.
    pub sides: Rc<SideWorkers>,
    /// Its link to the leader, where that is another node.
    pub leader_link: Rc<LeaderLink>,
    /// A second link for relayed requests, so that their data does not queue in front of other requests.
    pub(super) relay_link: Rc<LeaderLink>,
    /// A third for the event streams of bound tokens, which stay open and would use up the others.
    pub(super) events_link: Rc<LeaderLink>,
    /// Its links for calls to any member, by number.
    pub(super) member_links: Rc<RefCell<BTreeMap<u64, Rc<LeaderLink>>>>,
    recorder: Rc<Recorder>,
    pub(crate) counts: Rc<PendingCounts>,
    /// A handle to this worker, for tasks that outlive a request.
    weak_self: Weak<Self>,
}

impl Worker {
    /// A worker for the current thread.
    ///
    /// # Errors
    /// The state database cannot be opened for reading.
    pub fn new(app: Arc<App>) -> Result<Self, keyward_storage::StoreError> {
        let reader = ThreadReader::new(app.store.reader()?, Arc::clone(app.barrier.generations()));
        let metrics = app.metrics.shard();
        let counts = PendingCounts::new(Arc::clone(&app));
        let recorder =
            Recorder::new(Arc::clone(app.journal()), Arc::clone(&app.failure), Arc::clone(&metrics), counts.clone());

        Ok(Self {
            app,
            reader,
            metrics,
            tasks: Rc::default(),
            sides: Rc::default(),
            leader_link: Rc::default(),
            relay_link: Rc::default(),
            events_link: Rc::default(),
            member_links: Rc::default(),
            recorder,
            counts,
            weak_self: Weak::new(),
        })
    }

    /// Creates the worker of a serving thread, shared by its tasks.
    ///
    /// # Errors
    /// As [`Worker::new`].
    pub fn shared(app: Arc<App>) -> Result<Rc<Self>, keyward_storage::StoreError> {
        let worker = Self::new(app)?;
        Ok(Rc::new_cyclic(|weak_self| Self { weak_self: Weak::clone(weak_self), ..worker }))
    }

    /// Like [`Worker::shared`], with the runtime on which it serves. `stack_bytes` is for the blocking threads.
    ///
    /// # Errors
    /// The runtime cannot be created, or the state database cannot be opened.
    pub fn with_runtime(app: Arc<App>, stack_bytes: usize) -> io::Result<(LocalRuntime, Rc<Self>)> {
        let runtime = Builder::new_current_thread()
            .thread_stack_size(stack_bytes)
            .enable_all()
            .build_local(LocalOptions::default())?;
        Ok((runtime, Self::shared(app).map_err(io::Error::other)?))
    }

    /// Returns this thread's worker for the tenant of `app`.
    pub(super) fn for_app(&self, app: Arc<App>) -> Rc<Self> {
        Rc::new_cyclic(|weak_self| Self {
            reader: self.reader.with_scope(app.tenant().scope()),
            app,
            metrics: Arc::clone(&self.metrics),
            tasks: Rc::clone(&self.tasks),
            sides: Rc::clone(&self.sides),
            leader_link: Rc::clone(&self.leader_link),
            relay_link: Rc::clone(&self.relay_link),
            events_link: Rc::clone(&self.events_link),
            member_links: Rc::clone(&self.member_links),
            recorder: Rc::clone(&self.recorder),
            counts: Rc::clone(&self.counts),
            weak_self: Weak::clone(weak_self),
        })
    }

    /// Returns a handle for a task that outlives its request; `None` unless created by [`Worker::shared`].
    pub fn handle(&self) -> Option<Rc<Self>> {
        self.weak_self.upgrade()
    }

    /// This thread's reader, at the newest state. To be used before the next await.
    pub fn reader(&self) -> &Reader {
        self.reader.reader()
    }

    /// Whether audit records can be written, as far as this thread knows.
    pub(crate) fn is_audit_healthy(&self) -> bool {
        !self.recorder.has_failed() && !self.app.has_failed() && self.app.audit_ready().is_ok()
    }

    /// Like [`App::is_initialised`], without opening the database again.
    pub fn is_initialised(&self) -> bool {
        keyward_state::seal::installation(self.reader()).is_ok_and(|installation| installation.is_some())
    }

    /// Runs `decide` and commits its changes. This is the only write path. `audit` becomes the command's audit record,
    /// including what `decide` adds. The second result is `None` if nothing changed.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`], and those of [`Barrier::write`].
    pub async fn write<T>(
        &self,
        audit: &RefCell<AuditContext>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> Result<(T, Option<Committed>), Refusal> {
        let mut result = None;
        let committed = self.commit(audit, &mut |draft| decide(draft).map(|decided| result = Some(decided))).await?;
        Ok((result.ok_or_else(no_result)?, committed))
    }

    /// The body of [`Worker::write`]. It is not generic and its future is boxed, so it is compiled once, not for each of
    /// several hundred callers.
    fn commit<'a>(
        &'a self,
        audit: &'a RefCell<AuditContext>,
        decide: &'a mut Transaction<'_>,
    ) -> LocalBoxFuture<'a, Result<Option<Committed>, Refusal>> {
        Box::pin(self.commit_unboxed(audit, decide))
    }

    pub(crate) async fn commit_unboxed(
        &self,
        audit: &RefCell<AuditContext>,
        decide: &mut Transaction<'_>,
    ) -> Result<Option<Committed>, Refusal> {
        // The log keeps the record of a revocation until the audit file has room for it.
        let is_urgent = audit.borrow().progress.is_revocation || audit.borrow().kind == EventKind::LeaseRevoked;
        if !(is_urgent && self.app.write_recorder.has_room()) {
            self.app.audit_ready()?;
        }

        let barrier = &self.app.barrier;
        let request = audit.borrow().request;
        let term = audit.borrow().progress.term;
        let consultation = audit.borrow().consultation.clone();
        if let Some(consultation) = consultation.as_ref().filter(|_| !audit.borrow().progress.has_effect) {
            consultation.check_answered()?;
        }

        // The token and policies were checked against the state of that term, and another leader may have changed them.
        let mut decide = |draft: &mut Draft<'_>| {
            audit.borrow_mut().extra_records = ExtraRecords::default();
            let is_same_term = term.is_none() || barrier.node().settled_term() == term;
            if !is_same_term {
                return Err(Refusal::NotLeader);
            }

            if is_urgent {
                draft.mark_urgent();
            }

            let misses = || consultation.as_ref().map(|consultation| consultation.misses());
            let before = misses();
            let decided = decide(draft);
            if !barrier.tenant().is_default() {
                draft.allow(super::tenants::allowance(&audit.borrow()));
            }
            // A decision that lacked a remote answer counted as a denial, so its result must not be committed.
            if misses() == before { decided } else { Err(Refusal::NoDecision(NoDecision::Pending)) }
        };
        let intent = || audit.borrow().intent_in(barrier.tenant(), barrier.entropy(), barrier.now());

        let began = Instant::now();
        let span = Span::start("raft.commit");
        let mut runs = 0;
        let written = loop {
            runs += 1;
            // The remote decision point is asked outside the barrier's lock.
            let asked = match (barrier.write(&self.reader, request, &intent, &mut decide).await, &consultation) {
                (Err(Refusal::NoDecision(NoDecision::Pending)), Some(asked)) if runs < RUNS_MAX => asked,
                (written, _) => break written,
            };
            self.ask_pending(asked).await;
        };

        if let Some(consultation) = &consultation
            && matches!(written, Ok((_, Some(_))) | Err(Refusal::OutcomeUnknown))
        {
            consultation.note_effect();
        }

        let ((), committed) = match written {
            Err(Refusal::Held(held)) => return Err(self.request_approval(audit, held).await),
            written => written?,
        };

        span.set("keyward.changed", committed.is_some());
        if committed.is_some() {
            let took = began.elapsed();
            let audit = audit.borrow();
            self.metrics.commits.observe_time(took);
            if audit.uses_grant() {
                self.metrics.grant_commits.observe_time(took);
            }
        }
        audit.borrow_mut().progress.has_effect |= committed.is_some();
        Ok(committed)
    }

    /// Stores the request for the approval that a command needs, and returns the refusal that names it.
    fn request_approval<'a>(
        &'a self,
        refused: &'a RefCell<AuditContext>,
        held: DeferredSubmission,
    ) -> LocalBoxFuture<'a, Refusal> {
        Box::pin(async move {
            let kind = EventKind::ApprovalRequested;
            let audit = RefCell::new(AuditContext { kind, approvers: None, ..refused.borrow().clone() });
            let submit = |draft: &mut Draft<'_>| {
                let id = held.submit(draft)?;
                for audit in [&audit, refused] {
                    audit.borrow_mut().details.get_or_insert_default().correlation_id = Some(change_id(id).into());
                }
                Ok(id)
            };
            refused.borrow_mut().approvers = None;

            match self.write(&audit, submit).await {
                Ok((id, _)) => Refusal::Explained(Problem::APPROVAL_REQUIRED, Detail::Approval(id)),
                Err(refusal) => refusal,
            }
        })
    }

    /// Makes the record of a request durable.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`].
    pub fn record(
        &self,
        audit: &AuditContext,
        outcome: EventOutcome,
        code: Option<&'static str>,
    ) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        match audit.consultation.as_deref().and_then(|consultation| hold_back(consultation, audit, outcome, code)) {
            Some(result) => Either::Left(ready(result)),
            None => Either::Right(self.record_now(audit, outcome, code)),
        }
    }

    /// Adds encoded [counts](crate::runtime::counts) to the next record of a request. Their first `caller_len` bytes are
    /// left out if the entries before them have the same.
    ///
    /// # Errors
    /// The node is sealed.
    pub fn add_counts(&self, audit: &AuditContext, entries: Vec<u8>, caller_len: usize) -> Result<(), Refusal> {
        self.counts.add(audit.request, self.app.barrier.keyring()?, entries, caller_len);
        Ok(())
    }

    /// Records and counts a refusal that shadow mode does not enforce. Nobody waits for the record.
    pub(crate) fn record_in_shadow(&self, audit: &AuditContext, reason: &'static str, code: &'static str) {
        self.count_in_shadow(audit, reason);
        let text = audit.request.to_uuid();
        let barrier = &self.app.barrier;
        let mut event = audit.event(&text, barrier.entropy(), barrier.now(), EventOutcome::Deny, Some(code));
        (event.tenant_id, event.decision_source) = (tenant_id(self.app.tenant()), Some("shadow"));
        drop(self.recorder.record(&event, None));
    }

    /// Counts such a refusal for the reports. One that names no secret is counted for its endpoint.
    pub(crate) fn count_in_shadow(&self, audit: &AuditContext, reason: &'static str) {
        DenialObserver::notify(self, &AuditContext { engine: audit.object, ..audit.clone() }, Some(reason));
    }

    fn record_now(
        &self,
        audit: &AuditContext,
        outcome: EventOutcome,
        code: Option<&'static str>,
    ) -> impl Future<Output = Result<Receipt, Refusal>> + use<> {
        if let Some(code) = code {
            self.count_refusal(audit, outcome, code);
        }
        if outcome == EventOutcome::Deny {
            DenialObserver::notify(self, audit, code);
        }
        let text = audit.request.to_uuid();
        let mut event = audit.event(&text, self.app.barrier.entropy(), self.app.barrier.now(), outcome, code);
        event.tenant_id = tenant_id(self.app.tenant());
        self.recorder.record(&event, Some(audit.request))
    }

    fn count_refusal(&self, audit: &AuditContext, outcome: EventOutcome, code: &'static str) {
        refusal_counts::count(&self.metrics, audit, outcome, code);
        if let Some(mount) = refusal_counts::refused_mount(audit)
            && let Ok(keys) = self.app.barrier.keyring()
        {
            self.app.metrics.refused_mounts.add(keys.accessor_hash(mount.as_bytes()), self.app.barrier.now());
        }
    }
}

/// The error for a write that succeeded although its transaction never did, which would be a defect.
pub(crate) fn no_result() -> Refusal {
    Refusal::internal("a write has no result")
}

/// The result of a record that is not written now: its work will be repeated with the answers of the remote decision
/// point, or an earlier run has written it.
fn hold_back(
    consultation: &Consultation,
    audit: &AuditContext,
    outcome: EventOutcome,
    code: Option<&'static str>,
) -> Option<Result<Receipt, Refusal>> {
    let is_refusal = matches!(outcome, EventOutcome::Deny | EventOutcome::Error);
    if let Err(missing) = consultation.check_answered()
        && !audit.progress.has_effect
        && (!is_refusal || missing == Refusal::NoDecision(NoDecision::Pending))
    {
        return Some(Err(missing));
    }
    let record = || format!("{:?}", (code, audit.action, &audit.pointer_ref));
    (outcome == EventOutcome::Deny && consultation.repeats_denial(record())).then(|| Ok(Receipt::for_repeated_denial()))
}
