//! The steps that callers request: their rights, their input, and the facts that the state machine needs for them.
//!
//! A step is `canary`, `report`, `promote`, `complete`, `rollback` or `abort` on a rotation that has started. The state
//! machine does no I/O, so `event` first gathers what it must know, such as whether the old value is still in use.

use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_api::rotations::{Canary, Step, Usage};
use keyward_core::error::{Problem, Refusal};
use keyward_core::request::input::invalid;
use keyward_core::runtime::pause;
use keyward_kv::Status;
use keyward_secrets::store::KV2;
use keyward_secrets::store::SecretStore;
use keyward_usage::Subject;

use crate::machine::Event;
use crate::rotation::{Rotation, State};
use crate::scope::Scope;
use crate::start::{check_canary, check_reason};
use crate::target::{Right, kv};
use crate::usage;

const WAIT: &str = "wait, or use `force` with a reason";
const WAIT_AFTER_READ: &str =
    "a read counts as a use for 10 minutes, so wait that long after the last one, or use `force` with a reason";

/// The terms of a step. Those that its route does not take have their defaults.
#[derive(Debug, Default)]
pub struct StepTerms {
    /// The reason, for the history.
    pub reason: Option<String>,
    /// The purpose, for rules and the audit log.
    pub purpose: Option<String>,
    /// The conditions of a canary.
    pub canary: Option<Canary>,
    /// The successful uses in a report.
    pub ok: u32,
    /// The failed uses in a report.
    pub errors: u32,
    /// The harm that a final step accepts.
    pub force: Accepted,
}

/// Authorizes a step, before the caller learns whether there is a rotation.
///
/// # Errors
/// The caller lacks the right.
pub fn authorize(scope: &Scope<'_>, step: Step, rotation: Option<&Rotation>) -> Result<(), Refusal> {
    // Otherwise the denial for a promoted rotation would differ from the response for a missing secret.
    if rotation.is_none() && matches!(step, Step::Complete | Step::Rollback) && !scope.may(Right::ReadMetadata) {
        return scope.authorize(Right::End { from: 0, to: 0 });
    }
    scope.authorize(right(step, rotation))
}

/// The right that a step needs.
pub fn right(step: Step, rotation: Option<&Rotation>) -> Right<'static> {
    let (from, to) = rotation.map_or((0, 0), |rotation| (rotation.from, rotation.to.unwrap_or(0)));
    let was_promoted = rotation.is_some_and(|rotation| rotation.entered(State::Promoted).is_some());
    match step {
        Step::Promote => Right::Promote { from, to },
        Step::Complete if was_promoted => Right::End { from, to },
        Step::Rollback if was_promoted => Right::End { from: to, to: from },
        Step::Report => Right::ReadNext,
        Step::Canary | Step::Complete | Step::Rollback | Step::Abort => Right::Rotate(None),
    }
}

/// Checks the input of a step.
///
/// # Errors
/// A member is invalid, or `force` has no reason.
pub fn check(step: Step, request: &StepTerms) -> Result<(), Refusal> {
    check_reason(request.reason.as_deref())?;
    if step == Step::Report && request.ok == 0 && request.errors == 0 {
        return Err(invalid("a report needs `ok` or `errors` above 0"));
    }

    match request.canary {
        Some(canary) if canary.enabled => check_canary(&canary)?,
        Some(_) => return Err(invalid("`canary` must be enabled")),
        None => {}
    }

    if !request.force.is_none() && request.reason.is_none() {
        return Err(Refusal::explained(Problem::REASON_REQUIRED, "`force` needs a `reason`"));
    }
    Ok(())
}

/// The event of a permitted step, for [`decide`](crate::transition::decide).
///
/// # Errors
/// The cluster is paused, the reporter has not read the new version, or the step would do harm.
pub async fn event(scope: &Scope<'_>, rotation: &Rotation, step: Step, request: &StepTerms) -> Result<Event, Refusal> {
    // A restored copy must be able to unlock its secrets. The calls of these two steps wait until it is resumed.
    if !matches!(step, Step::Rollback | Step::Abort) {
        pause::ensure_resumed(scope.worker)?;
    }

    let force = request.force.covers(harm_of_forcing(rotation));
    if !request.force.covers(HarmKind::Exposes) {
        Refusal::unless_accepted(&request.force, Vec::from_iter(leak(scope, rotation, step).await?))?;
    }

    Ok(match step {
        Step::Canary => Event::Canary(request.canary),
        Step::Report => {
            let subject = reporter(scope, rotation).await?;
            Event::Report { subject, ok: request.ok, errors: request.errors }
        }
        Step::Promote => Event::Promote { is_strict: scope.worker.app.config.enforcement.strict },
        Step::Complete => completion(scope, rotation, &request.force).await?,
        Step::Rollback => Event::Rollback { force },
        Step::Abort => Event::Abort { force },
    })
}

/// Warns of what `force: true` overrides in a rollback or an abort. The rotation itself records a forced completion, and
/// a call that was given up.
pub(crate) async fn overridden(scope: &Scope<'_>, rotation: &Rotation, step: Step, force: &Accepted) -> Vec<String> {
    let mut warnings = Vec::new();
    if !force.is_all() || !matches!(step, Step::Rollback | Step::Abort) {
        return warnings;
    }

    match leak(scope, rotation, step).await {
        Ok(None) => {}
        Ok(Some(finding)) => warnings.push(format!("forced in spite of this refusal: {finding}")),
        Err(_) => warnings.push("it is unknown whether the old value has leaked; this was forced".to_owned()),
    }

    let is_served = matches!(rotation.state, State::Canary | State::Promoted | State::OverlapDone);
    if rotation.waits_to_revoke() || (is_served && rotation.revokes_only_unused()) {
        warnings.push("the new value is revoked without a wait for its users; this was forced".to_owned());
    }
    warnings
}

/// The finding if a rollback would bring back a leaked or revoked value.
async fn leak(scope: &Scope<'_>, rotation: &Rotation, step: Step) -> Result<Option<Finding>, Refusal> {
    if step != Step::Rollback || !matches!(rotation.state, State::Promoted | State::OverlapDone) {
        return Ok(None);
    }

    let secret = kv::continuation(scope)?;
    let checked = if scope.mount.is_local() {
        SecretStore::ensure_not_leaked(&secret, rotation.id.0, rotation.from)
    } else {
        Box::pin(SecretStore::ensure_not_leaked_external(&secret, rotation.id.0)).await
    };
    match checked {
        // No `force` overrides this in other writes, so the store's check gives a plain refusal.
        Err(Refusal::Described(problem, text)) if problem == Problem::INVALID_FIELD => {
            Ok(Some(Finding::new(HarmKind::Exposes, text).secret(format!("{}{}", scope.mount.path, scope.path))))
        }
        checked => checked.map(|()| None),
    }
}

/// A forced step gives up a failing call, after which a credential may stay valid. Otherwise it ends a wait for programs.
fn harm_of_forcing(rotation: &Rotation) -> HarmKind {
    let is_ending = matches!(rotation.state, State::Completing | State::RollingBack | State::Aborted | State::Failed);
    if is_ending && !rotation.waits_to_revoke() { HarmKind::Exposes } else { HarmKind::InUse }
}

/// A completion waits for the users of the old value, unless the caller accepts that harm. The overlap protects the
/// users that the server cannot see, so it ends early only if there can be none.
async fn completion(scope: &Scope<'_>, rotation: &Rotation, accepted: &Accepted) -> Result<Event, Refusal> {
    let is_forced = accepted.covers(harm_of_forcing(rotation));
    let found = Box::pin(usage::of(scope, rotation, is_forced)).await?;
    let is_unused = found.as_ref().is_some_and(Usage::is_unused);
    let users = found.as_ref().and_then(|found| usage::named(found.users(rotation.from, rotation.to)));
    let users = users.filter(|_| scope.may(Right::ReadMetadata));

    // A program can read another store without this server.
    let may_end_overlap = scope.mount.is_local() && found.as_ref().is_some_and(Usage::may_end_overlap);
    let now = scope.worker.app.barrier.effective_now();

    let mut findings = Vec::new();
    if rotation.state == State::Promoted && rotation.overlap_until() > Some(now) && !may_end_overlap {
        let remedy = match users.as_deref().filter(|_| is_unused) {
            Some(users) => format!("{users}; {WAIT}"),
            None => WAIT.to_owned(),
        };
        findings.push(Finding::new(HarmKind::InUse, "the overlap is not over").remedy(remedy));
    }
    if let Some(found) = found.filter(|_| !is_unused) {
        let users = users.filter(|_| found.has_users());
        let is_read = users.is_some() && found.has_recent_reader();
        let wait = if is_read { WAIT_AFTER_READ } else { WAIT };
        let remedy = format!("{}; {wait}", users.as_deref().unwrap_or("see the status"));
        findings.push(Finding::new(HarmKind::InUse, "the old version may still be in use").remedy(remedy));
    }

    let force = is_forced || !findings.is_empty();
    Refusal::unless_accepted_as(Problem::ROTATION_STATE_CONFLICT, accepted, findings)?;
    Ok(Event::Complete { is_unused, force })
}

/// The name of the caller, who must have read the new version.
async fn reporter(scope: &Scope<'_>, rotation: &Rotation) -> Result<String, Refusal> {
    let caller = scope.caller.ok_or_else(|| Refusal::internal("the server reported on a canary"))?;
    let subject = Subject::of(scope.worker, caller.session());
    let Some((to, begun)) =
        rotation.to.zip(rotation.entered(State::Canary)).filter(|_| rotation.state == State::Canary)
    else {
        return Err(Refusal::explained(Problem::ROTATION_STATE_CONFLICT, "the rotation is not in its canary"));
    };

    // Each edit of another key has added a pending version with the new values.
    let record =
        if scope.mount.kind == KV2 { crate::schedules::record(scope.worker, &scope.mount, &scope.path)? } else { None };
    let pending = record.into_iter().flat_map(|record| record.versions).filter(|it| it.status == Status::Pending);
    let copies: Vec<_> = pending.map(|version| version.number).filter(|number| *number > to).collect();
    let readers = if copies.is_empty() {
        keyward_usage::watch(scope.worker, rotation.usage_key, to).await?
    } else {
        Box::pin(keyward_usage::readers(scope.worker, rotation.usage_key)).await?
    };

    let is_new = |number: u64| number == to || copies.contains(&number);
    if readers.readers.iter().any(|reader| is_new(reader.version.number) && reader.subject == subject.name()) {
        return Ok(subject.name().to_owned());
    }

    let why = if readers.is_complete_since(begun) {
        "only a reader of the new version can report: read the alias `next` first"
    } else {
        "no read of the new version by this caller is known, but some counts are missing: read the alias `next` again"
    };
    Err(Refusal::explained(Problem::ACCESS_DENIED, why))
}
