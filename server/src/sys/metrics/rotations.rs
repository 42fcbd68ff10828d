//! Metrics of rotations, schedules and hooks. Only the leader changes them.

use keyward_core::metrics::Distribution;
use keyward_core::runtime::app::App;
use keyward_rotation::metrics::{self, OUTCOMES, PROMOTION_BOUNDS_S};
use keyward_rotation::{hooks, schedules};

use super::Collector;
use super::secrets::CLASSIFICATION_NAMES;

impl Collector {
    pub(super) fn rotations(&mut self, app: &App) {
        let counts = metrics::get(app);
        let outcomes = OUTCOMES.iter().map(|state| state.name()).zip(counts.outcomes);
        self.counters_by("outcome", "rotation", "Rotations by the state that they entered", outcomes);
        let classes = || CLASSIFICATION_NAMES.into_iter().map(|class| [("classification", class)]);
        let help = "Failed rotations by the classification of the secret";
        self.counters("rotation_failures", help, classes().zip(counts.failures));

        let bounds = PROMOTION_BOUNDS_S.into_iter().map(f64::from).chain([f64::INFINITY]);
        let times = Distribution { sum: counts.promotion_seconds, buckets: bounds.zip(counts.promotions).collect() };
        self.histogram("rotation_promotion_seconds", "Time from the start of a rotation to its promotion", times);

        let census = schedules::census(app);
        self.gauges("rotation_overdue", "Secrets and static roles past their deadline", classes().zip(census.overdue));
        self.gauge("rotation_scheduled", "Secrets that a schedule rotates", census.scheduled);
        self.gauge("rotation_skipped", "Due secrets that their schedule skips", census.skipped);
        let help = "Secrets whose schedule has no retry left, or may not rotate them";
        self.gauge("rotation_schedules_failed", help, census.given_up);

        let hooks = hooks::metrics(app);
        let calls = [("success", hooks.succeeded), ("failure", hooks.failed)];
        self.counters_by("outcome", "hook_calls", "Calls of hooks", calls);
        self.gauge("hooks_failing", "Hooks whose last call failed", hooks.failing);
    }
}
