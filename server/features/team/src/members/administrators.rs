//! Keeps a team from losing its last administrator.

use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Directory, Kind, Party};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;

use super::describe;
use super::roles::Role;

/// Refuses if `leaving` is an administrator, and no other person who can log in is one. `counts_invited` also counts
/// those who have not accepted their invitation.
pub(super) async fn require_another(worker: &Worker, leaving: Id, counts_invited: bool) -> Result<(), Refusal> {
    if !is_administrator(worker, leaving, true)? {
        return Ok(());
    }

    for id in Directory::load(worker).await?.members.keys() {
        if *id != leaving && is_administrator(worker, *id, counts_invited)? {
            return Ok(());
        }
        tokio::task::coop::consume_budget().await;
    }
    Err(Refusal::malformed(
        "this is the last administrator who can log in: first make another with `keyward people change NAME -admin`",
    ))
}

fn is_administrator(worker: &Worker, id: Id, counts_invited: bool) -> Result<bool, Refusal> {
    let Some(party) = names::of_id(worker, id)?.filter(|party| party.kind == Kind::Person) else { return Ok(false) };
    let is_admin = Role::Admin.is_among(&worker.identity_of(id)?.policies);
    Ok(is_admin && can_log_in(worker, &party, counts_invited)?)
}

pub(crate) fn can_log_in(worker: &Worker, person: &Party, counts_invited: bool) -> Result<bool, Refusal> {
    let member = describe(worker, person)?;
    Ok(!member.blocked && !member.logins.is_empty() && (counts_invited || member.invited_until.is_none()))
}
