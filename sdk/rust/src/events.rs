//! The event stream, which purges and expires entries.

use std::sync::Arc;
use std::time::Duration;

use keyward_api::events::EventDetails;
use keyward_api::routes::events::WATCH_EVENTS;
use keyward_model::OsEntropy;
use keyward_sdk::sse::Parser;
use keyward_sdk::time::Backoff;
use reqwest::Response;
use reqwest::header::HeaderValue;
use tokio::sync::{Notify, OnceCell};

use crate::cache::Change;
use crate::clock::Moment;
use crate::session::Token;
use crate::shared::{Shared, TICK};
use crate::transport::{Progress, Request};
use crate::{Error, Result};

const FIRST_LINE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The server sends a keep-alive every 15 seconds.
const STREAM_SILENCE_MAX: Duration = Duration::from_secs(45);
const REFUSED_STREAM_DELAY: Duration = Duration::from_secs(60);
const STREAM_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(15));
/// A stream that ends sooner counts as a failure, so that a server that closes each one is not flooded.
const STREAM_HEALTHY_MIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Subscription {
    started: OnceCell<()>,
    /// The first stream has sent something, or has failed.
    settled: Notify,
}

impl Shared {
    /// Opens the stream on the first call. Waits briefly for it, so that no change after the first read is missed.
    pub(crate) async fn subscribe(self: &Arc<Self>) {
        let start = || async {
            self.runtime.spawn(Arc::clone(self).follow_events());
            tokio::time::timeout(FIRST_LINE_WAIT_MAX, self.subscription.settled.notified()).await.ok();
        };
        self.subscription.started.get_or_init(start).await;
    }

    async fn follow_events(self: Arc<Self>) {
        let mut last_id = None;
        let mut backoff = STREAM_BACKOFF;
        loop {
            let result = Box::pin(self.follow_one(&mut last_id, &mut backoff)).await;
            self.subscription.settled.notify_one();
            let error = result.err();
            let is_refused = error.as_ref().is_some_and(|error| !error.is_transient());
            let asked = error.and_then(|error| error.0.retry_after).unwrap_or_default();
            let delay = if is_refused { REFUSED_STREAM_DELAY } else { backoff.fail(&OsEntropy).max(asked) };

            // A new token or the end of an outage is a reason not to wait any longer.
            let end = self.now().after(delay);
            let token = self.session.latest();
            let recoveries = self.transport.recoveries();
            let has_news = || {
                self.session.latest().as_ref().map(Arc::as_ptr) != token.as_ref().map(Arc::as_ptr)
                    || (!is_refused && self.transport.recoveries() != recoveries)
            };
            while !end.has_passed(self.now()) && !has_news() {
                tokio::time::sleep(end.remaining(self.now()).min(TICK)).await;
            }
        }
    }

    /// Opens one stream and follows it to its end.
    async fn follow_one(&self, last_id: &mut Option<HeaderValue>, backoff: &mut Backoff) -> Result<()> {
        let token = self.token(&mut Progress::default()).await?;
        let index = self.transport.current();
        let mut request = Request::get(WATCH_EVENTS.declaration.path);
        request.headers.insert("accept", HeaderValue::from_static("text/event-stream"));
        if let Some(id) = last_id {
            request.headers.insert("last-event-id", id.clone());
        }

        let response = match self.transport.open(index, &request, &token).await {
            Ok(response) => response,
            Err(error) => return self.not_opened(error, index, &token),
        };

        let opened = self.now();
        let is_obsolete = || self.transport.current() != index || !self.session.is_latest(&token);
        self.receive(response, &token, last_id, is_obsolete).await;
        if is_obsolete() || self.now().since(opened) >= STREAM_HEALTHY_MIN {
            backoff.reset();
        }
        Ok(())
    }

    fn not_opened(&self, error: Error, index: usize, token: &Arc<Token>) -> Result<()> {
        if error.is_transient() {
            self.transport.leave(index);
        } else if error.rejects_token() {
            self.token_rejected(token);
            if self.settings.login.issues_tokens() {
                return Ok(());
            }
        }
        Err(error)
    }

    async fn receive(
        &self,
        mut response: Response,
        token: &Arc<Token>,
        last_id: &mut Option<HeaderValue>,
        is_obsolete: impl Fn() -> bool,
    ) {
        let mut parser = Parser::default();
        let mut heard = self.now();
        let mut has_gap = last_id.is_none();
        while !is_obsolete() && self.now().since(heard) < STREAM_SILENCE_MAX {
            let chunk = match tokio::time::timeout(TICK, response.chunk()).await {
                Ok(Ok(Some(chunk))) => chunk,
                Ok(_) => return,
                Err(_) => continue,
            };
            heard = self.now();

            if std::mem::take(&mut has_gap) {
                self.events_missed(heard);
                self.subscription.settled.notify_one();
            }

            let is_intact = parser.feed(&chunk, |message| {
                if !message.data.is_empty() {
                    self.apply(&message.name, &message.data, token);
                }
                if let Some(id) = message.id {
                    *last_id = HeaderValue::from_str(&id).ok().filter(|id| !id.is_empty());
                }
            });
            self.refresh.notify_one();

            if !is_intact {
                // Resuming would bring the same event again.
                *last_id = None;
                return;
            }
        }
    }

    fn events_missed(&self, now: Moment) {
        self.leases.check_all(now);
        self.cache().expire_all(now);
    }

    fn apply(&self, name: &str, data: &str, token: &Arc<Token>) {
        let now = self.now();

        // An event that cannot be read is one that was missed.
        let Ok(event) = serde_json::from_str::<EventDetails>(data) else { return self.events_missed(now) };
        let kind = if event.kind.is_empty() { name } else { &event.kind };
        let change = match (kind, &event.uri) {
            ("version_disabled" | "secret_deleted" | "version_destroyed", _) => Change::Withdrawn(event.version),
            ("secret_destroyed", _) | ("rights_changed", Some(_)) => Change::Withdrawn(None),
            ("alias_moved", _) => Change::AliasMoved(event.alias.as_deref()),
            ("version_created", _) => Change::VersionCreated,
            ("rights_changed" | "policy_activated", _) if event.revalidate == Some(true) => {
                return self.cache().expire_all(now);
            }
            ("rights_changed" | "policy_activated", _) => return self.cache().purge_all(now),
            ("token_revoked", _) => {
                self.token_rejected(token);
                return self.cache().purge_all(now);
            }
            ("resync", _) => return self.events_missed(now),
            ("lease_revoked", _) => return self.leases.revoked(event.lease_id.as_deref().unwrap_or_default(), now),
            _ => return,
        };
        if let Some(uri) = &event.uri {
            self.cache().apply(uri, change, now);
        }
    }
}
