//! Subscribes to the server's change events for the templates and the cache. Without events, templates fall back to
//! polling.

use std::sync::atomic::Ordering;
use std::time::Duration;

use keyward_api::events::EventQuery;
use keyward_model::OsEntropy;
use keyward_sdk::Error;
use keyward_sdk::time::Backoff;

use super::state::{Change, State};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Delay after a rejected subscription: the server has no event stream, or the token may not use it.
const REJECTED_DELAY: Duration = Duration::from_secs(60);

pub(super) fn listen(state: &State) {
    let mut backoff = BACKOFF;
    let mut last = None::<String>;
    let mut has_warned = false;
    loop {
        let token = state.token();
        // A subscription would spend one of the token's uses.
        if token.has_use_limit {
            state.is_replaced_within(&token, REJECTED_DELAY);
            continue;
        }

        match token.client.events(&EventQuery::default(), last.as_deref()) {
            Ok(stream) => {
                tracing::debug!("listening for changes");
                has_warned = false;
                token.listening.store(true, Ordering::Relaxed);
                state.usage.connected();

                if last.is_none() {
                    // Changes made before the stream opened are not in it.
                    state.notify_change(Change::All);
                }

                for event in stream {
                    backoff.reset();
                    let change = event.change().as_ref().and_then(Change::of);
                    let keeps_rights = event.change().is_some_and(|change| change.revalidate == Some(true));
                    last = event.id.or(last);

                    if let Some(change) = change {
                        state.with_cache(|cache| match change {
                            Change::All => cache.revalidate(keeps_rights),
                            _ => cache.invalidate(&change),
                        });
                        state.notify_change(change);
                    }

                    if state.is_replaced_within(&token, Duration::ZERO) {
                        break;
                    }
                }
                token.listening.store(false, Ordering::Relaxed);

                // The stream closes when its token expires or is revoked.
                state.request_token_check();
            }
            Err(Error::Refused(refusal)) if refusal.status == 401 || refusal.is_about_token() => {
                state.request_token_check();
            }
            Err(Error::Refused(refusal)) if refusal.status < 500 => {
                if last.take().is_some() {
                    // The event ID may be the cause of the rejection. Events after it are lost.
                    state.with_cache(|cache| cache.revalidate(false));
                    continue;
                }
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("changes are detected by polling only: {}", state.cause(&Error::Refused(refusal)));
                }
                state.is_replaced_within(&token, REJECTED_DELAY);
            }
            Err(_) => {}
        }

        state.is_replaced_within(&token, backoff.fail(&OsEntropy));
    }
}
