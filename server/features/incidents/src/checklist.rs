//! The rows of an incident. Keyward ticks only what it has ended itself, and a person answers for the rest.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures_util::future::try_join_all;
use keyward_api::incidents::{Action, Fate, Item, ItemState, Kind, Row, RowKind, RowState, named};
use keyward_api::routes::reports::REPORT_READS;
use keyward_core::error::Refusal;
use keyward_model::Timestamp;
use keyward_model::text::quoted;
use keyward_policy::Operation;
use keyward_rotation::State;
use keyward_usage::{OldValue, SecretKey};

use crate::changes::{RESOLVE_PATH, SEARCH_PATH};
use crate::credentials::{self, Credential, Place};
use crate::gaps::{self, Remedy};
use crate::record::{Answer, Closure, Record};
use crate::run::{Run, cause};
use crate::{logins, retire, review, rotate, shared};

/// The most credentials for which a response looks up a hook or a rotation.
const ADVISED_MAX: usize = 500;
/// The most variables about which all nodes are asked.
const ASKED_MAX: usize = 256;
/// The questions that are under way at once.
const BATCH: usize = 32;

/// The rows of an assessed record, with remarks about them.
pub(crate) struct Checklist {
    pub(crate) rows: Vec<Row>,
    pub(crate) notes: Vec<String>,
}

impl Checklist {
    /// `items` are as the caller may see them, each with the id of its row.
    pub(crate) async fn of(run: &Run<'_>, record: &Record, items: &[(String, Item)]) -> Result<Self, Refusal> {
        let mut notes = Vec::new();
        let mut rows = logins::rows(run, record)?;
        rows.extend(items.iter().map(|(id, item)| of_item(record, id, item)));

        let mut gaps = gaps::all(record, run.now());
        let changes = review::rows(record);
        if review::sees_changes(run)? {
            rows.extend(changes);
        } else if changes.iter().any(|row| !record.lists.confirmed.contains(&row.id)) {
            let text = format!("its changes are shown only with `update` on `{SEARCH_PATH}` and `{RESOLVE_PATH}`");
            gaps.push((text, Remedy::AskAgain));
        }

        let mut seen = HashSet::new();
        for (text, remedy) in gaps.into_iter().filter(|(text, _)| seen.insert(text.clone())) {
            // What this caller cannot see of a closed incident is nobody's task.
            if remedy == Remedy::AskAgain && !record.is_open() {
                notes.push(text);
            } else {
                rows.push(gaps::row(text, remedy));
            }
        }

        let confirmed: HashSet<&String> = record.lists.confirmed.iter().collect();
        for row in rows.iter_mut().filter(|row| row.is_open() && confirmed.contains(&row.id)) {
            tick(row, record.answer(&row.id).cloned().unwrap_or_else(|| Answer::new(RowState::Accepted)));
        }

        let all = credentials::all(run.worker, record)?;
        // A close restarts no program, so a closed incident has them too.
        let mut programs = HashMap::new();
        let is_partial = Box::pin(add_programs(run, record, &all, &mut programs)).await;
        if is_partial.or_else(|refusal| cause(&refusal).map(|_| true))? {
            notes.push("some reads are not known, so further programs may need a restart".into());
        }

        let owners = record.owners();
        let mut advised = 0;
        for credential in all {
            let mut row = of_credential(&credential, &owners, programs.remove(&credential.id).unwrap_or_default());
            if let Some(answer) = credential.answer.clone() {
                tick(&mut row, answer);
            } else {
                advised += 1;
                advise(run, record, &credential, &mut row, advised <= ADVISED_MAX).await?;
            }
            rows.push(row);
        }
        Ok(Self { rows, notes })
    }

    /// The rows of a response. Whoever closed the incident has answered for those that were open then.
    pub(crate) fn into_shown(mut self, record: &Record) -> Vec<Row> {
        if !record.is_open() {
            // Earlier releases closed an incident while nobody had revoked its former values.
            let is_value = |row: &Row| row.places.iter().any(|place| !place.key.is_empty());
            let is_answered = |row: &Row| record.progress.closure != Some(Closure::Complete) || !is_value(row);
            let closing = record.closing();
            for row in self.rows.iter_mut().filter(|row| row.is_open() && is_answered(row)) {
                let answer = Answer {
                    by: record.closer(),
                    at: record.summary.closed_at.clone(),
                    reason: closing.map(|event| event.text.clone()).unwrap_or_default(),
                    ..Answer::new(RowState::Accepted)
                };
                tick(row, answer);
            }
        }

        self.rows.sort_by_key(|row| !row.is_open());
        self.rows
    }
}

fn tick(row: &mut Row, answer: Answer) {
    row.state = answer.state;
    row.by = answer.by;
    row.at = answer.at;
    row.detail = answer.reason;
    row.actions.clear();
}

fn of_item(record: &Record, id: &str, item: &Item) -> Row {
    let count = if item.count > 1 { format!(" ({})", item.count) } else { String::new() };
    let title = format!("{}{count}", item.title());
    let remark = item.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    let mut row = Row::new(id.to_owned(), RowKind::Login, title, String::new());

    if crate::inventory::lacks_author(item) {
        let detail = "it has stopped with its author: hand it over, or remove it".to_owned();
        return Row { detail, actions: vec![Action::HandOver, Action::Accept], ..row };
    }

    let is_kept = review::kept_id(item).is_some();
    if !is_kept && !item.state.is_exposed() {
        let reason = if item.state == ItemState::HandedOver { format!("handed over{remark}") } else { String::new() };
        tick(&mut row, Answer { at: item.ended_at.clone(), reason, ..Answer::new(RowState::Ended) });
        return row;
    }

    let is_undecided = item.kept && !record.progress.choices.contains_key(id);
    let (detail, actions): (String, &[Action]) = match item.state {
        _ if is_kept && shared::is_untraced(item) => ("check whether the principal can use it".into(), &[]),
        _ if is_kept && is_undecided => (
            "a service may depend on it, so it still works: hand it over, or end it".into(),
            &[Action::HandOver, Action::End],
        ),
        _ if is_kept => (format!("the principal may know it, so replace and end it{remark}"), &[Action::End]),
        ItemState::Irrevocable => {
            let until = item.expires.as_ref().map(|end| format!(", and works until {end}")).unwrap_or_default();
            (format!("it cannot be revoked{until}{remark}"), &[])
        }
        _ if item.needs_confirmation || retire::waits_for_rotation(item) => {
            (item.detail.clone().unwrap_or_default(), &[Action::Revoke])
        }
        _ if item.suspended => {
            ("it is only blocked: contain it, unless the alarm was false".into(), &[Action::Contain])
        }
        ItemState::Refused if crate::inventory::setting_kind(item).is_some() => {
            (format!("it has stopped, and could not be handed over{remark}"), &[Action::Retry, Action::HandOver])
        }
        ItemState::Refused => (format!("it could not be ended{remark}"), &[Action::Retry]),
        _ if record.summary.id.is_empty() => (format!("opening the incident ends it{remark}"), &[]),
        _ => (format!("it has not ended yet{remark}"), &[Action::Retry]),
    };
    Row { detail, actions: [actions, &[Action::Accept]].concat(), ..row }
}

fn of_credential(credential: &Credential<'_>, owners: &HashMap<&str, &str>, programs: BTreeSet<String>) -> Row {
    // A variable that has its new value waits for the others.
    let current: Vec<_> = credential.served.iter().copied().filter(|place| place.is_current).collect();
    let former: Vec<_> = credential.places.iter().copied().filter(|it| credential.parts.is_subset(it.parts)).collect();
    let shown = [&current, &credential.served].into_iter().find(|it| !it.is_empty()).unwrap_or(&former);
    let mut seen = HashSet::new();
    let mut places: Vec<_> = shown.iter().filter(|it| seen.insert((it.path, it.key))).map(Place::variable).collect();
    let first = credential.places.first().map(Place::variable);
    places.sort_by_key(|place| Some(place) != first.as_ref());

    let title = first.map(|place| place.to_string()).unwrap_or_default();
    Row {
        fate: credential.fate,
        owner: places.first().and_then(|place| owners.get(place.path.as_str())).map(|owner| (*owner).to_owned()),
        places,
        programs: programs.into_iter().collect(),
        actions: vec![Action::Revoke, Action::Accept],
        ..Row::new(credential.id.clone(), RowKind::Credential, title, String::new())
    }
}

/// Says what to do about an open credential. After a leak the old value ends first, and after a departure last.
async fn advise(
    run: &Run<'_>,
    record: &Record,
    credential: &Credential<'_>,
    row: &mut Row,
    looks_up: bool,
) -> Result<(), Refusal> {
    let is_departure = record.summary.kind == Kind::Offboarding;
    let is_current = credential.served.iter().any(|place| place.is_current);
    let mut replace = match credential.fate {
        Some(Fate::Served) if !is_current => Some("retire the version that still has it".to_owned()),
        Some(Fate::Served) | None => Some("store a new value".to_owned()),
        Some(_) if record.progress.disables_key => {
            Some("store a new value with `keyward kv patch PATH NAME=-`, unless there is one".to_owned())
        }
        Some(_) => None,
    };

    let mut needs_revocation = !credential.is_revoked;
    for place in row.places.iter().filter(|_| looks_up && credential.fate == Some(Fate::Served)) {
        if let Some(rotation) = rotate::running(run.worker, place)? {
            let is_promoted = rotation.entered(State::Promoted).is_some() && rotation.state != State::RollingBack;
            let complete = format!("`keyward rotate complete -force -reason=TEXT {}`", quoted(&place.to_string()));
            let status = format!("`keyward rotate status {}`", rotation.id);
            replace = Some(if is_current && rotate::keeps_current(&rotation) {
                let how = if is_promoted && !is_departure { complete } else { status };
                format!("end the rotation that has made it current ({how}), then replace it")
            } else if is_promoted && !is_departure {
                format!("end the old value with {complete}")
            } else if !is_departure
                && rotation.state == State::Preparing
                && place.key.is_empty()
                && let Some((mount, role)) = place.path.rsplit_once("/static-roles/")
            {
                // The rotation waits until the idle user is unused, which a thief can put off for ever.
                format!(
                    "if its rotation waits for the idle user ({status}), lock that user's clients out with \
                     `keyward rotate abort {}`, `keyward write {} force=true` and `keyward incident retry {}`",
                    rotation.id,
                    quoted(&format!("{mount}/rotate-role/{role}")),
                    record.summary.id
                )
            } else {
                format!("wait for its rotation ({status})")
            });
            needs_revocation &= rotation.plan.hooks.revoke.is_none() && !place.key.is_empty();
        } else if let Some(request) = rotate::replacement(run.worker, place).await?
            && (is_current || place.key.is_empty())
        {
            if rotate::has_doubtful_hook(record, &request) {
                replace = Some(
                    "check its hook, which the principal may have changed, and rotate it with `-generate-for`".into(),
                );
            } else {
                replace =
                    Some(format!("run `{}`", format!("keyward incident rotate {}", record.summary.id).trim_end()));
                row.actions.insert(0, Action::Rotate);
            }
            needs_revocation &= request.hooks.is_none_or(|hooks| hooks.revoke.is_none()) && !place.key.is_empty();
            break;
        }
    }

    let revoke = needs_revocation.then(|| "revoke the exposed value at its issuer and confirm that".to_owned());
    let restart = (!row.programs.is_empty()).then(|| format!("restart {}", named(row.programs.iter().cloned())));
    let steps = if is_departure { [replace, restart, revoke] } else { [revoke, replace, restart] };
    let steps = Vec::from_iter(steps.into_iter().flatten()).join(", then ");
    row.detail = match credential.remark {
        Some(remark) => format!("{remark}: {steps}"),
        None if credential.is_revoked => format!("it is revoked, but still served: {steps}"),
        None => steps,
    };
    Ok(())
}

/// Adds the programs that the caller may know, by the id of their credential. Returns whether there may be more.
async fn add_programs(
    run: &Run<'_>,
    record: &Record,
    credentials: &[Credential<'_>],
    programs: &mut HashMap<String, BTreeSet<String>>,
) -> Result<bool, Refusal> {
    let worker = run.worker;
    let tables = worker.tables()?;
    let rights = worker.rights(run.caller.session())?;
    let secrets = record.lists.secrets.iter();
    let ids: HashMap<_, _> = secrets.filter_map(|it| Some((it.shown.path.as_str(), it.id?))).collect();

    let mut is_partial = false;
    let mut wanted = Vec::new();
    for credential in credentials {
        let mut seen = BTreeSet::new();
        for place in credential.places.iter().filter(|it| seen.insert((it.path, it.key))) {
            let Some((mount, below)) = tables.mounts.resolve(place.path) else { continue };
            let route = if mount.has_uris() {
                keyward_api::routes::secrets::LIST_READERS.at([place.path], &()).request.path()
            } else {
                REPORT_READS.declaration.path.into()
            };
            if wanted.len() >= ASKED_MAX || rights.is_denied(Operation::Read, &route) {
                is_partial = true;
                continue;
            }
            // Without versions, a read does not say which value it got.
            if place.version.is_none() && credential.fate != Some(Fate::Served) {
                continue;
            }

            let versions = if place.parts.is_empty() {
                credential.places.iter().filter_map(|it| it.version).map(|number| number..=number).collect()
            } else {
                record.lists.findings.holding(place.path, place.key, &credential.parts, place.version).ranges()
            };
            let path = below.strip_prefix(mount.resources().map_or("", |it| it.folder(false))).unwrap_or(below);
            let key =
                ids.get(place.path).map_or_else(|| SecretKey::of_path(mount.id, path), |id| SecretKey::of_id(*id));
            wanted.push((&credential.id, place.key, key, mount.id, path, versions));
        }
    }

    for batch in wanted.chunks(BATCH) {
        let questions = batch.iter().map(|&(_, name, key, mount, path, ref versions)| {
            let old = OldValue { key, mount, path, versions, created: Timestamp(i64::MIN) };
            Box::pin(async move { old.programs(worker, name).await })
        });
        for ((id, ..), (subjects, has_gaps)) in batch.iter().zip(try_join_all(questions).await?) {
            is_partial |= has_gaps;
            for subject in subjects {
                programs.entry((*id).clone()).or_default().insert(run.label(&subject)?);
            }
        }
    }
    Ok(is_partial)
}
