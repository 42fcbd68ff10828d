//! Checks each cell's audit records, after all cells have run.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use keyward_tests::cluster::Cluster;
use serde::Deserialize;

use crate::policy::PURPOSE;
use crate::report::Fault;

/// The records that one cell must have left. Every cell has at least one.
pub(crate) struct Expectation {
    pub(crate) source: Ipv4Addr,
    pub(crate) claims: Vec<Claim>,
    /// The records that the claims demand name the purpose.
    pub(crate) purpose: bool,
}

pub(crate) enum Claim {
    /// A successful record for this secret, and no denial that names it.
    Done {
        reference: String,
        action: &'static str,
    },
    /// A denial that names one of these secrets, if any are given, and no success of these actions.
    Refused {
        one_of: Vec<(String, &'static str)>,
    },
    GrantUsed {
        reference: String,
        action: &'static str,
    },
}

#[derive(Deserialize, Debug)]
struct Record {
    event: String,
    outcome: String,
    #[serde(default)]
    action: String,
    #[serde(default)]
    resource_ref: String,
    #[serde(default)]
    purpose_of_use: String,
    #[serde(default)]
    code: String,
}

/// The records of all nodes, by source address.
pub(crate) struct Records(HashMap<Ipv4Addr, Vec<Record>>);

impl Records {
    pub(crate) fn read(cluster: &Cluster) -> Self {
        let mut records: HashMap<Ipv4Addr, Vec<Record>> = HashMap::new();
        let files = cluster.nodes.iter().flat_map(|node| std::fs::read_dir(node.data.join("audit")).unwrap());
        for path in
            files.map(|file| file.unwrap().path()).filter(|path| path.extension().is_some_and(|end| end == "jsonl"))
        {
            let bytes = std::fs::read(path).unwrap();
            // The newest file ends in zeros, and possibly in a record that is being written.
            for line in String::from_utf8_lossy(&bytes).split_inclusive('\n').filter(|line| line.ends_with("}\n")) {
                let source = line.split_once("\"ip\":\"").and_then(|(_, rest)| rest.split('"').next()?.parse().ok());
                if let Some(source) = source.filter(|source| *source != Ipv4Addr::LOCALHOST) {
                    records.entry(source).or_default().push(serde_json::from_str(line).unwrap());
                }
            }
        }
        Self(records)
    }

    pub(crate) fn check(&self, expectation: &Expectation) -> Vec<(Fault, String)> {
        let Some(records) = self.0.get(&expectation.source) else { return vec![(Fault::NoRecord, String::new())] };
        let faults = expectation.claims.iter().filter_map(|claim| check_claim(claim, expectation.purpose, records));
        let summary = || {
            let describe = |record: &Record| {
                let Record { event, outcome, action, resource_ref, purpose_of_use, code } = record;
                format!("{event}/{outcome}/{action}/{resource_ref:.12}/{purpose_of_use}/{code}")
            };
            let mut lines: Vec<_> = records.iter().map(describe).collect();
            lines.sort();
            lines.dedup();
            lines.join(" ")
        };
        faults.map(|fault| (fault, summary())).collect()
    }
}

fn check_claim(claim: &Claim, purpose: bool, records: &[Record]) -> Option<Fault> {
    let (outcome, acts) = match claim {
        Claim::Done { reference, action } => ("success", vec![(reference, *action)]),
        Claim::GrantUsed { reference, action } => ("success", vec![(reference, *action)]),
        Claim::Refused { one_of } => ("deny", one_of.iter().map(|(reference, action)| (reference, *action)).collect()),
    };
    let is_about = |record: &Record| acts.iter().any(|(reference, _)| record.resource_ref == **reference);
    let has_action = |record: &Record| acts.iter().any(|(_, action)| record.action == *action);
    let contradicts = |record: &Record| match claim {
        // The first DPoP proof has no nonce yet.
        Claim::Done { .. } => record.outcome == "deny" && record.code != "USE_DPOP_NONCE" && is_about(record),
        Claim::Refused { .. } => record.outcome == "success" && is_about(record) && has_action(record),
        Claim::GrantUsed { .. } => false,
    };

    let mut candidates: Vec<_> = records.iter().filter(|record| record.outcome == outcome).collect();
    candidates.retain(|record| !matches!(claim, Claim::GrantUsed { .. }) || record.event == "GRANT_USED");
    if candidates.is_empty() || records.iter().any(contradicts) {
        return Some(Fault::RecordOutcome);
    }
    if acts.is_empty() {
        return None;
    }
    candidates.retain(|record| is_about(record));
    if candidates.is_empty() {
        return Some(Fault::RecordReference);
    }
    // A copy can also be refused for reading or writing metadata, or for deleting its source.
    let is_refused_copy = acts.len() > 1;
    candidates.retain(|record| has_action(record) || (is_refused_copy && !record.action.is_empty()));
    if candidates.is_empty() {
        return Some(Fault::RecordAction);
    }
    (purpose && candidates.iter().all(|record| record.purpose_of_use != PURPOSE)).then_some(Fault::RecordPurpose)
}
