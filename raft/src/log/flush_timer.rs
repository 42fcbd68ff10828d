//! Measures the flush latency of the log.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Times the current and the previous flush.
#[derive(Default)]
pub(super) struct FlushTimer(Mutex<State>);

#[derive(Default)]
struct State {
    started_at: Option<Instant>,
    last: Duration,
}

impl FlushTimer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts timing a batch of operations.
    pub(super) fn begin(&self) {
        self.state().started_at = Some(Instant::now());
    }

    /// Stops timing. The duration is recorded only if the batch `flushed` to disk.
    pub(super) fn end(&self, flushed: bool) {
        let mut state = self.state();
        if let Some(started_at) = state.started_at.take().filter(|_| flushed) {
            state.last = started_at.elapsed();
        }
    }

    /// Returns the duration of the last flush, or of the current one if that is already longer.
    pub(super) fn time(&self) -> Duration {
        let state = self.state();
        state.started_at.map_or(state.last, |started_at| started_at.elapsed().max(state.last))
    }
}
