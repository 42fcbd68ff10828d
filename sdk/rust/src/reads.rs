//! Reads through the cache: shared requests, waiting callers, and refreshes in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_api::reads::ReadRequest;
use keyward_api::routes::secrets::READ_SECRET;
use keyward_model::OsEntropy;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::cache::{Bounds, Entry, Fetched, Flight, Outcome, REFRESH_WAIT_MAX};
use crate::calls::ROUND_BACKOFF;
use crate::reference::Reference;
use crate::secret::Read;
use crate::shared::{Shared, TICK};
use crate::transport::{Reply, Request};
use crate::{Error, Result, Secret};

const BACKGROUND_READS_MAX: usize = 8;
/// An application can start a moment before its secret is written.
const MISSING_RETRY_MAX: Duration = Duration::from_secs(3);
/// A caller asks this often for a secret that changes during each request, even if it has no time for retries.
const OVERTAKEN_TRIES_MIN: usize = 3;

pub(crate) fn read_request(reference: &Reference, purpose: Option<&str>) -> Result<Request> {
    Request::to_route(&READ_SECRET.with(&ReadRequest::of(&*reference.uri, purpose)))
}

/// The next step of a caller.
enum Next {
    Return(Secret),
    /// Waits for a request; only until this time if there is a stale value to return instead.
    Wait(Flight, Option<Instant>),
}

enum Mode {
    /// With retries until this time.
    Retrying(Instant),
    Refresh(Option<OwnedSemaphorePermit>),
}

impl Shared {
    /// Returns the value of a reference. With `rejected`, that value is first read again.
    pub(crate) async fn read(self: Arc<Self>, reference: Arc<Reference>, rejected: Option<Secret>) -> Result<Secret> {
        if !self.settings.cache_ttl.is_zero() {
            self.subscribe().await;
        }

        let result = self.wait_for_value(&reference, rejected.as_ref()).await;
        if let Some(entry) = self.cache().find(&reference) {
            match &result {
                Ok(secret) => entry.returned = secret.version(),
                // The application still has the old value if it could not get another.
                Err(error) if error.is_transient() => {}
                Err(_) => entry.returned = None,
            }
        }

        result
    }

    async fn wait_for_value(self: &Arc<Self>, reference: &Arc<Reference>, rejected: Option<&Secret>) -> Result<Secret> {
        let started = Instant::now();
        let deadline = self.retry_deadline();
        let mut overtaken = 0;
        loop {
            let (mut flight, limit) = match self.next(reference, rejected, started, deadline)? {
                Next::Return(secret) => return Ok(secret),
                Next::Wait(flight, limit) => (flight, limit),
            };
            let outcome = match limit {
                Some(limit) => match tokio::time::timeout_at(limit.into(), outcome_of(&mut flight)).await {
                    Ok(outcome) => outcome,
                    Err(_) => continue,
                },
                None => outcome_of(&mut flight).await,
            };

            let has_time = Instant::now() < deadline;
            match outcome {
                Ok(Some(secret)) => return Ok(secret),
                Ok(None) if has_time || overtaken + 1 < OVERTAKEN_TRIES_MIN => overtaken += 1,
                Ok(None) => return Err(Error::unavailable("the secret changed during each attempt to read it")),
                Err(error) if error.is_transient() && (limit.is_some() || (has_time && !flight.has_retries)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn next(
        self: &Arc<Self>,
        reference: &Arc<Reference>,
        rejected: Option<&Secret>,
        started: Instant,
        deadline: Instant,
    ) -> Result<Next> {
        let mut cache = self.cache();
        let now = self.now();
        let entry = cache.find_or_add(reference, now);
        let needs_request = rejected.map_or(Ok(false), |rejected| entry.reject(rejected, now))?;
        if !needs_request && let Some(secret) = entry.serve(now, started.elapsed() >= REFRESH_WAIT_MAX) {
            cache.stale_serves += u64::from(secret.is_stale());
            return Ok(Next::Return(secret));
        }

        let has_fallback = !needs_request && entry.is_usable(now);
        let mode = if has_fallback { Mode::Refresh(None) } else { Mode::Retrying(deadline) };
        let flight = entry.flight.clone().unwrap_or_else(|| self.start_flight(entry, mode));
        let limit = has_fallback.then(|| flight.started.min(started) + REFRESH_WAIT_MAX);
        Ok(Next::Wait(flight, limit))
    }

    fn start_flight(self: &Arc<Self>, entry: &mut Entry, mode: Mode) -> Flight {
        let (sender, outcome) = watch::channel(None);
        let started = Instant::now();
        let (retries, permit) = match mode {
            Mode::Retrying(deadline) => (Some(deadline), None),
            Mode::Refresh(permit) => (None, permit),
        };

        let flight = entry.flight.insert(Flight { started, has_retries: retries.is_some(), outcome }).clone();
        let shared = Arc::clone(self);
        let reference = Arc::clone(&entry.reference);
        let own = flight.clone();
        let is_refresh = entry.was_found;
        self.runtime.spawn(async move {
            let deadline = retries.unwrap_or(started);
            let missing_until = if is_refresh { started } else { deadline.min(started + MISSING_RETRY_MAX) };
            let result = shared.fetch(&reference, deadline, missing_until).await;
            let mut cache = shared.cache();
            cache.refresh_failures += u64::from(is_refresh && result.is_err());

            let outcome = match cache.find(&reference) {
                Some(entry) => entry.finish(&own, result, shared.now()),
                None => result.map(|_| None),
            };
            drop((cache, permit));
            sender.send_replace(Some(outcome));
            shared.refresh.notify_one();
        });
        flight
    }

    async fn fetch(&self, reference: &Arc<Reference>, deadline: Instant, missing_until: Instant) -> Result<Fetched> {
        let settings = &self.settings;
        let request = read_request(reference, settings.purpose.as_deref())?;
        let mut backoff = ROUND_BACKOFF;
        let Reply { body, sent } = loop {
            match self.call_until::<Read>(&request, deadline).await {
                Ok((reply, _)) => break reply,
                Err(error) => {
                    let delay = backoff.fail(&OsEntropy);
                    if error.is_transient() || error.status() != Some(404) || Instant::now() + delay >= missing_until {
                        return Err(error);
                    }
                    tokio::time::sleep(delay).await;
                }
            }
        };
        let bounds = Bounds::new(settings.cache_ttl, settings.max_stale, body.cache.unwrap_or_default(), &OsEntropy);
        Ok(Fetched { secret: Secret::new(Arc::clone(reference), body), sent, bounds })
    }

    /// Refreshes the entries that are due.
    pub(crate) async fn keep_entries(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(BACKGROUND_READS_MAX));
        loop {
            tokio::time::timeout(TICK, self.refresh.notified()).await.ok();
            let mut cache = self.cache();
            let now = self.now();
            cache.tidy(now);
            for entry in cache.entries().filter(|entry| entry.is_due(now)) {
                let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else { break };
                self.start_flight(entry, Mode::Refresh(Some(permit)));
            }
        }
    }
}

async fn outcome_of(flight: &mut Flight) -> Outcome {
    let outcome = flight.outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
    outcome.unwrap_or_else(|| Err(Error::closed()))
}
