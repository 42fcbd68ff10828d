//! `sys/reports/<name>`. Any valid token may ask, unless a policy has `deny` on the route.

use keyward_api::routes::reports as routes;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SecretsReadMetadata;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Guard, Handler, ScopeRule};
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_usage::Subject;
use keyward_wire::response::ApiResponse;

use crate::input::{GroupBy, Input, Kind, Request, refuse_blanks};
use crate::selection::Selection;
use crate::turns::Turns;
use crate::{ages, break_glass, certificates, denied, exposure, pages, reads, unread};

macro_rules! endpoint {
    ($name:literal, $kind:ident, $route:ident) => {
        Endpoint {
            name: concat!("sys.reports.", $name),
            scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
            family: Some(RouteFamily::Reports),
            guard: Guard::Authenticated,
            // Not `LISTED`, which may be sampled.
            audit: AuditSpec {
                object: Some(concat!("report ", $name)),
                ..AuditSpec::new(EventKind::SysRead, "read_metadata", "system")
            },
            handler: Handler::Async(|context, _| {
                Box::pin(respond(context, $name, Kind::$kind, |context| {
                    context.input(&routes::$route).map(Request::from)
                }))
            }),
            ..Endpoint::READ.serving(&routes::$route)
        }
    };
}

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    endpoint!("reads", Reads, REPORT_READS),
    endpoint!("denied", Denied, REPORT_DENIED),
    endpoint!("unread", Unread, REPORT_UNREAD),
    endpoint!("stale", Stale, REPORT_STALE),
    endpoint!("unowned", Unowned, REPORT_UNOWNED),
    endpoint!("rotations", Rotations, REPORT_ROTATIONS),
    endpoint!("exposure", Exposure, REPORT_EXPOSURE),
    endpoint!("controls", Controls, REPORT_CONTROLS),
    endpoint!("break-glass", BreakGlass, REPORT_BREAK_GLASS),
    endpoint!("certificates", Certificates, REPORT_CERTIFICATES),
];

/// Pages are spliced from rows that are JSON already, so this does not serialize a `Report`.
async fn respond(
    context: &Context<'_>,
    name: &'static str,
    kind: Kind,
    read_request: fn(&Context<'_>) -> Result<Request, Refusal>,
) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let session = context.authorizer()?.session();
    if context.rights()?.is_denied(Operation::Read, &context.request.path) {
        return Err(Refusal::Denied);
    }

    let request = read_request(context)?;
    refuse_blanks(context.params)?;
    let input = Input::read(request, kind, worker.app.barrier.now())?;
    let route = &context.request.path;
    let selection =
        Selection::new(context.authorizer()?, route, input.since, input.prefix.as_deref(), input.owner.as_deref())?;
    let owner = pages::Owner { token: session.key, report: name.to_owned() };
    // A report is made once, for its first page. Later pages come from the result that was kept.
    if let Some(after) = &input.after {
        return pages::later(worker, owner, after, input.limit).await.map(ApiResponse::json);
    }

    let basis = pages::Basis::of(worker, session)?;
    let subject = Subject::of(worker, session).id();

    // A caller without any right causes no work, and so takes no turn.
    let _turn = if selection.is_empty() { None } else { Some(worker.app.state::<Turns>().take(subject).await?) };
    let report = match (kind, input.by) {
        (Kind::Reads, GroupBy::Principal) => reads::by_principal(&selection, &input.containing).await,
        (Kind::Reads, _) => reads::by_secret(&selection).await,
        (Kind::Controls, _) => reads::controls(&selection).await,
        (Kind::BreakGlass, _) => Box::pin(break_glass::report(context, &selection)).await,
        (Kind::Certificates, _) => Box::pin(certificates::report(&selection, &input)).await,
        (Kind::Denied, _) => denied::report(&selection, input.shadow).await,
        (Kind::Unread, _) => unread::report(&selection).await,
        (Kind::Stale, _) => ages::stale(&selection).await,
        (Kind::Unowned, _) => ages::unowned(&selection).await,
        (Kind::Rotations, GroupBy::Secret) => ages::by_secret(&selection).await,
        (Kind::Rotations, _) => ages::by_owner(&selection).await,
        (Kind::Exposure, _) => Box::pin(exposure::report(context, &selection, &input.principal)).await,
    };

    // Pages are kept only of a report that has all its decisions.
    context.request.check_answered()?;
    pages::first(worker, (owner, session, basis), report?, input.limit).map(ApiResponse::json)
}
