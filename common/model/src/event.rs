//! Audit events. Each describes one request, denial or change, using references only.
//!
//! The schema (`keyward-audit/1`) is closed: only the fields here can reach the audit log. There is no field for a
//! value, token, path or key name; resources are identified by keyed references. Events borrow where possible, so
//! building one for a read does not allocate. The journal adds `stream`, `seq`, `prev`, `hash` and `node`.

mod details;

mod kind;

mod origin;

use std::borrow::Cow;
use std::net::IpAddr;

pub use details::{
    BreakGlass, Details, Egress, GrantUse, LeaseDetails, Obligation, Retention, Rollup, RotationStep, Slot,
};
pub use kind::EventKind;
pub use origin::OriginRef;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Entropy, Timestamp};

/// An audit event that has not yet been appended to a stream. `None` fields are omitted from the record.
#[derive(Clone, Debug)]
pub struct Event<'a> {
    /// Unique ID, which consumers use to deduplicate. Written as `ae_…`.
    pub id: Ulid,
    /// The server's time.
    pub ts: Timestamp,
    /// Event kind.
    pub event: EventKind,
    /// Event outcome.
    pub outcome: EventOutcome,
    /// Error code, for `deny` and `error`.
    pub code: Option<&'static str>,
    /// The tenant that owns the data.
    pub tenant_id: Option<Cow<'a, str>>,
    /// The caller, if identified.
    pub subject: Option<Subject<'a>>,
    /// How the caller authenticated.
    pub auth: Option<Auth<'a>>,
    /// Client IP address.
    pub source_ip: Option<IpAddr>,
    /// Request ID, as returned in the response.
    pub request_id: Option<Cow<'a, str>>,
    /// Requested action: `read`, `write`, `list` …
    pub action: Option<&'static str>,
    /// The API used: `vault`, `native`, `cli` …
    pub channel: Option<&'static str>,
    /// Keyed reference of the resource (`rr1.…`), never its path.
    pub resource_ref: Option<Cow<'a, str>>,
    /// Keyed reference of a key or version of the resource (`pr1.…`).
    pub pointer_ref: Option<Cow<'a, str>>,
    /// The provider that stores the resource, such as `keyward`.
    pub provider: Option<&'static str>,
    /// Secrets engine: `kv1`, `kv2`, `cubbyhole` …
    pub engine: Option<&'static str>,
    /// Version of the secret.
    pub kv_version: Option<u64>,
    /// The alias used to select the version.
    pub alias: Option<Cow<'a, str>>,
    /// Status of the version.
    pub version_status: Option<&'static str>,
    /// Source of the decision: `pdp`, `grant`, `guard` …
    pub decision_source: Option<&'static str>,
    /// Total latency in microseconds.
    pub latency_us: Option<u64>,
    /// The object affected by an administrative change.
    pub change: Option<ObjectChange<'a>>,
    /// The log entry that carries the change, when it is replicated.
    pub replicated: Option<RaftPosition>,
    /// Rarely used fields, boxed to keep read events small.
    pub details: Option<Box<Details<'a>>>,
}

impl Event<'_> {
    /// Creates an event with only the required fields.
    pub const fn new(id: Ulid, ts: Timestamp, event: EventKind, outcome: EventOutcome) -> Self {
        Self {
            id,
            ts,
            event,
            outcome,
            code: None,
            tenant_id: None,
            subject: None,
            auth: None,
            source_ip: None,
            request_id: None,
            action: None,
            channel: None,
            resource_ref: None,
            pointer_ref: None,
            provider: None,
            engine: None,
            kv_version: None,
            alias: None,
            version_status: None,
            decision_source: None,
            latency_us: None,
            change: None,
            replicated: None,
            details: None,
        }
    }
}

/// The caller of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subject<'a> {
    /// `token`, `user`, `workload`, `node` …
    pub kind: &'static str,
    /// A stable, non-secret identifier: an entity, an accessor's reference or a role.
    pub id: Cow<'a, str>,
    /// The party acting on the subject's behalf, if any.
    pub act: Option<Cow<'a, str>>,
    /// The client application.
    pub client_id: Option<Cow<'a, str>>,
    /// The issuer of the subject's identity.
    pub issuer: Option<Cow<'a, str>>,
}

impl<'a> Subject<'a> {
    /// Creates a subject with no delegation.
    pub const fn new(kind: &'static str, id: Cow<'a, str>) -> Self {
        Self { kind, id, act: None, client_id: None, issuer: None }
    }
}

/// How the subject authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Auth<'a> {
    /// `token`, `approle`, `dpop`, `mtls` …
    pub method: Cow<'a, str>,
    /// Whether a second factor was verified.
    pub mfa: bool,
    /// First 16 octets of the SHA-256 of the token's id: for an opaque token, of its accessor. Never of the token itself.
    pub token_jti_hash: Option<[u8; 16]>,
    /// Seconds since the second factor was verified.
    pub mfa_age_s: Option<u64>,
    /// Thumbprint of the caller's proof-of-possession key (RFC 9449).
    pub cnf_jkt: Option<Cow<'a, str>>,
    /// Thumbprint of the caller's certificate (RFC 8705).
    pub x5t_s256: Option<Cow<'a, str>>,
    /// The credential's scopes.
    pub scopes: Vec<Cow<'a, str>>,
    /// The origins of the credential, which end with its own.
    pub origins: &'a [OriginRef],
}

impl<'a> Auth<'a> {
    /// Creates an `Auth` with only `method` set.
    pub const fn new(method: Cow<'a, str>) -> Self {
        Self {
            method,
            mfa: false,
            token_jti_hash: None,
            mfa_age_s: None,
            cnf_jkt: None,
            x5t_s256: None,
            scopes: Vec::new(),
            origins: &[],
        }
    }
}

/// The object affected by an administrative change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectChange<'a> {
    /// The object's kind (`mount`, `policy`, `keyring`, `token` …), and its name unless that is a path.
    pub object: Cow<'a, str>,
    /// The operation on it, such as `delete` or `suspend`.
    pub verb: Option<&'static str>,
    /// Its keyed reference, with its encrypted name. The server makes it, so it is neither escaped nor truncated.
    pub reference: Option<Cow<'a, str>>,
    /// SHA-256 of the object's text before the change, unless the text is secret.
    pub before_sha256: Option<[u8; 32]>,
    /// SHA-256 of the text after the change.
    pub after_sha256: Option<[u8; 32]>,
    /// Approvers of the change.
    pub approvers: Vec<Cow<'a, str>>,
}

impl<'a> ObjectChange<'a> {
    /// Creates a change with no hashes or approvers.
    pub const fn new(object: Cow<'a, str>) -> Self {
        Self { object, verb: None, reference: None, before_sha256: None, after_sha256: None, approvers: Vec::new() }
    }
}

/// A position in the replicated log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftPosition {
    /// Raft term.
    pub term: u64,
    /// Raft index.
    pub index: u64,
}

/// The outcome of an audited operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventOutcome {
    /// The operation succeeded.
    Success,
    /// The operation was denied.
    Deny,
    /// The operation failed.
    Error,
    /// The operation is about to run. The record is durable before the operation takes effect.
    Intent,
}

impl EventOutcome {
    /// The outcome's name in a record.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Deny => "deny",
            Self::Error => "error",
            Self::Intent => "intent",
        }
    }

    /// The outcome of this name; `None` for one that another release records.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Success, Self::Deny, Self::Error, Self::Intent].into_iter().find(|outcome| outcome.name() == name)
    }
}

/// Crockford's base 32 alphabet.
const BASE32: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// A ULID: 48 bits of milliseconds since 1970, then 80 random bits. Its text sorts by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ulid(pub u128);

impl Ulid {
    /// Generates a ULID for time `at`. Times before 1970 are clamped to 1970.
    pub fn new(at: Timestamp, entropy: &dyn Entropy) -> Self {
        let mut random = [0; 10];
        entropy.fill(&mut random);
        Self::from_parts(at, random)
    }

    /// Builds a ULID from time `at` and 80 random bits.
    pub fn from_parts(at: Timestamp, random: [u8; 10]) -> Self {
        let millis = u64::try_from(at.0 / 1_000_000).unwrap_or(0);
        let mut bytes = [0; 16];
        bytes[..6].copy_from_slice(&millis.to_be_bytes()[2..]);
        bytes[6..].copy_from_slice(&random);
        Self(u128::from_be_bytes(bytes))
    }

    /// Parses the output of [`Ulid::text`]. Returns `None` for anything else, including lower case.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.bytes().map(|c| BASE32.iter().position(|digit| *digit == c));
        let first = text.bytes().next()?;
        if text.len() != 26 || first > b'7' {
            return None;
        }
        digits.into_iter().try_fold(0u128, |all, digit| Some((all << 5) | digit? as u128)).map(Self)
    }

    /// The 26 characters of Crockford's base 32.
    pub fn text(self) -> [u8; 26] {
        let mut out = [0; 26];
        let mut rest = self.0;
        for c in out.iter_mut().rev() {
            *c = BASE32[(rest & 31) as usize];
            rest >>= 5;
        }
        out
    }
}

impl Serialize for Ulid {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&String::from_utf8_lossy(&self.text()))
    }
}

impl<'de> Deserialize<'de> for Ulid {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(from)?;
        Self::parse(&text).ok_or_else(|| Error::custom("not a ULID"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededEntropy;

    #[test]
    fn ulid_encodes_time_and_randomness() {
        // The example timestamp from the ULID specification.
        let ulid = Ulid::from_parts(Timestamp(1_469_918_176_385_000_000), [0xff; 10]);
        assert_eq!(ulid.text(), *b"01ARYZ6S41ZZZZZZZZZZZZZZZZ");
        assert_eq!(Ulid(0).text(), [b'0'; 26]);
        assert_eq!(Ulid::parse("01ARYZ6S41ZZZZZZZZZZZZZZZZ"), Some(ulid));
        for wrong in ["", "01ARYZ6S41ZZZZZZZZZZZZZZZ", "81ARYZ6S41ZZZZZZZZZZZZZZZZ", "01ARYZ6S41zzzzzzzzzzzzzzzz"] {
            assert_eq!(Ulid::parse(wrong), None, "{wrong}");
        }
        let entropy = SeededEntropy::new(1);
        let at = Timestamp(1_700_000_000_000_000_000);
        let a = Ulid::new(at, &entropy);
        let b = Ulid::new(at, &entropy);
        assert_ne!(a, b);
        assert_eq!(a.text()[..10], b.text()[..10]);
        assert!(a < Ulid::new(at.plus_seconds(1), &entropy));
    }
}
