//! Metrics of notifications. Every unsealed node reports the queues; only the leader makes calls.

use keyward_core::runtime::worker::Worker;
use keyward_notifications::status;

use super::{Collector, Gauges};

impl Collector {
    pub(super) fn notifications(&mut self, worker: &Worker, gauges: &Gauges) {
        self.gauge("notifications_channels", "Notification channels", gauges.channels);
        self.gauge("notifications_queued", "Notifications that wait for a channel", gauges.notifications_queued);
        let oldest_s = gauges.notifications_oldest_s;
        let dropped = gauges.notifications_dropped;
        self.gauge("notifications_oldest_seconds", "Age of the oldest notification that waits", oldest_s);
        self.gauge("notifications_dropped", "Notifications that the present channels have lost", dropped);

        let (succeeded, failed) = status::calls(&worker.app);
        let calls = [("success", succeeded), ("failure", failed)];
        self.counters_by("outcome", "notifications_calls", "Calls of notification channels", calls);
    }
}
