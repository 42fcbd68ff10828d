//! Proof of possession, by DPoP (RFC 9449) or a client certificate (RFC 8705).
//!
//! A proof is accepted only by the process that issued its nonce ([`proofs`]), and only once. Requests with a proof are
//! forwarded to the leader, so a client need not know which node issued the nonce.

pub mod address;

pub mod proofs;

use std::cell::RefCell;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use keyward_dpop::{Expected, Failure, verify};
use keyward_model::event::EventKind;
use keyward_wire::answer::Answer;

pub use self::address::address;
use self::proofs::NotTaken;
use crate::audit::record::Facts;
use crate::audit::token_name::SessionName;
use crate::error::{Problem, Refusal};
use crate::identity::sender::proofs::Proofs;
use crate::request::Request;
use crate::request::evidence::{Evidence, PROOF, Sender, authorizations};
use crate::runtime::worker::Worker;

/// The response header with the nonce for the next proofs.
pub const NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

const TOKEN_BESIDE: &str = "with a DPoP proof, the token is sent once, as `Authorization: DPoP <token>`";
const OTHER_ADDRESS: &str = "this server does not recognise this host and port: they are missing in its \
                             certificate, and in enforcement.public_base_urls";

/// Verifies the sender of a request with a valid token. A proof is optional, but an invalid one is rejected.
///
/// # Errors
/// The proof is missing, is for another request, needs a new nonce, or was replayed.
pub fn prove(worker: &Worker, request: &Request, facts: &RefCell<Facts>) -> Result<Sender, Refusal> {
    let x5t = request.certificate.as_ref().map(|certificate| certificate.thumbprint());
    let sender = match (&request.evidence, x5t) {
        (None, None) => return Ok(Sender::Unbound),
        (None, Some(x5t)) => Sender::Certificate(x5t.into()),
        (Some(evidence), _) => evidence.outcome.get_or_init(|| judge(worker, request, evidence, facts)).clone()?,
    };
    // Copy the audit id for this request, so that the token's other requests are unaffected.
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
    let proofs = worker.app.state::<Proofs>();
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

/// Returns the token that a proof applies to. It must be the only one, or the proof would be ambiguous.
fn one_token(headers: &HeaderMap) -> Result<&str, Refusal> {
    let mut tokens = authorizations(headers);
    let is_beside = headers.get("x-vault-token").is_some_and(|token| !token.is_empty());
    match (tokens.next().flatten(), tokens.next()) {
        (Some(token), None) if !is_beside => Ok(token.trim()),
        _ => Err(Refusal::explained(Problem::MULTIPLE_AUTH_METHODS, TOKEN_BESIDE)),
    }
}

/// Adds a nonce to the response if the sender needs one.
pub fn with_nonce(request: &Request, mut answer: Answer) -> Answer {
    let nonce = request.evidence.as_ref().and_then(|evidence| evidence.next_nonce.get());
    if let Some(nonce) = nonce.and_then(|nonce| HeaderValue::from_str(nonce).ok()) {
        answer.headers.push((NONCE, nonce));
    }
    answer
}

/// Omits the address, which may name a secret.
impl std::fmt::Debug for Evidence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Evidence").field("method", &self.method).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    fn fields(fields: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn proof_requires_exactly_one_token() {
        for (sent, token) in [
            (&[("authorization", "DPoP a"), ("dpop", "p")][..], Some("a")),
            (&[("authorization", "DPoP a"), ("x-vault-token", "")], Some("a")),
            (&[("authorization", "DPoP a"), ("x-vault-token", "a")], None),
            (&[("authorization", "DPoP a"), ("authorization", "DPoP a")], None),
            (&[("authorization", "Bearer a"), ("authorization", "DPoP a")], None),
            (&[("authorization", "DPoP a"), ("authorization", "Basic a")], None),
            (&[("authorization", "Bearer a"), ("dpop", "p")], None),
            (&[("x-vault-token", "a"), ("dpop", "p")], None),
            (&[("dpop", "p")], None),
        ] {
            let headers = fields(sent);
            assert!(Evidence::find(&Method::GET, &headers, || None).is_some(), "{sent:?}");
            assert_eq!(one_token(&headers).ok(), token, "{sent:?}");
        }
        for sent in [&[][..], &[("x-vault-token", "a")], &[("authorization", "Bearer a"), ("authorization", "Basic a")]]
        {
            assert!(Evidence::find(&Method::GET, &fields(sent), || None).is_none(), "{sent:?}");
        }
    }
}
