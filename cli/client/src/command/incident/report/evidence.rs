//! Finds the audit records of an incident and their proofs, with the caller's rights. Each failure becomes a gap.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::audit::record::Record;
use keyward_api::audit::search::{PAGE_RECORDS_MAX, SearchRequest};
use keyward_api::audit::uris::{OBJECTS, SECRETS, without_name};
use keyward_api::audit::{PROOF_RECORDS_MAX, ResolveRequest, Resolved};
use keyward_api::incidents::{Incident, Kind};
use keyward_api::routes::audit::{RESOLVE_AUDIT_NAMES, SEARCH_AUDIT};
use keyward_model::{Timestamp, secret_uri};

use super::selection::{Group, REFS_MAX, Selection};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::checklist;
use crate::shared::proofs;

/// The records of a step are searched this many seconds around its time.
const STEP_WINDOW_S: i64 = 120;
/// Records that are cited for one step, which may have thousands.
const STEP_RECORDS_MAX: usize = 3;

/// The audit records that the page cites.
#[derive(Default)]
pub(super) struct Evidence {
    /// The requests of the principal, or those for the leaked secret.
    pub(super) activity: Vec<Group>,
    /// Everybody's changes of the exposed secrets.
    pub(super) replacements: Vec<Group>,
    /// The last records of each step, by request id.
    pub(super) steps: BTreeMap<String, Vec<Record>>,
    /// Paths by reference.
    names: BTreeMap<String, String>,
    /// Verified proofs by record id.
    pub(super) proofs: BTreeMap<String, RecordProof>,
    pub(super) keys: BTreeSet<String>,
    pub(super) gaps: BTreeSet<String>,
    /// Records that were lost before this time cannot be the principal's.
    start: Option<Timestamp>,
}

pub(super) struct RecordProof {
    pub(super) text: String,
    pub(super) witnesses: usize,
}

impl Evidence {
    pub(super) fn collect(session: &Session, incident: &Incident, limit: usize) -> Self {
        let mut evidence = Self { gaps: checklist::gaps(incident).into_iter().collect(), ..Self::default() };
        let created = incident.origins.as_ref().and_then(|it| it.created.as_deref());
        evidence.start = created.max(incident.summary.since.as_deref()).and_then(Timestamp::parse_rfc3339);

        let result = evidence.find_references(session, incident);
        evidence.note("names could not be looked up", result);
        let result = evidence.find_records(session, incident, limit);
        evidence.note("the audit log could not be searched", result);

        let result = evidence.find_names(session);
        evidence.note("names could not be looked up", result);
        let result = evidence.prove(session, incident);
        evidence.note("proofs could not be fetched", result);
        evidence
    }

    /// Returns the path of the record's secret or object, or else its reference or kind.
    pub(super) fn name<'a>(&'a self, record: &'a Record) -> &'a str {
        match resource_or_object_ref(record) {
            Some(reference) => self.names.get(reference).map_or(without_name(reference), String::as_str),
            None => record.change.object.as_deref().unwrap_or_default(),
        }
    }

    fn note(&mut self, what: &str, result: Result<(), CliError>) {
        if let Err(error) = result {
            let why = error.explain().split_whitespace().collect::<Vec<_>>().join(" ");
            self.gaps.insert(format!("{what}: {}", why.trim_start_matches("error: ")));
        }
    }

    /// The server cannot name the reference of a deleted secret, but it can compute the reference of a name.
    fn find_references(&mut self, session: &Session, incident: &Incident) -> Result<(), CliError> {
        let target = (incident.summary.kind == Kind::Secret).then_some(&incident.summary.target);
        // A target that the caller may not see has no path.
        let target = target.filter(|target| target.contains('/'));
        for path in incident.secrets.iter().map(|secret| &secret.path).chain(target).collect::<BTreeSet<_>>() {
            let refs = resolve(session, &ResolveRequest::of_secret(path))?.refs;
            self.names.extend(refs.into_iter().map(|reference| (reference, path.clone())));
        }
        Ok(())
    }

    fn find_names(&mut self, session: &Session) -> Result<(), CliError> {
        let refs: BTreeSet<_> = self.activity.iter().filter_map(|group| resource_or_object_ref(&group.first)).collect();
        let refs: Vec<_> = refs.into_iter().filter(|reference| !self.names.contains_key(*reference)).collect();
        for refs in refs.chunks(REFS_MAX) {
            let refs = refs.iter().copied().map(str::to_owned).collect();
            for (reference, uri) in
                resolve(session, &ResolveRequest::of_names(refs, Vec::new()))?.uris.unwrap_or_default()
            {
                let path = uri.strip_prefix(SECRETS).and_then(secret_uri::unescape);
                self.names.insert(reference, path.unwrap_or_else(|| uri.trim_start_matches(OBJECTS).to_owned()));
            }
        }
        Ok(())
    }

    fn find_records(&mut self, session: &Session, incident: &Incident, limit: usize) -> Result<(), CliError> {
        let steps = incident.timeline.iter().map(|event| (&event.request_id, &event.at));
        let endings = incident.items.iter().filter_map(|item| item.request_id.as_ref().zip(item.ended_at.as_ref()));
        for (request, at) in endings.chain(steps).collect::<BTreeMap<_, _>>() {
            let near = |seconds: i64| Timestamp::parse_rfc3339(at).map(|at| at.plus_seconds(seconds).rfc3339());
            let query = SearchRequest {
                request_id: Some(request.clone()),
                since: near(-STEP_WINDOW_S),
                until: near(STEP_WINDOW_S),
                ..SearchRequest::default()
            };
            let mut records = Vec::new();
            self.search(session, query, STEP_RECORDS_MAX, &mut |record| {
                records.push(record);
                true
            })?;
            if records.is_empty() {
                self.gaps.insert(format!("no audit record of the step at {at} was found"));
            }

            records.truncate(STEP_RECORDS_MAX);
            self.steps.insert(request.clone(), records);
        }

        let mut selection = Selection::new(incident, self.names.keys().cloned().collect());
        if let Some(query) = selection.query()
            && !self.search(session, query, limit, &mut |record| selection.add(&record))?
        {
            self.gaps.insert(format!("a search ended after the newest {limit} records: raise -limit"));
        }
        (self.activity, self.replacements) = selection.into_groups();

        let found: BTreeSet<_> = self.activity.iter().map(|group| self.name(&group.first)).collect();
        let missing = incident.secrets.iter().filter(|it| it.reads > 0 && !found.contains(it.path.as_str())).count();
        if missing > 0 {
            self.gaps.insert(format!("versions with counted reads, but without an audit record of one: {missing}"));
        }
        Ok(())
    }

    /// Reads pages until `found` has accepted `limit` records. Returns whether it reached the end.
    fn search(
        &mut self,
        session: &Session,
        mut query: SearchRequest,
        limit: usize,
        found: &mut dyn FnMut(Record) -> bool,
    ) -> Result<bool, CliError> {
        query.limit = Some(limit.clamp(1, PAGE_RECORDS_MAX));
        let client = session.client()?.plain();

        let mut count = 0;
        loop {
            let page = client.call(&SEARCH_AUDIT.with(&query))?;
            // The archive is read only if the files of the nodes begin too late.
            if !page.beginnings.is_empty() && !query.archived {
                query.archived = true;
                continue;
            }

            for hit in page.records {
                count += usize::from(found(hit.record));
            }

            let start = self.start;
            let matters = |time: &str| Timestamp::parse_rfc3339(time).is_none_or(|time| Some(time) > start);
            let missing = page.missing.into_iter().map(|it| (it.name, "could not be searched"));
            let damaged = page.damaged.into_iter().map(|it| (it.name, "has damaged records"));
            let late = page.beginnings.into_iter().filter(|it| matters(&it.time));
            let late = late.map(|it| (it.name, "no longer has the oldest records of the period"));
            for (name, problem) in missing.chain(damaged).chain(late) {
                self.gaps.insert(format!("node `{}` {problem}", name.unwrap_or_default()));
            }

            let removed = page.member_removed.filter(|time| matters(time));
            self.gaps.extend(removed.map(|time| format!("a member was removed at {time}, and its records with it")));
            if page.next.is_none() || count >= limit {
                return Ok(page.next.is_none());
            }
            query.after = page.next;
        }
    }

    fn prove(&mut self, session: &Session, incident: &Incident) -> Result<(), CliError> {
        let groups = self.activity.iter().chain(&self.replacements).flat_map(|group| [&group.first, &group.last]);
        let mut cited: BTreeMap<&str, Option<&Record>> =
            incident.changes.iter().map(|change| (change.record_id.as_str(), None)).collect();
        cited.extend(groups.chain(self.steps.values().flatten()).map(|record| (id_of(record), Some(record))));

        let mut by_stream = BTreeMap::<Option<&str>, Vec<&str>>::new();
        // An id becomes the name of a file, so only a valid one gets a proof.
        for (id, record) in cited.iter().filter(|(id, _)| proofs::record_id(id).is_ok_and(|valid| valid == **id)) {
            by_stream.entry(record.and_then(|record| record.stream.as_deref())).or_default().push(id);
        }

        for (stream, ids) in &by_stream {
            for batch in ids.chunks(PROOF_RECORDS_MAX) {
                let mut wanted = batch.to_vec();
                // A member searches for a limited time, so ask again while that brings more.
                while !wanted.is_empty() {
                    let answer = proofs::fetch(session, &wanted, *stream)?;
                    self.keys.extend(answer.keys.iter().cloned());
                    self.gaps.extend(answer.refusals.iter().cloned());

                    let proved: Vec<_> = wanted.extract_if(.., |id| answer.proofs.contains_key(*id)).collect();
                    if proved.is_empty() {
                        self.gaps.extend(answer.failures);
                        break;
                    }

                    for id in proved {
                        let text = answer.proofs[id].clone();
                        let (document, witnesses) = proofs::check(&text, &answer, Some(id))?;
                        let record = document.record().ok().flatten();
                        let record = record.and_then(|record| serde_json::from_slice::<Record>(&record.line).ok());
                        // The page shows the record that the search returned.
                        if cited[id].is_none_or(|shown| Some(shown) == record.as_ref()) {
                            self.proofs.insert(id.to_owned(), RecordProof { text, witnesses });
                        }
                    }
                }
            }
        }

        if self.proofs.len() < cited.len() {
            self.gaps.insert(format!("only {} of {} cited records have a proof", self.proofs.len(), cited.len()));
        }
        Ok(())
    }
}

pub(super) fn id_of(record: &Record) -> &str {
    record.id.as_deref().unwrap_or_default()
}

/// The reference of the request's resource, or else that of the changed object.
pub(super) fn resource_or_object_ref(record: &Record) -> Option<&str> {
    record.resource_ref.as_deref().or(record.change.reference.as_deref())
}

fn resolve(session: &Session, body: &ResolveRequest) -> Result<Resolved, CliError> {
    Ok(session.client()?.plain().call(&RESOLVE_AUDIT_NAMES.with(body))?)
}
