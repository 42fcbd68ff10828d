//! Keeps a team from revoking its only way to administer the server, or its programs' tokens with root's.

use keyward_api::deadlines::SHORT_LIFE_S;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::identity::token::walk;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::Directory;
use keyward_core::pipeline::team::ADMIN_POLICY;

use crate::token::revoke::RevokeScope;

/// Refuses a guarded revocation of the last valid root token, unless its caller or an administrator remains.
/// Its retirement must also end no lasting token.
///
/// # Errors
/// Nobody would be known to administer the server, a program would lose its token, or a row cannot be read.
pub(super) async fn check_not_last(context: &Context<'_>, key: &[u8; 32], scope: RevokeScope) -> Result<(), Refusal> {
    let worker = context.worker;
    let accepted = context.request.accepted();
    if accepted.is_all() || !worker.session_by_key(key)?.is_some_and(|session| session.token.is_root()) {
        return Ok(());
    }

    let mut findings = Vec::from_iter(lockout(context, key, scope).await?);
    // The other routes contain a leak, and then the children must end.
    if context.request.path.ends_with("revoke-self") {
        findings.extend(lasting_children(context, key).await?);
    }
    Refusal::unless_accepted(&accepted, findings)
}

async fn lasting_children(context: &Context<'_>, key: &[u8; 32]) -> Result<Option<Finding>, Refusal> {
    let mut lasting = 0_usize;
    let mut tokens = walk::all(context.worker);
    while let Some(row) = tokens.next().await? {
        let is_meant_to_last = row.token.period_s > 0 || row.token.creation_ttl_s > SHORT_LIFE_S;
        if row.group == key && is_meant_to_last && !row.token.is_root() {
            lasting += usize::from(context.worker.session_by_key(&row.key)?.is_some());
        }
    }

    if lasting == 0 {
        return Ok(None);
    }
    let text =
        format!("this would also revoke the lasting tokens that it created ({lasting}), which programs may hold");
    let remedy = "unless it has leaked, keep them with `keyward print token | keyward token revoke -mode=orphan -`";
    Ok(Some(Finding::new(HarmKind::InUse, text).remedy(remedy)))
}

async fn lockout(context: &Context<'_>, key: &[u8; 32], scope: RevokeScope) -> Result<Option<Finding>, Refusal> {
    let worker = context.worker;
    let caller = &context.session()?.key;
    if caller != key && survives_revocation(context, caller, key, scope)? {
        return Ok(None);
    }
    for id in Directory::load(worker).await?.members.keys() {
        let identity = worker.identity_of(*id)?;
        if identity.enabled && identity.policies.iter().any(|policy| policy == ADMIN_POLICY) {
            return Ok(None);
        }
        tokio::task::coop::consume_budget().await;
    }

    let mut children = 0_usize;
    let mut tokens = walk::all(worker);
    while let Some(row) = tokens.next().await? {
        let other = &row.token;
        children += usize::from(row.group == key);

        // With scopes, a root token cannot administer the server.
        let is_another_root = row.key != *key && other.is_root() && other.scopes.is_none();
        if is_another_root && survives_revocation(context, &row.key, key, scope)? {
            return Ok(None);
        }
    }

    let children_note = match (scope, children) {
        (RevokeScope::TokenOnly, _) | (_, 0) => String::new(),
        (_, 1) => "; its child token would also be revoked".to_owned(),
        (_, many) => format!("; its {many} child tokens would also be revoked"),
    };
    let text = format!("this is the last token with the policy root, and there is no administrator{children_note}");
    let remedy = "only the seal's keys make another, so first run `keyward people add NAME -admin`";
    Ok(Some(Finding::new(HarmKind::LocksOut, text).remedy(remedy)))
}

/// Returns whether the token `other` is valid and survives the revocation of `revoked`.
fn survives_revocation(
    context: &Context<'_>,
    other: &[u8],
    revoked: &[u8; 32],
    scope: RevokeScope,
) -> Result<bool, Refusal> {
    let session = |key: &[u8]| match <[u8; 32]>::try_from(key) {
        Ok(key) => context.worker.session_by_key(&key),
        Err(_) => Ok(None),
    };
    let Some(mut member) = session(other)? else { return Ok(false) };
    while scope == RevokeScope::Tree && !member.parent.is_empty() {
        if member.parent == revoked {
            return Ok(false);
        }
        let Some(parent) = session(&member.parent)? else { return Ok(false) };
        member = parent;
    }

    Ok(true)
}
