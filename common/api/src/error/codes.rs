//! Reads from a response which error it is.

use http::{HeaderMap, HeaderName};
use serde_json::{Value, json};

use super::{Code, Problem, messages, words};

/// The header with the code of an error, on every API.
pub const CODE_HEADER: HeaderName = HeaderName::from_static("keyward-code");
/// The header with the cause of an error, if it is more specific than the code.
pub const CAUSE_HEADER: HeaderName = HeaderName::from_static("keyward-cause");
/// With `APPROVAL_REQUIRED` on Vault's paths: the request that waits for approval.
pub const APPROVAL_HEADER: HeaderName = HeaderName::from_static("keyward-approval");
/// With a denial on Vault's paths: how to make the request succeed.
pub const HINT_HEADER: HeaderName = HeaderName::from_static("keyward-hint");
/// With a denial on Vault's paths: the id of the decision.
pub const DECISION_HEADER: HeaderName = HeaderName::from_static("keyward-decision");

/// The code and the cause of an error response. Clients decide by these, and never by a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Codes {
    /// The code. It is text, because a later release may send one that [`Code`] lacks.
    pub code: Option<String>,
    /// The cause.
    pub cause: Option<Code>,
}

impl Codes {
    /// Reads an error response of Keyward, Vault or OpenBao. `body` is null unless it is JSON.
    pub fn read(status: u16, headers: &HeaderMap, body: &Value) -> Self {
        let problem = Problem::from_body(body).unwrap_or_default();
        let sent = text(headers, &CODE_HEADER);
        let cause = text(headers, &CAUSE_HEADER);
        let mut codes = Self { code: sent.map(str::to_owned).or(problem.code), cause: cause.and_then(Code::parse) };

        // 0.22 sends the code of a denial, but has its cause only in the hint.
        let hint = problem.hint.as_deref().or_else(|| text(headers, &HINT_HEADER));
        let of_hint = hint.filter(|_| cause.is_none()).and_then(words::of_hint);
        let of_messages = || if sent.is_none() { words::of_error(status, &messages(body)) } else { None };
        match of_hint.or_else(of_messages) {
            Some(implied) if implied.is_cause() => codes.cause = codes.cause.or(Some(implied)),
            Some(implied) if codes.code.is_none() => codes.code = Some(implied.as_str().to_owned()),
            _ => {}
        }
        codes
    }

    /// Like [`Codes::read`], where only the message of Vault or OpenBao is left.
    pub fn of_message(status: u16, message: &str) -> Self {
        Self::read(status, &HeaderMap::new(), &json!({ "errors": [message] }))
    }

    /// Whether the error has this code or cause.
    pub fn is(&self, code: Code) -> bool {
        self.cause == Some(code) || code.matches(self.code.as_deref())
    }

    /// Whether the error has one of these codes or causes.
    pub fn is_any(&self, codes: &[Code]) -> bool {
        codes.iter().any(|code| self.is(*code))
    }

    /// The code, if this release knows it.
    pub fn known(&self) -> Option<Code> {
        self.code.as_deref().and_then(Code::parse)
    }

    /// Whether the request certainly had no effect, although its status is one of 5xx.
    pub fn had_no_effect(&self) -> bool {
        self.is_any(&[
            Code::SEALED,
            Code::NO_LEADER,
            Code::REPLICA_CUT_OFF,
            Code::IDEMPOTENCY_LIMIT,
            Code::AUDIT_UNAVAILABLE,
            Code::AUDIT_SINK_DOWN,
            Code::REPLAY_STORE_FULL,
            Code::EGRESS_CONNECT_FAILED,
            Code::EGRESS_TLS_FAILED,
        ])
    }
}

/// A code alone, or a cause alone.
impl From<Code> for Codes {
    fn from(code: Code) -> Self {
        if code.is_cause() {
            Self { code: None, cause: Some(code) }
        } else {
            Self { code: Some(code.as_str().to_owned()), cause: None }
        }
    }
}

/// The request for an approval that a refused change has created.
pub fn approval_id(status: u16, headers: &HeaderMap, body: &Value) -> Option<String> {
    if !Codes::read(status, headers, body).is(Code::APPROVAL_REQUIRED) {
        return None;
    }
    if let Some(problem) = Problem::from_body(body) {
        return problem.approval_id.or_else(|| problem.errors.into_iter().find_map(|item| item.approval_id));
    }
    match text(headers, &APPROVAL_HEADER) {
        Some(id) => Some(id.to_owned()),
        None => messages(body).iter().find_map(|message| words::approval_id(message)).map(str::to_owned),
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(fields: &[(HeaderName, &'static str)]) -> HeaderMap {
        fields.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn words_count_only_without_a_code() {
        let body = json!({ "errors": ["there is no leader at the moment: nothing was changed; try again"] });
        assert_eq!(Codes::read(503, &HeaderMap::new(), &body), Code::NO_LEADER.into());
        assert_eq!(Codes::read(503, &headers(&[(CODE_HEADER, "UNAVAILABLE")]), &body), Code::UNAVAILABLE.into());

        let later = Codes::read(503, &headers(&[(CODE_HEADER, "LATER"), (CAUSE_HEADER, "LATER_CAUSE")]), &body);
        assert_eq!((later.code.as_deref(), later.known(), later.cause), (Some("LATER"), None, None));
    }

    #[test]
    fn a_problem_document_without_headers_keeps_its_code_and_gains_a_cause() {
        let problem =
            |detail: &str| json!({ "type": "urn:keyward:error:UNAVAILABLE", "code": "UNAVAILABLE", "detail": detail });
        let unknown = Codes::read(503, &HeaderMap::new(), &problem("it is not known whether this was done: read"));
        assert!(unknown.is(Code::UNAVAILABLE) && unknown.is(Code::OUTCOME_UNKNOWN) && !unknown.had_no_effect());
        assert_eq!(Codes::read(503, &HeaderMap::new(), &problem("Vault is sealed")), Code::UNAVAILABLE.into());
    }

    #[test]
    fn a_denial_without_a_cause_has_that_of_its_hint() {
        let sent = headers(&[(CODE_HEADER, "ACCESS_DENIED"), (HINT_HEADER, "a rule forbids it")]);
        let codes = Codes::read(403, &sent, &json!({ "errors": ["1 error occurred:\n\t* permission denied\n\n"] }));
        assert!(codes.is(Code::ACCESS_DENIED) && codes.is(Code::RULE_FORBIDS));
    }

    #[test]
    fn an_approval_is_found_only_in_its_own_error() {
        let held = json!({ "errors": ["this change needs an approval, and was not made: ask another person to run \
            `keyward approvals approve ch_1`, then repeat this request"] });
        let sent = headers(&[(CODE_HEADER, "APPROVAL_REQUIRED"), (APPROVAL_HEADER, "ch_2")]);
        assert_eq!(approval_id(403, &sent, &held).as_deref(), Some("ch_2"));
        assert_eq!(approval_id(403, &HeaderMap::new(), &held).as_deref(), Some("ch_1"));

        let other = json!({ "errors": ["permission denied: this needs `update` on `secret/data/ch_1`"] });
        assert_eq!(approval_id(403, &HeaderMap::new(), &other), None);
    }
}
