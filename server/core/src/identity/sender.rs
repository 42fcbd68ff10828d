//! Proof of possession, by DPoP (RFC 9449) or a client certificate (RFC 8705).
//!
//! A proof is accepted only by the process that issued its nonce ([`proofs`]), and only once. Requests with a proof are
//! forwarded to the leader, so a client need not know which node issued the nonce.

pub mod address;

mod binding;

pub mod proofs;

use std::cell::RefCell;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use keyward_dpop::{Expected, Failure, verify};
use keyward_model::event::EventKind;
use keyward_wire::response::ApiResponse;

pub use self::address::address;
pub use self::binding::Binding;
use self::proofs::ProofRejection;
use crate::audit::record::AuditContext;
use crate::audit::token_name::TokenAuditId;
use crate::error::{Problem, Refusal};
use crate::identity::sender::proofs::Proofs;
use crate::request::Request;
use crate::request::evidence::{DPOP_HEADER, DpopContext, Sender, authorizations};
use crate::runtime::worker::Worker;

/// The response header with the nonce for the next proofs.
pub const NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

const MULTIPLE_TOKENS: &str = "with a DPoP proof, the token is sent once, as `Authorization: DPoP <token>`";
const UNKNOWN_ADDRESS: &str = "this server does not recognise this host and port: they are missing in its \
                             certificate, and in enforcement.public_base_urls";

/// Verifies the sender of a request with a valid token. A proof is optional unless the token has a `binding`, but an
/// invalid one is rejected.
///
/// # Errors
/// The proof is missing, is for another request, needs a new nonce, or was replayed.
pub fn prove(
    worker: &Worker,
    request: &Request,
    binding: Option<&Binding>,
    audit: &RefCell<AuditContext>,
) -> Result<Sender, Refusal> {
    if let Some(binding) = binding {
        binding.check(request)?;
    }

    let x5t = request.certificate.as_ref().map(|certificate| certificate.thumbprint());
    let sender = match (&request.dpop, x5t) {
        (None, None) => return Ok(Sender::Unbound),
        (None, Some(x5t)) => Sender::Certificate(x5t.into()),
        (Some(evidence), _) => {
            evidence.outcome.get_or_init(|| verify_proof(worker, request, evidence, binding, audit)).clone()?
        }
    };

    // Copy the audit id for this request, so that the token's other requests are unaffected.
    if let Some(name) = &mut audit.borrow_mut().token {
        *name = Arc::new(TokenAuditId {
            jkt: sender.jkt().map(str::to_owned),
            x5t: x5t.map(str::to_owned),
            ..TokenAuditId::clone(name)
        });
    }

    Ok(sender)
}

fn verify_proof(
    worker: &Worker,
    request: &Request,
    evidence: &DpopContext,
    binding: Option<&Binding>,
    audit: &RefCell<AuditContext>,
) -> Result<Sender, Refusal> {
    let proofs = worker.app.state::<Proofs>();
    let reject = |failure: Failure| {
        proofs.count_failure(failure);
        tracing::debug!(request.id = %request.id, step = failure.step(), "a DPoP proof was refused");
        match failure {
            Failure::NoNonce => {
                evidence.next_nonce.get_or_init(|| proofs.nonce());
                Refusal::Problem(Problem::USE_DPOP_NONCE)
            }
            Failure::KeyMismatch => Refusal::Problem(Problem::INVALID_TOKEN),
            _ => Refusal::Problem(Problem::INVALID_DPOP_PROOF),
        }
    };

    let token = single_token(&request.headers)?;
    let mut fields = request.headers.get_all(DPOP_HEADER).iter();
    let (Some(proof), None) = (fields.next(), fields.next()) else { return Err(reject(Failure::Field)) };
    let url =
        evidence.address().ok_or_else(|| Refusal::Described(Problem::MISDIRECTED_REQUEST, UNKNOWN_ADDRESS.into()))?;
    let expected = Expected { method: evidence.method.as_str(), url, token, jkt: binding.and_then(Binding::jkt) };
    let proof = verify(proof.as_bytes(), &expected, request.received).map_err(reject)?;
    match proofs.accept(&proof, request.id) {
        Ok(needs_nonce) => {
            if needs_nonce {
                evidence.next_nonce.get_or_init(|| proofs.nonce());
            }
            Ok(Sender::Key(proof.jkt.into()))
        }
        Err(ProofRejection::Nonce) => Err(reject(Failure::NoNonce)),
        Err(ProofRejection::Replayed) => {
            audit.borrow_mut().kind = EventKind::ReplayDetected;
            Err(Refusal::Problem(Problem::INVALID_DPOP_PROOF))
        }
        Err(ProofRejection::Full) => Err(Refusal::Problem(Problem::REPLAY_STORE_FULL)),
    }
}

/// Returns the token that a proof applies to. It must be the only one, or the proof would be ambiguous.
fn single_token(headers: &HeaderMap) -> Result<&str, Refusal> {
    let mut tokens = authorizations(headers);
    let has_vault_token = headers.get("x-vault-token").is_some_and(|token| !token.is_empty());
    match (tokens.next().flatten(), tokens.next()) {
        (Some(token), None) if !has_vault_token => Ok(token.trim()),
        _ => Err(Refusal::explained(Problem::MULTIPLE_AUTH_METHODS, MULTIPLE_TOKENS)),
    }
}

/// Adds a nonce to the response if the sender needs one.
pub fn with_nonce(request: &Request, mut response: ApiResponse) -> ApiResponse {
    let nonce = request.dpop.as_ref().and_then(|evidence| evidence.next_nonce.get());
    if let Some(nonce) = nonce.and_then(|nonce| HeaderValue::from_str(nonce).ok()) {
        response.headers.push((NONCE, nonce));
    }
    response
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
            assert!(DpopContext::find(&Method::GET, &headers, || None).is_some(), "{sent:?}");
            assert_eq!(single_token(&headers).ok(), token, "{sent:?}");
        }
        for sent in [&[][..], &[("x-vault-token", "a")], &[("authorization", "Bearer a"), ("authorization", "Basic a")]]
        {
            assert!(DpopContext::find(&Method::GET, &fields(sent), || None).is_none(), "{sent:?}");
        }
    }
}
