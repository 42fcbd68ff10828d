//! The join of requests and audit records, by trace id.

use std::collections::{BTreeMap, BTreeSet};

use super::{Span, Verdict};
use crate::session::{Call, Outcome};

/// Every answered request has a record on some node, and a success has that of its kind.
pub(crate) const RECORDED: &str = "audit-complete";
/// A change has one record, once on each node. A rejected change has none.
pub(crate) const ONCE: &str = "audit-once";

/// The fields of an audit record that the join needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    pub(crate) node: usize,
    pub(crate) trace: u64,
    pub(crate) id: String,
    pub(crate) event: String,
    pub(crate) is_success: bool,
    /// The log entry, if the record belongs to a change.
    pub(crate) index: Option<u64>,
    /// Whether a start may have written it from the log. Such a record can belong to a stale command, which changed
    /// nothing; see "Audit recovery at startup" in docs/internals/storage.md.
    pub(crate) is_recovered: bool,
}

/// The requests and records of one round.
pub(crate) struct Join<'a> {
    pub(crate) calls: &'a [Call],
    /// The requests without a response whose effect was seen.
    pub(crate) effective: &'a BTreeSet<u64>,
    pub(crate) records: Vec<&'a Record>,
    /// The nodes that have applied every log entry of the round.
    pub(crate) appliers: &'a [usize],
}

/// Judges one round.
pub(crate) fn check(join: &Join<'_>, verdict: &mut Verdict) {
    let mut by_trace: BTreeMap<u64, Vec<&Record>> = BTreeMap::new();
    for record in &join.records {
        by_trace.entry(record.trace).or_default().push(record);
    }
    for call in join.calls {
        let records = by_trace.get(&call.trace).map_or(&[][..], Vec::as_slice);
        let describe = |problem: &str| {
            let Call { verb, path, node, status, .. } = call;
            let status = status.map_or("no response".to_owned(), |status| status.to_string());
            let records = records.iter().map(|Record { node, id, event, index, .. }| {
                format!("{event} {id} on node {node}{}", index.map_or(String::new(), |index| format!(" at {index}")))
            });
            let records = records.collect::<Vec<_>>().join(", ");
            format!("{verb} {path} at node {node} ({}, {status}) {problem}: [{records}]", Span::from(call))
        };
        let Some(events) = events_of(call) else {
            if call.outcome == Outcome::Answered && !is_exempt(call) {
                verdict.expect(RECORDED, !records.is_empty(), || describe("has no record"));
            }
            continue;
        };
        let own = |record: &&&Record| record.is_success && events.contains(&record.event.as_str());
        let own: Vec<&Record> = records.iter().filter(own).copied().collect();
        let has_succeeded = call.status.is_some_and(|status| status < 300) || join.effective.contains(&call.trace);
        if has_succeeded {
            let is_repeated = records.iter().any(|record| record.event == "REQUEST_REPEATED");
            verdict.expect(RECORDED, !own.is_empty() || is_repeated, || describe("has no record of its success"));
        } else if call.outcome == Outcome::Answered && !is_exempt(call) {
            verdict.expect(RECORDED, !records.is_empty(), || describe("has no record"));
        }

        let changes: Vec<&Record> = own.into_iter().filter(|record| record.index.is_some()).collect();
        if changes.is_empty() {
            continue;
        }
        let certain: BTreeSet<_> =
            changes.iter().filter(|record| !record.is_recovered).map(|record| &record.id).collect();
        let copies: BTreeSet<_> = changes.iter().map(|record| (record.node, &record.id)).collect();
        let is_on_all = |id: &&String| join.appliers.iter().all(|node| copies.contains(&(*node, *id)));
        let is_rejected = !has_succeeded && call.outcome != Outcome::Unknown && !may_fail_after_a_change(call);
        let problem = if certain.len() > 1 || copies.len() < changes.len() {
            Some("is recorded twice")
        } else if is_rejected && !certain.is_empty() {
            Some("was rejected, and is recorded as done")
        } else if has_succeeded && !certain.iter().all(is_on_all) {
            Some("is not recorded on every node")
        } else {
            None
        };
        verdict.expect(ONCE, problem.is_none(), || describe(problem.unwrap_or_default()));
    }
}

/// The events of which a successful request has one.
fn events_of(call: &Call) -> Option<&'static [&'static str]> {
    let segments: Vec<_> = call.path.split('/').collect();
    Some(match (call.verb.as_str(), segments.as_slice()) {
        ("GET", ["secret", "data", ..]) => &["SECRET_PERMIT", "WRAP_ISSUED"],
        ("PUT" | "POST", ["secret", "data", ..]) => &["VERSION_CREATED"],
        ("DELETE", ["secret", "data", ..]) => &["SECRET_DELETED"],
        ("POST", ["secret", "aliases", ..]) => &["ALIAS_MOVED", "ROTATION_PROMOTED", "ROTATION_ROLLED_BACK"],
        ("POST", ["auth", "token", "create" | "create-orphan"]) => &["TOKEN_ISSUED"],
        ("POST", ["auth", _, "login", ..]) => &["AUTH_SUCCESS"],
        ("POST", ["sys", "wrapping", "unwrap"]) => &["WRAP_CONSUMED"],
        ("POST", ["grants"] | ["sys", "access-requests", _, "collect"]) => &["GRANT_ISSUED"],
        ("POST", ["secrets", "read"]) => &["GRANT_USED"],
        ("DELETE", ["grants", _]) => &["GRANT_REVOKED"],
        ("POST", ["sys", "approvals", _, "approve"]) => &["APPROVAL_GIVEN"],
        ("POST", ["transit", "encrypt" | "decrypt" | "rewrap", _]) => &["KEY_USED"],
        ("POST", ["transit", "keys", _, "rotate"]) => &["KEY_CHANGED"],
        ("GET", ["database", "creds", _]) => &["LEASE_ISSUED"],
        ("GET", ["roles", "static-creds", _]) => &["SECRET_PERMIT"],
        _ => return None,
    })
}

/// A node repeats the use of a grant that has an idempotency key, and rejects it if the first attempt was counted.
fn may_fail_after_a_change(call: &Call) -> bool {
    call.path == "secrets/read" && call.outcome == Outcome::Answered
}

/// The responses without a record, as in docs/guides/audit.md.
fn is_exempt(call: &Call) -> bool {
    let path = call.path.split('?').next().unwrap_or_default();
    matches!(call.status, Some(307 | 429 | 431))
        || ["sys/health", "sys/seal-status", "sys/leader", "sys/init", "pki/crl"].contains(&path)
        || path.contains("pki/cert/")
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: (Option<u16>, Outcome) = (Some(200), Outcome::Answered);
    const LOST: (Option<u16>, Outcome) = (None, Outcome::Unknown);

    fn change(node: usize, id: &str) -> Record {
        let (id, event) = (id.to_owned(), "VERSION_CREATED".to_owned());
        Record { node, trace: 1, id, event, is_success: true, index: Some(5), is_recovered: false }
    }

    fn judge(verb: &str, (status, outcome): (Option<u16>, Outcome), seen: &[u64], records: &[Record]) -> Verdict {
        let call = Call {
            workload: "audit",
            client: 0,
            node: 0,
            trace: 1,
            verb: verb.to_owned(),
            path: "secret/data/a".to_owned(),
            called: 1,
            returned: 2,
            status,
            outcome,
            cause: None,
        };
        let (effective, mut verdict) = (&seen.iter().copied().collect(), Verdict::default());
        check(&Join { calls: &[call], effective, records: records.iter().collect(), appliers: &[0, 1] }, &mut verdict);
        verdict
    }

    #[test]
    fn rejects_an_effect_or_a_disclosure_without_a_record() {
        assert_eq!(judge("PUT", DONE, &[], &[]).broken(), [RECORDED]);
        assert_eq!(judge("PUT", LOST, &[1], &[]).broken(), [RECORDED]);
        assert!(judge("PUT", LOST, &[], &[]).holds());
        let permit = Record { event: "SECRET_PERMIT".to_owned(), index: None, ..change(1, "a") };
        assert_eq!(judge("GET", DONE, &[], &[Record { is_success: false, ..permit.clone() }]).broken(), [RECORDED]);
        assert_eq!(judge("GET", (Some(403), Outcome::Answered), &[], &[]).broken(), [RECORDED]);
        assert!(judge("GET", DONE, &[], &[permit]).holds());
    }

    #[test]
    fn rejects_a_change_that_is_not_recorded_once_on_each_node() {
        let with = |outcome, more: &[Record]| judge("PUT", outcome, &[], &[&[change(0, "a")], more].concat()).broken();
        assert!(with(DONE, &[change(1, "a")]).is_empty() && with(LOST, &[change(1, "a")]).is_empty());
        assert_eq!(with(DONE, &[]), [ONCE]);
        assert_eq!(with(DONE, &[change(1, "a"), Record { is_recovered: true, ..change(1, "a") }]), [ONCE]);
        assert_eq!(with(LOST, &[change(1, "a"), change(0, "b"), change(1, "b")]), [ONCE]);
        assert_eq!(with((Some(503), Outcome::Failed), &[change(1, "a")]), [ONCE]);
        assert!(with(DONE, &[change(1, "a"), Record { is_recovered: true, ..change(1, "stale") }]).is_empty());
    }
}
