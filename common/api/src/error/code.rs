//! The codes of errors, which the server and its clients share. `docs/reference/errors.md` explains them.

use std::fmt;

/// The stable name of an error, or of a cause that is more specific than the error's code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Code(&'static str);

macro_rules! codes {
    (
        codes { $($code:ident)* }
        causes { $($cause:ident = $meaning:literal;)* }
        causes_of_vault { $($foreign:ident = $foreign_meaning:literal;)* }
    ) => {
        impl Code {
            $(#[doc = concat!("`", stringify!($code), "`")] pub const $code: Self = Self(stringify!($code));)*
            $(#[doc = $meaning] pub const $cause: Self = Self(stringify!($cause));)*
            $(#[doc = $foreign_meaning] pub const $foreign: Self = Self(stringify!($foreign));)*

            /// The values of `Keyward-Code`, and of `code` in problem documents.
            pub const CODES: &'static [Self] = &[$(Self::$code),*];
            /// The values of `Keyward-Cause`, each with its meaning.
            pub const CAUSES: &'static [(Self, &'static str)] = &[$((Self::$cause, $meaning)),*];
        }
    };
}

codes! {
    codes {
        MALFORMED_JSON DUPLICATE_JSON_KEY UNKNOWN_FIELD INVALID_FIELD MALFORMED_URI INVALID_ARN URI_TOO_LONG
        SEGMENT_TOO_LONG TOO_MANY_SEGMENTS ILLEGAL_CHARACTER NON_ASCII ILLEGAL_ENCODING ILLEGAL_SEGMENT
        ILLEGAL_FRAGMENT SCHEME_NOT_LOWERCASE UNSUPPORTED_SCHEME UNSUPPORTED_ENGINE AMBIGUOUS_MOUNT AMBIGUOUS_QUERY
        DOUBLE_MOUNT_SOURCE UNKNOWN_QUERY_KEY INVALID_WILDCARD PROVIDER_TRAILING_SLASH_MISMATCH INVALID_VERSION
        INVALID_ALIAS VERSION_ALIAS_CONFLICT VERSION_NOT_SUPPORTED LEGACY_POINTER_DISABLED RESERVED_MOUNT
        TENANT_MOUNT_MISMATCH TENANT_HEADER_MISMATCH TENANT_SUSPENDED REGION_NOT_ALLOWED UNSUPPORTED_MEDIA_TYPE
        PAYLOAD_TOO_LARGE UNAUTHENTICATED INVALID_TOKEN MISDIRECTED_REQUEST MULTIPLE_AUTH_METHODS INVALID_DPOP_PROOF
        USE_DPOP_NONCE ACCESS_DENIED INSUFFICIENT_SCOPE TENANT_UNRESOLVED IDENTITY_CONFLICT BINDING_DRIFT
        BINDING_MISMATCH GRANT_NOT_FOUND GRANT_EXPIRED GRANT_REVOKED GRANT_SUSPENDED GRANT_EXHAUSTED GRANT_MISMATCH
        GRANT_CONTEXT_MISMATCH GRANT_SUBJECT_MISMATCH GRANT_NOT_RENEWABLE USE_ALREADY_CONSUMED JTI_REPLAYED
        LEASE_NOT_FOUND LEASE_NOT_RENEWABLE LEASE_EXPIRED LEASE_MAX_TTL SECRET_NOT_FOUND SECRET_VERSION_NOT_FOUND
        SECRET_KEY_NOT_FOUND SECRET_VERSION_DELETED SECRET_VERSION_DISABLED SECRET_VERSION_DESTROYED
        PROVIDER_UNAVAILABLE PROVIDER_FORBIDDEN PROVIDER_PROTOCOL_ERROR PROVIDER_NOT_SUPPORTED PROVIDER_DISABLED
        CAS_MISMATCH KEY_EXISTS ALIAS_CAS_MISMATCH VERSION_STATE_CONFLICT ROTATION_ACTIVE ROTATION_STATE_CONFLICT
        REASON_REQUIRED NEEDS_FORCE ROTATION_NOT_FOUND ALREADY_DONE IDEMPOTENCY_KEY_REUSED POLICY_INVALID
        POLICY_VERSION_CONFLICT POLICY_NOT_FOUND DECISION_NOT_FOUND POLICY_NEEDS_FORCE OBLIGATION_UNSUPPORTED
        STEP_UP_REQUIRED BINDING_REQUIRED POLICY_TESTS_FAILED SELF_APPROVAL APPROVAL_STALE BREAK_GLASS_NOT_ACTIVE
        BREAK_GLASS_APPROVAL_REQUIRED BREAK_GLASS_SELF_APPROVAL TICKET_UNVERIFIED REVIEW_OVERDUE APPROVAL_REQUIRED
        APPROVAL_NOT_FOUND APPROVAL_STATE_CONFLICT ALIAS_RESERVED SLOT_SYNTAX SLOT_UNDEFINED SLOT_UNUSED SLOT_UNSET
        SLOT_NOT_SCALAR SLOT_FILTER_REQUIRED SLOT_PLACEMENT_FORBIDDEN DUPLICATE_HEADER SLOT_VALUE_UNSAFE
        EGRESS_NOT_ALLOWED EGRESS_ADDRESS_BLOCKED EGRESS_CONNECT_FAILED EGRESS_TLS_FAILED EGRESS_PROTOCOL_ERROR
        EGRESS_ECHO_BLOCKED EGRESS_TIMEOUT METHOD_NOT_ALLOWED RATE_LIMITED SEALED PDP_UNAVAILABLE REPLAY_STORE_FULL
        AUDIT_UNAVAILABLE UNAVAILABLE INTERNAL AUTH_FAILED WRAP_CONSUMED PDP_BAD_RESPONSE NO_QUORUM NO_ROUTE
        LIMIT_REACHED
    }
    causes {
        OUTCOME_UNKNOWN = "The write may have been applied";
        IDEMPOTENCY_LIMIT = "No further `Idempotency-Key` can be stored, and nothing was changed";
        NO_LEADER = "The cluster has no leader at the moment, and nothing was changed";
        NODE_UNFIT = "The node's clock or enforcement settings are wrong, and it reaches no leader that could serve the request";
        REPLICA_CUT_OFF = "The read replica needs the voters for this and cannot reach them, so nothing was changed";
        AUDIT_SINK_DOWN = "A required audit sink is down or too far behind, so nothing was done";
        STORE_UNCONFIRMED = "An external store may have made the change, and knows no `Idempotency-Key`";
        ALREADY_INITIALIZED = "The server is initialised already";
        CLUSTER_EXISTS = "The node cannot be initialised, because it or one of its peers belongs to a cluster";
        WRONG_UNSEAL_KEYS = "The key material of an unseal does not open the server";
        WRONG_CEREMONY_KEYS = "The key material for a new root token or for a change of keys does not open the server";
        UNSUPPORTED_PATH = "The mount has no such path";
        MOUNT_NOT_VISIBLE = "There is no such mount, or the token may do nothing there";
        UNKNOWN_MOUNT_TYPE = "The server has no such engine or login method";
        PATH_IN_USE = "The path of the new mount is taken";
        CLUSTER_ONLY = "The path belongs to the cluster, not to a tenant";
        BODY_TOO_COMPLEX = "The JSON of the body is over a limit";
        CALLER_REJECTED = "The request has no token, or the server refuses the caller or the login without saying why";
        ENTITY_DISABLED = "The token's entity is disabled or deleted";
        DENIED_WITH_REASON = "The token is valid, and the message says why the request is refused";
        NEEDS_CAPABILITY = "The hint names the capability that an ACL policy must give";
        ACL_POLICY_DENIES = "An ACL policy denies the request, or permits it only under conditions that do not hold";
        RULE_FORBIDS = "A rule forbids the request, and the caller can supply nothing that lifts it";
        NEEDS_SUDO = "The token lacks `sudo` for this parameter";
        NEEDS_BOUND_TOKEN = "The request needs a token that is bound to a key";
        BOUND_TO_KEY = "The token is bound to a key, and the request has no proof";
        BOUND_TO_CERTIFICATE = "The token is bound to a certificate that the connection does not have";
        TOKEN_NOT_FOUND = "The token in the body is not valid";
        INVALID_WRAPPING_TOKEN = "The wrapping token has expired, or was opened";
        ROLE_DELETED = "The token cannot be renewed, because its role was deleted";
        WRONG_PASSWORD = "The user name or the password is wrong";
        WRONG_SECRET_ID = "The role id or the secret id is wrong, expired or used up";
        MISSING_SECRET_ID = "The role needs a secret id";
        LOGIN_OUTAGE = "A service that the login needs is down";
        LOGIN_EXPIRED = "No login waits for this second factor";
        MFA_CODE_WRONG = "The code of the second factor is wrong, or was used";
        MFA_LOCKED = "The second factor is locked after wrong codes";
        MFA_NOT_ENROLLED = "The caller has no second factor";
        MFA_ENFORCEMENT_UNMET = "The login lacks a second factor that an enforcement demands";
        SUBJECT_NOT_FOUND = "A question about access names nobody";
        SEARCH_GOES_ON = "The search for a leaked value in other stores is not complete, and the same request continues it";
        CAS_REQUIRED = "The write must name the version that it replaces";
        POLICY_EXISTS = "The ACL policy to create exists";
        OVERTAKEN = "The object has changed since the read that the write rests on";
        UNKNOWN_ROLE = "The engine has no such role";
        TTL_TOO_LONG = "The SSH role allows only a shorter TTL";
        TRANSIT_KEY_NOT_FOUND = "There is no such transit key";
        UNKNOWN_KEY_TYPE = "No transit key of this type can be made";
        MISSING_CONTEXT = "The transit key is derived, and needs a context";
        NOT_AUTHENTIC = "The transit key does not open the ciphertext";
    }
    causes_of_vault {
        LEADERSHIP_LOST = "The leader changed during the request, so a write may have been applied";
        MOUNT_UPGRADING = "The KV mount is being upgraded to version 2";
        NAMESPACE_LOCKED = "An administrator has locked the namespace";
        INVALID_USER_NAME = "The login method takes no user of such a name";
    }
}

impl Code {
    /// The code or cause of this name; `None` for one that a later release has added.
    pub fn parse(name: &str) -> Option<Self> {
        let causes = Self::CAUSES.iter().map(|(cause, _)| cause);
        Self::CODES.iter().chain(causes).copied().find(|code| code.0 == name)
    }

    /// The name, such as `GRANT_EXHAUSTED`.
    pub const fn as_str(self) -> &'static str {
        self.0
    }

    /// Whether this refines the code of an error, and is none itself.
    pub fn is_cause(self) -> bool {
        !Self::CODES.contains(&self)
    }

    /// Whether this is about the destination of a call with a secret.
    pub fn is_about_egress(self) -> bool {
        self.0.starts_with("EGRESS_")
    }

    /// Whether this comes from an external store rather than from the server.
    pub fn is_about_store(self) -> bool {
        self.0.starts_with("PROVIDER_") || self == Self::STORE_UNCONFIRMED
    }

    /// Whether the secret, or the version or key of it, is not there to be read.
    pub fn is_about_missing_secret(self) -> bool {
        self.0.starts_with("SECRET_")
    }

    /// Whether the `code` member of a result or of an item is this code.
    pub fn matches(self, name: Option<&str>) -> bool {
        name == Some(self.0)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_is_documented() {
        let page = include_str!("../../../../docs/reference/errors.md");
        for (cause, meaning) in Code::CAUSES {
            let row = format!("| `{cause}` | {meaning}. |");
            assert!(page.contains(&row), "docs/reference/errors.md lacks: {row}");
            assert!(cause.is_cause() && Code::parse(cause.as_str()) == Some(*cause), "{cause}");
        }
    }
}
