//! The error of a malformed message.

use std::fmt;

use serde::de;

/// Why JSON is not the expected message. It holds only constant text, so it cannot disclose its input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The fields that lead to the defect, the outermost first.
    path: Vec<&'static str>,
    defect: Defect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    Missing,
    Duplicate,
    UnknownField(&'static [&'static str]),
    Type(&'static str),
    Variant(&'static [&'static str]),
    Value,
}

impl ParseError {
    /// Whether an object has a field that its type refuses. A `destination` or a change of rules counts as one value, which
    /// is then invalid.
    pub fn is_unknown_field(&self) -> bool {
        matches!(self.defect, Defect::UnknownField(_))
            && !matches!(self.path[..], [.., "destination"] | ["changes", "*"])
    }

    /// The fields of the message, if the defect is an unknown one beside them.
    pub fn known_fields(&self) -> Option<&'static [&'static str]> {
        match self.defect {
            Defect::UnknownField(known) if self.path.is_empty() => Some(known),
            _ => None,
        }
    }

    /// The outermost field that has the defect.
    pub fn field(&self) -> Option<&'static str> {
        self.path.first().copied()
    }

    pub(super) fn expected(what: &'static str) -> Self {
        Self::new(Defect::Type(what))
    }

    pub(super) fn within(mut self, field: &'static str) -> Self {
        self.path.insert(0, field);
        self
    }

    fn new(defect: Defect) -> Self {
        Self { path: Vec::new(), defect }
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.path.is_empty() { "the body".to_owned() } else { format!("`{}`", self.path.join(".")) };
        match self.defect {
            Defect::Missing => write!(f, "{place} is missing"),
            Defect::Duplicate => write!(f, "{place} is given twice"),
            Defect::UnknownField(_) => write!(f, "{place} has an unknown field"),
            Defect::Type(what) => write!(f, "{place} must be {what}"),
            Defect::Variant(names) => write!(f, "{place} must be one of {}", names.join(", ")),
            Defect::Value => write!(f, "{place} has the wrong type or is out of range"),
        }
    }
}

impl std::error::Error for ParseError {}

impl de::Error for ParseError {
    /// The messages of serde quote the input, so they are dropped.
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::new(Defect::Value)
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::new(Defect::Variant(expected))
    }

    fn unknown_field(_: &str, expected: &'static [&'static str]) -> Self {
        Self::new(Defect::UnknownField(expected))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(Defect::Missing).within(field)
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::new(Defect::Duplicate).within(field)
    }
}

#[cfg(test)]
mod tests {
    use crate::grant_requests::GrantItem;
    use crate::{Null, parse_text};

    #[test]
    fn unknown_member_makes_a_destination_invalid() {
        let is_unknown = |text| parse_text::<GrantItem>(text, Null::Invalid).unwrap_err().is_unknown_field();
        assert!(is_unknown(r#"{"typo": 1}"#));
        assert!(!is_unknown(r#"{"destination": {"typo": 1}}"#));
    }
}
