//! Reduces a failing plan to a small one that fails in the same way.

use crate::schedule::Plan;

/// Removes rounds, faults and workloads from `plan` for as long as `fails` holds for the rest.
///
/// The workload `needed` stays. `fails` ends the search by returning `None`.
pub fn shrink(mut plan: Plan, needed: &str, mut fails: impl FnMut(&Plan) -> Option<bool>) -> Plan {
    let mut rejected: Vec<Plan> = Vec::new();
    'smaller: loop {
        for candidate in candidates(&plan, needed) {
            if rejected.contains(&candidate) {
                continue;
            }
            match fails(&candidate) {
                Some(true) => {
                    plan = candidate;
                    continue 'smaller;
                }
                Some(false) => rejected.push(candidate),
                None => return plan,
            }
        }
        return plan;
    }
}

/// Returns smaller plans, the boldest first.
fn candidates(plan: &Plan, needed: &str) -> Vec<Plan> {
    let mut candidates = Vec::new();
    let mut changed = |change: &dyn Fn(&mut Plan)| {
        let mut candidate = plan.clone();
        change(&mut candidate);
        if candidate != *plan && !candidate.rounds.is_empty() && !candidate.workloads.is_empty() {
            candidates.push(candidate);
        }
    };
    let rounds = plan.rounds.len();
    changed(&|plan| drop(plan.rounds.drain(..rounds.saturating_sub(1))));
    changed(&|plan| plan.workloads.retain(|name| name == needed));
    let sizes = std::iter::successors(Some(rounds / 2), |size| Some(size / 2)).take_while(|size| *size > 0);
    for size in sizes {
        for from in (0..rounds).step_by(size) {
            changed(&|plan| drop(plan.rounds.drain(from..rounds.min(from + size))));
        }
    }
    for (number, round) in plan.rounds.iter().enumerate() {
        for step in 0..round.steps.len() {
            changed(&|plan| drop(plan.rounds[number].steps.remove(step)));
        }
    }
    for other in plan.workloads.iter().filter(|name| *name != needed) {
        changed(&|plan| plan.workloads.retain(|name| name != other));
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{Fault, Kind, Victims};
    use crate::schedule::{Round, Step};

    fn plan() -> Plan {
        let step = |fault| Step { at_ms: 0, for_ms: 1, on: Victims::Leader, fault };
        let round = |round| {
            let rare = [(3, Fault::FullDisk), (11, Fault::Kill)].into_iter().filter(move |(at, _)| *at == round);
            let faults = [Fault::Pause].into_iter().chain(rare.map(|(_, fault)| fault)).chain([Fault::Stop]);
            Round { round, seed: 0, steps: faults.map(step).collect() }
        };
        let workloads = ["kv", "tokens", "audit"].map(str::to_owned).to_vec();
        Plan { rounds: (0..12).map(round).collect(), workloads, ..Plan::default() }
    }

    #[test]
    fn keeps_only_what_the_failure_needs() {
        let has = |plan: &Plan, kind| plan.kinds().any(|other| other == kind);
        let fails = |plan: &Plan| has(plan, Kind::FullDisk) && has(plan, Kind::Kill) && plan.workloads[0] == "kv";
        let small = shrink(plan(), "audit", |plan| Some(fails(plan)));
        assert_eq!(small.kinds().collect::<Vec<_>>(), [Kind::FullDisk, Kind::Kill]);
        assert!(small.rounds.len() == 2 && small.workloads == ["kv", "audit"], "{small:?}");
    }

    #[test]
    fn a_failure_that_does_not_recur_leaves_the_plan() {
        assert_eq!(shrink(plan(), "kv", |_| Some(false)), plan());
        assert_eq!(shrink(plan(), "kv", |_| None), plan());
    }
}
