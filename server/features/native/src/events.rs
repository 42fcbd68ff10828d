//! `GET /v1/events`: streams changes as server-sent events.

mod contact;
mod filter;
mod limits;
mod rights;
mod watcher;

use std::io::Write as _;

use http::{HeaderName, HeaderValue};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::{SecretsRead, SecretsReadMetadata};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Engine, Guard, Handler, ScopeRule};
use keyward_core::request::input::{Query, invalid};
use keyward_core::runtime::events::LogPosition;
use keyward_core::runtime::events::change::{ChangeEvent as Change, Kind};
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::{Form as UriForm, SecretUri};
use keyward_wire::response::{ApiResponse, EVENT_STREAM, ResponseBody};
use serde_json::{Map, Value, json};

use self::filter::{Message, WatchParams};
pub use self::limits::TOKEN_STREAMS_MAX;

/// The events API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "events",
    family: RouteFamily::Events,
    mount_point: MountPoint::Fixed("events/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "events.watch",
    pattern: "",
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsReadMetadata]),
    guard: Guard::Authenticated,
    never_stale: true,
    audit: AuditSpec::new(EventKind::SysRead, "read", "events"),
    handler: Handler::Sync(|context, _| watch(context)),
    ..Endpoint::READ
}];

/// The client's reconnection delay, in milliseconds.
const RETRY_MS: u32 = 1000;

fn watch(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = Query::read(&context.request.query, &["prefix", "types"])?;
    let uri = match query.get("prefix") {
        None => None,
        Some(text) => {
            let form = if text.ends_with('/') { UriForm::Prefix } else { UriForm::Secret };
            Some(SecretUri::parse(text, form)?.base())
        }
    };
    let types = query.get("types").into_iter().flat_map(|names| names.split(','));
    let kinds = types.map(|name| Kind::ALL.iter().find(|kind| kind.name() == name).copied());
    let kinds =
        kinds.collect::<Option<_>>().ok_or_else(|| invalid("`types` must be a comma-separated list of event types"))?;
    if context.request.wrap_ttl.is_some() {
        return Err(invalid("a stream cannot be wrapped"));
    }
    if context.request.head {
        return Ok(ApiResponse::new(200, ResponseBody::Text(EVENT_STREAM, Vec::new())));
    }
    let after = context.request.headers.get("last-event-id");
    let after = after.map(|id| id.to_str().unwrap_or_default().to_owned()).filter(|id| !id.is_empty());
    let stream = watcher::watch(context, WatchParams { uri, kinds }, after.as_deref())?;
    let mut response = ApiResponse::new(200, ResponseBody::Stream(EVENT_STREAM, stream));
    // Buffering proxies would delay events.
    response.headers.push((HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no")));
    Ok(response)
}

/// Encodes a message as a server-sent event. An id without data advances the client's position without dispatching an
/// event.
fn write(message: &Message<'_>, text: &mut Vec<u8>) {
    let written = match message {
        Message::At(position) => write!(text, "retry: {RETRY_MS}\nid: {position}\n\n"),
        Message::Resync(position) => event(text, *position, "resync", &json!({ "type": "resync" })),
        Message::Change(position, change, uri) => event(text, *position, change.kind.name(), &to_json(change, *uri)),
    };
    drop(written); // writing to a `Vec` cannot fail
}

fn event(text: &mut Vec<u8>, position: LogPosition, name: &str, data: &Value) -> std::io::Result<()> {
    write!(text, "id: {position}\nevent: {name}\ndata: {data}\n\n")
}

fn to_json(change: &Change, uri: Option<&str>) -> Value {
    let mut rendered =
        Map::from_iter([("type".to_owned(), json!(change.kind.name())), ("time".to_owned(), json!(change.time))]);
    let mut add = |name: &str, value: Option<Value>| {
        if let Some(value) = value {
            rendered.insert(name.to_owned(), value);
        }
    };
    add("resource_ref", change.reference.as_ref().map(|reference| json!(reference)));
    add("uri", uri.map(|uri| json!(uri)));
    add("version", change.version.map(|version| json!(version)));
    add("alias", change.alias.as_ref().map(|alias| json!(alias)));
    add("grant_id", change.grant.map(|id| json!(format!("gr_{}", String::from_utf8_lossy(&id.text())))));
    add("lease_id", change.lease.as_ref().map(|id| json!(id)));
    add("policy_version", change.policy_version.as_ref().map(|version| json!(version)));
    add("rotation_id", change.rotation.as_ref().map(|rotation| json!(rotation.id)));
    let entered = change.rotation.as_ref().filter(|_| change.kind == Kind::RotationState);
    add("state", entered.map(|rotation| json!(rotation.step)));
    Value::Object(rendered)
}
