//! The reasons why a program cannot start. They hold names, and never a value.

use std::fmt;

use crate::ExpandError;

pub(super) const EXPAND: &str = "the line `@expand=true` replaces it";

/// A reason why a program cannot start. Its texts may have control characters from the name of a key.
#[derive(Debug, PartialEq, Eq)]
pub enum Fault {
    /// A secret lacks a key that is mapped by name.
    MissingKey(MappedKey),
    /// `*` makes no valid name of a key.
    InvalidName(MappedKey),
    /// `*` makes the same name of two keys.
    SameName(MappedKey),
    /// No variable can hold the value of this one.
    UnfitValue(String),
    /// This variable has a reference, but is not expanded.
    Unexpanded(String),
    /// This variable has a reference in a form that only a shell replaces.
    ShellReference(String),
    /// A reference cannot be replaced.
    Expansion(ExpandError),
}

/// A key of a secret, with the variable that it sets.
#[derive(Debug, PartialEq, Eq)]
pub struct MappedKey {
    /// The secret, as `mount/path`.
    pub secret: String,
    /// The key.
    pub key: String,
    /// The variable.
    pub name: String,
}

impl Fault {
    /// What is wrong.
    pub fn problem(&self) -> String {
        let would_set =
            |MappedKey { secret, key, name }: &MappedKey| format!("the key `{key}` of `{secret}` would set `{name}`");
        match self {
            Self::MissingKey(MappedKey { secret, key, name }) => format!("`{secret}` has no key `{key}` for {name}"),
            Self::InvalidName(key) => format!("{}, which is not a valid variable name", would_set(key)),
            Self::SameName(key) => format!("{}, as another key does", would_set(key)),
            Self::UnfitValue(name) => {
                format!("the value of {name} has a zero byte or is over 128 KiB, which no variable can hold")
            }
            Self::Unexpanded(name) | Self::ShellReference(name) => format!("a reference in {name} would stay text"),
            Self::Expansion(error) => error.to_string(),
        }
    }

    /// The change of the project's lines, or of the value, that mends it.
    pub fn remedy(&self) -> String {
        match self {
            Self::MissingKey(MappedKey { name, .. }) => format!("first remove or change the line that maps {name}"),
            Self::InvalidName(_) => "put a prefix before the `*`".into(),
            Self::SameName(_) => "map the keys one by one".into(),
            Self::UnfitValue(_) => "map it with `file:`".into(),
            Self::Unexpanded(name) => or_literal(EXPAND, name),
            Self::ShellReference(name) => or_literal("write it as ${NAME} to have it replaced", name),
            Self::Expansion(_) => "the line `@literal=NAME` keeps a value as it is".into(),
        }
    }

    /// The variable that is missing, or else the one that is wrong. A cycle has none.
    pub fn variable(&self) -> Option<&str> {
        match self {
            Self::MissingKey(mapped) | Self::InvalidName(mapped) | Self::SameName(mapped) => Some(&mapped.name),
            Self::UnfitValue(name)
            | Self::Unexpanded(name)
            | Self::ShellReference(name)
            | Self::Expansion(
                ExpandError::Unknown(_, name)
                | ExpandError::Required(_, name)
                | ExpandError::Nested(name)
                | ExpandError::TooDeep(name)
                | ExpandError::TooLarge(name),
            ) => Some(name),
            Self::Expansion(ExpandError::Cycle(_)) => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An error of the expansion may have a colon and a remedy of its own.
        let separator = if matches!(self, Self::Expansion(_)) { ';' } else { ':' };
        write!(formatter, "{}{separator} {}", self.problem(), self.remedy())
    }
}

pub(super) fn or_literal(remedy: &str, name: &str) -> String {
    format!("{remedy}, and the line `@literal={name}` keeps it as it is")
}
