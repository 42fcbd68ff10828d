//! Where a request is answered: on this node, or by the leader.
//!
//! Reads are answered by whoever was asked, from a state that holds everything acknowledged before: the node asks for a
//! read point first. What may change something goes to the leader, over the link between the nodes, as it came; where
//! the caller is reached stands beside it in fields of ours, which no client can set. A request is passed on once.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request as HttpRequest, Response, Uri, header};
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::SendRequest;
use keyward_backup::format;
use keyward_core::error::Refusal;
use keyward_core::pipeline::grants::present;
use keyward_core::pipeline::pep;
use keyward_core::pipeline::pep::Elsewhere;
use keyward_core::pipeline::route::Route;
use keyward_core::request::Request;
use keyward_core::request::evidence::Evidence;
use keyward_core::runtime::node_call::NOT_LEADER;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::{idempotency, node_call};
use keyward_dpop::Url;
use keyward_model::Id;
use keyward_node::tls::client;
use keyward_node::tls::client::ClientCertificate;
use keyward_peers::rows;
use keyward_raft::ReadError;
use keyward_wire::answer::{Answer, Body, BoxError, EVENT_STREAM};
use tokio::time::{Instant, timeout, timeout_at};

use crate::http::quota;

/// How long a request waits for a leader before its caller is told to come back.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// Pause before a leader that could not be reached is tried again.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// How long the leader may take over a request that was passed on.
const ANSWER_WAIT: Duration = Duration::from_secs(90);
/// The same for one with a backup as its body.
const UPLOAD_WAIT: Duration = Duration::from_secs(3600);

/// The status of a node that began a request with an id of its caller's, and does not know what became of it.
pub(crate) const OUTCOME_UNKNOWN: u16 = 425;
/// How long a request whose outcome is not known is begun again, in all.
const AGAIN_MAX: Duration = Duration::from_secs(10);

/// Fields that hold a secret.
const SECRETS: [HeaderName; 6] = [
    HeaderName::from_static(format::KEY_HEADER),
    HeaderName::from_static("x-vault-token"),
    header::AUTHORIZATION,
    HeaderName::from_static("dpop"),
    HeaderName::from_static("x-vault-mfa"),
    HeaderName::from_static(present::FIELD),
];
/// The caller's address, as the node that was asked saw it.
pub(crate) const CLIENT: HeaderName = HeaderName::from_static("x-keyward-client");
/// The id that the node which was asked gave the request.
pub(crate) const REQUEST: HeaderName = HeaderName::from_static("x-keyward-request");
/// Where the client sent a request with a proof of its key, which names that: the node that was asked knows its own names.
const ADDRESS: HeaderName = HeaderName::from_static("x-keyward-address");
/// The verb that a client sent to a router, which asks: refusals are told in that API's words, and a proof names the verb.
const VIA: HeaderName = HeaderName::from_static("x-keyward-via");
/// The client certificate whose key the caller proved to the node that was asked.
const CERTIFICATE: HeaderName = HeaderName::from_static("x-keyward-certificate");
/// What a caller asks of a read: `stale` is answered at once from what this node has, if that is not too old.
const CONSISTENCY: HeaderName = HeaderName::from_static("x-keyward-consistency");
/// How old it may be, in milliseconds.
const AGE_MAX: HeaderName = HeaderName::from_static("x-keyward-max-age-ms");
/// In the answer: how old it may be.
const AGE: HeaderName = HeaderName::from_static("x-keyward-age-ms");
/// How old it may be where the caller does not say.
const AGE_MAX_DEFAULT_MS: u64 = 10_000;

/// The request line as it came: a request that is passed on is written as it was read.
#[derive(Debug)]
pub(crate) struct Line {
    /// The verb.
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) uri: Uri,
}

/// Answers a request that came from a client, on whichever node is the right one.
pub(crate) async fn settle(worker: &Rc<Worker>, line: &Line, request: &Rc<Request>) -> Response<Body> {
    let usage = worker.count_request(request);
    let mut response = match usage.filter(|usage| usage.refused) {
        Some(usage) => Box::pin(quota::refuse(worker, request, usage)).await.into_response(request.id, request.head),
        None => match try_settle(worker, line, request).await {
            Ok(response) => response,
            Err(refusal) => {
                let answer = Box::pin(pep::refuse(worker, request, &refusal)).await;
                answer.into_response(request.id, request.head)
            }
        },
    };
    if let Some(usage) = usage.filter(|usage| usage.headers) {
        quota::describe(usage, response.headers_mut());
    }
    response
}

async fn try_settle(worker: &Rc<Worker>, line: &Line, request: &Rc<Request>) -> Result<Response<Body>, Refusal> {
    let node = worker.app.barrier.node();
    let here = |answer: Answer| answer.into_response(request.id, request.head);
    if node.is_alone() || worker.app.barrier.is_sealed() || Route::find(worker, request).is_local() {
        return pep::enforce(worker, request).await.map(here).map_err(refusal_of);
    }
    let begun = Instant::now();
    let mut until = begun + LEADER_WAIT;
    // What it ends with if no node takes it.
    let mut last = Elsewhere::NotLeader;
    let mut leadership = node.leadership();
    let mut told_to_lead = false;
    loop {
        // The table of mounts may be another one by now.
        let route = Route::find(worker, request);
        let needs_leader = told_to_lead || route.needs_leader();
        let seen = *leadership.borrow_and_update();
        if needs_leader && !seen.leads {
            if let Some(leader) = seen.leader {
                // Boxed: it is large, and would be moved with every request.
                match Box::pin(pass_on(worker, leader, line, request, until)).await {
                    Ok(response) => {
                        let (status, body) = (response.status().as_u16(), response.body().whole());
                        if last == Elsewhere::OutcomeUnknown && !idempotency::settles(status, body.unwrap_or_default())
                        {
                            return Err(Refusal::OutcomeUnknown);
                        }
                        return Ok(response);
                    }
                    Err(Elsewhere::OutcomeUnknown) if !may_ask_again(worker, request, &route) => {
                        return Err(Refusal::OutcomeUnknown);
                    }
                    Err(Elsewhere::OutcomeUnknown) if route.changes => last = Elsewhere::OutcomeUnknown,
                    Err(_) => {}
                }
            }
        } else if let Some(age_ms) = match reach(worker, request, &route).await {
            // The state here is far behind, for want of space or because it is slow: the leader's is not.
            Err(_) if !seen.leads => {
                (told_to_lead, until) = (true, Instant::now() + LEADER_WAIT);
                continue;
            }
            reached => reached.map_err(|refusal| ending(last, refusal))?,
        } {
            match pep::enforce(worker, request).await {
                Ok(answer) => {
                    if last == Elsewhere::OutcomeUnknown
                        && !idempotency::settles(answer.status, &answer.body(request.id))
                    {
                        return Err(Refusal::OutcomeUnknown);
                    }
                    let mut response = here(answer);
                    if age_ms > 0 {
                        response.headers_mut().insert(AGE, HeaderValue::from(age_ms));
                    }
                    return Ok(response);
                }
                // It may have turned out to change something: a read that takes a use of its token.
                Err(Elsewhere::NotLeader) if !needs_leader => {
                    told_to_lead = true;
                    continue;
                }
                Err(Elsewhere::NotLeader) => {}
                Err(Elsewhere::OutcomeUnknown) => last = Elsewhere::OutcomeUnknown,
            }
        }
        if last == Elsewhere::OutcomeUnknown {
            // Whoever leads next knows it by its id: to ask there is better than to leave it open.
            until = until.max((Instant::now() + LEADER_WAIT).min(begun + AGAIN_MAX));
        }
        let changed = leadership.wait_for(|now| *now != seen);
        let pause = until.min(Instant::now() + AGAIN_AFTER);
        // A leader that cannot be reached may be back before anything changes here.
        let looked_again = matches!(timeout_at(pause, changed).await, Ok(Ok(_))) || Instant::now() < until;
        if !looked_again {
            return Err(refusal_of(last));
        }
    }
}

/// What a request ends with that is refused here: once its outcome is open, no refusal closes it.
fn ending(last: Elsewhere, refusal: Refusal) -> Refusal {
    if last == Elsewhere::OutcomeUnknown { Refusal::OutcomeUnknown } else { refusal }
}

/// Whether a request whose outcome is not known may be asked for again: it changes nothing, or is found by its caller's id;
/// and each time would not take a use of its token.
fn may_ask_again(worker: &Worker, request: &Request, route: &Route) -> bool {
    let session = || request.token().and_then(|token| worker.session(token).ok().flatten());
    (request.callers_id.is_some() || !route.changes) && session().is_some_and(|session| session.token.uses == 0)
}

fn refusal_of(elsewhere: Elsewhere) -> Refusal {
    match elsewhere {
        Elsewhere::NotLeader => Refusal::NotLeader,
        Elsewhere::OutcomeUnknown => Refusal::OutcomeUnknown,
    }
}

/// Answers a request that the node `peer` passed on, with a status of ours if this one does not lead, that one is not a
/// member, or the outcome is not known and it may be begun again.
pub(crate) async fn settle_passed_on(worker: &Rc<Worker>, peer: u64, request: &Rc<Request>) -> Answer {
    match try_settle_passed_on(worker, peer, request).await {
        Ok(answer) => answer,
        Err(Elsewhere::NotLeader) => Answer::empty(NOT_LEADER),
        Err(Elsewhere::OutcomeUnknown) => Answer::empty(OUTCOME_UNKNOWN),
    }
}

async fn try_settle_passed_on(worker: &Rc<Worker>, peer: u64, request: &Rc<Request>) -> Result<Answer, Elsewhere> {
    let node = worker.app.barrier.node();
    if !node.leads()
        || worker.app.barrier.is_sealed()
        || !matches!(reach(worker, request, &Route::find(worker, request)).await, Ok(Some(_)))
    {
        return Err(Elsewhere::NotLeader);
    }
    // It may have joined, or been removed, a moment ago: the newest state says so.
    if !matches!(rows::node(worker.reader(), peer), Ok(Some(_))) {
        return Err(Elsewhere::NotLeader);
    }
    pep::enforce(worker, request).await
}

/// Waits until this node's state holds everything acknowledged before, and gives 0; or gives, to a caller who takes that,
/// how many milliseconds it may be behind. `None` if nobody leads who could tell.
async fn reach(worker: &Worker, request: &Request, route: &Route) -> Result<Option<u64>, Refusal> {
    let node = worker.app.barrier.node();
    if route.needs_leader() && pep::led_term(worker, route).is_some() {
        // WHY: what it commits shows that this node leads, and costs no question of its own; the PEP asks it for the rest.
        return Ok(Some(0));
    }
    if !node.leads() && request.headers.get(&CONSISTENCY).is_some_and(|value| value == "stale") {
        let age_ms = node.age().map_or(u64::MAX, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)).max(1);
        let wanted = request.headers.get(&AGE_MAX).and_then(|value| value.to_str().ok()?.parse().ok());
        // WHY: the caller's token is judged by the same old state, so it is not the caller who says how old that may be.
        let most = worker.app.config.cluster.stale_max_s.saturating_mul(1000);
        if age_ms <= wanted.unwrap_or(AGE_MAX_DEFAULT_MS).min(most) {
            return Ok(Some(age_ms));
        }
    }
    let traffic = &worker.app.traffic;
    traffic.read_points.note();
    let reached = node.read_point_for(worker.desk.arrivals()).await;
    if reached.is_err() {
        traffic.read_points_missed.note();
    }
    match reached {
        Ok(()) => Ok(Some(0)),
        Err(ReadError::NoLeader) => Ok(None),
        Err(ReadError::Timeout | ReadError::Stopped) => Err(Refusal::NotLeader),
    }
}

/// Has the leader answer a request.
async fn pass_on(
    worker: &Worker,
    leader: u64,
    line: &Line,
    request: &Request,
    until: Instant,
) -> Result<Response<Body>, Elsewhere> {
    let linked = timeout_at(until, node_call::link(worker, leader)).await.ok().flatten();
    let sent = match linked {
        Some(sender) => try_send(worker, sender, line, request).await,
        None => Err(Elsewhere::NotLeader),
    };
    if sent.is_err() {
        worker.app.traffic.link_failures.note();
    }
    sent?.ok_or(Elsewhere::NotLeader)
}

/// Sends a request over a link and waits for the answer. `None` if who was taken for the leader says that it is not.
async fn try_send(
    worker: &Worker,
    mut sender: SendRequest<Body>,
    line: &Line,
    request: &Request,
) -> Result<Option<Response<Body>>, Elsewhere> {
    let forwarded = rewritten(line, request).ok_or(Elsewhere::NotLeader)?;
    worker.app.traffic.passed_on.note();
    let wait = if request.upload.is_some() { UPLOAD_WAIT } else { ANSWER_WAIT };
    let response = match timeout(wait, sender.try_send_request(forwarded)).await {
        Ok(Ok(response)) => response,
        Ok(Err(mut error)) => {
            tracing::debug!(error = %error.error(), "a request could not be passed on");
            let unsent = error.take_message().is_some();
            return Err(if unsent { Elsewhere::NotLeader } else { Elsewhere::OutcomeUnknown });
        }
        Err(_) => return Err(Elsewhere::OutcomeUnknown),
    };
    match response.status().as_u16() {
        NOT_LEADER => return Ok(None),
        OUTCOME_UNKNOWN => return Err(Elsewhere::OutcomeUnknown),
        _ => {}
    }
    let (parts, body) = response.into_parts();
    if parts.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == EVENT_STREAM || kind == format::MEDIA_TYPE) {
        // It ends when the leader ends it, or the link.
        return Ok(Some(Response::from_parts(parts, Body::stream(Box::pin(body.map_err(BoxError::from))))));
    }
    let body = timeout(ANSWER_WAIT, body.collect()).await.ok().and_then(Result::ok).ok_or(Elsewhere::OutcomeUnknown)?;
    Ok(Some(Response::from_parts(parts, Body::new(body.to_bytes()))))
}

/// The request as it goes over the link.
fn rewritten(line: &Line, request: &Request) -> Option<HttpRequest<Body>> {
    let mut headers = request.headers.clone();
    for hop in [header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE, header::TE, header::TRAILER] {
        headers.remove(hop);
    }
    headers.remove(HeaderName::from_static("keep-alive"));
    headers.remove(HeaderName::from_static("proxy-connection"));
    headers.remove(header::HOST);
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::EXPECT);
    // WHY: a link keeps a table of header fields, on both sides. Secrets stay out of it; and what is in it has memory of its
    // own, or it would keep that of a secret beside it.
    for (name, value) in &mut headers {
        let mut own = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        own.set_sensitive(SECRETS.contains(name));
        *value = own;
    }
    headers.insert(CLIENT, HeaderValue::from_str(&request.source.to_string()).ok()?);
    headers.insert(REQUEST, HeaderValue::from_str(&request.id.to_uuid()).ok()?);
    if let Some(address) = request.evidence.as_ref().and_then(|evidence| evidence.address()) {
        headers.insert(ADDRESS, HeaderValue::try_from(address.to_string()).ok()?);
    }
    if let Some(certificate) = &request.certificate {
        headers.insert(CERTIFICATE, HeaderValue::try_from(certificate.encode()).ok()?);
    }
    if let Some(via) = &request.via {
        headers.insert(VIA, HeaderValue::from_str(via.as_str()).ok()?);
    }
    let path = line.uri.path_and_query().map_or("/", |path| path.as_str());
    let uri = Uri::builder().scheme("https").authority("leader").path_and_query(path).build().ok()?;
    let mut forwarded = HttpRequest::new(match &request.upload {
        Some(upload) => Body::stream(Box::pin(upload.take()?.map_err(BoxError::from))),
        None => Body::new(request.body.clone()),
    });
    *forwarded.method_mut() = line.method.clone();
    *forwarded.uri_mut() = uri;
    *forwarded.headers_mut() = headers;
    Some(forwarded)
}

/// Takes our fields out of a request that came over a link: who called, and the request's id.
pub(crate) fn origin(headers: &mut HeaderMap) -> Option<(IpAddr, Id)> {
    let client = headers.remove(CLIENT)?.to_str().ok()?.parse().ok()?;
    let id = Id::from_uuid(headers.remove(REQUEST)?.to_str().ok()?)?;
    Some((client, id))
}

/// What a request that came over a link shows of its sender.
pub(crate) fn evidence(method: &Method, headers: &mut HeaderMap) -> Option<Rc<Evidence>> {
    let address = headers.remove(ADDRESS);
    Evidence::find(method, headers, || Url::parse(address?.to_str().ok()?))
}

/// The client certificate of a request that came over a link.
pub(crate) fn certificate(worker: &Worker, headers: &mut HeaderMap) -> Option<Rc<ClientCertificate>> {
    let field = headers.remove(CERTIFICATE)?;
    // A member of an older release would pass on this field as a client wrote it.
    worker.tables().ok().filter(|tables| tables.format >= client::FORMAT)?;
    ClientCertificate::decode(field.to_str().ok()?).map(Rc::new)
}

/// The verb that a client sent to a router at the other node, if one asks.
pub(crate) fn via(headers: &mut HeaderMap) -> Option<Method> {
    Method::from_bytes(headers.remove(VIA)?.as_bytes()).ok()
}

/// Takes them out of a request that came from a client: they say nothing there.
pub(crate) fn strip(headers: &mut HeaderMap) {
    headers.remove(CLIENT);
    headers.remove(REQUEST);
    headers.remove(ADDRESS);
    headers.remove(VIA);
    headers.remove(CERTIFICATE);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{on_a_node, request};

    #[test]
    fn secrets_stay_out_of_a_links_table() {
        on_a_node(async |worker, _| {
            let mut asked = request(worker, "root", "GET", "secret/data/s", "");
            asked.headers.append("x-vault-token", HeaderValue::from_static("other"));
            asked.headers.append("authorization", HeaderValue::from_static("Bearer root"));
            asked.headers.append("user-agent", HeaderValue::from_static("agent"));
            let line = Line { method: Method::GET, uri: Uri::from_static("/v1/secret/data/s") };
            let forwarded = rewritten(&line, &asked).unwrap();
            let marked = forwarded.headers().iter().filter(|(_, value)| value.is_sensitive());
            let mut marked: Vec<_> = marked.map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
            marked.sort_unstable();
            let expected = [("authorization", "Bearer root"), ("x-vault-token", "other"), ("x-vault-token", "root")];
            assert_eq!(marked, expected);
            assert_eq!(forwarded.headers()["user-agent"], "agent");
        });
    }

    #[test]
    fn a_request_is_light() {
        on_a_node(async |worker, _| {
            let asked = Rc::new(request(worker, "root", "GET", "secret/data/s", ""));
            let line = Line { method: Method::GET, uri: Uri::from_static("/v1/secret/data/s") };
            let bytes = size_of_val(&settle(worker, &line, &asked));
            assert!(bytes <= 7 << 9, "{bytes} bytes move with each request: box what is rare");
        });
    }
}
