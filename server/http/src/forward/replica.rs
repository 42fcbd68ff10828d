//! Requests on a read replica.
//!
//! A replica responds from its own state, without a trip, while that is young enough. Any other request is handled as
//! on a follower: after a read point, or by the leader.

use std::rc::Rc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Response};
use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::identity::token::batch;
use keyward_core::pipeline::endpoint::{Guard, Handler, RunsOn};
use keyward_core::pipeline::pep::{self, ForwardReason};
use keyward_core::pipeline::route::Route;
use keyward_core::request::Request;
use keyward_core::request::staleness::Basis;
use keyward_core::runtime::replica::{Freshness, Moment, stale_max};
use keyward_core::runtime::worker::Worker;
use keyward_policy::Operation;
use keyward_wire::response::Body;
use tokio::time::{Instant, sleep, timeout};

use super::{AGE, CONSISTENCY, RETRY_DELAY, RequestLine, max_age_ms, on_current_state};

/// Internal request header by which a replica asks for [`APPLIED`].
pub(super) const WANTS_APPLIED: HeaderName = HeaderName::from_static("x-keyward-wants-applied");
/// Internal response header: the last log entry that the leader had applied.
const APPLIED: HeaderName = HeaderName::from_static("x-keyward-applied");
/// The header by which clients of Vault ask for the leader's state.
const VAULT_FORWARD: HeaderName = HeaderName::from_static("x-vault-forward");
const MFA: HeaderName = HeaderName::from_static("x-vault-mfa");

/// How long a request waits for a replica that has just started to reach the voters, or to load its saved contact.
const RESTART_WAIT: Duration = Duration::from_secs(3);

const CUT_OFF: &str = "this request needs them: nothing was changed";
const TOO_OLD: &str = "its state is too old for this request";
const RESTARTED: &str =
    "its state is too old for this request: its age is unknown after a restart (see `replica.serve_after_restart`)";
const UNKNOWN_TOKEN: &str = "cannot tell whether this token is valid";

/// Handles a request that is not about this node itself.
pub(super) async fn dispatch(
    worker: &Rc<Worker>,
    line: &RequestLine,
    request: &Rc<Request>,
    route: Route,
) -> Result<Response<Body>, Refusal> {
    let freshness = worker.app.state::<Freshness>();
    let lacks_age = || freshness.age(Moment::now(&worker.app)).is_none();
    if worker.app.config.replica.serve_after_restart && lacks_age() {
        let until = Instant::now() + RESTART_WAIT;
        while lacks_age() && Instant::now() < until {
            sleep(RETRY_DELAY).await;
        }
    }

    let is_cut_off = freshness.is_cut_off(&worker.app);
    let refusal = match on_own_state(worker, request, &route, is_cut_off).await {
        Err(refusal @ Refusal::Unavailable(_)) if !is_cut_off => refusal,
        result => return result,
    };

    // A replica that misses read points although it has a leader is far behind, and need not wait for another.
    let mut response = match Box::pin(on_current_state(worker, line, request, freshness.has_missed())).await {
        // The link has just broken, and an application that starts now must not fail.
        Err(Refusal::NotLeader) if is_login(&route) || request.dpop.is_some() => {
            return on_own_state(worker, request, &route, true).await;
        }
        Err(Refusal::OutcomeUnknown) if is_login(&route) => {
            let response = on_own_state(worker, request, &route, true).await;
            return response.ok().filter(|response| response.status().is_success()).ok_or(Refusal::OutcomeUnknown);
        }
        Err(Refusal::NotLeader) => return Err(refusal),
        response => response?,
    };
    if let Some(index) = take_applied(response.headers_mut())
        && !catch_up(worker, index).await
        && response.status().as_u16() < 400
    {
        // A read, too, may have taken a use of its token or grant, or created a transit key.
        return Err(Refusal::OutcomeUnknown);
    }

    Ok(response)
}

/// Responds without the voters. [`Refusal::Unavailable`] says why the request needs them.
async fn on_own_state(
    worker: &Rc<Worker>,
    request: &Rc<Request>,
    route: &Route,
    is_cut_off: bool,
) -> Result<Response<Body>, Refusal> {
    let app = &worker.app;
    let freshness = worker.app.state::<Freshness>();
    let is_wanted = |age: &Duration| max_age_ms(request).is_none_or(|max_ms| age.as_millis() < u128::from(max_ms));
    // This replica's batch tokens end within its last second. A client would take a 403 for a revocation.
    let is_ending = || request.token().is_some_and(batch::has_prefix) && freshness.time_left(app).as_secs() == 0;

    let cause = match freshness.usable_age(app).filter(is_wanted) {
        _ if !may_be_stale(request, route, is_cut_off) => CUT_OFF,
        None if freshness.age(Moment::now(app)).is_none() => RESTARTED,
        None => TOO_OLD,
        Some(_) if is_cut_off && is_ending() => TOO_OLD,
        Some(_) if has_unknown_token(worker, request, route) => UNKNOWN_TOKEN,
        Some(age) => {
            // A call with a secret records its denials itself, so it cannot be repeated.
            let is_final = is_cut_off || (route.writes && !is_login(route));
            request.staleness.set(if is_final { Basis::Stale } else { Basis::StaleUnlessRejected });

            let result = pep::enforce(worker, request).await;
            request.staleness.set(Basis::Current);
            match result {
                Ok(reply) => {
                    let mut response = reply.into_response(request.id, request.head);
                    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(1);
                    response.headers_mut().insert(AGE, HeaderValue::from(age_ms));
                    return Ok(response);
                }
                Err(ForwardReason::NotLeader) => CUT_OFF,
                Err(ForwardReason::OutcomeUnknown) => return Err(Refusal::OutcomeUnknown),
            }
        }
    };
    Err(cut_off(cause))
}

fn cut_off(cause: &str) -> Refusal {
    Refusal::unavailable_as(Code::REPLICA_CUT_OFF, format!("this replica is cut off from the voters, and {cause}"))
}

/// Whether a request about this node itself is subject to the staleness bound. Metrics are not, because they report
/// the age, and neither is `sys/seal`, which takes the keys from a replica that is cut off.
pub(super) fn is_local_with_token(route: &Route) -> bool {
    route.is_local() && matches!(route.endpoint.guard, Guard::Token)
}

/// Checks that this node's state is young enough to decide on a token, or brings it up to date.
pub(super) async fn check_age(worker: &Worker) -> Result<(), Refusal> {
    let app = &worker.app;
    let node = worker.app.barrier.node();
    if app.state::<Freshness>().usable_age(app).is_some() {
        return Ok(());
    }
    let has_leader = node.leadership().borrow().leader.is_some();
    if has_leader && node.read_point().await.is_ok() { Ok(()) } else { Err(cut_off(TOO_OLD)) }
}

/// Whether a request can be tried on this node's own state.
fn may_be_stale(request: &Request, route: &Route, is_cut_off: bool) -> bool {
    // A misspelt `strong` must not give a stale value.
    let wants_current = request.headers.get_all(CONSISTENCY).iter().any(|value| value != "stale");
    if route.endpoint.never_stale || wants_current || request.headers.contains_key(VAULT_FORWARD) {
        return false;
    }

    // A login that needs a command finds that out before it has any effect. Only the leader knows the state of a
    // browser's login.
    let is_plain_login = || {
        is_login(route)
            && request.operation == Operation::Update
            && request.wrap_ttl.is_none()
            && (is_cut_off || (request.dpop.is_none() && !request.headers.contains_key(&MFA)))
    };

    // Each process accepts only proofs with its own nonces, so none can be used both here and at the leader.
    let is_local_but_for_proof = match route.endpoint.runs_on {
        RunsOn::AnyNode => !route.writes,
        RunsOn::AnyNodeUnlessCommand => request.idempotency_key.is_none(),
        _ => false,
    };
    !route.needs_leader() || is_plain_login() || (is_cut_off && is_local_but_for_proof)
}

fn is_login(route: &Route) -> bool {
    matches!(route.endpoint.handler, Handler::Login(_))
}

/// Whether the request's token may be newer than this node's state.
fn has_unknown_token(worker: &Worker, request: &Request, route: &Route) -> bool {
    !matches!(route.endpoint.guard, Guard::Login) && request.token().is_some_and(|token| !worker.has_seen_token(token))
}

/// Makes sure that no later response of this node lacks the entry `index`. Returns `false` if the link broke before the
/// entry arrived. The leader's response must then be dropped: the replica could keep its promise only by refusing every
/// read until the link is back.
async fn catch_up(worker: &Worker, index: u64) -> bool {
    let app = &worker.app;
    let freshness = worker.app.state::<Freshness>();
    let node = app.barrier.node();
    let is_in_use = freshness.age(Moment::now(app)).is_some_and(|age| age < stale_max(app));
    if is_in_use && !freshness.lacks_required_entry(app) {
        if timeout(2 * node.leader_timeout(), node.wait_applied(index)).await.is_ok() {
            return true;
        }
        if node.leadership().borrow().leader.is_none() {
            return false;
        }
    }

    freshness.require(index);
    true
}

/// Tells a replica which entry it must have before it passes the leader's response on.
pub(super) fn add_applied(worker: &Worker, headers: &mut HeaderMap) {
    headers.insert(APPLIED, HeaderValue::from(worker.app.barrier.node().applied_index()));
}

fn take_applied(headers: &mut HeaderMap) -> Option<u64> {
    headers.remove(APPLIED)?.to_str().ok()?.parse().ok()
}
