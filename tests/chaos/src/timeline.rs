//! Requests and faults over time, in a bounded number of intervals.

use crate::inject::Span;
use crate::session::{Call, Outcome};

/// The limit on intervals. Beyond it, neighbours are merged.
const INTERVALS_MAX: usize = 360;
const FIRST_WIDTH_NS: u64 = 50_000_000;
/// Latencies are counted in classes, four for each doubling, from this one up to about 13 seconds.
const LATENCY_MIN_MS: f64 = 0.1;
const CLASSES: usize = 68;

/// Consecutive intervals of equal width.
#[derive(Clone)]
pub(crate) struct Timeline {
    /// The beginning of the first interval, on the clock of the history. By default that of the first request.
    pub(crate) start: Option<u64>,
    pub(crate) width: u64,
    pub(crate) intervals: Vec<Interval>,
}

/// The requests that ended in an interval, and the faults that lasted into it.
#[derive(Clone)]
pub(crate) struct Interval {
    /// By [`Outcome`].
    pub(crate) requests: [u64; 3],
    /// A bit for each [`Kind`](crate::fault::Kind).
    pub(crate) faults: u32,
    latencies: [u64; CLASSES],
}

const EMPTY: Interval = Interval { requests: [0; 3], faults: 0, latencies: [0; CLASSES] };

impl Default for Timeline {
    fn default() -> Self {
        Self { start: None, width: FIRST_WIDTH_NS, intervals: Vec::new() }
    }
}

impl Timeline {
    pub(crate) fn add(&mut self, calls: &[Call], spans: &[Span]) {
        self.start = self.start.or(calls.iter().map(|call| call.called).min());
        for call in calls {
            let at = self.index(call.returned);
            self.intervals[at].requests[call.outcome as usize] += 1;
            if call.outcome == Outcome::Answered {
                let doublings = ((call.returned - call.called) as f64 / 1e6 / LATENCY_MIN_MS).log2();
                self.intervals[at].latencies[((4.0 * doublings) as usize).min(CLASSES - 1)] += 1;
            }
        }
        for span in spans {
            // The end first, because it may widen the intervals.
            let (last, first) = (self.index(span.to), self.index(span.from));
            self.intervals[first..=last].iter_mut().for_each(|interval| interval.faults |= 1 << span.kind as u32);
        }
    }

    /// Returns the index of the interval of `time`, and makes sure that it exists.
    fn index(&mut self, time: u64) -> usize {
        let since = time.saturating_sub(*self.start.get_or_insert(time));
        while since / self.width >= INTERVALS_MAX as u64 {
            self.width *= 2;
            self.intervals = self.intervals.chunks(2).map(|pair| pair.iter().fold(EMPTY, Interval::plus)).collect();
        }
        let at = (since / self.width) as usize;
        self.intervals.resize(self.intervals.len().max(at + 1), EMPTY);
        at
    }
}

impl Interval {
    /// The latency in milliseconds that `share` of the answered requests kept, or `None` without any.
    pub(crate) fn latency_ms(&self, share: f64) -> Option<f64> {
        let (rank, mut seen) = ((self.requests[Outcome::Answered as usize] as f64 * share).ceil().max(1.0), 0);
        let class = self.latencies.iter().position(|count| {
            seen += count;
            seen as f64 >= rank
        })?;
        Some(LATENCY_MIN_MS * ((class as f64 + 0.5) / 4.0).exp2())
    }

    fn plus(mut self, other: &Self) -> Self {
        let sums = self.requests.iter_mut().chain(&mut self.latencies);
        sums.zip(other.requests.iter().chain(&other.latencies)).for_each(|(sum, more)| *sum += more);
        Self { faults: self.faults | other.faults, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_night_fits_the_intervals_and_loses_no_request() {
        let call = |second: u64| Call {
            workload: "kv",
            client: 0,
            node: 0,
            trace: 0,
            verb: String::new(),
            path: String::new(),
            called: second * 1_000_000_000,
            returned: second * 1_000_000_000 + if second.is_multiple_of(10) { 800_000_000 } else { 5_000_000 },
            status: Some(200),
            outcome: Outcome::Answered,
            cause: None,
        };
        let mut timeline = Timeline::default();
        (0..40_000).for_each(|second| timeline.add(&[call(second)], &[]));
        assert!((INTERVALS_MAX / 2..=INTERVALS_MAX).contains(&timeline.intervals.len()));
        assert_eq!(timeline.intervals.iter().map(|interval| interval.requests[0]).sum::<u64>(), 40_000);
        let [median, slow] = [0.5, 0.99].map(|share| timeline.intervals[3].latency_ms(share).unwrap());
        assert!((4.5..5.5).contains(&median) && (700.0..900.0).contains(&slow), "{median} {slow}");
    }
}
