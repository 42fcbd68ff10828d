//! Whether the nodes still have all audit records of the period.
//!
//! Every member records each command unless it gets it as part of a snapshot. Other records are only on the node that
//! served the request.
//!
//! So a purged log, a removed node or a restore can each hide something that the principal did. Such a loss is noted as
//! the `gap` of the search.

use keyward_api::audit::search::{Page, SearchRequest};
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_auth::identity::oidc;
use keyward_core::error::Refusal;
use keyward_core::runtime::pause::Restored;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_peers::rows;

use super::{ask, exists};
use crate::issued;
use crate::record::{Record, time};
use crate::run::Run;

/// Notes the losses that a page of the search states.
pub(super) async fn check(run: &Run<'_>, record: &mut Record, page: &Page) -> Result<(), Refusal> {
    let start = record.evidence_since();
    let search = &mut record.progress.search;
    search.lacks_node |= !page.missing.is_empty();

    let late = page.beginnings.iter().filter(|it| Timestamp::parse_rfc3339(&it.time) > start);
    let mut flawed = late.map(|it| &it.name).chain(page.damaged.iter().map(|it| &it.name));
    let mut losses = Vec::new();
    if let Some(name) = flawed.next().map(|name| name.as_deref().unwrap_or_default()) {
        let part = if page.archive_failed {
            "its audit archive: see its log, then `keyward incident retry`"
        } else {
            "the whole period"
        };
        losses.push(format!("changes may be missing: node `{name}` could not search {part}"));
    }

    let lost_until = page.writes_lost_until.as_deref().and_then(Timestamp::parse_rfc3339);
    if let Some(until) = lost_until.filter(|until| Some(*until) >= start) {
        losses.push(format!("changes until {} may be missing: only removed nodes recorded them", time(until)));
    }

    let restored = Restored::load(run.worker.reader())?.map(|restored| restored.at);
    if let Some(at) = restored.filter(|at| Some(*at) >= start).map(time) {
        losses.push(format!(
            "its writes, changes and credentials from before the restore at {at} may be missing: a backup has no audit log"
        ));
    }

    if !losses.is_empty() {
        search.gap = Some(losses.join("; "));
    }

    let removed = page.member_removed.as_deref().and_then(Timestamp::parse_rfc3339);
    let removed = removed.filter(|removed| Some(*removed) > record.principal.created);
    let is_purged = page.beginnings.iter().any(|it| Timestamp::parse_rfc3339(&it.time) > record.principal.created);
    if (is_purged || removed.is_some() || restored > record.principal.created)
        && let Some(mount) = issued::unstored_mount(run)?
    {
        let gap = format!("some roles of `{mount}` do not store their certificates, and audit records are gone");
        search.gap.get_or_insert(gap);
    }

    let Some(removed) = removed.filter(|_| page.next.is_none()) else { return Ok(()) };
    search.lost_until = oidc::longest_ttl_s(run.worker)?.map(|life_s| removed.plus_seconds(life_s));
    if Some(removed) <= start {
        return Ok(());
    }

    if run.worker.tables()?.mounts.iter().any(|mount| mount.has_secrets() && !mount.is_local()) {
        search.gap = Some("its writes to other stores may be missing, because a node was removed".into());
    }

    if search.gap.is_none()
        && let Some(joined) = commands_begin(run, start).await?
    {
        search.gap =
            Some(format!("changes before {} may be missing: all nodes of that time were removed", time(joined)));
    }

    Ok(())
}

pub(super) async fn all_nodes_answer(run: &Run<'_>, record: &Record) -> bool {
    let query = SearchRequest { since: Some(time(run.now())), limit: Some(1), ..SearchRequest::default() };
    ask(run, &record.summary.id, SEARCH_AUDIT.with(&query)).await.is_ok_and(|page| page.missing.is_empty())
}

/// The time before which no present member has recorded commands, if that is after `start`.
async fn commands_begin(run: &Run<'_>, start: Option<Timestamp>) -> Result<Option<Timestamp>, Refusal> {
    let start = start.max(run.worker.tenant_settings()?.map(|tenant| tenant.created));
    let joined = rows::nodes(run.worker.reader())?.iter().map(|(_, node)| node.joined).min();
    let Some(joined) = joined.filter(|joined| Some(*joined) > start) else { return Ok(None) };
    let until = Some(time(joined.plus_seconds(1)));
    let query =
        SearchRequest { event: Some(EventKind::SysConfig.name().to_owned()), until, ..SearchRequest::default() };
    let has_founder = exists(run, query, |found| found.change.object.as_deref() == Some("installation")).await?;
    Ok((has_founder != Some(true)).then_some(joined))
}
