//! APIs outside `/v1`: axum routers in front of the same enforcement point.
//!
//! A handler only translates. It sends the request that a client would send under `/v1` ([`Subrequest`]) through the
//! [`Dispatcher`] in the request's extensions, and renders the response. It makes no authorization decision and reads
//! no data; its own errors and those of its subrequests are an [`EarlyExit`]. Axum handlers may run on any thread while
//! the enforcement point is tied to one, so the dispatcher is a channel between them.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use keyward_model::SecretUri;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use crate::error::{Problem, Refusal};

/// An API: its path prefix and its routes.
#[derive(Debug)]
pub struct Router {
    /// The path prefix, with slashes at both ends.
    pub prefix: &'static str,
    /// Returns the routes of a development server or of any other, which are cheap to clone.
    pub routes: fn(development: bool) -> axum::Router,
}

/// A request under `/v1` that a handler dispatches.
#[derive(Clone, Debug)]
pub struct Subrequest {
    /// The HTTP method.
    pub method: Method,
    /// The escaped path and query after `/v1/`.
    pub target: String,
    /// The body.
    pub body: Option<Value>,
    /// The URI of the secret, since the path does not identify its store.
    pub secret: Option<SecretUri>,
    /// Headers that replace those of the caller's request.
    pub headers: Vec<(&'static str, String)>,
}

/// The response to a [`Subrequest`].
#[derive(Clone, Debug)]
pub struct Subresponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The complete body.
    pub body: Bytes,
}

/// The reason why a handler does not produce its own response.
#[derive(Clone, Debug)]
pub enum EarlyExit {
    /// The request is rejected. The error is audited and rendered as a problem document.
    Rejected(Refusal),
    /// A subrequest failed and is already audited. The error is rendered like a rejection.
    Failed(Refusal),
    /// The enforcement point rejected a subrequest; its response is returned unchanged.
    Response(Box<Subresponse>),
    /// The response to this subrequest is streamed to the client unchanged.
    Stream(Box<Subrequest>),
}

/// A subrequest and the channel for its response.
pub type PendingSubrequest = (Subrequest, oneshot::Sender<Subresponse>);

/// The channel from a handler to the enforcement point.
#[derive(Clone, Debug)]
pub struct Dispatcher(mpsc::Sender<PendingSubrequest>);

impl Dispatcher {
    /// Creates a dispatcher and the receiver of its subrequests.
    pub fn new() -> (Self, mpsc::Receiver<PendingSubrequest>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Sends a subrequest to the enforcement point on behalf of this request's caller.
    ///
    /// # Errors
    /// The subrequest is rejected.
    pub async fn dispatch(&self, subrequest: Subrequest) -> Result<Subresponse, EarlyExit> {
        let (sender, receiver) = oneshot::channel();
        drop(self.0.send((subrequest, sender)).await);
        let response = receiver.await.map_err(|_| Refusal::internal("the dispatcher of a router has no receiver"))?;
        if response.status.is_success() { Ok(response) } else { Err(EarlyExit::Response(Box::new(response))) }
    }
}

impl Subrequest {
    /// Creates a subrequest without a body.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self { method, target: target.into(), body: None, secret: None, headers: Vec::new() }
    }

    /// Sets the body.
    pub fn with_body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    /// Creates a subrequest for a secret on one path family of its mount: `data`, `metadata` …
    pub fn secret(method: Method, family: &str, uri: &SecretUri) -> Self {
        // Paths are escaped the same way in URIs and in requests.
        let target = format!("{}/{family}/{}", uri.mount(), uri.path());
        Self { secret: Some(uri.clone()), ..Self::new(method, target) }
    }
}

impl Subresponse {
    /// Parses the body as JSON.
    ///
    /// # Errors
    /// The body is not JSON, which is a bug in the server.
    pub fn json(&self) -> Result<Value, EarlyExit> {
        serde_json::from_slice(&self.body).map_err(|_| Refusal::internal("a response to a router is not JSON").into())
    }
}

impl<E: Into<Refusal>> From<E> for EarlyExit {
    fn from(error: E) -> Self {
        Self::Rejected(error.into())
    }
}

/// Passed in the response's extensions to the router's caller, which acts on it.
impl IntoResponse for EarlyExit {
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}

impl IntoResponse for Subresponse {
    fn into_response(self) -> Response {
        (self.status, self.headers, self.body).into_response()
    }
}

impl<S: Sync> FromRequestParts<S> for Dispatcher {
    type Rejection = EarlyExit;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, EarlyExit> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or_else(|| Refusal::internal("a router was called without a dispatcher").into())
    }
}

/// Query extractor that rejects unknown and duplicate parameters. `+` is a literal plus sign.
#[derive(Clone, Copy, Debug)]
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = EarlyExit;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, EarlyExit> {
        let query = parts.uri.query().unwrap_or_default().replace('+', "%2B");
        let uri = format!("/?{query}").parse().map_err(|_| Refusal::Problem(Problem::AMBIGUOUS_QUERY))?;
        let read = axum::extract::Query::try_from_uri(&uri);
        read.map(|query| Self(query.0))
            .map_err(|error| parse_error(&error.body_text(), Problem::AMBIGUOUS_QUERY).into())
    }
}

/// Body extractor that rejects unknown members. The body has already been validated as strict JSON.
#[derive(Clone, Copy, Debug)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = EarlyExit;

    async fn from_request(request: Request, state: &S) -> Result<Self, EarlyExit> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|_| Refusal::Problem(Problem::MALFORMED_JSON))?;
        let read = serde_json::from_slice(if bytes.is_empty() { b"{}" } else { &bytes });
        read.map(Self).map_err(|error| parse_error(&error.to_string(), Problem::DUPLICATE_JSON_KEY).into())
    }
}

/// Maps a deserialization error message to a problem.
fn parse_error(text: &str, on_duplicate: Problem) -> Refusal {
    Refusal::Problem(if text.contains("unknown field") {
        Problem::UNKNOWN_FIELD
    } else if text.contains("duplicate field") {
        on_duplicate
    } else {
        Problem::INVALID_FIELD
    })
}
