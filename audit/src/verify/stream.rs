//! Verifies one stream, segment by segment.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use keyward_crypto::chain::{genesis, next};
use keyward_model::event::EventKind;

use super::{Expected, FINDINGS_MAX, Finding, FindingKind, StreamReport};
use crate::checkpoint::{CHECKPOINT_EVENTS, Merkle, Signed};
use crate::line::{self, Line};
use crate::reader::{Reader, Token};

/// Number of recent hashes retained to distinguish a duplicated record from a forged one.
const RECENT: usize = 4096;

/// Verification state of one stream.
pub(super) struct StreamCheck<'a> {
    expected: &'a Expected,
    report: StreamReport,
    /// Hash that the next record must link to, if known.
    hash: Option<[u8; 32]>,
    /// The events since the last checkpoint, or `None` if some of them were not seen.
    tree: Option<Merkle>,
    /// Hash of the last checkpoint's record, `None` if it is not known.
    checkpoint: Option<[u8; 32]>,
    /// The current missing checkpoint has already been reported.
    overdue: bool,
    recent: Vec<(u64, [u8; 32])>,
    /// The file being checked.
    file: Option<PathBuf>,
}

impl<'a> StreamCheck<'a> {
    /// If `from_start`, the stream must begin with its first record.
    pub(super) fn new(stream: &str, folder: &Path, from_start: bool, expected: &'a Expected) -> Self {
        Self {
            expected,
            report: StreamReport {
                stream: stream.to_owned(),
                folder: folder.to_owned(),
                first: 0,
                last: 0,
                events: 0,
                checkpoints: 0,
                ok: false,
                errors: Vec::new(),
                errors_omitted: 0,
                torn_tail: false,
            },
            hash: from_start.then(|| genesis(stream)),
            tree: from_start.then(Merkle::new),
            checkpoint: None,
            overdue: false,
            recent: vec![(0, [0; 32]); RECENT],
            file: None,
        }
    }

    /// Checks one segment. Only the `newest` may end with an incomplete line.
    pub(super) fn segment(&mut self, reader: &mut Reader<impl Read>, path: &Path, newest: bool) -> io::Result<()> {
        self.file = Some(path.to_owned());
        let mut unfinished = false;
        while let Some((_, token)) = reader.token()? {
            if unfinished {
                // More data follows, so this is not a tail torn by a crash.
                self.add_finding(self.report.last + 1, FindingKind::NonCanonical);
                unfinished = false;
            }
            match token {
                Token::Line(bytes) => match line::parse(bytes) {
                    Ok(line) => self.record(&line),
                    Err(line::NonCanonical) => self.unreadable(),
                },
                Token::Unfinished(_) => unfinished = true,
                Token::Hole => self.unreadable(),
            }
        }
        if unfinished && newest {
            self.report.torn_tail = true;
        } else if unfinished {
            self.unreadable();
        }
        Ok(())
    }

    /// Reports that another directory has a different record at `seq`.
    pub(super) fn forked(&mut self, seq: u64, file: PathBuf) {
        self.file = Some(file);
        self.add_finding(seq, FindingKind::Fork);
    }

    /// `seq` of the last record so far.
    pub(super) fn last(&self) -> u64 {
        self.report.last
    }

    /// Returns the report after all segments are checked. If `furthest`, this copy must reach the expected heads.
    pub(super) fn finish(mut self, furthest: bool) -> StreamReport {
        for head in self.expected.heads.iter().filter(|_| furthest) {
            if head.stream == self.report.stream && head.seq > self.report.last {
                self.add_finding(self.report.last + 1, FindingKind::Gap);
            }
        }
        self.report.ok = self.report.errors.is_empty();
        self.report
    }

    /// Returns the report for a stream with no files.
    pub(super) fn missing(mut self) -> StreamReport {
        self.add_finding(1, FindingKind::Gap);
        self.report
    }

    /// Reports unreadable data. The next record shows whether one is missing.
    fn unreadable(&mut self) {
        self.add_finding(self.report.last + 1, FindingKind::NonCanonical);
        self.tree = None;
    }

    fn record(&mut self, line: &Line<'_>) {
        self.report.events += 1;
        if self.report.first == 0 {
            self.report.first = line.seq;
            self.begin(line);
        }
        let computed = next(&line.prev, &line.covered);
        if computed != line.hash {
            self.add_finding(line.seq, FindingKind::HashMismatch);
        }
        if line.seq <= self.report.last || line.seq == 0 {
            let known = self.recent[line.seq as usize % RECENT];
            let forged = known.0 == line.seq && known.1 != line.hash;
            self.add_finding(line.seq, if forged { FindingKind::Fork } else { FindingKind::DuplicateSeq });
            // Do not advance the chain.
            return;
        }
        if self.hash.is_some() && line.seq != self.report.last + 1 {
            self.add_finding(line.seq, FindingKind::Gap);
            self.tree = None;
            self.checkpoint = None;
        } else if self.hash.is_some_and(|hash| hash != line.prev) || line.stream != self.report.stream {
            self.add_finding(line.seq, FindingKind::PrevMismatch);
        }
        for head in &self.expected.heads {
            if head.stream == self.report.stream && head.seq == line.seq && head.hash != line.hash {
                self.add_finding(line.seq, FindingKind::Fork);
            }
        }
        self.recent[line.seq as usize % RECENT] = (line.seq, line.hash);
        if line.event == EventKind::AuditCheckpoint.name() {
            self.checkpoint(line);
        } else if let Some(tree) = &mut self.tree {
            tree.push(&line.hash);
            if tree.count() > CHECKPOINT_EVENTS && !self.overdue {
                self.overdue = true;
                self.add_finding(line.seq, FindingKind::MissingCheckpoint);
            }
        }
        self.report.last = line.seq;
        self.hash = Some(line.hash);
    }

    /// Starts checking at the beginning of a segment. Segments follow a checkpoint, so each can be verified on its own.
    fn begin(&mut self, line: &Line<'_>) {
        if self.hash.is_none() && line.seq == 1 {
            self.hash = Some(genesis(&self.report.stream));
            self.tree = Some(Merkle::new());
        } else if self.hash.is_none() {
            self.tree = Some(Merkle::new());
            self.checkpoint = Some(line.prev);
        }
    }

    fn checkpoint(&mut self, line: &Line<'_>) {
        self.report.checkpoints += 1;
        match line.checkpoint.map(Signed::parse) {
            Some(Ok(signed)) => {
                let contents = &signed.contents;
                if !signed.has_valid_signature() {
                    self.add_finding(line.seq, FindingKind::BadSignature);
                }
                if !self.may_sign(&signed.key) {
                    self.add_finding(line.seq, FindingKind::UnknownKey);
                }
                let position_matches =
                    contents.stream == line.stream && contents.seq + 1 == line.seq && contents.hash == line.prev;
                let tree_matches =
                    self.tree.is_none_or(|tree| (tree.count(), tree.root()) == (contents.count, contents.merkle_root));
                if !position_matches || !tree_matches {
                    self.add_finding(line.seq, FindingKind::MerkleMismatch);
                }
                let follows = match self.checkpoint {
                    Some(last) => contents.prev_checkpoint == Some(last),
                    // If the stream was read from its start, this is its first checkpoint and must have no predecessor.
                    None => self.tree.is_none() || self.report.first != 1 || contents.prev_checkpoint.is_none(),
                };
                if !follows {
                    self.add_finding(line.seq, FindingKind::MissingCheckpoint);
                }
            }
            _ => self.add_finding(line.seq, FindingKind::NonCanonical),
        }
        self.tree = Some(Merkle::new());
        self.checkpoint = Some(line.hash);
        self.overdue = false;
    }

    /// Whether `key` is an expected key and matches the key in this stream's expected heads.
    fn may_sign(&self, key: &[u8; 32]) -> bool {
        let Expected { keys, heads, .. } = self.expected;
        let known = heads.iter().filter(|head| head.stream == self.report.stream).filter_map(|head| head.key.as_ref());
        (keys.is_empty() || keys.contains(key)) && known.into_iter().all(|known| known == key)
    }

    fn add_finding(&mut self, seq: u64, kind: FindingKind) {
        if self.report.errors.len() < FINDINGS_MAX {
            self.report.errors.push(Finding { seq, kind, file: self.file.clone() });
        } else {
            self.report.errors_omitted += 1;
        }
    }
}
