//! Runs the routers of the APIs outside `/v1`, and executes the `/v1` subrequests that their handlers make.

use std::pin::pin;
use std::rc::Rc;

use axum::body::Body as RouterBody;
use http::{HeaderValue, Method, Request as HttpRequest, Response, Uri, header};
use http_body_util::BodyExt as _;
use keyward_core::authorization::resources::require_kv;
use keyward_core::error::Refusal;
use keyward_core::pipeline::pep;
use keyward_core::pipeline::router::{Dispatcher, EarlyExit, Router, Subrequest, Subresponse};
use keyward_core::request::{Api, EarlyResponse, Head, Request, error_response};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretUri};
use keyward_wire::response::{ApiResponse, Body, ResponseBody};
use tower_service::Service as _;

use crate::forward::{self, RequestLine};

/// Handles a request with a router. The request was already read within the global limits.
pub async fn dispatch(worker: &Rc<Worker>, router: &Router, line: &RequestLine, request: &Request) -> Response<Body> {
    // Whatever the router expects, the body must be one that all parsers interpret alike.
    if let Err(refusal) = request.parameters() {
        return reject(worker, request, refusal).await;
    }

    let (dispatcher, mut subrequests) = Dispatcher::new();
    let mut http = HttpRequest::new(RouterBody::from(request.body.clone()));
    // A HEAD response reports the body's length, so the body must be generated.
    *http.method_mut() = if request.head { Method::GET } else { line.method.clone() };
    *http.uri_mut() = bare(&line.uri);
    http.headers_mut().clone_from(&request.headers);
    http.extensions_mut().insert(dispatcher);

    let mut routes = (router.routes)(worker.app.is_development());
    let mut routed = pin!(routes.call(http));
    let mut is_first = true;
    let mut age = None;
    let mut response = loop {
        tokio::select! {
            biased;
            Some((subrequest, to)) = subrequests.recv() => {
                let answered = run_subrequest(worker, request, &line.method, subrequest, std::mem::take(&mut is_first)).await;
                let (parts, body) = answered.into_parts();
                // A later subrequest sees the same state or a newer one.
                age = age.or_else(|| parts.headers.get(forward::AGE).cloned());
                let Ok(body) = body.collect().await else { return incomplete(request) };
                // The handler may have stopped waiting.
                drop(to.send(Subresponse { status: parts.status, headers: parts.headers, body: body.to_bytes() }));
            }
            Ok(response) = &mut routed => break response,
        }
    };

    match response.extensions_mut().remove::<EarlyExit>() {
        Some(EarlyExit::Rejected(refusal)) => reject(worker, request, refusal).await,
        Some(EarlyExit::Failed(refusal)) => problem_response(request, &refusal),
        Some(EarlyExit::Response(answered)) => {
            let Subresponse { status, headers, body } = *answered;
            let mut response = Response::new(Body::new(body));
            (*response.status_mut(), *response.headers_mut()) = (status, headers);
            response
        }
        Some(EarlyExit::Stream(subrequest)) => run_subrequest(worker, request, &line.method, *subrequest, true).await,
        None => {
            let status = response.status().as_u16();
            let kind = response.headers().get(header::CONTENT_TYPE).cloned();
            let Ok(body) = response.into_body().collect().await else { return incomplete(request) };
            let body = body.to_bytes().to_vec();
            let form = if body.is_empty() { ResponseBody::Empty } else { ResponseBody::Bare(body) };

            let mut response = ApiResponse::new(status, form).into_response(request.id, request.head);
            if let Some(kind) = kind {
                response.headers_mut().insert(header::CONTENT_TYPE, kind);
            }
            if let Some(age) = age {
                response.headers_mut().insert(forward::AGE, age);
            }
            response
        }
    }
}

/// The response if a body breaks off, which must not pass for an empty one.
fn incomplete(request: &Request) -> Response<Body> {
    problem_response(request, &Refusal::internal("the body of a response could not be read"))
}

/// Strips trailing slashes, which are insignificant here.
fn bare(uri: &Uri) -> Uri {
    let path = uri.path().trim_end_matches('/');
    let bare = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    bare.parse().unwrap_or_else(|_| uri.clone())
}

/// Runs a handler's subrequest through the enforcement point, as the caller of `request`, whose method was `via`. The
/// first subrequest reuses the request's id.
async fn run_subrequest(
    worker: &Rc<Worker>,
    request: &Request,
    via: &Method,
    subrequest: Subrequest,
    is_first: bool,
) -> Response<Body> {
    if let Some(uri) = &subrequest.secret {
        match mount_matches(worker, uri).await {
            Ok(true) => {}
            Ok(false) => {
                return pep::reject_unknown_mount(worker, request, uri).await.into_response(request.id, request.head);
            }
            Err(refusal) => return reject(worker, request, refusal).await,
        }
    }
    match to_v1_request(worker, request, via, subrequest, is_first) {
        Ok((line, inner)) => Box::pin(forward::dispatch(worker, &line, &Rc::new(inner))).await,
        Err(refusal) => reject(worker, request, refusal).await,
    }
}

/// Whether a URI's mount exists and has its scheme. `/v1` paths have no scheme, so the enforcement point cannot check
/// this.
async fn mount_matches(worker: &Worker, uri: &SecretUri) -> Result<bool, Refusal> {
    require_kv(uri)?;
    let is_known = || {
        let tables = worker.tables()?;
        let scheme = uri.scheme();
        Ok(tables
            .mounts
            .get(&format!("{}/", uri.mount()))
            .is_some_and(|mount| mount.has_uris() && mount.scheme() == scheme))
    };
    if is_known()? {
        return Ok(true);
    }

    // The mount, or the caller's token, may be newer than this node's state.
    worker.app.barrier.node().read_point_for(worker.reader.arrivals()).await.map_err(|_| Refusal::NotLeader)?;
    is_known()
}

/// Converts a handler's subrequest to a `/v1` request.
fn to_v1_request(
    worker: &Worker,
    request: &Request,
    via: &Method,
    subrequest: Subrequest,
    is_first: bool,
) -> Result<(RequestLine, Request), Refusal> {
    let wrong = |_| Refusal::internal("a router made an invalid subrequest");
    let uri = format!("/v1/{}", subrequest.target).parse().map_err(wrong)?;
    let head = Head::read(&subrequest.method, &uri).map_err(|early| match early {
        EarlyResponse::Refused(refusal) => refusal,
        // The name is not a valid path.
        _ => Refusal::Absent,
    })?;
    let head = head.with_strings_max(worker.app.config.limits.body_strings_max);

    let mut headers = request.headers.clone();
    for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE] {
        headers.remove(name);
    }
    let kind = if subrequest.method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in subrequest.headers {
        let value = HeaderValue::try_from(value).map_err(|_| Refusal::internal("a router made an invalid header"))?;
        headers.insert(name, value);
    }
    let body = subrequest.body.map(|body| body.to_string().into_bytes().into()).unwrap_or_default();

    // A further subrequest has an audit record of its own, and so gets its own id.
    let id = if is_first { request.id } else { Id::random(worker.app.barrier.entropy()) };
    let inner = head.with_body(id, request.received, headers, body, request.source)?;
    let mut inner = inner.via_router(via.clone());
    inner.certificate.clone_from(&request.certificate);
    inner.listener = request.listener;
    inner.was_sealed.set(request.was_sealed.get());
    inner.dpop.clone_from(&request.dpop);

    Ok((RequestLine { method: subrequest.method, uri }, inner))
}

async fn reject(worker: &Worker, request: &Request, refusal: Refusal) -> Response<Body> {
    let refusal = pep::reject_malformed(worker, request.id, request.source, Api::Native, refusal).await;
    problem_response(request, &refusal)
}

fn problem_response(request: &Request, refusal: &Refusal) -> Response<Body> {
    error_response::problem(request.id, request.token().is_some(), refusal).into_response(request.id, request.head)
}
