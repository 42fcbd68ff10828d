//! Serves the web console, and runs its requests to the API like those of any client.

use std::net::Ipv4Addr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use axum::body::Body as RouterBody;
use bytes::Bytes;
use http::{HeaderValue, Request as HttpRequest, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use keyward_console::{PREFIX, Server};
use keyward_core::error::Refusal;
use keyward_core::pipeline::pep;
use keyward_core::request::{Api, EarlyResponse, Head, Request, error_response, is_native};
use keyward_core::runtime::app::App;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretBytes, Timestamp};
use keyward_wire::response::Body;
use tokio::sync::{mpsc, oneshot};
use tower_service::Service as _;

use crate::forward::{self, RequestLine};
use crate::{empty, tenant};

/// Maximum size of a response of the API that the console reads. Exceeding the limit gives 502.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Whether a request is for the console: one below its path, or a browser's for `/`.
pub(super) fn serves<B>(app: &App, request: &HttpRequest<B>) -> bool {
    let wants_page =
        || request.headers().get(header::ACCEPT).is_some_and(|kinds| kinds.as_bytes().starts_with(b"text/html"));
    let is_console = match request.uri().path() {
        "/" => wants_page(),
        "/ui" => true,
        path => path.starts_with(PREFIX),
    };
    is_console && app.config.console.enabled
}

/// Handles a request that was read within the global limits.
pub(super) async fn dispatch(worker: &Rc<Worker>, line: &RequestLine, request: &Request) -> Response<Body> {
    let (calls, mut pending) = mpsc::channel(1);
    let mut http = HttpRequest::new(RouterBody::from(request.body.clone()));
    (*http.method_mut(), *http.uri_mut()) = (line.method.clone(), line.uri.clone());
    http.headers_mut().clone_from(&request.headers);
    http.extensions_mut().insert::<Arc<dyn Server>>(Arc::new(Node { app: Arc::clone(&worker.app), calls }));

    let mut routed = pin!(keyward_console::router().call(http));
    let response = loop {
        tokio::select! {
            biased;
            Some((call, to)) = pending.recv() => drop(to.send(call_locally(worker, Some(request), call).await)),
            Ok(response) = &mut routed => break response,
        }
    };
    let (parts, body) = response.into_parts();
    Response::from_parts(parts, Body::new(body.collect().await.map(|body| body.to_bytes()).unwrap_or_default()))
}

/// Runs a request that this node makes itself. One of the console has the address and certificate of the `browser`, and
/// none of its credentials. Any other comes from the loopback address.
pub async fn call_locally(worker: &Rc<Worker>, browser: Option<&Request>, call: HttpRequest<Bytes>) -> Response<Bytes> {
    let source = browser.map_or(Ipv4Addr::LOCALHOST.into(), |browser| browser.source);
    let (mut parts, body) = call.into_parts();
    if let Some(agent) = browser.and_then(|browser| browser.headers.get(header::USER_AGENT)) {
        parts.headers.insert(header::USER_AGENT, agent.clone());
    }

    let selection = tenant::select(worker, &mut parts.uri, &mut parts.headers).await;
    let worker = selection.as_ref().ok().and_then(|selection| selection.worker.as_ref()).unwrap_or(worker);
    let app = &worker.app;
    let id = Id::random(worker.app.barrier.entropy());

    let read = || {
        selection.as_ref().map_err(Refusal::clone)?;
        if body.len() > app.config.limits.body_bytes_max {
            return Err(Refusal::TooLarge);
        }
        let head = Head::read(&parts.method, &parts.uri).map_err(|early| match early {
            EarlyResponse::Refused(refusal) => refusal,
            _ => Refusal::malformed("the path has an empty part, \".\", \"..\" or an unprintable character"),
        })?;
        let head = head.with_strings_max(app.config.limits.body_strings_max);
        head.with_body(id, app.barrier.now(), parts.headers, body, source)
    };

    let response = match read() {
        Ok(mut request) => {
            if let Some(browser) = browser {
                request.certificate.clone_from(&browser.certificate);
                request.listener = browser.listener;
            }
            let line = RequestLine { method: parts.method, uri: parts.uri };
            Box::pin(forward::dispatch(worker, &line, &Rc::new(request))).await
        }
        Err(refusal) => {
            let api = if is_native(parts.uri.path()) { Api::Native } else { Api::Vault };
            let refusal = pep::reject_malformed(worker, id, source, api, refusal).await;
            error_response::vault_error(false, &refusal).into_response(id, false)
        }
    };

    let (parts, body) = response.into_parts();
    // A path that a person typed may name a stream, which need not end.
    let is_json = |kind: &HeaderValue| kind.to_str().is_ok_and(|kind| kind.contains("json"));
    if !parts.headers.get(header::CONTENT_TYPE).is_none_or(is_json) {
        return empty(StatusCode::NOT_ACCEPTABLE);
    }
    match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => Response::from_parts(parts, body.to_bytes()),
        Err(_) => empty(StatusCode::BAD_GATEWAY),
    }
}

/// This node, as the console sees it. Requests cross a channel, because a [`Worker`] is tied to its thread.
struct Node {
    app: Arc<App>,
    calls: mpsc::Sender<(HttpRequest<Bytes>, oneshot::Sender<Response<Bytes>>)>,
}

impl Server for Node {
    fn send(
        &self,
        request: HttpRequest<Bytes>,
    ) -> std::pin::Pin<Box<dyn Future<Output = Response<Bytes>> + Send + '_>> {
        Box::pin(async move {
            let (sender, response) = oneshot::channel();
            drop(self.calls.send((request, sender)).await);
            response.await.unwrap_or_else(|_| empty(StatusCode::INTERNAL_SERVER_ERROR))
        })
    }

    fn seal_cookie(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        Some(self.app.barrier.keyring().ok()?.seal_cookie(plaintext, self.app.barrier.entropy()))
    }

    fn open_cookie(&self, sealed: &[u8]) -> Option<SecretBytes> {
        self.app.barrier.keyring().ok()?.open_cookie(sealed).ok()
    }

    fn is_sealed(&self) -> bool {
        self.app.barrier.keyring().is_err()
    }

    fn now(&self) -> Timestamp {
        self.app.barrier.now()
    }

    fn random(&self, out: &mut [u8]) {
        self.app.barrier.entropy().fill(out);
    }
}
