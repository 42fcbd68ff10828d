//! Further slots while the running tests mostly sleep.

use std::num::NonZero;
use std::time::{Duration, Instant};

/// How often the use of the processor is read.
pub(crate) const INTERVAL: Duration = Duration::from_millis(500);
/// The share of our cores that must be idle for another slot.
const IDLE_MIN: f64 = 0.15;

pub(crate) struct SpareSlots {
    count: usize,
    max: usize,
    last: Option<Reading>,
}

/// Seconds since the machine started, summed over its cores.
struct Reading {
    at: Instant,
    busy: f64,
    idle: f64,
}

impl SpareSlots {
    pub(crate) fn new(max: usize) -> Self {
        Self { count: 0, max, last: Reading::now() }
    }

    /// The number grows by one after each interval with idle cores, and otherwise shrinks by one.
    pub(crate) fn count(&mut self) -> usize {
        if let Some(last) = self.last.as_ref().filter(|last| last.at.elapsed() >= INTERVAL)
            && let Some(now) = Reading::now()
        {
            let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
            let ours = (now.at - last.at).as_secs_f64() * cores as f64;
            // A container also sees idle cores that it may not use.
            let idle = (now.idle - last.idle).min(ours - (now.busy - last.busy));
            self.count =
                if idle > IDLE_MIN * ours { self.max.min(self.count + 1) } else { self.count.saturating_sub(1) };
            self.last = Some(now);
        }
        self.count
    }
}

impl Reading {
    fn now() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/stat").ok()?;
        let ticks: Vec<f64> = text.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
        let [user, nice, system, idle, ..] = ticks[..] else { return None };
        let rate = rustix::param::clock_ticks_per_second() as f64;
        Some(Self { at: Instant::now(), busy: (user + nice + system) / rate, idle: idle / rate })
    }
}
