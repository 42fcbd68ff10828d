//! Metrics of this node's audit sinks. Only configured sinks have series.

use keyward_api::audit::SinkStatus;
use keyward_core::metrics::Totals;
use keyward_core::runtime::app::App;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use super::{Collector, Labels, U64Gauge};

impl Collector {
    pub(super) fn sinks(&mut self, app: &App, totals: &Totals) {
        let status = keyward_sinks::status(app);
        let labels = |sink: &SinkStatus| vec![("sink", sink.name.clone())];
        let mut gauges = |name: &str, help: &str, value: fn(&SinkStatus) -> u64| {
            let family = Family::<Labels, U64Gauge>::default();
            for sink in &status.sinks {
                family.get_or_create(&labels(sink)).set(value(sink));
            }
            self.0.register(name, help, family);
        };
        gauges("audit_sink_up", "Whether the sink accepts records", |sink| u64::from(sink.healthy));
        gauges("audit_sink_lag_records", "Audit records that the sink lacks", |sink| sink.lag_records);
        gauges("audit_sink_lag_seconds", "Age of the oldest audit record that the sink lacks", |sink| sink.lag_s);

        let counters = |value: fn(&SinkStatus) -> u64| {
            let family = Family::<Labels, Counter>::default();
            for sink in &status.sinks {
                family.get_or_create(&labels(sink)).inc_by(value(sink));
            }
            family
        };
        let failures = counters(|sink| sink.failures);
        let of_file = totals.count(|shard| Some(&shard.audit_failures));
        failures.get_or_create(&vec![("sink", "file".into())]).inc_by(of_file);
        self.0.register("audit_failures", "Failed attempts to write audit records", failures);

        let refused = counters(|sink| sink.refused);
        let skipped = counters(|sink| sink.skipped);
        self.0.register("audit_sink_refused", "Audit records that the sink got as stubs", refused);
        self.0.register("audit_sink_skipped", "Audit records not sent because they are damaged or gone", skipped);

        let behind = status.sinks.iter().find(|sink| sink.name == "stream").map_or(0, |sink| sink.lag_records);
        self.gauge("audit_stream_lag_records", "Audit records not yet copied to the audit stream", behind);
        self.gauge("audit_buffer_bytes", "Size of the audit records that wait for a sink", status.buffer_bytes);
        self.gauge("audit_buffer_max_bytes", "Size at which requests are refused", status.buffer_max_bytes);
        self.flag("audit_stopped", "Whether requests are refused because of the audit sinks", status.stopped.is_some());
    }
}
