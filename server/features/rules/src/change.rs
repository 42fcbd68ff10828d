//! Activates drafts.

use keyward_api::policy_steps::{ActivatedVersion, ActivationRequest};
use keyward_api::routes::policies::ACTIVATE_DRAFT;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::tables::rules::change;
use keyward_core::tables::rules::change::VersionInfo;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::rows::{Origin, Version};
use keyward_notifications::{Notification, enqueue};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::check::CheckedChange;
use super::draft::changed_meanwhile;
use super::review::state::Event;
use super::review::{Current, cases, entries};
use super::{caller_name, check_if_match, read, require_write, version_name};

/// `POST /v1/policies/drafts/{id}/activate`.
pub(super) async fn activate(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    let ActivationRequest { force } = context.input(&ACTIVATE_DRAFT)?;

    // Compiling is too slow for a command, so the checks come first, and the command confirms the draft's hash.
    let seen = Current::read(context, id)?.review;
    seen.after(Event::Activate)?;
    let proposal = read::proposal(context, id)?;
    let sha256 = seen.content.hash(&proposal);

    let checked = CheckedChange::of(context, &context.worker.app.state::<Compiler>().changes, proposal.changes).await?;
    check_if_match(context, checked.base.version)?;
    if seen.content.base_version != checked.base.version {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }
    checked.require_valid()?;
    checked.require_no_lockout(&force)?;
    if !entries::only_narrows(context, &checked)? {
        context.worker.check_may_administer(context.session()?)?;
    }

    // A draft that needs approvals has passed its tests when it was submitted.
    if seen.needed == 0 {
        cases::require_passing(context, &checked, &seen.content.tests).await?;
    }

    let reason = Some(seen.reason).filter(|reason| !reason.is_empty());
    let info = VersionInfo { by: caller_name(context)?, origin: Origin::Draft(proposal.id), reason };
    let has_only_entries = !entries::documents(context, &checked)?.is_empty();
    prepare(context, &checked)?;

    let decide = |draft: &mut Draft<'_>| {
        let mut review = Current::for_update(context, draft, id)?.review;
        review.state = review.after(Event::Activate)?;

        if review.content.sha256 != sha256 {
            return Err(changed_meanwhile());
        }
        if review.needed > 0 && review.content.mounts != checked.mounts() {
            let text = "the mounts or people that the draft names have changed since its approval: write it again";
            return Err(Refusal::explained(Problem::APPROVAL_STALE, text));
        }

        context.update_audit(|audit| review.audit(audit));
        let version = apply(context, draft, &checked, &info)?;
        review.version = Some(version.number);
        review.store(draft)?;

        if version.number != checked.base.version {
            // The name of an entry's document tells people nothing.
            let summary = if has_only_entries { in_words(context) } else { review.content.summary.clone() };
            let approvers: Vec<&str> = review.approvals.0.iter().map(|approval| approval.by.name.as_str()).collect();
            let notification = Notification::new("policy.activated", "The rules were changed")
                .field("id", id)
                .field("version", version_name(version.number))
                .field("by", &info.by)
                .field("summary", summary)
                .field("approvers", approvers.join(", "));
            enqueue(draft, &notification)?;
        }

        Ok(version)
    };

    let response = |version: Version| respond(&ACTIVATE_DRAFT, &activated(version.number));
    context.write_with_response(decide, response).await
}

/// The sentences that [`apply`] has put into the audit record.
fn in_words(context: &Context<'_>) -> String {
    let audit = context.audit().borrow();
    let texts: Vec<_> = audit.sentences.iter().map(|sentence| entries::without_addresses(&sentence.text)).collect();
    texts.join("; ")
}

/// The last step before the command that calls [`apply`].
pub(super) fn prepare(context: &Context<'_>, checked: &CheckedChange) -> Result<(), Refusal> {
    // The caller may have lost permission while the change was queued or being checked.
    require_write(context)?;
    checked.offer_compiled();
    Ok(())
}

/// Writes the next version, and names it in the audit record.
pub(super) fn apply(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    checked: &CheckedChange,
    info: &VersionInfo,
) -> Result<Version, Refusal> {
    let sentences = super::sentences::of(context.worker, draft, checked)?;
    context.audit().borrow_mut().sentences.extend(sentences);

    let version = change::apply(draft, checked.base.version, &checked.edits, info)?;
    context.update_audit(|audit_context| {
        audit_context.changed = Some(Box::new(version.hashes()));
        audit_context.details.get_or_insert_default().policy_version = Some(version_name(version.number).into());
    });
    Ok(version)
}

/// The response that names the active version.
pub(super) fn activated(number: u64) -> ActivatedVersion {
    ActivatedVersion { version: version_name(number) }
}
