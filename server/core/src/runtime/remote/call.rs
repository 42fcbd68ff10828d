//! One call of the decision point: its place among the others, its deadlines and its retry.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use keyward_model::{Id, SecretBytes};
use keyward_outbound::{Outage, Request, Response};
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::breaker::SLOW;
use super::endpoints::{Routes, Target};
use super::{RemoteEngine, answer, batches, between};
use crate::error::NoDecision;
use crate::metrics::RemoteError;
use crate::request::consultation::{Answer, Question};
use crate::runtime::app::App;
use crate::runtime::shared_limit::{Permit, Permits};
use crate::runtime::state::{FromApp, NodeState};
use crate::runtime::worker::Worker;

/// Time to connect, including the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_millis(250);
/// Time for one attempt.
const ATTEMPT_MAX: Duration = Duration::from_millis(600);
/// Time for a call, including its wait for a place and its retry.
const CALL_MAX: Duration = Duration::from_millis(1000);
/// The range of the pause before the retry.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(75));
/// There is no retry with less time left.
const RETRY_TIME_MIN: Duration = Duration::from_millis(300);
/// Largest answer. Exceeding the limit gives 503.
pub(super) const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Most calls of a tenant on a node at one time. Further ones wait.
const CALLS_MAX: usize = 256;
/// The same for all tenants other than `default` together. One tenant cannot reach it.
const TENANTS_CALLS_MAX: usize = 2 * CALLS_MAX;
/// Most calls of a tenant that wait for a place. Exceeding the limit gives 503.
const QUEUED_MAX: usize = 512;
/// The longest wait for a place. Then the request gets 503.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(100);
/// The probes that must succeed to close the circuit.
const PROBES: usize = 3;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The start of every request id. It tells the echo of another request from an id that the decision point made.
const REQUEST_ID_PREFIX: &str = "6b777264";

/// Limits the calls of a tenant.
struct Bulkhead {
    running: Semaphore,
    queued: Semaphore,
    common: Permits,
    /// The second in which a failure was last logged.
    logged_at: AtomicI64,
}

/// The reason why a call has no answer.
#[derive(Clone, Debug)]
enum Failure {
    Outage(Outage),
    Status(StatusCode),
    BadResponse(&'static str),
    /// There is no token for it.
    Credentials(String),
}

impl FromApp for Bulkhead {
    fn from_app(app: &App) -> Self {
        Self {
            running: Semaphore::new(CALLS_MAX),
            queued: Semaphore::new(QUEUED_MAX),
            common: Permits::new(app, "remote decisions", TENANTS_CALLS_MAX),
            logged_at: AtomicI64::new(0),
        }
    }
}

impl NodeState for Bulkhead {}

impl Bulkhead {
    async fn enter(&self) -> Option<(SemaphorePermit<'_>, Permit)> {
        let _queued = self.queued.try_acquire().ok()?;
        let places = async { Some((self.running.acquire().await.ok()?, self.common.acquire().await)) };
        timeout(QUEUE_WAIT_MAX, places).await.ok()?
    }
}

impl RemoteEngine {
    /// Asks a batch, and returns an answer for each of its questions, or none if they must be asked one by one.
    pub(super) async fn call(
        &self,
        worker: &Worker,
        routes: &Routes,
        batch: &[&Question],
        is_counted: bool,
    ) -> Result<Vec<Answer>, NoDecision> {
        let barrier = &worker.app.barrier;
        let counts = &worker.metrics.decisions;
        let deadline = Instant::now() + CALL_MAX;
        let target = routes.evaluations.as_ref().filter(|_| batch.len() > 1).unwrap_or(&routes.evaluation);
        let refuse = |error: RemoteError| {
            counts.remote_errors[error].increment();
            Err(NoDecision::Unavailable)
        };

        let tenant = worker.app.tenant();
        let bulkhead = worker.app.state::<Bulkhead>();
        let breaker = target.origin.breakers.of(tenant.id());
        if !breaker.is_closed() {
            return refuse(RemoteError::Breaker);
        }
        let Some(_place) = bulkhead.enter().await else { return refuse(RemoteError::Overload) };

        let body = batches::body(batch, worker.app.config.enforcement.escapes_pdp_ids());
        let began = Instant::now();
        let mut result = self.attempt(worker, target, (&body, batch.len()), deadline).await;
        if result.as_ref().is_err_and(Failure::is_transient) {
            let pause = between(barrier.entropy(), RETRY_PAUSE.0, RETRY_PAUSE.1);
            if Instant::now() + pause + RETRY_TIME_MIN <= deadline {
                sleep(pause).await;
                result = self.attempt(worker, target, (&body, batch.len()), deadline).await;
            }
        }

        if batch.len() > 1 && result.as_ref().is_err_and(Failure::is_missing_endpoint) {
            routes.lacks_batches.store(true, Ordering::Relaxed);
            return Ok(Vec::new());
        }

        counts.remote.observe_time(began.elapsed());
        let has_failed = result.as_ref().is_err_and(|failure| !failure.is_about_the_question());
        if is_counted && breaker.count(barrier.now(), has_failed, began.elapsed()) {
            tracing::error!(
                tenant = tenant.name(),
                "the remote decision point fails or is slow, and is not asked until it answers probes"
            );
        }

        result.map_err(|failure| {
            let kind = failure.kind();
            let second = barrier.now().seconds();
            counts.remote_errors[kind].increment();
            if bulkhead.logged_at.swap(second, Ordering::Relaxed) != second {
                tracing::warn!(tenant = tenant.name(), cause = %failure, "the remote decision point gave no decision");
            }
            if kind == RemoteError::BadResponse { NoDecision::BadResponse } else { NoDecision::Unavailable }
        })
    }

    /// Whether the decision point answers a probe now. With few requests, an outage never opens the circuit.
    pub(super) async fn is_up(&self, worker: &Worker) -> bool {
        // Callers who wait at the same time share one probe.
        let asked_at = Instant::now();
        let mut health = self.health.lock().await;
        if let Some((_, is_up)) = health.filter(|(ended_at, _)| *ended_at > asked_at) {
            return is_up;
        }

        let Ok(routes) = self.endpoints.routes(&worker.app) else { return false };
        let body = batches::probe(worker.app.config.enforcement.escapes_pdp_ids());
        let deadline = Instant::now() + CALL_MAX;
        let mut result = self.attempt(worker, &routes.evaluation, (&body, 1), deadline).await;
        if result.as_ref().is_err_and(Failure::is_transient) {
            result = self.attempt(worker, &routes.evaluation, (&body, 1), deadline).await;
        }

        let failure = result.err().filter(|failure| !failure.is_about_the_question());
        if let Some(failure) = failure.as_ref().filter(|_| health.is_none_or(|(_, was_up)| was_up)) {
            tracing::warn!(cause = %failure, "the remote decision point failed a probe");
        }
        *health = Some((Instant::now(), failure.is_none()));
        failure.is_none()
    }

    /// Probes each origin with a half-open circuit.
    pub(super) async fn probe(&self, worker: &Worker) {
        let (Ok(routes), barrier) = (self.endpoints.routes(&worker.app), &worker.app.barrier) else { return };
        // A batch without items is one evaluation, so both endpoints take the same probe.
        for (target, is_optional) in std::iter::once(&routes.evaluation).chain(&routes.evaluations).zip([false, true]) {
            let mut waiting = target.origin.breakers.in_use(barrier.now());
            waiting.retain(|breaker| breaker.is_half_open(barrier.now()));
            if waiting.is_empty() {
                continue;
            }

            let body = batches::probe(worker.app.config.enforcement.escapes_pdp_ids());
            let is_harmless = |it: &Failure| it.is_about_the_question() || (is_optional && it.is_missing_endpoint());
            let mut have_succeeded = true;
            for _ in 0..PROBES {
                let result = self.attempt(worker, target, (&body, 1), Instant::now() + SLOW).await;
                if let Some(failure) = result.err().filter(|failure| !is_harmless(failure)) {
                    tracing::warn!(cause = %failure, "the remote decision point failed a probe");
                    have_succeeded = false;
                    break;
                }
            }

            for breaker in waiting {
                breaker.end_probes(barrier.now(), have_succeeded);
            }
            if have_succeeded {
                tracing::info!("the remote decision point answers again");
            }
        }
    }

    async fn attempt(
        &self,
        worker: &Worker,
        target: &Target,
        (body, count): (&Value, usize),
        deadline: Instant,
    ) -> Result<Vec<Answer>, Failure> {
        let app = &worker.app;
        let deadline = deadline.min(Instant::now() + ATTEMPT_MAX);
        let mut id = Id::random(app.barrier.entropy()).to_uuid();
        id.replace_range(..REQUEST_ID_PREFIX.len(), REQUEST_ID_PREFIX);

        let exchange = async {
            let mut headers = self.credentials.headers(app, deadline).await.map_err(Failure::Credentials)?;
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            headers.extend(HeaderValue::try_from(&id).ok().map(|id| (REQUEST_ID, id)));
            let request = Request::new(Method::POST, target.path.clone(), headers, deadline, ANSWER_BYTES_MAX)
                .with_connect_timeout(CONNECT_MAX)
                .with_body(SecretBytes::new(body.to_string().into_bytes()));
            target.origin.service.send_now(&request).await.map_err(Failure::Outage)
        };

        // The deadline of a request does not include the time to resolve a name.
        let exchanged = timeout_at(deadline, exchange).await;
        let Response { status, headers, body } = exchanged.unwrap_or(Err(Failure::Outage(Outage::Timeout)))?;

        if status == StatusCode::UNAUTHORIZED {
            self.credentials.discard();
        }
        if status != StatusCode::OK {
            return Err(Failure::Status(status));
        }
        if !is_json(&headers) {
            return Err(Failure::BadResponse("its answer is not application/json"));
        }

        let is_stale = |echoed: &[u8]| echoed.starts_with(REQUEST_ID_PREFIX.as_bytes()) && echoed != id.as_bytes();
        if headers.get_all(REQUEST_ID).iter().any(|echoed| is_stale(echoed.as_bytes())) {
            return Err(Failure::BadResponse("its answer has the X-Request-ID of another request"));
        }

        answer::parse(body.expose(), count).map_err(Failure::BadResponse)
    }
}

pub(super) fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json")
}

impl Failure {
    fn is_transient(&self) -> bool {
        match self {
            Self::Outage(outage) => outage.is_transient(),
            Self::Status(status) => matches!(status.as_u16(), 502..=504),
            Self::BadResponse(_) | Self::Credentials(_) => false,
        }
    }

    /// Whether a working decision point has refused this one request. A caller can cause that, and must not open the
    /// circuit for everybody by it.
    fn is_about_the_question(&self) -> bool {
        matches!(self, Self::Status(status) if matches!(status.as_u16(), 400 | 413 | 422))
    }

    fn is_missing_endpoint(&self) -> bool {
        matches!(self, Self::Status(status) if matches!(status.as_u16(), 404 | 405 | 501))
    }

    fn kind(&self) -> RemoteError {
        match self {
            Self::Outage(Outage::Timeout) => RemoteError::Timeout,
            Self::Outage(Outage::NotHttp | Outage::TooLarge) | Self::BadResponse(_) => RemoteError::BadResponse,
            Self::Outage(Outage::Redirect) | Self::Status(_) => RemoteError::Status,
            Self::Outage(_) | Self::Credentials(_) => RemoteError::Connect,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Outage(outage) => f.write_str(outage.text()),
            Self::Status(status) => write!(f, "it answered with the status {}", status.as_u16()),
            Self::BadResponse(text) => f.write_str(text),
            Self::Credentials(text) => f.write_str(text),
        }
    }
}
