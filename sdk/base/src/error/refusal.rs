//! Error responses of the server.

use keyward_api::conditions::Missing;
use keyward_api::denial::Advice;
use keyward_api::error::Problem;
use keyward_api::mfa::{LOCKED, NOT_ENROLLED, WRONG_CODE};
use keyward_api::texts;
use serde_json::Value;

/// An HTTP error response.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the server responded {status} to `{path}`: {}", .errors.join("; "))]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The request method.
    pub method: &'static str,
    /// The path below `/v1/`, as policies write it.
    pub path: String,
    /// The server's error messages.
    pub errors: Vec<String>,
    /// Whether we sent a token.
    pub token: TokenSent,
    /// The `Location` header of a redirect.
    pub location: Option<Box<str>>,
    /// Additional details that Keyward sends.
    pub details: Box<ErrorDetails>,
}

/// Whether a request carried a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSent {
    /// A token was sent. Holds the variable or file it came from, or `None` if it was passed to the command.
    Yes(Option<String>),
    /// No token was sent.
    No,
}

/// Details of an error response. All are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErrorDetails {
    /// Its stable code, such as `GRANT_EXHAUSTED`.
    pub code: Option<String>,
    /// The cause, if a problem document gives one beside its title.
    pub detail: Option<String>,
    /// A hint, such as `needs the purpose charge`.
    pub hint: Option<String>,
    /// The id of the decision, which `keyward authz explain` takes.
    pub decision: Option<String>,
    /// For a batch request, the index and error code of each rejected item.
    pub items: Vec<(usize, String)>,
    /// Whether the response was a problem document.
    pub is_problem: bool,
    /// For a denial: who was refused what, and what would allow it.
    pub advice: Option<Advice>,
}

impl Refusal {
    /// Whether the error has this stable code.
    pub fn is(&self, code: &str) -> bool {
        self.details.code.as_deref() == Some(code)
    }

    /// Whether one of the server's messages contains `text`.
    pub fn mentions(&self, text: &str) -> bool {
        self.errors.iter().any(|error| error.contains(text))
    }

    /// Whether the code of a second factor was refused or is lacking. The server's message says why.
    pub fn is_about_code(&self) -> bool {
        [WRONG_CODE, LOCKED, NOT_ENROLLED, texts::ENFORCEMENT_UNMET].iter().any(|text| self.mentions(text))
    }

    /// For a refused login: the command with which an administrator sees the cause.
    pub fn login_hint(&self) -> Option<String> {
        let id = self.details.decision.as_ref().filter(|_| self.path.starts_with("auth/"))?;
        Some(format!("an administrator sees why: `keyward authz explain {}`", keyward_model::text::printable(id)))
    }

    /// Whether a read of one key would be permitted.
    pub fn lacks_key(&self) -> bool {
        self.details.advice.as_ref().and_then(|advice| advice.lacks.as_ref()).is_some_and(|lacks| lacks.key.is_some())
    }

    /// The second factor or ticket that would permit the request.
    pub fn missing(&self) -> Option<Missing> {
        let by_text = || self.errors.iter().find_map(|error| Missing::from_message(error));
        self.details
            .code
            .as_deref()
            .and_then(Missing::from_code)
            .or_else(by_text)
            .filter(|_| matches!(self.status, 401 | 403))
    }

    /// Returns whether the server rejected the token itself, regardless of policy. Only policy denials are wrapped in a
    /// one-element error list ("1 error occurred").
    pub fn is_about_token(&self) -> bool {
        let bare = self.mentions(texts::PERMISSION_DENIED) && !self.mentions(texts::ONE_ERROR);
        self.status == 403 && (bare || self.mentions(texts::BAD_TOKEN) || self.mentions(texts::INVALID_TOKEN))
    }
}

impl ErrorDetails {
    /// Reads the headers that Keyward adds to errors on Vault's paths.
    pub(crate) fn from_headers(field: impl Fn(&str) -> Option<String>) -> Self {
        let code = field("keyward-code");
        let hint = field("keyward-hint");
        let decision = field("keyward-decision");
        // Errors of Vault's API have no code, so only the challenge of RFC 9449 asks for a nonce there.
        let needs_nonce = || field("www-authenticate").is_some_and(|challenge| challenge.contains("use_dpop_nonce"));
        let code = code.or_else(|| needs_nonce().then(|| "USE_DPOP_NONCE".to_owned()));
        Self { code, hint, decision, ..Self::default() }
    }

    /// Reads a problem document; `None` if the body is not one of Keyward's.
    pub fn from_problem(body: &Value) -> Option<Self> {
        let Problem { code, detail, hint, decision_id, errors, .. } = Problem::from_body(body)?;
        let items = errors.into_iter().filter_map(|item| item.index.zip(item.code)).collect();
        Some(Self { code, detail, hint, decision: decision_id, items, is_problem: true, advice: None })
    }
}
