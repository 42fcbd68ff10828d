//! Adapts the bytes of appends in flight to the speed of the link, so that none times out behind the others.

use std::time::Duration;

/// The window of a new stream, and the smallest. A single append may be larger.
const BYTES_MIN: usize = 128 << 10;
/// The largest window.
const BYTES_MAX: usize = 8 << 20;
/// A response that takes longer shrinks the window.
const RESPONSE_SLOW: Duration = Duration::from_secs(2);

/// The limit for the bytes of appends in flight to one node.
pub(crate) struct Window(usize);

impl Window {
    pub(crate) fn new() -> Self {
        Self(BYTES_MIN)
    }

    /// Returns whether another append may follow `in_flight` bytes.
    pub(crate) fn has_room(&self, in_flight: usize) -> bool {
        in_flight < self.0
    }

    /// Records that an append of `bytes` was acknowledged after `took`, with `in_flight` bytes outstanding.
    pub(crate) fn record(&mut self, bytes: usize, in_flight: usize, took: Duration) {
        if took > RESPONSE_SLOW {
            self.0 = (self.0 / 2).max(BYTES_MIN);
        } else if in_flight >= self.0 / 2 {
            // A window that is mostly unused proves nothing about the link.
            self.0 = (self.0 + bytes).min(BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grows_only_while_it_is_used_and_responses_are_fast() {
        let mut window = Window::new();
        (0..1000).for_each(|_| window.record(1000, 1000, Duration::from_millis(300)));
        assert_eq!(window.0, BYTES_MIN);
        (0..8).for_each(|_| window.record(1 << 20, window.0, Duration::from_millis(300)));
        assert_eq!(window.0, BYTES_MAX);
        (0..8).for_each(|_| window.record(1 << 20, window.0, Duration::from_secs(9)));
        assert!(window.has_room(BYTES_MIN - 1) && !window.has_room(BYTES_MIN));
    }
}
