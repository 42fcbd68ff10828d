//! Metrics with labels whose values are known at the time of the scrape.

use std::fmt;

use keyward_core::metrics::Distribution;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::Collector;

/// The names and values of the labels of one series.
pub(super) type Fixed<const N: usize> = [(&'static str, &'static str); N];

/// The series of one metric.
#[derive(Debug)]
struct Series<M, const N: usize>(MetricType, Vec<(Fixed<N>, M)>);

#[derive(Debug)]
struct Buckets(Distribution);

impl Collector {
    pub(super) fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Fixed<N>, u64)>,
    ) {
        let series = series.into_iter().map(|(labels, count)| (labels, ConstCounter::new(count)));
        self.0.register(name, help, Series(MetricType::Counter, series.collect()));
    }

    /// Counters with one label.
    pub(super) fn counters_by(
        &mut self,
        label: &'static str,
        name: &str,
        help: &str,
        counts: impl IntoIterator<Item = (&'static str, u64)>,
    ) {
        self.counters(name, help, counts.into_iter().map(|(value, count)| ([(label, value)], count)));
    }

    pub(super) fn gauges<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Fixed<N>, u64)>,
    ) {
        let series = series.into_iter().map(|(labels, value)| (labels, ConstGauge::new(value)));
        self.0.register(name, help, Series(MetricType::Gauge, series.collect()));
    }

    pub(super) fn histograms<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Fixed<N>, Distribution)>,
    ) {
        let series = series.into_iter().map(|(labels, distribution)| (labels, Buckets(distribution)));
        self.0.register(name, help, Series(MetricType::Histogram, series.collect()));
    }

    pub(super) fn histogram(&mut self, name: &str, help: &str, distribution: Distribution) {
        self.0.register(name, help, Buckets(distribution));
    }
}

impl<M: EncodeMetric, const N: usize> EncodeMetric for Series<M, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.1.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        self.0
    }
}

impl EncodeMetric for Buckets {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_histogram::<NoLabelSet>(self.0.sum, self.0.count(), &self.0.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
