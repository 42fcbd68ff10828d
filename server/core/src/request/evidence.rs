//! The inputs for verifying the DPoP proof of a request (RFC 9449).

use std::cell::OnceCell;
use std::rc::Rc;

use http::{HeaderMap, HeaderName, Method, header};
use keyward_dpop::Url;
use keyward_policy::grant::Grant;

use crate::error::Refusal;
use crate::request::proven_token;
/// The field that a proof comes in.
pub(crate) const PROOF: HeaderName = HeaderName::from_static("dpop");

/// What a request shows for a proof, and what came of it. Few requests have any.
pub struct Evidence {
    pub(crate) method: Method,
    /// Where the client sent the request. `None`: to a name that is not this server's.
    pub(crate) address: Option<Url>,
    /// A request may be looked at more than once, and its proof is taken once.
    pub(crate) outcome: OnceCell<Result<Sender, Refusal>>,
    /// What the answer gives for the next proofs.
    pub(crate) next_nonce: OnceCell<String>,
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

/// Each `Authorization` field: the token in it, if it says that a proof comes with it.
pub(crate) fn authorizations(headers: &HeaderMap) -> impl Iterator<Item = Option<&str>> {
    headers.get_all(header::AUTHORIZATION).iter().map(|value| value.to_str().ok().and_then(proven_token))
}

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
