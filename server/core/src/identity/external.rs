//! Callers without a login: OAuth access tokens (RFC 9068) and SPIFFE X.509-SVIDs.
//!
//! A verified credential becomes a [`Session`] of a batch token, which has no row either. The core knows the result
//! and the [deny lists](denied); `keyward-auth` supplies the [`Verify`] function.

pub mod denied;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::error::Message;
use keyward_crypto::Keyring;
use keyward_model::Id;
use keyward_node::tls::client::ClientCertificate;
use serde::{Deserialize, Serialize};

use crate::audit::token_name::ExternalName;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::request::Request;
pub use crate::request::is_jwt;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The error while the keys that a credential needs are being fetched.
pub const KEYS_WANTED: Refusal =
    Refusal::Unavailable(Message::new("the keys of the credential's issuer are being fetched; try again"));

/// The end of the key of every session without a login. A grant stores only that key.
const KEY_MARK: &[u8; 8] = b"external";

/// The verified claims of an access token or an SVID.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct External {
    /// `iss`, or `spiffe://` and the trust domain.
    pub issuer: String,
    /// `sub`, or the SPIFFE ID.
    pub subject: String,
    /// `client_id` or `azp`.
    pub client_id: Option<String>,
    /// `aud`.
    pub audience: Vec<String>,
    /// `jti`; `None` for an SVID.
    pub jti: Option<String>,
    /// `act.sub`: the party that acts for the subject.
    pub actor: Option<String>,
    /// The name in rules, unless the subject has an entity.
    pub principal: String,
    /// Whether the subject is a person.
    pub is_user: bool,
    /// The value of the issuer's `entity_claim`, if it maps callers to entities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Its names in row keys.
    pub ids: Ids,
}

/// Keyed hashes by which deny lists and leases refer to a credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ids {
    /// The issuer or the trust domain.
    pub issuer: Id,
    /// The subject at that issuer.
    pub subject: Id,
    /// The `jti` at that issuer, or the registration of an SVID.
    pub credential: Id,
    /// The client as a second subject, if the token is the client's own and has another subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Id>,
}

/// A credential that needs no login.
#[derive(Clone, Copy)]
pub enum Credential<'a> {
    /// The text of a JWT.
    AccessToken(&'a str),
    /// The chain of a connection.
    Certificate(&'a ClientCertificate),
}

/// How recent the issuer's keys must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    /// The caller can wait for a fetch that is due.
    Fresh,
    /// Any keys that are still usable will do.
    Cached,
}

/// The reason why a credential gives no session. A cause is for the log, and never contains the credential.
pub enum Rejection {
    /// The certificate is not of a configured trust domain.
    NotApplicable,
    /// It is not valid.
    Invalid(String),
    /// It is valid, but not for this tenant or this caller, who gets the refusal.
    Refused(Refusal, String),
    /// Keys are being fetched; the future ends with the fetch.
    KeysWanted(Pin<Box<dyn Future<Output = ()>>>),
    /// The server failed.
    Failed(Refusal),
}

/// Verifies a credential without waiting.
pub type Verify = fn(&Worker, Credential<'_>, Keys) -> Result<Arc<Session>, Rejection>;

/// The verifier of the registry.
#[derive(Debug, Default)]
pub(crate) struct Installed(pub(crate) Option<Verify>);

impl NodeState for Installed {
    fn is_shared() -> bool {
        true
    }
}

/// The key of the session of a credential: an access token, or the thumbprint of a certificate.
pub fn session_key(keyring: &Keyring, credential: &str) -> [u8; 32] {
    let mut key = keyring.token_hash(credential.as_bytes());
    key[32 - KEY_MARK.len()..].copy_from_slice(KEY_MARK);
    key
}

/// Whether this is a [`session_key`].
pub fn is_session_key(key: &[u8; 32]) -> bool {
    key.ends_with(KEY_MARK)
}

impl Ids {
    /// The id of an issuer or a trust domain.
    pub fn of_issuer(keyring: &Keyring, issuer: &str) -> Id {
        hash(keyring, "issuer", issuer, "")
    }

    /// The id of a subject.
    pub fn of_subject(keyring: &Keyring, issuer: &str, subject: &str) -> Id {
        hash(keyring, "subject", issuer, subject)
    }

    /// The id of an access token, or of the SVIDs of one registration.
    pub fn of_credential(keyring: &Keyring, issuer: &str, name: &str) -> Id {
        hash(keyring, "credential", issuer, name)
    }

    /// The ids of a credential with one subject.
    pub fn new(keyring: &Keyring, issuer: &str, subject: &str, credential: &str) -> Self {
        Self {
            issuer: Self::of_issuer(keyring, issuer),
            subject: Self::of_subject(keyring, issuer, subject),
            credential: Self::of_credential(keyring, issuer, credential),
            machine: None,
        }
    }

    /// The owner of the credential's leases, in which [`Ids::is_in_owner`] finds each id but `machine`.
    pub fn owner(&self) -> Vec<u8> {
        [self.issuer.0, self.subject.0, self.credential.0].concat()
    }

    /// Whether `owner` is an [`Ids::owner`] with this id.
    pub fn is_in_owner(owner: &[u8], id: Id) -> bool {
        matches!(owner.as_chunks::<16>(), (parts @ [_, _, _], []) if parts.contains(&id.0))
    }
}

fn hash(keyring: &Keyring, kind: &str, issuer: &str, name: &str) -> Id {
    let hash = keyring.accessor_hash(format!("external {kind} {} {issuer}{name}", issuer.len()).as_bytes());
    Id(std::array::from_fn(|index| hash[index]))
}

impl External {
    /// The caller in audit records.
    pub(crate) fn audit_name(&self) -> ExternalName {
        ExternalName {
            kind: if self.is_user { "user" } else { "workload" },
            method: if self.jti.is_some() { "jwt" } else { "mtls" },
            subject: self.subject.clone(),
            issuer: self.issuer.clone(),
            client_id: self.client_id.clone(),
            actor: self.actor.clone(),
        }
    }
}

impl<'a> Credential<'a> {
    /// The credential of a request that has no token of Keyward.
    pub fn of(request: &'a Request) -> Option<Self> {
        match request.token() {
            Some(token) => is_jwt(token).then_some(Self::AccessToken(token)),
            None => request.certificate.as_deref().map(Self::Certificate),
        }
    }
}

impl Worker {
    /// Verifies a credential.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub fn verify_external(&self, credential: Credential<'_>, keys: Keys) -> Result<Arc<Session>, Rejection> {
        self.app.state::<Installed>().0.map_or(Err(Rejection::NotApplicable), |verify| verify(self, credential, keys))
    }

    /// The session of a credential; `None` if it is not valid.
    pub(crate) fn external_session(&self, credential: Credential<'_>) -> Result<Option<Arc<Session>>, Refusal> {
        match self.verify_external(credential, Keys::Cached) {
            Ok(session) => Ok(Some(session)),
            Err(Rejection::NotApplicable | Rejection::Invalid(_) | Rejection::Refused(..)) => Ok(None),
            Err(Rejection::KeysWanted(_)) => Err(KEYS_WANTED),
            Err(Rejection::Failed(refusal)) => Err(refusal),
        }
    }

    /// The present session of a request's token or SVID, for a request that the enforcement point has authenticated.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn request_session(&self, request: &Request) -> Result<Option<Arc<Session>>, Refusal> {
        match (request.token(), &request.certificate) {
            (Some(token), _) => self.session(token),
            (None, Some(certificate)) => self.external_session(Credential::Certificate(certificate)),
            (None, None) => Ok(None),
        }
    }
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal)
    }
}

impl From<String> for Rejection {
    fn from(cause: String) -> Self {
        Self::Invalid(cause)
    }
}

impl fmt::Debug for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotApplicable => f.write_str("not applicable"),
            Self::Invalid(cause) | Self::Refused(_, cause) => f.write_str(cause),
            Self::KeysWanted(_) => f.write_str("keys are being fetched"),
            Self::Failed(refusal) => write!(f, "{refusal}"),
        }
    }
}
