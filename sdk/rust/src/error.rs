//! The errors of the library.

use keyward_api::error::Code;
use keyward_api::outcome::Finding;
use std::fmt;
use std::time::Duration;

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation. It holds no value, token or request body.
#[derive(Clone)]
pub struct Error(pub(crate) Box<Details>);

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting, argument or reference is invalid, or the client is closed.
    Configuration,
    /// No server gave a usable response. Only this kind is transient.
    Unavailable,
    /// The token, grant or login was rejected.
    Unauthenticated,
    /// The caller lacks the right.
    Denied,
    /// The secret, version or key does not exist, or is no longer readable.
    NotFound,
    /// The request expected another state, or would do harm.
    Conflict,
    /// The server refused the request for another reason.
    Invalid,
}

#[derive(Clone)]
pub(crate) struct Details {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
    pub(crate) status: Option<u16>,
    pub(crate) code: Option<String>,
    pub(crate) hint: Option<String>,
    pub(crate) request_id: Option<String>,
    pub(crate) decision_id: Option<String>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) outcome_unknown: bool,
    pub(crate) retry_after: Option<Duration>,
}

impl Error {
    /// The class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        self.0.kind == ErrorKind::Unavailable
    }

    /// The HTTP status, if the server responded.
    pub fn status(&self) -> Option<u16> {
        self.0.status
    }

    /// The server's stable code, such as `ACCESS_DENIED`.
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }

    /// The server's advice on how to make the request succeed.
    pub fn hint(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    /// The id of the request in the audit log.
    pub fn request_id(&self) -> Option<&str> {
        self.0.request_id.as_deref()
    }

    /// The id that `keyward authz explain` takes.
    pub fn decision_id(&self) -> Option<&str> {
        self.0.decision_id.as_deref()
    }

    /// The harm for which the server has refused a change. Other errors have none.
    pub fn findings(&self) -> &[Finding] {
        &self.0.findings
    }

    /// Whether the operation may have taken effect although it failed.
    pub fn outcome_unknown(&self) -> bool {
        self.0.outcome_unknown
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Details {
            kind,
            message: message.into(),
            status: None,
            code: None,
            hint: None,
            request_id: None,
            decision_id: None,
            findings: Vec::new(),
            outcome_unknown: false,
            retry_after: None,
        }))
    }

    pub(crate) fn configuration(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Configuration, message.to_string())
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub(crate) fn closed() -> Self {
        Self::configuration("the client is closed")
    }

    pub(crate) fn has_code(&self, code: Code) -> bool {
        code.matches(self.code())
    }

    /// Whether the token itself is invalid. A 401 can also be about a grant, a proof or a second factor.
    pub(crate) fn rejects_token(&self) -> bool {
        self.0.kind == ErrorKind::Unauthenticated
            && (self.code().is_none() || self.has_code(Code::INVALID_TOKEN) || self.has_code(Code::UNAUTHENTICATED))
    }

    pub(crate) fn with_kind(mut self, kind: ErrorKind) -> Self {
        self.0.kind = kind;
        self
    }

    pub(crate) fn with_unknown_outcome(mut self) -> Self {
        self.0.outcome_unknown = true;
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)?;
        if let Some(hint) = self.hint() {
            write!(f, "; hint: {hint}")?;
        }
        if self.0.outcome_unknown {
            f.write_str("; the operation may have taken effect")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("kind", &self.0.kind)
            .field("message", &self.to_string())
            .field("status", &self.0.status)
            .field("code", &self.0.code)
            .field("request_id", &self.0.request_id)
            .field("decision_id", &self.0.decision_id)
            .finish_non_exhaustive()
    }
}

impl std::error::Error for Error {}

/// The name that all Keyward libraries use, such as `not_found`.
impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Configuration => "configuration",
            Self::Unavailable => "unavailable",
            Self::Unauthenticated => "unauthenticated",
            Self::Denied => "denied",
            Self::NotFound => "not_found",
            Self::Conflict => "conflict",
            Self::Invalid => "invalid",
        })
    }
}
