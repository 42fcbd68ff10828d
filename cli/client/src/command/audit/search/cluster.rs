//! Has the server search the files of all nodes, and the archive.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::audit::record::Record;
use keyward_api::audit::search::{PAGE_RECORDS_MAX, Page, SearchRequest};
use keyward_api::audit::text::RECORDS_PER_LOOKUP;
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_audit::search::Filter;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_model::text::printable;
use keyward_sdk::Client;

use super::results::Results;
use crate::command::Session;
use crate::error::CliError;

/// The most records of one search. The server sends the newest first, so all are held until the oldest has come.
const HELD_RECORDS_MAX: usize = 100_000;

/// Prints the matching records, oldest first. Returns whether the search was complete.
pub(super) fn search(session: &mut Session, filter: &Filter, results: &mut Results) -> Result<bool, CliError> {
    let client = session.client()?.plain();
    let mut query = query(filter);
    // A write may come once from each node, and has the same id there.
    let mut held = BTreeMap::new();
    let mut notes = BTreeSet::new();
    let mut failures = BTreeSet::new();
    let mut oldest = filter.until.map(Timestamp::rfc3339);

    loop {
        let page = client.call(&SEARCH_AUDIT.with(&query))?;
        if let Some(time) = &page.restored {
            notes.insert(format!("the cluster was restored at {time}, and a backup has no audit log"));
        }

        failures.extend(page.failures());
        notes.extend(limits(&page, filter));
        oldest = page.records.last().map(|hit| hit.record.ts.clone()).or(oldest);

        let mut found =
            page.records.into_iter().map(|hit| hit.record).filter(|it| matches_lists(filter, it)).peekable();
        while found.peek().is_some() {
            let mut batch = found.by_ref().take(RECORDS_PER_LOOKUP).collect();
            results.select(session, &mut batch)?;
            for record in batch {
                held.insert((record.ts, record.index.or(record.seq), record.id), record.stored.to_string());
            }
        }

        let Some(next) = page.next else { break };
        let reached = printable(&page.reached.unwrap_or_default());
        if held.len() >= HELD_RECORDS_MAX {
            failures.insert(format!("only the newest {} are shown; go on with -until={reached}", held.len()));
            break;
        }
        session.output.progress(&format!("searched back to {reached}"));
        query.after = Some(next);
    }

    if filter.rights && follows_older_release(&client, oldest.as_deref())? {
        notes.insert("an earlier release described no changes: search its time with -action=administer".to_owned());
    }

    session.output.progress("");
    for lines in held.into_values().collect::<Vec<String>>().chunks(RECORDS_PER_LOOKUP) {
        let batch: Vec<Record> = lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect();
        results.print(session, batch)?;
    }
    results.finish(session)?;
    for cause in notes.iter().chain(&failures) {
        session.output.hint(&format!("records may be missing: {}", printable(cause)));
    }
    Ok(failures.is_empty())
}

/// Whether the last change of a policy or rule before `until` has no sentence, and nothing since has one.
fn follows_older_release(client: &Client, until: Option<&str>) -> Result<bool, CliError> {
    let mut query = SearchRequest {
        actions: Some(vec!["administer".to_owned(), "policy_activate".to_owned()]),
        skip_status: true,
        until: until.map(str::to_owned),
        ..SearchRequest::default()
    };

    loop {
        let page = client.call(&SEARCH_AUDIT.with(&query))?;
        for record in page.records.iter().map(|hit| &hit.record).filter(|record| record.index.is_some()) {
            if record.summary.is_some() {
                return Ok(false);
            }
            let is_policy = record.is(EventKind::SysConfig) && record.change.object.as_deref() == Some("policy");
            if is_policy || record.is(EventKind::PolicyActivated) {
                return Ok(true);
            }
        }

        let Some(next) = page.next else { return Ok(false) };
        query.after = Some(next);
    }
}

fn query(filter: &Filter) -> SearchRequest {
    let only = |list: &[String]| if let [only] = list { Some(only.clone()) } else { None };
    let any = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    SearchRequest {
        limit: Some(PAGE_RECORDS_MAX),
        archived: true,
        denied: filter.denied,
        rights: filter.rights,
        refs: any(&filter.resources),
        subjects: any(&filter.subjects),
        origins: any(&filter.origins),
        actions: any(&filter.actions),
        event: only(&filter.events),
        token_hash: only(&filter.tokens),
        since: filter.since.map(Timestamp::rfc3339),
        until: filter.until.map(Timestamp::rfc3339),
        ..SearchRequest::default()
    }
}

/// The server takes only one event and one token.
fn matches_lists(filter: &Filter, record: &Record) -> bool {
    let mut tokens = record.auth.token_jti_hash.iter().chain(&record.subject.id);
    (filter.events.is_empty() || filter.events.contains(&record.event_name))
        && (filter.tokens.is_empty() || tokens.any(|token| filter.tokens.contains(token)))
}

/// The parts of the period that the cluster no longer has.
fn limits(page: &Page, filter: &Filter) -> Vec<String> {
    let beginnings = page.beginnings.iter().map(|it| format!("the files of {} begin at {}", it.member(), it.time));
    // Every node records a change of rights.
    let removed = page.member_removed.iter().filter(|_| !filter.rights);
    beginnings
        .chain(removed.map(|time| format!("a node was removed at {time}, with the reads that it served")))
        .collect()
}
