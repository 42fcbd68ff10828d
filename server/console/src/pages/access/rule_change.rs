//! Reviews a change of rules, and saves it as a draft, submits it or puts it in force.
//!
//! Rules are the Cedar policies, and a draft is a stored set of changes to them. `review` has the server validate the
//! change, and shows who gains or loses rights. `save` always writes a draft first, and then advances it if asked to.

use askama::Template;
use keyward_api::error::Code;
use keyward_api::policies::{Diagnostic, Effect, PolicyChange, PolicyChangeRequest, Validation};
use keyward_api::routes::policies::{CREATE_DRAFT, EDIT_DRAFT, VALIDATE_POLICIES, WITHDRAW_DRAFT};

use super::editor::{Edit, Finding, Line, conflict, difference};
use super::{drafts, rules};
use crate::call::Failure;
use crate::context::Context;
use crate::reply::{Outcome, Reply};

/// Maximum number of gains, of losses, of errors and of warnings that are shown.
const SHOWN_MAX: usize = 200;

/// The server's judgement of a change.
pub(super) struct Verdict {
    pub(super) errors: Vec<Finding>,
    pub(super) warnings: Vec<Finding>,
    /// The verb and the tone of each right that is gained or lost.
    pub(super) effects: Vec<(&'static str, &'static str, Effect)>,
    pub(super) effects_omitted: usize,
    pub(super) validation: Validation,
}

impl Verdict {
    /// Validates the `changes` and `tests` of `content`.
    pub(super) async fn ask(context: &Context, content: &PolicyChangeRequest) -> Result<Self, Failure> {
        let validation = context.call(VALIDATE_POLICIES.with(content)).await?;
        let general = |message: &str| Finding::new(message, "", None, None);
        let located = |found: &Diagnostic| {
            let change = content.changes.iter().find(|change| found.name.as_ref() == Some(&change.name));
            let source = change.and_then(|change| change.text.as_deref()).unwrap_or_default();
            let number = |number: Option<u64>| number.and_then(|number| usize::try_from(number).ok());
            Finding::new(&found.text, source, number(found.line), number(found.column))
        };

        let errors = validation.errors.iter().chain(&validation.lints).map(located);
        let errors = errors.chain(validation.failed_tests.iter().map(|message| general(message)));
        let is_lint = |found: &Diagnostic| validation.lints.iter().any(|lint| lint.text == found.text);
        let warnings = validation.warnings.iter().filter(|found| !is_lint(found)).map(located);

        let gains = &validation.effects.gains;
        let loses = &validation.effects.loses;
        let lost = loses.iter().take(SHOWN_MAX).map(|effect| ("loses", "bad", effect.clone()));
        let gained = gains.iter().take(SHOWN_MAX).map(|effect| ("gains", "ok", effect.clone()));
        let effects: Vec<_> = gained.chain(lost).collect();
        let errors = errors.take(SHOWN_MAX).collect();
        let warnings = warnings.take(SHOWN_MAX).collect();
        let effects_omitted = gains.len() + loses.len() - effects.len();
        Ok(Self { errors, warnings, effects, effects_omitted, validation })
    }
}

#[derive(Template)]
#[template(path = "access/rule_review.html")]
struct Review {
    edit: Edit,
    verdict: Verdict,
    concurrent_change: &'static str,
    lines: Vec<Line>,
}

/// The change of the form, with the other changes and the tests of the draft that it edits.
async fn content(context: &Context, edit: &Edit) -> Result<PolicyChangeRequest, Failure> {
    let mut content = drafts::edited(context).await?.into_change();
    content.changes.retain(|change| change.name != edit.name);
    let text = (!edit.is_removal).then(|| edit.text.clone());
    let remove = edit.is_removal.then_some(true);
    content.changes.push(PolicyChange { name: edit.name.clone(), text, language: None, remove });
    Ok(content)
}

pub(super) async fn review(context: &Context) -> Outcome {
    let edit = Edit::typed(context)?;
    let verdict = Verdict::ask(context, &content(context, &edit).await?).await?;
    // Read second: a change in between then makes saving fail, instead of being overwritten unseen.
    let current = if verdict.validation.valid { rules::read(context, &edit.name).await? } else { None };
    let lines = difference(current.as_deref().unwrap_or_default(), edit.after());
    let concurrent_change = edit.concurrent_change(context, current.as_deref());
    Reply::fragment(&Review { edit, verdict, concurrent_change, lines })
}

pub(super) async fn save(context: &Context) -> Outcome {
    let edit = Edit::reviewed(context)?;
    edit.require_no_conflict(context, rules::read(context, &edit.name).await?.as_deref())?;

    let body = content(context, &edit).await?.to_draft(Some(context.param("base_version").into()));
    let edited = context.param("draft");
    let call = if edited.is_empty() { CREATE_DRAFT.with(&body) } else { EDIT_DRAFT.at([edited], &body) };
    let id = context.call(call).await.map_err(reworded)?.draft.id;
    if context.param("step") == "draft" {
        return Ok(Reply::done(drafts::link(&id), "The draft is saved. It is not in force."));
    }

    let outcome = drafts::advance(context, &id).await;
    if outcome.is_err() && edited.is_empty() {
        // The form still has the text. If this fails too, the list of rules shows the draft.
        drop(context.call(WITHDRAW_DRAFT.at([&id], &())).await);
    }

    outcome
}

/// Rewords the refusal that a person can resolve in the form.
pub(super) fn reworded(failure: Failure) -> Failure {
    if failure.is(Code::POLICY_VERSION_CONFLICT) { conflict() } else { failure }
}
