//! An incident as one caller may see it.
//!
//! The stored record has what all earlier callers have found. A response leaves out or hides the secrets, accessors and
//! changes that this caller may not see.

use std::collections::HashMap;

use keyward_api::incidents::{Incident, Item, ItemState, Kind, Summary};
use keyward_core::error::Refusal;
use keyward_core::pipeline::names;
use keyward_policy::Operation;

use crate::checklist::Checklist;
use crate::inventory::setting_kind;
use crate::principal::REVOKE_PATH;
use crate::record::Record;
use crate::run::Run;
use crate::secrets::ExposedVersion;
use crate::{changes, contain, declared, logins, offline, retire, review, secrets, sessions, shared};

const ACCESSORS_PATH: &str = "auth/token/accessors/";
const HIDDEN: &str = "(hidden)";
/// The most versions in a response.
const SECRETS_MAX: usize = 10_000;

/// Brings an open incident up to date, in memory.
pub(crate) async fn refresh(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    if record.is_open() {
        contain::survey(run, record).await?;
        secrets::discover(run, record).await?;
        if record.summary.id.is_empty() {
            Box::pin(changes::advance(run, record)).await?;
        }
        secrets::assess(run, record).await?;
        return retire::check_close(run, &mut record.lists.findings);
    }

    secrets::identify(run, record).await
}

/// The path on which `list` shows the accessor or certificate that an item names.
fn list_path(item: &Item) -> Option<String> {
    let name = item.name.as_str();
    let has_accessor = item.id.is_some() || item.state == ItemState::HandedOver;
    let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
    match item.kind.as_str() {
        "certificate" => Some(format!("{}/certs/", folder.rsplit_once(" (").map_or("", |(_, mount)| mount))),
        "acme account" | "acme binding key" | "tenant invitation" => Some(format!("{folder}/")),
        "token" | "untraced link" if has_accessor => Some(ACCESSORS_PATH.to_owned()),
        "secret id" if has_accessor => {
            let role = name.split_once(" of ").map_or("", |(_, role)| role);
            Some(format!("auth/{}/secret-id/", role.replace(" role ", "/role/")))
        }
        _ => None,
    }
}

fn conceal_credentials(run: &Run<'_>, summaries: &mut [Summary], items: &mut [Item]) -> Result<(), Refusal> {
    let rights = run.worker.rights(run.caller.session())?;

    // A caller who may contain a token must be able to tell the incidents apart.
    let sees_target = rights.allows(Operation::List, ACCESSORS_PATH) || rights.allows(Operation::Update, REVOKE_PATH);
    for summary in summaries.iter_mut().filter(|it| !sees_target && it.target.starts_with("accessor:")) {
        summary.target = HIDDEN.into();
    }

    for item in items {
        if list_path(item).is_some_and(|path| !rights.allows(Operation::List, &path))
            || (!sees_target && item.name.starts_with("of accessor:"))
        {
            let name = std::mem::replace(&mut item.name, HIDDEN.into());
            item.detail = item.detail.take().map(|detail| detail.replace(&name, HIDDEN));
        }
    }

    Ok(())
}

/// Hides the paths of secrets, the certificates and the accessors that the caller may not see.
pub(crate) async fn conceal(run: &Run<'_>, summaries: &mut [Summary], items: &mut [Item]) -> Result<(), Refusal> {
    conceal_credentials(run, summaries, items)?;
    label(run, summaries.iter_mut().filter_map(|it| it.closed_by.as_mut()))?;
    let targets = summaries.iter_mut().filter(|it| it.kind == Kind::Secret).map(|it| &mut it.target);
    let settings = items.iter_mut().filter(|it| setting_kind(it).is_some()).map(|it| &mut it.name);
    let paths: Vec<&mut String> = targets.chain(settings).collect();
    let visible = secrets::visible(run, &paths.iter().map(|path| path.as_str()).collect::<Vec<_>>()).await?;
    paths.into_iter().filter(|path| !visible.contains(path.as_str())).for_each(|path| *path = HIDDEN.into());
    summaries.iter_mut().filter(|it| it.target == HIDDEN).for_each(|it| it.key = None);
    Ok(())
}

/// Replaces logins by the names of their people.
fn label<'a>(run: &Run<'_>, logins: impl Iterator<Item = &'a mut String>) -> Result<(), Refusal> {
    let mut labels = HashMap::<String, String>::new();
    for login in logins {
        let label = match labels.get(login.as_str()) {
            Some(label) => label.clone(),
            None => run.label(login)?,
        };
        labels.insert(std::mem::replace(login, label.clone()), label);
    }
    Ok(())
}

/// The items as the caller may see them, each with the id of its row.
pub(crate) async fn items(run: &Run<'_>, record: &Record) -> Result<Vec<(String, Item)>, Refusal> {
    let block = record.progress.block_refusal.iter().map(|cause| Item {
        state: ItemState::Refused,
        detail: Some(cause.clone()),
        ..contain::item("block".into(), format!("of {}", record.summary.target))
    });
    let mut items: Vec<_> = block.chain(record.lists.items.iter().map(|item| review::describe(record, item))).collect();
    items.retain(|item| item.kind != contain::REPLICA || item.state.is_exposed());
    if !record.summary.block_only {
        items.extend(retire::items(record));
        items.extend(sessions::items(record));
    }

    let mut ids = Vec::new();
    for item in &mut items {
        let id = match &item.id {
            Some(id) => id.clone(),
            None => shared::row_id(run.worker, "it", &format!("{} {}", item.kind, item.name))?,
        };
        item.needs_confirmation = item.needs_confirmation && !record.lists.confirmed.contains(&id);
        ids.push(id);
    }
    conceal(run, &mut [], &mut items).await?;
    Ok(ids.into_iter().zip(items).collect())
}

/// Describes a record whose secrets this run has assessed.
pub(crate) async fn of(run: &Run<'_>, record: &Record) -> Result<Incident, Refusal> {
    let lists = &record.lists;
    let mut summary = record.shown_summary();
    conceal(run, std::slice::from_mut(&mut summary), &mut []).await?;
    let items = items(run, record).await?;
    let mut checklist = Box::pin(Checklist::of(run, record, &items)).await?;

    let sees_changes = review::sees_changes(run)?;
    let mut notes = notes(run, record)?;
    notes.append(&mut checklist.notes);
    notes.extend(lists.findings.notes.iter().cloned());
    notes.extend(review::uncounted_note(record).filter(|_| sees_changes));
    notes.extend(declared::notes(run.worker, record));
    notes.extend(offline::notes(run.worker, record)?);

    let visible = || lists.secrets.iter().filter(|it| it.is_visible && it.trace.copy_of.is_none()).take(SECRETS_MAX);
    let settings = visible().filter_map(|it| lists.findings.settings.get_key_value(&it.shown.path));
    let has_only_settings = |secret: &ExposedVersion| {
        record.has_principal() && lists.findings.source(secret).is_some_and(|it| it.all.is_empty() && !it.is_partial)
    };

    let mut rows = checklist.into_shown(record);
    label(run, rows.iter_mut().filter_map(|row| row.by.as_mut()))?;
    Ok(Incident {
        summary,
        rows,
        to_remove: person_to_remove(run, record)?,
        blocked_by: None,
        timeline: record.timeline.clone(),
        items: items.into_iter().map(|(_, item)| item).collect(),
        secrets: visible().filter(|it| !has_only_settings(it)).map(ExposedVersion::describe).collect(),
        settings: settings.map(|(path, keys)| (path.clone(), keys.clone())).collect(),
        login: None,
        changes: lists.changes.iter().filter(|it| sees_changes && it.step_of.is_none()).cloned().collect(),
        origins: changes::shown_origins(run, record)?,
        lockouts: Vec::new(),
        notes,
        warnings: lists.findings.warnings.iter().cloned().chain(logins::warnings(run, record)?).collect(),
    })
}

fn person_to_remove(run: &Run<'_>, record: &Record) -> Result<Option<String>, Refusal> {
    let has_left = record.summary.kind == Kind::Offboarding && record.summary.blocked && !record.is_open();
    let Some(entity) = record.principal.entity.filter(|_| has_left) else { return Ok(None) };
    let party = names::of_id(run.worker, entity)?;
    Ok(party.filter(|it| it.kind == names::Kind::Person && !it.removed).map(|it| it.name))
}

fn notes(run: &Run<'_>, record: &Record) -> Result<Vec<String>, Refusal> {
    let principal = &record.principal;
    let is_token = record.has_principal() && principal.login_path.is_none();
    let members = keyward_peers::rows::nodes(run.worker.for_default().reader())?;
    let is_older_than_cluster = principal.created < members.iter().map(|(_, node)| node.joined).min();

    let notes = [
        (record.progress.has_earlier_gaps, "before the period, some of its reads may be missing"),
        (retire::waits_for_close(record), "older versions with a replaced credential are disabled at the close"),
        (is_token, "only this credential is blocked: if another login has leaked too, contain the user or role"),
        (
            is_token
                && record.lists.items.iter().any(|item| item.kind == "secret id" && item.state == ItemState::Ended),
            "a machine that used a revoked secret id needs a new one: `keyward machine rotate NAME`",
        ),
        (
            !principal.block.spared.is_empty(),
            "the principal may know the credentials that were kept or handed over: replace them soon",
        ),
        (
            record.summary.block_only && record.is_open(),
            "`keyward incident lift` undoes this block; certificates and leased accounts still work elsewhere",
        ),
        (
            record.lists.items.iter().any(|item| item.kind == "certificate"),
            "a revoked certificate still works in systems that do not check the revocation list",
        ),
        (
            principal.login_path.is_some() && is_older_than_cluster,
            "if data was imported from Vault, its reads there are not known",
        ),
        (record.lists.secrets.len() > SECRETS_MAX, "not all versions are listed: see `keyward report exposure`"),
    ];
    Ok(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect())
}
