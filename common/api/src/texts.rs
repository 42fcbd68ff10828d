//! Parts of the server's messages that clients search for, because errors on Vault's paths have no code.
//!
//! Released clients have these texts compiled in, so none may change. `tests/suites/api/texts.rs` pins them.

// Whether a write may be repeated.

/// 503, at the start: the write may have been applied.
pub const OUTCOME_UNKNOWN: &str = "it is not known whether this was done";
/// 503, at the start: the write can be sent without its key.
pub const IDEMPOTENCY_LIMIT: &str = "too many writes with an Idempotency-Key are remembered";
/// 409: the write with this idempotency key was applied.
pub const TAKEN_BEFORE: &str = "taken before";
/// The request had no effect.
pub const NOTHING_CHANGED: &str = "nothing was changed";
/// The request had no effect.
pub const NOTHING_DONE: &str = "nothing was done";
/// 409, at the end: what precedes it is the harm that the request would do.
pub const NEEDS_FORCE: &str = "; nothing was changed, and only `force` overrides this";
/// An external store may have made the change, and knows no idempotency key.
pub const STORE_UNCONFIRMED: &str = "the store did not confirm the change";

// The state of the server.

/// 503, the whole message: the node is sealed or not initialised.
pub const SEALED: &str = "Vault is sealed";
/// 503: in [`SEALED`], and in the title of that code.
pub const ANY_SEALED: &str = "sealed";
/// 503: the request was not started.
pub const NO_LEADER: &str = "there is no leader";
/// In every error about the leader. A read can be repeated.
pub const ANY_LEADER: &str = "leader";
/// 503: in [`NO_LEADER`], and if no leader has the settings that a node lacks.
pub const ANY_NO_LEADER: &str = "no leader";
/// 503: a voter could serve the request.
pub const REPLICA_CUT_OFF: &str = "this replica is cut off";
/// 429: a quota, as opposed to a lockout.
pub const RATE_LIMIT: &str = "rate limit";
/// 503: the node cannot record the request.
pub const AUDIT_UNWRITABLE: &str = "audit record could not be written";
/// 503: a required sink has stopped the node.
pub const AUDIT_SINK_DOWN: &str = "an audit sink is down";
/// 500, the whole message: the cause is only in the log. With another message, a 500 is a mistake in the request.
pub const INTERNAL_ERROR: &str = "internal error";
/// 400: the cluster's upgrade is not finished.
pub const NEEDS_FORMAT: &str = "needs format";
/// 400: the node has data, or is joining a cluster.
pub const ALREADY_INITIALIZED: &str = "already initialized";
/// 400: the key material of an unseal is wrong.
pub const KEYS_UNDECRYPTABLE: &str = "failed to decrypt keys from storage";
/// 400: the key material for a new root token is wrong.
pub const ROOT_GENERATION_ABORTED: &str = "root generation aborted";
/// 400: the key material for a change of keys is wrong.
pub const ROOT_KEY_UNREADABLE: &str = "failed to read root key";

// Paths and parameters.

/// 404: nothing is mounted at the path.
pub const NO_ROUTE: &str = "no handler for route";
/// 404: the mount has no such path.
pub const UNSUPPORTED_PATH: &str = "unsupported path";
/// 403: there is no such mount, or the token may do nothing there.
pub const PREFLIGHT: &str = "preflight";
/// 400: the server has no such engine or login method.
pub const NO_PLUGIN: &str = "plugin not found in the catalog";
/// 400: the path of a new mount is taken.
pub const ALREADY_IN_USE: &str = "already in use";
/// The start of the warning that every move of a mount has.
pub const MOVE_QUEUED: &str = "Mount move has been queued";
/// 400: the endpoint does not take a parameter.
pub const UNKNOWN_PARAMETER: &str = "unknown parameter";
/// In the warning that lists ignored parameters.
pub const UNRECOGNIZED: &str = "unrecognized";
/// The JSON of the body is over a limit.
pub const TOO_COMPLEX: &str = "high complexity";

// Tokens and logins.

/// 403: the token is not valid, or lacks a right.
pub const PERMISSION_DENIED: &str = "permission denied";
/// Around a single error of a handler, such as a denial by policy.
pub const ONE_ERROR: &str = "error occurred";
/// 403: the caller's token is not valid.
pub const INVALID_TOKEN: &str = "invalid token";
/// 403, the whole message: the token to look up is not valid.
pub const BAD_TOKEN: &str = "bad token";
/// 403, at the start: the rest names the right that is lacking.
pub const NEEDS_RIGHT: &str = "permission denied: this needs";
/// 403: the end of the hint that names a lacking capability.
pub const IN_ACL_POLICY: &str = "in an ACL policy";
/// 403, the whole hint: a rule forbids the request, and the caller can supply nothing that lifts it.
pub const RULE_FORBIDS: &str = "a rule forbids it";
/// 400: the token lacks `sudo`.
pub const NEEDS_SUDO: &str = "sudo privileges required";
/// 403: the token lacks a scope.
pub const INSUFFICIENT_SCOPE: &str = "insufficient scope";
/// 401: the request has no proof.
pub const BOUND_TO_KEY: &str = "the token is bound to a key";
/// 401: the connection has another certificate, or none.
pub const BOUND_TO_CERTIFICATE: &str = "the token is bound to a certificate";
/// 401: the secret's class needs a bound token.
pub const NEEDS_BINDING: &str = "needs a token that is bound";
/// 401: in the title of `USE_DPOP_NONCE`.
pub const DPOP_NONCE_NEEDED: &str = "DPoP proof needs the nonce";
/// 401: in the title of `INVALID_DPOP_PROOF`.
pub const DPOP_PROOF_INVALID: &str = "DPoP proof is not valid";
/// 400: it has expired, or was opened.
pub const INVALID_WRAPPING_TOKEN: &str = "wrapping token is not valid or does not exist";
/// The start of the warning that an accessor revoked nothing.
pub const NO_TOKEN_FOUND: &str = "No token found";
/// 500: the token's role was deleted.
pub const ROLE_GONE: &str = "does not exist during renewal";
/// 400: a failed login with `userpass`.
pub const WRONG_PASSWORD: &str = "invalid username or password";
/// 400: a failed login with `ldap`.
pub const WRONG_LDAP_PASSWORD: &str = "invalid credentials";
/// 400: a failed login with `approle`.
pub const WRONG_SECRET_ID: &str = "invalid role or secret ID";
/// 400: the role needs a secret id.
pub const MISSING_SECRET_ID: &str = "missing secret_id";
/// 403: the second factor of a login was refused.
pub const ENFORCEMENT_UNMET: &str = "failed to satisfy enforcement";
/// 503: a service that the login needs is down.
pub const OUTAGE: &str = "outage";
/// 400: no login waits for this second factor.
pub const LOGIN_EXPIRED: &str = "invalid request ID";
/// 400, the whole detail: a question about access names nobody.
pub const NO_SUBJECT: &str = "`subject` does not exist";

// Tenants and regions.

/// 403 or 404: there is no such tenant, or the token belongs to another.
pub const NAMESPACE_NOT_FOUND: &str = "namespace not found";
/// 403: in the title of `TENANT_SUSPENDED`.
pub const TENANT_SUSPENDED: &str = "tenant is suspended";
/// 400: the path belongs to the cluster.
pub const ROOT_NAMESPACE_ONLY: &str = "only available in root namespace";
/// 400: the path takes no namespace.
pub const NOT_IN_NAMESPACES: &str = "unavailable in namespaces";
/// 403: this replica does not serve the mount.
pub const OTHER_REGIONS: &str = "limited to other regions";

// Engines.

/// In every error about the version that a write expects.
pub const ANY_CAS: &str = "check-and-set";
/// 400: the current version is another.
pub const CAS_MISMATCH: &str = "check-and-set parameter did not match";
/// 400: the write must name the version that it replaces.
pub const CAS_REQUIRED: &str = "check-and-set parameter required";
/// 400: the policy to create exists.
pub const CAS_EXISTS: &str = "check-and-set parameter set to -1";
/// 400: the object has changed since the read that the write rests on.
pub const OVERTAKEN: &str = "somebody else has changed this at the same time: read it again, and repeat your change";
/// 400: the alias was moved.
pub const ALIAS_MISMATCH: &str = "does not point to the expected version";
/// The error comes from an external store.
pub const ANY_STORE: &str = "the store ";
/// 405: the external store lacks the operation.
pub const STORE_CANNOT: &str = "the store cannot";
/// 400: the engine has no such role.
pub const UNKNOWN_ROLE: &str = "unknown role";
/// 400, the whole message: there is no such lease.
pub const INVALID_LEASE: &str = "invalid lease";
/// In the warning that a list of leases is cut.
pub const ALL_LEASES: &str = "limit=none";
/// 400: also for a token.
pub const NOT_RENEWABLE: &str = "lease is not renewable";
/// 400: the SSH role allows less.
pub const TTL_TOO_LONG: &str = "ttl is larger";
/// 400: there is no such transit key.
pub const KEY_NOT_FOUND: &str = "key not found";
/// 400: no transit key of this type can be made.
pub const UNKNOWN_KEY_TYPE: &str = "unknown key type";
/// 400: the transit key is derived.
pub const MISSING_CONTEXT: &str = "missing 'context'";
/// 400: the key does not open the ciphertext.
pub const NOT_AUTHENTIC: &str = "message authentication failed";
/// 403, the whole detail: a copy would lower the classification of a value.
pub const CLASSIFIED_LOWER: &str = "the secret at the destination is classified lower than the source: raise it first";
