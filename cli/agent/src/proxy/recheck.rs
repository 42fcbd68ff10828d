//! Periodically checks that cached tokens may still read their cached responses.
//!
//! Otherwise a revoked token that has sent no request since would be served from the cache in the next outage.

use std::time::Duration;

use keyward_api::error::Code;
use keyward_api::mounts::MOUNT_LOOKUP;
use keyward_model::Secret;
use keyward_sdk::time::{now, pause};
use keyward_sdk::{Client, Error};

use crate::state::State;

const RECHECK_EVERY: Duration = Duration::from_secs(5);
/// Maximum paths per request.
const PATHS_MAX: usize = 64;

pub(super) fn run(state: &State, client: &Client) {
    loop {
        pause(RECHECK_EVERY);
        for (token, paths) in state.with_cache(|cache| cache.sweep(now())).unwrap_or_default() {
            // An outage keeps the responses, since the cache is meant for one. Any other failure drops them.
            match recheck(state, client, &token, &paths) {
                Ok(()) => {}
                Err(Error::Unreachable(_)) => break,
                Err(Error::Refused(refusal)) if matches!(refusal.status, 502..=504) && !refusal.is(Code::SEALED) => {}
                Err(_) => {
                    state.with_cache(|cache| cache.invalidate_responses(&token));
                    tracing::debug!("dropped the cached responses of a token that the server does not confirm");
                }
            }
        }
    }
}

fn recheck(state: &State, client: &Client, token: &Secret<String>, paths: &[String]) -> Result<(), Error> {
    let client = client.with_token(token)?;
    let sent_at = now();
    let limits = client.lookup_self()?.limits();
    state.with_cache(|cache| cache.admit(token, limits, sent_at));

    let paths: Vec<_> = paths.iter().map(String::as_str).filter(|path| !path.starts_with(MOUNT_LOOKUP)).collect();
    for paths in paths.chunks(PATHS_MAX) {
        let capabilities = client.capabilities(paths)?;
        let denied: Vec<_> =
            paths.iter().copied().filter(|path| !capabilities.allows(path, required_capability(path))).collect();
        if !denied.is_empty() {
            state.with_cache(|cache| cache.invalidate_paths(token, |path| denied.contains(&path)));
            tracing::debug!("dropped {} cached responses that their token may no longer read", denied.len());
        }
    }

    Ok(())
}

fn required_capability(path: &str) -> &'static str {
    if path.ends_with('/') { "list" } else { "read" }
}
