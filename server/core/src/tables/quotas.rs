//! Rate-limit quotas: how many requests one source address may send to a path. Each node counts for itself.

mod limiter;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use keyward_crypto::Keyring;
use keyward_model::{OrderBy as _, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::{Draft, Opened};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};

use self::limiter::Limiter;
pub use self::limiter::Usage;
use crate::error::Refusal;
use crate::request::{Api, Request};
use crate::rows::{Records, decode};
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The row of the settings, in [`Table::Tenants`].
const ROW: &[u8] = b"quotas";
/// Never limited, so that a quota that is too tight can be removed.
const OWN_PATHS: &str = "sys/quotas/";
/// Not limited unless the settings say otherwise.
const EXEMPT: [&str; 5] =
    ["sys/generate-root/attempt", "sys/generate-root/update", "sys/health", "sys/seal-status", "sys/unseal"];

/// All quotas and their shared settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// By name.
    pub quotas: BTreeMap<String, Quota>,
    /// Paths that no quota limits.
    pub exempt: Vec<String>,
    /// Whether refused requests are recorded in the audit.
    pub audit: bool,
    /// Whether responses carry `X-Ratelimit-…` headers.
    pub headers: bool,
}

/// One quota.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// Empty for all requests, a mount with its slash, a prefix with `*`, or one path.
    pub path: String,
    /// Requests per interval.
    pub rate: f64,
    /// The interval in seconds.
    pub interval_s: i64,
    /// Seconds for which a source that exceeds the rate is refused.
    pub block_s: i64,
}

/// The active quotas, with their counters.
#[derive(Debug)]
pub struct Quotas {
    /// As stored.
    pub settings: Settings,
    /// The most specific first.
    limiters: Vec<Arc<Limiter>>,
}

impl Settings {
    /// Changes the settings within a command.
    ///
    /// # Errors
    /// The error of `change`, or a member does not support the format.
    pub fn edit(draft: &mut Draft<'_>, change: impl FnOnce(&mut Self) -> Result<(), Refusal>) -> Result<(), Refusal> {
        let before = Self::decode(draft.get(Table::Tenants, ROW)?)?;
        let mut after = before.clone();
        change(&mut after)?;
        if after == before {
            return Ok(());
        }
        Records::new(Table::Tenants).put(draft, ROW, &after)
    }

    fn decode(row: Option<Opened>) -> Result<Self, Refusal> {
        match row {
            Some(row) => decode(row.body.expose()),
            None => Ok(Self {
                quotas: BTreeMap::new(),
                exempt: EXEMPT.map(String::from).into(),
                audit: false,
                headers: false,
            }),
        }
    }
}

impl Quotas {
    /// Reads the quotas. One that is the same as `before` keeps its counters.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn load(keyring: &Keyring, reader: &Reader, before: Option<&Self>) -> Result<Self, Refusal> {
        let row = reader.row(Table::Tenants, ROW).map_err(storage)?;
        let settings = Settings::decode(row.map(|row| open(keyring, Table::Tenants, &row)).transpose()?)?;
        let limiter = |quota: &Quota| {
            let existing = before.and_then(|before| before.limiters.iter().find(|limiter| limiter.quota == *quota));
            existing.cloned().unwrap_or_else(|| Arc::new(Limiter::new(quota.clone())))
        };

        let mut limiters: Vec<_> = settings.quotas.values().map(limiter).collect();
        limiters.order_by_key(|limiter| {
            (
                limiter.quota.path.ends_with(['*', '/']) || limiter.quota.path.is_empty(),
                std::cmp::Reverse(limiter.quota.path.len()),
            )
        });
        Ok(Self { settings, limiters })
    }

    fn count(&self, request: &Request, path: &str, applies: impl Fn(&Quota) -> bool) -> Option<Usage> {
        if path.starts_with(OWN_PATHS) || self.settings.exempt.iter().any(|exempt| covers(exempt, path)) {
            return None;
        }
        let limiter =
            self.limiters.iter().find(|limiter| applies(&limiter.quota) && covers(&limiter.quota.path, path))?;
        let usage = limiter.count(request.source, request.received);
        Some(Usage { audit: self.settings.audit, headers: self.settings.headers, ..usage })
    }
}

fn covers(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None if pattern.is_empty() || pattern.ends_with('/') => path.starts_with(pattern),
        None => path.trim_end_matches('/') == pattern,
    }
}

impl Worker {
    /// Counts a request as it arrives; `None` if no quota applies. The path of a native request names no mount yet.
    pub fn count_request(&self, request: &Request) -> Option<Usage> {
        self.count(request, &request.path, |quota| request.api != Api::Native || quota.path.is_empty())
    }

    /// Counts a native request against the quota of its equivalent Vault path.
    ///
    /// # Errors
    /// [`Refusal::TooMany`].
    pub fn count_native_request(&self, request: &Request, path: &str) -> Result<(), Refusal> {
        match self.count(request, path, |quota| !quota.path.is_empty()) {
            Some(usage) if usage.refused => Err(Refusal::TooMany(usage.reset_s.into())),
            _ => Ok(()),
        }
    }

    fn count(&self, request: &Request, path: &str, applies: impl Fn(&Quota) -> bool) -> Option<Usage> {
        let generation = Some(self.app.barrier.generations().of(Table::Tenants));
        let cache = &self.app.state::<QuotaCache>().0;
        let mut cached = cache.load();
        if cached.0 != generation {
            // Without the tables, enforcement refuses everything but status requests.
            let quotas = Some(Arc::clone(&self.tables().ok()?.quotas)).filter(|quotas| !quotas.limiters.is_empty());
            let loaded = Arc::new((generation, quotas));
            cache.store(Arc::clone(&loaded));
            cached = Guard::from_inner(loaded);
        }

        let usage = cached.1.as_ref()?.count(request, path, applies)?;
        if usage.refused {
            self.app.gate.rejected.rate.increment();
        }
        Some(usage)
    }
}

/// The quotas, if there are any, with their generation: a request costs one comparison where there are none.
#[derive(Default)]
struct QuotaCache(ArcSwap<(Option<u64>, Option<Arc<Quotas>>)>);

impl NodeState for QuotaCache {
    /// Unloading would end a window or a block early.
    fn is_in_use(&self, app: &App) -> bool {
        let cached = self.0.load();
        let now = app.barrier.now();
        cached.1.iter().flat_map(|quotas| &quotas.limiters).any(|limiter| limiter.has_open_window(now))
    }
}
