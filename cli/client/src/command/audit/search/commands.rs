//! The records that say what a caller did. One command also makes requests that only prepare or explain its work.

use std::collections::BTreeMap;

use keyward_api::audit::record::Record;
use keyward_api::error::Code;
use keyward_model::event::EventKind;

use super::requests::{Line, Request, is_attempt, is_question, is_rotation, is_view, leads_to};

/// The lines of these records, the oldest first. A denial and the read of a value are never left out.
pub(super) fn lines(records: &[Record]) -> Vec<Line<'_>> {
    let mut by_token: BTreeMap<Option<&str>, Vec<&Record>> = BTreeMap::new();
    for record in records.iter().filter(|record| !is_question(record)) {
        by_token.entry(record.auth.token_jti_hash.as_deref()).or_default().push(record);
    }

    let mut lines = Vec::new();
    for (token, own) in by_token {
        let requests = Request::all_in(&own);
        if token.is_some() {
            lines.extend(of_caller(&requests));
        } else {
            // Requests without a token may come from different callers.
            lines.extend(requests.iter().flat_map(Request::lines));
        }
    }
    lines.sort_by_cached_key(|line| line.first().and_then(|record| record.time()));
    lines
}

/// The number of records before the last pause, which no command spans; without a pause, all of them.
pub(super) fn complete(records: &[Record]) -> usize {
    (1..records.len()).rfind(|at| !leads_to(&records[*at - 1], &records[*at])).unwrap_or(records.len())
}

fn of_caller<'a>(requests: &[Request<'a>]) -> Vec<Line<'a>> {
    // A deed is a request that is more than a view.
    let deeds: Vec<usize> = (0..requests.len()).filter(|at| !requests[*at].has_only(is_view)).collect();

    let mut lines = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        let (earlier, later) = deeds.split_at(deeds.partition_point(|deed| *deed <= at));
        let last_deed = earlier.last().map(|deed| &requests[*deed]).filter(|deed| deed.leads_to(request));
        let next_deed = later.first().map(|deed| &requests[*deed]).filter(|deed| request.leads_to(deed));
        let next = requests.get(at + 1).filter(|next| request.leads_to(next));

        let is_step = next_deed.is_some_and(|deed| prepares(request, deed))
            || last_deed.is_some_and(|deed| explains(request, deed))
            || next.is_some_and(|next| introduces(request, next));
        if !is_step {
            for line in request.lines() {
                add(&mut lines, line);
            }
        }
    }
    lines
}

/// Returns true if a command needs `request` for `deed`.
fn prepares(request: &Request<'_>, deed: &Request<'_>) -> bool {
    if request.has_only(is_view) {
        return deed.has(is_attempt) && request.concerns(deed);
    }
    if request.has_only(|record| record.is(EventKind::PolicyDrafted) && record.is_success()) {
        return deed.has(|record| record.is(EventKind::PolicyActivated) && record.is_success());
    }
    // A name with `#` is first tried as that of a secret.
    request.has_only(|record| is_rotation(record) && record.has_code(Code::SECRET_NOT_FOUND)) && deed.has(is_rotation)
}

/// After a refusal or the step of a rotation, a command looks at the secret and its folders to word its advice.
fn explains(request: &Request<'_>, deed: &Request<'_>) -> bool {
    let is_of_existence = |record: &Record| is_view(record) && !record.names_only && !record.is(EventKind::SysRead);
    request.has_only(is_of_existence)
        && deed.has(|record| !record.is_success() || is_rotation(record))
        && request.concerns(deed)
}

/// A look at settings that names no object comes before the request itself, and a listing finds the environments.
fn introduces(request: &Request<'_>, next: &Request<'_>) -> bool {
    let has_no_object = |it: &Record| is_view(it) && it.action == "administer" && it.change.object.is_none();
    let is_listing = |record: &Record| is_view(record) && record.is(EventKind::Listed);
    request.has_only(has_no_object) || (request.has_only(is_listing) && next.has_only(|record| record.names_only))
}

/// Adds the line of a change. The reads and denials that led to it must be shown, so they join it.
fn add<'a>(lines: &mut Vec<Line<'a>>, line: Line<'a>) {
    let count = match (lines.as_slice(), line.as_slice()) {
        ([.., trial], [change]) if is_denied_trial(trial, change) => 1,
        ([.., current, earlier], [write]) if is_rollback(current, earlier, write) => 2,
        _ => 0,
    };
    let start = lines.len() - count;
    let mut joined = lines.split_off(start).concat();
    joined.extend(line);
    lines.push(joined);
}

/// A command goes on to its change even if it may not read the names first, or may not rotate a name with `#`.
fn is_denied_trial(line: &[&Record], change: &Record) -> bool {
    let [trial] = line else { return false };
    let is_trial = if trial.resource_ref == change.resource_ref {
        trial.action == "read" && is_attempt(change)
    } else {
        trial.action == "rotate" && change.action == "rotate"
    };
    is_trial && trial.is_denial() && change.is_denial() && trial.code == change.code && leads_to(trial, change)
}

/// `kv rollback` reads the current version and an earlier one, and writes that again.
fn is_rollback(current: &[&Record], earlier: &[&Record], write: &Record) -> bool {
    let [current] = current else { return false };
    let [earlier] = earlier else { return false };
    let is_read = |read: &Record| {
        read.is(EventKind::SecretPermit) && read.is_success() && read.resource_ref == write.resource_ref
    };
    let goes_back = earlier.kv_version < current.kv_version && is_read(current) && is_read(earlier);
    goes_back && write.is(EventKind::VersionCreated) && write.is_success() && leads_to(current, write)
}

#[cfg(test)]
mod tests;
