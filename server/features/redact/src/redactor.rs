//! The patterns of one outgoing call, and the replacement of their matches.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::filter::Filter;
use crate::pattern::{Pattern, patterns};
use crate::search::{Found, Search};

/// Collects the values of a [`Redactor`].
#[derive(Default)]
pub struct Builder {
    slots: Vec<String>,
    patterns: Vec<Pattern>,
    placeholders: Vec<Vec<u8>>,
}

impl Builder {
    /// Adds a value, whose matches count for `slot`. A slot can have several, such as its password and the pair of Basic
    /// authentication. See also [`is_too_short`](crate::is_too_short): values under four bytes are never found.
    #[must_use]
    pub fn add(self, slot: &str, value: &[u8]) -> Self {
        self.add_with_placeholder(slot, value, None)
    }

    /// Like [`Builder::add`]. An echo that is at most escaped becomes `placeholder`, which a program can send again. Of
    /// equal values, the first decides.
    #[must_use]
    pub fn add_with_placeholder(mut self, slot: &str, value: &[u8], placeholder: Option<&[u8]>) -> Self {
        let number = self.slots.iter().position(|known| known == slot).unwrap_or_else(|| {
            self.slots.push(slot.to_owned());
            self.slots.len() - 1
        });
        self.patterns.extend(patterns(number, value, placeholder.map(|_| self.placeholders.len())));
        self.placeholders.extend(placeholder.map(<[u8]>::to_vec));
        self
    }

    /// Prepares the search.
    pub fn build(mut self) -> Redactor {
        // Spreads the patterns of each alphabet evenly over the filter's groups.
        self.patterns.sort_by_key(|pattern| pattern.alphabet as u8);
        Redactor {
            filter: Filter::new(&self.patterns),
            slots: self.slots,
            patterns: self.patterns,
            placeholders: self.placeholders,
        }
    }
}

/// The number of replacements for each slot.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Hits {
    by_slot: BTreeMap<String, u64>,
    markers: u64,
}

impl Hits {
    /// The number for one slot.
    pub fn of(&self, slot: &str) -> u64 {
        self.by_slot.get(slot).copied().unwrap_or_default()
    }

    /// The number for all slots.
    pub fn total(&self) -> u64 {
        self.by_slot.values().sum()
    }

    /// The number of those that did not become a placeholder.
    pub fn markers(&self) -> u64 {
        self.markers
    }

    /// The slots that have hits, each with its number.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.by_slot.iter().map(|(slot, count)| (slot.as_str(), *count))
    }

    /// Adds the numbers of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.markers += other.markers;
        for (slot, count) in other.iter() {
            self.add(slot, count);
        }
    }

    fn add(&mut self, slot: &str, count: u64) {
        *self.by_slot.entry(slot.to_owned()).or_default() += count;
    }
}

/// The text that takes the place of a match.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replacement {
    /// The value's placeholder, or else `[REDACTED:<slot>]`.
    Marker,
    /// The marker, cut or padded with `*` to the length of the match, for a body whose length has been announced.
    /// A placeholder is used if it has that length.
    SameLength,
}

/// Finds and replaces the values of one outgoing call.
pub struct Redactor {
    slots: Vec<String>,
    patterns: Vec<Pattern>,
    placeholders: Vec<Vec<u8>>,
    filter: Filter,
}

/// How far a text has been redacted.
#[derive(Default)]
pub(crate) struct Progress {
    /// No further match starts before this position.
    pub(crate) searched: usize,
    /// The text before this position has been written or replaced. It is never before `searched`.
    pub(crate) written: usize,
    /// The length of the text at the last search.
    pub(crate) seen: usize,
    /// The slot of the last replacement.
    last_slot: usize,
    /// Whether the search was too costly, so that all further text is replaced.
    is_abandoned: bool,
}

/// Receives redacted text.
pub(crate) struct Output<'a> {
    pub(crate) bytes: &'a mut Vec<u8>,
    pub(crate) hits: &'a mut Hits,
    pub(crate) replacement: Replacement,
    /// Only replacements before this position in `bytes` are counted.
    pub(crate) counted_end: usize,
}

impl Redactor {
    /// Starts with no values.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Whether `text` contains a value in any form.
    pub fn contains(&self, text: &[u8]) -> bool {
        Search::new(&self.patterns, &self.filter, text, 0, true).next(0).is_some()
    }

    /// Returns `text` with each match replaced by `[REDACTED:<slot>]`.
    pub fn redact(&self, text: &[u8], hits: &mut Hits) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(text.len());
        let mut output = Output { bytes: &mut bytes, hits, replacement: Replacement::Marker, counted_end: usize::MAX };
        self.advance(text, true, &mut Progress::default(), &mut output);
        bytes
    }

    /// Like [`Redactor::redact`], for a string.
    pub fn redact_text(&self, text: &str, hits: &mut Hits) -> String {
        // A match of a binary value can end within a character.
        String::from_utf8(self.redact(text.as_bytes(), hits))
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
    }

    /// Redacts the strings, member names and numbers of a JSON value. A number with a match becomes a string.
    ///
    /// A value that is JSON itself spans several strings, so redact a received body as text before parsing it.
    pub fn redact_json(&self, value: &mut Value, hits: &mut Hits) {
        match value {
            Value::String(text) if self.contains(text.as_bytes()) => *text = self.redact_text(text, hits),
            Value::Number(number) => {
                let text = number.to_string();
                if self.contains(text.as_bytes()) {
                    *value = Value::String(self.redact_text(&text, hits));
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.redact_json(item, hits)),
            Value::Object(members) => {
                members.values_mut().for_each(|member| self.redact_json(member, hits));
                if members.keys().any(|name| self.contains(name.as_bytes())) {
                    let old = std::mem::take(members);
                    members.extend(old.into_iter().map(|(name, member)| (self.redact_text(&name, hits), member)));
                }
            }
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }

    /// Redacts `text` from where `progress` stands, up to its end or to a tail that begins a pattern.
    pub(crate) fn advance(&self, text: &[u8], is_last: bool, progress: &mut Progress, output: &mut Output<'_>) {
        let mut search = Search::new(&self.patterns, &self.filter, text, progress.seen, is_last);
        progress.seen = text.len();
        let mut cleared = text.len();
        while !progress.is_abandoned {
            let (start, end, slot, placeholder) = match search.next(progress.searched) {
                None => break,
                Some(Found::Prefix { start }) => {
                    cleared = start;
                    break;
                }
                Some(Found::Match { start, end, slot, placeholder }) => (start, end, slot, placeholder),
                Some(Found::TooCostly { start, slot }) => {
                    progress.is_abandoned = true;
                    (start, text.len(), slot, None)
                }
            };
            self.replace(text, start..end, slot, placeholder, progress, output);

            // Another value may begin within the match and end after it.
            progress.searched = start + 1;
        }

        if progress.is_abandoned {
            self.replace(text, progress.written..text.len(), progress.last_slot, None, progress, output);
        }

        output.bytes.extend_from_slice(text.get(progress.written..cleared).unwrap_or_default());
        progress.searched = cleared;
        progress.written = progress.written.max(cleared);
    }

    fn replace(
        &self,
        text: &[u8],
        span: std::ops::Range<usize>,
        slot: usize,
        placeholder: Option<usize>,
        progress: &mut Progress,
        output: &mut Output<'_>,
    ) {
        if span.end <= progress.written {
            return;
        }
        output.bytes.extend_from_slice(text.get(progress.written..span.start).unwrap_or_default());
        let same_length = output.bytes.len() + span.end - span.start.max(progress.written);

        // Overlapping forms of one value are one hit.
        if span.start >= progress.written || slot != progress.last_slot {
            let name = &self.slots[slot];
            let placeholder = placeholder.map(|index| &self.placeholders[index]).filter(|text| {
                output.replacement == Replacement::Marker || output.bytes.len() + text.len() == same_length
            });
            if output.bytes.len() < output.counted_end {
                output.hits.add(name, 1);
                output.hits.markers += u64::from(placeholder.is_none());
            }

            match placeholder {
                Some(text) => output.bytes.extend_from_slice(text),
                None => output.bytes.extend_from_slice(format!("[REDACTED:{name}]").as_bytes()),
            }
        }

        if output.replacement == Replacement::SameLength {
            output.bytes.resize(same_length, b'*');
        }
        (progress.written, progress.last_slot) = (span.end, slot);
    }
}
