//! Request errors and their HTTP status codes.
//!
//! [`Refusal::parts`] maps every error to a status, a response body and an audit code. The Vault API uses Vault's
//! texts; internal details never reach a caller. Released clients search these texts, so
//! `tests/suites/api/errors.rs` pins them.

mod codes;
pub mod failure;
mod harm;
pub mod held;
mod message;
mod no_decision;
mod problem;
pub mod replay;

use std::borrow::Cow;

pub use harm::harm_message;
use keyward_api::conditions::{ENTITY_DISABLED, STEP_UP_TEXT, TICKET_TEXT};
use keyward_api::error::Code;
use keyward_api::outcome::Finding;
use keyward_kv::KvError;
use keyward_kv::external::Fault;
use keyward_model::{Ulid, UriError};
use keyward_state::StateError;
use keyward_wire::fields::FieldError;
use keyward_wire::json::JsonError;
pub use message::Message;
pub use no_decision::NoDecision;
pub use problem::Problem;
use serde_json::{Value, json};

use crate::error::held::{DeferredSubmission, approval_required};
use crate::error::replay::CompletedWrite;

const PERMISSION_DENIED: &str = "permission denied";

/// The reason a request failed.
#[derive(Debug, Clone, PartialEq)]
pub enum Refusal {
    /// Invalid input: 400 with this text.
    Malformed(Message),
    /// Invalid input, wrapped like a handler error in Vault: 400 with `1 error occurred: …`.
    MalformedList(Message),
    /// Invalid input that Vault reports as 500 with this text, although it is the caller's mistake.
    MalformedAs500(Message),
    /// 400 without a text.
    MalformedSilent,
    /// A database engine has no role of this name: 400, as in Vault.
    UnknownRole(String),
    /// A missing or invalid token: 403, whether or not the resource exists.
    Unauthenticated,
    /// A valid token without permission: 403, whether or not the resource exists.
    Denied,
    /// 403 with this text.
    Forbidden(Message),
    /// Wrong login credentials: 400 with this text, which must not reveal what was wrong.
    LoginFailed(Message),
    /// A bound token without its proof: 401 `INVALID_TOKEN`, with this cause and text.
    BoundToken(Code, &'static str),
    /// Not found: 404, only for callers who may read the path.
    Absent,
    /// 404 with a text.
    AbsentBecause(Message),
    /// 404 with an empty body: a patch of a key that does not exist.
    AbsentSilent,
    /// No mount at this path: 404.
    NoRoute(String),
    /// The mount has no such path: 404.
    UnsupportedPath,
    /// The path does not support the method: 405.
    UnsupportedOperation,
    /// The same for an unauthenticated path, where Vault returns 405 with the bare text.
    UnsupportedOperationPublic,
    /// A method that this API does not have: 405, before the token is checked.
    UnknownVerb,
    /// PATCH with a content type other than merge-patch: 415.
    MediaType(String),
    /// Over the body limit: 413.
    TooLarge,
    /// Within the body limit, but too large for one log entry: 413 with both sizes.
    EntryTooLarge {
        /// Bytes of the write.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// Rate limited: 429, with the seconds to wait.
    TooMany(u64),
    /// The server is sealed or not initialised: 503.
    Sealed,
    /// Temporarily unavailable: 503. The text gives the cause and whether to retry.
    Unavailable(Message),
    /// The remote decision point has given no decision: 503.
    NoDecision(NoDecision),
    /// This node is not the leader and changed nothing: 503, unless the request is forwarded.
    NotLeader,
    /// The write was started and its outcome is unknown: 503.
    OutcomeUnknown,
    /// The idempotency key belongs to a completed write: 409, if its response was not stored.
    Repeated(Box<CompletedWrite>),
    /// An audit record could not be written, so nothing was done: 503.
    AuditUnavailable,
    /// A bug or damaged data: 500 with a constant text and, on the native API, the request id. The detail is logged
    /// under that id and must not quote a value.
    Internal(Cow<'static, str>),
    /// Data on this node's disk differs from what it wrote. The caller sees an internal error; the node also reacts
    /// (`App::note_damage`). Caller input must never cause this.
    Integrity(Cow<'static, str>),
    /// The mount's secret store failed.
    Store(Box<Fault>),
    /// A typed problem of the native API.
    Problem(Problem),
    /// A typed problem with details for the caller.
    Explained(Problem, Detail),
    /// A typed problem whose text names parts of the caller's own request, such as a slot. Never stored data.
    Described(Problem, Box<str>),
    /// A typed problem caused by these items of the request.
    Items(Problem, Vec<ItemError>),
    /// Harm that the caller has not accepted. See [`Refusal::unless_accepted`].
    Harm(Problem, Vec<Finding>),
    /// The command needs an approval. The write path turns this into [`Detail::Approval`].
    Held(DeferredSubmission),
}

/// The error of one item of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemError {
    /// The item's index.
    pub index: usize,
    /// The problem.
    pub problem: Problem,
    /// Its detail for the caller.
    pub detail: Option<Detail>,
    /// Instead of `detail`: the defect of a malformed item.
    pub defect: Option<String>,
    /// The harm that the item would do.
    pub findings: Vec<Finding>,
}

/// The detail of a problem document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Constant text that never includes request or stored data.
    Text(&'static str),
    /// Where the alias points, for a caller who may read the secret's metadata.
    Actual(Option<u64>),
    /// The rotation that holds the secret.
    Rotation(Ulid),
    /// The request for the approval that the change needs.
    Approval(Ulid),
}

/// An error as it appears in the response and in the audit record.
#[derive(Debug, PartialEq)]
pub struct ErrorParts {
    /// HTTP status.
    pub status: u16,
    /// JSON body; `None` for an empty one.
    pub body: Option<Value>,
    /// Code in the audit record.
    pub code: &'static str,
    /// Seconds for `Retry-After`.
    pub retry_after: Option<u64>,
}

/// The message for a request whose outcome is unknown.
pub(crate) fn outcome_unknown() -> String {
    "it is not known whether this was done: read before you try again, or send it again with the Idempotency-Key that \
     it came with"
        .to_owned()
}

/// Renders one error as Vault renders an error of a handler.
pub fn multierror(text: &str) -> String {
    format!("1 error occurred:\n\t* {text}\n\n")
}

/// The id of a rotation as the API shows it.
pub fn rotation_id(id: Ulid) -> String {
    format!("rot_{}", String::from_utf8_lossy(&id.text()))
}

/// The message for a change that a rotation does not allow.
pub fn rotation_active(id: Ulid) -> String {
    format!("rotation {} is under way: complete it, roll it back or abort it first", rotation_id(id))
}

impl From<StateError> for Refusal {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Sealed => Self::Sealed,
            StateError::NotLeader => Self::NotLeader,
            StateError::OutcomeUnknown => Self::OutcomeUnknown,
            StateError::Busy(text) => Self::Unavailable(text.into()),
            StateError::TooLarge { bytes, bytes_max } => Self::EntryTooLarge { bytes, bytes_max },
            StateError::Invalid(text) => Self::malformed(text),
            StateError::Internal(detail) => Self::Internal(detail),
            StateError::Damaged(detail) => Self::Integrity(detail),
        }
    }
}

impl Refusal {
    /// A valid token of a disabled or deleted entity.
    pub const ENTITY_DISABLED: Self = Self::Forbidden(Message::constant(Code::ENTITY_DISABLED, ENTITY_DISABLED));
    /// A question about access names nobody.
    pub const NO_SUBJECT: Self = Self::Explained(Problem::INVALID_FIELD, Detail::Text("`subject` does not exist"));
    /// The object has changed since the read that the write rests on.
    pub const OVERTAKEN: Self = Self::Malformed(Message::constant(
        Code::OVERTAKEN,
        "somebody else has changed this at the same time: read it again, and repeat your change",
    ));
    /// A lease or a token cannot be renewed.
    pub const NOT_RENEWABLE: Self =
        Self::Malformed(Message::constant(Code::LEASE_NOT_RENEWABLE, "lease is not renewable"));
    /// Like [`Refusal::UnsupportedPath`], where Vault does not put the text into a list.
    pub const UNSUPPORTED_PATH_BARE: Self =
        Self::AbsentBecause(Message::constant(Code::UNSUPPORTED_PATH, "unsupported path"));

    /// 400 with this text.
    pub fn malformed(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Malformed(Message::from(text.into()))
    }

    /// 400 with this text, which clients tell from other mistakes by `code`.
    pub fn malformed_as(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self::Malformed(Message::coded(code, text))
    }

    /// 403 with this text, which clients tell from other denials by `code`.
    pub fn forbidden_as(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self::Forbidden(Message::coded(code, text))
    }

    /// 503 with this text, which clients tell from other outages by `cause`.
    pub fn unavailable_as(cause: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self::Unavailable(Message::coded(cause, text))
    }

    /// 500; `detail` goes to the log only, and quotes no value.
    pub fn internal(detail: impl std::fmt::Display) -> Self {
        Self::Internal(detail.to_string().into())
    }

    /// 503, with a text for the client.
    pub fn unavailable(text: impl std::fmt::Display) -> Self {
        Self::Unavailable(text.to_string().into())
    }

    /// 500: a row or stored response does not decode. Only the position is logged, since serde's message may quote the
    /// value.
    #[expect(clippy::needless_pass_by_value, reason = "used as a function in map_err")]
    pub fn damaged(what: &str, error: serde_json::Error) -> Self {
        Self::internal(format!("{what} does not decode, from byte {} on", error.column()))
    }

    /// 503 for a path below a temporarily closed mount.
    pub fn mount_closed() -> Self {
        Self::unavailable("this mount is being changed and is briefly unavailable; try again")
    }

    /// 503 for a write with an idempotency key when no more keys can be stored.
    pub fn idempotency_limit() -> Self {
        let text = "too many writes with an Idempotency-Key are remembered, for this token or in total: nothing was \
                    changed; retry in a few minutes, or without the header";
        Self::unavailable_as(Code::IDEMPOTENCY_LIMIT, text)
    }

    /// A typed problem with a constant text.
    pub fn explained(problem: Problem, text: &'static str) -> Self {
        Self::Explained(problem, Detail::Text(text))
    }

    /// Like [`Refusal::parts`], for a request that presented a token.
    pub fn parts_with_token(&self) -> ErrorParts {
        let parts = self.parts();
        match self {
            // HashiCorp's Agent and Proxy log in again only if they see `invalid token`. This reveals nothing new: a
            // valid token is denied with a different text anyway.
            Self::Unauthenticated => {
                let text = format!("2 errors occurred:\n\t* {PERMISSION_DENIED}\n\t* invalid token\n\n");
                ErrorParts { body: Some(json!({ "errors": [text] })), ..parts }
            }
            _ => parts,
        }
    }

    /// Returns the status, body and code for the Vault API.
    pub fn parts(&self) -> ErrorParts {
        let errors = |status, code, texts: Vec<String>| ErrorParts {
            status,
            body: Some(json!({ "errors": texts })),
            code,
            retry_after: None,
        };

        match self {
            Self::Malformed(text) => errors(400, "INVALID_FIELD", vec![text.to_string()]),
            Self::MalformedList(text) => errors(400, "INVALID_FIELD", vec![multierror(text)]),
            Self::MalformedAs500(text) => errors(500, "INVALID_FIELD", vec![multierror(text)]),
            Self::MalformedSilent => errors(400, "INVALID_FIELD", vec![]),
            Self::UnknownRole(name) => errors(400, "INVALID_FIELD", vec![format!("unknown role: {name}")]),
            Self::Unauthenticated => errors(403, "INVALID_TOKEN", vec![PERMISSION_DENIED.into()]),
            Self::Denied => errors(403, "ACCESS_DENIED", vec![multierror(PERMISSION_DENIED)]),
            Self::Forbidden(text) if text == ENTITY_DISABLED => {
                errors(403, "ACCESS_DENIED", vec![PERMISSION_DENIED.into()])
            }
            Self::Forbidden(text) => errors(403, "ACCESS_DENIED", vec![text.to_string()]),
            Self::LoginFailed(text) => errors(400, Problem::AUTH_FAILED.code, vec![text.to_string()]),
            Self::BoundToken(_, text) => errors(401, "INVALID_TOKEN", vec![(*text).to_owned()]),
            Self::Absent => errors(404, "SECRET_NOT_FOUND", vec![]),
            Self::AbsentBecause(text) => errors(404, "SECRET_NOT_FOUND", vec![text.to_string()]),
            Self::AbsentSilent => ErrorParts { status: 404, body: None, code: "SECRET_NOT_FOUND", retry_after: None },
            Self::NoRoute(path) => {
                errors(404, "NO_ROUTE", vec![format!("no handler for route \"{path}\". route entry not found.")])
            }
            Self::UnsupportedPath => errors(404, "NO_ROUTE", vec![multierror("unsupported path")]),
            Self::UnsupportedOperation => errors(405, "METHOD_NOT_ALLOWED", vec![multierror("unsupported operation")]),
            Self::UnsupportedOperationPublic => errors(405, "METHOD_NOT_ALLOWED", vec!["unsupported operation".into()]),
            Self::UnknownVerb => errors(405, "METHOD_NOT_ALLOWED", vec![]),
            Self::MediaType(given) => errors(
                415,
                "UNSUPPORTED_MEDIA_TYPE",
                vec![format!("PATCH requires Content-Type of application/merge-patch+json, provided {given}")],
            ),
            Self::TooLarge => errors(413, "PAYLOAD_TOO_LARGE", vec!["http: request body too large".into()]),
            Self::EntryTooLarge { bytes, bytes_max } => errors(
                413,
                "PAYLOAD_TOO_LARGE",
                vec![multierror(&format!(
                    "put failed due to value being too large; got {bytes} bytes, max {bytes_max} bytes"
                ))],
            ),
            Self::TooMany(seconds) => ErrorParts {
                retry_after: Some(*seconds),
                ..errors(429, "RATE_LIMITED", vec!["rate limit quota exceeded".into()])
            },
            Self::Sealed => errors(503, "SEALED", vec!["Vault is sealed".into()]),
            Self::Unavailable(text) => {
                ErrorParts { retry_after: Some(1), ..errors(503, "UNAVAILABLE", vec![text.to_string()]) }
            }
            Self::NoDecision(cause) => {
                ErrorParts { retry_after: Some(1), ..errors(503, cause.code(), vec![cause.text().into()]) }
            }
            Self::NotLeader => {
                Self::unavailable("there is no leader at the moment: nothing was changed; try again").parts()
            }
            Self::OutcomeUnknown => Self::unavailable(outcome_unknown()).parts(),
            Self::Repeated(done) => errors(409, Problem::ALREADY_DONE.code, vec![done.message()]),
            Self::AuditUnavailable => {
                let text = "the audit record could not be written, so nothing was done; free disk space for the audit \
                            directory";
                ErrorParts { retry_after: Some(1), ..errors(503, "AUDIT_UNAVAILABLE", vec![text.into()]) }
            }
            Self::Internal(_) | Self::Integrity(_) => errors(500, "INTERNAL", vec![multierror("internal error")]),
            Self::Store(fault) => match &**fault {
                Fault::Absent | Fault::Deleted(_) | Fault::Destroyed(_) => Self::Absent.parts(),
                Fault::CasMismatch => Self::malformed(KvError::CasMismatch.to_string()).parts(),
                Fault::Invalid(text) => Self::malformed(text.to_string()).parts(),
                // Vault clients interpret 501 as an uninitialised server.
                Fault::Unsupported(_) => errors(405, Problem::PROVIDER_NOT_SUPPORTED.code, vec![fault.to_string()]),
                other => {
                    let problem = Problem::from(other);
                    let retry_after = problem.retryable.then_some(1);
                    ErrorParts { retry_after, ..errors(problem.status, problem.code, vec![other.to_string()]) }
                }
            },
            Self::Problem(problem) => ErrorParts {
                status: problem.status,
                body: Some(json!({ "errors": [problem.title] })),
                code: problem.code,
                retry_after: None,
            },
            Self::Explained(problem, Detail::Rotation(id)) => {
                errors(problem.status, problem.code, vec![rotation_active(*id)])
            }
            // Vault's clients know only 403 for a denial.
            Self::Explained(
                problem @ (Problem::STEP_UP_REQUIRED | Problem::TICKET_UNVERIFIED),
                Detail::Text(advice),
            ) => {
                let text = if *problem == Problem::STEP_UP_REQUIRED { STEP_UP_TEXT } else { TICKET_TEXT };
                errors(403, problem.code, vec![multierror(&format!("{text}: {advice}"))])
            }
            Self::Explained(problem, Detail::Approval(id)) => {
                errors(problem.status, problem.code, vec![approval_required(*id)])
            }
            Self::Held(_) => Self::Problem(Problem::APPROVAL_REQUIRED).parts(),
            Self::Described(problem, text) => errors(problem.status, problem.code, vec![text.to_string()]),
            Self::Harm(problem, findings) => ErrorParts {
                body: Some(json!({ "errors": [harm_message(findings)], "findings": findings })),
                ..Self::Problem(*problem).parts()
            },
            Self::Explained(problem, _) | Self::Items(problem, _) => Self::Problem(*problem).parts(),
        }
    }

    /// Returns whether this is audited as a denial rather than as a fault.
    pub fn is_denial(&self) -> bool {
        match self {
            Self::Unauthenticated | Self::Denied | Self::Forbidden(_) | Self::LoginFailed(_) | Self::BoundToken(..) => {
                true
            }
            Self::Problem(problem)
            | Self::Explained(problem, _)
            | Self::Described(problem, _)
            | Self::Items(problem, _) => problem.is_denial(),
            _ => false,
        }
    }

    /// Returns whether a database engine lacks the role.
    pub fn is_unknown_role(&self) -> bool {
        matches!(self, Self::UnknownRole(_) | Self::Store(_)) && self.specific_code() == Some(Code::UNKNOWN_ROLE)
    }

    /// Returns whether the error affects only one item of a request, not the others.
    pub fn is_item_error(&self) -> bool {
        matches!(
            self,
            Self::Denied
                | Self::Forbidden(_)
                | Self::Problem(_)
                | Self::Explained(..)
                | Self::Described(..)
                | Self::Harm(..)
        )
    }

    /// Converts this into the error of the item at `index`.
    pub fn for_item(&self, index: usize) -> ItemError {
        let detail = if let Self::Explained(_, detail) = self { Some(*detail) } else { None };
        let defect = match self {
            Self::Described(problem, text) if *problem == Problem::INVALID_FIELD => Some(text.to_string()),
            _ => None,
        };
        ItemError { index, problem: self.problem(), detail, defect, findings: self.findings().to_vec() }
    }

    /// Returns the typed problem for the native API.
    pub fn problem(&self) -> Problem {
        match self {
            Self::Problem(problem)
            | Self::Explained(problem, _)
            | Self::Described(problem, _)
            | Self::Harm(problem, _)
            | Self::Items(problem, _) => *problem,
            Self::Malformed(_)
            | Self::MalformedList(_)
            | Self::MalformedAs500(_)
            | Self::MalformedSilent
            | Self::UnknownRole(_) => Problem::INVALID_FIELD,
            Self::Store(fault) => Problem::from(&**fault),
            Self::Unauthenticated | Self::BoundToken(..) => Problem::INVALID_TOKEN,
            Self::Denied | Self::Forbidden(_) => Problem::ACCESS_DENIED,
            Self::LoginFailed(_) => Problem::AUTH_FAILED,
            Self::Absent | Self::AbsentBecause(_) | Self::AbsentSilent | Self::NoRoute(_) | Self::UnsupportedPath => {
                Problem::SECRET_NOT_FOUND
            }
            Self::UnsupportedOperation | Self::UnsupportedOperationPublic | Self::UnknownVerb => {
                Problem::METHOD_NOT_ALLOWED
            }
            Self::MediaType(_) => Problem::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge | Self::EntryTooLarge { .. } => Problem::PAYLOAD_TOO_LARGE,
            Self::TooMany(_) => Problem::RATE_LIMITED,
            Self::Sealed => Problem::SEALED,
            Self::NoDecision(_) => Problem::PDP_UNAVAILABLE,
            Self::Unavailable(_) | Self::NotLeader | Self::OutcomeUnknown => Problem::UNAVAILABLE,
            Self::Repeated(_) => Problem::ALREADY_DONE,
            Self::Held(_) => Problem::APPROVAL_REQUIRED,
            Self::AuditUnavailable => Problem::AUDIT_UNAVAILABLE,
            Self::Internal(_) | Self::Integrity(_) => Problem::INTERNAL,
        }
    }
}

/// The text for the server's log. Unlike a response, it includes internal details.
impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Internal(text) | Self::Integrity(text) => f.write_str(text),
            Self::MalformedList(text) | Self::MalformedAs500(text) => f.write_str(text),
            Self::NotLeader => f.write_str("there is no leader at the moment"),
            Self::OutcomeUnknown => f.write_str("the outcome of a write is not known"),
            Self::Sealed => f.write_str("the node is sealed"),
            Self::Denied => f.write_str(PERMISSION_DENIED),
            Self::Store(fault) => write!(f, "{fault}"),
            _ => {
                let parts = self.parts();
                f.write_str(parts.body.as_ref().and_then(|body| body["errors"][0].as_str()).unwrap_or(parts.code))
            }
        }
    }
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::Store(Box::new(fault))
    }
}

impl From<UriError> for Refusal {
    fn from(error: UriError) -> Self {
        Self::Problem(error.into())
    }
}

impl From<FieldError> for Refusal {
    fn from(error: FieldError) -> Self {
        Self::malformed(error.to_string())
    }
}

impl From<JsonError> for Refusal {
    fn from(error: JsonError) -> Self {
        match error {
            JsonError::TooComplex(_) => Self::malformed_as(Code::BODY_TOO_COMPLEX, error.to_string()),
            JsonError::Malformed(_) => Self::malformed(error.to_string()),
        }
    }
}

impl From<KvError> for Refusal {
    fn from(error: KvError) -> Self {
        match error {
            KvError::CasMismatch => Fault::CasMismatch.into(),
            KvError::CasRequired => Fault::Invalid(error.to_string().into()).into(),
            other => Self::malformed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_detail_does_not_reach_the_caller() {
        let parts = Refusal::internal("row 7 of table secrets is damaged").parts();
        assert_eq!(parts.status, 500);
        assert!(!parts.body.unwrap().to_string().contains("row 7"));
    }

    #[test]
    fn a_damaged_row_is_not_quoted() {
        let error = serde_json::from_str::<u8>("\"hunter2\"").unwrap_err();
        assert!(error.to_string().contains("hunter2"));
        let Refusal::Internal(text) = Refusal::damaged("token row", error) else { unreachable!() };
        assert!(!text.contains("hunter2"), "{text}");
    }

    #[test]
    fn denial_and_bad_token_differ_as_clients_expect() {
        assert_eq!(Refusal::Unauthenticated.parts().body, Some(json!({"errors": ["permission denied"]})));
        assert_eq!(
            Refusal::Denied.parts().body,
            Some(json!({"errors": ["1 error occurred:\n\t* permission denied\n\n"]}))
        );
        let with_a_token = Refusal::Unauthenticated.parts_with_token();
        let text = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";
        assert_eq!(
            with_a_token,
            ErrorParts { body: Some(json!({"errors": [text]})), ..Refusal::Unauthenticated.parts() }
        );
        assert_eq!(Refusal::Denied.parts_with_token(), Refusal::Denied.parts());
    }
}
