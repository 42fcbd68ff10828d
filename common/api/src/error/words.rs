//! The words of Vault, OpenBao and Keyward 0.22, whose errors have no code, and of warnings, which never have one.
//!
//! No other place in a client looks into a server's text. A message can quote a path or a name that a user chose, so each
//! pattern is tied to a status and, where the wording allows it, to the start or the end of the message.

use self::Pattern::{AnyListed, Ends, Has, Is, Listed, Starts};
use super::Code;
use crate::conditions::ENTITY_DISABLED;
use crate::incidents::{NOT_ROTATED, SEARCH_GOES_ON};

/// The end of the message of `NEEDS_FORCE`. The text before it describes the harm.
pub const FORCE_SUFFIX: &str = "; nothing was changed, and only `force` overrides this";

const APPROVAL_PREFIX: &str = "this change needs an approval";

/// The first row that matches counts.
const ERRORS: &[(&[u16], Pattern, Code)] = &[
    // Whether a write may be repeated.
    (&[503], Starts("it is not known whether this was done"), Code::OUTCOME_UNKNOWN),
    (&[503], Starts("too many writes with an Idempotency-Key"), Code::IDEMPOTENCY_LIMIT),
    (&[409], Starts("this request was taken before"), Code::ALREADY_DONE),
    (&[409], Ends(FORCE_SUFFIX), Code::NEEDS_FORCE),
    (&[403], Starts(APPROVAL_PREFIX), Code::APPROVAL_REQUIRED),
    // External stores.
    (&[503], Starts("the store did not confirm the change"), Code::STORE_UNCONFIRMED),
    (&[503], Starts("the store is not available"), Code::PROVIDER_UNAVAILABLE),
    (&[502], Starts("the store refuses this server"), Code::PROVIDER_FORBIDDEN),
    (&[502], Starts("the store returned data"), Code::PROVIDER_PROTOCOL_ERROR),
    (&[405, 501], Starts("the store cannot"), Code::PROVIDER_NOT_SUPPORTED),
    // The state of the server.
    (&[503], Is("Vault is sealed"), Code::SEALED),
    (&[500, 503], Is("error performing token check: Vault is sealed"), Code::SEALED),
    (&[503], Starts("there is no leader"), Code::NO_LEADER),
    (&[503], Is("The server is temporarily unavailable"), Code::NO_LEADER),
    (&[500, 503], Is("local node not active but active cluster node not found"), Code::NO_LEADER),
    (&[500, 503], Starts("no active Vault instance found"), Code::NO_LEADER),
    (&[500, 503], Starts("leadership lost while committing log"), Code::LEADERSHIP_LOST),
    (&[500, 503], Is("node is not the leader"), Code::LEADERSHIP_LOST),
    (&[503], Starts("the clock of this node is minutes from"), Code::NODE_UNFIT),
    (&[503], Starts("this node lacks enforcement settings"), Code::NODE_UNFIT),
    (&[503], Starts("the leader lacks enforcement settings"), Code::NODE_UNFIT),
    (&[503], Starts("this replica is cut off"), Code::REPLICA_CUT_OFF),
    (&[503], Starts("the audit record could not be written"), Code::AUDIT_UNAVAILABLE),
    (&[503], Starts("an audit sink is down"), Code::AUDIT_SINK_DOWN),
    (&[503], Starts("API access to this namespace has been locked"), Code::NAMESPACE_LOCKED),
    (&[400], Starts("Upgrading from non-versioned"), Code::MOUNT_UPGRADING),
    (&[429], Ends("rate limit quota exceeded"), Code::RATE_LIMITED),
    (&[400], Is("Vault is already initialized"), Code::ALREADY_INITIALIZED),
    (&[400], Starts("Vault is already initialized: "), Code::CLUSTER_EXISTS),
    (&[400], Starts("root generation aborted"), Code::WRONG_CEREMONY_KEYS),
    (&[400], Starts("failed to read root key"), Code::WRONG_CEREMONY_KEYS),
    (&[400], Has("failed to decrypt keys from storage"), Code::WRONG_UNSEAL_KEYS),
    // Paths and bodies.
    (&[404], Starts("no handler for route"), Code::NO_ROUTE),
    (&[404], Is("unsupported path"), Code::UNSUPPORTED_PATH),
    (&[403], Starts("preflight capability check"), Code::MOUNT_NOT_VISIBLE),
    (&[400], Starts("plugin not found in the catalog"), Code::UNKNOWN_MOUNT_TYPE),
    (&[400], Starts("path is already in use"), Code::PATH_IN_USE),
    (&[400], Has("refused JSON input due to high complexity"), Code::BODY_TOO_COMPLEX),
    (&[400, 500], Ends("exceeds allowed length"), Code::PAYLOAD_TOO_LARGE),
    (&[500], Starts("failed to parse JSON"), Code::MALFORMED_JSON),
    (&[500], Has("duplicate key"), Code::MALFORMED_JSON),
    // Tenants and regions.
    (&[403, 404], Starts("namespace not found"), Code::TENANT_HEADER_MISMATCH),
    (&[403], Is("The tenant is suspended"), Code::TENANT_SUSPENDED),
    (&[400], Is("operation only available in root namespace"), Code::CLUSTER_ONLY),
    (&[400], Is("operation unavailable in namespaces"), Code::CLUSTER_ONLY),
    (&[403], Starts("the mount is limited to other regions"), Code::REGION_NOT_ALLOWED),
    // Tokens. Only the list tells a denial by a policy from a refused caller.
    (&[403], Is("invalid token"), Code::INVALID_TOKEN),
    (&[403], Is("bad token"), Code::TOKEN_NOT_FOUND),
    (&[403], Starts("permission denied: a recent second factor is required"), Code::STEP_UP_REQUIRED),
    (&[403], Starts("permission denied: a verified ticket is required"), Code::TICKET_UNVERIFIED),
    (&[403], Starts("permission denied: "), Code::DENIED_WITH_REASON),
    (&[403], Listed("permission denied"), Code::ACCESS_DENIED),
    (&[403], Is("permission denied"), Code::CALLER_REJECTED),
    (&[403], Starts("insufficient scope"), Code::INSUFFICIENT_SCOPE),
    (&[400], Starts("root or sudo privileges required"), Code::NEEDS_SUDO),
    (&[401], Starts("the token is bound to a key"), Code::BOUND_TO_KEY),
    (&[401], Starts("the token is bound to a certificate"), Code::BOUND_TO_CERTIFICATE),
    (&[401], Has("needs a token that is bound"), Code::NEEDS_BOUND_TOKEN),
    (&[401], Starts("The DPoP proof needs the nonce"), Code::USE_DPOP_NONCE),
    (&[401], Starts("The DPoP proof is not valid"), Code::INVALID_DPOP_PROOF),
    (&[400], Is("wrapping token is not valid or does not exist"), Code::INVALID_WRAPPING_TOKEN),
    (&[500], Ends("does not exist during renewal"), Code::ROLE_DELETED),
    // Logins and incidents.
    (&[400], Is("invalid username or password"), Code::WRONG_PASSWORD),
    (&[400], Has("invalid credentials"), Code::WRONG_PASSWORD),
    (&[400], Is("invalid role or secret ID"), Code::WRONG_SECRET_ID),
    (&[400], Is("missing secret_id"), Code::MISSING_SECRET_ID),
    (&[500], Starts("failed to determine alias name"), Code::INVALID_USER_NAME),
    (&[503], Starts("a service that this login needs is not available"), Code::LOGIN_OUTAGE),
    (&[503], Starts("the OIDC provider is not available"), Code::LOGIN_OUTAGE),
    (&[503], Starts("ldap operation failed: failed to connect"), Code::LOGIN_OUTAGE),
    (&[400], Is("invalid request ID"), Code::LOGIN_EXPIRED),
    (&[403], Starts("the code is wrong or was already used"), Code::MFA_CODE_WRONG),
    (&[403], Starts("too many wrong codes"), Code::MFA_LOCKED),
    (&[400], Starts("no second factor is set up"), Code::MFA_NOT_ENROLLED),
    (&[403], Starts("failed to satisfy enforcement"), Code::MFA_ENFORCEMENT_UNMET),
    (&[400], Is("`subject` does not exist"), Code::SUBJECT_NOT_FOUND),
    (&[400], Ends(SEARCH_GOES_ON), Code::SEARCH_GOES_ON),
    // Engines.
    (&[400], Starts("check-and-set parameter did not match"), Code::CAS_MISMATCH),
    (&[400], Starts("check-and-set parameter required"), Code::CAS_REQUIRED),
    (&[400], Starts("check-and-set parameter set to -1"), Code::POLICY_EXISTS),
    (&[400], Starts("somebody else has changed this at the same time"), Code::OVERTAKEN),
    (&[400], Is("alias does not point to the expected version"), Code::ALIAS_CAS_MISMATCH),
    (&[400], Starts("unknown role"), Code::UNKNOWN_ROLE),
    (&[400], Is("invalid lease"), Code::LEASE_NOT_FOUND),
    (&[400], Is("lease is not renewable"), Code::LEASE_NOT_RENEWABLE),
    (&[400], Starts("ttl is larger"), Code::TTL_TOO_LONG),
    (&[400], Ends("key not found"), Code::TRANSIT_KEY_NOT_FOUND),
    (&[400], Starts("unknown key type"), Code::UNKNOWN_KEY_TYPE),
    (&[400, 500], Has("missing 'context'"), Code::MISSING_CONTEXT),
    (&[400], Ends("message authentication failed"), Code::NOT_AUTHENTIC),
    // Vault's protocol gives many mistakes of the caller the status 500.
    (&[500], Is("internal error"), Code::INTERNAL),
    (&[500], AnyListed, Code::INVALID_FIELD),
];

const HINTS: &[(Pattern, Code)] = &[
    (Is(ENTITY_DISABLED), Code::ENTITY_DISABLED),
    (Is("a rule forbids it"), Code::RULE_FORBIDS),
    (Starts("an ACL policy "), Code::ACL_POLICY_DENIES),
    (Ends(" in an ACL policy"), Code::NEEDS_CAPABILITY),
];

const WARNINGS: &[(Pattern, Warning)] = &[
    (Starts("Endpoint ignored these unrecognized parameters"), Warning::ParametersIgnored),
    (Starts("Mount move has been queued"), Warning::MoveQueued),
    (Starts("No token found"), Warning::NoTokenFound),
    (Starts("TTL of"), Warning::TtlCapped),
    (Ends("`limit=none` lists all"), Warning::LeasesCut),
    (Has(SEARCH_GOES_ON), Warning::SearchGoesOn),
    (Has(NOT_ROTATED), Warning::NotRotated),
];

/// A warning on which a client acts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Warning {
    /// The endpoint does not know some parameters: see [`ignored_parameters`].
    ParametersIgnored,
    /// A mount is being moved. Every move has this warning.
    MoveQueued,
    /// A revocation found no token.
    NoTokenFound,
    /// The TTL is shorter than requested.
    TtlCapped,
    /// A list of leases is cut at its limit.
    LeasesCut,
    /// An incident has not yet compared all secrets of other stores.
    SearchGoesOn,
    /// An incident could not rotate a variable.
    NotRotated,
}

impl Warning {
    /// Whether `text` is this warning.
    pub fn matches(self, text: &str) -> bool {
        WARNINGS.iter().find(|(pattern, _)| pattern.matches(text, false)).is_some_and(|(_, warning)| *warning == self)
    }
}

/// The parameters that a warning lists as ignored; none if it is another warning.
pub fn ignored_parameters(warning: &str) -> Vec<&str> {
    let list = warning.split_once('[').filter(|_| Warning::ParametersIgnored.matches(warning));
    list.map(|(_, names)| names.trim_end_matches(']').split_whitespace().collect()).unwrap_or_default()
}

/// The harm that a message of `NEEDS_FORCE` describes.
pub(super) fn harm(message: &str) -> &str {
    message.strip_suffix(FORCE_SUFFIX).unwrap_or(message)
}

/// The type that a message of `UNKNOWN_MOUNT_TYPE` names, for display.
pub fn unknown_mount_type(message: &str) -> &str {
    message.split_once("catalog: ").and_then(|(_, kind)| kind.split([':', ',']).next()).unwrap_or_default()
}

/// The errors in one of Vault's lists, such as `2 errors occurred:`; `None` if the message is no such list.
fn listed(message: &str) -> Option<Vec<&str>> {
    let (head, items) = message.split_once(" occurred:\n\t* ")?;
    let (count, noun) = head.split_once(' ')?;
    let is_list = count.parse::<u32>().is_ok() && matches!(noun, "error" | "errors");
    is_list.then(|| items.split("\n\t* ").map(str::trim).collect())
}

pub(super) fn of_error(status: u16, messages: &[String]) -> Option<Code> {
    let mut errors = Vec::new();
    for message in messages {
        match listed(message) {
            Some(items) => errors.extend(items.into_iter().map(|item| (item, true))),
            None => errors.push((message.trim(), false)),
        }
    }

    let matches = |pattern: &Pattern| errors.iter().any(|(error, is_listed)| pattern.matches(error, *is_listed));
    ERRORS.iter().find(|(statuses, pattern, _)| statuses.contains(&status) && matches(pattern)).map(|row| row.2)
}

pub(super) fn of_hint(hint: &str) -> Option<Code> {
    HINTS.iter().find(|(pattern, _)| pattern.matches(hint, false)).map(|(_, code)| *code)
}

pub(super) fn approval_id(message: &str) -> Option<&str> {
    let (_, rest) = message.strip_prefix(APPROVAL_PREFIX)?.split_once("`keyward approvals approve ")?;
    rest.split_once('`').map(|(id, _)| id)
}

enum Pattern {
    Is(&'static str),
    Starts(&'static str),
    Ends(&'static str),
    /// Only for words that the server wraps in varying texts on both sides.
    Has(&'static str),
    /// The whole of an error in one of Vault's lists.
    Listed(&'static str),
    /// Any error in one of Vault's lists.
    AnyListed,
}

impl Pattern {
    fn matches(&self, text: &str, is_listed: bool) -> bool {
        match *self {
            Is(words) => text == words,
            Starts(words) => text.starts_with(words),
            Ends(words) => text.ends_with(words),
            Has(words) => text.contains(words),
            Listed(words) => is_listed && text == words,
            AnyListed => is_listed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(status: u16, message: &str) -> Option<Code> {
        of_error(status, &[message.to_owned()])
    }

    #[test]
    fn a_name_in_a_message_decides_nothing() {
        for name in ["leader", "there is no leader", "Vault is sealed", "invalid token", "taken before", "outage"] {
            assert_eq!(
                code(404, &format!("no handler for route \"{name}\". route entry not found.")),
                Some(Code::NO_ROUTE)
            );
            assert_eq!(code(400, &format!("unknown role: {name}")), Some(Code::UNKNOWN_ROLE));
            for status in [400, 403, 409, 500, 503] {
                assert_eq!(code(status, &format!("cannot read secret/{name}")), None, "{status} {name}");
            }
        }
    }

    #[test]
    fn denials_are_told_apart() {
        for (message, expected) in [
            ("permission denied", Code::CALLER_REJECTED),
            ("1 error occurred:\n\t* permission denied\n\n", Code::ACCESS_DENIED),
            ("2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n", Code::INVALID_TOKEN),
            ("permission denied: an incident blocks this role", Code::DENIED_WITH_REASON),
            ("1 error occurred:\n\t* permission denied: a verified ticket is required: a\n\n", Code::TICKET_UNVERIFIED),
        ] {
            assert_eq!(code(403, message), Some(expected), "{message}");
            assert_eq!(code(400, message), None, "{message}");
        }
    }

    #[test]
    fn every_row_can_be_reached() {
        for (statuses, pattern, expected) in ERRORS {
            let message = match pattern {
                Is(words) => (*words).to_owned(),
                Starts(words) => format!("{words}a"),
                Ends(words) | Has(words) => format!("a{words}"),
                Listed(words) => format!("1 error occurred:\n\t* {words}\n\n"),
                AnyListed => "1 error occurred:\n\t* a\n\n".to_owned(),
            };
            assert!(statuses.iter().all(|status| code(*status, &message) == Some(*expected)), "{message}");
        }
    }

    #[test]
    fn ignored_parameters_are_whole_names() {
        assert_eq!(
            ignored_parameters("Endpoint ignored these unrecognized parameters: [after limits]"),
            ["after", "limits"]
        );
        assert!(ignored_parameters("the list has [limit] items").is_empty());
    }
}
