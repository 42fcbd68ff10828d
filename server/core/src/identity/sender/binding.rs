//! The key that a token is bound to: `cnf` of RFC 7800.

use http::HeaderName;
use keyward_api::error::Code;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::identity::subjects::identity::Identity;
use crate::request::Request;

/// The headers by which a login asks for a bound token.
static JKT: HeaderName = HeaderName::from_static(keyward_api::sdk::BIND_HEADER);
static X5T: HeaderName = HeaderName::from_static("keyward-bound-x5t");

/// The length of a SHA-256 in base64url.
const THUMBPRINT_CHARS: usize = 43;

/// The key without which a token is not accepted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Binding {
    /// The thumbprint of a DPoP key (RFC 7638).
    Key(String),
    /// The thumbprint of a client certificate (RFC 8705).
    Certificate(String),
}

impl Binding {
    /// The key in an entity's metadata which, if it is `true`, refuses logins without a binding.
    pub const REQUIRED_KEY: &'static str = "require_bound_tokens";

    /// Whether each login of this entity must ask for a binding.
    pub fn is_required_for(identity: &Identity) -> bool {
        let stated = identity.subject.entity.as_ref().and_then(|entity| entity.metadata.get(Self::REQUIRED_KEY));
        stated.is_some_and(|value| value == "true")
    }

    /// The binding to one of two thumbprints; `None` if neither is given.
    ///
    /// # Errors
    /// Both are given, or one is malformed.
    pub fn new(jkt: Option<&str>, x5t: Option<&str>) -> Result<Option<Self>, &'static str> {
        let is_thumbprint = |text: &str| {
            text.len() == THUMBPRINT_CHARS && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        };
        match (jkt, x5t) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => Err("a token is bound to a key or to a certificate, not to both"),
            (Some(jkt), None) if is_thumbprint(jkt) => Ok(Some(Self::Key(jkt.to_owned()))),
            (None, Some(x5t)) if is_thumbprint(x5t) => Ok(Some(Self::Certificate(x5t.to_owned()))),
            _ => Err("a thumbprint is a SHA-256 in base64url without padding: 43 characters"),
        }
    }

    /// The binding that the headers of a login ask for.
    ///
    /// # Errors
    /// As [`Binding::new`].
    pub(crate) fn of_login(request: &Request) -> Result<Option<Self>, Refusal> {
        let header = |name: &HeaderName| request.headers.get(name).map(|value| value.to_str().unwrap_or_default());
        Self::new(header(&JKT), header(&X5T)).map_err(Refusal::malformed)
    }

    /// The thumbprint of its DPoP key.
    pub fn jkt(&self) -> Option<&str> {
        if let Self::Key(jkt) = self { Some(jkt) } else { None }
    }

    /// Checks the certificate of a request, or that it has a proof. The proof's key is compared when it is verified.
    pub(super) fn check(&self, request: &Request) -> Result<(), Refusal> {
        match self {
            Self::Key(_) if request.dpop.is_none() => Err(Refusal::BoundToken(
                Code::BOUND_TO_KEY,
                "the token is bound to a key: send it as `Authorization: DPoP <token>`, with a proof",
            )),
            Self::Certificate(x5t) if request.certificate.as_ref().is_none_or(|sent| sent.thumbprint() != x5t) => {
                Err(Refusal::BoundToken(
                    Code::BOUND_TO_CERTIFICATE,
                    "the token is bound to a certificate that this connection does not have",
                ))
            }
            Self::Key(_) | Self::Certificate(_) => Ok(()),
        }
    }
}
