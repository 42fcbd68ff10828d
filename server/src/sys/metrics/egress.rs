//! Metrics of the outgoing calls that this node has made with secrets.

use keyward_core::runtime::worker::Worker;
use keyward_execute::metrics::Metrics;

use super::Collector;

impl Collector {
    pub(super) fn egress(&mut self, worker: &Worker) {
        let metrics = Metrics::of(worker);
        let calls = metrics.calls().map(|(name, outcome, count)| ([("connector", name), ("outcome", outcome)], count));
        self.counters("egress", "Outgoing calls with a secret", calls);
        let help = "Outgoing calls and responses that were stopped or cut off";
        self.counters_by("reason", "egress_blocked", help, metrics.blocked());
        let help = "Responses that contained a secret of their call";
        self.counters_by("connector", "egress_echo", help, metrics.echoes());
    }
}
