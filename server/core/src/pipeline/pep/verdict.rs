//! Checks a request against the caller's rights.

use std::borrow::Cow;

use keyward_cedar::{Action, Effect, Sender};
use keyward_model::event::EventKind;
use keyward_policy::{Ask, Operation, Verdict};
use keyward_wire::fields::Params;

use super::Target;
use crate::audit::denial::Outcome;
use crate::audit::record::Facts;
use crate::authorization::decision;
use crate::authorization::rights::Rights;
use crate::authorization::secret::VersionSelector;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::pipeline::route::Route;
use crate::request::Request;
use crate::request::question::Question;
use crate::runtime::idempotency::Mark;
use crate::runtime::worker::Worker;
use crate::tables::mounts::MountTable;

/// Combines the ACL verdict with any rules about the secret. Returns whether a rule permits the request on its own.
///
/// # Errors
/// The request is denied.
pub(super) fn settle(
    rights: &Rights<'_>,
    verdict: &Verdict<'_>,
    request: &Request,
    params: &Params<'_>,
    target: &Target,
    sender: Sender,
    facts: &mut Facts,
) -> Result<bool, Refusal> {
    let question = rights.others().and_then(|others| Some((others, question(others.mounts, request, params, target)?)));
    let Some((others, question)) = question else {
        return if verdict.allowed { Ok(false) } else { Err(Refusal::Denied) };
    };
    let (outcome, decision) = others.weigh(verdict, Some(request), &Question { sender, ..question })?;
    if let Some(decision) = &decision {
        facts.tell_decision(decision, others.rules.version, decision::id(request.id, request.received));
    }
    if outcome == Outcome::OtherMount {
        facts.kind = EventKind::TenantViolation;
    }
    let permits = decision.is_some_and(|decision| decision.effect == Effect::Permit);
    outcome.refusal(request.face).map_or(Ok(permits), Err)
}

/// Returns the action and the secret of a request; `None` if it is not about a secret.
pub(super) fn question<'a>(
    mounts: &MountTable,
    request: &'a Request,
    params: &Params<'_>,
    target: &'a Target,
) -> Option<Question<'a>> {
    let Some(call) = &target.call else {
        let question = Question::at(mounts, request.operation, &request.path)?;
        // KV version 1 ignores these parameters, and the handler refuses malformed ones.
        let selects =
            question.action == Action::Read && target.route.mount.as_ref().is_some_and(|mount| mount.has_uris());
        let selector = selects.then(|| VersionSelector::from_params(params).ok()?.for_rules()).flatten();
        return Some(Question { selector, ..question });
    };
    let question = Question::at(mounts, call.operation(), call.path())?;
    let question = Question { action: call.action(), ..question };
    let (Some(wanted), Some(read)) = (call.wanted(), call.read()) else { return Some(question) };
    let selector = read.version.for_rules();
    Some(Question { key: wanted.key.map(Cow::Borrowed), selector, purpose: wanted.purpose, ..question })
}

/// The result of checking a request against ACL policies.
pub(super) struct Said<'a> {
    /// Whether the request is allowed, and with which limits.
    pub(super) verdict: Verdict<'a>,
    /// Whether it is allowed only as the retry of a completed request.
    pub(super) again: bool,
    /// `Create` or `Update`, if only one is allowed. The handler determines which applies.
    pub(super) only: Option<Operation>,
}

/// Checks a request against the caller's ACL policies.
pub(super) fn of<'a>(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    target: &Target,
    session: &Session,
    rights: &'a Rights<'_>,
) -> Result<Said<'a>, Refusal> {
    let (mut again, mut only, route) = (false, None, &target.route);
    let verdict = match &target.call {
        Some(call) => rights.acl(&Ask {
            operation: call.operation(),
            path: call.path(),
            parameters: Some(&*call.parameters(params)),
            wrap_ttl: None,
        }),
        None if request.operation == Operation::Update => {
            let operation = match only_one(request, params, route, rights) {
                Some(one) => *only.insert(one),
                None => {
                    only = create_or_update(worker, request, params, route, session, rights)?;
                    only.unwrap_or(Operation::Update)
                }
            };
            let mut verdict = judge(rights, request, params, operation);
            // On a retry, the object that the request created already exists. A caller with only `create` must still
            // learn that it succeeded.
            if !verdict.allowed && matches!(Mark::find(worker, request, route.changes, &session.key), Ok((_, Some(_))))
            {
                again = true;
                let other = if operation == Operation::Create { Operation::Update } else { Operation::Create };
                verdict = judge(rights, request, params, other);
            }
            verdict
        }
        None => judge(rights, request, params, request.operation),
    };
    Ok(Said { verdict, again, only })
}

/// Returns the ACL verdict for one operation on the request's path.
pub fn judge<'a>(rights: &'a Rights<'_>, request: &Request, params: &Params<'_>, operation: Operation) -> Verdict<'a> {
    rights.acl(&Ask { operation, path: &request.path, parameters: Some(params), wrap_ttl: request.wrap_ttl })
}

/// Returns `Create` or `Update` if the caller may do only one of them, for endpoints whose handler does the existence
/// check.
fn only_one(request: &Request, params: &Params<'_>, route: &Route, rights: &Rights<'_>) -> Option<Operation> {
    if !route.endpoint.looks || route.wrong_verb || route.captured(request).is_empty() {
        return None;
    }
    params.check_existence();
    let may = |operation| judge(rights, request, params, operation).allowed;
    match (may(Operation::Create), may(Operation::Update)) {
        (true, false) => Some(Operation::Create),
        (false, true) => Some(Operation::Update),
        _ => None,
    }
}

/// Runs the endpoint's existence check to classify a write as `Create` or `Update`. `None` unless the caller may do
/// exactly one of them.
fn create_or_update(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    route: &Route,
    session: &Session,
    rights: &Rights<'_>,
) -> Result<Option<Operation>, Refusal> {
    let (Some(exists), Some(mount), false) = (route.endpoint.exists, &route.mount, route.wrong_verb) else {
        return Ok(None);
    };
    if route.captured(request).is_empty() {
        return Ok(None);
    }
    params.check_existence();
    let may = |operation| judge(rights, request, params, operation).allowed;
    if may(Operation::Create) == may(Operation::Update) {
        return Ok(None);
    }
    let found = exists(worker, session, mount, route.captured(request))?;
    Ok(Some(if found { Operation::Update } else { Operation::Create }))
}
