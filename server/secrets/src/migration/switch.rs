//! The moment in which a mount begins to answer from here.

use std::cell::RefCell;
use std::time::Duration;

use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::pipeline::provider::outgoing::Outgoing;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Closed, put};
use keyward_kv::KvConfig;
use keyward_model::Id;
use keyward_state::Draft;

use super::pass::Pass;
use super::row::{Before, Seen, State, still};
use super::source::Source;
use crate::engines::kv2;
use crate::store::SecretStore;

/// How long changes may take that are on their way to the store. Longer than one request there.
const CHANGES_END_MAX: Duration = Duration::from_secs(8);
/// Versions that a mount keeps where nothing is set.
const VERSIONS_DEFAULT: u32 = 10;

/// Begins a switch from the beginning, also where another node was at it. Whether the pass still counts.
///
/// # Errors
/// Nothing can be written.
pub(super) async fn begin(worker: &Worker, facts: &RefCell<Facts>, mount: Id, pass: u64) -> Result<bool, Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = still(draft, mount, pass)? else { return Ok(false) };
        if mount.closed.take().is_some() {
            put(draft, &mount)?;
        }
        (migration.seen, migration.after) = (Seen::default(), String::new());
        (migration.notes, migration.noted) = (Vec::new(), 0);
        migration.put(draft, mount.id)?;
        Ok(true)
    };
    Ok(worker.write(facts, write).await?.0)
}

/// Ends a switch whose pass is done: no changes for a moment, those that came meanwhile are copied, and the mount is another.
///
/// # Errors
/// The store cannot be asked; changes do not end. The mount then takes them again, and answers from the store as before.
pub(super) async fn close(source: &Source<'_>, facts: &RefCell<Facts>, mut pass: Pass) -> Result<(), Refusal> {
    let (worker, mount, number) = (source.worker, source.mount.id, pass.number);
    if !hold(worker, facts, mount, number, true).await? {
        return Ok(());
    }
    let ended = catch_up(source, facts, &mut pass).await;
    if ended.is_err() {
        hold(worker, facts, mount, number, false).await?;
    }
    ended
}

/// Begins or ends the time in which a mount takes no changes. Whether the pass still counts.
///
/// # Errors
/// Nothing can be written.
pub(super) async fn hold(
    worker: &Worker,
    facts: &RefCell<Facts>,
    mount: Id,
    pass: u64,
    held: bool,
) -> Result<bool, Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((_, mut mount)) = still(draft, mount, pass)? else { return Ok(false) };
        let closed = held.then_some(Closed::Moving);
        if mount.closed != closed {
            mount.closed = closed;
            put(draft, &mount)?;
        }
        Ok(true)
    };
    Ok(worker.write(facts, write).await?.0)
}

async fn catch_up(source: &Source<'_>, facts: &RefCell<Facts>, pass: &mut Pass) -> Result<(), Refusal> {
    let (worker, id) = (source.worker, source.mount.id);
    let outgoing = worker.app.state::<Outgoing>();
    if tokio::time::timeout(CHANGES_END_MAX, outgoing.all_ended(id)).await.is_err() {
        return Err(Refusal::Unavailable("changes that are on their way to the store do not end".into()));
    }
    let changed = outgoing.noted(id);
    let changed = changed.ok_or(Refusal::Unavailable("too many secrets were changed meanwhile".into()))?;
    pass.again(source, facts, changed.into_iter().collect()).await?;
    let number = pass.number;
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = still(draft, id, number)? else { return Ok(()) };
        if mount.closed != Some(Closed::Moving) {
            return Err(Refusal::mount_closed());
        }
        // As many versions as a secret has there are kept here, too.
        let widest = migration.seen.widest;
        let max_versions = if widest > VERSIONS_DEFAULT { widest } else { 0 };
        let kv = Some(KvConfig { max_versions, ..KvConfig::default() });
        let (kind, kv) = (std::mem::replace(&mut mount.kind, kv2::KIND.into()), std::mem::replace(&mut mount.kv, kv));
        mount.closed = None;
        put(draft, &mount)?;
        migration.before = Some(Before { kind: kind.into_owned(), kv, until: draft.now() });
        migration.state = State::Switched;
        migration.put(draft, id)?;
        SecretStore::track_removals(draft, source.operator, true)
    };
    worker.write(facts, write).await?;
    Ok(())
}
