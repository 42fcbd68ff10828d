//! Handlers that create, activate and withdraw drafts, and roll back rules.

use std::sync::Arc;

use keyward_core::audit::record::ChangeHashes;
use keyward_core::error::{Problem, Refusal};
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::rules::change::VersionInfo;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::rows::{Origin, Version};
use keyward_core::tables::rules::{change, drafts, rows};
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::check::{self, CheckedChange};
use super::{number, read, require_write, version_name};
use crate::api::input::{Members, invalid};

/// Maximum length of a reason, in bytes.
const REASON_BYTES_MAX: usize = 512;
/// The first data format in which a JSON policy needs no `id`. An older node could not read the document, and would
/// reject all requests for secrets.
const DEFAULT_IDS_FORMAT: u32 = 6;

/// `POST /v1/policies/drafts`.
pub(super) async fn propose(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    let body = Members::of(context.params.body(), &["changes", "base_version"])?;
    let changes = check::changes(body)?;
    let base = version(body, "base_version", "`base_version` must be a policy version, like \"pv_3\"")?;
    let checked = CheckedChange::of(context, &context.worker.app.state::<Compiler>().changes, changes.clone()).await?;
    checked.require_valid(true)?;
    let base = base.unwrap_or(checked.base.version);
    if base != checked.base.version {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }
    let hashes = ChangeHashes::of(&checked.edits, &checked.base);
    let by = caller_name(context)?;
    context
        .write_with_response(
            |draft| {
                context.update_audit(|audit_context| audit_context.changed = Some(Box::new(hashes)));
                drafts::add(draft, base, &by, changes.clone())
            },
            |proposal| {
                let mut response = read::proposal(&proposal);
                if let (Some(response), serde_json::Value::Object(checked)) =
                    (response.as_object_mut(), checked.to_json())
                {
                    response.extend(checked);
                }
                Ok(ApiResponse::bare(201, &response))
            },
        )
        .await
}

/// `POST /v1/policies/drafts/{id}/activate`.
pub(super) async fn activate(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    let force = flag(Members::of(context.params.body(), &["force"])?)?;
    let proposal = drafts::find(&mut read::rules_view(context, &*context.keys()?), id)?;
    let checked = CheckedChange::of(context, &context.worker.app.state::<Compiler>().changes, proposal.changes).await?;
    if proposal.base_version != checked.base.version {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }
    checked.require_valid(force)?;
    let maker = VersionInfo { by: caller_name(context)?, origin: Origin::Draft(proposal.id.clone()), reason: None };
    activate_checked(context, &checked, &maker, Some(id)).await
}

/// `POST /v1/policies/drafts/{id}/withdraw`.
pub(super) async fn withdraw(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    Members::of(context.params.body(), &[])?;
    context
        .write_with_response(
            |draft| {
                let proposal = drafts::find(draft, id)?;
                drafts::remove(draft, &proposal.id)
            },
            |()| Ok(ApiResponse::no_content()),
        )
        .await
}

/// `POST /v1/policies/rollback`.
pub(super) async fn roll_back(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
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
    let active_version = rows::version(&mut read::rules_view(context, &keys), now)?;
    let effective =
        active_version.map_or(now, |version| if let Origin::Rollback(to) = version.origin { to } else { now });
    let to = to.or(effective.checked_sub(1)).filter(|to| *to < now);
    let to = to.ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))?;
    let edits = change::rollback_edits(&mut read::rules_view(context, &keys), now, to)?;
    drop(keys);
    let checked = CheckedChange::rollback(context, permit, &base, edits).await?;
    checked.require_valid(force)?;
    let maker = VersionInfo { by: caller_name(context)?, origin: Origin::Rollback(to), reason };
    activate_checked(context, &checked, &maker, None).await
}

async fn activate_checked(
    context: &Context<'_>,
    checked: &CheckedChange,
    maker: &VersionInfo,
    from: Option<&str>,
) -> Result<ApiResponse, Refusal> {
    // The caller may have lost permission while the change was queued or being checked.
    require_write(context)?;
    checked.offer_compiled();
    let decide = |draft: &mut keyward_state::Draft<'_>| {
        if let Some(id) = from {
            drafts::find(draft, id)?;
            drafts::remove(draft, id)?;
        }
        if checked.has_default_ids() {
            formats::require(draft, DEFAULT_IDS_FORMAT).map_err(|refusal| match refusal {
                Refusal::Malformed(_) => invalid(
                    "not every member of the cluster can read a policy without `id`: add one, or upgrade keyward there; `keyward operator formats` shows where",
                ),
                other => other,
            })?;
        }
        let version = change::apply(draft, checked.base.version, &checked.edits, maker)?;
        context.update_audit(|audit_context| {
            audit_context.changed = Some(Box::new(version.hashes()));
            audit_context.details.get_or_insert_default().policy_version = Some(version_name(version.number).into());
        });
        Ok(version)
    };
    let response = |version: Version| Ok(ApiResponse::bare(200, &json!({ "version": version_name(version.number) })));
    context.write_with_response(decide, response).await
}

/// The caller's name, as recorded in versions.
fn caller_name(context: &Context<'_>) -> Result<String, Refusal> {
    Ok(context.session()?.token.display_name.clone())
}

fn flag(body: Members<'_>) -> Result<bool, Refusal> {
    match body.get("force").map(|raw| raw.text()) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(invalid("`force` must be true or false")),
    }
}

fn version(body: Members<'_>, member: &str, message: &'static str) -> Result<Option<u64>, Refusal> {
    let Some(text) = body.text(member, message)? else { return Ok(None) };
    number(&text).map(Some).ok_or_else(|| invalid(message))
}
