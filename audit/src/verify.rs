//! Offline verification of audit segments. Needs no server and only public keys.
//!
//! It checks that the records form one chain from the stream's first record, that each is canonical, and that every
//! checkpoint is signed and matches the events before it. The files alone do not show where the stream should end: pass
//! externally stored [`Head`]s to detect a truncated tail as well.

mod fork;

mod stream;

pub(crate) mod trail;

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::checkpoint::SignedHead;
use crate::reader::Reader;
use stream::StreamCheck;

/// Maximum findings in a stream's report. Further findings are only counted.
pub const FINDINGS_MAX: usize = 1000;

/// The caller's expectations about the streams.
#[derive(Debug, Default)]
pub struct Expected {
    /// Verify only this stream.
    pub stream: Option<String>,
    /// The nodes' public audit keys. If empty, signatures are checked against the key embedded in each checkpoint,
    /// which detects edits but not an attacker who re-signs.
    pub keys: Vec<[u8; 32]>,
    /// Records that must be present.
    pub heads: Vec<Head>,
}

/// An externally stored record position and hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The stream.
    pub stream: String,
    /// The record's `seq`.
    pub seq: u64,
    /// The record's hash.
    pub hash: [u8; 32],
    /// The stream's public key, if known.
    pub key: Option<[u8; 32]>,
}

impl From<SignedHead> for Head {
    fn from(SignedHead { stream, seq, hash, key, .. }: SignedHead) -> Self {
        Self { stream, seq, hash, key: Some(key) }
    }
}

/// Verification result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Report {
    /// Each stream, by name.
    pub streams: Vec<StreamReport>,
    /// Whether every stream is intact.
    pub ok: bool,
}

/// Verification result for one stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct StreamReport {
    /// Stream name: node and incarnation.
    pub stream: String,
    /// Directory of the newest files. Directories that continue each other share one report; copies get one each.
    pub folder: PathBuf,
    /// `seq` of the first record; 0 if there is none.
    pub first: u64,
    /// `seq` of the last record.
    pub last: u64,
    /// Number of records.
    pub events: u64,
    /// Number of those records that are checkpoints.
    pub checkpoints: u64,
    /// Whether the stream is intact.
    pub ok: bool,
    /// Findings in file order; at most [`FINDINGS_MAX`].
    pub errors: Vec<Finding>,
    /// Number of findings omitted.
    #[serde(skip_serializing_if = "is_zero")]
    pub errors_omitted: u64,
    /// The newest segment ends mid-record. This is the result of a crash, not tampering; the node truncates it at
    /// startup.
    #[serde(skip_serializing_if = "is_false")]
    pub torn_tail: bool,
}

/// A problem found in a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// The record's `seq`, or the expected `seq` if the record is unreadable.
    pub seq: u64,
    /// The kind of problem.
    pub kind: FindingKind,
    /// The affected file, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<PathBuf>,
}

/// The kind of a [`Finding`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// Records are missing before this one, or up to an expected head.
    Gap,
    /// The record does not match its hash.
    HashMismatch,
    /// The record does not link to the previous one.
    PrevMismatch,
    /// The signature does not match the checkpoint's embedded key.
    BadSignature,
    /// The checkpoint's key is not one of the expected keys.
    UnknownKey,
    /// Too many events without a checkpoint, or a checkpoint that does not link to the previous checkpoint.
    MissingCheckpoint,
    /// The checkpoint does not match the events it covers.
    MerkleMismatch,
    /// Two different records have this `seq`.
    Fork,
    /// The record is repeated.
    DuplicateSeq,
    /// The bytes are not a canonical record.
    NonCanonical,
}

/// Verifies the given segment files and all segments (`*.jsonl`) in the given directories, from one node or a whole
/// cluster.
///
/// In a directory, a stream must start with its first record unless another directory holds the earlier ones. A single
/// file may start anywhere; earlier records are assumed valid. Copies of a stream in several directories must agree,
/// and one of them must reach the expected heads. Runs in bounded memory.
///
/// # Errors
/// A file cannot be read.
pub fn verify(paths: &[PathBuf], expected: &Expected) -> io::Result<Report> {
    let wanted = |stream: &str| expected.stream.as_deref().is_none_or(|wanted| wanted == stream);
    let mut trails = trail::trails(paths)?;
    trails.retain(|trail| wanted(&trail.stream));

    let mut streams: Vec<StreamReport> = Vec::new();
    while !trails.is_empty() {
        let others = trails.split_off(trails.partition_point(|trail| trail.stream == trails[0].stream));
        let copies = trail::joined(std::mem::replace(&mut trails, others))?;
        let mut checks = Vec::with_capacity(copies.len());
        for (n, trail) in copies.iter().enumerate() {
            let mut check = StreamCheck::new(&trail.stream, &trail.dir, trail.from_start, expected);
            for (n, (_, path)) in trail.segments.iter().enumerate() {
                check.segment(&mut Reader::open(path)?, path, n + 1 == trail.segments.len())?;
            }
            for other in copies.iter().take(n) {
                if let Some((seq, file)) = fork::find_fork(other, trail)? {
                    check.forked(seq, file);
                }
            }
            checks.push(check);
        }
        // Only the longest copy must reach the expected heads; the others may be older.
        let furthest = checks.iter().map(StreamCheck::last).max().unwrap_or(0);
        let mut seeking_furthest = true;
        for check in checks {
            let is_furthest = seeking_furthest && check.last() == furthest;
            seeking_furthest &= !is_furthest;
            streams.push(check.finish(is_furthest));
        }
    }
    // An expected stream with no files is reported as a gap.
    for stream in expected.heads.iter().map(|head| &head.stream).chain(&expected.stream) {
        if wanted(stream) && !streams.iter().any(|report| report.stream == *stream) {
            streams.push(StreamCheck::new(stream, Path::new(""), true, expected).missing());
        }
    }
    let ok = streams.iter().all(|report| report.ok);
    Ok(Report { streams, ok })
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the serialiser's signature")]
fn is_zero(n: &u64) -> bool {
    *n == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the serialiser's signature")]
fn is_false(b: &bool) -> bool {
    !*b
}

#[cfg(test)]
mod tests;
