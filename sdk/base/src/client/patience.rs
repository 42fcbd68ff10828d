//! Waits for the end of a rate limit or a failover, so that work of many requests finishes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyward_api::error::Code;
use keyward_model::OsEntropy;

use crate::time::{Backoff, now, pause};
use crate::{Client, Error, Fault, kv};

/// The longest wait under a rate limit without any progress. It covers a quota that counts by the minute.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(90);
/// The longest wait for a node that serves. An election or a restart takes less time.
const FAILOVER_WAIT_MAX: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The user is told of a wait that is longer than this.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// The failures that a client waits for. Clones share the time, so a lasting outage delays only the first request.
#[derive(Clone)]
pub struct Patience {
    changes_nodes: bool,
    includes_failover: bool,
    waits_at_start: bool,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Default)]
struct Progress {
    /// Until the first response, a failed connection more likely means a wrong address.
    was_served: bool,
    failing_since: Option<Duration>,
    has_warned: bool,
}

impl Patience {
    /// Repeats requests that a rate limit refuses.
    pub fn for_rate_limits() -> Self {
        Self { changes_nodes: false, includes_failover: false, waits_at_start: false, progress: Arc::default() }
    }

    /// Also goes on at another node, without waiting for one. A write that may have arrived is not repeated.
    pub fn for_stopping_nodes() -> Self {
        Self { changes_nodes: true, ..Self::for_rate_limits() }
    }

    /// Also waits for a leader or another node. A write that may have arrived is repeated only where its idempotency
    /// key makes that safe.
    pub fn for_failovers() -> Self {
        Self { includes_failover: true, waits_at_start: true, ..Self::for_stopping_nodes() }
    }

    /// Like [`Patience::for_failovers`], but an outage that the first request finds is an error at once.
    pub fn for_later_failovers() -> Self {
        Self { waits_at_start: false, ..Self::for_failovers() }
    }

    /// Whether requests go on at another node if theirs fails.
    pub const fn changes_nodes(&self) -> bool {
        self.changes_nodes
    }

    /// Whether it waits for failovers.
    pub const fn includes_failover(&self) -> bool {
        self.includes_failover
    }
}

impl Client {
    /// Sets the failures that requests wait for; by default none. A request with a grant never waits.
    pub fn with_patience(self, patience: Option<Patience>) -> Self {
        Self { patience, ..self }
    }

    pub(super) fn changes_nodes(&self) -> bool {
        self.patience.as_ref().is_some_and(Patience::changes_nodes)
    }

    pub(super) fn waits_for_failover(&self) -> bool {
        self.retries_max > 0 && self.patience.as_ref().is_some_and(Patience::includes_failover)
    }

    /// Repeats `send` while it fails for a passing reason. A write is repeated only if it certainly had no effect.
    pub(super) fn patiently<T>(&self, is_read: bool, send: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        let Some(patience) = self.patience.as_ref().filter(|_| self.retries_max > 0) else { return send() };
        let mut backoff = BACKOFF;
        loop {
            let result = send();
            let mut progress = patience.progress.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(error) = result.as_ref().err().filter(|error| error.is_transient()) else {
                progress.was_served = true;
                progress.failing_since = None;
                return result;
            };
            let Some(wait_max) = self.wait_max(error, is_read, &progress) else { return result };
            let waited = now().saturating_sub(*progress.failing_since.get_or_insert_with(now));
            if waited >= wait_max {
                return result;
            }

            if let Some(warn) = self.on_warning.filter(|_| waited >= WARN_AFTER && !progress.has_warned) {
                progress.has_warned = true;
                warn(&format!("trying again for up to {} s: {error}", wait_max.as_secs()));
            }

            drop(progress);
            pause(backoff.fail(&OsEntropy));
        }
    }

    /// Whether a write whose response was lost may be sent again. Vault and external stores ignore its idempotency key.
    pub(super) fn may_repeat_lost_write(&self, path: &str, error: &Error) -> bool {
        let is_local = || match kv::locate(self, None, path) {
            Ok(location) => !location.has_scheme,
            // The routes of the native API are in no mount.
            Err(Error::Refused(refusal)) => refusal.status == 403,
            Err(_) => false,
        };
        self.waits_for_failover() && self.is_lost(error) && self.is_keyward().unwrap_or(false) && is_local()
    }

    fn wait_max(&self, error: &Error, is_read: bool, progress: &Progress) -> Option<Duration> {
        let is_failover = match error {
            Error::Refused(refusal) if refusal.status == 429 => {
                // Lockouts and the health of a standby have this status too.
                let is_rate_limit = refusal.is(Code::RATE_LIMITED) || refusal.errors.is_empty();
                return (is_rate_limit && refusal.path != "sys/health").then_some(RATE_LIMIT_WAIT_MAX);
            }
            _ if self.is_lost(error) => is_read && progress.was_served,
            // A node is briefly sealed after a restart. A single server that is found sealed needs its operator.
            Error::Refused(refusal) if refusal.is(Code::SEALED) => {
                progress.failing_since.is_some() || (progress.was_served && self.failover.is_some())
            }
            Error::Refused(refusal) => {
                refusal.is(Code::NO_LEADER) || (is_read && refusal.is_any(&[Code::NODE_UNFIT, Code::LEADERSHIP_LOST]))
            }
            Error::Unreachable(failure) => {
                progress.was_served && matches!(failure.fault, Fault::ConnectionRefused | Fault::UnknownHost)
            }
            _ => false,
        };
        let may_wait = progress.was_served || self.patience.as_ref().is_some_and(|patience| patience.waits_at_start);
        (is_failover && may_wait && self.waits_for_failover()).then_some(FAILOVER_WAIT_MAX)
    }

    /// Whether a node failed after it may have received the request.
    fn is_lost(&self, error: &Error) -> bool {
        match error {
            // With one address, the user's timeout stands.
            Error::Unreachable(failure) if failure.fault == Fault::Timeout => self.failover.is_some(),
            Error::Unreachable(failure) => failure.fault.may_have_sent(),
            // Only a load balancer responds without a message.
            Error::Refused(refusal) => {
                matches!(refusal.status, 502..=504) && refusal.errors.is_empty() && refusal.path != "sys/health"
            }
            _ => false,
        }
    }
}
