//! APIs beside `/v1`, made with axum: routers in front of the same enforcement point.
//!
//! A handler translates, and no more. It asks what a client would ask below `/v1` ([`Ask`]), through the [`Door`] that it finds in
//! the request, and renders the answer. It decides nothing and reads no data; what it refuses, and what is refused to it, is a
//! [`Stop`]. Handlers of axum may run on any thread and the enforcement point stays on its own: the door is what lies between.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use keyward_model::SecretUri;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use crate::error::Problem;
use crate::error::Refusal;

/// An API: where it stands, and its routes.
#[derive(Debug)]
pub struct Router {
    /// How its paths begin, with slashes at both ends.
    pub at: &'static str,
    /// Its routes; a copy costs nothing.
    pub routes: fn() -> axum::Router,
}

/// What a handler asks: a request below `/v1`.
#[derive(Clone, Debug)]
pub struct Ask {
    /// The verb.
    pub method: Method,
    /// Path and query behind `/v1/`, escaped.
    pub target: String,
    /// The body.
    pub body: Option<Value>,
    /// The secret that it is about, where the path does not say who keeps it.
    pub about: Option<SecretUri>,
}

/// The answer.
#[derive(Clone, Debug)]
pub struct Answered {
    /// Its status.
    pub status: StatusCode,
    /// Its fields.
    pub headers: HeaderMap,
    /// All of it.
    pub body: Bytes,
}

/// Why a handler does not answer by itself.
#[derive(Clone, Debug)]
pub enum Stop {
    /// The request is refused. This is recorded, and told in the form of problem documents.
    Refused(Refusal),
    /// What was asked failed. That has a record, and is told as if the request was refused.
    Failed(Refusal),
    /// The enforcement point refused what was asked: its answer stands.
    Answered(Box<Answered>),
    /// The answer to this is the answer, as it comes: a stream.
    Pass(Box<Ask>),
}

/// What a handler asked, and where the answer goes.
pub type Question = (Ask, oneshot::Sender<Answered>);

/// The way from a handler to the enforcement point.
#[derive(Clone, Debug)]
pub struct Door(mpsc::Sender<Question>);

impl Door {
    /// A door, and what comes through it.
    pub fn new() -> (Self, mpsc::Receiver<Question>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Asks the enforcement point, as the caller of this request.
    ///
    /// # Errors
    /// It refuses.
    pub async fn ask(&self, ask: Ask) -> Result<Answered, Stop> {
        let (sender, receiver) = oneshot::channel();
        drop(self.0.send((ask, sender)).await);
        let answered = receiver.await.map_err(|_| Refusal::internal("nobody is behind the door of a router"))?;
        if answered.status.is_success() { Ok(answered) } else { Err(Stop::Answered(Box::new(answered))) }
    }
}

impl Ask {
    /// A request without a body.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self { method, target: target.into(), body: None, about: None }
    }

    /// With this body.
    pub fn with(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    /// About a secret, by a path of its mount: `data`, `metadata` …
    pub fn about(method: Method, family: &str, uri: &SecretUri) -> Self {
        // A path is escaped in a URI as it is in a request.
        let target = format!("{}/{family}/{}", uri.mount(), uri.path());
        Self { about: Some(uri.clone()), ..Self::new(method, target) }
    }
}

impl Answered {
    /// The body as JSON.
    ///
    /// # Errors
    /// It is none: a defect of ours.
    pub fn json(&self) -> Result<Value, Stop> {
        serde_json::from_slice(&self.body).map_err(|_| Refusal::internal("an answer to a router is not JSON").into())
    }
}

impl<E: Into<Refusal>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

/// Carried in the answer to whoever called the router, who does it.
impl IntoResponse for Stop {
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}

impl IntoResponse for Answered {
    fn into_response(self) -> Response {
        (self.status, self.headers, self.body).into_response()
    }
}

impl<S: Sync> FromRequestParts<S> for Door {
    type Rejection = Stop;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Stop> {
        parts.extensions.get().cloned().ok_or_else(|| Refusal::internal("a router was called without a door").into())
    }
}

/// The parameters of a query, each of which is known and stands once. `+` is a plus.
#[derive(Clone, Copy, Debug)]
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Stop;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Stop> {
        let query = parts.uri.query().unwrap_or_default().replace('+', "%2B");
        let uri = format!("/?{query}").parse().map_err(|_| Refusal::Problem(Problem::AMBIGUOUS_QUERY))?;
        let read = axum::extract::Query::try_from_uri(&uri);
        read.map(|query| Self(query.0)).map_err(|error| wrong(&error.body_text(), Problem::AMBIGUOUS_QUERY).into())
    }
}

/// The body, whose members are all known. That it is JSON of the strict kind was seen to before.
#[derive(Clone, Copy, Debug)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Stop;

    async fn from_request(request: Request, state: &S) -> Result<Self, Stop> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|_| Refusal::Problem(Problem::MALFORMED_JSON))?;
        let read = serde_json::from_slice(if bytes.is_empty() { b"{}" } else { &bytes });
        read.map(Self).map_err(|error| wrong(&error.to_string(), Problem::DUPLICATE_JSON_KEY).into())
    }
}

/// What is wrong with the members of a request, by what the library says.
fn wrong(text: &str, twice: Problem) -> Refusal {
    Refusal::Problem(if text.contains("unknown field") {
        Problem::UNKNOWN_FIELD
    } else if text.contains("duplicate field") {
        twice
    } else {
        Problem::INVALID_FIELD
    })
}
