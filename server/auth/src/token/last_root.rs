//! The last token with root's rights: a caller who wants to be asked first is told what ends with it.

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::context::Context;
use keyward_model::Table;
use keyward_state::draft::open;
use keyward_state::error::storage;

use crate::token::revoke::Reach;

/// A header of ours: with `true` the last root token is not revoked. Tools that know Vault do not send it, and revoke as ever.
pub const SPARE: &str = "x-keyward-spare-last-root";
/// Rows that are read at a time.
const PAGE_ROWS: usize = 1024;

/// Refuses to end the last living token with the policy `root`, if the caller asked for that.
///
/// # Errors
/// It is the last one; a row cannot be read.
pub(super) async fn spare(context: &Context<'_>, key: &[u8; 32], reach: Reach) -> Result<(), Refusal> {
    let worker = context.worker;
    let is_asked = context.request.headers.get(SPARE).is_some_and(|value| value == "true");
    if !is_asked || !worker.session_by_key(key)?.is_some_and(|session| session.token.is_root()) {
        return Ok(());
    }
    let keys = context.keys()?;
    let (mut children, mut after) = (0_usize, None::<Vec<u8>>);
    loop {
        let rows = context.reader().scan(Table::Tokens, after.as_deref(), PAGE_ROWS).map_err(storage)?;
        let Some(last) = rows.last() else { break };
        after = Some(last.key.clone());
        for row in rows.iter().filter(|row| row.key != key) {
            let opened = open(&keys, Table::Tokens, row)?;
            children += usize::from(opened.group == key);
            let stays = token::decode(&opened)?.is_root() && stays(context, &row.key, key, reach)?;
            if stays {
                return Ok(());
            }
        }
        tokio::task::yield_now().await;
    }
    let with_it = match (reach, children) {
        (Reach::Alone, _) | (_, 0) => String::new(),
        (_, 1) => "; a token that was made with it ends with it".to_owned(),
        (_, many) => format!("; {many} tokens that were made with it end with it"),
    };
    Err(Refusal::malformed(format!("this is the last token with the policy root{with_it}")))
}

/// Whether the token `other` lives, and goes on when `ends` does.
fn stays(context: &Context<'_>, other: &[u8], ends: &[u8; 32], reach: Reach) -> Result<bool, Refusal> {
    let session = |key: &[u8]| match <[u8; 32]>::try_from(key) {
        Ok(key) => context.worker.session_by_key(&key),
        Err(_) => Ok(None),
    };
    let Some(mut member) = session(other)? else { return Ok(false) };
    while reach == Reach::Family && !member.parent.is_empty() {
        if member.parent == ends {
            return Ok(false);
        }
        let Some(parent) = session(&member.parent)? else { return Ok(false) };
        member = parent;
    }
    Ok(true)
}
