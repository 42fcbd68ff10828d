//! Finds the programs that depend on a secret or a mount, as the evidence against removing it.

use keyward_api::directory::LoginKey;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::pipeline::names;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;

use crate::gather::reads_with_copies;
use crate::{Counted, Query, SecretReads, Subject, Subjects};

/// A program depends on what it has read within this many days, since it may read only when it starts.
pub const DEPENDENCE_DAYS: i64 = 30;

/// The reads of those days, with their readers. A member that is down or sealed is missing only if this node's copy of
/// its counts is too old.
///
/// # Errors
/// As [`reads`](crate::reads).
pub async fn recent_reads(
    worker: &Worker,
    within: Option<(Id, String)>,
    subjects: Subjects,
) -> Result<Counted<Box<SecretReads>>, Refusal> {
    let since = worker.app.barrier.now().plus_seconds(-DEPENDENCE_DAYS * 24 * 60 * 60);
    Box::pin(reads_with_copies(worker, Query { since, within, subjects })).await
}

/// Whether a reader is a program that still exists, and is not the caller.
///
/// # Errors
/// A row cannot be read.
pub fn is_other_program(worker: &Worker, caller: &Session, subject: &str) -> Result<bool, Refusal> {
    // A root token is an operator's.
    let is_person = subject == "root" || LoginKey::parse(subject).is_some_and(|key| key.is_user);
    Ok(!is_person && Subject::of(worker, caller).name() != subject && can_return(worker, subject)?)
}

/// Whether the user or role of a reader still exists. Tokens are counted by a name that does not tell.
///
/// # Errors
/// A row cannot be read.
pub fn can_return(worker: &Worker, subject: &str) -> Result<bool, Refusal> {
    if LoginKey::parse(subject).is_none_or(|key| key.method == "token") {
        return Ok(true);
    }
    Ok(names::find(worker, subject)?.iter().any(|party| !party.removed && !party.disabled))
}
