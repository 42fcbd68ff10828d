//! The inputs for verifying the DPoP proof of a request (RFC 9449).

use std::cell::OnceCell;
use std::rc::Rc;

use http::{HeaderMap, HeaderName, Method, header};
use keyward_dpop::Url;
use keyward_policy::grant::Grant;

use crate::error::Refusal;
use crate::request::dpop_token;
/// The header that carries a proof.
pub(crate) const DPOP_HEADER: HeaderName = HeaderName::from_static("dpop");

/// The DPoP inputs of a request and their verification result. Absent on most requests.
#[derive(Clone)]
pub struct DpopContext {
    pub(crate) method: Method,
    /// The request URL; `None` if its host is not one of this server's names.
    pub(crate) address: Option<Url>,
    /// Cached, because a request may be checked repeatedly but its proof is accepted only once.
    pub(crate) outcome: OnceCell<Result<Sender, Refusal>>,
    /// The nonce to return for the next proofs.
    pub(crate) next_nonce: OnceCell<String>,
}

impl DpopContext {
    /// Returns the inputs if the request has a proof or a `DPoP` token. `address` returns the request URL.
    pub fn find(method: &Method, headers: &HeaderMap, address: impl FnOnce() -> Option<Url>) -> Option<Rc<Self>> {
        let is_evidence = |name: &HeaderName| {
            *name == DPOP_HEADER
                || (*name == header::AUTHORIZATION && authorizations(headers).any(|token| token.is_some()))
        };
        if !headers.keys().any(is_evidence) {
            return None;
        }
        let outcome = OnceCell::new();
        let next_nonce = OnceCell::new();
        Some(Rc::new(Self { method: method.clone(), address: address(), outcome, next_nonce }))
    }

    /// Returns the request URL, for another node that will verify the proof.
    pub fn address(&self) -> Option<&Url> {
        self.address.as_ref()
    }
}

/// Yields an item per `Authorization` header: its token, if the scheme is `DPoP`.
pub(crate) fn authorizations(headers: &HeaderMap) -> impl Iterator<Item = Option<&str>> {
    headers.get_all(header::AUTHORIZATION).iter().map(|value| value.to_str().ok().and_then(dpop_token))
}

/// The proof of possession that accompanied a request's token.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Sender {
    /// No proof.
    #[default]
    Unbound,
    /// A DPoP key with this thumbprint. Takes precedence over a certificate.
    Key(Box<str>),
    /// A client certificate with this thumbprint, from any issuer.
    Certificate(Box<str>),
}

impl Sender {
    /// Returns the kind of proof, for rules.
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

    /// Returns whether the sender satisfies the binding of `grant`. A certificate does not prevent use of an unbound
    /// grant, since clients present theirs on every connection.
    pub fn satisfies_binding(&self, grant: &Grant) -> bool {
        grant.jkt.as_deref() == self.jkt() && grant.x5t.as_deref().is_none_or(|bound| self.x5t() == Some(bound))
    }
}
