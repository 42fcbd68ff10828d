//! The lifecycle of a request. It runs on its connection or in its own task, and ends with a response, with a recorded
//! error, or by being forwarded to another node.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::{Id, SecretUri};
use keyward_wire::answer::Answer;

use crate::audit::record::Facts;
use crate::audit::recorder::Receipt;
use crate::audit::references;
use crate::error::{Problem, Refusal};
use crate::identity::sender;
use crate::pipeline::endpoint::Runs;
use crate::pipeline::route::Route;
use crate::request::{Face, Request, error_response};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Closed;

/// A term that never has a leader, so that results based on an incomplete state are neither returned nor committed.
const NO_TERM: u64 = 0;
/// How long a leader's state must have been behind its log before it accepts a step-down request anyway. A new leader
/// is briefly behind, and the missing entries may revoke the caller's token.
pub const UNSETTLED_MIN: Duration = Duration::from_secs(8);

/// How long a write waits for a mount whose secrets are being moved to another store.
const MOVE_MAX: Duration = Duration::from_secs(10);
/// The polling interval during that wait.
const MOVE_LOOK: Duration = Duration::from_millis(20);
/// How often a write restarts because the mount was closed after routing.
const MOVE_TRIES: usize = 3;

/// Whether a client disconnect cancels the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Footing {
    /// The request runs on its connection and is cancelled when the client disconnects.
    Connection,
    /// The request runs to completion in its own task.
    Task,
}

/// The reason why a request must be forwarded to another node. This node produces no response and no audit record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Elsewhere {
    /// The request needs the leader, and this node is not the leader. Nothing was changed.
    NotLeader,
    /// The request started here and its outcome is unknown. It has an idempotency key, so another node can retry it.
    OutcomeUnknown,
}

/// The result of one attempt to run a request.
pub enum Ending {
    /// The response for the client.
    Answered(Answer),
    /// The request needs its own task; nothing has been done yet.
    NeedsTask,
    /// Another node must handle the request.
    Elsewhere(Elsewhere),
    /// The mount was closed after routing; nothing has been done.
    Closed(Box<(Facts, Refusal)>),
}

/// Handles a request. A request that may write runs to completion even if the client disconnects. Returns the handler's
/// response, the error response, or an audit error if the outcome cannot be recorded.
///
/// # Errors
/// [`ForwardReason`]: the request must be forwarded to another node.
pub async fn enforce(worker: &Rc<Worker>, request: &Rc<Request>) -> Result<Answer, Elsewhere> {
    let route = Route::find(worker, request);
    let mut ending = Ending::NeedsTask;
    if !route.changes {
        ending = live(worker, request, route, Footing::Connection).await;
    }
    if matches!(ending, Ending::NeedsTask) {
        let (of_task, asked) = (Rc::clone(worker), Rc::clone(request));
        let task = async move {
            for _ in 0..MOVE_TRIES {
                let route = route_when_open(&of_task, &asked).await;
                match live(&of_task, &asked, route, Footing::Task).await {
                    Ending::Closed(_) => tokio::time::sleep(MOVE_LOOK).await,
                    ending => return ending,
                }
            }
            live(&of_task, &asked, Route::find(&of_task, &asked), Footing::Task).await
        };
        ending = worker.begun.run(task).await;
    }
    match ending {
        Ending::Answered(answer) => Ok(sender::with_nonce(request, answer)),
        Ending::Elsewhere(elsewhere) => Err(elsewhere),
        Ending::Closed(refused) => Ok(Box::pin(end(worker, request, refused.0, &refused.1)).await),
        Ending::NeedsTask => {
            Ok(error_response::render(request, &Refusal::internal("a request in its own task asked for another task")))
        }
    }
}

/// Routes a request. A write waits while its mount is being moved, and may then be handled by another engine.
async fn route_when_open(worker: &Worker, request: &Request) -> Route {
    let began = Instant::now();
    loop {
        let route = Route::find(worker, request);
        let moving = route.changes && route.mount.as_ref().is_some_and(|mount| mount.closed == Some(Closed::Moving));
        if !moving || began.elapsed() > MOVE_MAX {
            return route;
        }
        tokio::time::sleep(MOVE_LOOK).await;
    }
}

/// Runs all steps once, and records an error if there is one.
pub async fn live(worker: &Worker, request: &Request, route: Route, footing: Footing) -> Ending {
    let facts = RefCell::new(Facts::new(request.id, request.received, Some(request.source), request.face.channel()));
    if speaks_for_all(worker, &route) {
        let Some(term) = led_term(worker, &route) else { return Ending::Elsewhere(Elsewhere::NotLeader) };
        facts.borrow_mut().progress.term = Some(term);
    }
    let ended = match super::steps(worker, request, route, &facts, footing).await {
        // Neither error reveals state, and a write that may have happened must never be reported as not done.
        Err(refusal @ (Refusal::NotLeader | Refusal::OutcomeUnknown)) => Err(refusal),
        Err(refusal) => confirm(worker, &facts).await.and(Err(refusal)),
        ended => ended,
    };
    match ended {
        Ok(Some(answer)) => Ending::Answered(answer),
        Ok(None) => Ending::NeedsTask,
        Err(Refusal::NotLeader) if untouched(&facts) => Ending::Elsewhere(Elsewhere::NotLeader),
        // If the final write happened, the retry finds it by the idempotency key.
        Err(Refusal::NotLeader | Refusal::OutcomeUnknown) if may_begin_again(request, &facts) => {
            Ending::Elsewhere(Elsewhere::OutcomeUnknown)
        }
        // One write committed and the next was not accepted. A retry would repeat the first.
        Err(Refusal::NotLeader) => Ending::Answered(Box::pin(refuse(worker, request, &Refusal::OutcomeUnknown)).await),
        Err(Refusal::AuditUnavailable) if facts.borrow().progress.begun => {
            Ending::Answered(Box::pin(refuse(worker, request, &Refusal::OutcomeUnknown)).await)
        }
        Err(refusal) if footing == Footing::Task && untouched(&facts) && refusal == Refusal::mount_closed() => {
            Ending::Closed(Box::new((facts.into_inner(), refusal)))
        }
        Err(refusal) => Ending::Answered(end(worker, request, facts.into_inner(), &refusal).await),
    }
}

/// Adds denial details to the audit record, writes it, and returns the error response.
async fn end(worker: &Worker, request: &Request, mut facts: Facts, refusal: &Refusal) -> Answer {
    super::told::note(worker, request, refusal, &mut facts);
    tell(worker, request, &facts, refusal).await
}

/// Returns the term in which this node is the leader and may handle the request without a prior read point. Returns
/// [`NO_TERM`] for a [`RunsOn::LeaderEvenIfBehind`] endpoint if the leader's state has been behind for long.
pub fn led_term(worker: &Worker, route: &Route) -> Option<u64> {
    let node = worker.app.barrier.node();
    let is_stuck = || node.unsettled_for().is_some_and(|time| time >= UNSETTLED_MIN);
    node.settled_term().or_else(|| (route.runs == Runs::AnyLeader && is_stuck()).then_some(NO_TERM))
}

/// Whether this node responds as the leader, without a prior read point. The response must then come from its own term.
fn speaks_for_all(worker: &Worker, route: &Route) -> bool {
    let barrier = &worker.app.barrier;
    route.needs_leader() && !barrier.node().is_alone() && !barrier.is_sealed()
}

/// Confirms that this node was still the leader during the request, since a newer leader may have superseded its state.
/// A request that committed a write needs no confirmation, because only the leader can commit.
pub async fn confirm(worker: &Worker, facts: &RefCell<Facts>) -> Result<(), Refusal> {
    let term = facts.borrow().progress.term;
    if term.is_none() || !untouched(facts) {
        return Ok(());
    }
    let node = worker.app.barrier.node();
    let leads_on = node.read_point_for(worker.desk.arrivals()).await.is_ok() && node.settled_term() == term;
    if leads_on { Ok(()) } else { Err(Refusal::NotLeader) }
}

/// Whether the request has changed nothing so far, not even its token.
pub fn untouched(facts: &RefCell<Facts>) -> bool {
    facts.borrow().progress.is_untouched()
}

/// Whether a started request can be retried: it has an idempotency key, by which completed writes are found, and
/// consumed no token use. Keys are stored only for requests with a token.
pub fn may_begin_again(request: &Request, facts: &RefCell<Facts>) -> bool {
    let facts = facts.borrow();
    request.callers_id.is_some() && facts.token.is_some() && !facts.progress.use_taken
}

/// Records and renders the error for a request that no node can currently handle.
pub async fn refuse(worker: &Worker, request: &Request, refusal: &Refusal) -> Answer {
    let facts = Facts::new(request.id, request.received, Some(request.source), request.face.channel());
    tell(worker, request, &facts, refusal).await
}

/// Rejects a request whose URI names no mount. Only a caller with a valid token learns that.
pub async fn refuse_mount(worker: &Worker, request: &Request, uri: &SecretUri) -> Answer {
    let facts = RefCell::new(Facts::new(request.id, request.received, Some(request.source), request.face.channel()));
    let refusal = match super::session(worker, request, &facts) {
        Ok(Some(_)) => Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH),
        Ok(None) => Refusal::Unauthenticated,
        Err(refusal) => refusal,
    };
    let mut facts = facts.into_inner();
    facts.kind = EventKind::TenantViolation;
    if let Ok(keys) = worker.app.barrier.keyring() {
        facts.tell_secret(references::of_uri(&keys, &uri.to_string()));
    }
    tell(worker, request, &facts, &refusal).await
}

/// Records an error and renders it. If it cannot be recorded, returns the audit error instead, unless the request may
/// have had an effect: reporting that nothing was done would then be wrong.
async fn tell(worker: &Worker, request: &Request, facts: &Facts, refusal: &Refusal) -> Answer {
    match record_refusal(worker, facts, refusal).await {
        Ok(_) => super::told::add(request, refusal, facts, error_response::render(request, refusal)),
        Err(_) if facts.progress.begun || matches!(refusal, Refusal::Repeated(_) | Refusal::OutcomeUnknown) => {
            error_response::render(request, &Refusal::OutcomeUnknown)
        }
        Err(unavailable) => error_response::render(request, &unavailable),
    }
}

/// Records the rejection of input that never became a request: malformed, too large, or for an unknown path.
pub async fn turn_away(worker: &Worker, id: Id, source: IpAddr, face: Face, refusal: Refusal) -> Refusal {
    let mut facts = Facts::new(id, worker.app.barrier.now(), Some(source), face.channel());
    facts.kind = EventKind::UriRejected;
    match record_refusal(worker, &facts, &refusal).await {
        Ok(_) => refusal,
        Err(unavailable) => unavailable,
    }
}

/// The only place where errors are recorded. If that fails, the caller gets the audit error instead.
async fn record_refusal(worker: &Worker, facts: &Facts, refusal: &Refusal) -> Result<Receipt, Refusal> {
    let outcome = if refusal.is_denial() { EventOutcome::Deny } else { EventOutcome::Error };
    if let Refusal::Internal(detail) | Refusal::Integrity(detail) = refusal {
        tracing::error!(request.id = %facts.request, detail = %detail, "internal error");
    }
    worker.app.note_damage(refusal);
    worker.record(facts, outcome, Some(refusal.parts().code)).await
}
