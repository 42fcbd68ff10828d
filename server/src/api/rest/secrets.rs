//! `/api/secrets`: each route is translated to a `/v1` request.

mod bulk;
mod development;
mod metadata;
mod rotate;

use http::Method;
use keyward_api::by_uri::{DeleteQuery, ValueByUri, ValueQuery, Versions, WatchQuery, Write, Written};
use keyward_api::error::GUARD_HEADER;
use keyward_api::events::EventQuery;
use keyward_api::kv::{STATED_VERSION_HEADER, UNCHANGED_WARNING};
use keyward_api::outcome::{Accepted, FORCE_HEADER};
use keyward_api::reads::ReadRequest;
use keyward_api::route::Opaque;
use keyward_api::routes::by_uri;
use keyward_api::routes::events::WATCH_EVENTS;
use keyward_api::routes::secrets::READ_SECRET;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{EarlyExit, Subrequest};
use keyward_core::request::input::invalid;
use keyward_model::SecretUri;
use keyward_model::secret_uri::{Form, Selector};
use serde_json::json;

use super::{Caller, Handlers, Outcome, Reply, subrequest, to_value};

/// The routes of a development server or of any other.
pub(super) fn handlers(is_development: bool) -> Handlers {
    let mut handlers = Handlers { is_development, all: Vec::new() };
    handlers.serve(&by_uri::VALUE, value);
    handlers.serve(&by_uri::YAML, yaml);
    handlers.serve(&by_uri::WRITE, write);
    handlers.serve(&by_uri::DELETE, delete);
    handlers.serve(&by_uri::UNDELETE, |caller, versions| change_versions(caller, "undelete", versions));
    handlers.serve(&by_uri::DESTROY_VERSIONS, |caller, versions| change_versions(caller, "destroy", versions));
    handlers.serve(&by_uri::EVENTS, |_, watch| std::future::ready(events(watch)));

    handlers.serve(&by_uri::METADATA, metadata::metadata);
    handlers.serve(&by_uri::DETAIL, metadata::detail);
    handlers.serve(&by_uri::VERSIONS, metadata::versions);
    handlers.serve(&by_uri::KEYS, metadata::keys);
    handlers.serve(&by_uri::OWN, metadata::own);
    handlers.serve(&by_uri::SEARCH, metadata::search);

    handlers.serve(&by_uri::BULK, bulk::bulk);
    handlers.serve(&by_uri::COPY, bulk::copy);
    handlers.serve(&by_uri::MOVE, bulk::r#move);
    handlers.serve(&by_uri::ROTATE, rotate::rotate);
    if is_development {
        handlers.serve(&by_uri::AUDIT, development::audit);
    }
    handlers
}

async fn value(caller: Caller, wanted: ValueQuery) -> Outcome<ValueByUri> {
    let mut uri = wanted.uri;
    if let Some(version) = wanted.version {
        if uri.contains('?') {
            return Err(Refusal::Problem(Problem::VERSION_ALIAS_CONFLICT).into());
        }
        uri.push_str(&format!("?version={version}"));
    }

    let mut call = READ_SECRET.with(&ReadRequest::of(uri, wanted.purpose.as_deref()));
    caller.send(subrequest(&mut call.request)).await.map(Reply::unchanged)
}

async fn yaml(caller: Caller, wanted: ValueQuery) -> Outcome<ValueByUri> {
    if wanted.uri.starts_with("yaml://") { value(caller, wanted).await } else { Err(Refusal::Absent.into()) }
}

async fn write(caller: Caller, write: Write) -> Outcome<Written> {
    let uri = SecretUri::parse(&write.uri, Form::Secret)?;
    if uri.selector().is_some() {
        return Err(invalid("a write creates a new version: the URI must not name one").into());
    }

    let value = to_value(&write.value)?;
    let (method, data) = match uri.stored_key() {
        Some(key) => (Method::PATCH, json!({ key: value })),
        None if value.is_object() => (Method::POST, value),
        None if value.is_string() => (Method::POST, json!({ "value": value })),
        None => {
            return Err(invalid("`value` must be an object or a string if the URI names no key").into());
        }
    };
    let mut body = json!({ "data": data });
    if let Some(version) = write.expected_version {
        body["options"] = json!({ "cas": version });
    }

    let response = if development::is_yaml_key(&caller, &uri) {
        development::patch_or_create(&caller, &uri, body, &write.force).await?.json()?
    } else {
        let mut request = judged(method, "data", &uri, &write.force).with_body(body);
        request.headers.push((STATED_VERSION_HEADER, "true".to_owned()));
        caller.send(request).await?.json()?
    };
    let version = &response["data"]["version"];
    let created = &response["data"]["created_time"];

    Ok(Reply::ok(&Written {
        uri: uri.to_string(),
        version: version.as_u64().unwrap_or_default(),
        created: created.as_str().unwrap_or_default().to_owned(),
        unchanged: response["warnings"].as_array().is_some_and(|all| all.iter().any(|it| *it == UNCHANGED_WARNING)),
    }))
}

async fn delete(caller: Caller, delete: DeleteQuery) -> Outcome<()> {
    let uri = SecretUri::parse(&delete.uri, Form::Secret)?;
    if let Some(key) = uri.stored_key()
        && development::is_yaml_key(&caller, &uri)
    {
        return development::remove_key(&caller, &uri, key, &delete.force).await.map(Reply::unchanged);
    }
    let family = if delete.destroy { "metadata" } else { "data" };
    caller
        .send(judged(Method::DELETE, family, &whole_secret_uri(&delete.uri)?, &delete.force))
        .await
        .map(Reply::unchanged)
}

async fn change_versions(caller: Caller, family: &str, versions: Versions) -> Outcome<()> {
    if !(1..=VERSIONS_MAX).contains(&versions.versions.len()) {
        return Err(invalid("`versions` must have 1 to 100 numbers").into());
    }
    let body = json!({ "versions": versions.versions });
    let request = judged(Method::POST, family, &whole_secret_uri(&versions.uri)?, &versions.force).with_body(body);
    caller.send(request).await.map(Reply::unchanged)
}

const VERSIONS_MAX: usize = 100;

/// A change on one of Vault's paths that is judged like those of Keyward's own routes.
fn judged(method: Method, family: &str, uri: &SecretUri, force: &Accepted) -> Subrequest {
    let headers = vec![(GUARD_HEADER, "true".to_owned()), (FORCE_HEADER, force.to_string())];
    Subrequest { headers, ..Subrequest::secret(method, family, uri) }
}

fn events(WatchQuery { prefix, types }: WatchQuery) -> Outcome<Opaque> {
    let mut call = WATCH_EVENTS.with(&EventQuery { prefix, types });
    Err(EarlyExit::Stream(Box::new(subrequest(&mut call.request))))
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
