//! Hears of changes from the server, for the templates and the cache. Without events, templates depend on their interval.

use std::time::Duration;

use keyward_api::events::{ChangeEvent, EventKind};
use keyward_model::OsEntropy;
use keyward_sdk::Error;
use keyward_sdk::time::Backoff;

use super::state::{Change, State};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// The pause after a refusal: the server has no events, or none for this token.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

pub(super) fn listen(state: &State) {
    let (mut backoff, mut last, mut has_warned) = (BACKOFF, None::<String>, false);
    loop {
        let token = state.token();
        if token.is_counted {
            state.is_replaced_within(&token, REFUSED_PAUSE);
            continue;
        }
        match token.client.events(&[], last.as_deref()) {
            Ok(stream) => {
                tracing::debug!("listening for changes");
                has_warned = false;
                if last.is_none() {
                    // A change before the stream began has no event in it.
                    state.changed(Change::All);
                }
                for event in stream {
                    backoff.reset();
                    let change = event.change().as_ref().and_then(change);
                    last = event.id.or(last);
                    if let Some(change) = change {
                        state.with_cache(|cache| cache.forget(&change));
                        state.changed(change);
                    }
                    if state.is_replaced_within(&token, Duration::ZERO) {
                        break;
                    }
                }
                // A stream ends with its token.
                state.doubt_token();
            }
            Err(Error::Refused(refusal)) if refusal.status == 401 || refusal.is_about_token() => state.doubt_token(),
            Err(Error::Refused(refusal)) if refusal.status < 500 => {
                if last.take().is_some() {
                    // The id may be what is refused, and what came after it is lost.
                    state.with_cache(|cache| cache.forget(&Change::All));
                    continue;
                }
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("changes are noticed by polling only: {}", state.cause(&Error::Refused(refusal)));
                }
                state.is_replaced_within(&token, REFUSED_PAUSE);
            }
            Err(_) => {}
        }
        state.is_replaced_within(&token, backoff.fail(&OsEntropy));
    }
}

fn change(event: &ChangeEvent) -> Option<Change> {
    if matches!(event.kind, EventKind::Resync | EventKind::PolicyActivated) {
        return Some(Change::All);
    }
    let uri = event.secret()?;
    Some(Change::Secret { mount: uri.mount().to_string(), path: uri.stored_path().to_string() })
}
