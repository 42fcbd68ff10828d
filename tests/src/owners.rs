//! Maps the versions of one secret to the writes that created them, as far as responses reveal.
//!
//! Version numbers and values are unique, so responses that conflict here are wrong in any order.

use std::collections::BTreeMap;

use crate::history::{Action, Operation, Outcome, Reply, Violation};

/// The observed mapping between the versions and values of one secret.
#[derive(Debug, Default)]
pub struct Owners {
    /// The value of each version that was seen.
    values: BTreeMap<u64, u64>,
    /// The version of each value that was seen.
    versions: BTreeMap<u64, u64>,
    /// The highest version number in any response.
    highest: u64,
}

impl Owners {
    /// Builds the mapping from the operations on one secret.
    ///
    /// # Errors
    /// A version has two values, a value has two versions, or a value was read that was not, or not yet, written.
    pub fn of(operations: &[&Operation]) -> Result<Self, Violation> {
        let mut owners = Self::default();
        let mut seen: BTreeMap<u64, &Operation> = BTreeMap::new();
        for &operation in operations {
            let (version, value) = match (operation.action, operation.answer()) {
                (Action::Put { value, .. }, Some(Reply::Written { version })) => (version, value),
                (Action::Get { .. }, Some(Reply::Value { version, value })) => (version, value),
                (_, Some(Reply::Deleted { version })) => {
                    owners.highest = owners.highest.max(version);
                    continue;
                }
                _ => continue,
            };
            owners.highest = owners.highest.max(version);
            let other = owners.values.insert(version, value).filter(|other| *other != value);
            if let Some(other) = other {
                let reason = format!("version {version} has the values {other} and {value}");
                return Err(violation(reason, seen.get(&version).copied().into_iter().chain([operation])));
            }
            let other = owners.versions.insert(value, version).filter(|other| *other != version);
            if let Some(other) = other {
                let reason = format!("value {value} is in the versions {other} and {version}");
                return Err(violation(reason, seen.get(&other).copied().into_iter().chain([operation])));
            }
            seen.entry(version).or_insert(operation);
        }
        owners.check_writers(operations)?;
        Ok(owners)
    }

    /// Checks that every value read comes from a write that could have taken effect by then.
    fn check_writers(&self, operations: &[&Operation]) -> Result<(), Violation> {
        let mut writers: BTreeMap<u64, &Operation> = BTreeMap::new();
        for &operation in operations {
            if let Action::Put { value, .. } = operation.action {
                writers.insert(value, operation);
            }
        }
        for &read in operations {
            let Some(Reply::Value { value, .. }) = read.answer() else { continue };
            let Some(&writer) = writers.get(&value) else {
                return Err(violation(format!("value {value} was never written"), [read]));
            };
            if matches!(writer.outcome, Outcome::Failed | Outcome::Answered(Reply::Refused)) {
                return Err(violation(format!("value {value} is there, and its write was refused"), [writer, read]));
            }
            if read.returned < writer.called {
                return Err(violation(format!("value {value} was read before it was written"), [writer, read]));
            }
        }
        Ok(())
    }

    /// The version that has this value, if that was seen.
    pub fn version_of(&self, value: u64) -> Option<u64> {
        self.versions.get(&value).copied()
    }

    /// Whether the write that created this version is known.
    pub fn is_owned(&self, version: u64) -> bool {
        self.values.contains_key(&version)
    }

    /// Returns the versions up to the highest seen whose write is unknown.
    pub fn gaps(&self) -> Vec<u64> {
        (1..=self.highest).filter(|version| !self.is_owned(*version)).collect()
    }
}

fn violation<'a>(reason: String, evidence: impl IntoIterator<Item = &'a Operation>) -> Violation {
    let evidence: Vec<_> = evidence.into_iter().cloned().collect();
    Violation { key: evidence.last().map_or(0, |operation| operation.key), reason, evidence }
}
