//! Why a request is not answered, and the one place that knows status codes.
//!
//! Every refusal goes through [`Refusal::parts`]: the status, the body that the caller learns, and the code that the
//! audit record carries. Texts of the compatible face are those of Vault's API; nothing internal reaches a caller.

pub mod failure;
mod problem;
pub mod replay;

use std::borrow::Cow;

use keyward_kv::KvError;
use keyward_model::UriError;
use keyward_providers::Fault;
use keyward_state::StateError;
use keyward_wire::fields::FieldError;
pub use problem::Problem;
use serde_json::{Value, json};

use crate::error::replay::Done;

/// Why a request is not answered.
#[derive(Debug, Clone, PartialEq)]
pub enum Refusal {
    /// The input is wrong: 400 with this text.
    Malformed(Cow<'static, str>),
    /// The input is wrong, said the way Vault wraps an error of a handler: 400 with `1 error occurred: …`.
    MalformedList(Cow<'static, str>),
    /// The input is wrong: 500 with this text, as Vault says it, though it is the caller's mistake.
    Unnamed(Cow<'static, str>),
    /// 400 without a text.
    MalformedSilent,
    /// No token, or none that is valid: 403, whether or not the thing exists.
    Unauthenticated,
    /// A valid token that may not do this: 403, whether or not the thing exists.
    Denied,
    /// 403 with a text that clients look for.
    Forbidden(Cow<'static, str>),
    /// Wrong credentials at a log-in: 400 with this text, which must be the same whatever is wrong with them.
    LoginFailed(&'static str),
    /// There is nothing there: 404, only to one who may read there.
    Absent,
    /// 404 with a text.
    AbsentBecause(Cow<'static, str>),
    /// 404 with an empty body: a patch of a key that does not exist.
    AbsentSilent,
    /// No mount at this path: 404.
    NoRoute(String),
    /// The mount has no such path: 404.
    UnsupportedPath,
    /// The path has no such verb: 405.
    UnsupportedOperation,
    /// The same, as Vault says it of a path that takes no token: 405 with the bare text.
    UnsupportedOperationOpen,
    /// Not a verb of this API: 405, before any token is looked at.
    UnknownVerb,
    /// PATCH with a content type other than merge-patch: 415.
    MediaType(String),
    /// Over the body limit: 413.
    TooLarge,
    /// Within the body limit, yet larger than what one entry of the log takes: 413 with both sizes.
    EntryTooLarge {
        /// Bytes of the write.
        bytes: usize,
        /// Bytes that fit.
        bytes_max: usize,
    },
    /// Over the rate of this source: 429; seconds until the next try.
    TooMany(u64),
    /// The server is sealed or not initialised: 503.
    Sealed,
    /// For now it cannot be done: 503. The text says what is the matter and whether to try again.
    Unavailable(Cow<'static, str>),
    /// This node does not lead, and nothing was changed: 503, unless the leader is asked instead.
    NotLeader,
    /// It was begun, and whether it was done is not known: 503.
    OutcomeUnknown,
    /// It came with the id of a write that was done: 409, where that one's answer was not kept.
    Repeated(Box<Done>),
    /// An audit record could not be written, so nothing was done: 503.
    AuditUnavailable,
    /// A defect of ours or damaged data: 500 with a constant text, on the native face also the request's id. The detail goes
    /// to the log under that id, and must quote no value.
    Internal(Cow<'static, str>),
    /// What this node has on its disk is not what it wrote: as an internal error for the caller, and more for the node
    /// (`App::note_damage`). Nothing that a caller sends may lead here.
    Integrity(Cow<'static, str>),
    /// The store that keeps the secrets of a mount did not do it.
    Store(Box<Fault>),
    /// Native face: a typed problem by its code in the registry.
    Problem(Problem),
    /// The same, with what helps the caller to do better.
    Explained(Problem, Detail),
    /// The same, because of these items of the request.
    Items(Problem, Vec<ItemFault>),
}

/// What is wrong with one item of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemFault {
    /// Its place in the list.
    pub index: usize,
    /// What it is.
    pub problem: Problem,
    /// What helps the caller to do better: constant text.
    pub text: Option<&'static str>,
}

/// What a problem document says beside its title.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Constant text: nothing of the request or of the data is ever in it.
    Text(&'static str),
    /// Where the alias points, for a caller who may read the secret's metadata.
    Actual(Option<u64>),
}

/// What becomes of a refusal on the wire and in the audit record.
#[derive(Debug, PartialEq)]
pub struct Parts {
    /// HTTP status.
    pub status: u16,
    /// JSON body; `None` for an empty one.
    pub body: Option<Value>,
    /// Code in the audit record.
    pub code: &'static str,
    /// Seconds for `Retry-After`.
    pub retry_after: Option<u64>,
}

/// What the compatible face tells whoever came with a token that is not valid, whatever is wrong with it.
///
/// WHY: HashiCorp's Agent and Proxy log in anew only where they read `invalid token`. Nobody learns more by it: who comes with
/// a valid token is refused in other words, too.
const INVALID_TOKEN: &str = "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n";

/// What a caller is told where nobody knows what became of a request.
pub(super) const UNKNOWN: &str = "it is not known whether this was done: read before you try again, or send it again with the \
                       Idempotency-Key that it came with";

/// Renders one error as Vault renders an error of a handler.
pub fn multierror(text: &str) -> String {
    format!("1 error occurred:\n\t* {text}\n\n")
}

impl From<StateError> for Refusal {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Sealed => Self::Sealed,
            StateError::NotLeader => Self::NotLeader,
            StateError::OutcomeUnknown => Self::OutcomeUnknown,
            StateError::Busy(text) => Self::Unavailable(text),
            StateError::TooLarge { bytes, bytes_max } => Self::EntryTooLarge { bytes, bytes_max },
            StateError::Invalid(text) => Self::Malformed(text),
            StateError::Internal(detail) => Self::Internal(detail),
            StateError::Damaged(detail) => Self::Integrity(detail),
        }
    }
}

impl Refusal {
    /// 400 with this text.
    pub fn malformed(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Malformed(text.into())
    }

    /// 500; `detail` goes to the log only, and quotes no value.
    pub fn internal(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::Internal(detail.into())
    }

    /// 500: a row or kept answer is not what we write. Of serde's error only the place goes to the log, since its text may
    /// quote the value that it found.
    #[expect(clippy::needless_pass_by_value, reason = "used as a function in map_err")]
    pub fn damaged(what: &str, error: serde_json::Error) -> Self {
        Self::internal(format!("{what} does not decode, from byte {} on", error.column()))
    }

    /// 503 for what stands below a mount that is closed for now.
    pub fn mount_closed() -> Self {
        Self::Unavailable("this mount is being changed and comes back in a moment; try again".into())
    }

    /// A typed problem with a constant text.
    pub fn explained(problem: Problem, text: &'static str) -> Self {
        Self::Explained(problem, Detail::Text(text))
    }

    /// The same as [`Refusal::parts`] for a request that brought a token.
    pub fn parts_with_token(&self) -> Parts {
        let parts = self.parts();
        match self {
            Self::Unauthenticated => Parts { body: Some(json!({ "errors": [INVALID_TOKEN] })), ..parts },
            _ => parts,
        }
    }

    /// The status, body and code of the compatible face.
    pub fn parts(&self) -> Parts {
        let errors = |status, code, texts: Vec<String>| Parts {
            status,
            body: Some(json!({ "errors": texts })),
            code,
            retry_after: None,
        };
        match self {
            Self::Malformed(text) => errors(400, "INVALID_FIELD", vec![text.to_string()]),
            Self::MalformedList(text) => errors(400, "INVALID_FIELD", vec![multierror(text)]),
            Self::Unnamed(text) => errors(500, "INVALID_FIELD", vec![multierror(text)]),
            Self::MalformedSilent => errors(400, "INVALID_FIELD", vec![]),
            Self::Unauthenticated => errors(403, "INVALID_TOKEN", vec!["permission denied".into()]),
            Self::Denied => errors(403, "ACCESS_DENIED", vec![multierror("permission denied")]),
            Self::Forbidden(text) => errors(403, "ACCESS_DENIED", vec![text.to_string()]),
            Self::LoginFailed(text) => errors(400, Problem::AUTH_FAILED.code, vec![(*text).to_owned()]),
            Self::Absent => errors(404, "SECRET_NOT_FOUND", vec![]),
            Self::AbsentBecause(text) => errors(404, "SECRET_NOT_FOUND", vec![text.to_string()]),
            Self::AbsentSilent => Parts { status: 404, body: None, code: "SECRET_NOT_FOUND", retry_after: None },
            Self::NoRoute(path) => {
                errors(404, "NO_ROUTE", vec![format!("no handler for route \"{path}\". route entry not found.")])
            }
            Self::UnsupportedPath => errors(404, "NO_ROUTE", vec![multierror("unsupported path")]),
            Self::UnsupportedOperation => errors(405, "METHOD_NOT_ALLOWED", vec![multierror("unsupported operation")]),
            Self::UnsupportedOperationOpen => errors(405, "METHOD_NOT_ALLOWED", vec!["unsupported operation".into()]),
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
            Self::TooMany(seconds) => Parts {
                retry_after: Some(*seconds),
                ..errors(429, "RATE_LIMITED", vec!["rate limit quota exceeded".into()])
            },
            Self::Sealed => errors(503, "SEALED", vec!["Vault is sealed".into()]),
            Self::Unavailable(text) => {
                Parts { retry_after: Some(1), ..errors(503, "UNAVAILABLE", vec![text.to_string()]) }
            }
            Self::NotLeader => {
                Self::Unavailable("no node leads at the moment: nothing was changed; try again".into()).parts()
            }
            Self::OutcomeUnknown => Self::Unavailable(UNKNOWN.into()).parts(),
            Self::Repeated(done) => errors(409, Problem::ALREADY_DONE.code, vec![done.told()]),
            Self::AuditUnavailable => Parts {
                retry_after: Some(1),
                ..errors(
                    503,
                    "AUDIT_UNAVAILABLE",
                    vec!["the audit record could not be written, so nothing was done; free disk space for the audit folder".into()],
                )
            },
            Self::Internal(_) | Self::Integrity(_) => errors(500, "INTERNAL", vec![multierror("internal error")]),
            Self::Store(fault) => match &**fault {
                Fault::Absent | Fault::Deleted(_) | Fault::Destroyed(_) => Self::Absent.parts(),
                Fault::CasMismatch => Self::malformed(KvError::CasMismatch.to_string()).parts(),
                Fault::Invalid(text) => Self::malformed(text.to_string()).parts(),
                // WHY: clients of Vault take a 501 for a server that is not initialised.
                Fault::Unsupported(_) => errors(405, Problem::PROVIDER_NOT_SUPPORTED.code, vec![fault.to_string()]),
                other => {
                    let problem = Problem::from(other);
                    let retry_after = problem.retryable.then_some(1);
                    Parts { retry_after, ..errors(problem.status, problem.code, vec![other.to_string()]) }
                }
            },
            Self::Problem(problem) => Parts {
                status: problem.status,
                body: Some(json!({ "errors": [problem.title] })),
                code: problem.code,
                retry_after: None,
            },
            Self::Explained(problem, _) | Self::Items(problem, _) => Self::Problem(*problem).parts(),
        }
    }

    /// Whether a decision refused this, and not a fault: what records call a denial.
    pub fn is_denial(&self) -> bool {
        match self {
            Self::Unauthenticated | Self::Denied | Self::Forbidden(_) | Self::LoginFailed(_) => true,
            Self::Problem(problem) | Self::Explained(problem, _) | Self::Items(problem, _) => problem.is_denial(),
            _ => false,
        }
    }

    /// Whether it is about what was asked for, and would not stand in the way of something else that is asked for with it.
    pub fn is_about_an_item(&self) -> bool {
        matches!(self, Self::Denied | Self::Forbidden(_) | Self::Problem(_) | Self::Explained(..))
    }

    /// The same for the item at `index` of a request.
    pub fn of_item(&self, index: usize) -> ItemFault {
        let text = match self {
            Self::Explained(_, Detail::Text(text)) => Some(*text),
            _ => None,
        };
        ItemFault { index, problem: self.problem(), text }
    }

    /// The typed problem of the native face.
    pub fn problem(&self) -> Problem {
        match self {
            Self::Problem(problem) | Self::Explained(problem, _) | Self::Items(problem, _) => *problem,
            Self::Malformed(_) | Self::MalformedList(_) | Self::Unnamed(_) | Self::MalformedSilent => {
                Problem::INVALID_FIELD
            }
            Self::Store(fault) => Problem::from(&**fault),
            Self::Unauthenticated => Problem::INVALID_TOKEN,
            Self::Denied | Self::Forbidden(_) => Problem::ACCESS_DENIED,
            Self::LoginFailed(_) => Problem::AUTH_FAILED,
            Self::Absent | Self::AbsentBecause(_) | Self::AbsentSilent | Self::NoRoute(_) | Self::UnsupportedPath => {
                Problem::SECRET_NOT_FOUND
            }
            Self::UnsupportedOperation | Self::UnsupportedOperationOpen | Self::UnknownVerb => {
                Problem::METHOD_NOT_ALLOWED
            }
            Self::MediaType(_) => Problem::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge | Self::EntryTooLarge { .. } => Problem::PAYLOAD_TOO_LARGE,
            Self::TooMany(_) => Problem::RATE_LIMITED,
            Self::Sealed => Problem::SEALED,
            Self::Unavailable(_) | Self::NotLeader | Self::OutcomeUnknown => Problem::UNAVAILABLE,
            Self::Repeated(_) => Problem::ALREADY_DONE,
            Self::AuditUnavailable => Problem::AUDIT_UNAVAILABLE,
            Self::Internal(_) | Self::Integrity(_) => Problem::INTERNAL,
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

/// The wording of Vault's routes.
impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Missing => Fault::Absent.into(),
            ChangeError::Exists => Fault::CasMismatch.into(),
            ChangeError::CurrentRemoved(metadata) => Fault::Deleted(Some(metadata)).into(),
            ChangeError::Kv(error) => error.into(),
            ChangeError::Lifecycle(error @ LifecycleError::VersionNotFound(_)) => {
                Self::AbsentBecause(error.to_string().into())
            }
            ChangeError::Lifecycle(error) => Self::malformed(error.to_string()),
            ChangeError::Refused(refusal) => refusal,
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
    fn a_refusal_never_carries_its_detail_to_the_caller() {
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
        assert_eq!(with_a_token, Parts { body: Some(json!({"errors": [text]})), ..Refusal::Unauthenticated.parts() });
        assert_eq!(Refusal::Denied.parts_with_token(), Refusal::Denied.parts());
    }
}
