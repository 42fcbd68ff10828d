//! Finds last logins in the audit log. A row would make every login for a batch token a write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyward_api::audit::record::Record;
use keyward_api::audit::search::{Page, SearchRequest};
use keyward_api::routes::audit::SEARCH_AUDIT;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::names::Party;
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;

/// The time for which the logins of one page are searched. The result then says how far back it looked.
const SEARCH_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct LastLogins {
    found: BTreeMap<Id, String>,
    /// Entities into which others were merged, whose logins have other ids.
    merged: BTreeSet<Id>,
    /// The time before which the log was not searched.
    since: Option<String>,
    pub(super) gaps: BTreeSet<String>,
}

impl LastLogins {
    pub(super) async fn search(worker: &Worker, caller: &Delegate, mut ids: Vec<Id>) -> Result<Self, Refusal> {
        let mut logins = Self::default();
        for id in &ids {
            let entity = rows::entity(&mut Applied::of(worker)?, *id)?;
            logins.merged.extend(entity.filter(|entity| !entity.merged.is_empty()).map(|entity| entity.id));
        }

        let budget = worker.app.barrier.budget(SEARCH_TIME);
        let mut query = SearchRequest { actions: Some(vec!["login".to_owned()]), ..SearchRequest::default() };
        let route = SEARCH_AUDIT.declaration;
        while !ids.is_empty() {
            query.subjects = Some(ids.iter().map(|id| id.to_uuid()).collect());
            let mut call = SEARCH_AUDIT.with(&query);
            let body = call.request.body.take().unwrap_or_default();
            let page = match caller.send(worker, (route.method.http(), route.path), &body, "").await {
                Ok((_, response)) => call.read(&response)?,
                Err(Refusal::Denied) => {
                    logins.gaps.insert(format!("last logins need `update` on `{}`", route.path));
                    break;
                }
                Err(refusal) => return Err(refusal),
            };
            logins.add(&page);
            ids.retain(|id| !logins.found.contains_key(id));

            let Some(next) = page.next else { break };
            if budget.is_spent() {
                let reached = page.reached.unwrap_or_else(|| worker.app.barrier.now().rfc3339());
                logins.since = logins.since.take().max(Some(reached));
                break;
            }
            query.after = Some(next);
        }

        Ok(logins)
    }

    /// The last login in words. Even the whole log cannot say "never": a restore or an import brings no records.
    pub(super) fn of(&self, party: &Party) -> String {
        if let Some(time) = party.id.and_then(|id| self.found.get(&id)) {
            return time.clone();
        }

        // The callers of a shared role each have their own entity.
        let is_shared = party.logins.iter().any(|login| login.alias.is_none());
        let has_other_ids = party.id.map_or(is_shared, |id| self.merged.contains(&id));
        match &self.since {
            _ if has_other_ids || !self.gaps.is_empty() => "unknown".to_owned(),
            Some(time) => format!("none since {time}"),
            None => "none recorded".to_owned(),
        }
    }

    fn add(&mut self, page: &Page) {
        for (id, time) in page.records.iter().filter_map(|hit| login_in(&hit.record)) {
            self.found.entry(id).or_insert_with(|| time.to_owned());
        }

        self.gaps.extend(page.failures());
        let starts = page.beginnings.iter().map(|beginning| &beginning.time).chain(&page.member_removed);
        self.since = starts.chain(&self.since).max().cloned();
    }
}

/// The entity and time of a login that ended with a token, and so not at the question for a second factor.
fn login_in(record: &Record) -> Option<(Id, &str)> {
    let has_token = record.auth.token_jti_hash.is_some() || record.rollup.is_some();
    if !record.is_success() || !has_token {
        return None;
    }
    Some((Id::from_uuid(record.subject.id.as_deref()?)?, record.ts.as_str()))
}
