//! The clock by which values, tokens and leases age.

use std::time::{Duration, SystemTime};

/// A source of time. Tests of an application can [inject](crate::Builder::clock) one to simulate a long outage.
pub trait Clock: Send + Sync {
    /// The time since an arbitrary start. It never decreases.
    fn monotonic(&self) -> Duration;

    /// The time of day, which can jump in both directions.
    fn wall(&self) -> SystemTime;
}

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        keyward_sdk::time::now()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the clock that the rest of the library takes as an argument"
    )]
    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }
}

/// Both readings of a clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    monotonic: Duration,
    wall: SystemTime,
}

impl Moment {
    pub(crate) fn of(clock: &dyn Clock) -> Self {
        Self { monotonic: clock.monotonic(), wall: clock.wall() }
    }

    /// The larger of both differences, so that neither a suspension nor a jump back makes anything younger.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        let wall = self.wall.duration_since(earlier.wall).unwrap_or_default();
        self.monotonic.saturating_sub(earlier.monotonic).max(wall)
    }

    /// The monotonic reading.
    pub(crate) fn millisecond(self) -> u64 {
        u64::try_from(self.monotonic.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn after(self, delay: Duration) -> Deadline {
        Deadline { start: self, delay }
    }

    /// A deadline that has passed.
    pub(crate) fn at_once(self) -> Deadline {
        self.after(Duration::ZERO)
    }
}

/// The end of a delay, by whichever reading reaches it first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    start: Moment,
    delay: Duration,
}

impl Deadline {
    pub(crate) fn has_passed(self, now: Moment) -> bool {
        self.remaining(now).is_zero()
    }

    pub(crate) fn remaining(self, now: Moment) -> Duration {
        self.delay.saturating_sub(now.since(self.start))
    }
}
