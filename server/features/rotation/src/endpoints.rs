//! `/v1/rotations`: starts rotations, shows them, and takes their steps.

pub mod input;
mod list;
pub mod schedules;

use std::cell::RefCell;

use keyward_api::rotations::{self as api, LATEST, Step};
use keyward_api::routes::rotations as routes;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsPromote, SecretsRead, SecretsReadMetadata, SecretsRotate};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::input::invalid;
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use self::input::{Named, StepInput};
use crate::target::Right;
use crate::transition::{self, NOT_FOUND};
use crate::{Rotation, RotationId, Scope, Start, State, controller, copies, rows, steps, usage, view};

/// The rotations API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "rotations",
    family: RouteFamily::Rotations,
    mount_point: MountPoint::Fixed("rotations/"),
    endpoints: &[schedules::ENDPOINTS, ENDPOINTS],
    ..Engine::SECRETS
};

macro_rules! step {
    ($name:literal, $route:ident, $step:ident, $kind:ident, $action:literal, $scope:ident) => {
        Endpoint {
            name: concat!("rotations.", $name),
            effect: Effect::Destroys(Safeguard::Policy),
            scopes: ScopeRule::AnyOf(&[$scope]),
            audit: AuditSpec::new(EventKind::$kind, $action, "rotations"),
            first_secret: Some(|params| input::first_secret(params, $action)),
            handler: Handler::Async(|context, id| {
                let input = context.input(&routes::$route).map(StepInput::from);
                Box::pin(take_step(context, id, Step::$step, input, |shown| respond(&routes::$route, shown)))
            }),
            ..WRITE.serving(&routes::$route)
        }
    };
}

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "rotations.list",
        handler: Handler::Async(|context, _| Box::pin(list::list(context))),
        ..READ.serving(&routes::LIST_ROTATIONS)
    },
    Endpoint {
        name: "rotations.start",
        effect: Effect::Destroys(Safeguard::Approval),
        scopes: ScopeRule::AnyOf(&[SecretsRotate]),
        audit: AuditSpec::new(EventKind::RotationStarted, "rotate", "rotations"),
        first_secret: Some(|params| input::first_secret(params, "rotate")),
        handler: Handler::Async(|context, _| Box::pin(start(context))),
        ..WRITE.serving(&routes::START_ROTATION)
    },
    Endpoint {
        name: "rotations.read",
        handler: Handler::Async(|context, id| Box::pin(show(context, id))),
        ..READ.serving(&routes::GET_ROTATION)
    },
    step!("canary", START_CANARY, Canary, RotationCanary, "rotate", SecretsRotate),
    step!("report", REPORT_CANARY, Report, MetadataChanged, "read", SecretsRead),
    step!("promote", PROMOTE_ROTATION, Promote, RotationPromoted, "promote", SecretsPromote),
    step!("complete", COMPLETE_ROTATION, Complete, RotationCompleted, "rotate", SecretsRotate),
    step!("rollback", ROLL_BACK_ROTATION, Rollback, RotationRolledBack, "rotate", SecretsRotate),
    step!("abort", ABORT_ROTATION, Abort, RotationAborted, "rotate", SecretsRotate),
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsReadMetadata, SecretsRotate]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::MetadataRead, "read_metadata", "rotations"),
    ..Endpoint::READ
};
const WRITE: Endpoint = Endpoint { guard: Guard::Authenticated, ..Endpoint::WRITE };

async fn start(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let (named, request) = input::start(context.input(&routes::START_ROTATION)?, input::body(context))?;
    if let Some(ticket) = &request.ticket {
        Box::pin(context.worker.present_ticket(context.request, &ticket.id, context.audit())).await;
    }
    let start = Start::authorize(named.scope(caller.with_purpose(request.purpose.as_deref()))?, &request)?;
    let prepared = Box::pin(start.prepare()).await?;
    let render = |rotation: &Rotation| respond(&routes::START_ROTATION, &view::of(start.scope(), rotation));
    write(context, |draft| Ok((prepared.decide(draft)?, 0)), render).await
}

async fn show(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let query = context.input(&routes::GET_ROTATION)?;
    let named = Named::optional(query.uri.as_deref(), query.path.as_deref())?;
    // Callers who may rotate get the same object from every step.
    let (scope, rotation) = find(caller, id, named, query.key.as_deref(), None, |scope, _| {
        if scope.may(Right::Rotate(None)) { Ok(()) } else { scope.authorize(Right::ReadMetadata) }
    })?;

    let active = rows::active(scope.worker, rotation.mount, &rotation.path)?;
    let mut shown = view::with_keys(&scope, &rotation);
    shown.concurrent = active.iter().filter(|it| it.id != rotation.id).map(|it| it.id.to_string()).collect();
    if scope.may(Right::ReadMetadata) {
        shown.usage = Box::pin(usage::of(&scope, &rotation, false)).await?;
        shown.warnings.extend(Box::pin(usage::left_behind(&scope, &rotation)).await?);
        shown.offline_copies = usage::offline_copies(&scope, &rotation)?;
        shown.warnings.extend(Box::pin(copies::of_idle_user(&scope, &rotation)).await?);
    }

    if query.copies {
        shown.copies = Box::pin(copies::find(&scope, &rotation, &mut shown.warnings)).await?;
    }
    if query.new_copies {
        shown.warnings.extend(Box::pin(copies::ended::of_new_value(&scope, &rotation)).await);
    } else {
        shown.warnings.extend(Box::pin(copies::ended::of_status(&scope, &rotation)).await?);
    }
    respond(&routes::GET_ROTATION, &shown)
}

async fn take_step(
    context: &Context<'_>,
    id: &str,
    step: Step,
    input: Result<StepInput, Refusal>,
    to_response: fn(&api::Rotation) -> Result<ApiResponse, Refusal>,
) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let (named, request) = input::step(context, step, input?)?;
    let caller = caller.with_purpose(request.purpose.as_deref());
    let (scope, before) =
        find(caller, id, named, None, Some(step), |scope, rotation| steps::authorize(scope, step, rotation))?;
    let event = Box::pin(steps::event(&scope, &before, step, &request)).await?;
    let overridden = Box::pin(steps::overridden(&scope, &before, step, &request.force)).await;
    let mut left_behind = Vec::new();
    if step == Step::Rollback {
        left_behind = Box::pin(copies::ended::of_new_value(&scope, &before)).await;
        if scope.may(Right::ReadMetadata) {
            // A warning must not hold up a rollback, and the status repeats it.
            left_behind.extend(Box::pin(usage::with_new_value(&scope, &before)).await.unwrap_or_default());
        }
    }

    let sees_details = scope.may(Right::ReadMetadata) || scope.may(Right::Rotate(None));
    let render = |rotation: &Rotation| {
        let mut shown = view::of(&scope, rotation);
        shown.warnings.drain(..before.warnings.len().min(shown.warnings.len()));
        shown.warnings.extend_from_slice(&left_behind);
        shown.warnings.extend_from_slice(&overridden);
        if !sees_details {
            shown.ticket = None;
            shown.history.iter_mut().for_each(|entered| (entered.actor, entered.reason) = (None, None));
        }
        to_response(&shown)
    };

    let decide = |draft: &mut Draft<'_>| {
        let decided = transition::decide(draft, &scope, before.id, &event, request.reason.as_deref())?;
        // It may have been promoted since the step was authorized.
        let right = steps::right(step, Some(&decided.0));
        if matches!(right, Right::End { .. }) && before.entered(State::Promoted).is_none() {
            scope.authorize(right)?;
        }
        Ok(decided)
    };
    write(context, decide, render).await
}

/// Finds a rotation by its id or by its target, for a caller who passes `authorize`.
fn find<'a>(
    caller: Authorizer<'a>,
    id: &str,
    named: Option<Named>,
    key: Option<&str>,
    step: Option<Step>,
    authorize: impl Fn(&Scope<'a>, Option<&Rotation>) -> Result<(), Refusal>,
) -> Result<(Scope<'a>, Rotation), Refusal> {
    let worker = caller.worker();
    let id = match (id, named) {
        (LATEST, Some(named)) => {
            let scope = named.scope(caller)?;
            let mut found = candidates(&scope, named.key().as_deref().or(key), step)?;
            authorize(&scope, found.first())?;
            if found.len() > 1 {
                let why = "several keys of the secret are being rotated: name one, as in `PATH#KEY`";
                return Err(invalid(why));
            }
            return Ok((scope, found.pop().ok_or(NOT_FOUND)?));
        }
        (id, None) => RotationId::parse(id),
        (_, Some(_)) => None,
    };

    let id = id.ok_or_else(|| invalid("name the rotation by its id (`rot_…`), or by `latest` with `uri` or `path`"))?;
    let tables = worker.tables()?;
    let rotation = rows::load(worker, id)?;
    let mount = rotation.as_ref().and_then(|rotation| tables.mounts.by_id(rotation.mount));
    let Some((rotation, mount)) = rotation.zip(mount) else {
        return Err(if caller.rights()?.policies().is_root() { NOT_FOUND } else { Refusal::Denied });
    };

    let scope = Scope::for_caller(caller, mount, &rotation.path)?;
    match authorize(&scope, Some(&rotation)) {
        // The same as for an unknown id, and without a hint that would name the secret. Only a caller with the
        // right is refused for the region.
        Err(refusal) if refusal.is_denial() && refusal.problem() != Problem::REGION_NOT_ALLOWED => {
            caller.audit().borrow_mut().denied_access = None;
            Err(Refusal::Denied)
        }
        decided => decided.map(|()| (scope, rotation)),
    }
}

/// The rotations that a request for `latest` can mean.
fn candidates(scope: &Scope<'_>, key: Option<&str>, step: Option<Step>) -> Result<Vec<Rotation>, Refusal> {
    let Scope { worker, mount, path, .. } = scope;
    // The keys of a static role change together, and a report is about all keys of `next`.
    if let Some(key) = key.filter(|_| !scope.target().applies_values() && step != Some(Step::Report)) {
        return Ok(Vec::from_iter(rows::newest(worker, mount.id, path, |rotation| rotation.has_key(key))?));
    }

    let mut found = rows::active(worker, mount.id, path)?;
    found.retain(|rotation| match step {
        None => false,
        Some(Step::Report) => rotation.state == State::Canary,
        Some(Step::Canary | Step::Promote | Step::Abort) => !rotation.has_taken_effect(),
        Some(Step::Complete) => rotation.has_taken_effect(),
        Some(Step::Rollback) => true,
    });
    if found.is_empty() {
        found.extend(rows::newest(worker, mount.id, path, |_| true)?);
    }
    Ok(found)
}

/// Commits a change, and waits briefly for the calls that it causes. A retry with the same idempotency key gets the rotation
/// as it was before these calls.
async fn write(
    context: &Context<'_>,
    mut decide: impl FnMut(&mut Draft<'_>) -> Result<(Rotation, usize), Refusal>,
    render: impl Fn(&Rotation) -> Result<ApiResponse, Refusal>,
) -> Result<ApiResponse, Refusal> {
    let changed = RefCell::new(None);
    let keep = |(rotation, seen): (Rotation, usize)| {
        let response = render(&rotation)?;
        changed.replace(Some((rotation, seen)));
        Ok(response)
    };
    let response = Box::pin(context.write_with_response(&mut decide, keep)).await?;
    let Some((rotation, seen)) = changed.into_inner() else { return Ok(response) };
    crate::committed(context.worker, &rotation, seen);
    render(&Box::pin(controller::advance(context.worker, rotation)).await)
}
