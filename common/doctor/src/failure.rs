//! A request that failed, in the terms that the checks distinguish.

use keyward_api::error::{Code, Codes};
use keyward_api::verdict::Gap;

/// A failed request.
#[derive(Debug)]
pub struct Failure {
    /// The message, on one line.
    pub what: String,
    /// Hints, each with a line end.
    pub hints: String,
    /// The kind of failure.
    pub cause: Cause,
    /// The code and the cause that the server sent; empty if it did not respond.
    pub codes: Codes,
}

/// The kinds of failure that lead to different findings.
#[derive(Debug, PartialEq, Eq)]
pub enum Cause {
    /// The token is invalid, or may not read this path.
    Denied(String),
    /// The node refused the request because it cannot record it.
    Audit,
    /// The node is a replica whose state is too old for the request.
    CutOff,
    /// The connection was refused, timed out or has no route.
    Down,
    /// The certificate is signed by an unknown CA.
    UnknownAuthority,
    /// The certificate is for another name.
    WrongName,
    /// The certificate has expired or is not yet valid.
    Expired,
    /// Any other failure.
    Other,
}

impl Cause {
    /// Classifies the error response to a request for `path`.
    pub fn of_refusal(status: u16, path: &str, codes: &Codes) -> Self {
        if matches!(status, 401 | 403) || codes.is(Code::CLUSTER_ONLY) {
            Self::Denied(path.to_owned())
        } else if codes.is(Code::AUDIT_UNAVAILABLE) && !codes.is(Code::AUDIT_SINK_DOWN) {
            Self::Audit
        } else if codes.is(Code::REPLICA_CUT_OFF) {
            Self::CutOff
        } else {
            Self::Other
        }
    }
}

impl Failure {
    /// Describes the gap that the failed read of `path` leaves in a report.
    pub fn gap(&self, path: &str) -> Gap {
        // The server's own text would send the reader to `doctor`, where the sink has a finding already.
        if self.codes.is(Code::AUDIT_SINK_DOWN) {
            return Gap::new(format!("{path} was not read"), "keyward doctor    # when the audit sinks work again");
        }

        let command = match self.cause {
            Cause::Denied(_) => "keyward doctor    # as an administrator",
            _ => "keyward doctor -timeout=30s",
        };
        Gap::new(format!("{path} was not read: {}", self.what), command)
    }
}
