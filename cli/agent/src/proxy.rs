//! The API proxy: forwards requests to the server, with the auto-auth token if so configured.
//!
//! `listener` has the addresses, and `serving` accepts connections on them.
//! `request` handles one request, `redact` removes the auto-auth token from responses,
//! `cache` stores responses for use during an outage, `recheck` evicts those that are no longer authorised, and
//! `revalidate` reads them again when rights have changed.

mod listener;

mod request;

mod redact;

mod cache;

mod recheck;

mod revalidate;

#[cfg(unix)]
pub(super) mod serving;

use std::sync::Arc;
use std::time::Duration;

use keyward_sdk::{Client, Error};

pub(super) use self::cache::Cache;
use self::listener::Listener;
pub(super) use self::listener::Stream;
use super::config::Block;
use super::state::State;
use super::template::Persist;

/// Default and maximum time for which a cached response may be served.
const MAX_STALE: Duration = Duration::from_secs(300);
const MAX_STALE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The blocks `listener`, `api_proxy` and `cache`.
pub(super) struct Settings {
    pub(super) listeners: Vec<Listener>,
    pub(super) token_use: AutoAuthTokenUse,
    /// `None` without a cache.
    pub(super) max_stale: Option<Duration>,
    pub(super) persist: Option<Persist>,
}

/// Which requests are sent with the auto-auth token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AutoAuthTokenUse {
    Never,
    /// Requests without a token of their own.
    IfNone,
    Always,
}

/// State shared by the request handlers.
struct Proxy {
    state: Arc<State>,
    client: Client,
    token_use: AutoAuthTokenUse,
}

impl Settings {
    pub(super) fn read(top: &mut Block) -> Result<Self, Error> {
        let has_cache = top.has("cache");
        let mut cache = top.block("cache")?;
        let mut proxy = top.block("api_proxy")?;

        // Older configurations have this setting in `cache`.
        let token_use = proxy.text("use_auto_auth_token")?.or(cache.text("use_auto_auth_token")?);
        let token_use = match token_use.map(|text| text.to_lowercase()).as_deref() {
            None | Some("false" | "0") => AutoAuthTokenUse::Never,
            Some("true" | "1") => AutoAuthTokenUse::IfNone,
            Some("force") => AutoAuthTokenUse::Always,
            Some(_) => return Err(proxy.invalid("use_auto_auth_token", "must be true, false or \"force\"")),
        };

        let max_stale = if cache.has("max_stale") { cache.duration("max_stale")? } else { Some(MAX_STALE) };
        if max_stale > Some(MAX_STALE_MAX) {
            return Err(cache.invalid("max_stale", "must be at most 24h"));
        }

        let listeners =
            top.blocks("listener")?.into_iter().filter_map(|block| Listener::read(block, token_use).transpose());
        let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        if token_use != AutoAuthTokenUse::Never && listeners.is_empty() && !has_cache {
            return Err(proxy.invalid("use_auto_auth_token", "needs a `listener`"));
        }

        let persist = Persist::read(&mut cache)?;
        Ok(Self { token_use, persist, max_stale: max_stale.filter(|_| has_cache && !listeners.is_empty()), listeners })
    }
}
