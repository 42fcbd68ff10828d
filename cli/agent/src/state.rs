//! State shared by the agent's components: the token, the cache and notification channels.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use keyward_api::events::{EventDetails, EventKind};
use keyward_model::Secret;
use keyward_model::secret_uri::unescape;
use keyward_sdk::{Client, Error};
use parking_lot::{Condvar, Mutex};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::describe::{self, Explain};
use super::proxy::Cache;
use super::reporting::{Usage, Versions};

/// Maximum pending changes for the templates. Beyond this, everything is reread.
const CHANGES_MAX: usize = 1024;

pub(super) struct State {
    token: Mutex<Option<Arc<Token>>>,
    logged_in: Condvar,
    pub(super) cache: Option<Mutex<Cache>>,
    /// The status of each destination, for `/agent/v1/status`.
    pub(super) files: Mutex<BTreeMap<String, FileStatus>>,
    pub(super) usage: Usage,
    changes: Mutex<BTreeSet<Change>>,
    wake_templates: SyncSender<()>,
    wake_token: SyncSender<()>,
    progress: UnboundedSender<Result<Progress, Error>>,
    /// Notified by `/agent/v1/quit`.
    pub(super) quit: Notify,
    pub(super) explain: Explain,
}

/// The state of one template's destination. Times are in RFC 3339.
#[derive(Default, Serialize)]
pub(super) struct FileStatus {
    pub(super) written: Option<String>,
    pub(super) checked: Option<String>,
    /// The paths that were read, with their versions.
    pub(super) secrets: BTreeMap<String, Option<u64>>,
    /// Unlike `secrets`, this has every version of a path.
    #[serde(skip)]
    pub(super) versions: Versions,
    pub(super) error: Option<String>,
}

/// The receiving ends of the channels, one per component.
pub(super) struct Receivers {
    pub(super) token_checks: Receiver<()>,
    pub(super) changes: Receiver<()>,
    pub(super) progress: UnboundedReceiver<Result<Progress, Error>>,
}

/// The agent's own token.
pub(super) struct Token {
    pub(super) secret: Secret<String>,
    /// A client that sends it.
    pub(super) client: Client,
    /// Whether the token has a use limit, in which case no use is spent on background requests.
    pub(super) has_use_limit: bool,
    /// Whether an event stream is open with it, which announces changes and its revocation.
    pub(super) listening: AtomicBool,
}

impl Token {
    /// The fixed token of `run`, which only its client knows.
    pub(super) fn of_client(client: Client) -> Arc<Self> {
        Arc::new(Self { secret: Secret::new(String::new()), client, has_use_limit: false, listening: false.into() })
    }

    pub(super) fn is_listening(&self) -> bool {
        self.listening.load(Ordering::Relaxed)
    }
}

/// Startup steps. Each is reported once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    SinksWritten,
    FilesWritten,
    CommandsRun,
}

/// A possible change on the server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    All,
    /// A lease was revoked. The event does not have its id on Vault's API.
    Leases,
    /// `mount` is the first segment of the secret's name, so `path` may begin with the rest of the mount.
    Secret {
        mount: String,
        path: String,
    },
}

impl Change {
    pub(super) fn of(event: &EventDetails) -> Option<Self> {
        match (event.known_kind(), event.path().as_deref().and_then(|name| name.split_once('/'))) {
            (EventKind::LeaseRevoked, _) => Some(Self::Leases),
            (_, Some((mount, path))) => Some(Self::Secret { mount: mount.to_owned(), path: path.to_owned() }),
            (EventKind::Other, None) => None,
            (_, None) => Some(Self::All),
        }
    }

    pub(super) const fn affects_leases(&self) -> bool {
        matches!(self, Self::All | Self::Leases)
    }

    /// Returns whether the change may affect a read of this API path or URI. False positives are possible.
    pub(super) fn affects(&self, read: &str) -> bool {
        let Self::Secret { mount, path } = self else { return *self == Self::All };
        let name = read.split_once("://").and_then(|(_, name)| unescape(name));
        let read = name.as_deref().unwrap_or(read);
        let rest = read.strip_prefix(mount.as_str()).filter(|rest| rest.starts_with('/'));
        let Some(rest) = rest else { return false };
        // A prefix such as `data` follows the mount, which can end at any slash.
        let path = format!("/{path}");
        let mut splits = path.match_indices('/').map(|(at, _)| path.split_at(at));
        // A path that ends in a slash is a list.
        rest.ends_with('/') || splits.any(|(start, end)| rest.starts_with(start) && rest.ends_with(end))
    }
}

impl State {
    /// Creates the state. `max_stale` is `None` if there is no cache.
    pub(super) fn new(max_stale: Option<Duration>, explain: Explain) -> (Arc<Self>, Receivers) {
        let (wake_token, token_checks) = sync_channel(1);
        let (wake_templates, changes) = sync_channel(1);
        let (progress, reports) = unbounded_channel();
        let state = Self {
            token: Mutex::default(),
            logged_in: Condvar::new(),
            cache: max_stale.map(|max_stale| Mutex::new(Cache::new(max_stale))),
            files: Mutex::default(),
            usage: Usage::default(),
            changes: Mutex::default(),
            wake_templates,
            wake_token,
            progress,
            quit: Notify::new(),
            explain,
        };
        (Arc::new(state), Receivers { token_checks, changes, progress: reports })
    }

    /// Waits up to `timeout` for a token.
    pub(super) fn token_within(&self, timeout: Duration) -> Option<Arc<Token>> {
        let mut token = self.token.lock();
        self.logged_in.wait_while_for(&mut token, |token| token.is_none(), timeout);
        token.clone()
    }

    /// Waits for a token.
    pub(super) fn token(&self) -> Arc<Token> {
        loop {
            if let Some(token) = self.token_within(Duration::from_secs(3600)) {
                return token;
            }
        }
    }

    /// Waits up to `timeout` for `token` to be replaced or cleared, and returns whether it was.
    pub(super) fn is_replaced_within(&self, token: &Arc<Token>, timeout: Duration) -> bool {
        let is_current = |current: &mut Option<Arc<Token>>| current.as_ref().is_some_and(|it| Arc::ptr_eq(it, token));
        let mut current = self.token.lock();
        self.logged_in.wait_while_for(&mut current, is_current, timeout);
        !is_current(&mut current)
    }

    pub(super) fn set_token(&self, token: Option<Arc<Token>>) {
        *self.token.lock() = token;
        self.logged_in.notify_all();
    }

    /// Requests a check of the token, after the server rejected a request. Returns whether a login can follow.
    pub(super) fn request_token_check(&self) -> bool {
        self.wake_token.try_send(()) != Err(TrySendError::Disconnected(()))
    }

    /// Notifies the templates to reread the affected secrets.
    pub(super) fn notify_change(&self, change: Change) {
        let mut changes = self.changes.lock();
        let change = if changes.len() < CHANGES_MAX { change } else { Change::All };
        changes.insert(change);
        self.wake_templates.try_send(()).ok();
    }

    pub(super) fn take_changes(&self) -> BTreeSet<Change> {
        std::mem::take(&mut self.changes.lock())
    }

    /// Runs `work` on the cache, if there is one.
    pub(super) fn with_cache<T>(&self, work: impl FnOnce(&mut Cache) -> T) -> Option<T> {
        self.cache.as_ref().map(|cache| work(&mut cache.lock()))
    }

    /// The versions in the files and in the cache.
    pub(super) fn versions(&self) -> Versions {
        let mut versions = self.with_cache(|cache| cache.versions()).unwrap_or_default();
        versions.extend(self.files.lock().values().flat_map(|file| file.versions.iter().cloned()));
        versions
    }

    /// Formats an error as one log line.
    pub(super) fn cause(&self, error: &Error) -> String {
        describe::cause(self.explain, error)
    }

    /// Reports a startup step. An error stops the agent.
    pub(super) fn report(&self, step: Result<Progress, Error>) {
        self.progress.send(step).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_affects_the_reads_of_its_secret_in_any_mount() {
        for (uri, read, is_affected) in [
            ("keyward+kv2://secret/a/b", "secret/data/a/b", true),
            ("keyward+kv2://secret/a/b", "secret/data/c/b", false),
            ("keyward+kv2://Team/kv/%C3%A4", "Team/kv/data/\u{e4}", true),
            ("keyward+kv2://secret/a%20b", "keyward+kv2://secret/a%20b", true),
            ("keyward+db://team/db/web", "team/db/static-creds/web", true),
        ] {
            let change = Change::of(&EventDetails { uri: Some(uri.to_owned()), ..EventDetails::default() }).unwrap();
            assert_eq!(change.affects(read), is_affected, "{read}");
            assert!(!Change::Leases.affects(read));
        }
    }
}
