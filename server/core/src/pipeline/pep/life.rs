//! How a request lives and ends: on its connection or in a task of its own, with an answer, a recorded refusal, or on another
//! node.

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

/// A term in which nobody leads: what is found in a state that lacks something is neither told nor committed.
const NO_TERM: u64 = 0;
/// How long a leader's state must have lacked something before it is told to step down all the same. Just elected it lacks
/// something for a moment, and that may be the end of the token that asks.
pub(crate) const UNSETTLED_MIN: Duration = Duration::from_secs(8);

/// How long a change waits for a mount whose secrets come to stand in another place.
const MOVE_MAX: Duration = Duration::from_secs(10);
/// How often it looks.
const MOVE_LOOK: Duration = Duration::from_millis(20);
/// How often it begins anew because the mount was closed when it got there.
const MOVE_TRIES: usize = 3;

/// What carries a request's life.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Footing {
    /// The connection: when the client hangs up, the life ends where it stands.
    Connection,
    /// A task of its own, which goes on to the end.
    Task,
}

/// There is no answer from here, and no record: another node is to be asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Elsewhere {
    /// This node does not lead and the request needs one that does. Nothing was changed.
    NotLeader,
    /// The request was begun here, and what became of it is not known. It has an id of its caller's, so that another node
    /// may begin it again.
    OutcomeUnknown,
}

/// How a life ended.
pub enum Ending {
    Answered(Answer),
    /// It needs a task of its own, and nothing was done yet.
    NeedsTask,
    Elsewhere(Elsewhere),
    /// Its mount was closed since its route was found, and nothing was done.
    Closed(Box<(Facts, Refusal)>),
}

/// The life of a request. What may change something is done to its end, even if nobody waits for the answer any more.
/// Answers with what was done, with the refusal, or, where that cannot be recorded, with that instead.
///
/// # Errors
/// [`Elsewhere`]: another node is to be asked.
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
        Ending::NeedsTask => Ok(error_response::render(
            request,
            &Refusal::internal("a request that goes on to its end asked for that again"),
        )),
    }
}

/// The route of a request. One that may change something waits for a mount that takes no changes for a moment: it may then be
/// another engine that answers.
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

/// All steps, with the record of a refusal.
pub async fn live(worker: &Worker, request: &Request, route: Route, footing: Footing) -> Ending {
    let facts = RefCell::new(Facts::new(request.id, request.received, Some(request.source), request.face.channel()));
    if speaks_for_all(worker, &route) {
        let Some(term) = led_term(worker, &route) else { return Ending::Elsewhere(Elsewhere::NotLeader) };
        facts.borrow_mut().progress.term = Some(term);
    }
    let ended = match super::steps(worker, request, route, &facts, footing).await {
        // Neither says anything of the state; and what may have been done must never look as if it was not.
        Err(refusal @ (Refusal::NotLeader | Refusal::OutcomeUnknown)) => Err(refusal),
        Err(refusal) => confirm(worker, &facts).await.and(Err(refusal)),
        ended => ended,
    };
    match ended {
        Ok(Some(answer)) => Ending::Answered(answer),
        Ok(None) => Ending::NeedsTask,
        Err(Refusal::NotLeader) if untouched(&facts) => Ending::Elsewhere(Elsewhere::NotLeader),
        // The write that counts is recognised by its id, should it have been done.
        Err(Refusal::NotLeader | Refusal::OutcomeUnknown) if may_begin_again(request, &facts) => {
            Ending::Elsewhere(Elsewhere::OutcomeUnknown)
        }
        // One of its writes is done and the next one was not taken: to begin anew would do the first one twice.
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

/// The answer to a request that is refused, with the record of that.
async fn end(worker: &Worker, request: &Request, mut facts: Facts, refusal: &Refusal) -> Answer {
    super::told::note(worker, request, refusal, &mut facts);
    tell(worker, request, &facts, refusal).await
}

/// The term in which this node leads and may answer the request without a read point before; none that is one, for what any
/// leader takes, from one whose state has lacked something for long.
pub fn led_term(worker: &Worker, route: &Route) -> Option<u64> {
    let node = worker.app.barrier.node();
    let is_stuck = || node.unsettled_for().is_some_and(|time| time >= UNSETTLED_MIN);
    node.settled_term().or_else(|| (route.runs == Runs::AnyLeader && is_stuck()).then_some(NO_TERM))
}

/// Whether this node answers as the leader, without a read point before: what it says has to be of the term in which it leads.
fn speaks_for_all(worker: &Worker, route: &Route) -> bool {
    let barrier = &worker.app.barrier;
    route.needs_leader() && !barrier.node().is_alone() && !barrier.is_sealed()
}

/// Makes sure that what the leader is about to say was true while the request was under way: it is of the state of a term,
/// which another leader may have left behind. What committed something needs no more: only who leads can commit.
pub(crate) async fn confirm(worker: &Worker, facts: &RefCell<Facts>) -> Result<(), Refusal> {
    let term = facts.borrow().progress.term;
    if term.is_none() || !untouched(facts) {
        return Ok(());
    }
    let node = worker.app.barrier.node();
    let leads_on = node.read_point_for(worker.desk.arrivals()).await.is_ok() && node.settled_term() == term;
    if leads_on { Ok(()) } else { Err(Refusal::NotLeader) }
}

/// Whether nothing was changed for a request so far, not even its token.
pub fn untouched(facts: &RefCell<Facts>) -> bool {
    facts.borrow().progress.is_untouched()
}

/// Whether a request that was begun may be begun again: it has an id of its caller's, by which what was done is found, and
/// took no use of a token. Without a token nothing is kept under the id.
pub fn may_begin_again(request: &Request, facts: &RefCell<Facts>) -> bool {
    let facts = facts.borrow();
    request.callers_id.is_some() && facts.token.is_some() && !facts.progress.use_taken
}

/// The end of a request that no node can take at the moment: recorded and told here.
pub async fn refuse(worker: &Worker, request: &Request, refusal: &Refusal) -> Answer {
    let facts = Facts::new(request.id, request.received, Some(request.source), request.face.channel());
    tell(worker, request, &facts, refusal).await
}

/// Refuses a request whose URI names no mount. Only a caller with a valid token learns that.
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

/// Records a refusal and renders it. Where it cannot be recorded the caller learns that, unless something was done or may
/// have been: to hear that nothing was done would be wrong then.
async fn tell(worker: &Worker, request: &Request, facts: &Facts, refusal: &Refusal) -> Answer {
    match record_refusal(worker, facts, refusal).await {
        Ok(_) => super::told::add(request, refusal, facts, error_response::render(request, refusal)),
        Err(_) if facts.progress.begun || matches!(refusal, Refusal::Repeated(_) | Refusal::OutcomeUnknown) => {
            error_response::render(request, &Refusal::OutcomeUnknown)
        }
        Err(unavailable) => error_response::render(request, &unavailable),
    }
}

/// The same end for what never became a request: malformed, too large, elsewhere.
pub async fn turn_away(worker: &Worker, id: Id, source: IpAddr, face: Face, refusal: Refusal) -> Refusal {
    let mut facts = Facts::new(id, worker.app.barrier.now(), Some(source), face.channel());
    facts.kind = EventKind::UriRejected;
    match record_refusal(worker, &facts, &refusal).await {
        Ok(_) => refusal,
        Err(unavailable) => unavailable,
    }
}

/// The one place where refusals are recorded. If even that cannot be done, the caller learns that instead.
async fn record_refusal(worker: &Worker, facts: &Facts, refusal: &Refusal) -> Result<Receipt, Refusal> {
    let outcome = if refusal.is_denial() { EventOutcome::Deny } else { EventOutcome::Error };
    if let Refusal::Internal(detail) | Refusal::Integrity(detail) = refusal {
        tracing::error!(request.id = %facts.request, detail = %detail, "internal error");
    }
    worker.app.note_damage(refusal);
    worker.record(facts, outcome, Some(refusal.parts().code)).await
}
