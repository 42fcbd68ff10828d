//! HTTP requests from auth methods to an issuer or a Kubernetes API server. Errors are meant for the log: they name the
//! URL and never quote the request.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use keyward_api::error::Code;
use keyward_model::{Clock, Secret, SecretBytes};
use keyward_outbound::{Address, CallError, Outage, Request, Response, Restriction, Service};
use serde_json::Value;
use tokio::time::Instant;
use url::{Position, Url};

use super::text::{self, quoted};
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::destinations;

/// Timeout of one request, without the time to resolve names.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum response size in bytes.
const RESPONSE_BYTES_MAX: usize = 512 << 10;
/// Maximum concurrent requests to one endpoint. Bounded because unauthenticated clients trigger them. Further requests
/// wait.
const CONCURRENT_REQUESTS_MAX: usize = 64;

/// A mount's settings for outbound connections.
pub(super) struct Trust {
    /// The only trusted CAs, as PEM; empty to use the system roots.
    authorities: String,
    strict: bool,
    restriction: Option<Restriction>,
    clock: Arc<dyn Clock>,
}

/// One URL and the connections to it.
pub(super) struct Remote {
    url: Url,
    service: Service,
    running: tokio::sync::Semaphore,
}

/// A response. A body that is not JSON is null.
pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) body: Value,
    /// `max-age` of `Cache-Control`.
    pub(super) max_age_s: Option<i64>,
}

impl Trust {
    pub(super) fn new(app: &App, authorities: &str) -> Self {
        let strict = app.config.enforcement.strict;
        let clock = Arc::clone(app.barrier.clock());
        Self { authorities: text::pem(authorities), strict, restriction: destinations::restriction(app), clock }
    }

    #[cfg(test)]
    pub(super) fn at(clock: Arc<dyn Clock>) -> Self {
        Self { authorities: String::new(), strict: false, restriction: None, clock }
    }

    pub(super) fn now_s(&self) -> i64 {
        self.clock.now().seconds()
    }

    /// Checks that requests may go to `url`.
    pub(super) fn check(&self, url: &str) -> Result<(Url, Address), String> {
        let url = Url::parse(url).map_err(|error| format!("it is not a URL: {error}"))?;
        let address = Address::parse(&url[..Position::BeforePath], self.strict)?;
        destinations::check(self.restriction.as_ref(), &address)?;
        Ok((url, address))
    }

    /// Prepares requests to `url`. Nothing is sent yet.
    pub(super) fn remote(&self, url: &str) -> Result<Remote, String> {
        let (url, address) = self.check(url)?;
        self.remote_at(url, address)
    }

    /// Like [`Self::remote`], but allows plain HTTP, on which authorities publish their revocations.
    pub(super) fn public_remote(&self, url: &str) -> Result<Remote, String> {
        let url = Url::parse(url).map_err(|error| format!("it is not a URL: {error}"))?;
        let address = Address::parse_allowing_http(&url[..Position::BeforePath])?;
        destinations::check(self.restriction.as_ref(), &address)?;
        self.remote_at(url, address)
    }

    fn remote_at(&self, url: Url, address: Address) -> Result<Remote, String> {
        let clock = Arc::clone(&self.clock);
        let service = if self.authorities.is_empty() || url.scheme() == "http" {
            Service::new(vec![address], None, clock)
        } else {
            Service::pinned(address, &self.authorities, clock)
        };
        let service = service.map_err(|why| format!("{url}: {why}"))?.with_restriction(self.restriction.clone());
        Ok(Remote { url, service, running: tokio::sync::Semaphore::new(CONCURRENT_REQUESTS_MAX) })
    }
}

impl Remote {
    /// Fetches the JSON object at the URL with `suffix` appended.
    pub(super) async fn get(&self, suffix: &str, authorization: Option<&Secret<String>>) -> Result<Value, CallError> {
        self.object(self.send(suffix, authorization, None).await?)
    }

    /// Returns the JSON object of a successful response.
    pub(super) fn object(&self, Reply { status, body, .. }: Reply) -> Result<Value, CallError> {
        if !status.is_success() {
            let code = body["error"].as_str().map(|code| format!(": {}", quoted(code))).unwrap_or_default();
            return Err(CallError::answered(status, format!("{} returned {status}{code}", self.url)));
        }
        if body.is_object() { Ok(body) } else { Err(format!("{} did not return a JSON object", self.url).into()) }
    }

    /// Sends a POST if there is a body (given with its content type), otherwise a GET. Redirects are not followed.
    pub(super) async fn send(
        &self,
        suffix: &str,
        authorization: Option<&Secret<String>>,
        body: Option<(&'static str, SecretBytes)>,
    ) -> Result<Reply, CallError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("application/json, */*"));
        if let Some(authorization) = authorization {
            let mut value =
                HeaderValue::from_str(authorization.expose()).map_err(|_| "a credential has control characters")?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }

        let response = self.exchange(suffix, headers, body, RESPONSE_BYTES_MAX).await?;
        let control = response.headers.get(header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let mut directives = control.unwrap_or_default().split(',');
        let max_age_s = directives.find_map(|directive| directive.trim().strip_prefix("max-age=")?.parse().ok());
        let body = serde_json::from_slice(response.body.expose()).unwrap_or_default();
        Ok(Reply { status: response.status, body, max_age_s })
    }

    /// Like [`Self::send`], but returns the bytes of a successful response.
    pub(super) async fn bytes(
        &self,
        body: Option<(&'static str, SecretBytes)>,
        bytes_max: usize,
    ) -> Result<SecretBytes, CallError> {
        let Response { status, body, .. } = self.exchange("", HeaderMap::new(), body, bytes_max).await?;
        if status.is_success() {
            Ok(body)
        } else {
            Err(CallError::answered(status, format!("{} returned {status}", self.url)))
        }
    }

    /// Returns the response, whatever its status is.
    pub(super) async fn exchange(
        &self,
        suffix: &str,
        mut headers: HeaderMap,
        body: Option<(&'static str, SecretBytes)>,
        bytes_max: usize,
    ) -> Result<Response, CallError> {
        let path = [&self.url[Position::BeforePath..Position::AfterQuery], suffix].concat();
        let deadline = Instant::now() + TIMEOUT;
        let request = match body {
            None => Request::new(Method::GET, path, headers, deadline, bytes_max),
            Some((kind, body)) => {
                headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
                Request::new(Method::POST, path, headers, deadline, bytes_max).with_body(body)
            }
        };

        let failed = |outage: Outage| CallError::unanswered(outage, format!("{}: {}", self.url, outage.text()));
        let _running =
            tokio::time::timeout_at(deadline, self.running.acquire()).await.map_err(|_| failed(Outage::Timeout))?;
        self.service.send(&request).await.map_err(failed)
    }
}

/// An outage says nothing about the caller's credential, so it gets a status that clients retry.
pub(super) fn unavailable_or(error: &CallError, refusal: Refusal) -> Refusal {
    const DOWN: &str = "a service that this login needs is not available";
    let text = format!("{DOWN}; try again after the outage, the server's log has the cause");
    if error.is_outage { Refusal::unavailable_as(Code::LOGIN_OUTAGE, text) } else { refusal }
}

/// The error for a caller who may learn the cause.
pub(super) fn refusal(error: CallError) -> Refusal {
    if error.is_outage { Refusal::unavailable(error.cause) } else { Refusal::malformed(error.cause) }
}

/// The value of `Authorization` for a bearer token.
pub(super) fn bearer(token: &str) -> Secret<String> {
    Secret::new(["Bearer ", token].concat())
}
