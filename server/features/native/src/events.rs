//! `GET /v1/events`: streams changes as server-sent events.

mod contact;
mod filter;
mod limits;
mod rights;
mod watcher;

use std::io::Write as _;

use http::{HeaderName, HeaderValue};
use keyward_api::events::EventDetails;
use keyward_api::routes::events::WATCH_EVENTS;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::{SecretsRead, SecretsReadMetadata};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Engine, Guard, Handler, ScopeRule};
use keyward_core::request::input::invalid;
use keyward_core::runtime::events::LogPosition;
use keyward_core::runtime::events::change::{ChangeEvent as Change, Kind};
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::{Form as UriForm, SecretUri};
use keyward_wire::response::{ApiResponse, EVENT_STREAM, ResponseBody};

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
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsReadMetadata]),
    guard: Guard::Authenticated,
    never_stale: true,
    audit: AuditSpec::new(EventKind::SysRead, "read", "events"),
    handler: Handler::Sync(|context, _| watch(context)),
    ..Endpoint::READ.serving(&WATCH_EVENTS)
}];

/// The client's reconnection delay, in milliseconds.
const RETRY_MS: u32 = 1000;

fn watch(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = context.input(&WATCH_EVENTS)?;
    let uri = match query.prefix.as_deref() {
        None => None,
        Some(text) => {
            let form = if text.ends_with('/') { UriForm::Prefix } else { UriForm::Secret };
            Some(SecretUri::parse(text, form)?.base())
        }
    };

    let types = query.types.iter().flat_map(|names| names.split(','));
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
        Message::Resync(position) => event(text, *position, &EventDetails::resync()),
        Message::Change(position, change, uri) => event(text, *position, &details(change, *uri)),
        Message::Revalidate(position, change) => {
            event(text, *position, &EventDetails { revalidate: Some(true), ..details(change, None) })
        }
    };
    drop(written); // writing to a `Vec` cannot fail
}

fn event(text: &mut Vec<u8>, position: LogPosition, data: &EventDetails) -> std::io::Result<()> {
    write!(text, "id: {position}\nevent: {}\ndata: {}\n\n", data.kind, serde_json::to_string(data)?)
}

fn details(change: &Change, uri: Option<&str>) -> EventDetails {
    let rotation = change.rotation.as_ref();
    EventDetails {
        kind: change.kind.name().into(),
        time: change.time.clone(),
        resource_ref: change.reference.clone(),
        uri: uri.map(str::to_owned),
        version: change.version,
        alias: change.alias.clone(),
        grant_id: change.grant.map(|id| format!("gr_{}", String::from_utf8_lossy(&id.text()))),
        lease_id: change.lease.clone(),
        policy_version: change.policy_version.clone(),
        revalidate: None,
        rotation_id: rotation.map(|rotation| rotation.id.clone()),
        state: rotation.filter(|_| change.kind == Kind::RotationState).map(|rotation| rotation.step.clone()),
    }
}
