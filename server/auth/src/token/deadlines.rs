//! Finds the long-lived tokens that end soon. Those of logins are left out, because their holders can log in again.

use std::sync::Arc;

use keyward_api::deadlines::{SHORT_LIFE_S, warning_s};
use keyward_core::error::Refusal;
use keyward_core::identity::token::groups::TokenGroups;
use keyward_core::identity::token::{self, Session, Token, TokenKind, ttl, walk};
use keyward_core::rows::{Applied, Rows as _};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Table, Timestamp};

use super::renew;

/// The valid tokens that are due, each with its end. It checks no right.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub async fn due(worker: &Worker) -> Result<Vec<(Arc<Session>, Timestamp)>, Refusal> {
    let Some(store) = worker.tables()?.mounts.get("auth/token/").cloned() else { return Ok(Vec::new()) };
    let mut found = Vec::new();

    let mut groups = TokenGroups::load(worker).await?;
    while let Some(group) = groups.next().await? {
        if group.sample.login.is_some() {
            continue;
        }

        for key in &group.keys {
            if let Some(row) = walk::one(worker, key).await?
                && let Some(end) = due_end(worker, &store, &row.token, &row.group)?
                && let Some(session) = worker.session_by_key(key)?
            {
                found.push((session, end));
            }
        }
    }
    Ok(found)
}

fn due_end(worker: &Worker, store: &Mount, token: &Token, parent: &[u8]) -> Result<Option<Timestamp>, Refusal> {
    let now = worker.app.barrier.effective_now();
    let lifetime_s = token.expires.map_or(0, |end| end.seconds() - token.created.seconds());
    if token.kind != TokenKind::Service || lifetime_s <= SHORT_LIFE_S {
        return Ok(None);
    }

    // A token ends with the first of its ancestors.
    let mut end = own_end(worker, store, token, now)?;
    let mut parent = parent.to_vec();
    while !parent.is_empty()
        && let Some(row) = Applied::of(worker)?.row(Table::Tokens, &parent)?
    {
        end = end.min(own_end(worker, store, &token::decode(&row)?, now)?);
        parent = row.group;
    }

    Ok((end <= now.plus_seconds(warning_s(lifetime_s))).then_some(end))
}

/// The end of a token if its holder goes on as before; [`Timestamp::MAX`] for none.
fn own_end(worker: &Worker, store: &Mount, token: &Token, now: Timestamp) -> Result<Timestamp, Refusal> {
    let Some(expires) = token.expires else { return Ok(Timestamp::MAX) };
    let is_renewal_late = token.ttl_s > SHORT_LIFE_S && token.ttl_left_s(now) < warning_s(token.ttl_s);
    let is_persons_login = token.login.is_some() && token.is_person == Some(true);
    if token.renewed.is_none() || is_renewal_late || is_persons_login {
        return Ok(expires);
    }

    let own = renew::bounds(token, store.default_lease(), store.max_lease());
    // A token whose role is gone cannot be renewed.
    let Ok(limits) = renew::apply_role_bounds(&mut Applied::of(worker)?, store.id, token, own) else {
        return Ok(expires);
    };

    let issued = token.issued.unwrap_or(token.created);
    let longest = if limits.period > 0 { i64::MAX } else { limits.max };
    Ok(ttl::end(longest, limits.explicit_max, issued, issued).max(expires))
}
