//! The way back: what changed here is written to the store, with the numbers that it has here, and the store answers again.

use std::cell::RefCell;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use keyward_cedar::Language;
use keyward_core::audit::record::Facts;
use keyward_core::authorization::secret::Change;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::Left;
use keyward_core::tables::mounts::{Closed, Mount, put};
use keyward_core::tables::rules::rows;
use keyward_core::tables::rules::rows::Seen;
use keyward_kv::{SecretRecord, Status, Verb, Version};
use keyward_model::{SecretBytes, Timestamp};
use keyward_providers::kv::{Metadata, Version as Theirs};
use keyward_state::Draft;
use serde_json::json;

use super::row::{Migration, State, still};
use super::source::Source;
use super::switch;
use crate::store::{Removed, SecretStore};

/// Secrets whose rows are looked at before others get their turn.
const ROWS_AT_ONCE: usize = 1024;
/// Secrets that are compared or written at once.
const SECRETS_AT_ONCE: usize = 16;

/// What has to be done in the store, so that a secret is there as it is here.
type Deeds = Vec<Deed>;

enum Deed {
    /// It was removed here.
    Remove,
    /// A version of ours, by its number.
    Write(u64),
    /// A version whose value is gone here, so that the next ones keep their numbers.
    Fill(u64),
    Delete(Vec<u64>),
    Destroy(Vec<u64>),
    Describe(String),
}

/// Takes a mount back to its store. If a secret changed on both sides, or the store would protect it less, nothing is done, and
/// the secret is named.
///
/// # Errors
/// The store cannot be asked; nothing can be written. What was written there is found there by the next attempt.
pub(super) async fn back(
    worker: &Worker,
    facts: &RefCell<Facts>,
    mount: &Mount,
    migration: &Migration,
) -> Result<Left, Refusal> {
    let Some(before) = &migration.before else { return Ok(Left::Nothing) };
    if mount.closed.is_some() {
        // A leader ended while it held changes back, and the store may be away for long.
        switch::hold(worker, facts, mount.id, migration.pass, false).await?;
    }
    let source = Source::of(worker, mount, &before.kind)?;
    // First without holding anybody up, then the little that changed meanwhile.
    if !bring(&source, facts, migration.pass).await?
        || !switch::hold(worker, facts, mount.id, migration.pass, true).await?
    {
        return Ok(Left::Nothing);
    }
    let ended = async {
        if bring(&source, facts, migration.pass).await? { turn(&source, facts, migration.pass).await } else { Ok(()) }
    };
    let ended = ended.await;
    if ended.is_err() {
        switch::hold(worker, facts, mount.id, migration.pass, false).await?;
    }
    ended.map(|()| Left::Nothing)
}

/// Writes what changed here to the store. Whether it could be done.
async fn bring(source: &Source<'_>, facts: &RefCell<Facts>, pass: u64) -> Result<bool, Refusal> {
    let removed = SecretStore::removals(source.worker, source.operator)?;
    let rules_read_attributes = rules_read_attributes(source.worker)?;
    let mut paths = changed(source).await?;
    paths.extend(removed.keys().filter(|path| !paths.contains(path)).cloned().collect::<Vec<_>>());
    let compared = paths.into_iter().map(async |path| {
        let deeds = compare(source, &path, removed.get(&path), rules_read_attributes).await?;
        Ok::<_, Refusal>((path, deeds))
    });
    let compared: Vec<_> = stream::iter(compared).buffered(SECRETS_AT_ONCE).try_collect().await?;
    let mut wanted = Vec::new();
    let mut conflicts = Vec::new();
    for (path, deeds) in compared {
        match deeds {
            Ok(deeds) => wanted.push((path, deeds)),
            Err(why) => conflicts.push((path, why)),
        }
    }
    if !conflicts.is_empty() {
        give_up(source, facts, pass, &conflicts).await?;
        return Ok(false);
    }
    let written = wanted.into_iter().map(async |(path, deeds)| write(source, facts, &path, deeds).await);
    stream::iter(written).buffer_unordered(SECRETS_AT_ONCE).try_collect::<()>().await?;
    Ok(true)
}

/// What has to be done for a secret, or why that cannot be.
async fn compare(
    source: &Source<'_>,
    path: &str,
    removed: Option<&Removed>,
    rules_read_attributes: bool,
) -> Result<Result<Deeds, &'static str>, Refusal> {
    let (mut deeds, mut theirs) = (Vec::new(), source.metadata(path).await?);
    if let (Some(found), Some(removed)) = (&theirs, removed) {
        if found.created != removed.created || found.current > removed.newest {
            return Ok(Err("was removed here and has changed in the store"));
        }
        deeds.push(Deed::Remove);
        theirs = None;
    }
    let Some(ours) = source.local_record(path)? else { return Ok(Ok(deeds)) };
    if let Some(why) = SecretStore::export_conflict(&ours.attributes, rules_read_attributes) {
        return Ok(Err(why));
    }
    if ours.current_number() != ours.newest {
        return Ok(Err("has a `current` that is not its newest version, which the store cannot say"));
    }
    if theirs.as_ref().is_some_and(|theirs| theirs.current > ours.newest) {
        return Ok(Err("has versions in the store that are not here"));
    }
    let now = source.worker.app.barrier.judged_at();
    let (mut delete, mut destroy) = (Vec::new(), Vec::new());
    for there in theirs.iter().flat_map(|theirs| &theirs.versions) {
        let Some(here) = ours.version(there.number) else { continue };
        if here.created != there.created && !is_same_value(source, path, here, there).await? {
            return Ok(Err("has a version in the store with the number of another one here"));
        }
        let deleted_there = there.destroyed || there.deletion.is_some_and(|at| at <= now);
        match here.status {
            Status::Destroyed if !deleted_there => destroy.push(there.number),
            Status::Destroyed => {}
            _ if is_gone(here, now) && !deleted_there => delete.push(there.number),
            _ if !is_gone(here, now) && deleted_there => return Ok(Err("was deleted in the store, and not here")),
            _ => {}
        }
    }
    for number in theirs.as_ref().map_or(0, |theirs| theirs.current) + 1..=ours.newest {
        match ours.version(number).filter(|version| version.status != Status::Destroyed) {
            None => {
                deeds.push(Deed::Fill(number));
                destroy.push(number);
            }
            Some(version) => {
                deeds.push(Deed::Write(number));
                delete.extend(is_gone(version, now).then_some(number));
            }
        }
    }
    deeds.extend((!delete.is_empty()).then_some(Deed::Delete(delete)));
    deeds.extend((!destroy.is_empty()).then_some(Deed::Destroy(destroy)));
    deeds.extend(settings(&ours, theirs.as_ref()).map(Deed::Describe));
    Ok(Ok(deeds))
}

/// Whether nobody gets the value of a version: what the store can say of that is that it is deleted.
fn is_gone(version: &Version, now: Timestamp) -> bool {
    version.is_deleted(now) || version.status_at(now) == Status::Disabled
}

async fn is_same_value(source: &Source<'_>, path: &str, here: &Version, there: &Theirs) -> Result<bool, Refusal> {
    if here.status == Status::Destroyed {
        return Ok(there.destroyed);
    }
    let Some(theirs) = source.read(path, there.number).await? else { return Ok(false) };
    SecretStore::has_value(source.worker, source.operator, path, here.number, theirs.expose())
}

/// The settings that the store has to be told.
fn settings(ours: &SecretRecord, theirs: Option<&Metadata>) -> Option<String> {
    let told = |theirs: &Metadata| {
        (theirs.max_versions, theirs.cas_required, theirs.delete_version_after)
            == (ours.max_versions, ours.cas_required, ours.delete_version_after)
            && theirs.custom == ours.custom_metadata
    };
    let plain = ours.max_versions == 0
        && !ours.cas_required
        && ours.delete_version_after == 0
        && ours.custom_metadata.is_empty();
    if theirs.map_or(plain && ours.newest > 0, told) {
        return None;
    }
    let settings = json!({
        "max_versions": ours.max_versions,
        "cas_required": ours.cas_required,
        "delete_version_after": format!("{}s", ours.delete_version_after),
        "custom_metadata": ours.custom_metadata,
    });
    Some(settings.to_string())
}

/// Does it, and notes that the secret is there as it is here.
async fn write(source: &Source<'_>, facts: &RefCell<Facts>, path: &str, deeds: Deeds) -> Result<(), Refusal> {
    let (worker, operator, before) = (source.worker, source.operator, source.local_record(path)?);
    let signed = |numbers: Vec<u64>| numbers.into_iter().filter_map(|number| i64::try_from(number).ok()).collect();
    let append = |number: u64, data| Change::write(data, i64::try_from(number - 1).ok());
    for deed in deeds {
        let is_removal = matches!(deed, Deed::Remove);
        let change = match deed {
            Deed::Remove => Change::Remove,
            Deed::Write(_) if before.is_none() => continue,
            Deed::Write(number) => append(number, SecretStore::export(worker, operator, path, number)?),
            Deed::Fill(number) => append(number, SecretBytes::new(b"{}".to_vec())),
            Deed::Delete(versions) => Change::DeleteVersions(signed(versions)),
            Deed::Destroy(versions) => Change::Destroy(signed(versions)),
            Deed::Describe(settings) => Change::ForwardMetadata(settings, Verb::Write),
        };
        source.change(path, change).await?;
        if is_removal {
            worker.write(facts, |draft| SecretStore::forget_removal(draft, operator, path)).await?;
        }
    }
    if let Some(exported) = &before {
        worker.write(facts, |draft| SecretStore::mark_exported(draft, operator, path, exported)).await?;
    }
    Ok(())
}

/// The secrets that differ from the store's.
async fn changed(source: &Source<'_>) -> Result<Vec<String>, Refusal> {
    let (mut walk, mut changed) = (SecretStore::walk_records(source.operator), Vec::new());
    loop {
        let paths = SecretStore::next_paths(source.worker, &mut walk, ROWS_AT_ONCE)?;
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
    let mut seen = Seen { keyring: &keys, reader: worker.reader() };
    // JSON rules can only demand a low classification, and a secret in a store counts as class 2.
    for document in tables.rules.documents.values().filter(|document| document.language == Language::Cedar) {
        let text = rows::text(&mut seen, &document.place)?.document.text;
        if text.contains("owner_team") || text.contains("classification") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Leaves the mount as it is, and says which secrets stand in the way.
async fn give_up(
    source: &Source<'_>,
    facts: &RefCell<Facts>,
    pass: u64,
    conflicts: &[(String, &'static str)],
) -> Result<(), Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = still(draft, source.mount.id, pass)? else { return Ok(()) };
        if mount.closed.take().is_some() {
            put(draft, &mount)?;
        }
        conflicts.iter().for_each(|(path, why)| migration.note(path, *why));
        migration.state = State::Switched;
        migration.put(draft, mount.id)
    };
    source.worker.write(facts, write).await?;
    Ok(())
}

/// The store answers again.
async fn turn(source: &Source<'_>, facts: &RefCell<Facts>, pass: u64) -> Result<(), Refusal> {
    let write = |draft: &mut Draft<'_>| {
        let Some((mut migration, mut mount)) = still(draft, source.mount.id, pass)? else { return Ok(()) };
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
    source.worker.write(facts, write).await?;
    Ok(())
}
