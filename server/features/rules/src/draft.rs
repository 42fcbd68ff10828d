//! Handlers that create, edit and submit drafts.

use keyward_api::policies::{DraftRequest, ValidatedDraft, Validation};
use keyward_api::routes::policies::{CREATE_DRAFT, EDIT_DRAFT, SUBMIT_DRAFT};
use keyward_approvals::{Approvals, Person, Settings};
use keyward_core::audit::record::ChangeHashes;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::drafts::{self, Proposal, ProposedChange};
use keyward_core::tables::rules::rows;
use keyward_notifications::enqueue;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

use super::check::{self, CheckedChange};
use super::review::state::{DraftState, Event, Return};
use super::review::{self, Content, Current, Review, cases, lints};
use super::{caller_name, check_if_match, read, reason, require_write, version};

const INVALID_BASE: &str = "`base_version` must be a policy version, like \"pv_3\"";

/// A valid change, ready to be stored as a draft.
pub(super) struct Prepared {
    changes: Vec<ProposedChange>,
    checked: CheckedChange,
    content: Content,
    caller: Person,
}

/// `POST /v1/policies/drafts`.
pub(super) async fn create(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    let (prepared, validation) = prepare(context, context.input(&CREATE_DRAFT)?).await?;
    let decide = |draft: &mut Draft<'_>| prepared.add(context, draft);
    context.write_with_response(decide, |stored| respond(&CREATE_DRAFT, &validated(&stored, &validation))).await
}

/// `PUT /v1/policies/drafts/{id}`.
pub(super) async fn edit(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    // This only saves compiling. The command checks the state again.
    Current::read(context, id)?.review.after(Event::Edit)?;

    let (prepared, validation) = prepare(context, context.input(&EDIT_DRAFT)?).await?;

    let decide = |draft: &mut Draft<'_>| {
        let mut review = Current::for_update(context, draft, id)?.review;
        let next = review.after(Event::Edit)?;
        if review.state == DraftState::InReview {
            review.require_author(draft, &prepared.caller)?;
        }

        // The approvals were given for the earlier text.
        review.state = next;
        review.approvals = Approvals::default();
        review.returned = None;

        let proposal = drafts::replace(draft, id, prepared.checked.base.version, prepared.changes.clone())?;
        prepared.store(context, draft, &proposal, &mut review)?;
        Ok((proposal, review))
    };
    context.write_with_response(decide, |stored| respond(&EDIT_DRAFT, &validated(&stored, &validation))).await
}

/// `POST /v1/policies/drafts/{id}/submit`.
pub(super) async fn submit(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    let request = context.input(&SUBMIT_DRAFT)?;
    let given = reason(request.reason)?.unwrap_or_default();

    let seen = Current::read(context, id)?.review;
    seen.after(Event::Submit)?;

    let proposal = read::proposal(context, id)?;
    let prepared = Prepared::of(context, proposal.changes.clone(), seen.content.tests.clone()).await?;
    check_if_match(context, prepared.checked.base.version)?;
    if seen.content.base_version != prepared.checked.base.version {
        return Err(Return::BaseMoved.refusal());
    }

    if seen.needed > 0 {
        lints::require_none(context, &prepared.checked).await?;
    }
    cases::require_passing(context, &prepared.checked, &seen.content.tests).await?;

    let decide = |draft: &mut Draft<'_>| {
        let Current { mut review, is_base_active, .. } = Current::for_update(context, draft, id)?;
        let next = review.after(Event::Submit)?;
        review.require_author(draft, &prepared.caller)?;
        if !is_base_active {
            return Err(Return::BaseMoved.refusal());
        }
        // The checks above hold only for the text that they saw, and left out the lints if no approval was needed.
        if review.content.sha256 != seen.content.hash(&proposal) || (review.needed > 0 && seen.needed == 0) {
            return Err(changed_meanwhile());
        }

        review.state = next;
        review.returned = None;
        review.submitted = Some(draft.now());
        review.reason = given.clone();
        prepared.store(context, draft, &proposal, &mut review)?;

        let notification = (review.notification("approval.requested", "A change of rules waits for approval"))
            .field("reason", &given)
            .field("approvals_needed", review.needed)
            .command(format!("keyward approvals approve {}", review.id));
        enqueue(draft, &notification)?;
        Ok(review)
    };
    context.write_with_response(decide, |review| respond(&SUBMIT_DRAFT, &review.describe(Some(&proposal), true))).await
}

/// The error for a draft or setting that changed between the checks of a request and its command.
pub(super) fn changed_meanwhile() -> Refusal {
    let text = "the draft or the settings of approvals changed during this request: read the draft, and try again";
    Refusal::explained(Problem::APPROVAL_STATE_CONFLICT, text)
}

impl Prepared {
    /// Checks a change.
    ///
    /// # Errors
    /// It is invalid, or too many others wait.
    pub(super) async fn of(
        context: &Context<'_>,
        changes: Vec<ProposedChange>,
        tests: Vec<Value>,
    ) -> Result<Self, Refusal> {
        let checked =
            CheckedChange::of(context, &context.worker.app.state::<Compiler>().changes, changes.clone()).await?;
        // A draft changes nobody's access, so `force` is asked for only at its activation.
        checked.require_valid()?;

        let content = Content { tests, ..Content::examine(context, &checked).await? };
        Ok(Self { changes, checked, content, caller: Person::of(context)? })
    }

    /// Stores the change as a new draft.
    pub(super) fn add(&self, context: &Context<'_>, draft: &mut Draft<'_>) -> Result<(Proposal, Review), Refusal> {
        let proposal = drafts::add(draft, self.checked.base.version, &caller_name(context)?, self.changes.clone())?;
        review::make_room(draft)?;
        let mut review = Review::new(&proposal);
        self.store(context, draft, &proposal, &mut review)?;
        Ok((proposal, review))
    }

    /// The id of an open draft of the caller that has the same change.
    pub(super) fn find_own(&self, draft: &mut Draft<'_>) -> Result<Option<String>, Refusal> {
        let active = rows::head(draft)?.version;
        for review in review::REVIEWS.all(draft)? {
            let Content { base_version, before, after, .. } = review.content;
            if review.state.is_open()
                && (base_version, before, after) == (active, self.content.before, self.content.after)
                && review.has_author(draft, &self.caller)?
                && drafts::find(draft, &review.id)?.changes == self.changes
            {
                return Ok(Some(review.id));
            }
        }

        Ok(None)
    }

    /// Gives a review this content, and stores it unless the draft needs neither approvals nor tests.
    fn store(
        &self,
        context: &Context<'_>,
        draft: &mut Draft<'_>,
        proposal: &Proposal,
        review: &mut Review,
    ) -> Result<(), Refusal> {
        let settings = Settings::load(draft)?;
        review.needed = self.content.quorum(&settings);

        let is_plain = !settings.is_on() && self.content.tests.is_empty() && review.submitted.is_none();
        if review.is_stored() || !is_plain {
            review.content = self.content.clone().with_proposal(proposal);
            review.add_author(draft, &self.caller)?;
        } else {
            review.content = Content::default().with_proposal(proposal);
        }

        context.name_object(&format!("policies/drafts/{}", review.id), "");
        context.update_audit(|audit| {
            audit.changed = Some(Box::new(ChangeHashes { before: self.content.before, after: self.content.after }));
            review.audit(audit);
        });
        review.store(draft)
    }
}

/// Checks the content of a new or edited draft. Also returns the result of its validation.
async fn prepare(context: &Context<'_>, request: DraftRequest) -> Result<(Prepared, Validation), Refusal> {
    let changes = check::changes(request.changes)?;
    cases::check(&request.tests)?;
    let base = version(request.base_version.as_deref(), INVALID_BASE)?;

    let prepared = Prepared::of(context, changes, request.tests).await?;
    check_if_match(context, prepared.checked.base.version)?;
    if base.is_some_and(|base| base != prepared.checked.base.version) {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }

    let validation = prepared.checked.report(context, &prepared.content.tests).await?;
    Ok((prepared, validation))
}

fn validated((proposal, review): &(Proposal, Review), validation: &Validation) -> ValidatedDraft {
    ValidatedDraft::new(review.describe(Some(proposal), review.is_stored()), validation.clone())
}
