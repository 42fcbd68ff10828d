//! Requests to the API, and their errors.

use std::collections::BTreeMap;
use std::fmt::Display;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use keyward_api::error::{Code, Codes, Problem, approval_id, findings, messages};
use keyward_api::outcome::Accepted;
use keyward_api::route::{self, EncodedRequest};
use keyward_api::unchanged::{UNCHANGED_HEADER, state};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use sha2::{Digest as _, Sha256};

use crate::harm::Harm;

/// Everything but the unreserved characters of RFC 3986.
pub(crate) const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The same for a path.
pub(crate) const PATH: &AsciiSet = &SEGMENT.remove(b'/');

/// A request below `/v1/`. Everything that is appended to it is escaped.
#[derive(Clone)]
pub(crate) struct Call {
    method: Method,
    path: String,
    query: String,
    headers: HeaderMap,
    body: Option<String>,
    /// A GET route may not make this call.
    pub(crate) changes: bool,
}

impl Call {
    fn new(method: Method, path: &str, changes: bool) -> Self {
        let (query, headers, body) = Default::default();
        let call = Self { method, path: "/v1/".into(), query, headers, body, changes };
        call.path(path)
    }

    /// A request to one of Keyward's own routes.
    pub(crate) fn to_route(request: &EncodedRequest) -> Self {
        let route = &request.route;
        let path = route.fill(&mut |index, is_one_segment| {
            utf8_percent_encode(&request.wildcards[index], if is_one_segment { SEGMENT } else { PATH }).to_string()
        });

        let mut call = Self::new(route.method.http(), "", route.changes);
        call.path.push_str(&path);
        call.body = request.body.as_ref().map(Value::to_string);
        if route.method == route::Method::List {
            call = call.query("list", true);
        }
        request.query.iter().fold(call, |call, (name, value)| call.query(name, value))
    }

    /// Like [`Self::to_route`], for a body with secret values, whose text must arrive exactly as it was read or typed.
    pub(crate) fn exact<In: serde::Serialize, Out, const N: usize>(
        route: &route::Route<In, Out, N>,
        wildcards: [&str; N],
        input: &In,
    ) -> Result<Self, Failure> {
        let body =
            serde_json::to_string(input).map_err(|_| Failure::invalid("The change cannot be written as JSON."))?;
        let wildcards = wildcards.map(str::to_owned).into();
        let request = EncodedRequest { route: route.declaration, wildcards, query: Vec::new(), body: None };
        Ok(Self::to_route(&request).raw_body(body))
    }

    pub(crate) fn get(path: &str) -> Self {
        Self::new(Method::GET, path, false)
    }

    /// Lists a folder of Vault's API.
    pub(crate) fn list(path: &str) -> Self {
        Self::get(path).query("list", true)
    }

    /// A POST that changes nothing, such as a search.
    pub(crate) fn ask(path: &str) -> Self {
        Self::new(Method::POST, path, false)
    }

    pub(crate) fn post(path: &str) -> Self {
        Self::new(Method::POST, path, true)
    }

    pub(crate) fn put(path: &str) -> Self {
        Self::new(Method::PUT, path, true)
    }

    /// A JSON merge patch.
    pub(crate) fn patch(path: &str) -> Self {
        Self::new(Method::PATCH, path, true)
    }

    pub(crate) fn delete(path: &str) -> Self {
        Self::new(Method::DELETE, path, true)
    }

    /// Appends a path, after a slash if it has none there. Its slashes separate segments.
    pub(crate) fn path(self, path: &str) -> Self {
        self.append(path, PATH)
    }

    /// Appends one segment, such as an id.
    pub(crate) fn segment(self, segment: &str) -> Self {
        self.append(segment, SEGMENT)
    }

    fn append(mut self, text: &str, escaped: &'static AsciiSet) -> Self {
        if !self.path.ends_with('/') {
            self.path.push('/');
        }
        self.path.extend(utf8_percent_encode(text, escaped));
        self
    }

    /// Adds a parameter to the query, unless its value is empty.
    pub(crate) fn query(mut self, name: &str, value: impl Display) -> Self {
        push_parameter(&mut self.query, name, &value.to_string(), SEGMENT);
        self
    }

    /// Adds a header, unless its value is empty.
    pub(crate) fn header(mut self, name: &'static str, value: &str) -> Result<Self, Failure> {
        if !value.is_empty() {
            let value =
                HeaderValue::from_str(value).map_err(|_| Failure::invalid("The text has a control character."))?;
            self.headers.insert(HeaderName::from_static(name), value);
        }
        Ok(self)
    }

    /// Has the server refuse the write unless these members are still as in `stored`, the `data` of a read of its path.
    pub(crate) fn if_unchanged(self, stored: &Value, members: &[&str]) -> Result<Self, Failure> {
        if members.is_empty() {
            return Ok(self);
        }
        let digest = hex::encode(Sha256::digest(state(stored, members)));
        self.header(UNCHANGED_HEADER, &format!("{digest} {}", members.join(",")))
    }

    /// Names the tenant of the call; `default` is empty.
    pub(crate) fn in_tenant(self, tenant: &str) -> Result<Self, Failure> {
        self.header("x-vault-namespace", tenant)
    }

    pub(crate) fn body(self, body: impl Into<Value>) -> Self {
        self.raw_body(body.into().to_string())
    }

    /// Sets a body that is JSON already.
    pub(crate) fn raw_body(self, body: String) -> Self {
        Self { body: Some(body), ..self }
    }

    /// The call with the parameter `force`; `None` if its body is no JSON object.
    pub(crate) fn with_force(self, accepted: &Accepted) -> Option<Self> {
        if self.method == Method::DELETE {
            return Some(self.query("force", accepted));
        }
        let force = to_raw_value(accepted).ok()?;
        let mut members: BTreeMap<String, &RawValue> =
            serde_json::from_str(self.body.as_deref().unwrap_or("{}")).ok()?;
        members.insert("force".to_owned(), &force);
        let body = serde_json::to_string(&members).ok()?;
        Some(self.raw_body(body))
    }

    pub(crate) fn into_request(self, token: Option<&str>) -> Result<http::Request<Bytes>, Failure> {
        let kind = if self.method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let call = self.header("content-type", kind)?.header("x-vault-token", token.unwrap_or_default())?;
        let call = call.header(keyward_api::directory::LABELS_HEADER, "true")?;
        let mut request = http::Request::new(call.body.map(Bytes::from).unwrap_or_default());
        let uri = format!("{}{}", call.path, call.query).parse();
        *request.uri_mut() = uri.map_err(|_| Failure::invalid("The name is too long."))?;
        (*request.method_mut(), *request.headers_mut()) = (call.method, call.headers);
        Ok(request)
    }
}

/// Appends `?name=value` or `&name=value`, unless the value is empty.
pub(crate) fn push_parameter(target: &mut String, name: &str, value: &str, escaped: &'static AsciiSet) {
    if !value.is_empty() {
        target.push(if target.contains('?') { '&' } else { '?' });
        target.push_str(name);
        target.push('=');
        target.extend(utf8_percent_encode(value, escaped));
    }
}

/// An error of the API, or of the input to a page.
#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    /// The code of the API, one of the console's own for its script, or empty.
    pub(crate) code: String,
    pub(crate) cause: Option<Code>,
    pub(crate) message: String,
    /// The remedy, or empty.
    pub(crate) hint: String,
    /// The body of the API's response, or null.
    pub(crate) body: Box<Value>,
    /// The harm for which the change was refused; empty for any other error.
    pub(crate) harm: Box<Harm>,
}

pub(crate) const NO_BINDING: &str = "The console has no such key. Use the command line, after: keyward login -bind";

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            code: String::new(),
            cause: None,
            message: message.into(),
            hint: String::new(),
            body: Box::default(),
            harm: Box::default(),
        }
    }

    /// The input is wrong.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn absent(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn denied(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(crate) fn from_response(status: StatusCode, headers: &HeaderMap, mut body: Value) -> Self {
        let codes = Codes::read(status.as_u16(), headers, &body);
        if let Some(id) = approval_id(status.as_u16(), headers, &body)
            && let Some(members) = body.as_object_mut()
        {
            members.insert("approval_id".to_owned(), id.into());
        }

        let problem = Problem::from_body(&body).unwrap_or_default();
        let harm = Box::new(Harm::of(findings(&codes, &body)));
        let text = messages(&body).join("\n");

        // Vault's API joins several errors as "2 errors occurred:", followed by a list.
        let lines = text.lines().map(|line| line.trim().trim_start_matches("* "));
        let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.ends_with(" occurred:")).collect();

        // The API redirects a path that is not in its clean form.
        let (status, message) = match (status.is_redirection(), lines.is_empty()) {
            (true, _) => (StatusCode::BAD_REQUEST, "A path cannot have an empty part, \".\" or \"..\".".to_owned()),
            _ if !harm.is_empty() => (status, "This would do harm, so it was not done.".to_owned()),
            (false, true) => (status, status.canonical_reason().unwrap_or("The request failed").to_owned()),
            (false, false) => (status, lines.join("; ")),
        };
        let needs_binding = codes.is(Code::NEEDS_BOUND_TOKEN);
        let hint = if needs_binding { NO_BINDING.to_owned() } else { problem.hint.unwrap_or_default() };
        let body = Box::new(body);
        Self { status, code: codes.code.unwrap_or_default(), cause: codes.cause, message, hint, body, harm }
    }

    /// Whether the API has sent this code or cause.
    pub(crate) fn is(&self, code: Code) -> bool {
        self.code == code.as_str() || self.cause == Some(code)
    }

    pub(crate) fn codes(&self) -> Codes {
        Codes { code: Some(self.code.clone()).filter(|code| !code.is_empty()), cause: self.cause }
    }

    /// Whether the native API has sent a problem document.
    pub(crate) fn is_problem(&self) -> bool {
        Problem::from_body(&self.body).is_some()
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    /// The tenant of the call does not exist, or its token belongs to another.
    pub(crate) fn is_unknown_tenant(&self) -> bool {
        self.is(Code::TENANT_HEADER_MISMATCH)
    }

    /// The request that a refused change has created.
    pub(crate) fn approval_id(&self) -> Option<&str> {
        self.body["approval_id"].as_str()
    }

    /// Another write came between the read and the call: see [`Call::if_unchanged`].
    pub(crate) fn is_overtaken(&self) -> bool {
        self.is(Code::OVERTAKEN)
    }

    /// The harm for which the change was refused, if that is the cause.
    pub(crate) fn found_harm(&self) -> Option<&Harm> {
        (!self.harm.is_empty()).then_some(&*self.harm)
    }

    /// The server does not accept the token, which ends a session.
    pub(crate) fn is_invalid_token(&self) -> bool {
        self.is(Code::INVALID_TOKEN) && (self.is_denied() || self.is_problem())
    }
}

impl From<keyward_api::ParseError> for Failure {
    fn from(error: keyward_api::ParseError) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, format!("The server's response has an unknown form: {error}."))
            .with_hint("If you made a change, check whether it took effect.")
    }
}

impl From<askama::Error> for Failure {
    fn from(error: askama::Error) -> Self {
        tracing::error!(%error, "a page of the console could not be rendered");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The page could not be rendered.")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_cannot_change_the_target() {
        let call =
            Call::get("secret").path("data").path("a b/c?d#e%").segment("x/y").query("q", "1&2+3").query("e", "");
        let request = call.into_request(None).ok().unwrap();
        assert_eq!(request.uri(), "/v1/secret/data/a%20b/c%3Fd%23e%25/x%2Fy?q=1%262%2B3");
    }

    #[test]
    fn force_keeps_the_other_members_exactly() {
        let accepted: Accepted = "drops,0123456789ab".parse().unwrap();
        let forced = |call: Call| call.with_force(&accepted).unwrap().into_request(None).ok().unwrap();
        let call = Call::post("bulk").raw_body(r#"{"force":false,"n":1.10}"#.to_owned());
        assert_eq!(forced(call).body(), r#"{"force":["drops","0123456789ab"],"n":1.10}"#);
        assert_eq!(forced(Call::delete("a")).uri(), "/v1/a?force=drops%2C0123456789ab");
    }

    #[test]
    fn invalid_token_is_recognised_in_vaults_errors() {
        let failure =
            |text: &str| Failure::from_response(StatusCode::FORBIDDEN, &HeaderMap::new(), json!({ "errors": [text] }));
        assert!(failure("2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n").is_invalid_token());
        let denied = failure("1 error occurred:\n\t* permission denied\n\n");
        assert_eq!((denied.is_invalid_token(), denied.message.as_str()), (false, "permission denied"));
    }
}
