//! Handles one proxied request. It is always forwarded; the cache is used only if the server is unavailable.

use std::convert::Infallible;
use std::io::{self, Read};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode};
use keyward_api::auth::Auth;
use keyward_api::error::ErrorBody;
use keyward_api::token::TokenInfo;
use keyward_api::{Envelope, decode};
use keyward_model::Secret;
use keyward_sdk::time::now;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::cache::{ANSWER_BYTES_MAX, Key, Ticket};
use super::{Lending, Proxy, redact};
use crate::state::{Change, lock};

const REQUEST_BYTES_MAX: usize = 8 << 20;
/// Timeout for reading a request body.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for the agent's login, and for the server if a cached response exists.
const PATIENCE: Duration = Duration::from_secs(5);
/// Hop-by-hop headers, and headers that a server trusts only from its own proxies.
const NOT_PASSED: [&str; 13] = [
    "accept-encoding",
    "connection",
    "content-length",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-for",
];

const UNCHECKED: &str = "the server's response may hold the agent's token, and is too long or has an unknown form";

type Response = hyper::Response<UnsyncBoxBody<Bytes, io::Error>>;

/// The checks that a listener applies to requests.
#[derive(Clone, Copy)]
pub(super) struct Door {
    pub(super) needs_header: bool,
    /// A web page can reach loopback under a name of its own (DNS rebinding).
    pub(super) needs_local_host: bool,
}

pub(super) async fn answer(proxy: Arc<Proxy>, door: Door, request: Request<Incoming>) -> Result<Response, Infallible> {
    let (head, body) = request.into_parts();
    let body = match tokio::time::timeout(BODY_TIME_MAX, Limited::new(body, REQUEST_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => Vec::from(body.to_bytes()),
        Ok(Err(_)) => return Ok(refusal(413, "the request is incomplete or larger than 8 MiB")),
        Err(_) => return Ok(refusal(408, "the request took too long")),
    };
    let answered = spawn_blocking(move || proxy.answer(door, &head, body)).await;
    Ok(answered.unwrap_or_else(|_| refusal(503, "the agent is stopping")))
}

impl Proxy {
    fn answer(&self, door: Door, head: &Parts, body: Vec<u8>) -> Response {
        if door.needs_header && text(&head.headers, "x-vault-request") != Some("true") {
            return refusal(412, "missing \"X-Vault-Request\" header");
        }
        if self.lending != Lending::Never && is_from_browser(door, &head.headers) {
            return refusal(
                403,
                "the agent rejects requests from web pages: send no `Origin`, and address it by IP or as localhost",
            );
        }
        let whole = percent_encoding::percent_decode_str(head.uri.path()).decode_utf8_lossy();
        if whole == "/agent/v1/status" {
            let is_logged_in = self.state.token_within(Duration::ZERO).is_some();
            return document(200, &json!({ "logged_in": is_logged_in, "files": *lock(&self.state.files) }));
        }
        let is_plain = !whole.split(['/', '\\']).any(|segment| segment == "." || segment == "..");
        let Some(path) = whole.strip_prefix("/v1/").or(whole.strip_prefix("/api/").and(Some(""))).filter(|_| is_plain)
        else {
            return refusal(404, "the agent forwards only paths below /v1/ and /api/, without `.` and `..`");
        };
        let mut headers = passed(&head.headers);
        let has_token = text(&headers, "x-vault-token").is_some() || headers.contains_key("authorization");
        let is_lent = self.lending == Lending::Always || (self.lending == Lending::IfNone && !has_token);
        let shows_token = is_lent && redact::returns_own_token(&headers, path);
        if shows_token && redact::asks_for_wrapping(&headers) {
            return refusal(403, "a wrapped response would hold the agent's token: send no `X-Vault-Wrap-TTL`");
        }
        if is_lent && head.method == Method::TRACE {
            return refusal(405, "the response to TRACE would hold the agent's token: use another method");
        }
        if is_lent {
            let token = self.state.token_within(PATIENCE);
            let Some(mut value) = token.and_then(|token| HeaderValue::from_str(token.secret.expose()).ok()) else {
                return refusal(503, "the agent is not logged in; its log has the cause");
            };
            value.set_sensitive(true);
            headers.remove("authorization");
            headers.insert("x-vault-token", value);
        }
        let bearer = || text(&headers, "authorization")?.strip_prefix("Bearer ");
        let token = Secret::new(text(&headers, "x-vault-token").or_else(bearer).unwrap_or_default().to_owned());
        let asked = now();
        let key = Key::of(head, path, &headers).filter(|_| body.is_empty() && !shows_token);
        let ticket = key.and_then(|key| self.state.with_cache(|cache| cache.begin(&token, key, asked)).flatten());
        Exchange { proxy: self, head, path, token, is_lent, shows_token, ticket, asked }.run(headers, body)
    }
}

struct Exchange<'a> {
    proxy: &'a Proxy,
    head: &'a Parts,
    /// Below `/v1/`, decoded; empty for other APIs.
    path: &'a str,
    token: Secret<String>,
    is_lent: bool,
    /// Whether the auto-auth token is used and the server's response contains it.
    shows_token: bool,
    /// The reserved cache slot, if the request is cacheable.
    ticket: Option<Ticket>,
    asked: Duration,
}

impl Exchange<'_> {
    fn run(&self, headers: HeaderMap, body: Vec<u8>) -> Response {
        let state = &self.proxy.state;
        if self.is_revocation() {
            // Invalidate even if the request never reaches the server.
            state.with_cache(|cache| cache.forget_answers(&self.token));
        }
        let mut upstream = match self.proxy.client.forward(self.head, headers, body, self.stale().map(|_| PATIENCE)) {
            Ok(upstream) => upstream,
            Err(error) => return self.stale().unwrap_or_else(|| refusal(502, &state.cause(&error))),
        };
        let (status, mut headers) = (upstream.status(), passed(upstream.headers()));
        if self.is_lent {
            redact::headers(&mut headers, &self.token);
        }
        let may_hold_token = self.shows_token || (self.is_lent && !status.is_success());
        if !matches!(status.as_u16(), 200 | 502..=504) {
            self.withdraw();
        }
        let mut start = Vec::new();
        let is_stream = text(&headers, "content-type").is_some_and(|kind| kind.starts_with("text/event-stream"));
        if !is_stream && upstream.by_ref().take(ANSWER_BYTES_MAX as u64 + 1).read_to_end(&mut start).is_err() {
            return self.stale().unwrap_or_else(|| refusal(502, "the server's response is incomplete"));
        }
        if is_stream || start.len() > ANSWER_BYTES_MAX {
            self.learn(status, &Value::Null, &[]);
            if may_hold_token {
                return self.stale().unwrap_or_else(|| refusal(502, UNCHECKED));
            }
            return respond(status, headers, stream(io::Cursor::new(start).chain(upstream)));
        }
        if self.is_lent && !status.is_success() {
            start = redact::error(start, &self.token);
        }
        let json: Value = serde_json::from_slice(&start).unwrap_or_default();
        // Sealing is how an operator stops all access.
        if status == 503 && decode::<ErrorBody>(&json).errors.iter().any(|error| error.contains("sealed")) {
            state.with_cache(|cache| cache.forget(&Change::All));
        }
        if matches!(status.as_u16(), 502..=504) {
            return self.stale().unwrap_or_else(|| respond(status, headers, full(start)));
        }
        self.learn(status, &json, &start);
        if self.shows_token && status.is_success() && !start.is_empty() {
            let Some(redacted) = redact::token_response(json, &self.token) else { return refusal(502, UNCHECKED) };
            start = redacted;
        }
        respond(status, headers, full(start))
    }

    fn is_revocation(&self) -> bool {
        !self.head.method.is_safe()
            && ["auth/token/revoke", "sys/leases/revoke", "sys/revoke"].iter().any(|path| self.path.starts_with(path))
    }

    /// Returns the cached response, if any.
    fn stale(&self) -> Option<Response> {
        let ticket = self.ticket.as_ref()?;
        let (body, age) = self.proxy.state.with_cache(|cache| cache.get(ticket, now()))??;
        let mut response = json_response(200, body);
        response.headers_mut().insert("x-cache", HeaderValue::from_static("HIT"));
        response.headers_mut().insert("age", age.as_secs().into());
        Some(response)
    }

    fn withdraw(&self) {
        if let Some(ticket) = &self.ticket {
            self.proxy.state.with_cache(|cache| cache.remove(ticket));
        }
    }

    /// Updates the cache with what the response shows about tokens, permissions and secrets.
    fn learn(&self, status: StatusCode, json: &Value, body: &[u8]) {
        let (state, path) = (&self.proxy.state, self.path);
        if self.is_lent && (status == 403 || self.is_revocation()) {
            state.doubt_token();
        }
        if state.cache.is_none() {
            return;
        }
        let Envelope::<TokenInfo> { lease_id, auth, wrap_info, data, .. } = decode(json);
        state.with_cache(|cache| {
            if let Some(ticket) = &self.ticket {
                let is_static = lease_id.as_deref() == Some("") && auth.is_none() && wrap_info.is_none();
                if status == 200 && is_static { cache.put(ticket, body, self.asked) } else { cache.remove(ticket) }
            }
            if status == 403 {
                // The token may have been revoked or lost all its permissions.
                cache.forget_answers(&self.token);
            }
            if !status.is_success() {
                return;
            }
            if let Some(auth @ Auth { client_token: Some(token), .. }) =
                auth.as_ref().filter(|_| path.starts_with("auth/"))
            {
                cache.admit(&token.0, auth.limits(), self.asked);
            } else if path == "auth/token/lookup-self" {
                cache.admit(&self.token, data.unwrap_or_default().limits(), self.asked);
            } else if self.is_revocation() {
                // The revoked token may have had children.
                cache.forget(&Change::All);
            } else if !self.head.method.is_safe() && self.head.method != "LIST" {
                let mut segments = path.split('/').map(str::to_owned);
                let (mount, path) = (segments.next().unwrap_or_default(), segments.next_back().unwrap_or_default());
                cache.forget(&Change::Secret { mount, path });
            }
        });
    }
}

fn is_from_browser(door: Door, headers: &HeaderMap) -> bool {
    let is_local = |authority: Authority| {
        authority.host() == "localhost" || authority.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    let is_foreign = text(headers, "host").is_some_and(|host| !host.parse().is_ok_and(is_local));
    headers.contains_key("origin") || headers.contains_key("sec-fetch-site") || (door.needs_local_host && is_foreign)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

fn passed(headers: &HeaderMap) -> HeaderMap {
    let passed = headers.iter().filter(|(name, _)| !NOT_PASSED.contains(&name.as_str()));
    passed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Streams a body in chunks.
fn stream(source: impl Read + Send + 'static) -> UnsyncBoxBody<Bytes, io::Error> {
    let pieces = futures_util::stream::try_unfold(source, |mut source| async move {
        let read = move || {
            let mut piece = vec![0; 16 << 10];
            let length = source.read(&mut piece)?;
            piece.truncate(length);
            Ok((length > 0).then(|| (Frame::data(Bytes::from(piece)), source)))
        };
        spawn_blocking(read).await?
    });
    StreamBody::new(pieces).boxed_unsync()
}

fn full(body: impl Into<Bytes>) -> UnsyncBoxBody<Bytes, io::Error> {
    Full::new(body.into()).map_err(|never| match never {}).boxed_unsync()
}

fn respond(status: StatusCode, headers: HeaderMap, body: UnsyncBoxBody<Bytes, io::Error>) -> Response {
    let mut response = Response::new(body);
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    response
}

fn json_response(status: u16, body: Bytes) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert("content-type", HeaderValue::from_static("application/json"));
    headers.insert("cache-control", HeaderValue::from_static("no-store"));
    respond(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY), headers, full(body))
}

fn document(status: u16, json: &Value) -> Response {
    json_response(status, json.to_string().into())
}

fn refusal(status: u16, why: &str) -> Response {
    document(status, &json!({ "errors": [why] }))
}
