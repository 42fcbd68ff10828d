//! Turns a failed attempt into an error, and into the facts that decide about a retry.

use std::time::Duration;

use keyward_api::error::{Code, Codes, findings};
use keyward_model::text::printable;
use keyward_sdk::{Authority, Fault, Unreachable, diagnose};
use reqwest::Response;
use serde::Deserialize;
use serde_json::Value;

use super::node::Node;
use crate::{Error, ErrorKind};

/// A longer body is not taken for an error document, except in a conflict, which may have a finding for each variable.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const RETRY_AFTER_S_MAX: u64 = 3600;

pub(super) struct Failure {
    pub(super) error: Error,
    pub(super) effect: Effect,
    /// The server says that a change must not be repeated.
    pub(super) is_final: bool,
    pub(super) is_untrusted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// The request was not sent, or was refused before the server looked at it.
    NotTaken,
    /// The server says that the request had no effect.
    Denied,
    Possible,
}

/// A problem document of the native API, or Vault's list of messages.
#[derive(Deserialize)]
struct Document {
    code: Option<String>,
    title: Option<String>,
    detail: Option<String>,
    hint: Option<String>,
    request_id: Option<String>,
    decision_id: Option<String>,
    retryable: Option<bool>,
    errors: Option<Vec<Value>>,
}

impl Document {
    fn parse(status: u16, body: &[u8]) -> Option<Self> {
        let is_object =
            (status == 409 || body.len() <= DOCUMENT_BYTES_MAX) && body.trim_ascii_start().starts_with(b"{");
        let document: Self = is_object.then(|| serde_json::from_slice(body))?.ok()?;
        let is_vault = document.errors.as_ref().is_some_and(|errors| errors.iter().all(Value::is_string));
        (is_vault || (document.code.is_some() && document.title.is_some())).then_some(document)
    }

    /// All messages in one line.
    fn text(&self) -> String {
        let messages = self.errors.iter().flatten().filter_map(Value::as_str);
        let parts: Vec<_> = self.title.iter().chain(&self.detail).map(String::as_str).chain(messages).collect();
        printable(&parts.join(": ").split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

impl Failure {
    fn new(error: Error, effect: Effect) -> Self {
        Self { error, effect, is_final: false, is_untrusted: false }
    }

    fn unreachable(node: &Node, fault: Fault, effect: Effect) -> Self {
        let is_untrusted = matches!(
            fault,
            Fault::UnknownAuthority | Fault::WrongName | Fault::Expired | Fault::UnsuitableCertificate(_)
        );
        let address = node.address.clone();
        let origin = String::new();
        let text = Unreachable { address, origin, fault, authority: Authority::default(), proxy: None }.to_string();
        Self { is_untrusted, ..Self::new(Error::unavailable(text), effect) }
    }

    pub(super) fn timeout(node: &Node) -> Self {
        Self::unreachable(node, Fault::Timeout, Effect::Possible)
    }

    pub(super) fn of_connection(node: &Node, error: &reqwest::Error) -> Self {
        let effect = if error.is_connect() { Effect::NotTaken } else { Effect::Possible };
        Self::unreachable(node, diagnose(error, node.base.scheme()), effect)
    }

    pub(super) fn too_long(node: &Node) -> Self {
        Self::new(Error::unavailable(format!("the response of {} is over 16 MiB", node.address)), Effect::Possible)
    }

    /// The failure for a response that is not the expected success.
    pub(super) fn of_response(node: &Node, response: &Response, body: &[u8]) -> Self {
        let status = response.status().as_u16();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let mut failure = match Document::parse(status, body).filter(|_| status >= 300) {
            Some(mut document) => {
                let json: Value = serde_json::from_slice(body).unwrap_or_default();
                let mut codes = Codes::read(status, response.headers(), &json);
                codes.code = document.code.take().or(codes.code);
                document.hint = document.hint.or_else(|| header("keyward-hint"));
                document.decision_id = document.decision_id.or_else(|| header("keyward-decision"));
                let found = findings(&codes, &json);
                let mut refused = Self::of_document(node, status, document, codes);
                refused.error.0.findings = found;
                refused
            }
            None => {
                let text = format!("{} responded {status} with a body that is not the expected JSON", node.address);
                Self::new(Error::unavailable(text), Effect::Possible)
            }
        };

        let seconds = header("retry-after").and_then(|text| text.parse::<u64>().ok());
        failure.error.0.retry_after = seconds.map(|seconds| Duration::from_secs(seconds.min(RETRY_AFTER_S_MAX)));
        failure.error.0.status = Some(status);
        failure
    }

    fn of_document(node: &Node, status: u16, document: Document, codes: Codes) -> Self {
        let text = document.text();
        let kind = match (status, codes.known()) {
            (401, _) | (403, Some(Code::INVALID_TOKEN)) => ErrorKind::Unauthenticated,
            (403, _) => ErrorKind::Denied,
            (404 | 410, _) => ErrorKind::NotFound,
            (409, _) | (400, Some(Code::CAS_MISMATCH | Code::ALIAS_CAS_MISMATCH)) => ErrorKind::Conflict,
            (408 | 429 | 500 | 502..=599, _) => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        };

        let effect = if status == 429 || codes.is(Code::SEALED) {
            Effect::NotTaken
        } else if codes.had_no_effect() {
            Effect::Denied
        } else {
            Effect::Possible
        };

        let is_final = status >= 500 && (document.retryable == Some(false) || codes.is(Code::STORE_UNCONFIRMED));
        let name = codes.code.as_deref().map(|code| format!(" {}", printable(code))).unwrap_or_default();
        let separator = if text.is_empty() { "" } else { ": " };
        let mut error = Error::new(kind, format!("{} responded {status}{name}{separator}{text}", node.address));
        error.0.code = codes.code;
        error.0.hint = document.hint;
        error.0.request_id = document.request_id;
        error.0.decision_id = document.decision_id;
        Self { is_final, ..Self::new(error, effect) }
    }
}

/// A request that could not be built.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(error, Effect::NotTaken)
    }
}
