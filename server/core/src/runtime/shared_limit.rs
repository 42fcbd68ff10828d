//! Keeps a node's limits from multiplying by the number of its tenants.
//!
//! The tenant `default` has each limit to itself. All other tenants together have it a second time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::runtime::app::App;
use crate::runtime::state::NodeState;

/// A tenant can always use this fraction of a limit.
const RESERVED_PARTS: usize = 256;

/// One tenant's part of the limit of a cache. A tenant may use the whole limit until all together have reached it, and
/// then an equal part. One that is above its part evicts when it next adds something.
#[derive(Debug)]
pub struct Share {
    max: usize,
    used: AtomicUsize,
    /// `None` for the tenant `default`.
    pool: Option<Arc<Pool>>,
}

/// Signed, because threads may apply their differences out of order.
#[derive(Debug, Default)]
struct Pool {
    used: AtomicIsize,
    /// The tenants that use any.
    users: AtomicIsize,
}

/// Limits concurrent work. A tenant waits behind at most as much work of each other tenant as can run at once.
#[derive(Debug)]
pub struct Permits {
    own: Arc<Semaphore>,
    /// `None` for the tenant `default`.
    common: Option<Arc<Semaphore>>,
}

/// Permission to run, until it is dropped.
#[derive(Debug)]
pub struct Permit {
    _held: [Option<OwnedSemaphorePermit>; 2],
}

/// The parts that the tenants of a node have in common, by the name of their limit.
#[derive(Default)]
struct Common {
    pools: Mutex<HashMap<&'static str, Arc<Pool>>>,
    semaphores: Mutex<HashMap<&'static str, Arc<Semaphore>>>,
}

impl Share {
    /// The tenant's share of the limit with this name.
    pub fn new(app: &App, name: &'static str, max: usize) -> Self {
        let pool = Common::of(app).map(|common| entry(&common.pools, name, Pool::default));
        Self { max, used: AtomicUsize::new(0), pool }
    }

    /// A limit that is not shared.
    pub fn whole(max: usize) -> Self {
        Self { max, used: AtomicUsize::new(0), pool: None }
    }

    /// Notes the amount that the tenant uses, and returns the amount that it may use.
    pub fn limit(&self, used: usize) -> usize {
        let Some(pool) = &self.pool else { return self.max };
        let before = self.used.swap(used, Ordering::Relaxed);
        let add = |sum: &AtomicIsize, added: isize| {
            usize::try_from(sum.fetch_add(added, Ordering::Relaxed) + added).unwrap_or(0)
        };
        let all = add(&pool.used, used.cast_signed() - before.cast_signed());
        let users = add(&pool.users, isize::from(used > 0) - isize::from(before > 0));
        if all < self.max { self.max } else { self.max.div_ceil(users.clamp(1, RESERVED_PARTS)) }
    }

    /// Like [`Share::limit`], and returns whether nothing may be added.
    pub fn is_full(&self, used: usize) -> bool {
        used >= self.limit(used)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.limit(0);
    }
}

impl Permits {
    /// The tenant's access to the `count` permits with this name.
    pub fn new(app: &App, name: &'static str, count: usize) -> Self {
        let common = Common::of(app).map(|common| entry(&common.semaphores, name, || Semaphore::new(count)));
        Self { common, ..Self::whole(count) }
    }

    /// Permits that are not shared.
    pub fn whole(count: usize) -> Self {
        Self { own: Arc::new(Semaphore::new(count)), common: None }
    }

    /// Waits for a permit, in order of arrival.
    pub async fn acquire(&self) -> Permit {
        // Neither semaphore is ever closed.
        let own = Arc::clone(&self.own).acquire_owned().await.ok();
        let common = match &self.common {
            Some(common) => Arc::clone(common).acquire_owned().await.ok(),
            None => None,
        };
        Permit { _held: [own, common] }
    }
}

impl Common {
    fn of(app: &App) -> Option<&Self> {
        (!app.tenant().is_default()).then(|| app.state())
    }
}

impl NodeState for Common {
    fn is_shared() -> bool {
        true
    }
}

fn entry<T>(all: &Mutex<HashMap<&'static str, Arc<T>>>, name: &'static str, create: impl FnOnce() -> T) -> Arc<T> {
    let mut all = all.lock();
    Arc::clone(all.entry(name).or_insert_with(|| Arc::new(create())))
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn tenants_get_equal_parts_once_the_limit_is_reached() {
        let pool = Arc::<Pool>::default();
        let [large, small] =
            [(); 2].map(|()| Share { max: 1000, used: AtomicUsize::new(0), pool: Some(Arc::clone(&pool)) });
        assert_eq!([large.limit(900), small.limit(99)], [1000, 1000]);
        assert!(!small.is_full(100) && large.is_full(900) && small.is_full(500));
        drop(large);
        assert!(!small.is_full(999) && small.is_full(1000));
    }

    #[tokio::test]
    async fn a_backlog_of_one_tenant_is_not_ahead_of_another() {
        let common = Arc::new(Semaphore::new(1));
        let mut context = Context::from_waker(Waker::noop());
        let [busy, other] = [(); 2].map(|()| Permits { common: Some(Arc::clone(&common)), ..Permits::whole(1) });
        let running = busy.acquire().await;
        let [mut earlier, mut later] = [&busy, &other].map(|permits| Box::pin(permits.acquire()));
        assert!(earlier.as_mut().poll(&mut context).is_pending() && later.as_mut().poll(&mut context).is_pending());
        drop(running);
        assert!(earlier.as_mut().poll(&mut context).is_pending() && later.as_mut().poll(&mut context).is_ready());
    }
}
