//! The state that a client shares with its background tasks.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::cache::Cache;
use crate::clock::Moment;
use crate::events::Subscription;
use crate::lease::Leases;
use crate::reports::Reporter;
use crate::runtime::{Runtime, lock};
use crate::session::Session;
use crate::settings::Settings;
use crate::transport::Transport;
use crate::{Error, Result};

/// Background tasks compare their deadlines with the clock this often, since it can jump.
pub(crate) const TICK: Duration = Duration::from_millis(250);

pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) runtime: Runtime,
    pub(crate) transport: Transport,
    pub(crate) session: Session,
    pub(crate) subscription: Subscription,
    pub(crate) leases: Leases,
    pub(crate) reporter: Reporter,
    /// Wakes the task that refreshes entries.
    pub(crate) refresh: Notify,
    /// The mounts that the server has confirmed as KV version 2.
    pub(crate) versioned_mounts: Mutex<BTreeSet<String>>,
    cache: Mutex<Cache>,
}

impl Shared {
    pub(crate) fn start(settings: Settings) -> Result<Arc<Self>> {
        let shared = Arc::new(Self {
            transport: Transport::new(&settings)?,
            runtime: Runtime::start()?,
            session: Session::default(),
            subscription: Subscription::default(),
            leases: Leases::default(),
            reporter: Reporter::new(),
            refresh: Notify::new(),
            versioned_mounts: Mutex::default(),
            cache: Mutex::default(),
            settings,
        });
        shared.runtime.spawn(Arc::clone(&shared).keep_token());
        shared.runtime.spawn(Arc::clone(&shared).keep_entries());
        shared.runtime.spawn(Arc::clone(&shared).keep_reporting());
        Ok(shared)
    }

    /// Ends all calls and empties the cache at once. The client's thread then does the rest.
    pub(crate) fn close(self: &Arc<Self>) {
        if self.runtime.is_inherited() {
            return;
        }
        self.cache().close();
        let shared = Arc::clone(self);
        self.runtime.close(async move {
            // A task may have added an entry just before it was cancelled.
            shared.cache().close();
            tokio::join!(shared.revoke_leases(), shared.report());
            shared.session.forget();
        });
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        lock(&self.cache)
    }

    pub(crate) fn now(&self) -> Moment {
        Moment::of(&*self.settings.clock)
    }

    /// The end of the retries of a call that begins now.
    pub(crate) fn retry_deadline(&self) -> Instant {
        Instant::now() + self.settings.retry_for
    }
}

/// Lets one task at a time do something. Tasks that were waiting get its error, and do not each fail in turn.
#[derive(Default)]
pub(crate) struct OneAtATime(tokio::sync::Mutex<Option<(Instant, Error)>>);

impl OneAtATime {
    pub(crate) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let arrived = Instant::now();
        let mut failure = self.0.lock().await;
        if let Some((_, error)) = failure.as_ref().filter(|(failed, _)| *failed > arrived) {
            return Err(error.clone());
        }
        let result = work.await;
        *failure = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
        result
    }

    /// Takes a turn whatever became of the one before. It lasts until the result is dropped.
    pub(crate) async fn wait(&self) -> impl Send {
        self.0.lock().await
    }
}
