//! The latest report of each client on one node. At a limit the new report is dropped, never another client's.

use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ClientReport, Hold, is_valid};
use crate::table::HashMap;

/// Memory for the reports of a node.
pub(super) const REPORTS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Memory for the reports of one entity, or of one token without an entity.
const OWNER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Memory that a report is charged for, beside its versions.
const REPORT_BYTES: usize = 512;
/// Most subjects whose dropped reports are remembered by name.
const DROPPED_SUBJECTS_MAX: usize = 4096;
/// Seconds between two searches for expired reports.
const SWEEP_INTERVAL_S: i64 = 10;

#[derive(Debug, Default)]
pub(super) struct Table {
    /// By subject and instance, so that no other subject can replace one.
    reports: HashMap<(u64, u128), Kept>,
    bytes: usize,
    bytes_by_owner: HashMap<Box<[u8]>, usize>,
    /// The last time that a report was dropped, by subject.
    dropped: HashMap<u64, Timestamp>,
    /// The same for subjects that did not fit there.
    dropped_unnamed: Option<Timestamp>,
    /// The last time that a report had a version.
    last_hold: Option<Timestamp>,
    swept: Timestamp,
}

#[derive(Debug)]
struct Kept {
    /// Its versions are sorted.
    report: ClientReport,
    at: Timestamp,
}

/// Selects the reports that have a secret, and all reports of some subjects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) secret: [u8; 16],
    /// The one version of interest; `None` for all.
    pub(super) version: Option<u64>,
    /// `None` for all subjects.
    pub(super) subjects: Option<Vec<u64>>,
}

/// The part of a report that a [`Query`] is about.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The subject's id and the instance.
    pub(super) key: (u64, u128),
    pub(super) sequence: u64,
    /// An age, because the members' clocks may differ.
    pub(super) seconds_ago: i64,
    /// `None` if the client does not hold the secret.
    pub(super) held: Option<Held>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) subject: String,
    pub(super) client: String,
    /// The numbers, and whether the caller was permitted to read them.
    pub(super) versions: Vec<(u32, bool)>,
}

impl Table {
    /// Keeps a report, unless a later one of its instance is here or a limit is reached.
    pub(super) fn add(&mut self, mut report: ClientReport, now: Timestamp) {
        self.sweep(now);
        report.holds.sort_unstable();
        report.holds.dedup();
        report.holds.shrink_to_fit();
        let (key, has_holds) = ((report.subject.id(), report.instance), !report.holds.is_empty());
        let earlier = self.reports.get(&key);
        if earlier.is_some_and(|kept| kept.report.sequence >= report.sequence && is_valid(kept.at, now)) {
            return;
        }
        if has_holds {
            self.last_hold = Some(now);
        }
        let freed = earlier.map_or(0, |kept| size(&kept.report));
        let freed_for_owner = if earlier.is_some_and(|kept| kept.report.owner == report.owner) { freed } else { 0 };
        let (needed, owned) = (size(&report), self.bytes_by_owner.get(&report.owner).copied().unwrap_or(0));
        if self.bytes - freed + needed > REPORTS_BYTES_MAX || owned - freed_for_owner + needed > OWNER_BYTES_MAX {
            if has_holds {
                self.note_dropped(key.0, now);
            }
            return;
        }
        self.bytes += needed;
        self.bytes_by_owner.insert(report.owner.clone(), owned + needed);
        if let Some(earlier) = self.reports.insert(key, Kept { report, at: now }) {
            self.release(&earlier.report);
        }
    }

    /// The valid reports that a query selects.
    pub(super) fn claims(&self, query: &Query, now: Timestamp) -> Vec<Claim> {
        let valid = self.reports.iter().filter(|(_, kept)| is_valid(kept.at, now));
        let claims = valid.filter_map(|(key, Kept { report, at })| {
            let held = held(report, query);
            let is_selected = held.is_some() || query.subjects.as_ref().is_none_or(|ids| ids.contains(&key.0));
            let seconds_ago = (now.seconds() - at.seconds()).max(0);
            is_selected.then_some(Claim { key: *key, sequence: report.sequence, seconds_ago, held })
        });
        claims.collect()
    }

    /// The subjects with dropped reports that would still be valid, and whether there are further ones.
    pub(super) fn dropped(&self, now: Timestamp) -> (Vec<u64>, bool) {
        let named = self.dropped.iter().filter(|(_, at)| is_valid(**at, now)).map(|(subject, _)| *subject);
        (named.collect(), self.dropped_unnamed.is_some_and(|at| is_valid(at, now)))
    }

    /// Whether some client may still hold a version that it has reported.
    pub(super) fn is_in_use(&self, now: Timestamp) -> bool {
        self.last_hold.is_some_and(|at| is_valid(at, now))
    }

    /// Frees the memory of expired reports.
    pub(super) fn sweep(&mut self, now: Timestamp) {
        if (now.seconds() - self.swept.seconds()).abs() < SWEEP_INTERVAL_S {
            return;
        }
        self.swept = now;
        let expired: Vec<_> = self.reports.extract_if(|_, kept| !is_valid(kept.at, now)).collect();
        expired.iter().for_each(|(_, kept)| self.release(&kept.report));
        self.dropped.retain(|_, at| is_valid(*at, now));
    }

    fn release(&mut self, report: &ClientReport) {
        self.bytes -= size(report);
        if let Some(owned) = self.bytes_by_owner.get_mut(&report.owner) {
            *owned -= size(report);
            if *owned == 0 {
                self.bytes_by_owner.remove(&report.owner);
            }
        }
    }

    fn note_dropped(&mut self, subject: u64, now: Timestamp) {
        if self.dropped.len() < DROPPED_SUBJECTS_MAX || self.dropped.contains_key(&subject) {
            self.dropped.insert(subject, now);
        } else {
            self.dropped_unnamed = Some(now);
        }
    }
}

fn size(report: &ClientReport) -> usize {
    REPORT_BYTES + report.holds.len() * size_of::<Hold>()
}

fn held(report: &ClientReport, query: &Query) -> Option<Held> {
    let first = report.holds.partition_point(|hold| hold.secret < query.secret);
    let of_secret = report.holds[first..].iter().take_while(|hold| hold.secret == query.secret);
    let wanted = of_secret.filter(|hold| query.version.is_none_or(|version| version == u64::from(hold.version)));
    let versions: Vec<_> = wanted.map(|hold| (hold.version, hold.is_permitted)).collect();
    (!versions.is_empty()).then(|| Held {
        subject: report.subject.name().to_owned(),
        client: report.client.to_string(),
        versions,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Subject;
    use crate::holders::REPORT_VALID_S;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(0).plus_seconds(seconds)
    }

    /// A report of version 1 of the first `secrets` secrets.
    fn report(subject: &str, instance: u128, sequence: u64, secrets: u128) -> ClientReport {
        let hold = |secret: u128| Hold { secret: secret.to_be_bytes(), version: 1, is_permitted: true };
        let (owner, holds) = (subject.as_bytes().into(), (0..secrets).rev().map(hold).collect());
        ClientReport { subject: Subject::named(subject), owner, instance, sequence, client: "go/1".into(), holds }
    }

    fn holding(table: &Table, secret: u128, seconds: i64) -> usize {
        let query = Query { secret: secret.to_be_bytes(), version: Some(1), subjects: Some(Vec::new()) };
        table.claims(&query, at(seconds)).len()
    }

    #[test]
    fn only_a_later_report_of_the_same_subject_replaces_one() {
        let mut table = Table::default();
        table.add(report("web", 1, 5, 2), at(0));
        for other in [report("web", 1, 5, 0), report("web", 1, 4, 0), report("web", 2, 9, 0), report("ci", 1, 9, 0)] {
            table.add(other, at(1));
        }
        assert_eq!([0, 1, 2].map(|secret| holding(&table, secret, 1)), [1, 1, 0]);
        table.add(report("web", 1, 6, 1), at(2));
        assert_eq!([0, 1].map(|secret| holding(&table, secret, 2)), [1, 0]);
    }

    #[test]
    fn a_report_expires_and_frees_its_memory() {
        let mut table = Table::default();
        table.add(report("web", 1, 1, 3), at(0));
        table.add(ClientReport { owner: b"new token".as_slice().into(), ..report("web", 1, 2, 1) }, at(0));
        assert_eq!((table.bytes, table.bytes_by_owner.len()), (REPORT_BYTES + size_of::<Hold>(), 1));
        assert_eq!([REPORT_VALID_S, REPORT_VALID_S + 1].map(|seconds| holding(&table, 0, seconds)), [1, 0]);
        assert!(table.is_in_use(at(REPORT_VALID_S)) && !table.is_in_use(at(REPORT_VALID_S + 1)));
        table.sweep(at(REPORT_VALID_S + 1));
        assert_eq!((table.reports.len(), table.bytes, table.bytes_by_owner.len()), (0, 0, 0));
    }

    #[test]
    fn ten_thousand_pods_of_one_role_fit() {
        let mut table = Table::default();
        (0..10_000).for_each(|pod| table.add(report("web", pod, 1, 20), at(0)));
        assert_eq!((holding(&table, 19, 0), table.dropped(at(0))), (10_000, (Vec::new(), false)));
    }

    #[test]
    fn a_caller_at_its_limit_affects_no_other() {
        let mut table = Table::default();
        table.add(report("web", 0, 1, 1), at(0));
        let fitting = OWNER_BYTES_MAX / size(&report("greedy", 0, 1, 2000));
        (0..fitting as u128 + 5).for_each(|instance| table.add(report("greedy", instance, 1, 2000), at(0)));
        table.add(report("web", 1, 1, 1), at(0));
        assert_eq!((holding(&table, 0, 0), holding(&table, 1, 0)), (fitting + 2, fitting));
        assert_eq!(table.dropped(at(0)), (vec![Subject::named("greedy").id()], false));

        table.add(report("greedy", 0, 2, 0), at(1));
        assert_eq!(holding(&table, 1, 1), fitting - 1, "a client at the limit can still release its versions");
        assert_eq!(table.dropped(at(REPORT_VALID_S + 1)), (Vec::new(), false));
    }

    #[test]
    fn a_full_node_keeps_its_reports_and_remembers_the_dropped_ones() {
        let mut table = Table::default();
        table.add(report("web", 0, 1, 1), at(0));
        table.bytes = REPORTS_BYTES_MAX;
        table.add(report("idle", 0, 1, 0), at(0));
        table.add(report("web", 0, 2, 1), at(5));
        assert_eq!((holding(&table, 0, REPORT_VALID_S + 5), table.dropped(at(5))), (1, (Vec::new(), false)));
        (0..=DROPPED_SUBJECTS_MAX).for_each(|number| table.add(report(&number.to_string(), 0, 1, 1), at(5)));
        let (named, has_more) = table.dropped(at(5));
        assert_eq!((holding(&table, 0, 5), named.len(), has_more), (1, DROPPED_SUBJECTS_MAX, true));
    }
}
