//! Metrics of reads, and of the providers that store secrets.

use std::sync::atomic::Ordering;

use keyward_cedar::Attributes;
use keyward_core::audit::record::LOCAL_PROVIDER;
use keyward_core::metrics::{CLASSIFICATIONS, CallOutcome, Label, ProviderOp, ReadFailure, Totals};
use keyward_core::pipeline::provider::external::ProviderCache;
use keyward_core::pipeline::registry::Registry;
use keyward_core::runtime::app::App;
use keyward_core::runtime::worker::Worker;
use keyward_secrets::engines::external;

use super::Collector;

pub(super) const CLASSIFICATION_NAMES: [&str; CLASSIFICATIONS] = ["0", "1", "2", "3", "4"];

impl Collector {
    pub(super) fn reads(&mut self, app: &App, totals: &Totals) {
        let mut counts = Vec::new();
        for provider in totals.names(stores(app).chain([LOCAL_PROVIDER]), |shard| &shard.reads) {
            let labels = |class, outcome| [("provider", provider), ("classification", class), ("outcome", outcome)];
            for (at, class) in CLASSIFICATION_NAMES.into_iter().enumerate() {
                let count = totals.count(|shard| shard.reads.get(provider)?.succeeded.get(at));
                if count > 0 || provider == LOCAL_PROVIDER || at == usize::from(Attributes::DEFAULT.classification) {
                    counts.push((labels(class, "success"), count));
                }
            }
            for &failure in ReadFailure::ALL {
                let count = totals.count(|shard| Some(&shard.reads.get(provider)?.failed[failure]));
                counts.push((labels("unknown", failure.name()), count));
            }
        }

        self.counters("secret_reads", "Reads of the values of secrets", counts);
        let help = "Secrets of classification 3 or 4 that are read far more often than usual";
        self.gauge("sensitive_read_surges", help, keyward_usage::surges(app));

        let reported = keyward_usage::holders::counters(app);
        self.counter("stale_secret_serves", "Expired values that clients report to have served", reported.stale_serves);
        self.counter("sdk_refresh_failures", "Failed refreshes that clients report", reported.refresh_failures);
    }

    pub(super) fn providers(&mut self, worker: &Worker, totals: &Totals) {
        let app = &worker.app;
        let tables = worker.tables().ok();
        let mounts = || tables.iter().flat_map(|tables| tables.mounts.iter());
        let providers = totals.names(stores(app), |shard| &shard.provider_calls);

        let mut durations = Vec::new();
        for &provider in &providers {
            let is_mounted = mounts().any(|mount| mount.external_store() == Some(provider));
            for &op in ProviderOp::ALL {
                for &outcome in CallOutcome::ALL {
                    let found = totals.distribution(|shard| Some(&shard.provider_calls.get(provider)?[op][outcome]));
                    if is_mounted || op == ProviderOp::Read || found.count() > 0 {
                        let labels = [("provider", provider), ("op", op.name()), ("outcome", outcome.name())];
                        durations.push((labels, found));
                    }
                }
            }
        }

        self.histograms("provider_request_duration_seconds", "Time of calls to external stores and files", durations);
        let open = providers.iter().map(|&provider| {
            let mut own = mounts().filter(|mount| mount.external_store() == Some(provider));
            ([("provider", provider)], u64::from(own.any(|mount| external::is_circuit_open(worker, mount))))
        });
        self.gauges("provider_circuit_open", "Whether calls to some store of the provider are suspended", open);
        let failing = app.state::<ProviderCache>().failing.load(Ordering::Relaxed);
        self.gauge("stores_unavailable", "Mounts whose external store failed its last request", failing);
    }
}

/// The names of the providers other than this server, with repetitions.
fn stores(app: &App) -> impl Iterator<Item = &'static str> + use<> {
    Registry::of(app).engines.iter().filter_map(|engine| Some(engine.external_store?.name))
}
