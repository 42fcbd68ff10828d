//! Detects forks between two copies of a stream.

use std::io;
use std::path::PathBuf;
use std::slice::Iter;

use super::trail::Trail;
use crate::line;
use crate::reader::{Reader, Token};

/// Returns the first record on which the two trails disagree, with its file in the second trail.
pub(super) fn find_fork(one: &Trail, other: &Trail) -> io::Result<Option<(u64, PathBuf)>> {
    let (mut one, mut other) = (TrailReader::new(one), TrailReader::new(other));
    let (mut left, mut right) = (one.step()?, other.step()?);
    while let (Some((seq, hash)), Some((other_seq, other_hash))) = (left, right) {
        if seq == other_seq && hash != other_hash {
            return Ok(other.file.map(|file| (seq, file)));
        }
        if seq <= other_seq {
            left = one.step()?;
        }
        if other_seq <= seq {
            right = other.step()?;
        }
    }
    Ok(None)
}

/// Iterates over a trail's records. Unreadable lines are skipped, since `StreamCheck` reports them.
struct TrailReader<'a> {
    segments: Iter<'a, (u64, PathBuf)>,
    reader: Option<Reader>,
    file: Option<PathBuf>,
}

impl<'a> TrailReader<'a> {
    fn new(trail: &'a Trail) -> Self {
        Self { segments: trail.segments.iter(), reader: None, file: None }
    }

    /// `seq` and hash of the next record.
    fn step(&mut self) -> io::Result<Option<(u64, [u8; 32])>> {
        loop {
            if let Some(reader) = &mut self.reader {
                while let Some((_, token)) = reader.token()? {
                    if let Token::Line(bytes) = token
                        && let Ok(line) = line::parse(bytes)
                    {
                        return Ok(Some((line.seq, line.hash)));
                    }
                }
            }
            let Some((_, path)) = self.segments.next() else { return Ok(None) };
            self.reader = Some(Reader::open(path)?);
            self.file = Some(path.clone());
        }
    }
}
