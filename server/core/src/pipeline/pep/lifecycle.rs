//! The lifecycle of a request. It runs on its connection, in its own task or on a side worker, and ends with a
//! response, with a recorded error, or by being forwarded to another node.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::{Id, SecretUri};
use keyward_node::limits::ReadMemory;
use keyward_trace::Span;
use keyward_wire::response::ApiResponse;

use crate::audit::record::AuditContext;
use crate::audit::recorder::Receipt;
use crate::audit::references;
use crate::error::{Problem, Refusal};
use crate::identity::sender;
use crate::pipeline::endpoint::RunsOn;
use crate::pipeline::route::Route;
use crate::request::{Api, Request, error_response};
use crate::runtime::worker::Worker;
use crate::runtime::{clock, enforcement};
use crate::tables::audited_headers;
use crate::tables::mounts::Closed;

/// A term that never has a leader, so that results based on an incomplete state are neither returned nor committed.
const NO_TERM: u64 = 0;
/// How long a leader's state must have been behind its log before it accepts a step-down request anyway. A new leader
/// is briefly behind, and the missing entries may revoke the caller's token.
pub const BEHIND_MIN: Duration = Duration::from_secs(8);

/// How long a write waits for a mount whose secrets are being moved to another store.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The polling interval during that wait.
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a write restarts because the mount was closed after routing.
const MOVE_TRIES: usize = 3;

/// Whether a client disconnect cancels the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cancellation {
    /// The request runs on its connection and is cancelled when the client disconnects.
    OnDisconnect,
    /// The request runs to completion in its own task.
    Never,
}

/// The reason why a request must be forwarded to another node. This node produces no response and no audit record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ForwardReason {
    /// The request needs the leader, and this node is not the leader. Nothing was changed.
    NotLeader,
    /// The request started here and its outcome is unknown. It has an idempotency key, so another node can retry it.
    OutcomeUnknown,
}

/// The result of one attempt to run a request.
pub enum AttemptOutcome {
    /// The response for the client.
    Responded(ApiResponse),
    /// The request needs its own task; nothing has been done yet.
    NeedsTask,
    /// Another node must handle the request.
    Forward(ForwardReason),
    /// The mount was closed after routing; nothing has been done.
    MountClosed(Box<(AuditContext, Refusal)>),
}

/// Handles a request. A request that may write runs to completion even if the client disconnects. Returns the handler's
/// response, the error response, or an audit error if the outcome cannot be recorded.
///
/// # Errors
/// [`ForwardReason`]: the request must be forwarded to another node.
pub async fn enforce(worker: &Rc<Worker>, request: &Rc<Request>) -> Result<ApiResponse, ForwardReason> {
    let route = Route::find(worker, request);
    if let Some(elsewhere) = super::aside::start(worker, request, route.endpoint, route.family) {
        drop(route);
        return elsewhere.await;
    }

    // The connection's future is dropped when the client disconnects, so only a read is attempted in it.
    let mut unused_route = None;
    let mut outcome = if route.writes {
        unused_route = Some(route);
        AttemptOutcome::NeedsTask
    } else {
        attempt(worker, request, route, Cancellation::OnDisconnect).await
    };

    if matches!(outcome, AttemptOutcome::NeedsTask) {
        if matches!(*request.read_memory.borrow(), ReadMemory::Wanted(_))
            && let Some(refused) = Box::pin(wait_for_memory(worker, request)).await
        {
            return Ok(refused);
        }

        let task_worker = Rc::clone(worker);
        let task_request = Rc::clone(request);
        let task = async move {
            for _ in 0..MOVE_TRIES {
                let route = match unused_route.take().filter(|route| !is_moving(route)) {
                    Some(route) => route,
                    None => route_when_open(&task_worker, &task_request).await,
                };
                match attempt(&task_worker, &task_request, route, Cancellation::Never).await {
                    AttemptOutcome::MountClosed(_) => tokio::time::sleep(MOVE_POLL_INTERVAL).await,
                    outcome => return outcome,
                }
            }
            attempt(&task_worker, &task_request, Route::find(&task_worker, &task_request), Cancellation::Never).await
        };
        outcome = worker.tasks.run(task).await;
    }

    match outcome {
        AttemptOutcome::Responded(response) => Ok(sender::with_nonce(request, response)),
        AttemptOutcome::Forward(reason) => Err(reason),
        AttemptOutcome::MountClosed(refused) => Ok(Box::pin(fail(worker, request, refused.0, &refused.1)).await),
        AttemptOutcome::NeedsTask => {
            Ok(error_response::render(request, &Refusal::internal("a request in its own task asked for another task")))
        }
    }
}

/// Waits until there is memory for the response to a read. Returns the error response if that takes too long.
async fn wait_for_memory(worker: &Worker, request: &Request) -> Option<ApiResponse> {
    let ReadMemory::Wanted(kib) = request.read_memory.take() else { return None };
    let gate = &worker.app.gate;
    let limit = Duration::from_secs(worker.app.config.limits.body_timeout_s);
    let Ok(memory) = tokio::time::timeout(limit, gate.wait_for_read(kib)).await else {
        gate.rejected.bodies.increment();
        let refusal = Refusal::unavailable("too many large responses are in flight; try again");
        return Some(reject(worker, request, &refusal).await);
    };
    request.read_memory.replace(memory);
    None
}

/// Routes a request. A write waits while its mount is being moved, and may then be handled by another engine.
async fn route_when_open(worker: &Worker, request: &Request) -> Route {
    let began = Instant::now();
    loop {
        let route = Route::find(worker, request);
        if !is_moving(&route) || began.elapsed() > MOVE_WAIT_MAX {
            return route;
        }
        tokio::time::sleep(MOVE_POLL_INTERVAL).await;
    }
}

fn is_moving(route: &Route) -> bool {
    route.writes && route.mount.as_ref().is_some_and(|mount| mount.closed == Some(Closed::Moving))
}

/// Runs all steps once, and records an error if there is one.
pub async fn attempt(worker: &Worker, request: &Request, route: Route, cancellation: Cancellation) -> AttemptOutcome {
    if super::audit_stop::applies(&worker.app, route.endpoint) {
        return AttemptOutcome::Responded(super::audit_stop::response(request));
    }

    if let Err(refusal) = check_cluster_seal(worker, &route) {
        return AttemptOutcome::Responded(Box::pin(reject(worker, request, &refusal)).await);
    }

    // Otherwise a caller could choose the node that enforces the least.
    if enforcement::is_weaker(worker) && !is_open_on_weaker_node(worker, &route) {
        return AttemptOutcome::Forward(ForwardReason::NotLeader);
    }

    // A wrong clock rejects valid tokens, or accepts expired ones. A sealed node gives its own answer.
    if clock::is_in_doubt(&worker.app) && !route.is_local() && !worker.app.barrier.is_sealed() {
        return AttemptOutcome::Forward(ForwardReason::NotLeader);
    }

    let audit = RefCell::new(audit_context(worker, request));
    audit.borrow_mut().progress.is_revocation = route.writes && route.endpoint.is_essential;
    if !request.staleness.is_possible() && answers_as_leader(worker, &route) {
        let Some(term) = leader_term(worker, &route) else { return AttemptOutcome::Forward(ForwardReason::NotLeader) };
        audit.borrow_mut().progress.term = Some(term);
    }

    let is_published = route.endpoint.is_published;
    let result = match super::run_steps(worker, request, route, &audit, cancellation).await {
        // Neither error reveals state, and a write that may have happened must never be reported as not done.
        Err(refusal @ (Refusal::NotLeader | Refusal::OutcomeUnknown)) => Err(refusal),
        Err(refusal) if request.staleness.doubts(&refusal) && is_untouched(&audit) => Err(Refusal::NotLeader),
        // A denial rests on this node's state as much as a success does.
        Err(refusal) => confirm_leadership(worker, &audit).await.and(Err(refusal)),
        result => result,
    };

    match result {
        Ok(Some(response)) => AttemptOutcome::Responded(response),
        Ok(None) => AttemptOutcome::NeedsTask,
        Err(Refusal::NotLeader) if is_untouched(&audit) => AttemptOutcome::Forward(ForwardReason::NotLeader),
        // If the final write happened, the retry finds it by the idempotency key.
        Err(Refusal::NotLeader | Refusal::OutcomeUnknown) if is_retryable(request, &audit) => {
            AttemptOutcome::Forward(ForwardReason::OutcomeUnknown)
        }
        // One write committed and the next was not accepted. A retry would repeat the first.
        Err(Refusal::NotLeader) => {
            AttemptOutcome::Responded(Box::pin(reject(worker, request, &Refusal::OutcomeUnknown)).await)
        }
        // The audit's error would say that nothing was done, but the request has had an effect.
        Err(Refusal::AuditUnavailable) if audit.borrow().progress.has_effect => {
            AttemptOutcome::Responded(Box::pin(reject(worker, request, &Refusal::OutcomeUnknown)).await)
        }
        Err(refusal)
            if cancellation == Cancellation::Never && is_untouched(&audit) && refusal == Refusal::mount_closed() =>
        {
            AttemptOutcome::MountClosed(Box::new((audit.into_inner(), refusal)))
        }
        Err(refusal) if is_published && !matches!(refusal, Refusal::Internal(_) | Refusal::Integrity(_)) => {
            AttemptOutcome::Responded(error_response::render(request, &refusal))
        }
        Err(refusal) => AttemptOutcome::Responded(Box::pin(fail(worker, request, audit.into_inner(), &refusal)).await),
    }
}

/// Lets a node that has missed the seal of its cluster answer only about itself. A sealed node gives its own answer.
///
/// # Errors
/// The seal of the cluster holds.
pub fn check_cluster_seal(worker: &Worker, route: &Route) -> Result<(), Refusal> {
    let text = "an operator sealed this cluster: it serves nothing until `keyward operator unseal` on a sealed node";
    let applies = worker.app.cluster.cluster_seal.holds() && !route.is_local() && !worker.app.barrier.is_sealed();
    if applies { Err(Refusal::unavailable(text)) } else { Ok(()) }
}

/// Whether a node that lacks enforcement settings of its cluster still handles a request: one about the node itself, for
/// diagnosis, or to take access away. A sealed or recovering node gives its own answer.
#[cold]
fn is_open_on_weaker_node(worker: &Worker, route: &Route) -> bool {
    let app = &worker.app;
    let endpoint = route.endpoint;
    endpoint.runs_on == RunsOn::ThisNode
        || endpoint.guard.is_public(&app.config.listen)
        || endpoint.is_essential
        || endpoint.name == "sys.cluster.members.remove"
        || app.barrier.is_sealed()
        || app.cluster.is_recovering()
}

/// Adds denial details to the audit record, writes it, and returns the error response.
pub(super) async fn fail(
    worker: &Worker,
    request: &Request,
    mut audit: AuditContext,
    refusal: &Refusal,
) -> ApiResponse {
    super::denial_details::cache(worker, request, refusal, &mut audit);
    let missing = super::denial_details::missing_condition(refusal, &audit);
    record_and_render(worker, request, &audit, missing.as_ref().unwrap_or(refusal)).await
}

/// Returns the term in which this node is the leader and may handle the request without a prior read point. Returns
/// [`NO_TERM`] for a [`RunsOn::LeaderEvenIfBehind`] endpoint if the leader's state has been behind for long.
pub fn leader_term(worker: &Worker, route: &Route) -> Option<u64> {
    let node = worker.app.barrier.node();
    let is_stuck = || node.unsettled_for().is_some_and(|time| time >= BEHIND_MIN);
    node.settled_term().or_else(|| (route.runs_on == RunsOn::LeaderEvenIfBehind && is_stuck()).then_some(NO_TERM))
}

/// Whether this node responds as the leader, without a prior read point. The response must then come from its own term.
fn answers_as_leader(worker: &Worker, route: &Route) -> bool {
    let barrier = &worker.app.barrier;
    route.needs_leader() && !barrier.node().is_alone() && !barrier.is_sealed()
}

/// Confirms that this node was still the leader during the request, since a newer leader may have superseded its state.
/// A request that committed a write needs no confirmation, because only the leader can commit.
pub async fn confirm_leadership(worker: &Worker, audit: &RefCell<AuditContext>) -> Result<(), Refusal> {
    let term = audit.borrow().progress.term;
    if term.is_none() || !is_untouched(audit) {
        return Ok(());
    }
    let node = worker.app.barrier.node();
    let _span = Span::start("raft.read_point");
    let still_leader = node.read_point_for(worker.reader.arrivals()).await.is_ok() && node.settled_term() == term;
    if still_leader { Ok(()) } else { Err(Refusal::NotLeader) }
}

/// Whether the request has changed nothing so far, not even its token.
pub fn is_untouched(audit: &RefCell<AuditContext>) -> bool {
    audit.borrow().progress.is_untouched()
}

/// Whether a started request can be retried: it has an idempotency key, by which completed writes are found, and
/// consumed no token use. Keys are stored only for requests with a token.
pub fn is_retryable(request: &Request, audit: &RefCell<AuditContext>) -> bool {
    let audit = audit.borrow();
    request.idempotency_key.is_some() && audit.token.is_some() && !audit.progress.token_use_consumed
}

/// Records and renders the error for a request that no node can currently handle.
pub async fn reject(worker: &Worker, request: &Request, refusal: &Refusal) -> ApiResponse {
    let audit = audit_context(worker, request);
    record_and_render(worker, request, &audit, refusal).await
}

/// Rejects a request whose URI names no mount. Only a caller with a valid token learns that.
pub async fn reject_unknown_mount(worker: &Worker, request: &Request, uri: &SecretUri) -> ApiResponse {
    let audit = RefCell::new(audit_context(worker, request));
    let refusal = match super::session(worker, request, &audit) {
        Ok(Some(_)) => Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH),
        Ok(None) => Refusal::Unauthenticated,
        Err(refusal) => refusal,
    };

    let mut audit = audit.into_inner();
    audit.kind = EventKind::TenantViolation;
    if let Ok(keys) = worker.app.barrier.keyring() {
        audit.set_secret(references::of_uri(&keys, &uri.to_string()));
    }
    record_and_render(worker, request, &audit, &refusal).await
}

/// Creates the audit context of a client's request, with its audited headers.
pub(super) fn audit_context(worker: &Worker, request: &Request) -> AuditContext {
    let mut context = AuditContext::for_request(request);
    context.headers = audited_headers::capture(worker, &request.headers).map(Arc::new);
    context
}

/// Records an error and renders it. If it cannot be recorded, returns the audit error instead, unless the request may
/// have had an effect: reporting that nothing was done would then be wrong.
async fn record_and_render(worker: &Worker, request: &Request, audit: &AuditContext, refusal: &Refusal) -> ApiResponse {
    match record_refusal(worker, audit, refusal).await {
        Ok(_) => {
            let mut response = error_response::render(request, refusal);
            response.headers.extend(super::advice::header(worker, request, refusal, audit));
            super::denial_details::add_to_response(request, refusal, audit, response)
        }
        Err(_) if audit.progress.has_effect || matches!(refusal, Refusal::Repeated(_) | Refusal::OutcomeUnknown) => {
            error_response::render(request, &Refusal::OutcomeUnknown)
        }
        Err(unavailable) => error_response::render(request, &unavailable),
    }
}

/// Records the rejection of input that never became a request: malformed, too large, or for an unknown path.
pub async fn reject_malformed(worker: &Worker, id: Id, source: IpAddr, api: Api, refusal: Refusal) -> Refusal {
    let mut audit = AuditContext::new(id, worker.app.barrier.now(), Some(source), api.channel());
    audit.kind = EventKind::UriRejected;
    match record_refusal(worker, &audit, &refusal).await {
        Ok(_) => refusal,
        Err(unavailable) => unavailable,
    }
}

/// The only place where errors are recorded. If that fails, the caller gets the audit error instead.
async fn record_refusal(worker: &Worker, audit: &AuditContext, refusal: &Refusal) -> Result<Receipt, Refusal> {
    let outcome = if refusal.is_denial() { EventOutcome::Deny } else { EventOutcome::Error };
    if let Refusal::Internal(detail) | Refusal::Integrity(detail) = refusal {
        tracing::error!(request.id = %audit.request, detail = %detail, "internal error");
    }
    worker.app.note_damage(refusal);
    if let Some(trace) = audit.trace.as_ref().filter(|trace| trace.is_recorded()) {
        trace.set("keyward.error_code", refusal.parts().code);
    }
    let _span = Span::start("audit.record");
    worker.record(audit, outcome, Some(refusal.parts().code)).await
}
