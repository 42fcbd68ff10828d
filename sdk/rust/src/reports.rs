//! Reports of the versions that a client holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use keyward_api::routes::sdk::REPORT_CLIENT_STATE;
use keyward_api::sdk::{HOLDS_MAX, Report};
use keyward_model::{Id, OsEntropy};
use serde::de::IgnoredAny;

use crate::shared::Shared;
use crate::transport::Request;

/// Changes within this time share one report.
const REPORT_DELAY: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Reporter {
    instance: String,
    sequence: AtomicU64,
}

impl Reporter {
    pub(crate) fn new() -> Self {
        Self { instance: hex::encode(Id::random(&OsEntropy).0), sequence: AtomicU64::new(0) }
    }
}

impl Shared {
    pub(crate) async fn keep_reporting(self: Arc<Self>) {
        let mut reported = Vec::new();
        let mut due = self.now().after(REPORT_INTERVAL);
        loop {
            tokio::time::sleep(REPORT_DELAY).await;
            let holds = self.cache().holds();
            if holds != reported || due.has_passed(self.now()) {
                (reported, due) = (holds, self.now().after(REPORT_INTERVAL));
                Box::pin(self.report()).await;
            }
        }
    }

    /// Sends one report. It causes no login, purge or failover, whatever the response.
    pub(crate) async fn report(&self) {
        let Some(token) = self.session.valid(self.now()) else { return };
        let (mut holds, stale_serves, refresh_failures) = {
            let cache = self.cache();
            (cache.holds(), cache.stale_serves, cache.refresh_failures)
        };
        holds.truncate(HOLDS_MAX);

        let report = Report {
            instance: self.reporter.instance.clone(),
            sequence: self.reporter.sequence.fetch_add(1, Relaxed) + 1,
            client: concat!("rust/", env!("CARGO_PKG_VERSION")).to_owned(),
            holds,
            stale_serves,
            refresh_failures,
        };
        let Ok(request) = Request::to_route(&REPORT_CLIENT_STATE.with(&report)) else { return };
        if self.transport.once::<IgnoredAny>(&request, &token).await.is_ok() {
            let mut cache = self.cache();
            cache.stale_serves -= stale_serves;
            cache.refresh_failures -= refresh_failures;
        }
    }
}
