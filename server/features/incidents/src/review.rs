//! The kept items and the changes that a person must confirm, and the steps that lead to a clean incident.

use std::collections::{BTreeSet, HashSet};

use keyward_api::incidents::{Change, Incident, Item, ItemState, NextStep, SecretState, Step, Verdict};
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;

use crate::inventory::SCHEDULE;
use crate::record::Record;
use crate::shared::{self, Choice};

/// The most items, changes and secrets, each, whose steps a response has.
const STEPS_MAX: usize = 200;

/// The changes that may still give the principal access.
pub(crate) fn unreviewed(record: &Record) -> Vec<&Change> {
    let confirmed: HashSet<&String> = record.lists.confirmed.iter().collect();
    record.lists.changes.iter().filter(|it| needs_review(it) && !confirmed.contains(&it.record_id)).collect()
}

/// The origins of the users and roles among the unreviewed changes.
pub(crate) fn changed_accounts(worker: &Worker, record: &Record) -> Result<Vec<Id>, Refusal> {
    let tables = worker.tables()?;
    let mut ids = Vec::new();
    for change in unreviewed(record) {
        if let Some((mount, path)) = tables.mounts.resolve(&change.name)
            && let Some((_, name)) = path.split_once('/')
        {
            ids.extend([origins::of_alias(mount.id, name), origins::of_role(mount.id, name)]);
        }
    }
    Ok(ids)
}

/// An item as a response has it.
pub(crate) fn describe(record: &Record, item: &Item) -> Item {
    let mut shown = item.clone();
    shown.suspended = item.state == ItemState::Pending && !record.may_end(item);
    if let Some(id) = kept_id(item) {
        shown.needs_confirmation = !record.lists.confirmed.contains(id);
        match record.progress.choices.get(id) {
            Some(Choice::HandOver(name)) => shown.detail = shown.detail.or_else(|| Some(format!("to {name}"))),
            _ => shown.kept = record.progress.successor.is_none(),
        }
    }
    shown
}

/// Confirms kept items and changes, in memory.
pub(crate) fn confirm(record: &mut Record, ids: &BTreeSet<String>, sees_changes: bool) -> Result<(), Refusal> {
    let lists = &mut record.lists;
    let changes = lists.changes.iter().filter(|_| sees_changes).map(|change| &change.record_id);
    let known: HashSet<&String> = lists.items.iter().filter_map(kept_id).chain(changes).collect();
    for id in ids {
        if !known.contains(id) {
            return Err(shared::unknown(id));
        }
        if !lists.confirmed.contains(id) {
            lists.confirmed.push(id.clone());
        }
    }
    Ok(())
}

/// Withdraws the confirmations of changes, because a credential that was kept may have repeated them.
pub(crate) fn reopen_changes(record: &mut Record) {
    let changes: HashSet<&String> = record.lists.changes.iter().map(|change| &change.record_id).collect();
    // A stored list cannot become shorter.
    record.lists.confirmed.iter_mut().filter(|id| changes.contains(&**id)).for_each(String::clear);
}

/// The steps that are left. Those about one thing are alternatives.
pub(crate) fn next_steps(record: &Record, shown: &Incident) -> Vec<NextStep> {
    let incident = &shown.summary.id;
    let mut steps = Vec::new();
    if incident.is_empty() || !record.is_open() {
        return steps;
    }
    let mut add = |about: &str, step: &str, arguments: &str, body: Step, text: &str| {
        let command = format!("keyward incident {step} {arguments}");
        steps.push(NextStep { about: about.into(), text: text.into(), step: step.into(), body, command });
    };
    let is_left = |item: &Item| matches!(item.state, ItemState::Pending | ItemState::Refused) && !item.suspended;
    for (applies, step, text) in [
        (shown.items.iter().any(is_left), "retry", "with the rights to end what is left"),
        (shown.summary.block_only && shown.summary.blocked, "contain", "unless the alarm was false"),
        (shown.totals.automatic > 0, "rotate", "to replace secrets"),
        (shown.verdict == Verdict::Clean, "close", "since nothing is exposed"),
    ] {
        if applies {
            add("", step, incident, Step::default(), text);
        }
    }
    let naming = |id: &str| Step { items: vec![id.to_owned()], ..Step::default() };
    let confirming = |id: &str| format!("-reason=TEXT -item={id} {incident}");
    for id in shown.items.iter().filter(|it| it.needs_confirmation).filter_map(|it| it.id.as_deref()).take(STEPS_MAX) {
        if shown.summary.blocked {
            add(id, "end", &format!("{incident} {id}"), naming(id), "once nothing depends on it");
        }
        add(id, "confirm", &confirming(id), naming(id), "if the principal cannot use it");
    }
    for id in shown.unreviewed.iter().take(STEPS_MAX) {
        add(id, "confirm", &confirming(id), naming(id), "once it is undone or found harmless");
    }
    let exposed = || record.lists.secrets.iter().filter(|it| it.is_visible && it.shown.state.is_exposed());
    let mut paths: BTreeSet<&str> = exposed().map(|it| it.shown.path.as_str()).collect();
    for secret in exposed().filter(|it| it.must_be_replaced() || it.shown.state != SecretState::NeedsOwner) {
        paths.remove(secret.shown.path.as_str());
    }
    for path in paths.into_iter().take(STEPS_MAX) {
        let arguments = format!("-reason=TEXT {incident} '{}'", path.replace('\'', r"'\''"));
        let body = Step { secrets: vec![path.to_owned()], ..Step::default() };
        add(path, "confirm", &arguments, body, "if the exposed value no longer works");
    }
    steps
}

/// A schedule that was handed over gives its former author nothing.
fn kept_id(item: &Item) -> Option<&String> {
    item.id.as_ref().filter(|_| item.state == ItemState::HandedOver && item.kind != SCHEDULE)
}

/// Only the changes that other lists follow are exempt, so a new kind of object needs a review.
fn needs_review(change: &Change) -> bool {
    match (change.object.as_str(), change.verb.as_str()) {
        ("secret", "write" | "create" | "delete" | "undelete" | "destroy" | "rotate" | "promote")
        | ("token" | "wrapped response" | "identity token" | "lease", _)
        | (_, "create_secret_id" | "create_custom_secret_id") => false,
        (_, verb) => !verb.starts_with("request to "),
    }
}
