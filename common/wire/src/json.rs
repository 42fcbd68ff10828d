//! JSON bodies: checked against limits before anything is built, then used in place.
//!
//! [`Object::parse`] validates a body in one pass without building a tree: grammar, depth, number of strings and
//! estimated memory, with the error messages of OpenBao 2.6.2. It returns slices of the body, so a secret is stored as
//! the exact bytes received and numbers retain their text. Only a body that cannot be stored verbatim (invalid UTF-8,
//! lone surrogates, duplicate keys) is re-encoded.

mod scan;

mod raw;

mod tape;

mod text;

mod order;

use std::borrow::Cow;
use std::ops::Range;

pub use order::in_order;
pub use raw::{Elements, Kind, Members, Raw};
pub use tape::{NodeId, Tape};
pub use text::write_string;

/// Limits on the complexity of a body.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Estimated memory of the decoded body, in bytes.
    pub memory_bytes_max: u64,
    /// Strings, keys included.
    pub strings_max: u64,
    /// Nesting depth of arrays and objects.
    pub depth_max: usize,
}

impl Limits {
    /// The defaults of OpenBao 2.6.2, except for strings: its limit of 1000 allows only 499 members in a secret.
    pub const DEFAULT: Self = Self { memory_bytes_max: 34_078_720, strings_max: 65_536, depth_max: 10_000 };
}

/// An invalid request body. The message is returned to the caller with status 400.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JsonError {
    /// The body exceeds the [`Limits`].
    #[error("refused JSON input due to high complexity: {0}")]
    TooComplex(&'static str),
    /// Not JSON, or not an object.
    #[error("failed to decode JSON input: {0}")]
    Malformed(String),
}

/// The top-level object of a body: its text (valid UTF-8, no duplicate keys) and the positions of its members.
pub struct Object<'a> {
    text: Cow<'a, str>,
    members: Vec<Member>,
}

/// One member of the outermost object: ranges of the text, the name without its quotes.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Member {
    name: Range<usize>,
    value: Range<usize>,
}

impl<'a> Object<'a> {
    /// Parses a body. Returns `None` for an empty, whitespace-only or `null` body.
    ///
    /// JSON after the first value is validated and counted against the limits, then ignored.
    ///
    /// # Errors
    /// [`JsonError`], with OpenBao's message.
    pub fn parse(body: &'a [u8], limits: &Limits) -> Result<Option<Self>, JsonError> {
        let found = scan::scan(body, limits)?;
        let Some(first) = found.object else {
            return Ok(None);
        };

        let bytes = body.get(first.clone()).unwrap_or_default();
        if found.exact
            && let Ok(text) = std::str::from_utf8(bytes)
        {
            let shift = |range: Range<usize>| range.start - first.start..range.end - first.start;
            let members =
                found.members.into_iter().map(|m| Member { name: shift(m.name), value: shift(m.value) }).collect();
            return Ok(Some(Self { text: Cow::Borrowed(text), members }));
        }

        let text = tape::normalise(bytes).ok_or_else(|| JsonError::Malformed("unexpected EOF".to_owned()))?;
        let members = scan::scan(text.as_bytes(), &Limits { memory_bytes_max: u64::MAX, ..*limits })?.members;
        Ok(Some(Self { text: Cow::Owned(text), members }))
    }

    /// The whole object.
    pub fn raw(&self) -> Raw<'_> {
        Raw::trusted(&self.text)
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether it is `{}`.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The value of the member called `name`; names are case-sensitive.
    pub fn get(&self, name: &str) -> Option<Raw<'_>> {
        self.members().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    /// All members in the order of the text.
    pub fn members(&self) -> impl Iterator<Item = (Cow<'_, str>, Raw<'_>)> {
        self.members.iter().map(|m| {
            let name = self.text.get(m.name.clone()).unwrap_or_default();
            let value = self.text.get(m.value.clone()).unwrap_or("null");
            let is_escaped = name.as_bytes().contains(&b'\\');
            (if is_escaped { text::decode(name.as_bytes()) } else { Cow::Borrowed(name) }, Raw::trusted(value))
        })
    }
}

#[cfg(test)]
mod tests;
