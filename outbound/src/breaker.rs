//! Stops asking a service that does not answer, for a moment.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use keyward_model::Timestamp;

use crate::Outage;

/// Failures in a row after which nothing is sent.
const FAILURES_MAX: u32 = 5;
/// Seconds until one request may try.
const PAUSE: i64 = 1;

/// What is known of a service that did not answer lately.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// Failures in a row. Where it is 0, the rest does not matter.
    failures: AtomicU32,
    /// When the next request may try, and why.
    trouble: Mutex<(Timestamp, Option<Outage>)>,
}

impl Breaker {
    /// Whether a request may be sent now. After a pause, one may.
    ///
    /// # Errors
    /// Why the last one failed.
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

    /// What became of a request.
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
    fn after_some_failures_one_request_in_a_while_tries() {
        let (breaker, at) = (Breaker::default(), |seconds| Timestamp::default().plus_seconds(seconds));
        for _ in 0..FAILURES_MAX {
            assert_eq!(breaker.enter(at(100)), Ok(()));
            breaker.tell(at(100), Some(Outage::Slow));
        }
        assert_eq!(breaker.enter(at(100)), Err(Outage::Slow));
        assert_eq!(breaker.enter(at(101)), Ok(()), "one tries");
        assert_eq!(breaker.enter(at(101)), Err(Outage::Slow), "the others do not");
        assert_eq!(breaker.enter(at(10)), Ok(()), "the clock was set back");
        breaker.tell(at(101), None);
        assert_eq!((breaker.enter(at(101)), breaker.enter(at(101))), (Ok(()), Ok(())));
    }
}
