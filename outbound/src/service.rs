//! Sends requests to a service that has one or more addresses.
//!
//! All threads share one [`Service`]. Connections belong to the runtime that opened them.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, LOCATION, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use http_body_util::Full;
use keyward_model::{Clock, SecretBytes};
use rustls::ClientConfig;
use tokio::runtime::{self, Handle};
use tokio::time::{Instant, timeout_at};

use crate::address::Address;
use crate::body::shared;
use crate::breaker::Breaker;
use crate::connection::Connection;
use crate::outage::Outage;
use crate::tls;

/// Timeout for probing one address.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// Idle timeout of a pooled connection. Load balancers close theirs after a minute.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of idle connections per runtime and service.
const IDLE_COUNT_MAX: usize = 256;

/// A remote HTTP service with its addresses, TLS configuration and circuit breaker. Shared by all threads.
pub struct Service {
    addresses: Vec<Address>,
    /// Index of the address that responded last.
    current: AtomicUsize,
    tls: Arc<ClientConfig>,
    breaker: Breaker,
    clock: Arc<dyn Clock>,
    /// Idle connections by the runtime that opened them, each with the index of its address.
    pools: Mutex<HashMap<runtime::Id, Vec<(usize, Connection)>>>,
}

/// A request to a service.
#[derive(Clone)]
pub struct Request {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Option<Bytes>,
    until: Instant,
    answer_max: usize,
}

/// A response from a service.
#[derive(Debug)]
pub struct Response {
    /// The status; never a redirect.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, which may hold secrets.
    pub body: SecretBytes,
}

impl Request {
    /// Creates a request without a body. `path` is percent-encoded, begins with a slash and may have a query. The
    /// response must arrive by `deadline` and have at most `response_bytes_max` bytes.
    pub fn new(method: Method, path: String, headers: HeaderMap, until: Instant, answer_max: usize) -> Self {
        Self { method, path, headers, body: None, until, answer_max }
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: SecretBytes) -> Self {
        self.body = Some(shared(body));
        self
    }

    /// Returns the headers for modification.
    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        &mut self.headers
    }

    /// Returns the deadline for the response.
    pub fn until(&self) -> Instant {
        self.until
    }

    /// Builds the HTTP request for one address.
    fn to(&self, address: &Address) -> Result<http::Request<Full<Bytes>>, Outage> {
        let path = [address.prefix(), &self.path].concat();
        let path = PathAndQuery::from_maybe_shared(Bytes::from(path)).map_err(|_| Outage::NotHttp)?;
        let mut request = http::Request::new(Full::new(self.body.clone().unwrap_or_default()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = Uri::from(path);
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(HOST, address.authority().clone());
        request
            .headers_mut()
            .insert(USER_AGENT, HeaderValue::from_static(concat!("keyward/", env!("CARGO_PKG_VERSION"))));
        Ok(request)
    }

    /// Whether the request may be resent when the outcome of the first attempt is unknown.
    pub fn is_repeatable(&self) -> bool {
        self.method == Method::GET
    }
}

impl Service {
    /// Creates a service whose addresses all serve the same data. It trusts the system's certificate authorities and
    /// the PEM certificates in `authorities`. Nothing is sent yet.
    ///
    /// # Errors
    /// The certificates cannot be loaded.
    pub fn new(
        addresses: Vec<Address>,
        authorities: Option<&str>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, &'static str> {
        let has_tls = authorities.is_some() || addresses.iter().any(Address::is_https);
        let tls = if has_tls { tls::configure(authorities)? } else { tls::nobody()? };
        Ok(Self::with_tls(addresses, tls, clock))
    }

    /// Creates a service that trusts only the PEM certificates in `authorities`, not the system's.
    ///
    /// # Errors
    /// The certificates cannot be loaded.
    pub fn pinned(address: Address, authorities: &str, clock: Arc<dyn Clock>) -> Result<Self, &'static str> {
        Ok(Self::with_tls(vec![address], tls::only(authorities)?, clock))
    }

    fn with_tls(addresses: Vec<Address>, tls: ClientConfig, clock: Arc<dyn Clock>) -> Self {
        let (current, breaker, pools) = (AtomicUsize::new(0), Breaker::default(), Mutex::default());
        Self { addresses, current, tls: Arc::new(tls), breaker, clock, pools }
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// The circuit breaker is open, or the request fails.
    pub async fn send(&self, request: &Request) -> Result<Response, Outage> {
        self.ready()?;
        self.send_now(request).await
    }

    /// Checks that the circuit breaker admits a request.
    ///
    /// # Errors
    /// The last error, if the circuit is open.
    pub fn ready(&self) -> Result<(), Outage> {
        self.breaker.enter(self.clock.now())
    }

    /// Sends a request even if the circuit breaker is open.
    ///
    /// # Errors
    /// The request fails.
    pub async fn send_now(&self, request: &Request) -> Result<Response, Outage> {
        let answer = timeout_at(request.until, self.send_anywhere(request)).await.unwrap_or(Err(Outage::Slow));
        let silence = answer.as_ref().err().copied().filter(|outage| outage.is_silence());
        self.breaker.tell(self.clock.now(), silence);
        answer
    }

    /// Returns the number of addresses.
    pub fn addresses(&self) -> usize {
        self.addresses.len()
    }

    /// Sends `probe` to each address, starting with the current one, and selects the first that responds with 200.
    /// Returns whether the current address changed.
    pub async fn choose(&self, probe: &Request) -> bool {
        let first = self.current.load(Ordering::Relaxed);
        for nth in 0..self.addresses.len() {
            let at = (first + nth) % self.addresses.len();
            let until = probe.until.min(Instant::now() + PROBE_MAX);
            if let Ok(Ok(Came::Answer(answer))) = timeout_at(until, self.send_to(at, probe)).await
                && answer.status == StatusCode::OK
            {
                self.current.store(at, Ordering::Relaxed);
                return nth > 0;
            }
        }
        false
    }

    /// Sends a request to the current address. Fails over to the next, and follows redirects to configured addresses.
    async fn send_anywhere(&self, request: &Request) -> Result<Response, Outage> {
        let mut at = self.current.load(Ordering::Relaxed);
        let mut sent = 0;
        loop {
            sent += 1;
            match self.send_to(at, request).await {
                Ok(Came::Answer(answer)) => {
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(Came::Elsewhere(next)) if next != at && sent <= self.addresses.len() => at = next,
                Ok(Came::Elsewhere(_)) => return Err(Outage::Elsewhere),
                Err(outage) if outage.is_before_request() && sent < self.addresses.len() => {
                    at = (at + 1) % self.addresses.len();
                }
                Err(outage) => return Err(outage),
            }
        }
    }

    async fn send_to(&self, at: usize, request: &Request) -> Result<Came, Outage> {
        let address = &self.addresses[at];
        let answer = loop {
            let kept = self.take(at);
            let was_kept = kept.is_some();
            let mut connection = match kept {
                Some(kept) => kept,
                None => Connection::open(address, &self.tls).await?,
            };
            match connection.ask(request.to(address)?, request.answer_max).await {
                Ok(answer) => {
                    self.keep(at, connection);
                    break answer;
                }
                // The peer closed the pooled connection, while it was idle or just now.
                Err((Outage::Closed, unsent)) if was_kept && (unsent || request.is_repeatable()) => {}
                Err((outage, _)) => return Err(outage),
            }
        };
        if answer.status.is_redirection() {
            let location = answer.headers.get(LOCATION).and_then(|location| location.to_str().ok());
            let next = location.and_then(|location| self.addresses.iter().position(|known| known.holds(location)));
            return next.map(Came::Elsewhere).ok_or(Outage::Elsewhere);
        }
        Ok(Came::Answer(Response { status: answer.status, headers: answer.headers, body: answer.body }))
    }

    /// Takes an idle connection to this address from the pool.
    fn take(&self, at: usize) -> Option<Connection> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        let pool = pools.get_mut(&Handle::current().id())?;
        let now = Instant::now();
        pool.retain(|(_, connection)| now < connection.used + IDLE_MAX);
        loop {
            let last = pool.iter().rposition(|(to, _)| *to == at)?;
            let (_, mut connection) = pool.remove(last);
            if connection.is_open() {
                return Some(connection);
            }
        }
    }

    fn keep(&self, at: usize, connection: Connection) {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        let pool = pools.entry(Handle::current().id()).or_default();
        if pool.len() < IDLE_COUNT_MAX {
            pool.push((at, connection));
        }
    }
}

/// The reply of one address.
enum Came {
    Answer(Response),
    /// A redirect to the address with this index.
    Elsewhere(usize),
}

/// Omits the query, headers and body, which may hold secrets.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.split('?').next().unwrap_or_default();
        f.debug_struct("Request").field("method", &self.method).field("path", &path).finish_non_exhaustive()
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}
