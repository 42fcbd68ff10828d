//! Circuit breaker that briefly stops requests to an unresponsive service.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use keyward_model::Timestamp;

use crate::Outage;

/// Consecutive failures that open the circuit.
const FAILURES_MAX: u32 = 5;
/// Seconds between trial requests while the circuit is open.
const PAUSE: i64 = 1;

/// The recent failures of a service.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// Consecutive failures. If 0, `last_failure` is stale.
    failures: AtomicU32,
    /// The time of the next trial request, and the last error.
    trouble: Mutex<(Timestamp, Option<Outage>)>,
}

impl Breaker {
    /// Admits a request. While the circuit is open, one request per pause is admitted.
    ///
    /// # Errors
    /// The last error, if the circuit is open.
    pub(crate) fn enter(&self, now: Timestamp) -> Result<(), Outage> {
        if self.failures.load(Ordering::Relaxed) < FAILURES_MAX {
            return Ok(());
        }
        let mut trouble = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        let (next, Some(outage)) = *trouble else { return Ok(()) };
        // A clock that was set back does not make the pause longer.
        if now < next && next <= now.plus_seconds(PAUSE) {
            return Err(outage);
        }
        trouble.0 = now.plus_seconds(PAUSE);
        Ok(())
    }

    /// Records the outcome of a request.
    pub(crate) fn tell(&self, now: Timestamp, outage: Option<Outage>) {
        match outage {
            Some(outage) => {
                *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = (now.plus_seconds(PAUSE), Some(outage));
                self.failures.fetch_add(1, Ordering::Relaxed);
            }
            None if self.failures.load(Ordering::Relaxed) > 0 => self.failures.store(0, Ordering::Relaxed),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_circuit_admits_one_request_per_pause() {
        let (breaker, at) = (Breaker::default(), |seconds| Timestamp::default().plus_seconds(seconds));
        for _ in 0..FAILURES_MAX {
            assert_eq!(breaker.enter(at(100)), Ok(()));
            breaker.tell(at(100), Some(Outage::Slow));
        }
        assert_eq!(breaker.enter(at(100)), Err(Outage::Slow));
        assert_eq!(breaker.enter(at(101)), Ok(()), "one trial request is admitted");
        assert_eq!(breaker.enter(at(101)), Err(Outage::Slow), "further requests are rejected");
        assert_eq!(breaker.enter(at(10)), Ok(()), "the clock was set back");
        breaker.tell(at(101), None);
        assert_eq!((breaker.enter(at(101)), breaker.enter(at(101))), (Ok(()), Ok(())));
    }
}
