//! The leases of tokens, organised by the path that issued them.
//!
//! A token's lease has no row of its own. Its ID is the token's path and row key, so it adds no cost to a login. In
//! exchange, prefix revocation reads all tokens.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::leases::LeaseLookup;
use keyward_core::error::Refusal;
use keyward_core::identity::token::groups::TokenGroups;
use keyward_core::identity::token::{self, Session, Token};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::{listing, names};
use keyward_core::tables::mounts::MountTable;
use keyward_model::Timestamp;
use keyward_state::Draft;

use crate::lease::is_below;
use crate::rows::PAGE_ROWS;

/// Returns the folder of a token's lease, or `None` for root tokens from init or root generation, which have no lease.
///
/// A prefix must match every token of a user or an auth method, so the ID uses the mount's current path and the user's
/// canonical name.
fn lease_folder(mounts: &MountTable, token: &Token) -> Option<String> {
    token.issued?;
    let mut path = token.path.trim_end_matches('/').to_owned();
    if let Some(login) = &token.login
        && let Some(mount) = mounts.by_id(login.mount)
    {
        let rest = match path.rsplit_once("/login/") {
            Some((_, name)) if name.eq_ignore_ascii_case(&login.alias) => format!("login/{}", login.alias),
            _ => path.strip_prefix(&mount.path).unwrap_or("login").to_owned(),
        };
        path = format!("{}{rest}", mount.path);
    }

    Some(path + "/")
}

fn lease_id(mounts: &MountTable, key: &[u8; 32], token: &Token) -> Option<String> {
    Some(format!("{}h{}", lease_folder(mounts, token)?, hex::encode(key)))
}

/// Finds the token whose lease has this ID, even if it has expired.
pub(super) fn find(context: &Context<'_>, id: &str) -> Result<Option<Arc<Session>>, Refusal> {
    let key = id.rsplit_once("/h").and_then(|(_, key)| <[u8; 32]>::try_from(hex::decode(key).ok()?).ok());
    let Some(session) = key.map(|key| context.worker.session_to_revoke(&key)).transpose()?.flatten() else {
        return Ok(None);
    };
    let actual = lease_id(&context.worker.tables()?.mounts, &session.key, &session.token);
    Ok((actual.as_deref() == Some(id)).then_some(session))
}

/// The data of a lookup. It names the holder of a login whose path does not, if the caller may see names.
pub(super) fn describe(
    context: &Context<'_>,
    id: String,
    token: &Token,
    now: Timestamp,
) -> Result<LeaseLookup, Refusal> {
    let holder = match token.entity {
        Some(entity) if token.path.ends_with("/login") && names::may_see_labels(&context.rights()?) => {
            names::label_of_id(context.worker, entity)?
        }
        _ => None,
    };

    Ok(LeaseLookup {
        expire_time: token.expires.map(Timestamp::rfc3339),
        holder,
        id,
        issue_time: token.issued.map(Timestamp::rfc3339),
        last_renewal: token.renewed.map(Timestamp::rfc3339),
        path: token.path.clone(),
        renewable: token.renewable,
        revoke_error: None,
        ttl: token.ttl_left_s(now),
    })
}

/// Revokes the tokens at or below a prefix, with one command per page. That includes expired ones, because the clock
/// may be ahead.
pub(super) async fn revoke_prefix(context: &Context<'_>, prefix: &str) -> Result<Vec<String>, Refusal> {
    let mut keys = Vec::new();
    let mut tokens = token::walk::all(context.worker);
    while let Some(row) = tokens.next().await? {
        let id = lease_id(&context.worker.tables()?.mounts, &row.key, &row.token);
        if row.token.expires != Some(Token::REVOKED) && id.is_some_and(|id| is_below(&id, prefix)) {
            keys.push(row.key);
        }
    }

    let mut warnings = Vec::new();
    for page in keys.chunks(PAGE_ROWS) {
        for key in page {
            // The warning with the latest time sorts last.
            warnings = crate::irrevocable::of_owner(context.worker, key, true).max(warnings);
        }
        let end = |draft: &mut Draft<'_>| page.iter().try_for_each(|key| token::revoke_tree(draft, key));
        context.write_step(end).await?;
    }
    Ok(warnings)
}

/// Visits the IDs of the live leases in `folder` that the requested page may show, and the folders of all others.
pub(super) async fn list(context: &Context<'_>, folder: &str, visit: &mut dyn FnMut(&str)) -> Result<(), Refusal> {
    let tables = context.worker.tables()?;
    let id_of = |key: &[u8; 32]| format!("{folder}h{}", hex::encode(key));
    let after = format!("{folder}{}", context.params.text("after")?);
    let limit = if context.permit.keys_filter().is_some() { None } else { listing::limit(context)? };

    let mut page = BTreeSet::new();
    let mut groups = TokenGroups::load(context.worker).await?;
    while let Some(group) = groups.next().await? {
        let Some(own) = lease_folder(&tables.mounts, &group.sample) else { continue };
        if own != folder {
            visit(&own);
            continue;
        }

        for key in &group.keys[group.keys.partition_point(|key| id_of(key) <= after)..] {
            page.insert(*key);
            let is_overfull = limit.is_some_and(|limit| page.len() > limit);
            if is_overfull && page.pop_last() == Some(*key) {
                break;
            }
        }
    }

    for key in &page {
        visit(&id_of(key));
        tokio::task::coop::consume_budget().await;
    }
    Ok(())
}
