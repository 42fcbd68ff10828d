//! The times for which a value may be served.

use std::time::Duration;

use keyward_api::sdk::CacheGuidance;
use keyward_model::Entropy;
use keyward_sdk::time::jitter;

const TTL_JITTER_MAX: Duration = Duration::from_secs(15);

/// Ages, counted from when the request was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) ttl: Duration,
    /// Includes the TTL.
    pub(crate) stale: Duration,
}

impl Bounds {
    /// Combines the settings with the server's guidance, which can only shorten them.
    pub(crate) fn new(ttl: Duration, max_stale: Duration, guidance: CacheGuidance, entropy: &dyn Entropy) -> Self {
        let ttl = match guidance.ttl_seconds.map(Duration::from_secs) {
            Some(guided) if guided < ttl => jitter(guided, entropy),
            _ => {
                let span = ttl.min(TTL_JITTER_MAX * 4);
                ttl.saturating_add(span - jitter(span, entropy))
            }
        };
        let max_stale =
            guidance.max_stale_seconds.map_or(max_stale, |guided| max_stale.min(Duration::from_secs(guided)));
        Self { ttl, stale: ttl.saturating_add(max_stale) }
    }
}
