//! Computes when a rotation is due, and when it may start. No I/O.

use std::ops::Range;

use keyward_core::runtime::cron::{Cron, Window};
use keyward_model::Timestamp;

/// The most blackouts that are skipped in search of a free time. Enough for a year of a daily window.
const SKIPS_MAX: usize = 400;

/// When a schedule rotates.
#[derive(Debug)]
pub(super) struct Timing {
    pub(super) recurrence: Recurrence,
    pub(super) jitter_s: i64,
    pub(super) window: Option<Window>,
    pub(super) blackouts: Vec<Blackout>,
}

#[derive(Debug)]
pub(super) enum Recurrence {
    /// In seconds.
    Interval(i64),
    Cron(Cron),
}

#[derive(Debug)]
pub(super) enum Blackout {
    Once(Range<Timestamp>),
    Recurring(Window),
}

impl Timing {
    /// The due time of a secret that last changed at `last`, for a schedule that was set at `set_at`. `seed` gives the
    /// secret its share of the jitter. Missed times do not add up, since only the last change counts.
    pub(super) fn due(&self, last: Timestamp, set_at: Timestamp, seed: u32) -> Option<Timestamp> {
        let jitter_s = i64::from(seed) % (self.jitter_s + 1);
        match &self.recurrence {
            // Early, so that an interval equal to the maximum age keeps to it.
            Recurrence::Interval(seconds) => {
                Some(last.plus_seconds(seconds - jitter_s).max(set_at.plus_seconds(jitter_s)))
            }
            // Without its jitter, the last start is the time of the expression that it belongs to.
            Recurrence::Cron(cron) => {
                Some(cron.next_after(last.plus_seconds(-jitter_s).max(set_at))?.plus_seconds(jitter_s))
            }
        }
    }

    /// The first time from `at` on that is in the window and in no blackout.
    pub(super) fn next_allowed(&self, mut at: Timestamp) -> Option<Timestamp> {
        for _ in 0..SKIPS_MAX {
            at = self.window.as_ref().map_or(Some(at), |window| window.next_open(at))?;
            let end = |blackout: &Blackout| match blackout {
                Blackout::Once(range) => range.contains(&at).then_some(range.end),
                Blackout::Recurring(window) => window.open_until(at),
            };
            match self.blackouts.iter().filter_map(end).max() {
                Some(end) => at = end,
                None => return Some(at),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp::parse_rfc3339(&format!("2027-{text}:00Z")).unwrap()
    }

    fn window(cron: &str, hours: i64) -> Window {
        Window { opens: Cron::parse(cron).unwrap(), seconds: hours * 3600 }
    }

    fn timing(recurrence: Recurrence) -> Timing {
        Timing { recurrence, jitter_s: 3600, window: None, blackouts: Vec::new() }
    }

    #[test]
    fn jitter_shortens_an_interval_and_spreads_secrets_that_are_already_due() {
        let timing = timing(Recurrence::Interval(30 * 86_400));
        assert_eq!(timing.due(at("01-01T00:00"), at("01-02T00:00"), 600), Some(at("01-30T23:50")));
        assert_eq!(timing.due(at("01-01T00:00"), at("06-01T00:00"), 600), Some(at("06-01T00:10")));
    }

    #[test]
    fn cron_begins_after_the_schedule_was_set_and_runs_once_for_each_time() {
        let timing = timing(Recurrence::Cron(Cron::parse("0 3 * * *").unwrap()));
        assert_eq!(timing.due(at("01-01T00:00"), at("02-01T12:00"), 600), Some(at("02-02T03:10")));
        assert_eq!(timing.due(at("02-02T03:10"), at("02-01T12:00"), 600), Some(at("02-03T03:10")));
    }

    #[test]
    fn a_start_waits_for_a_window_outside_all_blackouts() {
        let mut timing = Timing { window: Some(window("0 2 * * SAT", 4)), ..timing(Recurrence::Interval(60)) };
        assert_eq!(timing.next_allowed(at("01-02T06:00")), Some(at("01-09T02:00")));
        timing.blackouts.push(Blackout::Once(at("01-08T00:00")..at("01-16T03:00")));
        assert_eq!(timing.next_allowed(at("01-02T06:00")), Some(at("01-16T03:00")));
        timing.blackouts.push(Blackout::Recurring(window("0 0 * * SAT", 24)));
        assert_eq!(timing.next_allowed(at("01-02T06:00")), None);
    }
}
