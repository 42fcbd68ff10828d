//! The code and the cause that an error sends in its headers. Neither tells the caller more than the body does.

use keyward_api::error::{Code, Codes};
use keyward_kv::external::Fault;

use super::{PERMISSION_DENIED, Problem, Refusal};

impl Refusal {
    /// The code and the cause on Vault's paths. `has_token` is whether the request presented a token.
    pub fn vault_codes(&self, has_token: bool) -> (&'static str, Option<Code>) {
        let (code, cause) = match self {
            Self::Unauthenticated if has_token => (Code::INVALID_TOKEN, None),
            // A locked user and a login method that does not exist get the same words.
            Self::Unauthenticated => (Code::ACCESS_DENIED, Some(Code::CALLER_REJECTED)),
            Self::Forbidden(text) if text == PERMISSION_DENIED => (Code::ACCESS_DENIED, Some(Code::CALLER_REJECTED)),
            Self::Forbidden(text) if text.code().is_none() => (Code::ACCESS_DENIED, Some(Code::DENIED_WITH_REASON)),
            // Without a cause, clients would suggest a line in an ACL policy for this path, which does not help.
            Self::Described(Problem::ACCESS_DENIED, _) | Self::Explained(Problem::ACCESS_DENIED, _) => {
                (Code::ACCESS_DENIED, Some(Code::DENIED_WITH_REASON))
            }
            // Clients wait after `RATE_LIMITED`, which does not help against a limit on open requests.
            Self::Described(Problem::RATE_LIMITED, _) | Self::Explained(Problem::RATE_LIMITED, _) => {
                (Code::LIMIT_REACHED, None)
            }
            Self::NoDecision(_) => (Code::PDP_UNAVAILABLE, None),
            // These paths show only the title of such an error.
            Self::Explained(..) => return (self.parts().code, None),
            _ => match self.specific_code() {
                Some(code) if !code.is_cause() => (code, None),
                cause => return (self.parts().code, cause),
            },
        };
        (code.as_str(), cause)
    }

    /// The cause that goes with a problem document. `has_detail` is whether the document has the error's own text.
    pub fn native_cause(&self, has_detail: bool) -> Option<Code> {
        self.specific_code().filter(|code| code.is_cause() && (has_detail || *self == Self::NotLeader))
    }

    /// A code or cause that says more than the code of the audit record.
    pub(super) fn specific_code(&self) -> Option<Code> {
        match self {
            Self::Malformed(text)
            | Self::MalformedList(text)
            | Self::MalformedAs500(text)
            | Self::Forbidden(text)
            | Self::LoginFailed(text)
            | Self::AbsentBecause(text)
            | Self::Unavailable(text) => text.code(),
            Self::BoundToken(cause, _) => Some(*cause),
            Self::UnknownRole(_) => Some(Code::UNKNOWN_ROLE),
            Self::UnsupportedPath => Some(Code::UNSUPPORTED_PATH),
            Self::NotLeader => Some(Code::NO_LEADER),
            Self::OutcomeUnknown => Some(Code::OUTCOME_UNKNOWN),
            Self::Described(Problem::AUDIT_UNAVAILABLE, _) => Some(Code::AUDIT_SINK_DOWN),
            Self::Described(Problem::BINDING_REQUIRED, _) => Some(Code::NEEDS_BOUND_TOKEN),
            Self::Explained(..) if *self == Self::NO_SUBJECT => Some(Code::SUBJECT_NOT_FOUND),
            Self::Store(fault) => match &**fault {
                Fault::CasMismatch => Some(Code::CAS_MISMATCH),
                Fault::Unconfirmed(_) => Some(Code::STORE_UNCONFIRMED),
                // An external store says these only in words. Its other errors must not pass for this server's own.
                Fault::Invalid(text) => {
                    let cause = Codes::of_message(400, text).cause;
                    cause.filter(|cause| [Code::CAS_REQUIRED, Code::UNKNOWN_ROLE].contains(cause))
                }
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_bodies_have_equal_codes() {
        for (one, other) in [
            (Refusal::Unauthenticated, Refusal::Forbidden("permission denied".into())),
            (Refusal::Absent, Fault::Deleted(None).into()),
            (
                Refusal::NoDecision(crate::error::NoDecision::BadResponse),
                Refusal::NoDecision(crate::error::NoDecision::Pending),
            ),
        ] {
            assert_eq!((one.parts().body, one.vault_codes(false)), (other.parts().body, other.vault_codes(false)));
        }
    }

    #[test]
    fn a_denial_with_its_own_text_is_told_from_one_by_a_policy() {
        let refusal = Refusal::explained(Problem::ACCESS_DENIED, "this also needs the right to delete");
        assert_eq!(refusal.vault_codes(true), ("ACCESS_DENIED", Some(Code::DENIED_WITH_REASON)));
        assert_eq!(Refusal::Denied.vault_codes(true), ("ACCESS_DENIED", None));
    }

    #[test]
    fn a_problem_document_without_the_text_has_no_cause() {
        assert_eq!(Refusal::UnsupportedPath.native_cause(false), None);
        assert_eq!(Refusal::UnknownRole("a".into()).native_cause(false), None);
        assert_eq!(Refusal::OutcomeUnknown.native_cause(true), Some(Code::OUTCOME_UNKNOWN));
    }
}
