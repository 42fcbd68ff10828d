//! Token revocation.

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::{TokenKind, expired, reaper};
use keyward_core::pipeline::context::Context;
use keyward_core::rows::Applied;
use keyward_leases::irrevocable;
use keyward_model::Table;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::{accessor_parameter, by_accessor, last_root, refuse_batch, token_parameter};
use crate::members::require_right;
use crate::text::tidy_started;

const BATCH: &str = "batch tokens cannot be revoked";
const NO_TOKEN: &str = "missing token ID";

/// The scope of a revocation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RevokeScope {
    /// The token and all its descendants.
    Tree,
    /// Only the token; its children become orphans.
    TokenOnly,
}

/// Revokes the token in the parameters.
pub(super) async fn revoke(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let key = key_of_parameter(context)?;
    audit_as_revocation(context);

    // Vault confirms any text.
    if context.request.is_from_keyward() && context.worker.session_to_revoke(&key)?.is_none() {
        context.write_step(|draft| token::revoke_tree(draft, &key)).await?;
        return Ok(ApiResponse::with_warnings(vec!["No token found".to_owned()]));
    }
    revoke_tree(context, &key).await
}

/// Revokes a token and keeps its children. Unlike Vault, it also takes an accessor, for a token that nobody has.
pub(super) async fn revoke_orphan(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let has_token = token_parameter(context)?.is_some();
    if !has_token && !context.params.is_set("accessor") {
        return Err(Refusal::malformed(NO_TOKEN));
    }

    // The children would outlive the token whose revocation should end them.
    if !context.permit.sudo() {
        return Err(Refusal::malformed_as(Code::NEEDS_SUDO, "root or sudo privileges required to revoke and orphan"));
    }

    let key = if has_token {
        key_of_parameter(context)?
    } else {
        require_right(context, Operation::Update, "auth/token/revoke-accessor")?;
        by_accessor(context)?.ok_or_else(|| Refusal::malformed(not_found()))?.key
    };
    audit_as_revocation(context);
    revoke_and_orphan(context, &key).await
}

fn key_of_parameter(context: &Context<'_>) -> Result<[u8; 32], Refusal> {
    let given = token_parameter(context)?.ok_or(Refusal::malformed(NO_TOKEN))?;
    refuse_batch(context, given.expose(), BATCH)?;
    Ok(token::key_of(&*context.keys()?, given.expose()))
}

/// Revokes the caller's own token, ignoring any `token` parameter.
pub(super) async fn revoke_self(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if context.session()?.token.external.is_some() {
        return crate::external::deny_own(context).await;
    }
    refuse_batch(context, context.request.token().unwrap_or_default(), BATCH)?;
    revoke_tree(context, &context.session()?.key).await
}

/// Revokes a token by accessor.
pub(super) async fn revoke_accessor(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let accessor = accessor_parameter(context)?;
    let key = context.worker.token_key_by_accessor(&accessor)?;
    if let Some(key) = key {
        if let Some(session) = context.worker.session_by_key(&key)? {
            // An invitation has the same kind, but no policy and no content.
            if session.token.kind == TokenKind::Wrapping && !session.token.policies.is_empty() {
                return revoke_link(context, &key).await;
            }
            return revoke_tree(context, &key).await;
        }

        // It may count as expired only because the clock is ahead.
        audit_as_revocation(context);
        context.write_step(|draft| token::revoke_tree(draft, &key)).await?;
    }

    let is_remembered = expired::all(&mut Applied::of(context.worker)?)?.iter().any(|token| token.accessor == accessor);
    if is_remembered {
        audit_as_revocation(context);
        context.write_step(|draft| expired::forget(draft, &accessor)).await?;
    }
    if context.request.is_from_keyward() && (key.is_some() || is_remembered) {
        return Ok(ApiResponse::no_content());
    }
    Ok(ApiResponse::with_warnings(vec![not_found()]))
}

/// Removes expired tokens before responding. The response is Vault's, although Vault only starts the cleanup.
pub(crate) async fn tidy(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit| audit.set(EventKind::SysConfig, "administer", "token"));
    while reaper::reap(context.worker, reaper::REAP_ROWS_MAX).await? > 0 {}
    Ok(tidy_started())
}

async fn revoke_tree(context: &Context<'_>, key: &[u8; 32]) -> Result<ApiResponse, Refusal> {
    audit_as_revocation(context);
    name_in_audit(context, key)?;
    last_root::check_not_last(context, key, RevokeScope::Tree).await?;
    let warnings = irrevocable::of_owner(context.worker, key, true);
    context
        .write_with_response(
            |draft| token::revoke_tree(draft, key),
            |()| Ok(ApiResponse::no_content().and_warn(warnings.clone())),
        )
        .await
}

/// Succeeds without a warning only if nobody has opened the link. Incidents depend on that.
async fn revoke_link(context: &Context<'_>, key: &[u8; 32]) -> Result<ApiResponse, Refusal> {
    audit_as_revocation(context);
    name_in_audit(context, key)?;
    let revoke = |draft: &mut Draft<'_>| {
        let is_unopened = draft.get(Table::Wrapped, key)?.is_some();
        token::revoke_tree(draft, key)?;
        Ok(if is_unopened { Vec::new() } else { vec![not_found()] })
    };
    context.write_with_response(revoke, |warnings| Ok(ApiResponse::with_warnings(warnings))).await
}

fn not_found() -> String {
    "No token found with this accessor".to_owned()
}

/// Orphans the children, in as many commands as needed, and revokes the token in the last one.
async fn revoke_and_orphan(context: &Context<'_>, key: &[u8; 32]) -> Result<ApiResponse, Refusal> {
    if context.worker.session_by_key(key)?.is_none() {
        return Err(Refusal::malformed("token to revoke not found"));
    }

    name_in_audit(context, key)?;
    last_root::check_not_last(context, key, RevokeScope::TokenOnly).await?;
    while !context.write_step(|draft| token::orphan_children(draft, key)).await? {}

    let revoke_tree = |draft: &mut Draft<'_>| {
        if !token::orphan_children(draft, key)? {
            return Err(Refusal::unavailable("many child tokens were created during the revocation; try again"));
        }
        token::revoke_tree(draft, key)
    };
    let warnings = irrevocable::of_owner(context.worker, key, false);
    context.write_with_response(revoke_tree, |()| Ok(ApiResponse::no_content().and_warn(warnings.clone()))).await
}

fn audit_as_revocation(context: &Context<'_>) {
    context.update_audit(|audit| audit.set(EventKind::TokenRevoked, "revoke", "token"));
}

/// Names a token that another one revokes.
fn name_in_audit(context: &Context<'_>, key: &[u8; 32]) -> Result<(), Refusal> {
    if *key != context.session()?.key
        && let Ok(Some(revoked)) = context.worker.session_by_key(key)
    {
        context.update_audit(|audit| {
            audit.object = Some("token");
            audit.verb = Some("revoke");
        });
        context.name_object(&format!("auth/token/accessors/{}", revoked.token.accessor), &revoked.token.display_name);
    }
    Ok(())
}
