//! What the parts of the agent share: the token, the cache, and news for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyward_model::Secret;
use keyward_sdk::{Client, Error};
use serde::Serialize;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::describe::{self, Explain};
use super::proxy::Cache;

/// Changes that wait for the templates. Beyond this, everything is read again.
const CHANGES_MAX: usize = 1024;

pub(super) struct State {
    token: Mutex<Option<Arc<Token>>>,
    logged_in: Condvar,
    pub(super) cache: Option<Mutex<Cache>>,
    /// What `/agent/v1/status` says about each destination.
    pub(super) files: Mutex<BTreeMap<String, FileStatus>>,
    changes: Mutex<BTreeSet<Change>>,
    wake_templates: SyncSender<()>,
    wake_token: SyncSender<()>,
    progress: UnboundedSender<Result<Progress, Error>>,
    pub(super) explain: Explain,
}

/// The state of one template's destination. Times are in RFC 3339.
#[derive(Default, Serialize)]
pub(super) struct FileStatus {
    pub(super) written: Option<String>,
    pub(super) checked: Option<String>,
    /// The paths that were read, with their versions.
    pub(super) secrets: BTreeMap<String, Option<u64>>,
    pub(super) error: Option<String>,
}

/// The receiving ends, one for each part.
pub(super) struct Inboxes {
    pub(super) doubts: Receiver<()>,
    pub(super) changes: Receiver<()>,
    pub(super) progress: UnboundedReceiver<Result<Progress, Error>>,
}

/// The agent's own token.
pub(super) struct Token {
    pub(super) secret: Secret<String>,
    /// A client that sends it.
    pub(super) client: Client,
    /// Whether its uses are limited, so that none is spent on looking around.
    pub(super) is_counted: bool,
}

/// Steps of the start. Each is reported once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    SinksWritten,
    FilesWritten,
    CommandsRun,
}

/// What may be different on the server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    All,
    Secret { mount: String, path: String },
}

impl Change {
    /// Whether a read of this API path may give something else now. It errs towards yes.
    pub(super) fn concerns(&self, read: &str) -> bool {
        let Self::Secret { mount, path } = self else { return true };
        let rest = read.strip_prefix(mount.as_str()).filter(|rest| rest.starts_with('/'));
        // A path that ends in a slash is a list.
        rest.is_some_and(|rest| rest.ends_with('/') || rest.ends_with(&format!("/{path}")))
    }
}

impl State {
    /// `max_stale` is that of the cache, if there is one.
    pub(super) fn new(max_stale: Option<Duration>, explain: Explain) -> (Arc<Self>, Inboxes) {
        let ((wake_token, doubts), (wake_templates, changes)) = (sync_channel(1), sync_channel(1));
        let (progress, reports) = unbounded_channel();
        let state = Self {
            token: Mutex::default(),
            logged_in: Condvar::new(),
            cache: max_stale.map(|max_stale| Mutex::new(Cache::new(max_stale))),
            files: Mutex::default(),
            changes: Mutex::default(),
            wake_templates,
            wake_token,
            progress,
            explain,
        };
        (Arc::new(state), Inboxes { doubts, changes, progress: reports })
    }

    /// The token, as soon as there is one within `patience`.
    pub(super) fn token_within(&self, patience: Duration) -> Option<Arc<Token>> {
        let waited = self.logged_in.wait_timeout_while(lock(&self.token), patience, |token| token.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// The token, as soon as there is one.
    pub(super) fn token(&self) -> Arc<Token> {
        loop {
            if let Some(token) = self.token_within(Duration::from_secs(3600)) {
                return token;
            }
        }
    }

    /// Whether `token` is given up within `patience`.
    pub(super) fn is_replaced_within(&self, token: &Arc<Token>, patience: Duration) -> bool {
        let is_current = |current: &mut Option<Arc<Token>>| current.as_ref().is_some_and(|it| Arc::ptr_eq(it, token));
        let waited = self.logged_in.wait_timeout_while(lock(&self.token), patience, is_current);
        !is_current(&mut waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    pub(super) fn set_token(&self, token: Option<Arc<Token>>) {
        *lock(&self.token) = token;
        self.logged_in.notify_all();
    }

    /// Has the token checked: the server refused something.
    pub(super) fn doubt_token(&self) {
        self.wake_token.try_send(()).ok();
    }

    /// Has the templates read again what is concerned.
    pub(super) fn changed(&self, change: Change) {
        let mut changes = lock(&self.changes);
        let change = if changes.len() < CHANGES_MAX { change } else { Change::All };
        changes.insert(change);
        self.wake_templates.try_send(()).ok();
    }

    pub(super) fn take_changes(&self) -> BTreeSet<Change> {
        std::mem::take(&mut lock(&self.changes))
    }

    /// Does something with the cache, if there is one.
    pub(super) fn with_cache<T>(&self, work: impl FnOnce(&mut Cache) -> T) -> Option<T> {
        self.cache.as_ref().map(|cache| work(&mut lock(cache)))
    }

    /// An error as one line of the log.
    pub(super) fn cause(&self, error: &Error) -> String {
        describe::cause(self.explain, error)
    }

    /// An error ends the agent.
    pub(super) fn report(&self, step: Result<Progress, Error>) {
        self.progress.send(step).ok();
    }
}

/// A panic ends the process, so no lock is seen poisoned.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
