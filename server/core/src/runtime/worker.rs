//! The state of one API thread, and the single path by which it writes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use keyward_model::event::{EventKind, EventOutcome};
use keyward_peers::leader_link::LeaderLink;
use keyward_state::{Committed, Draft, ThreadReader};
use keyward_storage::Reader;
use keyward_trace::Span;

use crate::audit::record::{AuditContext, ExtraRecords, tenant_id};
use crate::audit::recorder::{Receipt, Recorder};
use crate::audit::refusal_counts;
use crate::error::held::{Held, change_id};
use crate::error::{Detail, Problem, Refusal};
use crate::metrics::Shard;
use crate::runtime::app::App;
use crate::runtime::denial_observer::DenialObserver;
use crate::runtime::detached::TaskTracker;

/// The state of one thread, including its reader and audit recorder. Never shared, so it needs no locks. A worker for
/// another tenant has the same parts, with that tenant's application and rows.
#[derive(Debug)]
pub struct Worker {
    /// The shared parts.
    pub app: Arc<App>,
    /// This thread's state reader.
    pub reader: ThreadReader,
    /// This thread's share of the metrics.
    pub metrics: Arc<Shard>,
    /// The requests that this thread runs to completion.
    pub tasks: Rc<TaskTracker>,
    /// Its link to the leader, where that is another node.
    pub leader_link: Rc<LeaderLink>,
    /// A second link for relayed requests, so that their data does not queue in front of other requests.
    pub(super) relay_link: Rc<LeaderLink>,
    /// Its links for calls to any member, by number.
    pub(super) member_links: Rc<RefCell<BTreeMap<u64, Rc<LeaderLink>>>>,
    recorder: Rc<Recorder>,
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
        let recorder = Recorder::new(Arc::clone(app.journal()), Arc::clone(&app.failure), Arc::clone(&metrics));
        Ok(Self {
            app,
            reader,
            metrics,
            tasks: Rc::default(),
            leader_link: Rc::default(),
            relay_link: Rc::default(),
            member_links: Rc::default(),
            recorder,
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

    /// Returns this thread's worker for the tenant of `app`.
    pub(super) fn for_app(&self, app: Arc<App>) -> Rc<Self> {
        Rc::new_cyclic(|weak_self| Self {
            reader: self.reader.with_scope(app.tenant().scope()),
            app,
            metrics: Arc::clone(&self.metrics),
            tasks: Rc::clone(&self.tasks),
            leader_link: Rc::clone(&self.leader_link),
            relay_link: Rc::clone(&self.relay_link),
            member_links: Rc::clone(&self.member_links),
            recorder: Rc::clone(&self.recorder),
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
        self.app.audit_ready()?;
        let barrier = &self.app.barrier;
        let (request, term) = (audit.borrow().request, audit.borrow().progress.term);
        // The token and policies were checked against the state of that term, and another leader may have changed them.
        let decide = |draft: &mut Draft<'_>| {
            audit.borrow_mut().extra_records = ExtraRecords::default();
            let is_same_term = term.is_none() || barrier.node().settled_term() == term;
            if is_same_term { decide(draft) } else { Err(Refusal::NotLeader) }
        };
        let intent = || audit.borrow().intent_in(barrier.tenant(), barrier.entropy(), barrier.now());
        let (began, span) = (Instant::now(), Span::start("raft.commit"));
        let written = barrier.write(&self.reader, request, &intent, decide).await;
        let written = match written {
            Err(Refusal::Held(held)) => return Err(self.request_approval(audit, held).await),
            written => written?,
        };
        span.set("keyward.changed", written.1.is_some());
        if written.1.is_some() {
            let (took, audit) = (began.elapsed(), audit.borrow());
            self.metrics.commits.observe_time(took);
            if audit.uses_grant() {
                self.metrics.grant_commits.observe_time(took);
            }
        }
        audit.borrow_mut().progress.has_effect |= written.1.is_some();
        Ok(written)
    }

    /// Stores the request for the approval that a command needs, and returns the refusal that names it.
    fn request_approval<'a>(
        &'a self,
        refused: &'a RefCell<AuditContext>,
        held: Held,
    ) -> Pin<Box<dyn Future<Output = Refusal> + 'a>> {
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
        if let Some(code) = code {
            self.count_refusal(audit, outcome, code);
        }
        if outcome == EventOutcome::Deny {
            DenialObserver::notify(self, audit, code);
        }
        let text = audit.request.to_uuid();
        let mut event = audit.event(&text, self.app.barrier.entropy(), self.app.barrier.now(), outcome, code);
        event.tenant_id = tenant_id(self.app.tenant());
        self.recorder.record(&event)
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
