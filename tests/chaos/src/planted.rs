//! Checks that runs find the planted bugs. tests/chaos/README.md describes them.

use std::process::{Command, Stdio};
use std::time::Duration;

use keyward_planted::{Bug, SUBCOMMAND};
use keyward_tests::server::binary;

use crate::run::{self, Choice, Options};
use crate::summary::{Summary, Verdict};

/// The oracles that notice a wrong or missing value.
const DATA: &[&str] = &["linearizability", "no-lost-write", "no-doubled-write", "durability"];
/// Those, and the oracles that notice a node whose log and state disagree.
const DATA_OR_NODE: &[&str] =
    &["linearizability", "no-lost-write", "no-doubled-write", "durability", "restart", "crash", "invariants"];

/// The selection of a run that can show a bug, and the oracles that may report it.
struct Search {
    faults: &'static [&'static str],
    workloads: &'static [&'static str],
    nodes: usize,
    oracles: &'static [&'static str],
}

/// Makes one run for each bug, until its first violation or for `limit`, and prints the table of all.
///
/// The verdict is [`Verdict::Passed`] if each bug was found, and [`Verdict::Violation`] if a valid run missed one.
///
/// # Errors
/// The binary lacks a bug, or a folder cannot be used.
pub fn run(bugs: &[Bug], seed: u64, limit: Duration, options: &Options<'_>) -> Result<Verdict, String> {
    check_binary(bugs)?;
    let mut table = vec![row("bug", "seconds", "histories", "oracle")];
    let mut verdicts = Vec::new();
    for (number, bug) in (1..).zip(bugs) {
        (options.print)(&format!("bug {number} of {}: {}", bugs.len(), bug.name()));
        let search = Search::of(*bug);
        let own = Options { folder: options.folder.join(bug.name()), ..*options };
        let summary = run::run(seed, limit, &search.choice(*bug), &own)?;
        let (verdict, text) = search.judge(&summary);
        table.push(row(bug.name(), &summary.seconds.to_string(), &summary.histories.to_string(), &text));
        verdicts.push(verdict);
        if summary.verdict == Verdict::Interrupted {
            break;
        }
    }
    table.iter().for_each(|line| (options.print)(line));
    let found = verdicts.iter().filter(|verdict| **verdict == Verdict::Passed).count();
    (options.print)(&format!("found {found} of {} bugs with seed {seed}", bugs.len()));
    let worst = [Verdict::Interrupted, Verdict::Violation, Verdict::Invalid];
    Ok(worst.into_iter().find(|verdict| verdicts.contains(verdict)).unwrap_or(Verdict::Passed))
}

/// Checks that the binary under test has these bugs. Any other would ignore their names.
///
/// # Errors
/// It lacks one.
pub fn check_binary(bugs: &[Bug]) -> Result<(), String> {
    let path = binary().display();
    let output = Command::new(binary()).arg(SUBCOMMAND).stdin(Stdio::null()).output();
    let listed = output.map_err(|error| format!("{path}: {error}"))?.stdout;
    match bugs.iter().find(|bug| !String::from_utf8_lossy(&listed).lines().any(|line| line == bug.name())) {
        Some(bug) => Err(format!(
            "{path} lacks the bug `{}`: build it with `cargo build -p keyward-cli --features planted-bugs`",
            bug.name()
        )),
        None => Ok(()),
    }
}

impl Search {
    fn of(bug: Bug) -> Self {
        let with = |faults, workloads, oracles| Self { faults, workloads, nodes: 3, oracles };
        match bug {
            Bug::LogNotFlushed => with(&["power-loss"], &["kv"], DATA_OR_NODE),
            Bug::AckBeforeFlush => with(&["power-loss", "slow-disk"], &["kv"], DATA_OR_NODE),
            Bug::FixedTimeout => with(&["delay"], &["kv"], &["availability"]),
            Bug::AckWithoutMajority => with(&["partition"], &["kv"], DATA),
            // An entry that the leader and one follower have is lost only if they are a minority.
            Bug::ApplyBeforeCommit => Self { nodes: 5, ..with(&["partition"], &["kv"], DATA_OR_NODE) },
            Bug::SnapshotOffByOne => with(&["membership"], &["kv"], DATA_OR_NODE),
            // Forming the cluster adds the voters. Two majorities may never reunite, and then no history is judged.
            Bug::VotersNotStored => with(
                &["stop"],
                &["kv"],
                &["linearizability", "no-lost-write", "restart", "crash", "invariants", "progress"],
            ),
            Bug::ReadUnconfirmed => with(&["pause", "partition"], &["kv"], DATA),
            Bug::ReadBeforeApply => with(&["delay", "slow-disk"], &["kv"], DATA),
            Bug::StaleFollower => with(&["partition"], &["kv"], DATA),
            Bug::IdempotencyKeyLost => with(&["kill", "partition"], &["kv"], &["no-doubled-write"]),
            Bug::CasOutsideCommand => with(&["slow-disk"], &["kv"], &["linearizability"]),
            Bug::UnwrapCheckThenDelete => with(&["delay"], &["tokens"], &["use-limit"]),
            Bug::GrantUseOutsideCommand => with(&["delay"], &["grants"], &["use-limit", "revocation"]),
            Bug::CollectOutsideCommand => with(&["delay"], &["approvals"], &["use-limit", "revocation"]),
            Bug::TokenCacheStale => with(&["none"], &["tokens"], &["revocation"]),
            Bug::TransitCacheStale => with(&["none"], &["transit"], &["key-versions", "revocation"]),
            Bug::KeyringNotReloaded => with(&["none"], &["keyring"], &["key-versions"]),
            Bug::NonceCounterRestarts => with(&["kill"], &["transit"], &["nonces"]),
            Bug::RevocationAssumed => with(&["service"], &["leases"], &["revocation", "orphaned-accounts"]),
            Bug::AuditAfterResponse => with(&["power-loss"], &["audit"], &["audit-complete"]),
            Bug::AuditErrorIgnored => with(&["disk-error"], &["kv", "audit"], &["audit-complete"]),
            Bug::AuditRepeated => with(&["kill"], &["audit"], &["audit-once"]),
            Bug::BackupOffByOne => with(&["none"], &["backup"], &["backup"]),
            Bug::ValueInLog => with(&["none"], &["kv", "canary"], &["canary"]),
        }
    }

    fn choice(&self, bug: Bug) -> Choice {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let (faults, workloads) = (names(self.faults), names(self.workloads));
        Choice { faults, workloads, nodes: Some(self.nodes), planted: Some(bug.name().to_owned()), ..Choice::default() }
    }

    /// Returns [`Verdict::Passed`] and the oracle if the run found the bug, or else the reason why it did not.
    fn judge(&self, summary: &Summary) -> (Verdict, String) {
        let mut oracles = summary.violations.iter().map(|violation| violation.oracle.as_str());
        if let Some(oracle) = oracles.clone().find(|oracle| self.oracles.contains(oracle)) {
            return (Verdict::Passed, oracle.to_owned());
        }
        match (oracles.next(), summary.verdict) {
            (Some(other), _) => {
                (Verdict::Violation, format!("NOT FOUND: {other} failed, which the bug does not explain"))
            }
            (None, Verdict::Passed) => (Verdict::Violation, "NOT FOUND".to_owned()),
            (None, Verdict::Invalid) => (Verdict::Invalid, format!("INVALID: {}", summary.invalid.join("; "))),
            (None, verdict) => (verdict, verdict.name().to_owned()),
        }
    }
}

fn row(bug: &str, seconds: &str, histories: &str, oracle: &str) -> String {
    format!("{bug:<26} {seconds:>7} {histories:>9}  {oracle}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::KINDS;
    use crate::session::Violation;
    use crate::workloads::ALL;

    #[test]
    fn each_search_names_faults_and_workloads_that_exist() {
        for bug in Bug::ALL {
            let Search { faults, workloads, .. } = Search::of(*bug);
            assert!(
                faults == ["none"] || faults.iter().all(|name| KINDS.iter().any(|kind| kind.1 == *name)),
                "{bug:?}"
            );
            assert!(workloads.iter().all(|name| ALL.iter().any(|entry| entry.name == *name)), "{bug:?}");
        }
    }

    #[test]
    fn only_an_expected_oracle_finds_a_bug() {
        let judge = |verdict, oracles: &[&str]| {
            let violation =
                |oracle: &&str| Violation { workload: "kv".into(), oracle: (*oracle).into(), text: String::new() };
            let summary =
                Summary { verdict, violations: oracles.iter().map(violation).collect(), ..Summary::default() };
            Search::of(Bug::ValueInLog).judge(&summary).0
        };
        assert_eq!(judge(Verdict::Violation, &["progress", "canary"]), Verdict::Passed);
        assert_eq!(judge(Verdict::Violation, &["progress"]), Verdict::Violation);
        assert_eq!(judge(Verdict::Passed, &[]), Verdict::Violation);
        assert_eq!(judge(Verdict::Invalid, &[]), Verdict::Invalid);
    }
}
