//! Access requests in the inbox: who sees them, and their approval, rejection and withdrawal.
//!
//! An access request asks for a grant to one secret. An approval only records the approver and her token, on which the
//! grant rests when the requester collects it. So she must have that access herself: see `check_approver`.

use keyward_api::approvals::{Answer, Detail, Request};
use keyward_cedar::Sender;
use keyward_core::audit::denial::Outcome;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::lease_orders::{Selector, revoke_selected};
use keyward_core::identity::token::TokenKind;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::grants::approved::APPROVER_PATH;
use keyward_core::pipeline::grants::{self, audit};
use keyward_core::pipeline::summary::{Sentence, path_of_resource};
use keyward_core::request::access::AccessRequest;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_notifications::enqueue;
use keyward_policy::Destination;
use keyward_state::Draft;
use sha2::{Digest as _, Sha256};

use super::machine::{Event, Stage};
use super::{Access, ROWS, WAIT_S, meant};
use crate::approval::{Approval, Approvals};
use crate::kind::{Kind, OpenRequest};
use crate::person::Person;
use crate::rows::not_found;
use crate::{approver, independence};

/// The purpose that an approval adds where the rules accept any.
const ANY_PURPOSE: &str = "access-request";

/// The purpose that a caller's approval would add, or the reason why she cannot approve.
type Standing = Result<Option<String>, Refusal>;

/// Access requests, with ids that start with `ar_`.
pub static KIND: Kind = Kind {
    name: "access",
    prefix: "ar_",
    list: |context, all| Box::pin(std::future::ready(list(context, all))),
    show: |context, id| Box::pin(std::future::ready(show(context, id))),
    approve: |context, id, answer| Box::pin(approve(context, id, answer)),
    reject: |context, id, answer| Box::pin(end(context, id, answer, Event::Reject)),
    withdraw: |context, id, answer| Box::pin(end(context, id, answer, Event::Withdraw)),
    pending,
    open,
    obstacles: None,
};

fn list(context: &Context<'_>, all: bool) -> Result<Vec<Request>, Refusal> {
    let caller = Person::of(context)?;
    let now = context.worker.app.barrier.effective_now();
    let mut requests = Vec::new();
    for access in ROWS.all(&mut Applied::of(context.worker)?)? {
        if (all || access.stage(now).is_open()) && is_visible(context, &caller, &access)? {
            requests.push(describe(context, &caller, &access)?);
        }
    }
    Ok(requests)
}

fn show(context: &Context<'_>, id: &str) -> Result<Request, Refusal> {
    let (caller, access) = find(context, id)?;
    describe(context, &caller, &access)
}

fn open(worker: &Worker) -> Result<Vec<OpenRequest>, Refusal> {
    let now = worker.app.barrier.effective_now();
    let all = ROWS.all(&mut Applied::of(worker)?)?;
    let open = all.into_iter().filter(|access| access.stage(now).is_open());
    Ok(open.map(|access| OpenRequest::new(access.id, access.requester, access.created)).collect())
}

fn pending(worker: &Worker) -> Result<Vec<Timestamp>, Refusal> {
    let now = worker.app.barrier.effective_now();
    let all = ROWS.all(&mut Applied::of(worker)?)?;
    Ok(all.iter().filter(|access| access.stage(now) == Stage::Pending).map(|access| access.created).collect())
}

async fn approve(context: &Context<'_>, id: &str, answer: &Answer) -> Result<Request, Refusal> {
    let (caller, stored) = find(context, id)?;
    let (access, standing) = judge(context, &caller, &stored)?;
    let keys = context.keys()?;
    let token = context.session()?.key;
    context.update_audit(|audit| access.wanted.add_to(audit, &keys));

    approver::check_hash(&answer.sha256, &sha256(&access)?)?;
    let mut wanted = access.wanted;
    if let Some(purpose) = standing? {
        context.update_audit(|audit| audit.set_purpose(&purpose));
        wanted.purpose = Some(purpose);
    }

    let decide = |draft: &mut Draft<'_>| {
        let mut access = ROWS.find(draft, id)?;
        access.apply(Event::Approve, draft.now())?;
        access.wanted.clone_from(&wanted);

        context.update_audit(|audit| {
            let text = format!("let `{}` {}", access.requester.short_name(), access.summary());
            audit.sentences.push(Sentence::of_paths(text, vec![path_of_resource(&access.wanted.uri)]));
            audit.approvers = caller.entity.map(|id| vec![id.to_uuid()].into());
        });
        access.approval =
            Some((Approval { by: caller.clone(), at: draft.now(), comment: answer.reason.clone() }, token));
        enqueue(draft, &access.notification("approved", "Access to a secret was approved").field("by", &caller.name))?;
        ROWS.put(draft, id, &access).map(|()| access)
    };
    describe(context, &caller, &context.write(decide).await?)
}

/// Rejects or withdraws a request, and revokes its grant and the leases of that grant.
async fn end(context: &Context<'_>, id: &str, answer: &Answer, event: Event) -> Result<Request, Refusal> {
    let (caller, access) = find(context, id)?;
    let keys = context.keys()?;
    let worker = context.worker;
    context.update_audit(|audit| access.wanted.add_to(audit, &keys));

    if event == Event::Reject {
        approver::require_right(context, APPROVER_PATH)?;
    } else if !caller.is_same_caller(&mut Applied::of(worker)?, &access.requester)? {
        return Err(approver::denied("only the requester can withdraw a request"));
    }

    let grant_key = access.grant.map(|id| worker.grant_by_id(id)).transpose()?.flatten().map(|opened| opened.key);
    let decide = |draft: &mut Draft<'_>| {
        let mut ended = ROWS.find(draft, id)?;
        // The grant's key was looked up before this command. A grant collected since would stay valid.
        if ended.grant != access.grant {
            return Err(Refusal::unavailable("the grant was collected just now: try again to revoke it"));
        }

        ended.apply(event, draft.now())?;
        if let Some(key) = &grant_key
            && let Some(mut grant) = grants::rows::get(draft, key)?
            && grant.revoke(draft.now())
        {
            grants::rows::put(draft, key, &grant)?;
            let request = context.audit().borrow().clone();
            let mut record = AuditContext { kind: EventKind::GrantRevoked, action: Some("revoke"), ..request };
            audit::add_grant(&mut record, &keys, &grant);
            context.add_audit_record(record);
        }

        if ended.wanted.is_lease
            && let Some(grant) = ended.grant
        {
            revoke_selected(draft, Selector::Grant(grant))?;
        }

        let verb = event.participle();
        let notification = ended.notification(verb, &format!("An access request was {verb}"));
        enqueue(draft, &notification.field("by", &caller.name).field("comment", &answer.reason))?;

        let rejection = Approval { by: caller.clone(), at: draft.now(), comment: answer.reason.clone() };
        ended.rejection = (event == Event::Reject).then_some(rejection);
        ROWS.put(draft, id, &ended).map(|()| ended)
    };
    describe(context, &caller, &context.write(decide).await?)
}

/// The request as the caller sees it, and the result of [`check_approver`]. Only a caller who can approve the access
/// that it [means](meant) is shown that.
fn judge(context: &Context<'_>, caller: &Person, stored: &Access) -> Result<(Access, Standing), Refusal> {
    // An ended request needs no look at its mount.
    let meant = if stored.stage == Stage::Pending { meant::terms(context.worker, &stored.wanted)? } else { None };
    let access = Access { wanted: meant.unwrap_or_else(|| stored.wanted.clone()), ..stored.clone() };
    let standing = check_approver(context, caller, &access);
    // A second factor is asked for last, and the approval that follows it repeats the hash of what was shown before.
    let has_access = standing.as_ref().err().is_none_or(|it| it.parts().code == Problem::STEP_UP_REQUIRED.code);
    Ok((if has_access { access } else { stored.clone() }, standing))
}

/// Notes of administration do not matter here: the approver gives away only an access that she has herself.
/// Returns the purpose that her approval adds, if the request has none and her own access needs one.
fn check_approver(context: &Context<'_>, caller: &Person, access: &Access) -> Standing {
    let worker = context.worker;
    let session = context.session()?;
    let wanted = &access.wanted;
    // A trial on a copy: it fails if the request is in no stage that can be approved.
    access.clone().apply(Event::Approve, worker.app.barrier.effective_now())?;

    if independence::is_same_person(&mut Applied::of(worker)?, &access.requester, caller)? {
        let text = "the request comes from you, or from a token that you created: another person must approve it";
        return Err(Refusal::Described(Problem::SELF_APPROVAL, text.into()));
    }

    approver::with_right(context, APPROVER_PATH)?;
    let denied = |text: &str| Err(approver::denied(text));
    if session.token.kind == TokenKind::Batch {
        return denied("the grant would rest on your token, so that must be a service token and not a batch token");
    }

    // The approver's access is judged with the requester's binding, because the grant will have that.
    let sender = match (&access.binding.jkt, &access.binding.x5t) {
        (Some(_), _) => Sender::Dpop,
        (None, Some(_)) => Sender::Mtls,
        (None, None) => Sender::Unbound,
    };

    let question = AccessRequest::from_uri(&worker.app, &wanted.parsed_uri()?, wanted.action());
    let mut question = AccessRequest { purpose: wanted.purpose.as_deref(), sender, ..question };
    if wanted.is_use {
        question = question.with_destination(wanted.destination.clone().unwrap_or(Destination::UNSPECIFIED));
    }

    // A requester without the access cannot know which purposes the rules accept.
    let mut added_purpose = None;
    if wanted.purpose.is_none() && !would_allow(context, &question)? {
        let needed = worker.missing_qualifier(session, context.request, &question, false)?.and_then(|it| it.purpose);
        added_purpose = needed.map(|purpose| if purpose.is_empty() { ANY_PURPOSE.to_owned() } else { purpose });
    }
    let question = AccessRequest { purpose: question.purpose.or(added_purpose.as_deref()), ..question };

    if !would_allow(context, &question)? {
        // She is refused in any case. These two checks only find a more useful message.
        if let Some(lacks) = worker.missing_qualifier(session, context.request, &question, false)? {
            return denied(&format!("your own access {}: the requester must ask again with that", lacks.hint()));
        }
        if let Some(refusal) = worker.missing_condition(session, context.request, &question, false)? {
            return Err(refusal);
        }
        return denied("you can approve only an access that you are allowed yourself");
    }

    if worker.app.config.enforcement.strict {
        approver::require_mfa(context, approver::MFA_AGE_S_MAX)?;
    }
    Ok(added_purpose)
}

/// A look at the inbox is no access, so it must not count in the metrics of decisions or in a replay.
fn would_allow(context: &Context<'_>, question: &AccessRequest<'_>) -> Result<bool, Refusal> {
    let rights = context.rights()?;
    let tables = context.worker.tables()?;
    if question.scheme.as_ref().is_some_and(|scheme| !tables.mounts.accepts_scheme(scheme, &question.mount)) {
        return Ok(false);
    }

    let verdict = rights.acl_for(question, Some(context.request))?;
    let Some(evaluator) = rights.rule_evaluator() else { return Ok(verdict.allowed) };
    let (outcome, _) = evaluator.simulate(&verdict, Some(context.request), question)?;
    Ok(outcome == Outcome::Allowed)
}

fn find(context: &Context<'_>, id: &str) -> Result<(Person, Access), Refusal> {
    let caller = Person::of(context)?;
    let access = ROWS.find(&mut Applied::of(context.worker)?, id)?;
    if !is_visible(context, &caller, &access)? {
        return Err(not_found());
    }
    Ok((caller, access))
}

fn is_visible(context: &Context<'_>, caller: &Person, access: &Access) -> Result<bool, Refusal> {
    Ok(approver::has_right(context, APPROVER_PATH)?
        || caller.is_same_caller(&mut Applied::of(context.worker)?, &access.requester)?)
}

pub(super) fn describe(context: &Context<'_>, caller: &Person, stored: &Access) -> Result<Request, Refusal> {
    let (access, standing) = judge(context, caller, stored)?;
    let stage = access.stage(context.worker.app.barrier.effective_now());
    let wanted = &access.wanted;
    let details = [
        ("secret", Some(wanted.uri.clone())),
        ("action", Some(wanted.action().name().to_owned())),
        ("destination", access.destination()),
        ("purpose", wanted.purpose.clone()),
        ("approval_adds_purpose", standing.as_ref().ok().cloned().flatten()),
        ("uses", Some(wanted.uses.to_string())),
        ("minutes", Some(wanted.minutes.to_string())),
        ("source", Some(access.source.clone())),
        ("bound_to", access.binding.jkt.clone().or_else(|| access.binding.x5t.clone())),
        ("grant", access.grant.map(|id| format!("gr_{}", String::from_utf8_lossy(&id.text())))),
        ("rejected_by", access.rejection.as_ref().map(|rejection| rejection.by.name.clone())),
        ("rejection", access.rejection.as_ref().map(|rejection| rejection.comment.clone())),
    ];

    let mut request = Request {
        id: access.id.clone(),
        kind: KIND.name.to_owned(),
        state: stage.name().to_owned(),
        open: stage.is_open(),
        requester: access.requester.describe(),
        reason: wanted.reason.clone(),
        summary: access.summary(),
        details: details.into_iter().filter_map(|(name, value)| Some(Detail::new(name, value?))).collect(),
        approvals: Approvals(access.approval.iter().map(|(approval, _)| approval.clone()).collect()).describe(),
        approvals_needed: 1,
        created_at: access.created.rfc3339(),
        deadline: stage.is_open().then(|| access.since.plus_seconds(WAIT_S).rfc3339()),
        sha256: sha256(&access)?,
        ..Request::default()
    };
    approver::set_standing(&mut request, standing.map(drop))?;
    Ok(request)
}

/// The hash of what an approver is shown. An approval must repeat it.
fn sha256(access: &Access) -> Result<String, Refusal> {
    let shown = serde_json::to_vec(&(&access.id, &access.requester.name, &access.wanted, &access.binding));
    Ok(hex::encode(Sha256::digest(shown.map_err(Refusal::internal)?)))
}
