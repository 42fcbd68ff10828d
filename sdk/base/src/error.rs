//! The errors of the client.

mod refusal;
mod unreachable;

use std::io;
use std::path::Path;

pub use self::refusal::{ErrorDetails, Refusal, TokenSent};
pub use self::unreachable::{Authority, Fault, Unreachable};

/// Why a request failed. No variant holds a token or a secret value.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// An argument or a setting cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// Something on this machine failed, such as reading a file.
    #[error("{0}")]
    Local(String),
    /// No HTTP response arrived.
    #[error("{0}")]
    Unreachable(Box<Unreachable>),
    /// The server responded with an error.
    #[error("{0}")]
    Refused(Refusal),
    /// The secret or key does not exist. Holds the message and an optional hint.
    #[error("{0}")]
    NotFound(String, Option<String>),
    /// The response is not one that a server of this API sends.
    #[error("unexpected response: {0}")]
    Unexpected(String),
}

impl Error {
    /// A file could not be read or written; `action` is, for example, "cannot read".
    pub fn file(path: &Path, action: &str, error: &io::Error) -> Self {
        Self::Local(format!("{action} `{}`: {}", path.display(), describe_io(error)))
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Refused(refusal) => matches!(refusal.status, 429 | 500..),
            _ => false,
        }
    }

    /// Whether the server rejected the token itself: it is unknown, expired or revoked.
    pub fn is_invalid_token(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.is_about_token())
    }
}

impl From<keyward_api::ParseError> for Error {
    fn from(error: keyward_api::ParseError) -> Self {
        Self::Unexpected(error.to_string())
    }
}

/// An I/O error without the code of the operating system.
pub fn describe_io(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
