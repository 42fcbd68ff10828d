//! Which records are about this? Goes through the files of any number of nodes, in the order of time, in bounded memory.
//!
//! It asks no more than that a line is a canonical record. Whether the files are what was written is [`verify`](crate::verify)'s
//! question.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use memchr::memmem;

use crate::line::{Member, visit};
use crate::reader::{Reader, Token};
use crate::verify::trail::{Trail, trails};

/// How much later a record may stand than one of a later time, in seconds: a clock may have been set back.
const DISORDER_S: i64 = 600;
/// Told how far the search is each time it has read this many bytes.
const PROGRESS_BYTES: u64 = 16 << 20;

/// The action of those who ask what references stand for. A search makes such records itself.
pub const LOOK_UP: &str = "audit_resolve";

/// What a record must be. What is empty or `None` excludes nothing.
#[derive(Clone, Default, Debug)]
pub struct Filter {
    /// It names one of these resources (`rr1.…`). One secret may have several references.
    pub resources: Vec<String>,
    /// One of these tokens called: hashes of accessors, as records have them.
    pub tokens: Vec<String>,
    /// Not before.
    pub since: Option<Timestamp>,
    /// Before.
    pub until: Option<Timestamp>,
    /// `read`, `write` … What [`LOOK_UP`] did is found only by its name, unless it was refused.
    pub actions: Vec<String>,
    /// `SECRET_PERMIT` … Checkpoints are found only by their name.
    pub events: Vec<String>,
    /// It was refused for want of a token or a permission.
    pub denied: bool,
}

/// What there is to say during a search.
#[derive(PartialEq, Eq, Debug)]
pub enum Note<'a> {
    /// At this byte of this file stands something that is no record. The search goes on behind it.
    Damaged(&'a Path, u64),
    /// So many bytes of so many are read or need not be.
    Read(u64, u64),
}

/// A search that is under way.
#[derive(Debug)]
pub struct Search {
    filter: Filter,
    streams: Vec<Cursor>,
    /// The last record that was given of each stream: copies of a file hold it again.
    given: BTreeMap<String, (u64, Vec<u8>)>,
    progress: Progress,
}

#[derive(Debug, Default)]
struct Progress {
    total: u64,
    read: u64,
    told: u64,
}

/// Where the search is in one stream of one folder.
struct Cursor {
    stream: String,
    /// With their sizes; the next one last.
    segments: Vec<(PathBuf, u64)>,
    open: Option<(PathBuf, Reader)>,
    /// What the newest segment ends with, if nothing follows it: a record that is being written.
    unfinished: Option<u64>,
    /// The last such place that was looked at a second time.
    read_again: Option<u64>,
    found: Option<Found>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Found {
    at: Timestamp,
    seq: u64,
    line: Vec<u8>,
}

impl Search {
    /// Searches segment files, and all segments of folders.
    ///
    /// # Errors
    /// A file or folder cannot be read.
    pub fn begin(paths: &[PathBuf], filter: Filter) -> io::Result<Self> {
        let mut streams = Vec::new();
        let mut progress = Progress::default();
        for Trail { stream, segments, .. } in trails(paths)? {
            let sized = segments.into_iter().rev().map(|(_, path)| {
                let bytes = path.metadata().map_err(|error| named(&path, &error))?.len();
                progress.total += bytes;
                Ok((path, bytes))
            });
            let segments = sized.collect::<io::Result<_>>()?;
            streams.push(Cursor { stream, segments, open: None, unfinished: None, read_again: None, found: None });
        }
        Ok(Self { filter, streams, given: BTreeMap::new(), progress })
    }

    /// Whether there is any file to search.
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// The next record that fits, without its newline; `None` at the end.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn next(&mut self, note: &mut dyn FnMut(Note<'_>)) -> io::Result<Option<Vec<u8>>> {
        loop {
            for cursor in &mut self.streams {
                if cursor.found.is_none() {
                    cursor.advance(&self.filter, &mut self.progress, note)?;
                }
            }
            let next = self.streams.iter_mut().filter(|cursor| cursor.found.is_some());
            let Some(cursor) = next.min_by(|a, b| (&a.found, &a.stream).cmp(&(&b.found, &b.stream))) else {
                return Ok(None);
            };
            let Some(found) = cursor.found.take() else { return Ok(None) };
            let again =
                self.given.get(&cursor.stream).is_some_and(|(seq, line)| (*seq, line) == (found.seq, &found.line));
            if !again {
                self.given.insert(cursor.stream.clone(), (found.seq, found.line.clone()));
                return Ok(Some(found.line));
            }
        }
    }
}

impl Cursor {
    /// Goes on to the next record that fits.
    fn advance(&mut self, filter: &Filter, progress: &mut Progress, note: &mut dyn FnMut(Note<'_>)) -> io::Result<()> {
        loop {
            if self.open.is_none() && !self.open_next(filter, progress)? {
                return Ok(());
            }
            let Some((path, reader)) = &mut self.open else { return Ok(()) };
            let before = reader.at();
            let token = reader.token().map_err(|error| named(path, &error))?;
            if let (Some(at), Some(_)) = (self.unfinished, &token) {
                self.unfinished = None;
                // A running server may have written records where this reader saw zeros.
                if self.read_again < Some(at) {
                    self.read_again = Some(at);
                    reader.rewind(at).map_err(|error| named(path, &error))?;
                    continue;
                }
                note(Note::Damaged(path, at));
            }
            let mut ended = false;
            match token {
                Some((at, Token::Line(line))) => match filter.look_at(line) {
                    Ok(found) => self.found = found,
                    Err(NoRecord) => note(Note::Damaged(path, at)),
                },
                Some((at, Token::Unfinished(_) | Token::Hole)) if self.segments.is_empty() => {
                    self.unfinished = Some(at)
                }
                Some((at, Token::Unfinished(_) | Token::Hole)) => note(Note::Damaged(path, at)),
                None => ended = true,
            }
            progress.note(reader.at() - before, note);
            if ended {
                self.open = None;
                self.unfinished = None;
            }
            if self.found.is_some() {
                return Ok(());
            }
        }
    }

    /// Opens the next segment that may have what is wanted.
    fn open_next(&mut self, filter: &Filter, progress: &mut Progress) -> io::Result<bool> {
        while let Some((path, bytes)) = self.segments.pop() {
            let begins = |path: &Path| first_time(path).map_err(|error| named(path, &error));
            let next = match (filter.since, self.segments.last()) {
                (Some(since), Some((next, _))) => begins(next)?.map(|next| next.plus_seconds(DISORDER_S) < since),
                _ => None,
            };
            if next == Some(true) {
                progress.read += bytes;
                continue;
            }
            if let Some(until) = filter.until
                && begins(&path)?.is_some_and(|first| first.plus_seconds(-DISORDER_S) > until)
            {
                progress.read += bytes + self.segments.drain(..).map(|(_, bytes)| bytes).sum::<u64>();
                return Ok(false);
            }
            let reader = Reader::open(&path).map_err(|error| named(&path, &error))?;
            self.open = Some((path, reader));
            return Ok(true);
        }
        Ok(false)
    }
}

impl std::fmt::Debug for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cursor").field("stream", &self.stream).finish_non_exhaustive()
    }
}

impl Progress {
    fn note(&mut self, bytes: u64, note: &mut dyn FnMut(Note<'_>)) {
        self.read += bytes;
        if self.read >= self.told + PROGRESS_BYTES {
            self.told = self.read;
            note(Note::Read(self.read, self.total));
        }
    }
}

/// A line that is not one of ours.
struct NoRecord;

impl Filter {
    /// The record, if it fits.
    fn look_at(&self, line: &[u8]) -> Result<Option<Found>, NoRecord> {
        let (mut action, mut event, mut outcome, mut resource, mut ts, mut seq) = (None, None, None, None, None, None);
        let (mut auth, mut subject): (&[u8], &[u8]) = (b"", b"");
        let seen = visit(line, |member: Member<'_>, _| match member.name {
            b"action" => action = member.text(),
            b"auth" => auth = member.value,
            b"event" => event = member.text(),
            b"outcome" => outcome = member.text(),
            b"resource_ref" => resource = member.text(),
            b"seq" => seq = member.number(),
            b"subject" => subject = member.value,
            b"ts" => ts = member.text(),
            _ => {}
        });
        let (Ok(()), Some(event), Some(seq), Some(ts)) = (seen, event, seq, ts) else { return Err(NoRecord) };
        let among = |wanted: &[String], value: Option<&str>| {
            wanted.is_empty() || value.is_some_and(|value| wanted.iter().any(|wanted| wanted == value))
        };
        let called = |token: &String| {
            let token = format!("\"{token}\"");
            memmem::find(auth, token.as_bytes()).or(memmem::find(subject, token.as_bytes())).is_some()
        };
        let fits = among(&self.resources, resource)
            && among(&self.actions, action)
            && among(&self.events, Some(event))
            && (!self.events.is_empty() || event != EventKind::AuditCheckpoint.name())
            && (!self.actions.is_empty() || action != Some(LOOK_UP) || outcome == Some("deny"))
            && (!self.denied || outcome == Some("deny"))
            && (self.tokens.is_empty() || self.tokens.iter().any(called));
        if !fits {
            return Ok(None);
        }
        let at = Timestamp::parse_rfc3339(ts).ok_or(NoRecord)?;
        let in_time = self.since.is_none_or(|since| at >= since) && self.until.is_none_or(|until| at < until);
        Ok(in_time.then(|| Found { at, seq, line: line.to_vec() }))
    }
}

/// When the first record of a segment was made.
fn first_time(path: &Path) -> io::Result<Option<Timestamp>> {
    let mut reader = Reader::open(path)?;
    let Some((_, Token::Line(line))) = reader.token()? else { return Ok(None) };
    let mut ts = None;
    let seen = visit(line, |member: Member<'_>, _| {
        if member.name == b"ts" {
            ts = member.text().and_then(Timestamp::parse_rfc3339);
        }
    });
    Ok(ts.filter(|_| seen.is_ok()))
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests;
