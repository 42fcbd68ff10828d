//! Metrics of emergency accesses.

use keyward_core::runtime::worker::Worker;

use super::{Collector, Gauges};

impl Collector {
    pub(super) fn break_glass(&mut self, worker: &Worker, gauges: &Gauges) {
        let help = "Events of emergency accesses that this node wrote as the leader";
        self.counters_by("event", "break_glass", help, keyward_break_glass::metrics::get(worker).events);
        self.gauge("break_glass_active", "Emergency accesses that are active", gauges.emergencies_active);
        self.gauge("break_glass_overdue", "Emergency accesses whose review is overdue", gauges.emergencies_overdue);
    }
}
