//! The span of a request on the node that receives it.

use http::{HeaderMap, HeaderName, Request as HttpRequest, Response};
use keyward_core::metrics::CANCELLED;
use keyward_core::pipeline::route::Route;
use keyward_core::request::{self, Request};
use keyward_core::runtime::node_call::{NodeCall, TRACE_HEADER};
use keyward_core::runtime::worker::Worker;
use keyward_trace::{Context, Sampling, Span, TraceParent};

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The first span of a request on this node. It ends when it is dropped, which also happens if the client disconnects.
pub(super) struct RequestSpan {
    span: Span,
    status: u16,
}

impl RequestSpan {
    /// Starts the span of a client's request.
    pub(super) fn from_client<B>(worker: &Worker, request: &HttpRequest<B>) -> Self {
        Self::start(worker, request, parent(request.headers(), &TRACEPARENT), Sampling::Client)
    }

    /// Starts the span of a request from another node, which has made the sampling decision.
    pub(super) fn from_node<B>(worker: &Worker, request: &HttpRequest<B>) -> Self {
        match parent(request.headers(), &TRACE_HEADER) {
            Some(parent) => Self::start(worker, request, Some(parent), Sampling::Always),
            None => Self::start(worker, request, parent(request.headers(), &TRACEPARENT), Sampling::Forwarded),
        }
    }

    /// See [`Span::scope`].
    pub(super) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.span.scope(work)
    }

    /// Ends the span with the status of its response. The rest of a streamed response is not timed.
    pub(super) fn end<B>(mut self, response: Response<B>) -> Response<B> {
        self.status = response.status().as_u16();
        response
    }

    fn start<B>(worker: &Worker, request: &HttpRequest<B>, parent: Option<TraceParent>, sampling: Sampling) -> Self {
        let has_token =
            || request::token(request.headers()).is_some_and(|token| matches!(worker.session(token), Ok(Some(_))));
        let span = match keyward_telemetry::tracer(&worker.app) {
            Some(tracer) => tracer.request(parent, sampling, has_token),
            None => Span::unrecorded(parent),
        };
        if span.ids().is_some() {
            span.set("http.request.method", keyward_outbound::method_name(request.method()));
        }
        Self { span, status: CANCELLED }
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        self.span.set("http.response.status_code", self.status);
        match self.status {
            CANCELLED => self.span.fail("the caller did not wait for the response"),
            500.. => self.span.fail("the request failed"),
            _ => {}
        }
    }
}

/// Names the current span after the endpoint of `request`. Of a router's subrequests, the first gives the name.
pub(super) fn describe(worker: &Worker, request: &Request) {
    if let Some(context) = Context::current().filter(Context::is_recorded) {
        context.name_once(Route::find(worker, request).endpoint.name);
        context.set("keyward.request_id", request.id);
    }
}

/// Names the current span after a call between nodes.
pub(super) fn describe_call(call: &NodeCall) {
    if let Some(context) = Context::current() {
        context.name_once(call.path);
    }
}

/// Several headers are as invalid as a malformed one.
fn parent(headers: &HeaderMap, name: &HeaderName) -> Option<TraceParent> {
    request::first_header(headers, name)?;
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    let second = values.next();
    TraceParent::parse(first.as_bytes()).filter(|_| second.is_none())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keyward_model::{SeededEntropy, SystemClock};
    use keyward_trace::{Tracer, Value};

    use super::*;

    #[test]
    fn abandoned_request_is_marked_as_failed() {
        let tracer = Tracer::new(1.0, Arc::new(SystemClock), Arc::new(SeededEntropy::new(1)));
        let span = tracer.request(None, Sampling::Client, || true);
        drop(RequestSpan { span, status: CANCELLED });
        let data = tracer.take_batch().remove(0);
        assert_eq!(data.attributes, [("http.response.status_code", Value::Number(499))]);
        assert!(data.error.is_some());
    }
}
