//! Who sends a request, as far as they proved it: by a DPoP proof (RFC 9449) or a client certificate (RFC 8705).
//!
//! A proof has a nonce that the process gave which takes it ([`proofs`]), so that one proof is taken once. Requests with a
//! proof go to the leader: a client need not care which node gave it the nonce.

mod address;

pub mod proofs;

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use keyward_dpop::{Expected, Failure, Url, verify};
use keyward_model::event::EventKind;
use keyward_policy::grant::Grant;
use keyward_wire::answer::Answer;

pub use self::address::address;
use self::proofs::NotTaken;
use crate::core::app::Worker;
use crate::core::record::Facts;
use crate::core::refusal::{Problem, Refusal};
use crate::core::request::{Request, proven_token};
use crate::core::token::SessionName;

/// The field that a proof comes in.
const PROOF: HeaderName = HeaderName::from_static("dpop");
/// The field of an answer with the nonce for the next proofs.
const NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

const TOKEN_BESIDE: &str = "with a DPoP proof, the token is sent once, as `Authorization: DPoP <token>`";
const OTHER_ADDRESS: &str = "this server does not know that it goes by this host and port: they are missing in its \
                             certificate, and in enforcement.public_base_urls";

/// What the sender of a request proved beside its token.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Sender {
    /// Nothing.
    #[default]
    Unbound,
    /// That it holds the key with this thumbprint. A proof takes precedence over a certificate.
    Key(Box<str>),
    /// That it holds the key of the certificate with this thumbprint, whoever issued it.
    Certificate(Box<str>),
}

impl Sender {
    /// As rules see it.
    pub fn proof(&self) -> keyward_cedar::Sender {
        match self {
            Self::Unbound => keyward_cedar::Sender::Unbound,
            Self::Key(_) => keyward_cedar::Sender::Dpop,
            Self::Certificate(_) => keyward_cedar::Sender::Mtls,
        }
    }

    /// Thumbprint of its key.
    pub fn jkt(&self) -> Option<&str> {
        if let Self::Key(jkt) = self { Some(jkt) } else { None }
    }

    /// Thumbprint of its certificate.
    pub fn x5t(&self) -> Option<&str> {
        if let Self::Certificate(x5t) = self { Some(x5t) } else { None }
    }

    /// Whether it proved what `grant` is bound to. A certificate does not hinder the use of an unbound grant: clients present
    /// theirs on every connection.
    pub fn fits(&self, grant: &Grant) -> bool {
        grant.jkt.as_deref() == self.jkt() && grant.x5t.as_deref().is_none_or(|bound| self.x5t() == Some(bound))
    }
}

/// What a request shows for a proof, and what came of it. Few requests have any.
pub struct Evidence {
    method: Method,
    /// Where the client sent the request. `None`: to a name that is not this server's.
    address: Option<Url>,
    /// A request may be looked at more than once, and its proof is taken once.
    outcome: OnceCell<Result<Sender, Refusal>>,
    /// What the answer gives for the next proofs.
    next_nonce: OnceCell<String>,
}

impl Evidence {
    /// Of a request with a proof, or with a token that needs one. `address` says where the client sent it.
    pub fn find(method: &Method, headers: &HeaderMap, address: impl FnOnce() -> Option<Url>) -> Option<Rc<Self>> {
        if !headers.contains_key(PROOF) && !authorizations(headers).any(|token| token.is_some()) {
            return None;
        }
        let (outcome, next_nonce) = (OnceCell::new(), OnceCell::new());
        Some(Rc::new(Self { method: method.clone(), address: address(), outcome, next_nonce }))
    }

    /// Where the client sent the request, for another node that is to judge the proof.
    pub fn address(&self) -> Option<&Url> {
        self.address.as_ref()
    }
}

/// What the sender of a request with a valid token proved. Nobody need prove anything; who tries and fails is refused.
///
/// # Errors
/// The proof is missing, is not for this request, needs another nonce, or was taken before.
pub fn prove(worker: &Worker, request: &Request, facts: &RefCell<Facts>) -> Result<Sender, Refusal> {
    let x5t = request.certificate.as_ref().map(|certificate| certificate.thumbprint());
    let sender = match (&request.evidence, x5t) {
        (None, None) => return Ok(Sender::Unbound),
        (None, Some(x5t)) => Sender::Certificate(x5t.into()),
        (Some(evidence), _) => evidence.outcome.get_or_init(|| judge(worker, request, evidence, facts)).clone()?,
    };
    // A name of its own for this request: the others of the token pay nothing.
    if let Some(name) = &mut facts.borrow_mut().token {
        *name = Arc::new(SessionName {
            jkt: sender.jkt().map(str::to_owned),
            x5t: x5t.map(str::to_owned),
            ..SessionName::clone(name)
        });
    }
    Ok(sender)
}

fn judge(worker: &Worker, request: &Request, evidence: &Evidence, facts: &RefCell<Facts>) -> Result<Sender, Refusal> {
    let proofs = &worker.app.proofs;
    let refused = |failure: Failure| {
        proofs.note(failure);
        tracing::debug!(request.id = %request.id, step = failure.step(), "a DPoP proof was refused");
        match failure {
            Failure::NoNonce => {
                evidence.next_nonce.get_or_init(|| proofs.nonce());
                Refusal::Problem(Problem::USE_DPOP_NONCE)
            }
            Failure::OtherKey => Refusal::Problem(Problem::INVALID_TOKEN),
            _ => Refusal::Problem(Problem::INVALID_DPOP_PROOF),
        }
    };
    let token = one_token(&request.headers)?;
    let mut fields = request.headers.get_all(PROOF).iter();
    let (Some(proof), None) = (fields.next(), fields.next()) else { return Err(refused(Failure::Field)) };
    let url = evidence.address().ok_or(Refusal::explained(Problem::MISDIRECTED_REQUEST, OTHER_ADDRESS))?;
    let expected = Expected { method: evidence.method.as_str(), url, token, jkt: None };
    let proof = verify(proof.as_bytes(), &expected, request.received).map_err(refused)?;
    match proofs.take(&proof, request.id) {
        Ok(is_due) => {
            if is_due {
                evidence.next_nonce.get_or_init(|| proofs.nonce());
            }
            Ok(Sender::Key(proof.jkt.into()))
        }
        Err(NotTaken::Nonce) => Err(refused(Failure::NoNonce)),
        Err(NotTaken::Again) => {
            facts.borrow_mut().kind = EventKind::ReplayDetected;
            Err(Refusal::Problem(Problem::INVALID_DPOP_PROOF))
        }
        Err(NotTaken::Full) => Err(Refusal::Problem(Problem::REPLAY_STORE_FULL)),
    }
}

/// The token that a proof goes with. It is the only one, or it would not be clear what was proved.
fn one_token(headers: &HeaderMap) -> Result<&str, Refusal> {
    let mut tokens = authorizations(headers);
    let is_beside = headers.get("x-vault-token").is_some_and(|token| !token.is_empty());
    match (tokens.next().flatten(), tokens.next()) {
        (Some(token), None) if !is_beside => Ok(token.trim()),
        _ => Err(Refusal::explained(Problem::MULTIPLE_AUTH_METHODS, TOKEN_BESIDE)),
    }
}

/// Each `Authorization` field: the token in it, if it says that a proof comes with it.
fn authorizations(headers: &HeaderMap) -> impl Iterator<Item = Option<&str>> {
    headers.get_all(header::AUTHORIZATION).iter().map(|value| value.to_str().ok().and_then(proven_token))
}

/// The answer to a request, with a nonce where its sender needs one.
pub fn with_nonce(request: &Request, mut answer: Answer) -> Answer {
    let nonce = request.evidence.as_ref().and_then(|evidence| evidence.next_nonce.get());
    if let Some(nonce) = nonce.and_then(|nonce| HeaderValue::from_str(nonce).ok()) {
        answer.headers.push((NONCE, nonce));
    }
    answer
}

/// Without the address, which may name a secret.
impl std::fmt::Debug for Evidence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Evidence").field("method", &self.method).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
