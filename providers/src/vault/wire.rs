//! Requests in the form that the store reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use keyward_model::{Clock, Timestamp};
use tokio::time::Instant;

use crate::Fault;
use keyward_outbound::{Outage, Request, Response, Service};

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");
const VAULT_REQUEST: HeaderName = HeaderName::from_static("x-vault-request");

/// Bytes of the largest answer that is read. Stores take values of a few MiB; lists of a hundred thousand names are as large.
const ANSWER_MAX: usize = 32 << 20;

/// Seconds for which a node is taken for the active one.
const ACTIVE_FOR: i64 = 1;

/// The way to a store.
pub(super) struct Wire {
    service: Service,
    namespace: Option<HeaderValue>,
    clock: Arc<dyn Clock>,
    /// The second in which the nodes were last asked which of them is active.
    asked: AtomicI64,
}

impl Wire {
    pub(super) fn new(service: Service, namespace: Option<&str>, clock: Arc<dyn Clock>) -> Result<Self, Fault> {
        let namespace = namespace.filter(|namespace| !namespace.is_empty()).map(HeaderValue::from_str).transpose();
        let namespace = namespace.map_err(|_| Fault::Invalid("no header can carry the namespace".into()))?;
        Ok(Self { service, namespace, clock, asked: AtomicI64::new(i64::MIN) })
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// A request that is answered within this time or not at all.
    pub(super) fn request(&self, method: Method, path: String, within: Duration) -> Request {
        let mut headers = HeaderMap::with_capacity(4);
        headers.insert(VAULT_REQUEST, HeaderValue::from_static("true"));
        if let Some(namespace) = &self.namespace {
            headers.insert(NAMESPACE, namespace.clone());
        }
        let json = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        if method != Method::GET {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(json));
        }
        Request::new(method, path, headers, Instant::now() + within, ANSWER_MAX)
    }

    /// Sends a request, with a token if there is one.
    pub(super) async fn send(&self, mut request: Request, token: Option<&HeaderValue>) -> Result<Response, Fault> {
        if let Some(token) = token {
            request.headers_mut().insert(TOKEN, token.clone());
        }
        let changes = token.is_some() && !request.is_repeatable();
        if self.service.addresses() > 1 {
            return self.send_to_active(&request, changes).await;
        }
        self.send_once(&request, changes).await
    }

    /// `changes`: whether it matters that nobody knows what became of it.
    async fn send_once(&self, request: &Request, changes: bool) -> Result<Response, Fault> {
        self.service.ready().map_err(fault)?;
        self.service.send_now(request).await.map_err(|outage| match outage {
            _ if changes && !outage.is_before_request() => Fault::Unconfirmed(outage.text()),
            _ => fault(outage),
        })
    }

    /// Where there are several nodes, the active one is asked: OpenBao's others answer reads from what they have, which may be old.
    async fn send_to_active(&self, request: &Request, changes: bool) -> Result<Response, Fault> {
        let (now, asked) = (self.now().seconds(), self.asked.load(Ordering::Relaxed));
        let is_old = asked.checked_add(ACTIVE_FOR).is_none_or(|until| until <= now) || asked > now;
        if is_old && self.asked.compare_exchange(asked, now, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.find_active(request).await;
        }
        let answer = self.send_once(request, changes).await?;
        // Sealed, or a standby that knows no active node: it did nothing.
        if answer.status == StatusCode::SERVICE_UNAVAILABLE && self.find_active(request).await {
            return self.send_once(request, changes).await;
        }
        Ok(answer)
    }

    async fn find_active(&self, request: &Request) -> bool {
        let path = "/v1/sys/health".to_owned(); // 200 comes from the active node only
        self.service.choose(&Request::new(Method::GET, path, HeaderMap::new(), request.until(), ANSWER_MAX)).await
    }
}

fn fault(outage: Outage) -> Fault {
    match outage {
        Outage::Large | Outage::NotHttp => Fault::Protocol(outage.text().into()),
        _ => Fault::Unavailable(outage.text()),
    }
}
