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

/// How long one address may take to say whether it is the one to ask.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// How long a connection is kept that nobody uses. Load balancers close theirs after a minute.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Connections that a thread keeps for a service.
const IDLE_COUNT_MAX: usize = 256;

/// A service that requests are sent to: its addresses, whom to trust, and what is known of it. One for all threads.
pub struct Service {
    addresses: Vec<Address>,
    /// The address that answered last.
    current: AtomicUsize,
    tls: Arc<ClientConfig>,
    breaker: Breaker,
    clock: Arc<dyn Clock>,
    /// Connections that nobody uses, by the runtime that made them, each with the number of its address.
    pools: Mutex<HashMap<runtime::Id, Vec<(usize, Connection)>>>,
}

/// What is asked of a service.
#[derive(Clone)]
pub struct Request {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Option<Bytes>,
    until: Instant,
    answer_max: usize,
}

/// What a service answered.
#[derive(Debug)]
pub struct Response {
    /// Its status; never a redirect.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body. It may hold secrets.
    pub body: SecretBytes,
}

impl Request {
    /// A request without a body. The path begins with a slash and is encoded; a query may follow. No answer is waited for after
    /// `until`, none is taken that is larger than `answer_max` bytes.
    pub fn new(method: Method, path: String, headers: HeaderMap, until: Instant, answer_max: usize) -> Self {
        Self { method, path, headers, body: None, until, answer_max }
    }

    /// The same with a body.
    #[must_use]
    pub fn with_body(mut self, body: SecretBytes) -> Self {
        self.body = Some(shared(body));
        self
    }

    /// Its headers.
    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        &mut self.headers
    }

    /// Until when an answer is waited for.
    pub fn until(&self) -> Instant {
        self.until
    }

    /// As HTTP says it to one address.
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

    /// Whether it may be sent a second time where nobody knows what became of the first.
    pub fn is_repeatable(&self) -> bool {
        self.method == Method::GET
    }
}

impl Service {
    /// A service with these addresses, which all lead to the same data. Beside the authorities that this machine trusts, those in
    /// the PEM text are trusted. Nothing is sent yet.
    ///
    /// # Errors
    /// What is wrong with the certificates.
    pub fn new(
        addresses: Vec<Address>,
        authorities: Option<&str>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, &'static str> {
        let has_tls = authorities.is_some() || addresses.iter().any(Address::is_https);
        let tls = if has_tls { tls::configure(authorities)? } else { tls::nobody()? };
        Ok(Self::with_tls(addresses, tls, clock))
    }

    /// A service whose certificate must come from the authorities in the PEM text. Those of this machine do not count.
    ///
    /// # Errors
    /// What is wrong with the certificates.
    pub fn pinned(address: Address, authorities: &str, clock: Arc<dyn Clock>) -> Result<Self, &'static str> {
        Ok(Self::with_tls(vec![address], tls::only(authorities)?, clock))
    }

    fn with_tls(addresses: Vec<Address>, tls: ClientConfig, clock: Arc<dyn Clock>) -> Self {
        let (current, breaker, pools) = (AtomicUsize::new(0), Breaker::default(), Mutex::default());
        Self { addresses, current, tls: Arc::new(tls), breaker, clock, pools }
    }

    /// Sends a request and waits for the whole answer.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn send(&self, request: &Request) -> Result<Response, Outage> {
        self.ready()?;
        self.send_now(request).await
    }

    /// Whether requests are sent at the moment.
    ///
    /// # Errors
    /// Why the last one failed: there is a pause.
    pub fn ready(&self) -> Result<(), Outage> {
        self.breaker.enter(self.clock.now())
    }

    /// Sends a request also while there is a pause.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn send_now(&self, request: &Request) -> Result<Response, Outage> {
        let answer = timeout_at(request.until, self.send_anywhere(request)).await.unwrap_or(Err(Outage::Slow));
        let silence = answer.as_ref().err().copied().filter(|outage| outage.is_silence());
        self.breaker.tell(self.clock.now(), silence);
        answer
    }

    /// How many addresses it has.
    pub fn addresses(&self) -> usize {
        self.addresses.len()
    }

    /// Asks one address after the other, beginning with the one that answered last, until one answers this with 200. Requests go
    /// there from then on. Whether another one was chosen.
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

    /// Sends a request to the address that answered last, else to the next one.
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
                // It was closed while nobody used it, or just now.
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

    /// A connection to this address that nobody uses.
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

/// What came back from one address.
enum Came {
    Answer(Response),
    /// It says that this one of the addresses is to be asked.
    Elsewhere(usize),
}

/// Without query, headers and body, which may hold secrets.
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
