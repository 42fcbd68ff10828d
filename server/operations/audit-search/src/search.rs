//! `sys/audit-search`: asks every member for its newest matching records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_api::audit::search::{Beginning, Cause, Damage, Hit, MissingMember, Page};
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_core::audit::skipped;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::pause::Restored;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_peers::rows;
use keyward_wire::response::ApiResponse;

use crate::archive::{self, ARCHIVE_TIME_MAX};
use crate::cursor::Cursor;
use crate::files::Files;
use crate::input::Input;
use crate::members::{self, AUDIT_ANSWER_TIMEOUT};
use crate::merge::merge;
use crate::scan::{Answer, Query, scan};

/// The time for which a member reads its files for one page.
pub(crate) const SEARCH_TIME_MAX: Duration = Duration::from_millis(700);

/// The call by which a member has another search its files.
pub const SEARCH: NodeCall =
    NodeCall { path: "/node/audit-search", handler: |worker, _, body| Box::pin(answer_member(worker, body)) };

pub(crate) async fn respond(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker: &Worker = context.worker;
    let Input { mut filter, limit, after } = Input::read(context.input(&SEARCH_AUDIT)?, worker.app.barrier.now())?;
    filter.limit_to_tenant(worker)?;
    context.update_audit(|audit| audit.resource_ref = filter.refs.first().cloned());
    let is_first_page = after.is_none();
    let mut cursor = after.unwrap_or_default();
    let members = members::all(worker)?;
    let name = |member: u64| members.iter().find(|(number, _)| *number == member).map(|(_, name)| name.clone());
    // A member that was removed since the previous page had records left.
    let gone = cursor.positions.keys().filter(|member| name(**member).is_none());
    cursor.missing.extend(gone.map(|member| (*member, Cause::NoAnswer)));

    let queries = members.iter().filter_map(|(member, _)| {
        let before = cursor.positions.get(member).cloned();
        (is_first_page || before.is_some()).then(|| (*member, Query { filter: filter.clone(), before, limit }))
    });
    let results = join_all(queries.map(|(member, query)| async move { (member, ask(worker, member, query).await) }));

    let mut answers = Vec::new();
    let mut damaged = Vec::new();
    let mut beginnings = Vec::new();
    let results = results.await;

    // Without any answer, an empty page could be taken for the result.
    if !results.is_empty() && results.iter().all(|(_, result)| result.is_err()) {
        let is_busy = results.iter().any(|(_, result)| matches!(result, Err(Cause::Busy)));
        let unavailable = Refusal::unavailable("no member could search its audit files");
        return Err(if is_busy { Refusal::TooMany(1) } else { unavailable });
    }

    let mut older = None;
    for (member, result) in results {
        match result {
            Ok(answer) => {
                older = older.max(answer.older);
                if answer.damaged > 0 {
                    damaged.push(Damage { name: name(member), lines: answer.damaged });
                }
                beginnings.extend(answer.begins.map(|time| Beginning { name: name(member), time: time.rfc3339() }));
                answers.push((member, answer));
            }
            Err(cause) => {
                cursor.missing.insert(member, cause);
            }
        }
    }

    let lost = skipped::lost_until(answers.iter().map(|(_, answer)| answer.unrecorded.as_slice()));
    let lost = lost.filter(|until| cursor.missing.is_empty() && filter.since <= Some(*until));
    let archive_failed = answers.iter().any(|(_, answer)| answer.archive_failed);
    let page = merge(answers, limit, cursor.writes);
    let missing = cursor.missing.iter().map(|(member, cause)| MissingMember { name: name(*member), cause: *cause });
    let missing: Vec<_> = missing.collect();
    let period = (filter.since, filter.until);
    let next = Cursor { period, positions: page.positions, missing: cursor.missing, writes: page.writes };
    let next = (!next.positions.is_empty()).then(|| next.encode()).transpose();

    let records = page.records.into_iter().map(|(member, record)| Hit { member: name(member), record: record.into() });

    // A removed member took its files with it.
    let removed = rows::last_removal(worker.reader())?.filter(|time| filter.since.is_none_or(|since| since < *time));
    let restored = Restored::load(worker.reader())?.map(|it| it.at).filter(|time| filter.since < Some(*time));

    let found = Page {
        records: records.collect(),
        next: next.map_err(Refusal::internal)?,
        reached: page.reached.map(Timestamp::rfc3339),
        missing,
        damaged,
        beginnings,
        archive_failed,
        older: older.filter(|_| filter.with_older).map(Timestamp::rfc3339),
        writes_lost_until: lost.map(Timestamp::rfc3339),
        member_removed: removed.map(Timestamp::rfc3339),
        restored: restored.map(Timestamp::rfc3339),
    };
    declared::respond(&SEARCH_AUDIT, &found)
}

async fn ask(worker: &Worker, member: u64, query: Query) -> Result<Answer, Cause> {
    if member == worker.app.cluster.number() {
        search_own(worker, query).await
    } else if query.filter.archived && query.before.is_some() {
        members::ask_within(worker, member, &SEARCH, &query, AUDIT_ANSWER_TIMEOUT + ARCHIVE_TIME_MAX).await
    } else {
        members::ask(worker, member, &SEARCH, &query).await
    }
}

async fn answer_member(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok(query) = serde_json::from_slice(&body) else { return NodeResponse::status(400) };
    NodeResponse::json(&search_own(worker, query).await)
}

async fn search_own(worker: &Worker, query: Query) -> Result<Answer, Cause> {
    let app = Arc::clone(&worker.app);
    let search = move || {
        if !app.journal().is_intact() {
            return Err(std::io::Error::other("the open file was deleted, moved or truncated, and is not saved yet"));
        }

        let budget = app.barrier.budget(SEARCH_TIME_MAX);
        let unrecorded = if query.before.is_none() { skipped::unrecorded(&app.store)? } else { Vec::new() };
        let answer = scan(&Files::of(&app, None), &query, || budget.is_spent())?;
        Ok((query, Answer { unrecorded, ..answer }))
    };

    let (query, local) = members::read_files(&worker.app, search).await?;
    Ok(archive::complete(&worker.app, query, local).await)
}
