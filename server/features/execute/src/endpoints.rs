//! `POST /v1/execute` and `/v1/execute/batch`.

use futures_util::future::join_all;
use keyward_api::execute::{self as api, CallQuery, DryRun, Execute, STEPS_MAX, StepAnswer};
use keyward_api::route::{Route, WithQuery};
use keyward_api::routes::execute::{EXECUTE, EXECUTE_BATCH};
use keyward_cedar::Action;
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::identity::scopes::Scope::SecretsUse;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, RunsOn, ScopeRule};
use keyward_core::request::input::{self, invalid};
use keyward_model::SecretUri;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_wire::fields::Params;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::call::{Call, RESPONSE_BYTES_MAX, TIMEOUT_MAX};
use crate::metrics::Metrics;
use crate::steps::{Approved, Permitted, Plan, SlotRefusal, parse_uri};

const BAD_STEPS: &str = "`steps` must have 1 to 20 calls";
const TWO_PURPOSES: &str = "a batch is one decision, so its steps must have the same `purpose`";
const GRANT_HEADER: &str = "`Keyward-Grant` is not accepted here: give the handle in `grants`, by the name of its slot";
const LATE_STEP: &str = "the 60 seconds of the batch were over: nothing was sent";

/// Defaults for an endpoint that makes an outgoing call.
pub(crate) const CALLS_OUT: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsUse]),
    guard: Guard::Authenticated,
    runs_on: RunsOn::AnyNodeUnlessCommand,
    audit: AuditSpec::new(EventKind::SecretPermit, "use", ""),
    first_secret: Some(first_secret),
    ..Endpoint::WRITE
};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "execute",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, _| Box::pin(execute(context))),
        ..CALLS_OUT.serving(&EXECUTE)
    },
    Endpoint {
        name: "execute.batch",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, _| Box::pin(batch(context))),
        ..CALLS_OUT.serving(&EXECUTE_BATCH)
    },
];

/// The secret of the first slot of a call, a batch or a stream, or the one that the body names.
fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    let body = params.body()?.raw();
    let call = body.get("steps").map_or(Some(body), |steps| steps.elements().next())?;
    let slot = call.get("slots").map_or(Some(call), |slots| Some(slots.members().next()?.1))?;
    Some((parse_uri(&slot.get("uri")?.string()?).ok()?, Action::Use))
}

async fn execute(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let began = Instant::now();
    let (execute, is_dry) = read(context, &EXECUTE)?;
    let purpose = execute.purpose.as_deref();
    let calls = [parse(context, &execute, purpose)?];
    let plan = Plan::new(context, purpose, vec![calls[0].slots()?])?;
    if is_dry || execute.dry_run {
        return Box::pin(dry_run(context, &plan, &calls, false)).await;
    }

    let [call] = &calls;
    let permitted = plan.decide(context)?.require(call.writes()).await?;
    let matched = permitted.match_rules(0)?;
    call.check(context, &matched).await?;
    call.check_writable(context).await?;

    let approved = call.vet(context, matched, began).await?;
    let deadline = began + call.timeout();
    let send = async |running: &mut _| call.send(context, running, deadline, RESPONSE_BYTES_MAX).await;
    let answer = Box::pin(permitted.run(approved, deadline, send)).await;
    Box::pin(permitted.release_idempotency_key()).await;
    answer.map(respond)
}

async fn batch(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let began = Instant::now();
    let (batch, is_dry) = read(context, &EXECUTE_BATCH)?;
    if !(1..=STEPS_MAX).contains(&batch.steps.len()) {
        return Err(invalid(BAD_STEPS));
    }

    let mut purposes = batch.steps.iter().map(|step| step.purpose.as_deref().or(batch.purpose.as_deref()));
    let purpose = purposes.next().flatten();
    if purposes.any(|other| other != purpose) {
        return Err(invalid(TWO_PURPOSES));
    }

    let calls =
        batch.steps.iter().enumerate().map(|(index, step)| parse(context, step, purpose).map_err(in_step(index)));
    let calls = calls.collect::<Result<Vec<_>, _>>()?;
    let slots = calls.iter().enumerate().map(|(index, call)| call.slots().map_err(in_step(index)));
    let plan = Plan::new(context, purpose, slots.collect::<Result<_, _>>()?)?;
    if is_dry || batch.dry_run || batch.steps.iter().any(|step| step.dry_run) {
        return Box::pin(dry_run(context, &plan, &calls, true)).await;
    }

    let permitted = plan.decide(context)?.require(calls.iter().any(Call::writes)).await?;
    let approved = approve_all(context, &plan, &permitted, &calls, began).await?;

    let mut results = b"{\"results\":[".to_vec();
    let mut is_stopped = false;
    for (index, (call, approved)) in calls.iter().zip(approved).enumerate() {
        results.extend_from_slice(if index == 0 { b"" } else { b"," });
        if is_stopped {
            results.append(&mut to_json(&StepAnswer::Skipped(true))?);
            continue;
        }

        let deadline = (Instant::now() + call.timeout()).min(began + TIMEOUT_MAX);
        let bytes_left = RESPONSE_BYTES_MAX.saturating_sub(results.len());
        let send = async |running: &mut _| call.send(context, running, deadline, bytes_left).await;

        // After a seal, an error for the whole batch would invite a retry of the steps that were sent.
        let answer = match plan.describe(context, index).and(approved) {
            Ok(_) if deadline <= Instant::now() => Err(Refusal::explained(Problem::EGRESS_TIMEOUT, LATE_STEP)),
            Ok(approved) => Box::pin(permitted.run(approved, deadline, send)).await,
            Err(refusal) => Err(refusal),
        };
        match answer {
            Ok(answer) => {
                [b"{\"answer\":", &answer[..], b"}"].into_iter().for_each(|part| results.extend_from_slice(part))
            }
            Err(refusal) => {
                is_stopped = batch.stop_on_error || !is_step_error(&refusal);
                record_failed_step(context, &refusal).await?;
                results.append(&mut to_json(&StepAnswer::Error(describe(&refusal, None, Some(index))))?);
            }
        }
    }

    Box::pin(permitted.release_idempotency_key()).await;
    results.extend_from_slice(b"]}");
    Ok(respond(results))
}

/// Checks the rules and addresses of all steps before the first is sent. A name that does not resolve fails only its
/// step.
async fn approve_all(
    context: &Context<'_>,
    plan: &Plan<'_>,
    permitted: &Permitted<'_>,
    calls: &[Call<'_>],
    began: Instant,
) -> Result<Vec<Result<Approved, Refusal>>, Refusal> {
    let mut lookups = Vec::with_capacity(calls.len());
    for (index, call) in calls.iter().enumerate() {
        plan.describe(context, index)?;
        let matched = permitted.match_rules(index).map_err(in_step(index))?;
        call.check(context, &matched).await.map_err(in_step(index))?;
        call.check_writable(context).await.map_err(in_step(index))?;
        lookups.push(call.vet(context, matched, began));
    }

    let approved = join_all(lookups).await;
    for (index, approved) in approved.iter().enumerate() {
        if let Some(refusal) = approved.as_ref().err().filter(|refusal| refusal.is_denial()) {
            plan.describe(context, index)?;
            return Err(in_step(index)(refusal.clone()));
        }
    }

    Ok(approved)
}

/// Records the error of a step, as the enforcement point would for a single call.
///
/// # Errors
/// The error concerns the whole request, and nothing has been done.
async fn record_failed_step(context: &Context<'_>, refusal: &Refusal) -> Result<(), Refusal> {
    let has_effect = context.audit().borrow().progress.has_effect;
    if !has_effect && !is_step_error(refusal) {
        return Err(refusal.clone());
    }

    if let Refusal::Internal(detail) | Refusal::Integrity(detail) = refusal {
        tracing::error!(request.id = %context.request.id, %detail, "internal error");
    }

    let outcome = if refusal.is_denial() { EventOutcome::Deny } else { EventOutcome::Error };
    let recorded = context.worker.record(&context.audit().borrow(), outcome, Some(refusal.problem().code));
    match recorded.await {
        Ok(receipt) => context.set_receipt(receipt),
        // The answers of earlier steps have their records, and the caller needs them.
        Err(_) if has_effect => {}
        Err(refusal) => return Err(refusal),
    }

    Ok(())
}

/// Reports the errors of the first stage at which the real request would fail, and no more: a caller who is denied
/// learns nothing about rules or addresses.
async fn dry_run(
    context: &Context<'_>,
    plan: &Plan<'_>,
    calls: &[Call<'_>],
    is_batch: bool,
) -> Result<ApiResponse, Refusal> {
    let began = Instant::now();
    let decided = plan.decide(context)?;
    let mut errors = decided.denials();
    if errors.is_empty() {
        let check = async |(index, call): (usize, &Call<'_>)| {
            let matched = decided.preview(index)?;
            let of_call = |refusal| SlotRefusal { call: index, slot: None, refusal };
            call.check(context, &matched).await.map_err(of_call)?;
            call.vet(context, matched, began).await.map_err(of_call)
        };
        errors.extend(join_all(calls.iter().enumerate().map(check)).await.into_iter().filter_map(Result::err));
    }

    if let Some(error) = errors.iter().find(|error| !is_step_error(&error.refusal)) {
        return Err(error.refusal.clone());
    }

    plan.describe(context, errors.first().map_or(0, |error| error.call))?;
    context.update_audit(|own| {
        own.set(EventKind::SysRead, "use", "");
        own.object = Some("dry run");
    });

    let errors = errors.into_iter().map(|it| describe(&it.refusal, it.slot, is_batch.then_some(it.call)));
    let errors: Vec<_> = errors.collect();
    Ok(respond(to_json(&DryRun { would_permit: errors.is_empty(), errors })?))
}

/// Parses the body of a route, and returns whether the query asks for a dry run.
fn read<T: DeserializeOwned, Out>(
    context: &Context<'_>,
    _: &Route<WithQuery<CallQuery, T>, Out>,
) -> Result<(T, bool), Refusal> {
    let CallQuery { dry_run } = input::query(&context.request.query)?;
    Ok((read_body(context)?, dry_run == Some(true)))
}

/// Parses a call. `Context::input` would hide the name of an unknown member, which callers need in a nested request.
pub(crate) fn read_body<T: DeserializeOwned>(context: &Context<'_>) -> Result<T, Refusal> {
    if context.request.presents_grant {
        return Err(invalid(GRANT_HEADER));
    }
    serde_json::from_slice(&context.request.body).map_err(|error| malformed(&error.to_string()))
}

/// The error for a message of serde, without the value that it may quote.
fn malformed(message: &str) -> Refusal {
    let reason = message.trim_start_matches("in `request`: ");
    let is_named = ["unknown field", "missing field"].iter().any(|start| reason.starts_with(start));
    let text = match reason.rsplit_once(", expected ") {
        _ if is_named => reason.chars().take(256).collect(),
        Some((_, expected)) => format!("a member has another type or value than {expected}"),
        None => "the body must be a JSON object that describes the call".to_owned(),
    };
    let problem = if reason.starts_with("unknown field") { Problem::UNKNOWN_FIELD } else { Problem::INVALID_FIELD };
    Refusal::Described(problem, text.into())
}

fn parse<'a>(context: &Context<'_>, execute: &'a Execute, purpose: Option<&'a str>) -> Result<Call<'a>, Refusal> {
    Call::parse(context, execute, purpose).inspect_err(|refusal| {
        if [Problem::SLOT_PLACEMENT_FORBIDDEN, Problem::EGRESS_NOT_ALLOWED].contains(&refusal.problem()) {
            Metrics::of(context.worker).count_refusal(execute.call.connector(), refusal);
        }
    })
}

/// Whether an error concerns one call, and not the server or the request.
fn is_step_error(refusal: &Refusal) -> bool {
    refusal.is_item_error() || matches!(refusal, Refusal::TooMany(_) | Refusal::Store(_) | Refusal::Absent)
}

/// Makes an error name its step. A denial by a policy keeps its form, which carries the decision.
fn in_step(index: usize) -> impl Fn(Refusal) -> Refusal {
    move |refusal| match refusal {
        Refusal::Problem(_) | Refusal::Explained(..) | Refusal::Described(..) => {
            Refusal::Described(refusal.problem(), format!("step {index}: {}", detail(&refusal)).into())
        }
        other => other,
    }
}

fn describe(refusal: &Refusal, slot: Option<String>, step: Option<usize>) -> api::Refusal {
    let Problem { code, status, .. } = refusal.problem();
    api::Refusal { code: code.to_owned(), status, detail: detail(refusal), slot, step }
}

/// The text of an error for the caller.
pub(crate) fn detail(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Explained(_, Detail::Text(text)) => (*text).to_owned(),
        Refusal::Described(..) | Refusal::Store(_) | Refusal::Unavailable(_) => refusal.to_string(),
        Refusal::OutcomeUnknown => "it is not known whether the call was made".to_owned(),
        other => other.problem().title.to_owned(),
    }
}

fn to_json(value: &impl Serialize) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(value).map_err(Refusal::internal)
}

fn respond(mut json: Vec<u8>) -> ApiResponse {
    json.push(b'\n');
    ApiResponse::new(200, ResponseBody::Bare(json))
}
