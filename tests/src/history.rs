//! Histories of client operations, the input of the consistency checkers.
//!
//! Values are numbers and every write uses a unique one, so a read identifies the write that it saw.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::suite;

/// One operation of one client on one secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client. Its operations are sequential.
    pub client: u32,
    /// The secret.
    pub key: u32,
    /// When the request was sent, in nanoseconds on a shared monotonic clock.
    pub called: u64,
    /// When the response arrived or the client gave up.
    pub returned: u64,
    /// The request.
    pub action: Action,
    /// The result.
    pub outcome: Outcome,
}

/// A request on a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Action {
    /// Writes a new version, which becomes the current one.
    Put {
        /// A value unique to this write.
        value: u64,
        /// The expected current version; 0 means that none exists.
        cas: Option<u64>,
    },
    /// Reads a version, by default the current one.
    Get {
        /// The version number.
        version: Option<u64>,
    },
    /// Soft-deletes the current version.
    Delete,
    /// Makes `to` the current version if `from` is.
    Promote {
        /// The expected current version.
        from: u64,
        /// The version to make current.
        to: u64,
    },
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation was executed, or rejected because of the secret's state. Either way the response reveals that
    /// state.
    Answered(Reply),
    /// The operation certainly had no effect and revealed nothing.
    Failed,
    /// It may take effect at any time after its call, or never.
    Unknown,
}

/// A server's response to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// A put created a version.
    Written {
        /// The new version number.
        version: u64,
    },
    /// A deletion or promotion succeeded.
    Done,
    /// A precondition failed: another version is current, or the version to promote is missing or deleted.
    Refused,
    /// A read returned a value.
    Value {
        /// The number of the version.
        version: u64,
        /// Its value.
        value: u64,
    },
    /// A read found a soft-deleted version.
    Deleted {
        /// The number of the version.
        version: u64,
    },
    /// A read found no such version.
    Absent,
}

impl Operation {
    /// Returns the response, if there was one.
    pub fn answer(&self) -> Option<Reply> {
        match self.outcome {
            Outcome::Answered(answer) => Some(answer),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    /// Whether the operation got a response other than a rejection.
    pub fn succeeded(&self) -> bool {
        self.answer().is_some_and(|answer| answer != Reply::Refused)
    }

    /// Whether the operation changes the secret on success.
    pub fn is_write(&self) -> bool {
        !matches!(self.action, Action::Get { .. })
    }
}

/// Writes one operation per line, for [`load`].
///
/// # Errors
/// The file cannot be written.
pub fn save(history: &[Operation], path: &Path) -> std::io::Result<()> {
    let lines: Vec<_> = history.iter().map(serde_json::to_string).collect::<Result<_, _>>()?;
    std::fs::write(path, lines.join("\n") + "\n")
}

/// Reads a history written by [`save`].
pub fn load(path: &Path) -> Vec<Operation> {
    let read = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{}: {error}: {line}", path.display()));
    suite::read(path).lines().map(read).collect()
}

/// Saves a failed history under the target directory for inspection.
pub fn save_failed(history: &[Operation], name: &str) -> PathBuf {
    let path = suite::scratch_dir("histories").join(format!("{name}.jsonl"));
    save(history, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    path
}

/// Operations by secret, in the order of their calls.
pub fn by_key(history: &[Operation]) -> BTreeMap<u32, Vec<&Operation>> {
    let mut keys: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.key).or_default().push(operation);
    }
    for operations in keys.values_mut() {
        operations.sort_by_key(|operation| operation.called);
    }
    keys
}

/// A history that no correct server could have produced.
#[derive(Debug)]
pub struct Violation {
    /// The affected secret.
    pub key: u32,
    /// A description of the violation.
    pub reason: String,
    /// The relevant operations; the last one exposes the violation.
    pub evidence: Vec<Operation>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "secret {}: {}", self.key, self.reason)?;
        for operation in &self.evidence {
            let milliseconds = |nanoseconds: u64| nanoseconds as f64 / 1e6;
            writeln!(
                f,
                "  {:>10.3} to {:>10.3} ms  client {:>2}  {:?} -> {:?}",
                milliseconds(operation.called),
                milliseconds(operation.returned),
                operation.client,
                operation.action,
                operation.outcome
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_round_trips_through_a_file() {
        let operation = |action, outcome| Operation { client: 1, key: 2, called: 3, returned: 4, action, outcome };
        let history = [
            operation(Action::Put { value: u64::MAX, cas: Some(0) }, Outcome::Answered(Reply::Written { version: 1 })),
            operation(Action::Get { version: None }, Outcome::Answered(Reply::Absent)),
            operation(Action::Delete, Outcome::Unknown),
            operation(Action::Promote { from: 2, to: 1 }, Outcome::Failed),
        ];
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        save(&history, &path).unwrap();
        assert_eq!(load(&path), history);
    }
}
