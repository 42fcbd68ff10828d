//! `/api`: typed axum APIs, and the OpenAPI document.

#[expect(unused_qualifications, reason = "the utoipa macro emits fully qualified names")]
mod secrets;

use std::sync::LazyLock;

use axum::Extension;
use axum::routing::get;
use utoipa_axum::router::OpenApiRouter;

use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{EarlyExit, Router};

/// The router, as registered with the server.
pub static ROUTER: Router = Router {
    prefix: "/api/",
    routes: |development| if development { DEVELOPMENT_ROUTES.clone() } else { ROUTES.clone() },
};

static ROUTES: LazyLock<axum::Router> = LazyLock::new(|| routes(false));
static DEVELOPMENT_ROUTES: LazyLock<axum::Router> = LazyLock::new(|| routes(true).layer(Extension(Development)));

/// In the extensions of each request to a development server.
#[derive(Clone, Copy)]
struct Development;

/// The OpenAPI document. Tests generate it.
const DOCUMENT: &str = include_str!("../../../docs/reference/openapi.json");

fn described(development: bool) -> OpenApiRouter {
    OpenApiRouter::new().nest("/api/secrets", secrets::routes(development))
}

fn routes(development: bool) -> axum::Router {
    let (routes, _) = described(development).split_for_parts();
    routes
        .route("/api/openapi.json", get(async || ([("content-type", "application/json")], DOCUMENT)))
        .fallback(async || EarlyExit::from(Refusal::Absent))
        .method_not_allowed_fallback(async || EarlyExit::from(Refusal::Problem(Problem::METHOD_NOT_ALLOWED)))
}

#[cfg(test)]
mod tests;
