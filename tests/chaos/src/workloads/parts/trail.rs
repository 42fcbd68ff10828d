//! The audit records of a running node, read step by step.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::workloads::oracles::records::Record;

/// The records of one node that a join may still need.
#[derive(Default)]
pub(crate) struct Trail {
    segments: BTreeMap<PathBuf, Segment>,
}

/// One audit file.
#[derive(Default)]
struct Segment {
    records: Vec<Record>,
    /// The bytes and the number of `records` that no power loss can take back. The rest is read again.
    durable: (u64, usize),
}

impl Trail {
    /// Reads the new records in `directory`, and forgets those of requests before `first_trace`.
    pub(crate) fn update(&mut self, node: usize, directory: &Path, first_trace: u64) {
        for file in fs::read_dir(directory).into_iter().flatten().flatten() {
            if file.path().extension().is_some_and(|end| end == "jsonl") {
                self.segments.entry(file.path()).or_default().update(node, &file.path(), first_trace);
            }
        }
        let mut is_before_start = false;
        for record in self.segments.values_mut().flat_map(|segment| &mut segment.records).rev() {
            is_before_start = record.event == "SYS_START" || (is_before_start && !was_flushed(record));
            record.is_recovered |= is_before_start;
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.segments.values().flat_map(|segment| &segment.records)
    }
}

impl Segment {
    fn update(&mut self, node: usize, path: &Path, first_trace: u64) {
        let (mut offset, count) = self.durable;
        self.records.truncate(count);
        let old = self.records.iter().take_while(|record| record.trace < first_trace).count();
        self.records.drain(..old);
        self.durable.1 -= old;

        let mut file = BufReader::new(File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())));
        file.seek(SeekFrom::Start(offset)).unwrap();
        let mut line = String::new();
        // Zeros or a torn line follow the last record.
        while file.fill_buf().unwrap().first() == Some(&b'{') && file.read_line(&mut line).is_ok() {
            let Some(record) = line.strip_suffix('\n').and_then(|line| parse(node, line)) else { break };
            offset += line.len() as u64;
            if was_flushed(&record) {
                self.durable = (offset, self.records.len() + 1);
            }
            self.records.push(record);
            line.clear();
        }
    }
}

/// Whether a request has waited for a flush of this record. The record of a change is durable in the log instead.
fn was_flushed(record: &Record) -> bool {
    record.trace != 0 && record.index.is_none()
}

fn parse(node: usize, line: &str) -> Option<Record> {
    let fields: Value = line.parse().ok()?;
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
    Some(Record {
        node,
        trace: u64::from_str_radix(text("trace_id"), 16).unwrap_or(0),
        id: text("id").to_owned(),
        event: text("event").to_owned(),
        is_success: text("outcome") == "success",
        index: fields.get("index").and_then(Value::as_u64),
        is_recovered: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_again_what_a_power_loss_took_back() {
        let directory = tempfile::tempdir().unwrap();
        let mut trail = Trail::default();
        let mut read = |lines: &[&str], first_trace| -> Vec<(u64, bool)> {
            fs::write(directory.path().join("a.1.jsonl"), lines.join("\n") + "\n{\"torn\0\0").unwrap();
            trail.update(0, directory.path(), first_trace);
            trail.records().map(|record| (record.trace, record.is_recovered)).collect()
        };
        let (permit, change) = (r#"{"trace_id":"01"}"#, r#"{"index":7,"trace_id":"02"}"#);
        assert_eq!(read(&[permit, r#"{"event":"AUDIT_CHECKPOINT"}"#, change], 1), [(1, false), (0, false), (2, false)]);
        let restarted = [permit, change, r#"{"event":"SYS_START"}"#, r#"{"index":8,"trace_id":"03"}"#];
        assert_eq!(read(&restarted, 2), [(2, true), (0, true), (3, false)]);
    }
}
