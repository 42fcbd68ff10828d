//! The tokens that the logins of a user or role have issued: their metadata, their renewal and their end.

use keyward_core::error::Refusal;
use keyward_core::identity::token::{self, Token, walk};
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::Mount;
use keyward_model::Timestamp;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

/// The tokens that one command ends.
const TOKENS_PER_COMMAND: usize = 128;

/// A value in the metadata of a token.
pub(crate) fn meta<'a>(token: &'a Token, key: &str) -> Option<&'a str> {
    token.meta.as_ref()?.get(key).map(String::as_str)
}

/// Vault's error for a token that is not renewed.
pub(crate) fn not_renewed(cause: &str) -> Refusal {
    Refusal::MalformedList(format!("failed to renew entry: {cause}").into())
}

/// Deletes an account with `remove`. Its tokens, whose metadata has its `name` under `key`, stay for Vault's clients.
pub(crate) async fn delete_account(
    context: &Context<'_>,
    key: Option<&str>,
    name: &str,
    remove: &dyn Fn(&mut Draft<'_>) -> Result<(), Refusal>,
) -> Result<ApiResponse, Refusal> {
    let Some(key) = key.filter(|_| context.request.is_from_keyward()) else {
        return context.write_no_content(remove).await;
    };
    let mount = context.mount()?;
    let is_own = |token: &Token| meta(token, key).is_some_and(|found| found.eq_ignore_ascii_case(name));

    // A retry of a finished deletion does nothing, so the tokens end first. The second pass finds logins in between.
    end_tokens(context, mount, Timestamp(0), &is_own).await?;
    let response = context.write_no_content(remove).await?;
    end_tokens(context, mount, Timestamp(0), &is_own).await?;
    Ok(response)
}

/// Lets the selected tokens of a mount's logins end by `end`.
pub(crate) async fn end_tokens(
    context: &Context<'_>,
    mount: &Mount,
    end: Timestamp,
    is_selected: &dyn Fn(&Token) -> bool,
) -> Result<(), Refusal> {
    let mut keys = Vec::new();
    let mut logins = walk::of_logins(context.worker, mount.id);
    while let Some(row) = logins.next().await? {
        if is_selected(&row.token) {
            keys.push(row.key);
        }
    }

    for page in keys.chunks(TOKENS_PER_COMMAND) {
        context.write_step(|draft| page.iter().try_for_each(|key| end_token(draft, key, end))).await?;
    }
    Ok(())
}

fn end_token(draft: &mut Draft<'_>, key: &[u8; 32], end: Timestamp) -> Result<(), Refusal> {
    if end <= draft.now() {
        return token::revoke_tree(draft, key);
    }
    let Some((mut token, group)) = token::get(draft, key)? else { return Ok(()) };
    token.end_by(end);
    token::put(draft, key, &token, &group)
}
