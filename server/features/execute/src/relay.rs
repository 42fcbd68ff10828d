//! `POST /v1/execute/stream`: relays one request of a program that holds placeholders, in both directions at once.
//!
//! The handler takes the [steps](crate::steps) up to the values, from the head of the request alone. A task then makes
//! the call and feeds the response, so that timeouts and the end of a right also reach a caller who reads nothing.

mod call;
mod channel;
mod destinations;
mod download;
pub(crate) mod fields;
mod slots;
mod upload;
mod verbatim;
mod websocket;

use std::rc::Rc;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderName, HeaderValue};
use keyward_api::relay::{MEDIA_TYPE, RequestHead};
use keyward_api::routes::execute::{EXECUTE_STREAM, LIST_DESTINATIONS};
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::SecretsUse;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, ScopeRule};
use keyward_core::pipeline::uses::UseWatch;
use keyward_core::runtime::cancellation::Cancellation;
use keyward_egress::{HttpRequest, Placeholder};
use keyward_model::event::EventKind;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde::de::DeserializeOwned;

use self::call::Call;
use self::channel::Channel;
use self::slots::Slots;
use self::upload::Reader;
use crate::endpoints::{CALLS_OUT, read_body};
use crate::steps::{Plan, Running, template_error};

/// The endpoints of the relay, below `execute/`.
pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "execute.stream",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, _| Box::pin(open(context))),
        ..CALLS_OUT.serving(&EXECUTE_STREAM)
    },
    Endpoint {
        name: "execute.destinations",
        scopes: ScopeRule::AnyOf(&[SecretsUse]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::SysRead, "use", ""),
        first_secret: CALLS_OUT.first_secret,
        handler: Handler::Async(|context, _| Box::pin(destinations::list(context))),
        ..Endpoint::READ.serving(&LIST_DESTINATIONS)
    },
];

async fn open(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mut head: RequestHead = read_request(context)?;
    let upload = context.request.upload.as_ref().ok_or(Refusal::Problem(Problem::UNSUPPORTED_MEDIA_TYPE))?;
    let body = (head.body_bytes != Some(0)).then(|| Reader::new(Rc::clone(upload), &head));
    let is_websocket = websocket::take_upgrade(&mut head);
    let mut request = parse_request(&mut head)?;
    let slots = Slots::select(context, &head, &mut request)?;
    let (running, watch) = start(context, &head, &request, &slots, is_websocket).await?;

    let worker = Rc::clone(running.worker());
    let (channel, frames) = Channel::open(Cancellation::new(&worker.app, context.request.id));
    let call = Call { running, request, slots, watch, channel, is_websocket };
    // Tracked, so that a stopping node waits for the record of the result.
    drop(worker.tasks.run(call.run(body)));
    let mut response = ApiResponse::new(200, ResponseBody::Stream(MEDIA_TYPE, frames));
    // Buffering proxies would delay the frames.
    response.headers.push((HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no")));
    Ok(response)
}

/// Takes the steps up to the values.
async fn start(
    context: &Context<'_>,
    head: &RequestHead,
    request: &HttpRequest,
    slots: &Slots,
    is_websocket: bool,
) -> Result<(Running, UseWatch), Refusal> {
    let plan = Plan::new(context, head.purpose.as_deref(), vec![slots.uses(head, request)])?;
    let permitted = plan.decide(context)?.require(false).await?;
    let matched = permitted.match_rules_beside(0, &slots.idle(head))?;
    matched.require_streamable()?;
    if is_websocket {
        matched.slots().iter().try_for_each(|slot| websocket::check_rule(&slot.rule))?;
    }
    request.check(matched.terms(request)).map_err(template_error)?;
    let running = permitted.open_stream(matched.vet(context.worker).await?).await?;
    Ok((running, permitted.watch()?))
}

/// Parses the JSON of a request that has a token.
fn read_request<T: DeserializeOwned>(context: &Context<'_>) -> Result<T, Refusal> {
    if !context.request.query.is_empty() {
        return Err(Refusal::explained(Problem::UNKNOWN_FIELD, "this endpoint has no parameters"));
    }
    read_body(context)
}

fn parse_request(head: &mut RequestHead) -> Result<HttpRequest, Refusal> {
    // Only the length that the frames are checked against may reach the target.
    let had_length = head.headers.remove(CONTENT_LENGTH).is_some();
    head.headers.remove(TRANSFER_ENCODING);
    if let Some(length) = head.body_bytes.filter(|length| had_length || *length > 0) {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }

    let headers: Vec<_> = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let placeholders =
        head.slots.iter().map(|(name, slot)| Placeholder { slot: name.clone(), text: slot.placeholder.clone() });
    let mut request =
        HttpRequest::relayed(&head.method, &head.url, &headers, placeholders.collect()).map_err(template_error)?;
    if head.body_bytes == Some(0) {
        request.set_body(&[], &[]).map_err(template_error)?;
    }
    Ok(request)
}
