//! Finds the positions at which a pattern may begin, from the first bytes of all patterns at once.
//!
//! Patterns are divided into 64 groups, and a set of groups is one word. The tables take microseconds to build, which
//! matters because every call builds its own.

use zeroize::{Zeroize, Zeroizing};

use crate::escape::{Escapes, begins_escape};
use crate::pattern::Pattern;

/// The number of bytes that the filter compares, and so the length of the shortest pattern.
pub(crate) const PREFIX_BYTES: usize = 4;
/// Pattern `i` belongs to group `i % GROUPS`.
pub(crate) const GROUPS: usize = u64::BITS as usize;

/// For one byte of text, and each index of a prefix: sets of groups.
#[derive(Clone, Copy, Default, Zeroize)]
struct Row {
    /// A pattern has this byte there.
    equal: [u64; PREFIX_BYTES],
    /// The byte may begin an escape or a gap there, so the next bytes cannot be compared by position.
    undecided: [u64; PREFIX_BYTES],
}

pub(crate) struct Filter {
    rows: Box<Zeroizing<[Row; 256]>>,
    /// For each index, the groups that have a byte outside ASCII there.
    non_ascii: [u64; PREFIX_BYTES],
}

impl Filter {
    pub(crate) fn new(patterns: &[Pattern]) -> Self {
        let mut rows = Box::new(Zeroizing::new([Row::default(); 256]));
        let mut non_ascii = [0; PREFIX_BYTES];
        for (number, Pattern { alphabet, bytes, .. }) in patterns.iter().enumerate() {
            let group = 1 << (number % GROUPS);
            for (index, &byte) in bytes.iter().enumerate().take(PREFIX_BYTES) {
                rows[usize::from(byte)].equal[index] |= group;
                rows[usize::from(alphabet.variant(byte))].equal[index] |= group;
                if !byte.is_ascii() {
                    non_ascii[index] |= group;
                }
                let line_ends: &[u8] = if alphabet.may_wrap(index) { b"\r\n" } else { b"" };
                for &other in [b"%\\&", line_ends, alphabet.separators(index)].into_iter().flatten() {
                    rows[usize::from(other)].undecided[index] |= group;
                }
            }
        }
        Self { rows, non_ascii }
    }

    /// Returns the next position from `from` on at which a pattern may begin, with the groups to try.
    pub(crate) fn next(&self, text: &[u8], mut from: usize) -> Option<(usize, u64)> {
        while from < text.len() {
            from = self.skip(text, from);
            let groups = self.narrow(text, from, 0, u64::MAX);
            if groups != 0 && from < text.len() {
                return Some((from, groups));
            }
            from += 1;
        }
        None
    }

    /// Skips the positions that their next bytes rule out without decoding. Nearly all time is spent here.
    fn skip(&self, text: &[u8], mut at: usize) -> usize {
        let rows: &[Row; 256] = &self.rows;
        while let Some(&[a, b, c, d]) = text.get(at..at + PREFIX_BYTES) {
            let step = |byte: u8, index: usize, later: u64| {
                let row = &rows[usize::from(byte)];
                row.undecided[index] | row.equal[index] & later
            };
            if step(a, 0, step(b, 1, step(c, 2, step(d, 3, u64::MAX)))) != 0 {
                break;
            }
            at += 1;
        }
        at
    }

    /// Returns those of `groups` whose prefix from `index` on may be at `at`, in any reading of the escapes.
    fn narrow(&self, text: &[u8], at: usize, index: usize, groups: u64) -> u64 {
        let Some(&first) = text.get(at).filter(|_| groups != 0 && index < PREFIX_BYTES) else { return groups };
        let follow = |byte: u8, end: usize| {
            let row = &self.rows[usize::from(byte)];
            let gap = if begins_escape(byte) { 0 } else { groups & row.undecided[index] };
            gap | self.narrow(text, end, index + 1, groups & row.equal[index])
        };
        let mut left = follow(first, at + 1);
        if begins_escape(first) {
            let escapes = Escapes::at(text, at, first);
            if escapes.is_incomplete {
                return groups;
            }
            for escape in escapes.found.iter().flatten() {
                left |= match u8::try_from(escape.value) {
                    Ok(byte) if byte.is_ascii() => follow(byte, escape.end),
                    _ => groups & self.non_ascii[index],
                };
            }
        }
        left
    }
}
