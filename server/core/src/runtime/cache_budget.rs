//! The memory that a node's caches of tokens, rights, logins and grants share, across all tenants.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::runtime::app::App;
use crate::runtime::shared_limit::Share;
use crate::runtime::state::{FromApp, NodeState};

/// The caches get one of this many parts of the memory limit.
const MEMORY_PARTS: u64 = 8;
/// The largest budget, enough for about 30,000 tokens. Others are decrypted again when they are used.
const CACHE_BYTES_MAX: u64 = 96 << 20;
/// An eviction drops one of this many parts of each cache, so that no request waits long for it.
pub(super) const EVICTION_PARTS: u8 = 64;

/// The estimated bytes in use, and the caches that can release them.
#[derive(Debug)]
pub struct CacheBudget {
    max: usize,
    used: AtomicUsize,
    eviction: Mutex<Eviction>,
}

/// Bytes that count against the budget until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<CacheBudget>,
    bytes: usize,
}

pub(super) trait Evict: Send + Sync {
    /// Drops one of the [`EVICTION_PARTS`].
    fn evict(&self, part: u8);
}

#[derive(Debug, Default)]
struct Eviction {
    caches: Vec<Weak<dyn Evict>>,
    part: u8,
}

impl CacheBudget {
    /// The node's budget.
    pub fn of(app: &App) -> &Arc<Self> {
        &app.state::<NodeBudget>().0
    }

    /// A limit in proportion to the budget, for a cache that can only be dropped whole.
    pub fn share(app: &App, name: &'static str, percent: usize) -> Share {
        Share::new(app, name, Self::of(app).max / 100 * percent)
    }

    pub(super) fn for_memory(limit_bytes: Option<u64>) -> Arc<Self> {
        let max = limit_bytes.map_or(CACHE_BYTES_MAX, |limit| CACHE_BYTES_MAX.min(limit / MEMORY_PARTS));
        Arc::new(Self { max: max as usize, used: AtomicUsize::new(0), eviction: Mutex::default() })
    }

    /// Counts `bytes`, and evicts from all caches while the budget is exceeded. The caller must hold no cache's lock.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        for _ in (0..EVICTION_PARTS).take_while(|_| self.used.load(Ordering::Relaxed) > self.max) {
            // If another thread is evicting, it makes room for this one too.
            let Some(mut eviction) = self.eviction.try_lock() else { break };
            eviction.part = (eviction.part + 1) % EVICTION_PARTS;
            eviction.caches.iter().filter_map(Weak::upgrade).for_each(|cache| cache.evict(eviction.part));
        }
        Charge { budget: Arc::clone(self), bytes }
    }

    pub(super) fn register(&self, cache: Weak<dyn Evict>) {
        let mut eviction = self.eviction.lock();
        eviction.caches.retain(|other| other.strong_count() > 0);
        eviction.caches.push(cache);
    }
}

struct NodeBudget(Arc<CacheBudget>);

impl FromApp for NodeBudget {
    fn from_app(app: &App) -> Self {
        Self(CacheBudget::for_memory(app.gate.memory_bytes))
    }
}

impl NodeState for NodeBudget {
    fn is_shared() -> bool {
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
