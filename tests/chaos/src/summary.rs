//! The totals and the verdict of a run, as in its `run.json`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::session::{Activity, Violation};
use crate::trial::{RoundResult, Trial};

/// The limit on different causes of errors that are counted.
const CAUSES_MAX: usize = 60;
/// The name under which workloads count the searches for a linearization that gave up.
pub(crate) const UNDECIDED: &str = "histories too hard to decide";

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// It has not ended.
    #[default]
    Running,
    /// No oracle found anything, and all had enough to judge.
    Passed,
    /// A guarantee was broken.
    Violation,
    /// It proves nothing: a fault could not run or did not fire, or there was too little activity.
    Invalid,
    /// A signal ended it early.
    Interrupted,
}

impl Verdict {
    /// The exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Violation => 1,
            Self::Invalid | Self::Running => 3,
            Self::Interrupted => 130,
        }
    }

    /// A word for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Passed => "passed",
            Self::Violation => "violation",
            Self::Invalid => "invalid",
            Self::Interrupted => "interrupted",
        }
    }
}

/// The totals of a run. Their size does not depend on its length.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    /// The verdict.
    pub verdict: Verdict,
    /// The seed.
    pub seed: u64,
    /// The binary under test.
    pub binary: PathBuf,
    /// The duration, without shrinking.
    pub seconds: u64,
    /// The clusters that have ended.
    pub clusters: u64,
    /// The rounds whose history was checked.
    pub histories: u64,
    /// The requests that were answered, failed, and have an unknown outcome.
    pub requests: [u64; 3],
    /// The longest time from the end of a round's faults until all nodes served.
    pub slowest_recovery_ms: u64,
    /// The faults that fired, by kind. Each selected kind is listed.
    pub faults: BTreeMap<String, u64>,
    /// The rounds of each selected workload.
    pub workloads: BTreeMap<String, u64>,
    /// The faults and workloads that cannot run here, with the reason.
    pub unavailable: BTreeMap<String, String>,
    /// The activity by workload and oracle.
    pub oracles: BTreeMap<String, Activity>,
    /// The requests without an answer, by cause.
    pub errors: BTreeMap<String, u64>,
    /// The violations of the first cluster that had any.
    pub violations: Vec<Violation>,
    /// The reasons why the run is invalid.
    pub invalid: Vec<String>,
    /// The reasons why the setup of a cluster was tried a second time.
    #[serde(default)]
    pub failed_setups: Vec<String>,
}

impl Summary {
    pub(crate) fn add_round(&mut self, result: &RoundResult<'_>) {
        for call in result.calls {
            self.requests[call.outcome as usize] += 1;
            if let Some(cause) = &call.cause {
                let has_room = self.errors.len() < CAUSES_MAX || self.errors.contains_key(cause);
                *self.errors.entry(if has_room { cause.clone() } else { "other".to_owned() }).or_default() += 1;
            }
        }
        let Some(recovery) = result.recovery else { return };
        self.histories += 1;
        self.slowest_recovery_ms = self.slowest_recovery_ms.max(recovery.as_millis() as u64);
        result.spans.iter().for_each(|span| *self.faults.entry(span.kind.name().to_owned()).or_default() += 1);
        result.plan.workloads.iter().for_each(|name| *self.workloads.entry(name.clone()).or_default() += 1);
    }

    pub(crate) fn add_trial(&mut self, trial: &Trial) {
        self.clusters += 1;
        for ((workload, oracle), more) in &trial.activity {
            if *oracle == UNDECIDED {
                self.histories = self.histories.saturating_sub(more.judged);
            }
            let sum = self.oracles.entry(format!("{workload}: {oracle}")).or_default();
            *sum = Activity { judged: sum.judged + more.judged, least: sum.least.max(more.least) };
        }
        if self.violations.is_empty() {
            self.violations.clone_from(&trial.violations);
        }
        self.invalid.extend(trial.invalid.clone());
    }

    /// Whether a cluster has failed.
    pub(crate) fn has_failed(&self) -> bool {
        !self.violations.is_empty() || !self.invalid.is_empty()
    }

    /// The selected faults and workloads that have not had their turn.
    pub fn not_reached(&self) -> impl Iterator<Item = &str> {
        self.faults.iter().chain(&self.workloads).filter(|(_, count)| **count == 0).map(|(name, _)| name.as_str())
    }

    /// The oracles that have judged too few cases, as `workload: oracle`.
    fn idle_oracles(&self) -> impl Iterator<Item = (&String, &Activity)> {
        self.oracles.iter().filter(|(_, sum)| sum.judged < sum.least)
    }

    /// The workloads of the oracles that have judged too few cases.
    pub(crate) fn idle_workloads(&self) -> Vec<&str> {
        self.idle_oracles().filter_map(|(name, _)| Some(name.split_once(": ")?.0)).collect()
    }

    /// Gives the verdict. Each of the `required` faults and workloads must have had its turn.
    pub(crate) fn conclude(&mut self, required: &[&str], is_interrupted: bool) {
        if !self.has_failed() && !is_interrupted {
            let missed = self.not_reached().filter(|name| required.contains(name));
            let mut reasons: Vec<_> = missed.map(|name| format!("{name} was asked for and did not run")).collect();
            for (name, Activity { judged, least }) in self.idle_oracles() {
                reasons.push(format!("too little activity for {name}: {judged} cases, and it needs {least}"));
            }
            reasons.extend((self.histories == 0).then(|| "no history was checked".to_owned()));
            self.invalid = reasons;
        }
        self.verdict = if !self.violations.is_empty() {
            Verdict::Violation
        } else if !self.invalid.is_empty() {
            Verdict::Invalid
        } else if is_interrupted {
            Verdict::Interrupted
        } else {
            Verdict::Passed
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(required: &[&str], change: impl FnOnce(&mut Summary)) -> Verdict {
        let faults = BTreeMap::from([("kill".to_owned(), 3), ("pause".to_owned(), 0)]);
        let mut summary = Summary { histories: 3, faults, ..Summary::default() };
        change(&mut summary);
        summary.conclude(required, false);
        summary.verdict
    }

    #[test]
    fn a_run_that_proves_nothing_is_invalid() {
        assert_eq!(verdict(&["kill"], |_| {}), Verdict::Passed);
        assert_eq!(verdict(&["pause"], |_| {}), Verdict::Invalid);
        assert_eq!(verdict(&[], |summary| summary.histories = 0), Verdict::Invalid);
        let idle = ("kv: linearizability".to_owned(), Activity { judged: 4, least: 5 });
        assert_eq!(verdict(&[], |summary| summary.oracles.extend([idle])), Verdict::Invalid);
    }

    #[test]
    fn a_violation_outranks_an_invalid_run() {
        let found = |summary: &mut Summary| {
            summary.invalid.push("a fault did not fire".to_owned());
            summary.violations.push(Violation { workload: "kv".into(), oracle: "x".into(), text: String::new() });
        };
        assert_eq!(verdict(&["pause"], found), Verdict::Violation);
    }
}
