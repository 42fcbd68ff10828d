//! Approves, rejects and withdraws drafts, for the rules API and the inbox alike.

use keyward_api::approvals::Answer;
use keyward_api::routes::policies::{APPROVE_DRAFT, REJECT_DRAFT, WITHDRAW_DRAFT};
use keyward_approvals::{Applied, Approval, Person, State, approver};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_model::event::EventKind;
use keyward_notifications::enqueue;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::state::{DraftState, Event, Return};
use super::{Current, Review};
use crate::{reason, require_write};

/// `POST /v1/policies/drafts/{id}/approve`.
pub(crate) async fn approve_route(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    approver::require_right(context, approver::CHANGES_PATH)?;
    context.worker.check_may_administer(context.session()?)?;
    let request = context.input(&APPROVE_DRAFT)?;
    let answer = Answer { sha256: request.sha256, reason: reason(request.reason)?.unwrap_or_default() };

    let person = check_approver(context, &Current::read(context, id)?, Some(&answer.sha256))?;
    let decide = |draft: &mut Draft<'_>| approve(context, draft, id, &person, &answer);
    context.write_with_response(decide, |review| respond(&APPROVE_DRAFT, &review.describe(None, false))).await
}

/// `POST /v1/policies/drafts/{id}/reject`.
pub(crate) async fn reject_route(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    approver::require_right(context, approver::CHANGES_PATH)?;
    let request = context.input(&REJECT_DRAFT)?;
    let given = reason(request.reason)?.filter(|text| !text.trim().is_empty());
    let given = given.ok_or(Refusal::explained(Problem::REASON_REQUIRED, "a rejection needs a `reason`"))?;

    let person = Person::of(context)?;
    let decide = |draft: &mut Draft<'_>| reject(context, draft, id, &person, &given);
    context.write_with_response(decide, |review| respond(&REJECT_DRAFT, &review.describe(None, false))).await
}

/// `POST /v1/policies/drafts/{id}/withdraw`.
pub(crate) async fn withdraw_route(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    context.input(&WITHDRAW_DRAFT)?;
    let person = Person::of(context)?;
    let decide = |draft: &mut Draft<'_>| withdraw(context, draft, id, &person);
    context.write_with_response(decide, |_| respond(&WITHDRAW_DRAFT, &())).await
}

/// Checks that the caller may approve the draft now, which they were shown with `sha256`, and returns the caller.
pub(super) fn check_approver(
    context: &Context<'_>,
    current: &Current,
    sha256: Option<&str>,
) -> Result<Person, Refusal> {
    let person = approver::of_changes(context)?;
    let review = &current.review;
    check_content(current, sha256)?;
    review.approvals.check(&mut Applied::of(context.worker)?, &review.authors, &person, Problem::SELF_APPROVAL)?;
    // Last, so that nobody is asked for a second factor who could not approve with one.
    approver::require_mfa_for_changes(context)?;
    Ok(person)
}

fn check_content(current: &Current, sha256: Option<&str>) -> Result<(), Refusal> {
    current.review.after(Event::Approve)?;
    if let Some(shown) = sha256 {
        approver::check_hash(shown, &current.review.content.sha256)?;
    }
    if !current.is_base_active {
        return Err(Return::BaseMoved.refusal());
    }
    Ok(())
}

/// Adds the approval of a person who has passed [`check_approver`].
pub(super) fn approve(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    id: &str,
    person: &Person,
    answer: &Answer,
) -> Result<Review, Refusal> {
    // The draft may have been edited since `check_approver`.
    let current = Current::for_update(context, draft, id)?;
    check_content(&current, Some(&answer.sha256))?;

    let mut review = current.review;
    review.approvals.add(draft, &review.authors, person, &answer.reason, Problem::SELF_APPROVAL)?;

    // This approval may complete the quorum. The base is the active version, as checked above.
    let base = review.content.base_version;
    let mut review = review.settle(context.worker, draft, base)?.review;
    record(context, draft, &mut review, (EventKind::PolicyApproved, "policy_approve"))?;

    let next = if review.state == DraftState::Approved { "authz policy activate" } else { "approvals approve" };
    let notification = (review.notification("approval.approved", "A change of rules got an approval"))
        .field("approver", &person.name)
        .field("approvals", format!("{} of {}", review.approvals.count(), review.needed))
        .command(format!("keyward {next} {}", review.id));
    enqueue(draft, &notification)?;
    Ok(review)
}

/// Rejects a draft. It grants nothing, so the approvers' right is enough.
pub(super) fn reject(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    id: &str,
    person: &Person,
    reason: &str,
) -> Result<Review, Refusal> {
    let mut review = Current::for_update(context, draft, id)?.review;
    review.state = review.after(Event::Reject)?;
    review.rejection = Some(Approval { by: person.clone(), at: draft.time(), comment: reason.to_owned() });
    record(context, draft, &mut review, (EventKind::PolicyRejected, "policy_approve"))?;

    let notification = review.notification("approval.rejected", "A change of rules was rejected");
    enqueue(draft, &notification.field("rejected_by", &person.name).field("reason", reason))?;
    Ok(review)
}

pub(super) fn withdraw(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    id: &str,
    person: &Person,
) -> Result<Review, Refusal> {
    let mut review = Current::for_update(context, draft, id)?.review;
    let next = review.after(Event::Withdraw)?;
    review.require_author(draft, person)?;

    // Approvers have heard only of a draft that was submitted.
    if review.state != DraftState::Draft {
        enqueue(draft, &review.notification("approval.withdrawn", "A change of rules was withdrawn"))?;
    }

    review.state = next;
    record(context, draft, &mut review, (EventKind::PolicyWithdrawn, "policy_write"))?;
    Ok(review)
}

fn record(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    review: &mut Review,
    (kind, action): (EventKind, &'static str),
) -> Result<(), Refusal> {
    context.update_audit(|audit| {
        audit.set(kind, action, "system");
        review.audit(audit);
    });
    review.store(draft)
}
