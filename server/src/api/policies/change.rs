//! Handlers that create, activate and withdraw drafts, and roll back rules.

use std::sync::Arc;

use keyward_core::audit::record::Hashes;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::tables::rules::change::Maker;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::rows::{Origin, Version};
use keyward_core::tables::rules::{change, drafts, rows};
use keyward_wire::answer::Answer;
use serde_json::json;

use super::check::{self, Checked};
use super::{look, may_change, number, pv};
use crate::api::input::{Members, invalid};

/// Maximum length of a reason, in bytes.
const REASON_BYTES_MAX: usize = 512;

/// `POST /v1/policies/drafts`.
pub(super) async fn propose(context: &Context<'_>) -> Result<Answer, Refusal> {
    may_change(context)?;
    let body = Members::of(context.params.body(), &["changes", "base_version"])?;
    let changes = check::changes(body)?;
    let base = version(body, "base_version", "`base_version` must be a policy version, like \"pv_3\"")?;
    let checked = Checked::of(context, &context.worker.app.state::<Compiler>().changes, changes.clone()).await?;
    checked.demand(true)?;
    let base = base.unwrap_or(checked.base.version);
    if base != checked.base.version {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }
    let hashes = Hashes::of(&checked.edits, &checked.base);
    let by = name(context)?;
    context
        .write_answer(
            |draft| {
                context.note(|facts| facts.changed = Some(Box::new(hashes)));
                drafts::add(draft, base, &by, changes.clone())
            },
            |proposal| {
                let mut told = look::proposal(&proposal);
                if let (Some(told), serde_json::Value::Object(checked)) = (told.as_object_mut(), checked.told()) {
                    told.extend(checked);
                }
                Ok(Answer::bare(201, &told))
            },
        )
        .await
}

/// `POST /v1/policies/drafts/{id}/activate`.
pub(super) async fn activate(context: &Context<'_>, id: &str) -> Result<Answer, Refusal> {
    may_change(context)?;
    let force = flag(Members::of(context.params.body(), &["force"])?)?;
    let proposal = drafts::find(&mut look::seen(context, &*context.keys()?), id)?;
    let checked = Checked::of(context, &context.worker.app.state::<Compiler>().changes, proposal.changes).await?;
    if proposal.base_version != checked.base.version {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }
    checked.demand(force)?;
    let maker = Maker { by: name(context)?, origin: Origin::Draft(proposal.id.clone()), reason: None };
    put_in_force(context, &checked, &maker, Some(id)).await
}

/// `POST /v1/policies/drafts/{id}/withdraw`.
pub(super) async fn withdraw(context: &Context<'_>, id: &str) -> Result<Answer, Refusal> {
    may_change(context)?;
    Members::of(context.params.body(), &[])?;
    context
        .write_answer(
            |draft| {
                let proposal = drafts::find(draft, id)?;
                drafts::remove(draft, &proposal.id)
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

/// `POST /v1/policies/rollback`.
pub(super) async fn roll_back(context: &Context<'_>) -> Result<Answer, Refusal> {
    may_change(context)?;
    let body = Members::of(context.params.body(), &["to", "reason", "force"])?;
    let force = flag(body)?;
    let to = version(body, "to", "`to` must be a policy version, like \"pv_3\"")?;
    let reason = body.text("reason", "`reason` must be a string")?.map(std::borrow::Cow::into_owned);
    if reason.as_ref().is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
        return Err(invalid("`reason` must be at most 512 bytes"));
    }
    let permit = context.worker.app.state::<Compiler>().changes.acquire().await?;
    let (keys, base) = (context.keys()?, Arc::clone(&context.worker.tables()?.rules));
    let now = base.version;
    // Consecutive rollbacks go further back, rather than undoing each other.
    let standing = rows::version(&mut look::seen(context, &keys), now)?;
    let now_is = standing.map_or(now, |version| if let Origin::Rollback(to) = version.origin { to } else { now });
    let to = to.or(now_is.checked_sub(1)).filter(|to| *to < now);
    let to = to.ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))?;
    let edits = change::back(&mut look::seen(context, &keys), now, to)?;
    drop(keys);
    let checked = Checked::back(context, permit, &base, edits).await?;
    checked.demand(force)?;
    let maker = Maker { by: name(context)?, origin: Origin::Rollback(to), reason };
    put_in_force(context, &checked, &maker, None).await
}

async fn put_in_force(
    context: &Context<'_>,
    checked: &Checked,
    maker: &Maker,
    from: Option<&str>,
) -> Result<Answer, Refusal> {
    // The caller may have lost permission while the change was queued or being checked.
    may_change(context)?;
    checked.offer_compiled();
    let decide = |draft: &mut keyward_state::Draft<'_>| {
        if let Some(id) = from {
            drafts::find(draft, id)?;
            drafts::remove(draft, id)?;
        }
        let version = change::apply(draft, checked.base.version, &checked.edits, maker)?;
        context.note(|facts| {
            facts.changed = Some(Box::new(version.hashes()));
            facts.details.get_or_insert_default().policy_version = Some(pv(version.number).into());
        });
        Ok(version)
    };
    let told = |version: Version| Ok(Answer::bare(200, &json!({ "version": pv(version.number) })));
    context.write_answer(decide, told).await
}

/// The caller's name, as recorded in versions.
fn name(context: &Context<'_>) -> Result<String, Refusal> {
    Ok(context.session()?.token.display_name.clone())
}

fn flag(body: Members<'_>) -> Result<bool, Refusal> {
    match body.get("force").map(|raw| raw.text()) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(invalid("`force` must be true or false")),
    }
}

fn version(body: Members<'_>, member: &str, why: &'static str) -> Result<Option<u64>, Refusal> {
    let Some(text) = body.text(member, why)? else { return Ok(None) };
    number(&text).map(Some).ok_or_else(|| invalid(why))
}
