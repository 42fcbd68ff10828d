//! `/v1/break-glass`: requests, shows and answers emergency accesses.

mod input;

use keyward_api::break_glass::{Approval, Comment, Page, ReviewRequest};
use keyward_api::routes::break_glass::{
    APPROVE_EMERGENCY_ACCESS, CLOSE_EMERGENCY_ACCESS, GET_EMERGENCY_ACCESS, LIST_EMERGENCY_ACCESSES, READ_IN_EMERGENCY,
    REJECT_EMERGENCY_ACCESS, REQUEST_EMERGENCY_ACCESS, REVIEW_EMERGENCY_ACCESS,
};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SecretsBreakGlass;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_model::event::EventKind;
use keyward_wire::response::ApiResponse;

use crate::viewer::Viewer;
use crate::{answer, request, view};

macro_rules! step {
    ($name:literal, $route:ident, $kind:ident, $handler:ident) => {
        Endpoint {
            name: concat!("break-glass.", $name),
            effect: Effect::Neutral,
            handler: Handler::Async(|context, id| Box::pin($handler(context, id))),
            ..write(EventKind::$kind).serving(&$route)
        }
    };
}

/// The endpoints. `read` comes from the native API, because request and response are those of any other read.
pub const fn with_read(read: Handler) -> [Endpoint; 8] {
    [
        Endpoint {
            name: "break-glass.list",
            handler: Handler::Sync(|context, _| list(context)),
            ..READ.serving(&LIST_EMERGENCY_ACCESSES)
        },
        Endpoint {
            name: "break-glass.request",
            effect: Effect::Widens(Safeguard::Review),
            first_secret: Some(input::first_secret),
            handler: Handler::Async(|context, _| Box::pin(create(context))),
            ..write(EventKind::BreakGlassRequested).serving(&REQUEST_EMERGENCY_ACCESS)
        },
        // `POST /v1/secrets/read` with the header `Keyward-Break-Glass` is routed here, too.
        Endpoint {
            name: "break-glass.read",
            credential: Some(&credential::VALUE),
            effect: Effect::Widens(Safeguard::Review),
            first_secret: Some(input::first_secret),
            handler: read,
            ..write(EventKind::BreakGlassRead).serving(&READ_IN_EMERGENCY)
        },
        Endpoint { name: "break-glass.show", handler: Handler::Sync(show), ..READ.serving(&GET_EMERGENCY_ACCESS) },
        step!("approve", APPROVE_EMERGENCY_ACCESS, BreakGlassApproved, approve),
        step!("reject", REJECT_EMERGENCY_ACCESS, BreakGlassRejected, reject),
        step!("close", CLOSE_EMERGENCY_ACCESS, BreakGlassClosed, close),
        step!("review", REVIEW_EMERGENCY_ACCESS, BreakGlassReviewed, review),
    ]
}

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsBreakGlass]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::SysRead, "", "break-glass"),
    ..Endpoint::READ
};

const fn write(kind: EventKind) -> Endpoint {
    Endpoint {
        scopes: READ.scopes,
        guard: Guard::Authenticated,
        audit: AuditSpec::new(kind, "break_glass", "break-glass"),
        ..Endpoint::WRITE
    }
}

fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let (accesses, next) = Viewer::of(context)?.list(input::filter(&context.input(&LIST_EMERGENCY_ACCESSES)?)?)?;
    let next = next.map(|next| String::from_utf8_lossy(&next.text()).into_owned());
    respond(&LIST_EMERGENCY_ACCESSES, &Page { accesses, next })
}

fn show(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let viewer = Viewer::of(context)?;
    context.input(&GET_EMERGENCY_ACCESS)?;
    respond(&GET_EMERGENCY_ACCESS, &viewer.show(id)?)
}

async fn create(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let wanted = input::request(context, context.input(&REQUEST_EMERGENCY_ACCESS)?)?;
    let emergency = request::create(context, &wanted).await?;
    respond(&REQUEST_EMERGENCY_ACCESS, &view::of(context.worker, &emergency, true)?)
}

async fn approve(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let viewer = Viewer::of(context)?;
    context.worker.check_may_administer(context.session()?)?;
    let Approval { sha256, comment, reason } = context.input(&APPROVE_EMERGENCY_ACCESS)?;
    let emergency = answer::approve(&viewer, id, sha256.as_deref(), &input::comment(comment, reason)?).await?;
    respond(&APPROVE_EMERGENCY_ACCESS, &viewer.describe(&emergency)?)
}

async fn reject(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let viewer = Viewer::of(context)?;
    let Comment { comment, reason } = context.input(&REJECT_EMERGENCY_ACCESS)?;
    let emergency = answer::reject(&viewer, id, &input::comment(comment, reason)?).await?;
    respond(&REJECT_EMERGENCY_ACCESS, &viewer.describe(&emergency)?)
}

async fn close(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let viewer = Viewer::of(context)?;
    let Comment { comment, reason } = context.input(&CLOSE_EMERGENCY_ACCESS)?;
    let emergency = answer::close(&viewer, id, &input::comment(comment, reason)?).await?;
    respond(&CLOSE_EMERGENCY_ACCESS, &viewer.describe(&emergency)?)
}

async fn review(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let viewer = Viewer::of(context)?;
    let ReviewRequest { outcome, notes } = context.input(&REVIEW_EMERGENCY_ACCESS)?;
    let emergency = answer::review(&viewer, id, outcome, &notes.unwrap_or_default()).await?;
    respond(&REVIEW_EMERGENCY_ACCESS, &viewer.describe(&emergency)?)
}
