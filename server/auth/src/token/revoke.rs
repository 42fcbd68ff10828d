//! Token revocation.

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::reaper;
use keyward_core::pipeline::context::Context;
use keyward_model::event::EventKind;
use keyward_state::Draft;
use keyward_wire::answer::Answer;

use super::{ACCESSOR, by_accessor, last_root, refuse_batch, token_parameter};

const BATCH: &str = "batch tokens cannot be revoked";

/// The scope of a revocation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reach {
    /// The token and all its descendants.
    Family,
    /// Only the token; its children become orphans.
    Alone,
}

/// Revokes the token in the parameters.
pub(super) async fn revoke(context: &Context<'_>, reach: Reach) -> Result<Answer, Refusal> {
    let given = token_parameter(context)?.ok_or(Refusal::malformed("missing token ID"))?;
    if reach == Reach::Alone && !context.permit.sudo() {
        return Err(Refusal::malformed("root or sudo privileges required to revoke and orphan"));
    }
    refuse_batch(context, given.expose(), BATCH)?;
    let key = token::key_of(&*context.keys()?, given.expose());
    match reach {
        Reach::Family => end(context, &key).await,
        Reach::Alone => end_alone(context, &key).await,
    }
}

/// Revokes the caller's own token, ignoring any `token` parameter.
pub(super) async fn revoke_self(context: &Context<'_>) -> Result<Answer, Refusal> {
    refuse_batch(context, context.request.token().unwrap_or_default(), BATCH)?;
    end(context, &context.session()?.key).await
}

/// Revokes a token by accessor.
pub(super) async fn revoke_accessor(context: &Context<'_>) -> Result<Answer, Refusal> {
    let Some(session) = by_accessor(context)? else {
        let answer = Answer::warned(vec!["No token found with this accessor".into()]);
        return Ok(context.with_parameter_warnings(answer, &[ACCESSOR]));
    };
    end(context, &session.key).await
}

/// Removes expired tokens before responding. The response is Vault's, although Vault only starts the cleanup.
pub(crate) async fn tidy(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::SysConfig, "administer", "token"));
    while reaper::reap(context.worker, reaper::REAP_ROWS_MAX).await? > 0 {}
    let mut answer = Answer::warned(vec![
        "Tidy operation successfully started. Any information from the operation will be printed to OpenBao's server logs."
            .into(),
    ]);
    answer.status = 202;
    Ok(context.with_parameter_warnings(answer, &[]))
}

async fn end(context: &Context<'_>, key: &[u8; 32]) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::TokenRevoked, "revoke", "token"));
    last_root::spare(context, key, Reach::Family).await?;
    context.write_answer(|draft| token::revoke_tree(draft, key), |()| Ok(Answer::no_content())).await
}

/// Orphans the children, in as many commands as needed, and revokes the token in the last one.
async fn end_alone(context: &Context<'_>, key: &[u8; 32]) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::TokenRevoked, "revoke", "token"));
    if context.worker.session_by_key(key)?.is_none() {
        return Err(Refusal::malformed("token to revoke not found"));
    }
    last_root::spare(context, key, Reach::Alone).await?;
    while !context.write_piece(|draft| token::adopt(draft, key)).await? {}
    let end = |draft: &mut Draft<'_>| {
        if !token::adopt(draft, key)? {
            return Err(Refusal::Unavailable("many child tokens were created during the revocation; try again".into()));
        }
        token::revoke_tree(draft, key)
    };
    context.write_answer(end, |()| Ok(Answer::no_content())).await
}
