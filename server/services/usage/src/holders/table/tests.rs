use std::ops::Range;

use super::*;
use crate::Subject;
use crate::holders::REPORT_VALID_S;

fn at(seconds: i64) -> Timestamp {
    Timestamp(0).plus_seconds(seconds)
}

fn owner(policy: &str, holder: &str) -> Owner {
    Owner::new([policy].into_iter(), holder.as_bytes())
}

/// A report of version 1 of some secrets, by a caller with a policy of its own.
fn report(subject: &str, instance: u128, sequence: u64, secrets: Range<u128>) -> ClientReport {
    let holds = secrets.map(|secret| Hold { secret: secret.to_be_bytes(), version: 1 }).collect();
    let (owner, subject) = (owner(subject, subject), Subject::named(subject));
    ClientReport { subject, owner, instance, sequence, client: "go/1".into(), holds }
}

fn query(secret: u128, version: u64) -> Query {
    Query { secret: secret.to_be_bytes(), version: Some(version), subjects: Some(Vec::new()) }
}

fn holding(table: &Table, secret: u128, seconds: i64) -> usize {
    table.claims(&query(secret, 1), at(seconds)).len()
}

fn has_gap(table: &Table, secret: u128, seconds: i64) -> bool {
    table.has_dropped(&query(secret, 1), at(seconds))
}

fn assert_bounded(table: &Table) {
    let kept = table.reports.values().map(|kept| size(&kept.report)).sum::<usize>();
    assert_eq!(table.used.total, kept + table.dropped.len() * DROPPED_BYTES);
    assert_eq!(table.used.total, table.used.by_owner.values().sum::<usize>());
    assert!(table.used.total <= REPORTS_BYTES_MAX && table.used.by_owner.values().all(|it| *it <= OWNER_BYTES_MAX));
}

#[test]
fn only_a_later_report_of_the_same_subject_replaces_one() {
    let mut table = Table::default();
    table.add(report("web", 1, 5, 0..2), at(0));
    for (subject, instance, sequence) in [("web", 1, 5), ("web", 1, 4), ("web", 2, 9), ("ci", 1, 9)] {
        table.add(report(subject, instance, sequence, 0..0), at(1));
    }
    assert_eq!([0, 1, 2].map(|secret| holding(&table, secret, 1)), [1, 1, 0]);
    table.add(report("web", 1, 6, 0..1), at(2));
    assert_eq!([0, 1].map(|secret| holding(&table, secret, 2)), [1, 0]);
}

#[test]
fn a_report_expires_and_frees_its_memory() {
    let mut table = Table::default();
    table.add(report("web", 1, 1, 0..3), at(0));
    table.add(ClientReport { owner: owner("web", "new token"), ..report("web", 1, 2, 0..1) }, at(0));
    assert_eq!((table.used.total, table.used.by_owner.len()), (REPORT_BYTES + size_of::<Hold>(), 1));
    assert_eq!([REPORT_VALID_S, REPORT_VALID_S + 1].map(|seconds| holding(&table, 0, seconds)), [1, 0]);
    assert!(table.is_in_use(at(REPORT_VALID_S)) && !table.is_in_use(at(REPORT_VALID_S + 1)));
    table.sweep(at(REPORT_VALID_S + 1));
    assert_eq!((table.reports.len(), table.used.total, table.used.by_owner.len()), (0, 0, 0));
}

#[test]
fn a_caller_at_its_limit_leaves_a_gap_only_for_its_own_versions() {
    let mut table = Table::default();
    table.add(report("web", 0, 1, 0..2), at(0));
    let fitting = OWNER_BYTES_MAX / size(&report("large", 0, 1, 1..2001));
    (0..=fitting as u128).for_each(|instance| table.add(report("large", instance, 1, 1..2001), at(0)));
    assert_bounded(&table);
    assert_eq!((holding(&table, 0, 0), has_gap(&table, 0, 0)), (1, false));
    assert!(holding(&table, 2, 0) > fitting / 2 && has_gap(&table, 2, REPORT_VALID_S));
    assert!(!table.has_dropped(&query(2, 2), at(0)) && !has_gap(&table, 2, REPORT_VALID_S + 1));
    table.sweep(at(REPORT_VALID_S + 1));
    assert_eq!((table.used.total, table.dropped.len()), (0, 0));
}

#[test]
fn invented_secrets_take_no_more_than_the_share() {
    let mut table = Table::default();
    (1..450)
        .for_each(|instance| table.add(report("large", instance, 1, instance * 2000..instance * 2000 + 2000), at(0)));
    assert_bounded(&table);
    assert!(!table.dropped.is_empty() && !has_gap(&table, 0, 0));
}

/// Fills the node with reports of other secrets, before and after 10,000 pods with 20 secrets each report.
fn assert_pods_are_unaffected(flooding: impl Fn(u128) -> Owner) {
    let mut table = Table::default();
    let flood = |table: &mut Table, instances: Range<u128>| {
        for instance in instances {
            let report = report(&instance.to_string(), instance, 1, 100..150);
            table.add(ClientReport { owner: flooding(instance), ..report }, at(0));
        }
    };
    flood(&mut table, 0..88_000);
    (0..10_000).for_each(|pod| table.add(report("web", pod, 1, 0..20), at(0)));
    flood(&mut table, 88_000..100_000);
    assert_bounded(&table);
    assert_eq!((holding(&table, 19, 0), has_gap(&table, 19, 0), has_gap(&table, 100, 0)), (10_000, false, true));
}

#[test]
fn callers_that_fill_the_node_lose_their_own_reports() {
    assert_pods_are_unaffected(|instance| owner(&(instance % 9).to_string(), "one"));
}

#[test]
fn more_tokens_with_the_same_policies_get_no_more_memory() {
    assert_pods_are_unaffected(|instance| owner("many", &(instance % 2000).to_string()));
}
