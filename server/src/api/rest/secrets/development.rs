//! Routes of a development server only: its audit records, and single keys of YAML files.

use http::{Extensions, Method, StatusCode};
use keyward_core::pipeline::router::{Dispatcher, EarlyExit, Query, Subrequest, Subresponse};
use keyward_model::SecretUri;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::api::rest::Development;

/// All routes.
pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(audit))
}

/// Parameters of a request for audit records.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Newest {
    /// The number of records: 1 to 1000; defaults to 100.
    limit: Option<u16>,
}

/// Audit records.
#[derive(Serialize, ToSchema)]
struct Records {
    /// The records, the newest first.
    #[schema(value_type = Vec<Object>)]
    records: Value,
}

/// Shows the newest audit records. Only a development server has this route.
#[utoipa::path(
    get,
    path = "/audit",
    params(Newest),
    responses((status = 200, description = "The records", body = Records))
)]
async fn audit(dispatcher: Dispatcher, Query(newest): Query<Newest>) -> Result<axum::Json<Records>, EarlyExit> {
    let query = newest.limit.map(|limit| format!("?limit={limit}")).unwrap_or_default();
    let mut response =
        dispatcher.dispatch(Subrequest::new(Method::GET, format!("audit/records{query}"))).await?.json()?;
    Ok(axum::Json(Records { records: response["data"]["records"].take() }))
}

/// Whether a request is for one key of a YAML file on a development server.
pub(super) fn is_yaml_key(extensions: &Extensions, uri: &SecretUri) -> bool {
    extensions.get::<Development>().is_some() && uri.scheme() == "yaml" && uri.key().is_some()
}

/// Sends the body of a patch. If there is no such secret, creates it.
pub(super) async fn patch_or_create(
    dispatcher: &Dispatcher,
    uri: &SecretUri,
    mut body: Value,
) -> Result<Subresponse, EarlyExit> {
    match dispatcher.dispatch(Subrequest::secret(Method::PATCH, "data", uri).with_body(body.clone())).await {
        Err(EarlyExit::Response(response)) if may_create(&response, &body) => {
            body["options"] = json!({ "cas": 0 });
            dispatcher.dispatch(Subrequest::secret(Method::POST, "data", uri).with_body(body)).await
        }
        patched => patched,
    }
}

fn may_create(response: &Subresponse, body: &Value) -> bool {
    response.status == StatusCode::NOT_FOUND && body["options"]["cas"].as_u64().unwrap_or(0) == 0
}

/// Removes one key, if it exists.
pub(super) async fn remove_key(
    dispatcher: &Dispatcher,
    uri: &SecretUri,
    key: String,
) -> Result<Subresponse, EarlyExit> {
    let patch = Subrequest::secret(Method::PATCH, "data", uri).with_body(json!({ "data": { key: null } }));
    match dispatcher.dispatch(patch).await {
        Err(EarlyExit::Response(response)) if response.status == StatusCode::NOT_FOUND => {}
        patched => drop(patched?),
    }
    Ok(Subresponse { status: StatusCode::NO_CONTENT, headers: http::HeaderMap::new(), body: bytes::Bytes::new() })
}
