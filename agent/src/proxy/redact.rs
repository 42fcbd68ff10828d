//! Keeps the lent token out of responses: clients may use it through the proxy, and must not take it elsewhere.
//!
//! Successful responses of other endpoints are not searched, because a secret must arrive as it is stored.

use hyper::header::{HeaderMap, HeaderValue};
use keyward_model::Secret;
use keyward_wire::duration;
use serde_json::Value;

/// The endpoints below `auth/token/` whose response has the token of the request. Without a `token` parameter, `lookup` means
/// the caller's own.
const OWN_TOKEN_ENDPOINTS: [&str; 4] = ["lookup-self", "lookup", "renew-self", "renew"];
/// The members of those responses that have the token.
const TOKEN_MEMBERS: [&str; 2] = ["/data/id", "/auth/client_token"];

/// Whether the response to a request for `path`, decoded and below `/v1/`, has the token of the request.
pub(super) fn returns_own_token(headers: &HeaderMap, path: &str) -> bool {
    // A server with namespaces takes them in the path, and puts `X-Vault-Namespace` in front of the path.
    let namespaces = headers.get_all("x-vault-namespace").iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    namespaces.chain(["".into()]).any(|namespace| {
        let whole = format!("{namespace}/{path}");
        let segments: Vec<_> = whole.split(['/', '\\']).filter(|segment| !segment.is_empty()).collect();
        matches!(segments[..], [.., "auth", "token", name] if OWN_TOKEN_ENDPOINTS.contains(&name))
    })
}

/// Whether a request asks for a wrapped response. The server keeps that, so the agent cannot redact it.
pub(super) fn asks_for_wrapping(headers: &HeaderMap) -> bool {
    let is_off = |value: &HeaderValue| value.to_str().is_ok_and(|ttl| ttl.is_empty() || duration::parse(ttl) == Ok(0));
    !headers.get_all("x-vault-wrap-ttl").iter().all(is_off)
}

/// The successful response of a lookup or renewal, with an empty text in place of `token`. `None` if it is wrapped or no JSON
/// object.
pub(super) fn token_response(mut json: Value, token: &Secret<String>) -> Option<Vec<u8>> {
    if !json.is_object() || json.get("wrap_info").is_some_and(|wrapped| !wrapped.is_null()) {
        return None;
    }
    for pointer in TOKEN_MEMBERS {
        if let Some(member) = json.pointer_mut(pointer).filter(|member| *member == token.expose()) {
            *member = "".into();
        }
    }
    Some(json.to_string().into_bytes())
}

/// The body of an error without `token`. Gateways may repeat the headers of a request there.
pub(super) fn error(body: Vec<u8>, token: &Secret<String>) -> Vec<u8> {
    let text = String::from_utf8_lossy(&body);
    if text.contains(token.expose()) { text.replace(token.expose(), "[redacted]").into_bytes() } else { body }
}

/// Removes the headers that have `token` in a value.
pub(super) fn headers(headers: &mut HeaderMap, token: &Secret<String>) {
    let has_token = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).contains(token.expose());
    let names: Vec<_> = headers.iter().filter(|(_, value)| has_token(value)).map(|(name, _)| name.clone()).collect();
    for name in names {
        headers.remove(name);
    }
}
