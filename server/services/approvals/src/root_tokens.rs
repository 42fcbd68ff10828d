//! Root tokens, which no approval binds: they read every value, and nothing links them to their holder's login.

use keyward_core::error::Refusal;
use keyward_core::identity::token::walk;
use keyward_core::runtime::worker::Worker;

/// The most accessors that are named.
const ACCESSORS_SHOWN: usize = 5;

/// The accessors of the first few root tokens that work. It reads every token.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub async fn live(worker: &Worker) -> Result<Vec<String>, Refusal> {
    let mut accessors = Vec::new();
    let mut tokens = walk::all(worker);
    while accessors.len() < ACCESSORS_SHOWN
        && let Some(row) = tokens.next().await?
    {
        if row.token.is_root() && worker.session_by_key(&row.key)?.is_some() {
            accessors.push(row.token.accessor.clone());
        }
    }
    Ok(accessors)
}

/// Checks that approvals would bind everybody.
pub(crate) async fn require_none(worker: &Worker) -> Result<(), Refusal> {
    let accessors = live(worker).await?;
    if accessors.is_empty() {
        return Ok(());
    }

    // Programs may hold its children.
    let command = |accessor| format!("`keyward token revoke -mode=orphan -accessor {accessor}`");
    let commands: Vec<_> = accessors.iter().map(command).collect();
    Err(Refusal::malformed(format!(
        "approvals do not bind a root token, and one still works, so nothing was changed: check that you have the \
         unseal or recovery keys, log in as an administrator, and run {}",
        commands.join(", ")
    )))
}
