//! Error responses of the server.

use http::HeaderMap;
use keyward_api::conditions::Missing;
use keyward_api::denial::Advice;
use keyward_api::error::{Code, Codes, DECISION_HEADER, HINT_HEADER, Problem, findings};
use keyward_api::outcome::Finding;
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
    /// Its stable code, such as `GRANT_EXHAUSTED`, and its cause.
    pub codes: Codes,
    /// The description that a problem document gives beside its title.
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
    /// The harm that the request did not accept.
    pub findings: Vec<Finding>,
}

impl Refusal {
    /// Whether the error has this code or cause.
    pub fn is(&self, code: Code) -> bool {
        self.details.codes.is(code)
    }

    /// Whether the error has one of these codes or causes.
    pub fn is_any(&self, codes: &[Code]) -> bool {
        self.details.codes.is_any(codes)
    }

    /// The code, if this release knows it.
    pub fn code(&self) -> Option<Code> {
        self.details.codes.known()
    }

    /// The harm that the request did not accept. It is empty unless `force` would help.
    pub fn findings(&self) -> &[Finding] {
        &self.details.findings
    }

    /// Whether the code of a second factor was refused or is lacking. The server's message says why.
    pub fn is_about_code(&self) -> bool {
        self.is_any(&[Code::MFA_CODE_WRONG, Code::MFA_LOCKED, Code::MFA_NOT_ENROLLED, Code::MFA_ENFORCEMENT_UNMET])
    }

    /// Whether policies or rules deny the request of a valid token.
    pub fn is_policy_denial(&self) -> bool {
        let by_policy = [Code::NEEDS_CAPABILITY, Code::ACL_POLICY_DENIES, Code::RULE_FORBIDS];
        self.is(Code::ACCESS_DENIED) && self.details.codes.cause.is_none_or(|cause| by_policy.contains(&cause))
    }

    /// Whether a line in an ACL policy may lift this denial. None overrides a rule that forbids the request.
    pub fn acl_policy_may_help(&self) -> bool {
        self.is_policy_denial()
            && (self.details.hint.is_none() || self.is_any(&[Code::NEEDS_CAPABILITY, Code::ACL_POLICY_DENIES]))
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
        Missing::of(&self.details.codes)
    }

    /// Returns whether one of Vault's paths rejected the token itself, regardless of policy.
    pub fn is_about_token(&self) -> bool {
        let about_token = [Code::INVALID_TOKEN, Code::CALLER_REJECTED, Code::ENTITY_DISABLED, Code::TOKEN_NOT_FOUND];
        self.status == 403 && !self.details.is_problem && self.is_any(&about_token)
    }
}

impl ErrorDetails {
    /// Reads an error response of any API. `body` is null unless it is JSON.
    pub fn read(status: u16, headers: &HeaderMap, body: &Value) -> Self {
        let codes = Codes::read(status, headers, body);
        let findings = findings(&codes, body);
        let common = Self { codes, findings, advice: Advice::from_headers(headers), ..Self::default() };
        match Problem::from_body(body) {
            Some(Problem { detail, hint, decision_id, errors, .. }) => {
                let items = errors.into_iter().filter_map(|item| item.index.zip(item.code)).collect();
                Self { detail, hint, decision: decision_id, items, is_problem: true, ..common }
            }
            None => {
                let [hint, decision] =
                    [HINT_HEADER, DECISION_HEADER].map(|name| headers.get(name)?.to_str().ok().map(str::to_owned));
                Self { hint, decision, ..common }
            }
        }
    }

    /// The details of an error that has only this body.
    pub fn of_body(status: u16, body: &Value) -> Self {
        Self::read(status, &HeaderMap::new(), body)
    }
}
