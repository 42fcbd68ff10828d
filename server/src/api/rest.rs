//! `/api`: typed axum APIs, and the OpenAPI document generated from them.

#[expect(unused_qualifications, reason = "the utoipa macro emits fully qualified names")]
mod secrets;

use std::sync::LazyLock;

use axum::Extension;
use axum::routing::get;
use serde_json::Value;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;

use keyward_core::error::Problem;
use keyward_core::error::Refusal;
use keyward_core::pipeline::router::EarlyExit;
use keyward_core::pipeline::router::Router;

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

/// The OpenAPI document of all routes.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    // Sorted, so that the output is the same in every build.
    let document = serde_json::to_value(described(true).split_for_parts().1).map(sorted).unwrap_or_default();
    serde_json::to_string_pretty(&document).unwrap_or_default() + "\n"
});

fn described(development: bool) -> OpenApiRouter {
    OpenApiRouter::with_openapi(Described::openapi()).nest("/api/secrets", secrets::routes(development))
}

fn routes(development: bool) -> axum::Router {
    let (routes, _) = described(development).split_for_parts();
    routes
        .route("/api/openapi.json", get(async || ([("content-type", "application/json")], DOCUMENT.as_str())))
        .fallback(async || EarlyExit::from(Refusal::Absent))
        .method_not_allowed_fallback(async || EarlyExit::from(Refusal::Problem(Problem::METHOD_NOT_ALLOWED)))
}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Keyward",
        version = "1",
        description = "Access secrets by URI, in any store. Errors are problem documents (RFC 9457).",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    modifiers(&Tokens),
    security(("token" = []), ("bearer" = [])),
    servers((url = "https://127.0.0.1:8200")),
)]
struct Described;

/// Adds the token security schemes to the OpenAPI document.
struct Tokens;

impl Modify for Tokens {
    fn modify(&self, api: &mut utoipa::openapi::OpenApi) {
        let components = api.components.get_or_insert_default();
        let token = SecurityScheme::ApiKey(ApiKey::Header(ApiKeyValue::new("X-Vault-Token")));
        components.add_security_scheme("token", token);
        components.add_security_scheme("bearer", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    }
}

fn sorted(value: Value) -> Value {
    match value {
        Value::Object(members) => {
            let mut members: Vec<_> = members.into_iter().map(|(name, value)| (name, sorted(value))).collect();
            members.sort_by(|(one, _), (other, _)| one.cmp(other));
            Value::Object(members.into_iter().collect())
        }
        Value::Array(items) => items.into_iter().map(sorted).collect(),
        other => other,
    }
}

#[cfg(test)]
mod tests;
