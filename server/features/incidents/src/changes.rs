//! One pass over the audit log finds a principal's changes, the values that it wrote and the credentials that it got.
//!
//! The pass asks `sys/audit-search` for page after page, in the caller's name. Its cursor is stored with the incident,
//! so a later run continues it. A record is the principal's if the principal's block covers the record's origins. What
//! the pass could not search becomes a gap.

mod commands;
mod coverage;
mod list;

use std::time::Duration;

use keyward_api::audit::record::Record as AuditRecord;
use keyward_api::audit::search::{PAGE_RECORDS_MAX, Page, SearchRequest};
use keyward_api::incidents::Origins;
use keyward_api::route::Call;
use keyward_api::routes::audit::{RESOLVE_AUDIT_NAMES, SEARCH_AUDIT};
use keyward_core::audit::origins::{OriginFilter, OriginRef};
use keyward_core::error::Refusal;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::list::{Names, REFERENCE};
use crate::gaps::Remedy;
use crate::record::{Record, SETTLE_S, time};
use crate::run::{Run, cause, is_temporary};
use crate::{declared, issued};

pub(crate) const SEARCH_PATH: &str = SEARCH_AUDIT.declaration.path;
pub(crate) const RESOLVE_PATH: &str = RESOLVE_AUDIT_NAMES.declaration.path;
/// The start of the verb of a change that was only requested. Stored incidents have it.
pub(crate) const REQUESTED: &str = "request to ";
/// Frequent events and actions that change nothing. The read counts have those that disclose a value.
const ROUTINE: [&str; 10] = [
    "SECRET_PERMIT",
    "GRANT_USED",
    "AUTH_SUCCESS",
    "METADATA_READ",
    "LISTED",
    "TOKEN_READ",
    "TOKEN_RENEWED",
    "LEASE_RENEWED",
    "encrypt",
    "verify",
];
/// The most origins that a search takes besides [`ROUTINE`]. With more, it returns the records of everybody.
const ORIGINS_MAX: usize = 48;
/// The time after which a search that precedes the block asks for no further page.
const BRIEF_SEARCH: Duration = Duration::from_secs(1);

/// The progress of the pass.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Search {
    pub(crate) is_running: bool,
    /// `None` before the first page, and if an earlier release has searched.
    began: Option<Timestamp>,
    /// Set for the short second pass, which finds the requests that were under way at the block.
    late_since: Option<Timestamp>,
    cursor: Option<String>,
    commands: commands::Commands,
    /// Whether it got the private key of a certificate authority.
    has_authority_key: bool,
    /// Whether it got a certificate that is not stored, with which it may have logged in.
    has_untraced_login: bool,
    /// Whether a node did not answer. The pass is repeated once it does.
    pub(crate) lacks_node: bool,
    /// The last expiry of the identity tokens whose records left with a node.
    lost_until: Option<Timestamp>,
    pub(crate) gap: Option<String>,
    /// The time of anybody's newest record without origins, which releases before 0.18 wrote.
    last_older: Option<Timestamp>,
}

/// Reads pages until the pass ends or the run's time is over.
pub(crate) async fn advance(run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    if !record.has_principal() {
        return Ok(());
    }

    start_if_due(run, record).await;
    if !record.progress.search.is_running {
        return Ok(());
    }

    let filter = origin_filter(run, record)?;
    let mut except = ROUTINE.map(str::to_owned).to_vec();

    // The inventory has the tokens. Their records only show that the principal existed, and can be most of the search.
    if record.summary.id.is_empty() && !record.principal.is_unconfirmed {
        except.push(EventKind::TokenIssued.name().to_owned());
    }

    let mut query = SearchRequest {
        with_older: true,
        archived: true,
        except: Some(except),
        since: record.progress.search.late_since.map(time),
        limit: Some(PAGE_RECORDS_MAX),
        ..SearchRequest::default()
    };
    if (1..=ORIGINS_MAX).contains(&filter.any.len()) {
        query.origins = Some(texts(&filter.any));
        query.actions = Some(vec![list::OPEN_LINK.to_owned()]);
        query.either = true;
    }

    let mut names = Names::of(run, record)?;
    let budget = run.worker.app.barrier.budget(BRIEF_SEARCH);
    loop {
        query.after.clone_from(&record.progress.search.cursor);
        match Box::pin(read_page(run, record, &query, &filter, &mut names)).await {
            Ok(()) => {}
            Err(refusal) if is_temporary(&refusal) => return cause(&refusal).map(drop),
            Err(refusal) => {
                let search = &mut record.progress.search;
                search.gap = Some(format!("its changes are not listed: POST {SEARCH_PATH}: {}", cause(&refusal)?));
                search.is_running = false;
            }
        }

        let is_late = run.is_over() || (record.summary.id.is_empty() && budget.is_spent());
        if is_late || !record.progress.search.is_running {
            return Ok(());
        }
    }
}

pub(crate) fn origin_filter(run: &Run<'_>, record: &Record) -> Result<OriginFilter, Refusal> {
    Ok(OriginFilter::of(&*run.worker.app.barrier.keyring()?, &record.principal.block))
}

/// The origins for a response, once a pass has used them.
pub(crate) fn shown_origins(run: &Run<'_>, record: &Record) -> Result<Option<Origins>, Refusal> {
    let OriginFilter { any, except } = origin_filter(run, record)?;
    let search = &record.progress.search;
    let complete = !search.is_running && !search.lacks_node && search.gap.is_none() && evidence_start(record).is_none();
    let created = record.principal.created.map(time);
    Ok(search.began.map(|_| Origins { any: texts(&any), except: texts(&except), complete, created }))
}

pub(crate) fn texts(origins: &[OriginRef]) -> Vec<String> {
    origins.iter().map(OriginRef::to_string).collect()
}

/// The origins of a record's caller.
pub(crate) fn origins_of(found: &AuditRecord) -> Vec<OriginRef> {
    found.auth.origins.iter().filter_map(|text| OriginRef::parse(text)).collect()
}

/// Whether a brief search finds a record that `is_wanted`; `None` if it could not search everything.
pub(crate) async fn exists(
    run: &Run<'_>,
    mut query: SearchRequest,
    mut is_wanted: impl FnMut(&AuditRecord) -> bool,
) -> Result<Option<bool>, Refusal> {
    let budget = run.worker.app.barrier.budget(BRIEF_SEARCH);
    query.archived = true;
    while !budget.is_spent() {
        let page = ask(run, "", SEARCH_AUDIT.with(&query)).await?;
        if records(&page).any(&mut is_wanted) {
            return Ok(Some(true));
        }
        if page.next.is_none() {
            return Ok(page.missing.is_empty().then_some(false));
        }
        query.after = page.next;
    }

    Ok(None)
}

/// Whether the principal may have changed a hook, which would then send it the new value.
pub(crate) fn may_have_changed(record: &Record, hook: &str) -> bool {
    let is_meant = |name: &str| name.starts_with(REFERENCE) || name.split('/').nth(2) == Some(hook);
    let search = &record.progress.search;
    search.is_running
        || search.lacks_node
        || search.gap.is_some()
        || record.lists.changes.iter().any(|it| it.object == "hook" && is_meant(&it.name))
}

/// The reasons why the pass may have missed something, or has found something that no step ends.
pub(crate) fn gaps(record: &Record, now: Timestamp) -> Vec<(String, Remedy)> {
    let search = &record.progress.search;
    let mut gaps = Vec::new();
    if let Some(start) = evidence_start(record).map(time) {
        let text = format!("evidence begins on {start}: earlier records do not say whose request it was");
        gaps.push((text, Remedy::ByHand));
    }

    gaps.extend(search.gap.clone().map(|text| (text, Remedy::Retry)));
    if search.is_running {
        let (next, remedy) = match &record.progress.responder {
            _ if record.summary.id.is_empty() => ("goes on only in an open incident", Remedy::AskAgain),
            Some(_) => ("is still running", Remedy::AskAgain),
            None => ("has stopped", Remedy::Retry),
        };
        gaps.push((format!("the search for its changes {next}"), remedy));
    }

    if search.lacks_node {
        gaps.push(("changes and credentials may be missing, because a node did not answer".into(), Remedy::Repair));
    }

    if let Some(end) = search.lost_until.filter(|end| *end > now).map(time) {
        gaps.push((
            format!("a removed node may have given it identity tokens, which work until {end}"),
            Remedy::AskAgain,
        ));
    }

    if search.has_authority_key {
        let text = "it exported the key of a certificate authority, and can sign with it: replace that issuer";
        gaps.push((text.into(), Remedy::ByHand));
    }

    if search.has_untraced_login {
        let text = "its unstored certificate may have logged in: contain the `cert` roles that accept it";
        gaps.push((text.into(), Remedy::ByHand));
    }

    if record.principal.is_unconfirmed && record.lists.items.is_empty() {
        let text = "no token has this accessor, and no audit record of it was found: check it for a typing error";
        gaps.push((text.into(), Remedy::ByHand));
    }

    gaps
}

/// The time from which records can be attributed, if that is within the period.
fn evidence_start(record: &Record) -> Option<Timestamp> {
    let search = &record.progress.search;
    let is_from_older_release = record.has_principal() && search.began.is_none() && !search.is_running;
    let start = if is_from_older_release { record.opened } else { search.last_older?.plus_seconds(1) };
    (Some(start) > record.evidence_since()).then_some(start)
}

/// Starts the whole pass, at first and when a missing node is back, or else the short second pass after the block.
async fn start_if_due(run: &Run<'_>, record: &mut Record) {
    let search = &record.progress.search;
    let is_node_back = search.lacks_node && !search.is_running && coverage::all_nodes_answer(run, record).await;
    if search.began.is_none() || is_node_back {
        record.progress.search = Search { began: Some(run.now()), is_running: true, ..Search::default() };
        return;
    }
    let Some(blocked) = record.progress.blocked_at else { return };
    let settled = blocked.plus_seconds(SETTLE_S);
    let search = &mut record.progress.search;
    if !search.is_running && search.gap.is_none() && search.began < Some(settled) && run.now() >= settled {
        search.is_running = true;
        search.began = Some(run.now());
        search.late_since = Some(blocked.plus_seconds(-SETTLE_S));
    }
}

async fn read_page(
    run: &Run<'_>,
    record: &mut Record,
    query: &SearchRequest,
    filter: &OriginFilter,
    names: &mut Names,
) -> Result<(), Refusal> {
    let page = ask(run, &record.summary.id, SEARCH_AUDIT.with(query)).await?;
    let created = record.principal.created;
    let mut own = Vec::new();
    for found in records(&page).filter(|found| found.is_success()) {
        let at = found.time();
        let is_after_lift = record.principal.block.issued_before.is_some_and(|lifted| at > Some(lifted));

        // People may contain themselves.
        let is_step = found.correlation_id.as_ref() == Some(&record.summary.id)
            && record.progress.blocked_at.is_some_and(|blocked| at >= Some(blocked.plus_seconds(-1)));
        if is_after_lift || is_step {
            continue;
        }

        if filter.matches(&origins_of(found)) {
            record.principal.note_activity(at);
            issued::add(run, record, found);
            if issued::is_unstored(found) && found.action != "administer" {
                let tables = run.worker.tables()?;
                record.progress.search.has_untraced_login |=
                    tables.mounts.iter().any(|it| it.kind == keyward_auth::cert::ENGINE.kind);
            }
            declared::mention(run.worker, record, found);
            // It still knows a value that it stored before the period.
            if is_in_period(record, found) || found.is(EventKind::VersionCreated) {
                own.push(found);
            }
        } else if found.action == list::OPEN_LINK {
            list::add_opened_link(record, found);
        }
    }

    if record.principal.created != created {
        // Losses of read counts from before that time were ignored.
        record.progress.counted_at = None;
    }

    list::add(run, record, &own, names).await?;
    if record.progress.search.late_since.is_none() {
        coverage::check(run, record, &page).await?;
    }

    let search = &mut record.progress.search;
    search.last_older = search.last_older.max(page.older.as_deref().and_then(Timestamp::parse_rfc3339));
    search.cursor = page.next;
    search.is_running = search.cursor.is_some();
    Ok(())
}

/// Records have whole milliseconds, so the period begins with a whole second.
fn is_in_period(record: &Record, found: &AuditRecord) -> bool {
    found.time().map(Timestamp::seconds) >= record.since.map(Timestamp::seconds)
}

/// Asks the audit log in the caller's name.
async fn ask<Out: DeserializeOwned>(run: &Run<'_>, incident: &str, mut call: Call<Out>) -> Result<Out, Refusal> {
    let body = call.request.body.take().unwrap_or_default();
    let (_, response) = run.post(incident, call.request.route.path, &body).await?;
    call.read(&response).map_err(Refusal::internal)
}

fn records(page: &Page) -> impl Iterator<Item = &AuditRecord> {
    page.records.iter().map(|hit| &hit.record)
}
