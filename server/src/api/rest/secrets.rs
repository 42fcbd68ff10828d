//! `/api/secrets`: each route is translated to a `/v1` request.

mod metadata;

mod bulk;

mod development;

mod rotate;

use http::{Extensions, Method};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{Dispatcher, EarlyExit, Json, Query, Subrequest, Subresponse};
use keyward_core::request::input::invalid;
use keyward_model::SecretUri;
use keyward_model::secret_uri::{Form, Selector};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The routes of a development server or of any other.
pub(super) fn routes(is_development: bool) -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(write, delete, yaml))
        .routes(routes!(value))
        .routes(routes!(undelete))
        .routes(routes!(destroy_versions))
        .routes(routes!(events))
        .merge(metadata::routes())
        .merge(bulk::routes())
        .merge(rotate::routes())
        .merge(if is_development { development::routes() } else { OpenApiRouter::new() })
}

/// A secret.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Named {
    /// Its URI, without key and version.
    #[param(example = "keyward+kv2://secret/prod/app/db")]
    uri: String,
}

/// Parameters of a read.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ValueQuery {
    /// The URI of the secret; it may name a key, and a version or an alias.
    #[param(example = "keyward+kv2://secret/prod/app/db#password")]
    uri: String,
    /// The version; defaults to the current one.
    version: Option<u32>,
    /// The purpose of the read.
    purpose: Option<String>,
}

/// Reads a value.
#[utoipa::path(
    get,
    path = "/value",
    params(ValueQuery),
    responses((status = 200, description = "The value", body = ref("#/components/schemas/Secret")))
)]
async fn value(dispatcher: Dispatcher, Query(wanted): Query<ValueQuery>) -> Result<Subresponse, EarlyExit> {
    let mut uri = wanted.uri;
    if let Some(version) = wanted.version {
        if uri.contains('?') {
            return Err(Refusal::Problem(Problem::VERSION_ALIAS_CONFLICT).into());
        }
        uri.push_str(&format!("?version={version}"));
    }

    let mut body = json!({ "uri": uri });
    if let Some(purpose) = wanted.purpose {
        body["purpose"] = json!(purpose);
    }
    dispatcher.dispatch(Subrequest::new(Method::POST, "secrets/read").with_body(body)).await
}

/// Reads a value from a YAML file, for development. Use `/value` for other secrets.
#[utoipa::path(
    get,
    path = "/",
    params(ValueQuery),
    responses((status = 200, description = "The value", body = ref("#/components/schemas/Secret")))
)]
async fn yaml(dispatcher: Dispatcher, query: Query<ValueQuery>) -> Result<Subresponse, EarlyExit> {
    if query.0.uri.starts_with("yaml://") { value(dispatcher, query).await } else { Err(Refusal::Absent.into()) }
}

/// A write request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Write {
    /// The URI of the secret. If it names a key, only that key is changed.
    #[schema(example = "keyward+kv2://secret/prod/app/db")]
    uri: String,
    /// The whole value (an object, or a string to store under the key `value`), or the value of the key that the URI
    /// names.
    value: Value,
    /// Writes only if this is the current version; 0 if there must be none.
    expected_version: Option<u32>,
}

/// A version that was written.
#[derive(Serialize, ToSchema)]
struct Written {
    uri: String,
    version: u64,
    created: String,
}

/// Writes a new version of a secret.
#[utoipa::path(
    post,
    path = "/",
    request_body = Write,
    responses((status = 200, description = "The version that was written", body = Written))
)]
async fn write(
    dispatcher: Dispatcher,
    extensions: Extensions,
    Json(write): Json<Write>,
) -> Result<axum::Json<Written>, EarlyExit> {
    let uri = SecretUri::parse(&write.uri, Form::Secret)?;
    if uri.selector().is_some() {
        return Err(invalid("a write creates a new version: the URI must not name one").into());
    }

    let (method, data) = match uri.stored_key() {
        Some(key) => (Method::PATCH, json!({ key: write.value })),
        None if write.value.is_object() => (Method::POST, write.value),
        None if write.value.is_string() => (Method::POST, json!({ "value": write.value })),
        None => {
            return Err(invalid("`value` must be an object or a string if the URI names no key").into());
        }
    };
    let mut body = json!({ "data": data });
    if let Some(version) = write.expected_version {
        body["options"] = json!({ "cas": version });
    }

    let response = if development::is_yaml_key(&extensions, &uri) {
        development::patch_or_create(&dispatcher, &uri, body).await?.json()?
    } else {
        dispatcher.dispatch(Subrequest::secret(method, "data", &uri).with_body(body)).await?.json()?
    };
    let version = &response["data"]["version"];
    let created = &response["data"]["created_time"];

    Ok(axum::Json(Written {
        uri: uri.to_string(),
        version: version.as_u64().unwrap_or_default(),
        created: created.as_str().unwrap_or_default().to_owned(),
    }))
}

/// Parameters of a delete.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Delete {
    /// The URI of the secret, without version. It may name a key only in a writable YAML file.
    uri: String,
    /// Permanently removes the secret and all its versions.
    #[serde(default)]
    destroy: bool,
}

/// Soft-deletes the current version, or destroys the secret.
#[utoipa::path(
    delete,
    path = "/",
    params(Delete),
    responses((status = 204, description = "Deleted, if it existed"))
)]
async fn delete(
    dispatcher: Dispatcher,
    extensions: Extensions,
    Query(delete): Query<Delete>,
) -> Result<Subresponse, EarlyExit> {
    let uri = SecretUri::parse(&delete.uri, Form::Secret)?;
    if let Some(key) = uri.stored_key()
        && development::is_yaml_key(&extensions, &uri)
    {
        return development::remove_key(&dispatcher, &uri, key).await;
    }
    let family = if delete.destroy { "metadata" } else { "data" };
    dispatcher.dispatch(Subrequest::secret(Method::DELETE, family, &whole_secret_uri(&delete.uri)?)).await
}

/// Versions of a secret.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Versions {
    /// The URI of the secret, without key and version.
    uri: String,
    /// The version numbers.
    #[schema(min_items = 1, max_items = 100)]
    versions: Vec<u32>,
}

/// Restores deleted versions.
#[utoipa::path(
    post,
    path = "/undelete",
    request_body = Versions,
    responses((status = 204, description = "Restored"))
)]
async fn undelete(dispatcher: Dispatcher, Json(versions): Json<Versions>) -> Result<Subresponse, EarlyExit> {
    change_versions(&dispatcher, "undelete", &versions).await
}

/// Permanently destroys versions.
#[utoipa::path(
    post,
    path = "/destroy-versions",
    request_body = Versions,
    responses((status = 204, description = "Destroyed"))
)]
async fn destroy_versions(dispatcher: Dispatcher, Json(versions): Json<Versions>) -> Result<Subresponse, EarlyExit> {
    change_versions(&dispatcher, "destroy", &versions).await
}

async fn change_versions(dispatcher: &Dispatcher, family: &str, versions: &Versions) -> Result<Subresponse, EarlyExit> {
    if !(1..=VERSIONS_MAX).contains(&versions.versions.len()) {
        return Err(invalid("`versions` must have 1 to 100 numbers").into());
    }
    let body = json!({ "versions": versions.versions });
    dispatcher
        .dispatch(Subrequest::secret(Method::POST, family, &whole_secret_uri(&versions.uri)?).with_body(body))
        .await
}

const VERSIONS_MAX: usize = 100;

/// Filters for an event stream.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Watch {
    /// The URI of a secret, or of a folder with a trailing slash.
    prefix: Option<String>,
    /// Comma-separated event types.
    types: Option<String>,
}

/// Streams changes as server-sent events. `Last-Event-ID` resumes after an event.
#[utoipa::path(
    get,
    path = "/events",
    params(Watch),
    responses((status = 200, description = "An event stream", body = String, content_type = "text/event-stream"))
)]
async fn events(Query(watch): Query<Watch>) -> EarlyExit {
    let pairs = [("prefix", watch.prefix), ("types", watch.types)];
    let pairs = pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded(&value?))));
    let query = pairs.collect::<Vec<_>>().join("&");
    EarlyExit::Stream(Box::new(Subrequest::new(Method::GET, format!("events?{query}").trim_end_matches('?'))))
}

fn encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// Parses a secret URI that must have no key or version.
fn whole_secret_uri(text: &str) -> Result<SecretUri, Refusal> {
    let uri = SecretUri::parse(text, Form::Secret)?;
    match (uri.key(), uri.selector()) {
        (Some(_), _) => Err(Refusal::Problem(Problem::ILLEGAL_FRAGMENT)),
        (None, Some(Selector::Version(_) | Selector::Alias(_))) => Err(Refusal::Problem(Problem::AMBIGUOUS_QUERY)),
        (None, None) => Ok(uri),
    }
}
