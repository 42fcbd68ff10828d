//! The agent's clock, and pauses that differ from agent to agent.

use std::time::Duration;

use keyward_model::Entropy;
use rustix::time::{ClockId, clock_gettime};

/// The time since the machine started. Unlike `Instant`, it goes on while the machine is suspended, as tokens do.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Between three quarters of `time` and all of it, so that agents which started together do not ask together.
pub(super) fn jitter(time: Duration, entropy: &dyn Entropy) -> Duration {
    let mut byte = [0];
    entropy.fill(&mut byte);
    time - time / 1024 * u32::from(byte[0])
}

/// Pauses that double.
#[derive(Clone)]
pub(super) struct Backoff {
    min: Duration,
    max: Duration,
    /// Failures since the last success.
    pub(super) failures: u32,
}

impl Backoff {
    pub(super) const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, failures: 0 }
    }

    /// Counts a failure, and gives the pause after it.
    pub(super) fn fail(&mut self, entropy: &dyn Entropy) -> Duration {
        let pause = self.min.saturating_mul(2_u32.saturating_pow(self.failures)).min(self.max);
        self.failures = self.failures.saturating_add(1);
        jitter(pause, entropy)
    }

    pub(super) const fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::SeededEntropy;

    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_differ() {
        let (entropy, second) = (SeededEntropy::new(1), Duration::from_secs(1));
        let mut backoff = Backoff::new(second, second * 8);
        let pauses: Vec<_> = (0..100).map(|_| backoff.fail(&entropy)).collect();
        for (pause, full) in pauses.iter().zip([1, 2, 4].into_iter().chain(std::iter::repeat(8))) {
            assert!((second * full * 3 / 4..=second * full).contains(pause), "{pause:?} of {full}");
        }
        assert_ne!(pauses[98], pauses[99]);
        backoff.reset();
        assert!(backoff.fail(&entropy) <= second);
    }
}
