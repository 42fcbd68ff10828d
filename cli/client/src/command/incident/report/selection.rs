//! Selects and groups the records of a report.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::audit::record::Record;
use keyward_api::audit::search::SearchRequest;
use keyward_api::audit::uris::without_name;
use keyward_api::incidents::{Incident, Kind};
use serde_json::json;

use super::evidence::{id_of, resource_or_object_ref};

/// References and origins in one request. With more, the search is wider and this module selects.
pub(super) const REFS_MAX: usize = 64;
/// The actions that replace or end a value.
const CHANGES: [&str; 6] = ["write", "rotate", "promote", "delete", "destroy", "administer"];

/// Records of one caller and address that did the same to the same version.
pub(super) struct Group {
    pub(super) first: Record,
    pub(super) last: Record,
    pub(super) count: u64,
}

pub(super) struct Selection<'a> {
    incident: &'a Incident,
    /// The references of the exposed secrets.
    refs: BTreeSet<String>,
    seen: BTreeSet<String>,
    activity: BTreeMap<String, Group>,
    replacements: BTreeMap<String, Group>,
}

impl<'a> Selection<'a> {
    pub(super) fn new(incident: &'a Incident, refs: BTreeSet<String>) -> Self {
        Self { incident, refs, seen: BTreeSet::new(), activity: BTreeMap::new(), replacements: BTreeMap::new() }
    }

    /// The search that finds all of them; `None` if there is nothing to search for.
    pub(super) fn query(&self) -> Option<SearchRequest> {
        let Incident { summary, origins, .. } = self.incident;
        let refs = Vec::from_iter(self.refs.iter().cloned());
        if summary.kind == Kind::Secret {
            return (!refs.is_empty()).then(|| SearchRequest { refs: Some(refs), ..SearchRequest::default() });
        }

        // Reads from before the period count, so the search has no start.
        let mut query = SearchRequest { skip_status: true, ..SearchRequest::default() };
        let any = &origins.as_ref()?.any;
        if any.len() > REFS_MAX {
            return Some(query);
        }

        query.origins = Some(any.clone());
        if !refs.is_empty() {
            query.either = true;
            query.actions = Some(CHANGES.map(str::to_owned).to_vec());
            query.refs = (refs.len() + any.len() <= REFS_MAX).then_some(refs);
        }
        Some(query)
    }

    /// Returns whether the record is new and belongs in the report.
    pub(super) fn add(&mut self, record: &Record) -> bool {
        let is_activity = self.incident.summary.kind == Kind::Secret || self.is_principals(record);
        let is_replacement = record.is_success()
            && CHANGES.contains(&record.action.as_str())
            && resource_or_object_ref(record).is_some_and(|reference| self.refs.contains(without_name(reference)));
        let is_new = (is_activity || is_replacement) && self.seen.insert(id_of(record).to_owned());
        if is_new && is_activity {
            add_to_group(&mut self.activity, record);
        }
        if is_new && is_replacement {
            add_to_group(&mut self.replacements, record);
        }
        is_new
    }

    /// The activity and the replacements, oldest first.
    pub(super) fn into_groups(self) -> (Vec<Group>, Vec<Group>) {
        let sorted = |groups: BTreeMap<String, Group>| {
            let mut groups: Vec<_> = groups.into_values().collect();
            groups.sort_unstable_by(|one, other| one.first.id.cmp(&other.first.id));
            groups
        };
        (sorted(self.activity), sorted(self.replacements))
    }

    fn is_principals(&self, record: &Record) -> bool {
        let Some(origins) = &self.incident.origins else { return false };
        let has = |wanted: &String| record.auth.origins.contains(wanted);
        origins.any.iter().any(has) && !origins.except.iter().any(has)
    }
}

fn add_to_group(groups: &mut BTreeMap<String, Group>, record: &Record) {
    // The caller and the source count with all their members.
    let fields = ["event", "action", "outcome", "kv_version", "subject", "source"].map(|name| record.stored.get(name));
    let change = &record.change;
    let key = json!([fields, change.object, change.verb, resource_or_object_ref(record).map(without_name)]).to_string();
    let group = groups.entry(key).or_insert_with(|| Group { first: record.clone(), last: record.clone(), count: 0 });
    group.count += record.rollup.as_ref().map_or(1, |rollup| rollup.count);
    if record.ts <= group.first.ts {
        group.first = record.clone();
    } else if record.ts > group.last.ts {
        group.last = record.clone();
    }
}
