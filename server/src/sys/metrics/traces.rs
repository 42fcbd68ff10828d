//! Metrics of the export of this node's spans.

use keyward_core::runtime::app::App;

use super::Collector;

impl Collector {
    pub(super) fn traces(&mut self, app: &App) {
        let status = keyward_telemetry::status(app).unwrap_or_default();
        let spans = [("exported", status.exported), ("dropped", status.dropped)];
        self.counters_by("outcome", "trace_spans", "Recorded spans, by whether the collector accepted them", spans);
        self.flag("trace_exporter_up", "0 if the last export of spans failed", status.failure.is_none());
    }
}
