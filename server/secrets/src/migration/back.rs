//! Switches a migrated mount back to its external store.
//!
//! Local changes are written to the store with their local version numbers, then the store serves the mount again.
//! `compare` finds the operations that one secret needs, and `copy` applies them.

mod compare;
mod copy;

use std::cell::RefCell;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use keyward_cedar::Language;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::StepResult;
use keyward_core::tables::mounts::{Closed, Mount, put};
use keyward_core::tables::rules::rows;
use keyward_core::tables::rules::rows::RulesView;
use keyward_state::Draft;

use self::compare::{Comparison, compare_secret};
use self::copy::copy_secret;
use super::row::{Migration, State, load_for_pass};
use super::source::Source;
use super::switch;
use crate::store::SecretStore;

/// Number of secrets scanned before yielding to other tasks.
const SCAN_BATCH: usize = 1024;
/// Number of secrets compared or written concurrently.
const CONCURRENCY: usize = 16;

/// Switches a mount back to its external store. If a secret changed on both sides, or the store would protect it less,
/// the mount is not switched and the secret is reported.
///
/// # Errors
/// The store is unreachable, or a write fails. The next attempt finds what was already written to the store.
pub(super) async fn switch_back(
    worker: &Worker,
    audit_context: &RefCell<AuditContext>,
    mount: &Mount,
    migration: &Migration,
) -> Result<StepResult, Refusal> {
    let Some(before) = &migration.before else { return Ok(StepResult::Idle) };
    if mount.closed.is_some() {
        // A previous leader stopped while writes were blocked. Unblock them, since the store may be down for a long
        // time.
        switch::block_writes(worker, audit_context, mount.id, migration.pass, false).await?;
    }
    let source = Source::of(worker, mount, &before.kind)?;
    // Copy without blocking writes first, then block them and copy the little that changed meanwhile.
    if !copy_changes(&source, audit_context, migration.pass).await?
        || !switch::block_writes(worker, audit_context, mount.id, migration.pass, true).await?
    {
        return Ok(StepResult::Idle);
    }
    let result = async {
        if copy_changes(&source, audit_context, migration.pass).await? {
            restore_external_mount(&source, audit_context, migration.pass).await
        } else {
            Ok(())
        }
    };
    let result = result.await;
    if result.is_err() {
        switch::block_writes(worker, audit_context, mount.id, migration.pass, false).await?;
    }
    result.map(|()| StepResult::Idle)
}

/// Writes all local changes to the store. If any secret conflicts, writes none of them, aborts the switch and returns
/// `false`.
async fn copy_changes(source: &Source<'_>, audit_context: &RefCell<AuditContext>, pass: u64) -> Result<bool, Refusal> {
    let removed = SecretStore::removals(source.worker, source.operator)?;
    let rules_read_attributes = rules_read_attributes(source.worker)?;
    let mut paths = changed_paths(source).await?;
    paths.extend(removed.keys().filter(|path| !paths.contains(path)).cloned().collect::<Vec<_>>());
    let compared = paths.into_iter().map(async |path| {
        let comparison = compare_secret(source, &path, removed.get(&path), rules_read_attributes).await?;
        Ok::<_, Refusal>((path, comparison))
    });
    let compared: Vec<_> = stream::iter(compared).buffered(CONCURRENCY).try_collect().await?;
    let mut pending = Vec::new();
    let mut conflicts = Vec::new();
    for (path, comparison) in compared {
        match comparison {
            Comparison::Operations(operations) => pending.push((path, operations)),
            Comparison::Conflict(reason) => conflicts.push((path, reason)),
        }
    }
    if !conflicts.is_empty() {
        abort_with_conflicts(source, audit_context, pass, &conflicts).await?;
        return Ok(false);
    }
    let written =
        pending.into_iter().map(async |(path, operations)| copy_secret(source, audit_context, &path, operations).await);
    stream::iter(written).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    Ok(true)
}

/// Returns the paths of the secrets that differ from the store's copy.
async fn changed_paths(source: &Source<'_>) -> Result<Vec<String>, Refusal> {
    let (mut walk, mut changed) = (SecretStore::walk_records(source.operator), Vec::new());
    loop {
        let paths = SecretStore::next_paths(source.worker, &mut walk, SCAN_BATCH)?;
        if paths.is_empty() {
            return Ok(changed);
        }
        for path in paths {
            if SecretStore::differs_from_source(source.worker, source.operator, &path)? {
                changed.push(path);
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Whether a rule in force mentions the owner or the classification of secrets.
fn rules_read_attributes(worker: &Worker) -> Result<bool, Refusal> {
    let (tables, keys) = (worker.tables()?, worker.app.barrier.keyring()?);
    let mut seen = RulesView { keyring: &keys, reader: worker.reader() };
    // JSON rules can only demand a low classification, and a secret in a store counts as class 2.
    for document in tables.rules.documents.values().filter(|document| document.language == Language::Cedar) {
        let text = rows::text(&mut seen, &document.location)?.document.text;
        if text.contains("owner_team") || text.contains("classification") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Keeps the mount local, unblocks writes, and records the conflicting secrets.
async fn abort_with_conflicts(
    source: &Source<'_>,
    audit_context: &RefCell<AuditContext>,
    pass: u64,
    conflicts: &[(String, &'static str)],
) -> Result<(), Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = load_for_pass(draft, source.mount.id, pass)? else { return Ok(()) };
        if mount.closed.take().is_some() {
            put(draft, &mount)?;
        }
        conflicts.iter().for_each(|(path, reason)| migration.note(path, *reason));
        migration.state = State::Switched;
        migration.put(draft, mount.id)
    };
    source.worker.write(audit_context, write).await?;
    Ok(())
}

/// Makes the mount use the external store again.
async fn restore_external_mount(
    source: &Source<'_>,
    audit_context: &RefCell<AuditContext>,
    pass: u64,
) -> Result<(), Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = load_for_pass(draft, source.mount.id, pass)? else { return Ok(()) };
        let Some(before) = migration.before.take() else { return Ok(()) };
        if mount.closed != Some(Closed::Moving) {
            return Err(Refusal::mount_closed());
        }
        (mount.kind, mount.kv, mount.closed) = (before.kind.into(), before.kv, None);
        put(draft, &mount)?;
        migration.state = State::Copied;
        migration.put(draft, mount.id)?;
        SecretStore::track_removals(draft, source.operator, false)?;
        SecretStore::forget_removals(draft, source.operator, &mut usize::MAX.clone()).map(drop)
    };
    source.worker.write(audit_context, write).await?;
    Ok(())
}
