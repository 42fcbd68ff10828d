//! The local socket: requests go on to the server, with the agent's token if the configuration lends it.
//!
//! Reading order: `listener` (sockets), `request` (one request), `redact` (keeps the lent token out of responses), `cache` (answers
//! for an outage), `recheck` (takes them back).

mod listener;

mod request;

mod redact;

mod cache;

mod recheck;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use keyward_sdk::{Client, Error};
use tokio::runtime::Handle;

pub(super) use self::cache::Cache;
use self::listener::Listener;
use super::config::Block;
use super::daemon::spawn;
use super::state::State;

/// How long an answer is kept for an outage, and the most that can be set.
const MAX_STALE: Duration = Duration::from_secs(300);
const MAX_STALE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The blocks `listener`, `api_proxy` and `cache`.
pub(super) struct Settings {
    pub(super) listeners: Vec<Listener>,
    pub(super) lending: Lending,
    /// `None` without a cache.
    pub(super) max_stale: Option<Duration>,
}

/// Which requests get the agent's token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lending {
    Never,
    /// Those without one of their own.
    IfNone,
    Always,
}

/// What requests are answered with.
struct Proxy {
    state: Arc<State>,
    client: Client,
    lending: Lending,
}

impl Settings {
    pub(super) fn read(top: &mut Block) -> Result<Self, Error> {
        let has_cache = top.has("cache");
        let (mut cache, mut proxy) = (top.block("cache")?, top.block("api_proxy")?);
        // `cache` is the older place of this setting.
        let lending = proxy.text("use_auto_auth_token")?.or(cache.text("use_auto_auth_token")?);
        let lending = match lending.map(|text| text.to_lowercase()).as_deref() {
            None | Some("false" | "0") => Lending::Never,
            Some("true" | "1") => Lending::IfNone,
            Some("force") => Lending::Always,
            Some(_) => return Err(proxy.wrong("use_auto_auth_token", "must be true, false or \"force\"")),
        };
        let max_stale = if cache.has("max_stale") { cache.duration("max_stale")? } else { Some(MAX_STALE) };
        if max_stale > Some(MAX_STALE_MAX) {
            return Err(cache.wrong("max_stale", "must be at most 24h"));
        }
        let listeners =
            top.blocks("listener")?.into_iter().filter_map(|block| Listener::read(block, lending).transpose());
        let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        if lending != Lending::Never && listeners.is_empty() && !has_cache {
            return Err(proxy.wrong("use_auto_auth_token", "needs a `listener`"));
        }
        Ok(Self { lending, max_stale: max_stale.filter(|_| has_cache && !listeners.is_empty()), listeners })
    }
}

/// Listens. The paths of the sockets are added to `made`.
pub(super) fn start(
    runtime: &Handle,
    state: &Arc<State>,
    client: &Client,
    settings: Settings,
    made: &mut Vec<PathBuf>,
) -> Result<(), Error> {
    if settings.listeners.is_empty() {
        return Ok(());
    }
    // The agent's certificate can log in, so it is lent only where the token is.
    let client = if settings.lending == Lending::Never { client.anonymous()? } else { client.plain() };
    if state.cache.is_some() {
        let client = client.plain();
        spawn(state, move |state| recheck::keep(state, &client));
    }
    let proxy = Arc::new(Proxy { state: Arc::clone(state), client, lending: settings.lending });
    let _entered = runtime.enter();
    settings.listeners.into_iter().try_for_each(|listener| listener.start(&proxy, made))
}
