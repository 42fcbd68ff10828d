//! The HTTP client: sends authenticated requests and turns the results into responses or errors.

mod address;
mod break_glass;
mod dpop;
mod failover;
mod fault;
mod forward;
mod header;
mod native;
mod patience;
mod relay;
mod reports;
mod retry;
mod routes;
mod step_up;
mod upload;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use keyward_api::Hidden;
use keyward_api::error::{Code, carries_data, messages};
use keyward_api::outcome::{Accepted, FORCE_HEADER};
use keyward_model::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use reqwest::blocking::Response as HttpResponse;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::address::{authority_of, parse_proxy, set_name};
pub use self::address::{is_loopback, parse_address, stored_address};
pub use self::dpop::DpopSigner;
use self::failover::{ATTEMPT_TIME_MAX, Failover};
pub use self::fault::diagnose;
use self::fault::is_https_required;
pub use self::header::header_value;
use self::header::token_header;
pub use self::patience::Patience;
pub use self::relay::{Relay, RelayBody};
pub use self::step_up::{StepUp, StepUpOutcome};
use crate::error::{Error, ErrorDetails, Fault, Refusal, TokenSent, Unreachable};
use crate::{Connector, Method, Options, Request, Response, Setting, Target, tls};

/// Characters to percent-encode in a path: all except RFC 3986 unreserved characters and `/`.
const PATH_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Timeout of a streamed response. The server closes the stream sooner.
const STREAM_TIME_MAX: Duration = Duration::from_secs(3600);

/// The header that carries a grant handle.
pub const GRANT_HEADER: &str = "keyward-grant";

/// A client for one address, or [for several](Client::with_failover).
#[derive(Clone)]
pub struct Client {
    http: reqwest::blocking::Client,
    /// Headers sent with every request, in addition to the target's.
    extra: HeaderMap,
    /// Maximum retries of a write whose outcome the server reports as unknown.
    retries_max: usize,
    /// The token as a header value.
    token: Option<HeaderValue>,
    /// Replaces the token after a step-up, in all clones that had it.
    successor: Arc<Mutex<Option<HeaderValue>>>,
    /// False for the requests of a step-up itself.
    may_step_up: bool,
    /// Signs DPoP proofs for requests.
    signer: Option<Arc<DpopSigner>>,
    target: Arc<Target>,
    options: Arc<Options>,
    base: Url,
    wrap_ttl: Option<HeaderValue>,
    failover: Option<Failover>,
    patience: Option<Patience>,
    /// Set once the server has said whether it is Keyward.
    is_keyward: Arc<OnceLock<bool>>,
    on_warning: Option<fn(&str)>,
}

impl Client {
    /// Creates a client without sending a request.
    ///
    /// # Errors
    /// The address is not an HTTP URL, the token is not a valid header value, or the TLS files are unusable.
    pub fn new(target: Target) -> Result<Self, Error> {
        Self::with(target, Options::default())
    }

    /// Creates a client with options.
    ///
    /// # Errors
    /// As [`Client::new`], or an option is invalid.
    pub fn with(target: Target, options: Options) -> Result<Self, Error> {
        let (builder, base) = http_builder(&target, &options)?;
        let mut token = None;
        if let Some(secret) = &target.token {
            let from = options.token_origin.as_ref().map_or_else(String::new, |origin| format!(" from {origin}"));
            token = Some(token_header(secret, &format!("the token{from}"))?);
        }

        let wrap_ttl = target.wrap_ttl.as_deref().map(|ttl| header_value(ttl, "the wrap TTL")).transpose()?;
        let http = reqwest::blocking::ClientBuilder::from(builder)
            .timeout(target.timeout)
            // This is divided among the addresses of a name, so that a silent node does not take all the time.
            .connect_timeout(target.timeout)
            .build()
            .map_err(|error| Error::Local(format!("cannot set up HTTP: {error}")))?;

        Ok(Self {
            http,
            extra: HeaderMap::new(),
            retries_max: retry::RETRIES_MAX,
            token,
            successor: Arc::default(),
            may_step_up: true,
            signer: None,
            target: Arc::new(target),
            options: Arc::new(options),
            base,
            wrap_ttl,
            failover: None,
            patience: None,
            is_keyward: Arc::default(),
            on_warning: None,
        })
    }

    /// Returns a clone without response wrapping, for requests whose responses the caller must read itself.
    pub fn plain(&self) -> Self {
        Self { wrap_ttl: None, ..self.clone() }
    }

    /// Returns a client for another node of the cluster, with the same token and CAs.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub fn at(&self, address: Setting) -> Result<Self, Error> {
        self.at_with_name(address, self.options.server_name.clone())
    }

    /// Like [`Client::at`], for a server whose certificate has `server_name`.
    ///
    /// # Errors
    /// As for [`Client::at`].
    pub fn at_with_name(&self, address: Setting, server_name: Option<Setting>) -> Result<Self, Error> {
        let target = self.target.at(address);

        let successor = Arc::clone(&self.successor);
        let signer = self.signer.clone();
        Ok(Self {
            successor,
            signer,
            on_warning: self.on_warning,
            ..Self::with(target, Options { server_name, ..Options::clone(&self.options) })?
        })
    }

    /// Sets the signer for DPoP proofs. `None` keeps the present one.
    pub fn with_dpop(mut self, signer: Option<Arc<DpopSigner>>) -> Self {
        self.signer = signer.or(self.signer);
        self
    }

    /// Sends this grant with every request, and disables retries: a retry would consume another use or be reported as a
    /// repeated use.
    ///
    /// # Errors
    /// The handle is not a valid header value.
    pub fn with_grant(mut self, handle: &Secret<String>) -> Result<Self, Error> {
        self.extra.insert(GRANT_HEADER, token_header(handle, "the grant's handle")?);
        self.retries_max = 0;
        Ok(self)
    }

    /// Sends these codes, each as `METHOD:CODE`, with every request, so that a login needs no second phase.
    ///
    /// # Errors
    /// A code is not a valid header value.
    pub fn with_mfa(mut self, codes: &[Hidden]) -> Result<Self, Error> {
        for code in codes {
            self.extra.append("x-vault-mfa", token_header(&code.0, "the code")?);
        }
        Ok(self)
    }

    /// Calls `handler` with each warning that comes in a header, because the response has no body for it. Without
    /// a handler, such warnings become the `warnings` of [`Response::body`].
    pub fn on_warning(mut self, handler: Option<fn(&str)>) -> Self {
        self.on_warning = handler;
        self
    }

    /// Adds a header to every request.
    pub fn with_header(mut self, name: &'static str, value: &'static str) -> Self {
        self.extra.insert(name, HeaderValue::from_static(value));
        self
    }

    /// Accepts this harm in every request to Vault's paths that asks for the server's check.
    pub fn accepting(mut self, accepted: &Accepted) -> Self {
        match HeaderValue::from_str(&accepted.to_string()) {
            Ok(list) if !accepted.is_none() => self.extra.insert(FORCE_HEADER, list),
            _ => self.extra.remove(FORCE_HEADER),
        };
        self
    }

    /// Returns a clone whose reads need only this key, if one is given. Keyward then leaves out the other keys.
    pub fn for_key(&self, key: Option<&str>) -> Self {
        let mut client = self.clone();
        let Some(key) = key else { return client };

        let mut escaped = String::new();
        keyward_model::secret_uri::escape(key, &mut escaped);
        if let Ok(value) = HeaderValue::from_str(&escaped) {
            client.extra.insert(keyward_api::kv::KEY_HEADER, value);
        }
        client
    }

    /// The target this client was made for.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The options this client was made with.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The headers added by [`Client::with_grant`] and [`Client::with_header`].
    pub fn added_headers(&self) -> &HeaderMap {
        &self.extra
    }

    /// The TTL with which responses are wrapped, if they are.
    pub fn wrap_ttl(&self) -> Option<&str> {
        self.target.wrap_ttl.as_deref().filter(|_| self.wrap_ttl.is_some())
    }

    /// Whether requests carry a DPoP proof.
    pub fn uses_dpop(&self) -> bool {
        self.signer.is_some()
    }

    /// The address as a URL.
    pub fn base(&self) -> &Url {
        &self.base
    }

    /// `GET /v1/<path>`.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Option<Response>, Error> {
        self.send(Method::Get, path, query, None)
    }

    /// The body of a read, or null if nothing is at `path`.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub fn get_body(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, Error> {
        Ok(self.get(path, query)?.map(|response| response.body).unwrap_or_default())
    }

    /// The decoded member `data` of a read, or `None` if nothing is at `path`.
    ///
    /// # Errors
    /// As [`Self::send`], and [`Error::Unexpected`] if the data is no `T`.
    pub fn get_data<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<Option<T>, Error> {
        self.get(path, query)?.map(|response| response.parse_data()).transpose()
    }

    /// Sends `DELETE`.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub fn delete(&self, path: &str, query: &[(&str, &str)]) -> Result<Option<Response>, Error> {
        self.send(Method::Delete, path, query, None)
    }

    /// `PUT /v1/<path>` with a JSON body.
    ///
    /// # Errors
    /// As [`Client::send`], and [`Error::Refused`] for a 404.
    pub fn put(&self, path: &str, body: &impl Serialize) -> Result<Response, Error> {
        self.write(Method::Put, path, body)
    }

    /// `POST /v1/<path>` with a JSON body.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn post(&self, path: &str, body: &impl Serialize) -> Result<Response, Error> {
        self.write(Method::Post, path, body)
    }

    /// Sends a write request, treating 404 as an error.
    ///
    /// # Errors
    /// As [`Client::send`], and [`Error::Refused`] for a 404.
    pub fn write(&self, method: Method, path: &str, body: &impl Serialize) -> Result<Response, Error> {
        let body = serde_json::to_value(body)
            .map_err(|error| Error::Invalid(format!("cannot encode the request: {error}")))?;
        self.send(method, path, &[], Some(&body))?.ok_or_else(|| self.no_route(method, path))
    }

    /// Sends a request. Returns `None` for a 404 without a message; a 404 with data (a deleted version) is a
    /// [`Response`].
    ///
    /// A write carries an idempotency key and is retried with the same key if the server reports an unknown outcome, so
    /// Keyward applies it once. If the server cannot store another key, the write is sent without one.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if there is no response, [`Error::Refused`] for any other status from 300 up,
    /// [`Error::Unexpected`] for a success that is not JSON, [`Error::Invalid`] for a path with a `.` or `..` segment.
    pub fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Option<Response>, Error> {
        self.with_step_up(|| match method {
            Method::Get => self.try_send(method, path, query, body, None),
            Method::List => match self.try_send(method, path, query, body, None)? {
                Some(response) if !matches!(response.body["data"]["keys"], Value::Null | Value::Array(_)) => {
                    Err(Error::Unexpected("`keys` is not a list".into()))
                }
                response => Ok(response),
            },
            _ => retry::write(
                self.retries_max,
                |error| self.may_repeat_lost_write(path, error),
                |id| self.try_send(method, path, query, body, id),
            ),
        })
    }

    /// Sends a request, and resends it once if the server rejects it with a new DPoP nonce.
    fn try_send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        id: Option<&str>,
    ) -> Result<Option<Response>, Error> {
        match self.send_once(method, path, query, body, id) {
            Err(Error::Refused(refusal))
                if refusal.is(Code::USE_DPOP_NONCE)
                    && self.signer.as_ref().is_some_and(|signer| signer.has_nonce()) =>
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
    ) -> Result<Option<Response>, Error> {
        let id = id.map(|id| ("idempotency-key", id));
        self.patiently(id.is_none() && native::is_read(method, path), || {
            let response = self.exchange(method, path, query, body, id, None)?;
            self.read(response, method, path)
        })
    }

    /// `GET /v1/<path>` for a long-lived streamed response. `extra_header` is added to the request.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn open(
        &self,
        path: &str,
        query: &[(&str, &str)],
        extra_header: Option<(&'static str, &str)>,
    ) -> Result<HttpResponse, Error> {
        self.with_step_up(|| {
            self.patiently(true, || self.open_within(path, query, extra_header, Some(STREAM_TIME_MAX)))
        })
    }

    /// Like [`Client::open`], with this timeout instead of the client's.
    fn open_within(
        &self,
        path: &str,
        query: &[(&str, &str)],
        extra_header: Option<(&'static str, &str)>,
        timeout: Option<Duration>,
    ) -> Result<HttpResponse, Error> {
        let method = Method::Get;
        let mut may_retry = self.signer.is_some();
        loop {
            let response = self.exchange(method, path, query, None, extra_header, timeout)?;
            if response.status().is_success() {
                return Ok(response);
            }
            match self.read(response, method, path) {
                Err(Error::Refused(refusal)) if may_retry && refusal.is(Code::USE_DPOP_NONCE) => may_retry = false,
                refused => {
                    refused?;
                    return Err(self.no_route(method, path));
                }
            }
        }
    }

    /// Sends a request and returns the response with its body unread.
    fn exchange(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        extra_header: Option<(&'static str, &str)>,
        timeout: Option<Duration>,
    ) -> Result<HttpResponse, Error> {
        let has_key = extra_header.is_some_and(|(name, _)| name == "idempotency-key");
        // Vault and external stores ignore the key, so a command repeats a write only after it has checked the mount.
        let is_safe = if has_key { !self.changes_nodes() } else { native::is_read(method, path) };
        let is_repeatable = self.retries_max > 0 && is_safe;
        self.on_any_node(is_repeatable, |node, has_next| {
            let timeout = timeout.or(has_next.then_some(self.target.timeout.min(ATTEMPT_TIME_MAX)));
            let url = node.url(method, path, query)?;
            node.intercept(&Request { method, path, url: &url, body, is_upload: false })?;

            let verb = method.http();
            let credentials = node.credentials(verb.as_str(), &url)?;
            let mut request = node.http.request(verb, url).headers(node.extra.clone()).headers(credentials);
            if let Some((name, value)) = extra_header {
                request = request.header(name, value);
            }
            if let Some(timeout) = timeout {
                request = request.timeout(timeout);
            }
            if let Some(ttl) = &node.wrap_ttl {
                request = request.header("x-vault-wrap-ttl", ttl);
            }
            if let Some(body) = body {
                request = request.header("content-type", method.content_type()).body(body.to_string());
            }

            let response = request.send().map_err(|error| node.unreachable(&error))?;
            node.keep_nonce(response.headers());
            Ok(response)
        })
    }

    /// Stores the DPoP nonce of a response for the next proof.
    fn keep_nonce(&self, headers: &HeaderMap) {
        let nonce = headers.get(dpop::NONCE).and_then(|text| text.to_str().ok());
        if let (Some(signer), Some(nonce)) = (&self.signer, nonce) {
            signer.set_nonce(nonce.to_owned());
        }
    }

    fn intercept(&self, request: &Request<'_>) -> Result<(), Error> {
        self.options.interceptor.as_ref().map_or(Ok(()), |interceptor| interceptor(self, request))
    }

    /// Reads a whole response.
    fn read(&self, mut response: HttpResponse, method: Method, path: &str) -> Result<Option<Response>, Error> {
        let status = response.status().as_u16();
        let headers = std::mem::take(response.headers_mut());
        let bytes = Secret::new(response.bytes().map_err(|error| self.unreachable(&error))?.to_vec());
        self.interpret(status, &headers, &bytes, method, path)
    }

    /// Turns a whole response into its JSON or its error.
    fn interpret(
        &self,
        status: u16,
        headers: &HeaderMap,
        bytes: &Secret<Vec<u8>>,
        method: Method,
        path: &str,
    ) -> Result<Option<Response>, Error> {
        let mut warnings = keyward_api::warnings::from_headers(headers);
        if let Some(handler) = self.on_warning {
            for warning in std::mem::take(&mut warnings) {
                handler(&warning);
            }
        }

        let header_text = |name: &str| headers.get(name).and_then(|text| text.to_str().ok()).map(str::to_owned);
        let location = header_text("location").map(String::into_boxed_str);
        let offline_s = header_text(keyward_api::offline::OFFLINE_HEADER).and_then(|text| text.parse().ok());
        let parsed: Option<Value> = serde_json::from_slice(bytes.expose()).ok();
        match (status, parsed) {
            (200..=299, Some(body)) => Ok(Some(Response { status, body, offline_s })),
            (200..=299, None) if bytes.expose().iter().all(u8::is_ascii_whitespace) => {
                let body = if warnings.is_empty() { Value::Null } else { json!({ "warnings": warnings }) };
                Ok(Some(Response { status, body, offline_s }))
            }
            (200..=299, None) => Err(Error::Unexpected("the body is not JSON".into())),
            (404, Some(body)) if carries_data(&body) => Ok(Some(Response { status, body, offline_s })),
            (404, body) if body.as_ref().map(messages).unwrap_or_default().is_empty() => Ok(None),
            (_, body) => {
                let errors = body.as_ref().map(messages).unwrap_or_default();
                if errors.is_empty() && is_https_required(bytes.expose()) {
                    return Err(self.unreachable_because(Fault::NotHttp));
                }
                let details = ErrorDetails::read(status, headers, &body.unwrap_or_default());
                Err(Error::Refused(Refusal {
                    details: Box::new(details),
                    ..self.refusal(status, method, path, errors, location)
                }))
            }
        }
    }

    /// Returns the authentication headers: the token, with a DPoP proof if there is a signer.
    fn credentials(&self, method: &str, url: &Url) -> Result<HeaderMap, Error> {
        let successor = self.successor();
        let header = successor.as_ref().or(self.token.as_ref());
        match (&self.signer, header) {
            (Some(signer), Some(token)) => signer.prove(method, url, token.to_str().unwrap_or_default()),
            _ => {
                Ok(header.into_iter().map(|token| (HeaderName::from_static("x-vault-token"), token.clone())).collect())
            }
        }
    }

    /// Builds the error for a rejected request.
    fn refusal(
        &self,
        status: u16,
        method: Method,
        path: &str,
        errors: Vec<String>,
        location: Option<Box<str>>,
    ) -> Refusal {
        let token = match &self.target.token {
            Some(_) => TokenSent::Yes(self.options.token_origin.clone()),
            None => TokenSent::No,
        };
        Refusal {
            status,
            method: method.name(),
            path: path.to_owned(),
            errors,
            token,
            location,
            details: Box::default(),
        }
    }

    /// The error for an empty 404, where a response is needed.
    fn no_route(&self, method: Method, path: &str) -> Error {
        Error::Refused(self.refusal(404, method, path, Vec::new(), None))
    }

    fn url(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Url, Error> {
        if path.split('/').any(|segment| segment == "." || segment == "..") {
            return Err(Error::Invalid(format!("`{path}` has a `.` or `..` in it; name the path in full")));
        }

        let mut url = self.base.clone();
        url.set_path(&format!("{}/v1/{}", self.base.path().trim_end_matches('/'), encode_path(path)));
        if method == Method::List {
            url.query_pairs_mut().append_pair("list", "true");
        }

        for (name, value) in query {
            url.query_pairs_mut().append_pair(name, value);
        }

        // Form encoding writes a space as `+`, which the native API reads as a plus.
        if let Some(query) = url.query().filter(|query| query.contains('+')).map(|query| query.replace('+', "%20")) {
            url.set_query(Some(&query));
        }
        Ok(url)
    }

    fn unreachable(&self, error: &reqwest::Error) -> Error {
        self.unreachable_because(diagnose(error, self.base.scheme()))
    }

    fn unreachable_because(&self, fault: Fault) -> Error {
        let Setting { value, origin } = self.target.address.clone();
        unreachable_at(value, origin, fault, &self.options)
    }
}

/// The header for the variable `TRACEPARENT`, by which a script or a CI job passes on its trace. The server validates
/// the fields; other text is not sent.
fn traceparent(variable: &str) -> Option<HeaderValue> {
    let text = keyward_model::text::pasted(variable);
    (text.len() == 55 && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
        .then(|| text.parse().ok())?
}

/// The settings of the HTTP client, without timeouts, and the URL to which it sends.
fn http_builder(target: &Target, options: &Options) -> Result<(reqwest::ClientBuilder, Url), Error> {
    let address = parse_address(&target.address)?;
    let mut base = address.clone();
    let mut headers = options.headers.clone();
    headers.insert("x-vault-request", HeaderValue::from_static("true"));
    if let Some(namespace) = &target.namespace {
        headers.insert("x-vault-namespace", header_value(namespace, "the namespace")?);
    }
    if let Some(parent) = std::env::var("TRACEPARENT").ok().as_deref().and_then(traceparent) {
        headers.entry("traceparent").or_insert(parent);
    }

    // A proxy may have TLS, and the environment may name one for any other machine.
    let uses_tls = base.scheme() == "https" || options.proxy.is_some() || !is_loopback(&base);
    let tls = tls::configure_for(uses_tls, &target.trust, target.identity.as_ref())?;
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls.clone())
        .user_agent(concat!("keyward/", env!("CARGO_PKG_VERSION")))
        // A redirect would carry the token to another host.
        .redirect(reqwest::redirect::Policy::none())
        .http1_only();
    if let Some(proxy) = &options.proxy {
        builder = builder.proxy(parse_proxy(proxy)?);
    } else if is_loopback(&base) {
        builder = builder.no_proxy();
    }

    if let Some(name) = options.server_name.as_ref().filter(|_| base.scheme() == "https") {
        if options.proxy.is_some() {
            return Err(Error::Invalid(format!("{} cannot be combined with a proxy", name.origin)));
        }

        headers.insert("host", header_value(&authority_of(&base), "the address")?);
        set_name(&mut base, name)?;
    }

    let mut connector = Connector::new(&address, &base, tls);
    connector.is_for_one_node = options.is_for_one_node;
    Ok((builder.dns_resolver(connector).default_headers(headers), base))
}

/// Percent-encodes a path, keeping its separators.
pub fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, PATH_ENCODE_SET).to_string()
}

fn unreachable_at(address: String, origin: String, fault: Fault, options: &Options) -> Error {
    let proxy = options.proxy.clone().map(|Setting { value, origin }| {
        // A proxy URL may contain a password.
        let host = value.parse().map(|url: Url| authority_of(&url)).unwrap_or_default();
        Setting { value: host, origin }
    });
    let authority = options.authority.clone();
    Error::Unreachable(Box::new(Unreachable { address, origin, fault, authority, proxy }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Trust;

    fn found(value: &str) -> Setting {
        Setting { value: value.into(), origin: "--address".into() }
    }

    fn client(address: &str) -> Client {
        Client::new(Target {
            address: found(address),
            trust: Trust::SkipVerify,
            identity: None,
            token: Some(Secret::new("t".into())),
            namespace: None,
            wrap_ttl: None,
            timeout: Duration::from_secs(1),
        })
        .unwrap()
    }

    #[test]
    fn paths_are_encoded_once_and_traversal_is_rejected() {
        let client = client("http://127.0.0.1:1/base/");
        for (path, query, url) in [
            ("secret/data/a b", &[][..], "http://127.0.0.1:1/base/v1/secret/data/a%20b"),
            ("secret/data/50%", &[("version", "2")][..], "http://127.0.0.1:1/base/v1/secret/data/50%25?version=2"),
            ("rotations", &[("path", "a b+c")][..], "http://127.0.0.1:1/base/v1/rotations?path=a%20b%2Bc"),
            ("secret/data/ü?#", &[][..], "http://127.0.0.1:1/base/v1/secret/data/%C3%BC%3F%23"),
        ] {
            assert_eq!(client.url(Method::Get, path, query).unwrap().as_str(), url);
        }
        assert!(client.url(Method::Get, "secret/data/../x", &[]).is_err());
        assert!(client.url(Method::List, "a", &[]).unwrap().as_str().ends_with("/v1/a?list=true"));
    }
}
