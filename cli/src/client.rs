//! One HTTP conversation: a request with its token, and the answer or the reason why there is none.

mod address;

mod header;

mod fault;

mod forward;

mod instead;

mod sender;

mod upload;

use std::sync::Arc;
use std::time::Duration;

use keyward_model::OsEntropy;
use keyward_model::{Id, Secret};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

pub(crate) use self::address::parse_address;
use self::address::{authority_of, parse_proxy, resolve, set_name};
use self::fault::{diagnose, said_https};
use self::header::{header, own_headers};
pub(crate) use self::instead::{Form, Instead, quoted};
pub(crate) use self::sender::Sender;
use crate::env::{Found, is_loopback};
use crate::error::{Authority, CliError, Fault, Refusal, TokenSent, Unreachable, Why};
use crate::tls::{self, Identity, Trust};

/// Everything but what RFC 3986 calls unreserved, and the separator.
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Where to, and as whom.
pub(crate) struct Target {
    /// The server's address and where it came from.
    pub(crate) address: Found,
    /// Which certificates to accept.
    pub(crate) trust: Trust,
    /// Our own certificate.
    pub(crate) identity: Option<Identity>,
    /// The token, if any.
    pub(crate) token: Option<Secret<String>>,
    /// The namespace of an OpenBao or Vault; Keyward has none.
    pub(crate) namespace: Option<String>,
    /// Asks for the answer to be wrapped for that long, as Vault writes durations.
    pub(crate) wrap_ttl: Option<String>,
    /// How long one request may take.
    pub(crate) timeout: Duration,
}

/// What people add to that for the commands they run. Requests of our own go without.
#[derive(Clone, Default)]
pub(crate) struct Extras {
    /// Headers of their own, `name=value`.
    pub(crate) headers: Vec<String>,
    /// The proxy that every request goes through.
    pub(crate) proxy: Option<Found>,
    /// The name to ask for and to expect in the server's certificate, instead of the address's.
    pub(crate) server_name: Option<Found>,
    /// Where the token came from, if not from the command itself.
    pub(crate) token_origin: Option<String>,
    /// What an error says when the server's certificate is not believed.
    pub(crate) authority: Authority,
    /// Show the request that the command is about, and do not send it.
    pub(crate) instead: Option<Instead>,
}

/// What is done to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// Read.
    Get,
    /// `GET …?list=true`, as every proxy lets it pass.
    List,
    /// Write.
    Put,
    /// Write, where the API's documents say so.
    Post,
    /// RFC 7396 merge patch.
    Patch,
    /// Delete.
    Delete,
}

/// An answer below 300, or one of the 404s that carry data.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The JSON body; null if there was none.
    pub(crate) body: Value,
}

/// How often a write is sent again whose outcome the server does not know, and after which pause: an election takes less.
const AGAIN_MAX: usize = 3;
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How long an answer that comes in pieces may take: the server ends it sooner.
const STREAM_MAX: Duration = Duration::from_secs(3600);

/// The field of the header that carries a grant's handle.
const GRANT: &str = "keyward-grant";

/// A client for one address.
pub(crate) struct Client {
    http: reqwest::blocking::Client,
    /// Fields of the header that every request has beside those of the target.
    extra: HeaderMap,
    /// How often a write is sent again whose outcome the server does not know.
    again_max: usize,
    /// The token's field in the header.
    token: Option<HeaderValue>,
    /// The key that requests prove.
    sender: Option<Arc<Sender>>,
    target: Arc<Target>,
    extras: Arc<Extras>,
    base: Url,
    wrap_ttl: Option<HeaderValue>,
}

impl Client {
    /// Prepares a client; nothing is sent yet.
    ///
    /// # Errors
    /// An address that is no HTTP URL, a token that no header can carry, TLS files that cannot be used.
    pub(crate) fn new(target: Target) -> Result<Self, CliError> {
        Self::with(target, Extras::default())
    }

    /// The same with what people add.
    ///
    /// # Errors
    /// As [`Client::new`], and extras that cannot be used.
    pub(crate) fn with(target: Target, extras: Extras) -> Result<Self, CliError> {
        let mut base = parse_address(&target.address)?;
        let mut headers = own_headers(&extras.headers)?;
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        let mut token = None;
        if let Some(secret) = &target.token {
            let from = extras.token_origin.as_ref().map_or_else(String::new, |origin| format!(" from {origin}"));
            let mut value = header(secret.expose(), &format!("the token{from}"))?;
            value.set_sensitive(true);
            token = Some(value);
        }
        if let Some(namespace) = &target.namespace {
            headers.insert("x-vault-namespace", header(namespace, "the namespace")?);
        }
        let wrap_ttl = target.wrap_ttl.as_deref().map(|ttl| header(ttl, "--wrap-ttl")).transpose()?;
        let mut builder = reqwest::blocking::Client::builder()
            .tls_backend_preconfigured(tls::configure(&target.trust, target.identity.as_ref())?)
            .user_agent(concat!("keyward/", env!("CARGO_PKG_VERSION")))
            // A redirect would carry the token to another host.
            .redirect(reqwest::redirect::Policy::none())
            .http1_only()
            .timeout(target.timeout);
        if let Some(proxy) = &extras.proxy {
            builder = builder.proxy(parse_proxy(proxy)?);
        } else if is_loopback(&base) {
            builder = builder.no_proxy();
        }
        if let Some(name) = extras.server_name.as_ref().filter(|_| base.scheme() == "https") {
            if extras.proxy.is_some() {
                return Err(CliError::Usage(format!("{} does not go together with a proxy", name.origin)));
            }
            let (host, found) = (authority_of(&base), resolve(&base));
            let found = found.ok_or_else(|| {
                let Found { value, origin } = target.address.clone();
                unreachable_at(value, origin, Fault::UnknownHost, &extras)
            })?;
            headers.insert("host", header(&host, "the address")?);
            set_name(&mut base, name)?;
            builder = builder.resolve_to_addrs(&name.value, &found);
        }
        let http = builder
            .default_headers(headers)
            .build()
            .map_err(|error| CliError::Local(format!("cannot set up HTTP: {error}")))?;
        Ok(Self {
            http,
            extra: HeaderMap::new(),
            again_max: AGAIN_MAX,
            token,
            sender: None,
            target: Arc::new(target),
            extras: Arc::new(extras),
            base,
            wrap_ttl,
        })
    }

    /// The same client for what a command asks on its own account: it must read those answers, so none is wrapped.
    pub(crate) fn plain(&self) -> Self {
        let (target, extras) = (Arc::clone(&self.target), Arc::clone(&self.extras));
        let (http, extra, base) = (self.http.clone(), self.extra.clone(), self.base.clone());
        let (token, sender) = (self.token.clone(), self.sender.clone());
        Self { http, extra, again_max: self.again_max, token, sender, target, extras, base, wrap_ttl: None }
    }

    /// The same client for another node of the cluster: same token, same authorities.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub(crate) fn at(&self, address: Found) -> Result<Self, CliError> {
        let own = &*self.target;
        let target = Target {
            address,
            trust: own.trust.clone(),
            identity: own.identity.clone(),
            token: own.token.as_ref().map(|token| Secret::new(token.expose().clone())),
            namespace: own.namespace.clone(),
            wrap_ttl: None,
            timeout: own.timeout,
        };
        Self::with(target, Extras::clone(&self.extras))
    }

    /// The same client, whose requests prove this key.
    pub(crate) fn proving(mut self, sender: Option<Arc<Sender>>) -> Self {
        self.sender = sender;
        self
    }

    /// The same client for requests that use this grant. Each is sent once: a repetition would take another use, or say that
    /// there was one.
    ///
    /// # Errors
    /// No header can carry the handle.
    pub(crate) fn using(mut self, handle: &Secret<String>) -> Result<Self, CliError> {
        let mut value = header(handle.expose(), "the grant's handle")?;
        value.set_sensitive(true);
        self.extra.insert(GRANT, value);
        self.again_max = 0;
        Ok(self)
    }

    /// The same client, whose requests have this field in their header.
    pub(crate) fn with_header(mut self, name: &'static str, value: &'static str) -> Self {
        self.extra.insert(name, HeaderValue::from_static(value));
        self
    }

    /// The target this client was made for.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// The address as a URL.
    pub(crate) fn base(&self) -> &Url {
        &self.base
    }

    /// `GET /v1/<path>`.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub(crate) fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Option<Answer>, CliError> {
        self.send(Method::Get, path, query, None)
    }

    /// `PUT /v1/<path>` with a JSON body.
    ///
    /// # Errors
    /// As [`Client::send`], and [`CliError::Refused`] for a 404.
    pub(crate) fn put(&self, path: &str, body: &Value) -> Result<Answer, CliError> {
        self.write(Method::Put, path, body)
    }

    /// `POST /v1/<path>` with a JSON body.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Answer, CliError> {
        self.write(Method::Post, path, body)
    }

    /// A request that changes something; a 404 is a refusal here.
    ///
    /// # Errors
    /// As [`Client::send`], and [`CliError::Refused`] for a 404.
    pub(crate) fn write(&self, method: Method, path: &str, body: &Value) -> Result<Answer, CliError> {
        self.send(method, path, &[], Some(body))?
            .ok_or_else(|| CliError::Refused(self.refusal(404, method, path, Vec::new(), None)))
    }

    /// Sends a request. `None` means a 404 that says nothing; a 404 with data (a deleted version) is an [`Answer`]. A write
    /// goes with an id of its own, and again with the same one where the server does not know what became of it: a
    /// server of ours does it once. Where it remembers too many to take another id, the write goes without.
    ///
    /// # Errors
    /// [`CliError::Unreachable`] without an answer, [`CliError::Refused`] for every other status from 300 up,
    /// [`CliError::Unexpected`] for a success that is not JSON, [`CliError::Usage`] for a path with `.` or `..` in it.
    pub(crate) fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Option<Answer>, CliError> {
        let reads = matches!(method, Method::Get | Method::List);
        let id = (!reads).then(|| Id::random(&OsEntropy).to_uuid());
        let (mut left, mut unknown) = (self.again_max, None);
        loop {
            let refusal = match self.try_send(method, path, query, body, id.as_deref()) {
                Err(CliError::Refused(refusal)) if id.is_some() => refusal,
                done => return done,
            };
            if left > 0 && is_outcome_unknown(&refusal) {
                left -= 1;
                unknown = Some(refusal);
                pause(AGAIN_AFTER);
                continue;
            }
            // That the second is refused does not say that the first was not done: it may be refused because of that.
            let Some(unknown) = unknown else {
                let without = self.again_max > 0 && is_full_of_ids(&refusal);
                let again = || self.try_send(method, path, query, body, None);
                return if without { again() } else { Err(CliError::Refused(refusal)) };
            };
            return Err(CliError::Refused(if settles(&refusal) { refusal } else { unknown }));
        }
    }

    /// Sends a request once, or a second time if the server refuses it for want of a nonce, which it gives by that.
    fn try_send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        id: Option<&str>,
    ) -> Result<Option<Answer>, CliError> {
        match self.send_once(method, path, query, body, id) {
            Err(CliError::Refused(refusal))
                if refusal.is("USE_DPOP_NONCE") && self.sender.as_ref().is_some_and(|sender| sender.has_nonce()) =>
            {
                self.send_once(method, path, query, body, id)
            }
            done => done,
        }
    }

    fn send_once(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        id: Option<&str>,
    ) -> Result<Option<Answer>, CliError> {
        let id = id.map(|id| ("idempotency-key", id));
        let response = self.exchange(method, path, query, body, id, None)?;
        self.read(response, method, path)
    }

    /// `GET /v1/<path>` for an answer that comes in pieces, and may take as long as it likes. `field` is one more of the header.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub(crate) fn open(
        &self,
        path: &str,
        query: &[(&str, &str)],
        field: Option<(&'static str, &str)>,
    ) -> Result<reqwest::blocking::Response, CliError> {
        let (method, mut again) = (Method::Get, self.sender.is_some());
        loop {
            let response = self.exchange(method, path, query, None, field, Some(STREAM_MAX))?;
            if response.status().is_success() {
                return Ok(response);
            }
            match self.read(response, method, path) {
                Err(CliError::Refused(refusal)) if again && refusal.is("USE_DPOP_NONCE") => again = false,
                refused => {
                    refused?;
                    return Err(CliError::Refused(self.refusal(404, method, path, Vec::new(), None)));
                }
            }
        }
    }

    /// Sends a request, and gives the answer as it begins.
    fn exchange(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        field: Option<(&'static str, &str)>,
        timeout: Option<Duration>,
    ) -> Result<reqwest::blocking::Response, CliError> {
        let url = self.url(method, path, query)?;
        if let Some(instead) = self.extras.instead.filter(|instead| instead.is_about(method, path)) {
            instead.show(self, method, path, &url, body);
        }
        let verb = match method {
            Method::Get | Method::List => reqwest::Method::GET,
            Method::Put => reqwest::Method::PUT,
            Method::Post => reqwest::Method::POST,
            Method::Patch => reqwest::Method::PATCH,
            Method::Delete => reqwest::Method::DELETE,
        };
        let credentials = self.credentials(verb.as_str(), &url)?;
        let mut request = self.http.request(verb, url).headers(self.extra.clone()).headers(credentials);
        if let Some((name, value)) = field {
            request = request.header(name, value);
        }
        if let Some(timeout) = timeout {
            request = request.timeout(timeout);
        }
        if let Some(ttl) = &self.wrap_ttl {
            request = request.header("x-vault-wrap-ttl", ttl);
        }
        if let Some(body) = body {
            request = request.header("content-type", method.media()).body(body.to_string());
        }
        let response = request.send().map_err(|error| self.unreachable(&error))?;
        let nonce = response.headers().get(sender::NONCE).and_then(|text| text.to_str().ok());
        if let (Some(sender), Some(nonce)) = (&self.sender, nonce) {
            sender.learn(nonce.to_owned());
        }
        Ok(response)
    }

    /// Reads an answer to its end.
    fn read(
        &self,
        response: reqwest::blocking::Response,
        method: Method,
        path: &str,
    ) -> Result<Option<Answer>, CliError> {
        let status = response.status().as_u16();
        let said = |name: &str| response.headers().get(name).and_then(|text| text.to_str().ok()).map(str::to_owned);
        let location = said("location").map(String::into_boxed_str);
        let why = Why::of_headers(said);
        let bytes = Secret::new(response.bytes().map_err(|error| self.unreachable(&error))?.to_vec());
        let parsed: Option<Value> = serde_json::from_slice(bytes.expose()).ok();
        match (status, parsed) {
            (200..=299, Some(body)) => Ok(Some(Answer { status, body })),
            (200..=299, None) if bytes.expose().iter().all(u8::is_ascii_whitespace) => {
                Ok(Some(Answer { status, body: Value::Null }))
            }
            (200..=299, None) => Err(CliError::Unexpected("the body is not JSON".into())),
            (404, Some(body)) if body.get("errors").is_none() && !body["data"].is_null() => {
                Ok(Some(Answer { status, body }))
            }
            (404, body) if messages(body.as_ref()).is_empty() => Ok(None),
            (_, body) => {
                let errors = messages(body.as_ref());
                if errors.is_empty() && said_https(bytes.expose()) {
                    return Err(self.unreachable_because(Fault::NotHttp));
                }
                let why = body.as_ref().and_then(Why::of_problem).unwrap_or(why);
                Err(CliError::Refused(Refusal {
                    why: Box::new(why),
                    ..self.refusal(status, method, path, errors, location)
                }))
            }
        }
    }

    /// The token in its field, or with a proof of the sender's key.
    fn credentials(&self, method: &str, url: &Url) -> Result<HeaderMap, CliError> {
        match (&self.sender, &self.target.token) {
            (Some(sender), Some(token)) => sender.prove(method, url.as_str(), token.expose()),
            _ => Ok(self.token.iter().map(|token| (HeaderName::from_static("x-vault-token"), token.clone())).collect()),
        }
    }

    /// The refusal of a path, as an error to hand on.
    fn refusal(
        &self,
        status: u16,
        method: Method,
        path: &str,
        errors: Vec<String>,
        location: Option<Box<str>>,
    ) -> Refusal {
        let token = match &self.target.token {
            Some(_) => TokenSent::Yes(self.extras.token_origin.clone()),
            None => TokenSent::No,
        };
        Refusal { status, method: method.name(), path: path.to_owned(), errors, token, location, why: Box::default() }
    }

    fn url(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Url, CliError> {
        if path.split('/').any(|segment| segment == "." || segment == "..") {
            return Err(CliError::Usage(format!("`{path}` has a `.` or `..` in it; name the path in full")));
        }
        let mut url = self.base.clone();
        url.set_path(&format!("{}/v1/{}", self.base.path().trim_end_matches('/'), encode_path(path)));
        if method == Method::List {
            url.query_pairs_mut().append_pair("list", "true");
        }
        for (name, value) in query {
            url.query_pairs_mut().append_pair(name, value);
        }
        Ok(url)
    }

    fn unreachable(&self, error: &reqwest::Error) -> CliError {
        self.unreachable_because(diagnose(error, self.base.scheme()))
    }

    fn unreachable_because(&self, fault: Fault) -> CliError {
        let Found { value, origin } = self.target.address.clone();
        unreachable_at(value, origin, fault, &self.extras)
    }
}

impl Method {
    /// The word for errors: the HTTP method, or `LIST`.
    const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::List => "LIST",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }

    /// The type of a body.
    const fn media(self) -> &'static str {
        match self {
            Self::Patch => "application/merge-patch+json",
            Self::Get | Self::List | Self::Put | Self::Post | Self::Delete => "application/json",
        }
    }
}

/// Gives the server time to find a leader, or to finish what it has begun.
#[expect(clippy::disallowed_methods, reason = "a server does not say when it is done")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Whether a server of ours says that it took a write and does not know whether it was done.
fn is_outcome_unknown(refusal: &Refusal) -> bool {
    refusal.status == 503 && refusal.errors.iter().any(|text| text.starts_with("it is not known whether this was done"))
}

/// Whether a server of ours says that it did nothing, since it remembers too many writes with an id.
fn is_full_of_ids(refusal: &Refusal) -> bool {
    let text = "too many writes with an Idempotency-Key are remembered";
    refusal.status == 503 && refusal.errors.iter().any(|error| error.starts_with(text))
}

/// Whether a refusal is about the id: that what it stands for was done, or that it stands for something else.
fn settles(refusal: &Refusal) -> bool {
    let done = || refusal.errors.iter().any(|text| text.contains("taken before"));
    refusal.status == 422 || (refusal.status == 409 && done())
}

/// Percent-encodes a path, keeping its separators.
pub(crate) fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, IN_PATH).to_string()
}

fn unreachable_at(address: String, origin: String, fault: Fault, extras: &Extras) -> CliError {
    let proxy = extras.proxy.clone().map(|Found { value, origin }| {
        // A proxy's address may hold a password.
        let host = value.parse().map(|url: Url| authority_of(&url)).unwrap_or_default();
        Found { value: host, origin }
    });
    let authority = extras.authority.clone();
    CliError::Unreachable(Box::new(Unreachable { address, origin, fault, authority, proxy }))
}

/// The `errors` of a body; on answers without any, the `warnings`, or what a problem document says.
fn messages(body: Option<&Value>) -> Vec<String> {
    let texts = |name: &str| -> Vec<String> {
        body.and_then(|body| body[name].as_array())
            .map(|list| list.iter().filter_map(Value::as_str).map(str::to_owned).collect())
            .unwrap_or_default()
    };
    let errors = texts("errors");
    let warnings = || texts("warnings").into_iter().chain(body.and_then(Why::words));
    if errors.is_empty() { warnings().collect() } else { errors }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(value: &str) -> Found {
        Found { value: value.into(), origin: "--address".into() }
    }

    fn client(address: &str) -> Client {
        Client::new(Target {
            address: found(address),
            trust: Trust::Anyone,
            identity: None,
            token: Some(Secret::new("t".into())),
            namespace: None,
            wrap_ttl: None,
            timeout: Duration::from_secs(1),
        })
        .unwrap()
    }

    #[test]
    fn paths_are_encoded_once_and_never_climb() {
        let client = client("http://127.0.0.1:1/base/");
        for (path, query, url) in [
            ("secret/data/a b", &[][..], "http://127.0.0.1:1/base/v1/secret/data/a%20b"),
            ("secret/data/50%", &[("version", "2")][..], "http://127.0.0.1:1/base/v1/secret/data/50%25?version=2"),
            ("secret/data/ü?#", &[][..], "http://127.0.0.1:1/base/v1/secret/data/%C3%BC%3F%23"),
        ] {
            assert_eq!(client.url(Method::Get, path, query).unwrap().as_str(), url);
        }
        assert!(client.url(Method::Get, "secret/data/../x", &[]).is_err());
        assert!(client.url(Method::List, "a", &[]).unwrap().as_str().ends_with("/v1/a?list=true"));
    }
}
