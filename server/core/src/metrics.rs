//! The counters and histograms of requests.
//!
//! Each thread adds to a [`Shard`] of its own, so that requests share no lock and no cache line. A scrape sums the
//! shards. Label values are constants of the program, never input.

mod audit;
mod decisions;
mod instruments;
mod requests;

use std::sync::Arc;

use keyward_node::metrics::Counter;
use parking_lot::Mutex;

pub use self::audit::AuditEvents;
pub use self::decisions::{DecisionCounts, DecisionSource, DenyCause, RefusedMounts, RemoteError};
pub use self::instruments::{
    ByName, Distribution, Histogram, Label, Microseconds, Milliseconds, Per, RuleCounts, Scale,
};
pub use self::requests::{CANCELLED, HttpMethod, Requests, RouteFamily, STATUSES};

use self::instruments::label;

/// The number of classifications, 0 to 4.
pub const CLASSIFICATIONS: usize = 5;
/// Room for the names of all providers, and of all auth methods.
const KINDS_MAX: usize = 16;
/// Room for the codes with which a request can be malformed.
const CODES_MAX: usize = 64;

/// The metrics of a node.
#[derive(Default)]
pub struct Metrics {
    shards: Mutex<Vec<Arc<Shard>>>,
    /// The mounts that the tenant was recently refused.
    pub refused_mounts: RefusedMounts,
}

/// The metrics of one thread.
#[derive(Default)]
#[repr(align(128))]
pub struct Shard {
    /// Requests of clients.
    pub requests: Requests,
    /// Authorization decisions.
    pub decisions: DecisionCounts,
    /// Rejected requests and items.
    pub denies: Per<DenyCause, Counter>,
    /// Requests that repeated the issue or the use of a grant.
    pub replays: Per<Replay, Counter>,
    /// Malformed requests and secret URIs, by error code.
    pub rejected_uris: ByName<Counter, CODES_MAX>,
    /// Logins, by auth method.
    pub logins: ByName<Per<LoginOutcome, Counter>, KINDS_MAX>,
    /// Reads of values, by provider.
    pub reads: ByName<Reads, KINDS_MAX>,
    /// Calls to external stores and files, by provider.
    pub provider_calls: ByName<Per<ProviderOp, Per<CallOutcome, Histogram<Milliseconds>>>, KINDS_MAX>,
    /// Lookups in caches.
    pub caches: Per<Cache, Per<Lookup, Counter>>,
    /// From the decision about a command until it is applied.
    pub commits: Histogram<Milliseconds>,
    /// The same, for commands that take uses of grants.
    pub grant_commits: Histogram<Milliseconds>,
    /// Records for the audit file.
    pub audit_events: AuditEvents,
    /// Writing and flushing a batch of records for which requests wait.
    pub audit_appends: Histogram<Milliseconds>,
    /// Failed appends to the audit file.
    pub audit_failures: Counter,
}

/// The reads from one provider.
#[derive(Debug, Default)]
pub struct Reads {
    /// Values that were disclosed, used or copied, by classification.
    pub succeeded: [Counter; CLASSIFICATIONS],
    /// The others. Most end before the classification is known.
    pub failed: Per<ReadFailure, Counter>,
}

label! {
    /// Why a read returned no value.
    ReadFailure { Deny = "deny", NotFound = "not_found", Error = "error" }
}

label! {
    /// The result of a login.
    LoginOutcome { Success = "success", Deny = "deny", Error = "error" }
}

label! {
    /// The single-use value that a request about a grant repeated.
    Replay { IssueJti = "issue_jti", UseId = "use_id" }
}

label! {
    /// A call to a provider.
    ProviderOp {
        Read = "read", Metadata = "metadata", List = "list", Write = "write", Config = "config",
        Credentials = "credentials"
    }
}

label! {
    /// Whether a provider worked. "No such secret" is a success.
    CallOutcome { Success = "success", Error = "error" }
}

label! {
    /// A cache on the path of requests.
    Cache {
        Token = "token", Grant = "grant", GrantDecision = "grant_decision", SecretId = "secret_id", Entity = "entity"
    }
}

label! {
    /// The result of a lookup in a cache.
    Lookup { Hit = "hit", Miss = "miss" }
}

impl Metrics {
    /// Returns a shard that no thread uses. Shards are reused and never removed, so that no sum decreases.
    pub fn shard(&self) -> Arc<Shard> {
        let mut shards = self.shards.lock();
        if let Some(unused) = shards.iter().find(|shard| Arc::strong_count(shard) == 1) {
            return Arc::clone(unused);
        }
        let shard = Arc::<Shard>::default();
        shards.push(Arc::clone(&shard));
        shard
    }

    /// Returns the shards of all threads, for a scrape.
    pub fn totals(&self) -> Totals {
        Totals(self.shards.lock().clone())
    }
}

/// Sums over the shards of a node.
pub struct Totals(Vec<Arc<Shard>>);

impl Totals {
    /// The sum of the counter that `select` finds in each shard.
    pub fn count(&self, select: impl Fn(&Shard) -> Option<&Counter>) -> u64 {
        self.0.iter().filter_map(|shard| select(shard)).map(Counter::get).sum()
    }

    /// The sum of the histogram that `select` finds in each shard.
    pub fn distribution<S: Scale>(&self, select: impl Fn(&Shard) -> Option<&Histogram<S>>) -> Distribution {
        Distribution::of(self.0.iter().filter_map(|shard| select(shard)))
    }

    /// The sorted, distinct names of `known` and of the table that `select` finds in each shard.
    pub fn names<T, const N: usize>(
        &self,
        known: impl IntoIterator<Item = &'static str>,
        select: impl Fn(&Shard) -> &ByName<T, N>,
    ) -> Vec<&'static str> {
        let mut names: Vec<_> = known.into_iter().collect();
        for shard in &self.0 {
            names.extend(select(shard).names());
        }
        names.sort_unstable();
        names.dedup();
        names
    }
}

impl Shard {
    /// Counts a lookup in a cache.
    pub fn count_lookup(&self, cache: Cache, is_hit: bool) {
        self.caches[cache][if is_hit { Lookup::Hit } else { Lookup::Miss }].increment();
    }

    /// Counts a read that returned no value.
    pub fn count_failed_read(&self, provider: &'static str, failure: ReadFailure) {
        if let Some(reads) = self.reads.entry(provider) {
            reads.failed[failure].increment();
        }
    }

    /// Counts a value that a caller received, used or copied.
    pub fn count_read(&self, provider: &'static str, classification: u8) {
        if let Some(counter) = self.reads.entry(provider).and_then(|it| it.succeeded.get(usize::from(classification))) {
            counter.increment();
        }
    }
}

#[cfg(test)]
mod tests;
