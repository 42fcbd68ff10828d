//! The fixed list of typed problems, each with a code, status, title and retry flag.

use keyward_api::error::Code;
use keyward_kv::external::Fault;
use keyward_model::UriError;

/// A typed problem (RFC 9457).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Problem {
    /// Stable code.
    pub code: &'static str,
    /// HTTP status.
    pub status: u16,
    /// One constant sentence per code.
    pub title: &'static str,
    /// Whether the same request may succeed later.
    pub retryable: bool,
}

macro_rules! problems {
    ($(#[$doc:meta])* $list:ident: $($name:ident, $code:ident, $status:literal, $retry:literal, $title:literal;)*) => {
        impl Problem {
            $(#[doc = $title] pub const $name: Self = Self { code: Code::$code.as_str(), status: $status, title: $title, retryable: $retry };)*
            $(#[$doc])*
            pub const $list: &'static [Self] = &[$(Self::$name),*];
        }
    };
}

problems! {
    /// The problems that this server returns. All are on the reference page.
    IN_USE:
    MALFORMED_JSON, MALFORMED_JSON, 400, false, "The body is not valid JSON";
    DUPLICATE_JSON_KEY, DUPLICATE_JSON_KEY, 400, false, "Duplicate key in a JSON object";
    UNKNOWN_FIELD, UNKNOWN_FIELD, 400, false, "Unknown field or parameter";
    INVALID_FIELD, INVALID_FIELD, 400, false, "Invalid value of a field or parameter";
    MALFORMED_URI, MALFORMED_URI, 400, false, "The secret URI is not well formed";
    INVALID_ARN, INVALID_ARN, 400, false, "The ARN does not stand for a canonical secret URI";
    URI_TOO_LONG, URI_TOO_LONG, 400, false, "The secret URI is over 1024 octets";
    SEGMENT_TOO_LONG, SEGMENT_TOO_LONG, 400, false, "The mount is over 63 or a segment over 128 octets";
    TOO_MANY_SEGMENTS, TOO_MANY_SEGMENTS, 400, false, "The path has more than 16 segments";
    ILLEGAL_CHARACTER, ILLEGAL_CHARACTER, 400, false, "The path has a character that is not allowed in a secret URI";
    NON_ASCII, NON_ASCII, 400, false, "The path has a character outside of ASCII";
    ILLEGAL_ENCODING, ILLEGAL_ENCODING, 400, false, "The path has a percent escape that is broken or not needed";
    ILLEGAL_SEGMENT, ILLEGAL_SEGMENT, 400, false, "The path has a segment that is empty, relative or holds a slash";
    ILLEGAL_FRAGMENT, ILLEGAL_FRAGMENT, 400, false, "The key in the URI is invalid or not allowed here";
    SCHEME_NOT_LOWERCASE, SCHEME_NOT_LOWERCASE, 400, false, "The scheme of the URI has capital letters";
    UNSUPPORTED_SCHEME, UNSUPPORTED_SCHEME, 400, false, "The URI names a provider that this server does not have";
    UNSUPPORTED_ENGINE, UNSUPPORTED_ENGINE, 400, false, "The URI names no engine, or one that the provider does not have";
    AMBIGUOUS_MOUNT, AMBIGUOUS_MOUNT, 400, false, "The URI has no mount, or nothing after it";
    AMBIGUOUS_QUERY, AMBIGUOUS_QUERY, 400, false, "Duplicate, malformed or misplaced parameter";
    DOUBLE_MOUNT_SOURCE, DOUBLE_MOUNT_SOURCE, 400, false, "The mount is given twice";
    UNKNOWN_QUERY_KEY, UNKNOWN_QUERY_KEY, 400, false, "The URI has a selector other than version or alias";
    INVALID_WILDCARD, INVALID_WILDCARD, 400, false, "A wildcard is not allowed here";
    TRAILING_SLASH_MISMATCH, PROVIDER_TRAILING_SLASH_MISMATCH, 400, false, "A prefix ends with a slash, a secret does not";
    INVALID_VERSION, INVALID_VERSION, 400, false, "A version is a number from 1 to 4294967295";
    INVALID_ALIAS, INVALID_ALIAS, 400, false, "An alias is 1 to 32 of a-z, 0-9 and -, begins with a letter, does not end with -, and is not latest";
    VERSION_ALIAS_CONFLICT, VERSION_ALIAS_CONFLICT, 400, false, "Both a version and an alias are given";
    VERSION_NOT_SUPPORTED, VERSION_NOT_SUPPORTED, 400, false, "The provider has no such versions or aliases";
    LEGACY_POINTER_DISABLED, LEGACY_POINTER_DISABLED, 400, false, "Pointers of this form are not accepted";
    RESERVED_MOUNT, RESERVED_MOUNT, 403, false, "The mount is reserved for the system";
    TENANT_MOUNT_MISMATCH, TENANT_MOUNT_MISMATCH, 403, false, "The tenant may not use this mount";
    TENANT_HEADER_MISMATCH, TENANT_HEADER_MISMATCH, 403, false, "The request names another tenant than its caller has";
    TENANT_SUSPENDED, TENANT_SUSPENDED, 403, false, "The tenant is suspended";
    REGION_NOT_ALLOWED, REGION_NOT_ALLOWED, 403, false, "The mount is limited to other regions than this replica's";
    UNSUPPORTED_MEDIA_TYPE, UNSUPPORTED_MEDIA_TYPE, 415, false, "The endpoint does not support this content type";
    PAYLOAD_TOO_LARGE, PAYLOAD_TOO_LARGE, 413, false, "The body is over the limit";
    UNAUTHENTICATED, UNAUTHENTICATED, 401, false, "No credential was presented";
    INVALID_TOKEN, INVALID_TOKEN, 401, false, "The token is not valid";
    AUTH_FAILED, AUTH_FAILED, 401, false, "The credentials are wrong";
    MISDIRECTED_REQUEST, MISDIRECTED_REQUEST, 421, false, "The request names another host";
    MULTIPLE_AUTH_METHODS, MULTIPLE_AUTH_METHODS, 400, false, "More than one credential was presented";
    INVALID_DPOP_PROOF, INVALID_DPOP_PROOF, 401, false, "The DPoP proof is not valid";
    USE_DPOP_NONCE, USE_DPOP_NONCE, 401, true, "The DPoP proof needs the nonce from this response";
    ACCESS_DENIED, ACCESS_DENIED, 403, false, "Policy does not permit this";
    INSUFFICIENT_SCOPE, INSUFFICIENT_SCOPE, 403, false, "The token is not meant for this";
    TENANT_UNRESOLVED, TENANT_UNRESOLVED, 403, false, "There is no tenant whose mounts are known";
    IDENTITY_CONFLICT, IDENTITY_CONFLICT, 401, false, "The credentials match two identities";
    BINDING_DRIFT, BINDING_DRIFT, 401, false, "The credential is bound to another key";
    BINDING_MISMATCH, BINDING_MISMATCH, 400, false, "The requested binding does not match the proven key";
    GRANT_NOT_FOUND, GRANT_NOT_FOUND, 401, false, "There is no such grant";
    GRANT_EXPIRED, GRANT_EXPIRED, 401, false, "The grant has expired";
    GRANT_REVOKED, GRANT_REVOKED, 401, false, "The grant was revoked";
    GRANT_SUSPENDED, GRANT_SUSPENDED, 409, true, "The grant is being re-evaluated";
    GRANT_EXHAUSTED, GRANT_EXHAUSTED, 403, false, "The grant is used up";
    GRANT_MISMATCH, GRANT_MISMATCH, 403, false, "The grant is for another secret, action, purpose or audience";
    GRANT_CONTEXT_MISMATCH, GRANT_CONTEXT_MISMATCH, 403, false, "The grant is for another run or step of a workflow";
    GRANT_SUBJECT_MISMATCH, GRANT_SUBJECT_MISMATCH, 403, false, "The grant belongs to another caller";
    GRANT_NOT_RENEWABLE, GRANT_NOT_RENEWABLE, 409, false, "The grant cannot be renewed";
    USE_ALREADY_CONSUMED, USE_ALREADY_CONSUMED, 409, false, "This request already consumed a use of the grant, and its response was not stored";
    JTI_REPLAYED, JTI_REPLAYED, 409, false, "This id was used before";
    LEASE_NOT_FOUND, LEASE_NOT_FOUND, 404, false, "There is no such lease";
    LEASE_NOT_RENEWABLE, LEASE_NOT_RENEWABLE, 409, false, "The lease cannot be renewed";
    LEASE_EXPIRED, LEASE_EXPIRED, 410, false, "The lease has expired";
    LEASE_MAX_TTL, LEASE_MAX_TTL, 409, false, "The lease has reached its maximum TTL";
    SECRET_NOT_FOUND, SECRET_NOT_FOUND, 404, false, "There is no such secret";
    SECRET_VERSION_NOT_FOUND, SECRET_VERSION_NOT_FOUND, 404, false, "The secret has no such version";
    SECRET_KEY_NOT_FOUND, SECRET_KEY_NOT_FOUND, 404, false, "The version has no such key";
    SECRET_VERSION_DELETED, SECRET_VERSION_DELETED, 410, false, "The version is deleted";
    SECRET_VERSION_DISABLED, SECRET_VERSION_DISABLED, 410, false, "The version is disabled";
    SECRET_VERSION_DESTROYED, SECRET_VERSION_DESTROYED, 410, false, "The version is destroyed";
    PROVIDER_UNAVAILABLE, PROVIDER_UNAVAILABLE, 503, true, "The secret's provider is unavailable";
    PROVIDER_FORBIDDEN, PROVIDER_FORBIDDEN, 502, false, "The secret's provider denied access to this server";
    PROVIDER_PROTOCOL_ERROR, PROVIDER_PROTOCOL_ERROR, 502, false, "The secret's provider sent an invalid response";
    PROVIDER_NOT_SUPPORTED, PROVIDER_NOT_SUPPORTED, 501, false, "The secret's provider does not support this operation";
    PROVIDER_DISABLED, PROVIDER_DISABLED, 403, false, "The provider is not allowed in this environment";
    CAS_MISMATCH, CAS_MISMATCH, 409, true, "The secret changed since it was read";
    KEY_EXISTS, KEY_EXISTS, 409, false, "The secret has a key of this name already";
    ALIAS_CAS_MISMATCH, ALIAS_CAS_MISMATCH, 409, true, "The alias points to another version than expected";
    VERSION_STATE_CONFLICT, VERSION_STATE_CONFLICT, 409, true, "The version's status does not allow this";
    ROTATION_ACTIVE, ROTATION_ACTIVE, 409, true, "A rotation of the secret is under way";
    ROTATION_STATE_CONFLICT, ROTATION_STATE_CONFLICT, 409, true, "The rotation is in a state that does not allow this";
    REASON_REQUIRED, REASON_REQUIRED, 400, false, "This needs a reason";
    NEEDS_FORCE, NEEDS_FORCE, 409, false, "The change would do harm that the request does not name";
    ROTATION_NOT_FOUND, ROTATION_NOT_FOUND, 404, false, "There is no such rotation";
    ALREADY_DONE, ALREADY_DONE, 409, false, "The request was taken before, and its response was not stored";
    ID_REUSED, IDEMPOTENCY_KEY_REUSED, 422, false, "The caller already used this Idempotency-Key for another request";
    POLICY_INVALID, POLICY_INVALID, 422, false, "The policy is not valid";
    POLICY_VERSION_CONFLICT, POLICY_VERSION_CONFLICT, 409, true, "The policies changed since they were read";
    POLICY_NOT_FOUND, POLICY_NOT_FOUND, 404, false, "There is no such policy document, version or draft";
    DECISION_NOT_FOUND, DECISION_NOT_FOUND, 404, false, "The decision is unknown or no longer stored";
    POLICY_NEEDS_FORCE, POLICY_NEEDS_FORCE, 409, false, "The change would remove the caller's own permissions";
    OBLIGATION_UNSUPPORTED, OBLIGATION_UNSUPPORTED, 403, false, "The decision has an obligation that this server does not support";
    STEP_UP_REQUIRED, STEP_UP_REQUIRED, 401, false, "This needs a recent second factor";
    BINDING_REQUIRED, BINDING_REQUIRED, 401, false, "This needs a proof of the caller's key";
    POLICY_TESTS_FAILED, POLICY_TESTS_FAILED, 422, false, "The policy fails its tests";
    SELF_APPROVAL, SELF_APPROVAL, 403, false, "Callers cannot approve their own requests";
    APPROVAL_STALE, APPROVAL_STALE, 409, false, "The request has changed since it was approved";
    BREAK_GLASS_NOT_ACTIVE, BREAK_GLASS_NOT_ACTIVE, 403, false, "The emergency access is not active";
    BREAK_GLASS_APPROVAL_REQUIRED, BREAK_GLASS_APPROVAL_REQUIRED, 403, false, "The emergency access needs an approval";
    BREAK_GLASS_SELF_APPROVAL, BREAK_GLASS_SELF_APPROVAL, 403, false, "Callers cannot approve their own emergency access";
    TICKET_UNVERIFIED, TICKET_UNVERIFIED, 403, false, "The ticket could not be verified";
    REVIEW_OVERDUE, REVIEW_OVERDUE, 403, false, "An earlier emergency access waits for its review";
    APPROVAL_REQUIRED, APPROVAL_REQUIRED, 403, false, "The change needs an approval";
    APPROVAL_NOT_FOUND, APPROVAL_NOT_FOUND, 404, false, "There is no such request";
    APPROVAL_STATE_CONFLICT, APPROVAL_STATE_CONFLICT, 409, false, "The request is in a state that does not allow this";
    ALIAS_RESERVED, ALIAS_RESERVED, 400, false, "This alias is reserved for the system";
    SLOT_SYNTAX, SLOT_SYNTAX, 400, false, "A secret placeholder is malformed";
    SLOT_UNDEFINED, SLOT_UNDEFINED, 400, false, "The template names a secret that the request does not define";
    SLOT_UNUSED, SLOT_UNUSED, 400, false, "The request defines a secret that the template does not use";
    SLOT_UNSET, SLOT_UNSET, 400, false, "The secret has no value for a placeholder";
    SLOT_NOT_SCALAR, SLOT_NOT_SCALAR, 400, false, "The value for a placeholder is a list or an object";
    SLOT_FILTER_REQUIRED, SLOT_FILTER_REQUIRED, 400, false, "The value needs an encoding at this position";
    SLOT_PLACEMENT_FORBIDDEN, SLOT_PLACEMENT_FORBIDDEN, 400, false, "A secret is not allowed at this position";
    DUPLICATE_HEADER, DUPLICATE_HEADER, 400, false, "Duplicate header";
    SLOT_VALUE_UNSAFE, SLOT_VALUE_UNSAFE, 422, false, "The value cannot be inserted unchanged at this position";
    EGRESS_NOT_ALLOWED, EGRESS_NOT_ALLOWED, 403, false, "No rule of the secret allows this request";
    EGRESS_ADDRESS_BLOCKED, EGRESS_ADDRESS_BLOCKED, 403, false, "The destination's address is not allowed";
    EGRESS_CONNECT_FAILED, EGRESS_CONNECT_FAILED, 502, false, "The destination cannot be reached";
    EGRESS_TLS_FAILED, EGRESS_TLS_FAILED, 502, false, "The destination failed TLS verification";
    EGRESS_PROTOCOL_ERROR, EGRESS_PROTOCOL_ERROR, 502, false, "The destination sent an invalid response";
    EGRESS_ECHO_BLOCKED, EGRESS_ECHO_BLOCKED, 502, false, "The response contained the secret";
    EGRESS_TIMEOUT, EGRESS_TIMEOUT, 504, false, "The destination timed out";
    METHOD_NOT_ALLOWED, METHOD_NOT_ALLOWED, 405, false, "The endpoint does not support this method";
    RATE_LIMITED, RATE_LIMITED, 429, true, "Too many requests from this source";
    SEALED, SEALED, 503, true, "The server is sealed";
    PDP_UNAVAILABLE, PDP_UNAVAILABLE, 503, true, "No decision could be made";
    REPLAY_STORE_FULL, REPLAY_STORE_FULL, 503, true, "The replay cache is full";
    AUDIT_UNAVAILABLE, AUDIT_UNAVAILABLE, 503, true, "The audit record could not be written, so nothing was done";
    UNAVAILABLE, UNAVAILABLE, 503, true, "The server is temporarily unavailable";
    INTERNAL, INTERNAL, 500, false, "Internal server error; the log has the detail under this request id";
}

problems! {
    /// Problems with reserved codes that are not returned yet. Once one is, it moves to the list above and to the page.
    RESERVED:
    WRAP_CONSUMED, WRAP_CONSUMED, 400, false, "The response was already unwrapped";
    PDP_BAD_RESPONSE, PDP_BAD_RESPONSE, 503, true, "The decision could not be read";
    NO_QUORUM, NO_QUORUM, 503, true, "The cluster has no quorum";
}

impl Problem {
    /// Returns whether this is a denial rather than a failure.
    pub fn is_denial(self) -> bool {
        matches!(self.status, 401 | 403)
    }
}

impl From<UriError> for Problem {
    fn from(error: UriError) -> Self {
        let all = Self::IN_USE.iter().chain(Self::RESERVED);
        all.copied().find(|problem| problem.code == error.code()).unwrap_or(Self::MALFORMED_URI)
    }
}

/// Maps a provider fault to the problem of the native API.
impl From<&Fault> for Problem {
    fn from(fault: &Fault) -> Self {
        match fault {
            Fault::Absent => Self::SECRET_NOT_FOUND,
            Fault::Deleted(_) => Self::SECRET_VERSION_DELETED,
            Fault::Destroyed(_) => Self::SECRET_VERSION_DESTROYED,
            Fault::CasMismatch => Self::CAS_MISMATCH,
            Fault::Invalid(_) => Self::INVALID_FIELD,
            Fault::Forbidden(_) => Self::PROVIDER_FORBIDDEN,
            Fault::Unavailable(_) => Self::PROVIDER_UNAVAILABLE,
            // A retry could apply the change twice.
            Fault::Unconfirmed(_) => Self {
                retryable: false,
                title: "It is not known whether the store made the change",
                ..Self::UNAVAILABLE
            },
            Fault::Protocol(_) => Self::PROVIDER_PROTOCOL_ERROR,
            Fault::Unsupported(_) => Self::PROVIDER_NOT_SUPPORTED,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_problem_is_documented() {
        let page = include_str!("../../../../docs/reference/errors.md");
        for Problem { code, status, title, retryable } in Problem::IN_USE {
            let again = if *retryable { "yes" } else { "no" };
            let row = format!("| `{code}` | {status} | {again} | {title}. |");
            assert!(page.contains(&row), "docs/reference/errors.md lacks: {row}");
        }
        for Problem { code, .. } in Problem::RESERVED {
            assert!(!page.contains(&format!("`{code}`")), "docs/reference/errors.md has {code}, which is reserved");
        }
    }

    #[test]
    fn problem_codes_are_unique() {
        let all = || Problem::IN_USE.iter().chain(Problem::RESERVED);
        let codes: BTreeSet<_> = all().map(|problem| problem.code).collect();
        assert_eq!(codes.len(), all().count());
        for error in UriError::ALL {
            assert_eq!(Problem::from(*error).code, error.code());
        }
    }
}
