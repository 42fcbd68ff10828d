//! `/api`: the routes of [`keyward_api::routes::by_uri`], and the OpenAPI document.

mod secrets;

use std::marker::PhantomData;
use std::sync::LazyLock;

use axum::extract::{FromRequest as _, FromRequestParts as _, Request};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use http::StatusCode;
use keyward_api::route::{Call, Declaration, EncodedRequest, Method, Route};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{Dispatcher, EarlyExit, Json, Query, Router, Subrequest, Subresponse};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The OpenAPI document. A test of `keyward-api` writes it.
pub(crate) static DOCUMENT: &str = include_str!("../../../docs/reference/openapi.json");

/// The router, as registered with the server.
pub static ROUTER: Router = Router {
    prefix: "/api/",
    routes: |development| if development { DEVELOPMENT_ROUTES.clone() } else { ROUTES.clone() },
};

static ROUTES: LazyLock<axum::Router> = LazyLock::new(|| routes(false));
static DEVELOPMENT_ROUTES: LazyLock<axum::Router> = LazyLock::new(|| routes(true));

/// Declared routes with their handlers.
struct Handlers {
    is_development: bool,
    all: Vec<(Declaration, MethodRouter)>,
}

/// The sender of a request, in whose name a handler sends requests below `/v1`.
struct Caller {
    dispatcher: Dispatcher,
    /// Whether this is a development server.
    is_development: bool,
}

/// A response whose message is an `Out`.
struct Reply<Out>(Response, PhantomData<fn() -> Out>);

type Outcome<Out> = Result<Reply<Out>, EarlyExit>;

fn routes(is_development: bool) -> axum::Router {
    let handlers = secrets::handlers(is_development).all.into_iter();
    handlers
        .fold(axum::Router::new(), |router, (route, handler)| router.route(route.path, handler))
        .route("/api/openapi.json", get(async || ([("content-type", "application/json")], DOCUMENT)))
        .fallback(async || EarlyExit::from(Refusal::Absent))
        .method_not_allowed_fallback(async || EarlyExit::from(Refusal::Problem(Problem::METHOD_NOT_ALLOWED)))
}

impl Handlers {
    /// Adds a handler, which must take and return the messages of its route.
    fn serve<In, Out, F>(&mut self, route: &Route<In, Out>, handler: fn(Caller, In) -> F)
    where
        In: DeserializeOwned + Send + 'static,
        Out: 'static,
        F: Future<Output = Outcome<Out>> + Send + 'static,
    {
        let is_development = self.is_development;
        let method = route.declaration.method;
        let handle = move |dispatcher: Dispatcher, request: Request| async move {
            let input = read_input(method, request).await?;
            let Reply(response, _) = handler(Caller { dispatcher, is_development }, input).await?;
            Ok::<_, EarlyExit>(response)
        };

        let filter = match method {
            Method::Get | Method::List => MethodFilter::GET,
            Method::Put => MethodFilter::PUT,
            Method::Post => MethodFilter::POST,
            Method::Patch => MethodFilter::PATCH,
            Method::Delete => MethodFilter::DELETE,
        };
        self.all.push((route.declaration, on(filter, handle)));
    }
}

async fn read_input<In: DeserializeOwned>(method: Method, request: Request) -> Result<In, EarlyExit> {
    if method.has_body() {
        return Ok(Json::<In>::from_request(request, &()).await?.0);
    }
    let (mut parts, _) = request.into_parts();
    Ok(Query::<In>::from_request_parts(&mut parts, &()).await?.0)
}

impl Caller {
    async fn send(&self, request: Subrequest) -> Result<Subresponse, EarlyExit> {
        self.dispatcher.dispatch(request).await
    }

    /// Calls one of Keyward's own routes.
    async fn call<Out: DeserializeOwned>(&self, mut call: Call<Out>) -> Result<Out, EarlyExit> {
        let response = self.send(subrequest(&mut call.request)).await?.json()?;
        Ok(call.read(&response).map_err(Refusal::internal)?)
    }

    /// Calls one of Keyward's own routes, and passes its response on unchanged.
    async fn forward<Out>(&self, mut call: Call<Out>) -> Outcome<Out> {
        Ok(Reply::unchanged(self.send(subrequest(&mut call.request)).await?))
    }
}

/// Takes the body out of a request to a route without wildcards.
fn subrequest(request: &mut EncodedRequest) -> Subrequest {
    let mut target = request.route.path.to_owned();
    for (index, (name, value)) in request.query.iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        target += &format!("{separator}{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    }
    Subrequest { body: request.body.take(), ..Subrequest::new(request.route.method.http(), target) }
}

/// The body of a subrequest, or a part of it. `json!` would panic on raw JSON that a `Value` cannot hold.
fn to_value(message: &impl Serialize) -> Result<serde_json::Value, Refusal> {
    serde_json::to_value(message).map_err(|_| Refusal::Problem(Problem::INVALID_FIELD))
}

impl<Out> Reply<Out> {
    /// The response to a subrequest, which must have the same message.
    fn unchanged(response: Subresponse) -> Self {
        Self(response.into_response(), PhantomData)
    }
}

impl<Out: Serialize> Reply<Out> {
    fn new(status: StatusCode, message: &Out) -> Self {
        Self((status, axum::Json(message)).into_response(), PhantomData)
    }

    fn ok(message: &Out) -> Self {
        Self::new(StatusCode::OK, message)
    }
}

#[cfg(test)]
mod tests;
