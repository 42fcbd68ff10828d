//! The kept items and the changes for which a person must answer.
//!
//! A block does not undo what the principal changed, such as a user that it created, and does not cover the items that
//! were kept. Each of these is an open row until its id is in the list `confirmed`.

use std::collections::{BTreeSet, HashSet};

use keyward_api::audit::record::Record as AuditRecord;
use keyward_api::audit::search::SearchRequest;
use keyward_api::incidents::{Change, Item, ItemState, Kind, Row, RowKind};
use keyward_core::audit::origins::of_all_epochs;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;

use crate::changes::{RESOLVE_PATH, SEARCH_PATH};
use crate::inventory::setting_kind;
use crate::record::{self, Record};
use crate::run::Run;
use crate::shared::{self, Choice};
use crate::{changes, principal};

/// The most users and roles that a note names.
const NAMED_MAX: usize = 200;

/// The changes that may still give the principal access.
pub(crate) fn unreviewed(record: &Record) -> Vec<&Change> {
    let confirmed: HashSet<&String> = record.lists.confirmed.iter().collect();
    record.lists.changes.iter().filter(|it| needs_review(it) && !confirmed.contains(shown_id(it))).collect()
}

/// A thief's edit of a secret, such as a changed host, outlasts the replacement of every credential.
pub(crate) fn rows(record: &Record) -> Vec<Row> {
    let is_row = |it: &&Change| needs_review(it) || (it.object == "secret" && is_suspect(record, it));
    let row = |change: &Change| {
        let Change { record_id, verb, object, name, at, .. } = change;
        let advice = if record.lists.changes.iter().any(|it| shown_id(it) == record_id && may_give_login(it)) {
            "accept it once you trust or have contained its user or role, whose requests are not counted"
        } else {
            "accept it once it is undone or found harmless"
        };
        Row::new(record_id.clone(), RowKind::Change, format!("{verb} {object} {name} at {at}"), advice.into())
    };
    record.lists.changes.iter().filter(|it| it.step_of.is_none()).filter(is_row).map(row).collect()
}

/// Whether it is a theft, and the change is from its period. A departure is no breach.
pub(crate) fn is_suspect(record: &Record, change: &Change) -> bool {
    record.summary.kind == Kind::Principal && Some(&change.at) >= record.summary.since.as_ref()
}

pub(crate) fn sees_changes(run: &Run<'_>) -> Result<bool, Refusal> {
    let rights = run.worker.rights(run.caller.session())?;
    Ok([SEARCH_PATH, RESOLVE_PATH].iter().all(|path| rights.allows(Operation::Update, path)))
}

/// The id by which a change is shown and confirmed.
pub(crate) fn shown_id(change: &Change) -> &String {
    change.step_of.as_ref().unwrap_or(&change.record_id)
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

/// Whether a change or kept item from `limit` or earlier is not confirmed.
pub(crate) fn has_unconfirmed_from(record: &Record, limit: Timestamp) -> bool {
    let lists = &record.lists;
    let is_old = |at: Option<&str>| at.and_then(Timestamp::parse_rfc3339).unwrap_or(record.opened) <= limit;
    let mut kept = lists.items.iter().filter(|it| kept_id(it).is_some_and(|id| !lists.confirmed.contains(id)));
    kept.any(|it| !shared::is_untraced(it) && is_old(it.created.as_deref()))
        || unreviewed(record).iter().any(|it| is_old(Some(it.at.as_str())))
}

/// Names the users and roles that the principal may be able to log in as. A confirmation does not remove it.
pub(crate) fn uncounted_note(record: &Record) -> Option<String> {
    let changes = record.lists.changes.iter().filter(|it| may_give_login(it));
    let names: BTreeSet<&str> = changes.map(|it| it.name.as_str()).collect();
    let shown: Vec<&str> = names.iter().copied().take(NAMED_MAX).collect();
    let rest = if names.len() > shown.len() { ", and more" } else { "" };
    (!shown.is_empty()).then(|| {
        format!(
            "requests of users and roles that it made or changed are not counted, so contain those that it may have used: {}{rest}",
            shown.join(", ")
        )
    })
}

/// Only the name decides, because the auth mount may be gone.
fn may_give_login(change: &Change) -> bool {
    change.name.starts_with("auth/") && change.verb != "delete" && needs_review(change)
}

/// An item as a response has it.
pub(crate) fn describe(record: &Record, item: &Item) -> Item {
    let mut shown = item.clone();
    shown.suspended = item.state == ItemState::Pending && !record.may_end(item);
    if let Some(id) = kept_id(item) {
        shown.needs_confirmation = !record.lists.confirmed.contains(id);
        match record.progress.choices.get(id) {
            Some(Choice::HandOver(name)) => shown.detail = shown.detail.or_else(|| Some(format!("to {name}"))),
            _ => shown.kept = shared::is_untraced(item) || record.progress.successor.is_none(),
        }
    }

    shown
}

/// Refuses the change of an account that was used and then deleted, until an incident about that account is closed.
/// Deleting it has ended none of its tokens, and its reads and changes are not the principal's.
pub(crate) async fn check_deleted(run: &Run<'_>, record: &Record, change: &Change) -> Result<(), Refusal> {
    let worker = run.worker;
    let tables = worker.tables()?;
    let Some((mount, path)) = tables.mounts.resolve(&change.name) else { return Ok(()) };
    let Some(accounts) = Engine::of(mount).and_then(|engine| engine.accounts) else { return Ok(()) };
    let Some((_, name)) = path.split_once('/').filter(|_| change.verb != "delete") else { return Ok(()) };
    let shown = principal::counted_name(mount, accounts.noun, name);
    let mut candidates = principal::deleted_accounts(worker, &shown)?.into_iter();
    let found = candidates.find(|it| it.name == shown && it.login_path.as_ref() == Some(&change.name));
    let Some(ids) = found.map(|account| account.block.ids) else { return Ok(()) };

    let is_about_it = |incident: &Record| ids.iter().any(|id| incident.principal.block.ids.contains(id));
    if is_about_it(record) || (accounts.find)(worker, mount, name)?.is_some() {
        return Ok(());
    }
    let mut is_settled = worker.blocks(&ids, Timestamp(0))?;

    // Only later incidents are awaited, so that two cannot wait for each other.
    for (id, _) in record::open_ids(worker)?.into_iter().filter(|(id, _)| id.0 > record.id.0) {
        is_settled &= !is_about_it(&Record::head(worker, id)?);
    }

    let references = of_all_epochs(&*worker.app.barrier.keyring()?, &ids);
    let origins = Some(changes::texts(&references));
    let query = SearchRequest { origins, since: record.summary.since.clone(), ..SearchRequest::default() };
    let own = changes::origin_filter(run, record)?.any;
    let is_untraced = |found: &AuditRecord| !changes::origins_of(found).iter().any(|origin| own.contains(origin));
    if is_settled || changes::exists(run, query, is_untraced).await? == Some(false) {
        return Ok(());
    }

    Err(Refusal::malformed(format!(
        "nothing was confirmed, because `{shown}` may have been used before it was deleted, and its tokens outlast it: \
         first open an incident about that principal, and close it"
    )))
}

/// Withdraws the confirmations of changes, because a credential that was kept may have repeated them.
pub(crate) fn reopen_changes(record: &mut Record) {
    let changes: HashSet<&String> = record.lists.changes.iter().map(|change| &change.record_id).collect();
    // A stored list cannot become shorter.
    record.lists.confirmed.iter_mut().filter(|id| changes.contains(&**id)).for_each(String::clear);
}

/// A setting that was handed over gives its former author nothing.
pub(crate) fn kept_id(item: &Item) -> Option<&String> {
    item.id.as_ref().filter(|_| item.state == ItemState::HandedOver && setting_kind(item).is_none())
}

/// Only the changes that other lists follow are exempt, so a new kind of object needs a review.
fn needs_review(change: &Change) -> bool {
    match (change.object.as_str(), change.verb.as_str()) {
        ("secret", "write" | "create" | "delete" | "undelete" | "destroy" | "rotate" | "promote")
        | ("token" | "wrapped response" | "identity token" | "lease", _)
        | (_, "create_secret_id" | "create_custom_secret_id") => false,
        (_, verb) => !verb.starts_with(changes::REQUESTED),
    }
}
