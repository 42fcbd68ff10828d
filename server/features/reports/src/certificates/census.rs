//! Counts the certificates that need a person, for the metrics. Only a scrape starts a count.

use std::collections::HashSet;

use keyward_api::deadlines::Deadline;
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificates, Kind};
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::MountTable;
use keyward_model::Timestamp;
use parking_lot::Mutex;

use super::status::{self, Assessment, Outage};

/// A result is reused for one second for each so many rows that it read, which bounds the share of processor time.
const ROWS_PER_SECOND: i64 = 50;
/// The greatest age of a result, in seconds.
const AGE_MAX_S: i64 = 3600;

/// The numbers of a tenant's certificates that are due or expired, and not replaced.
#[derive(Clone, Copy, Debug, Default)]
pub struct CertificateCensus {
    /// Those of authorities.
    pub issuers: u64,
    /// All others.
    pub leaves: u64,
    /// The most urgent time from which an issuer refuses certificates.
    pub issuing: Option<Deadline>,
    /// The most urgent end of a root that has cross-signed its successor.
    pub previous_root: Option<Deadline>,
    /// When to count again, even if no row has changed.
    pub next_at: Option<Timestamp>,
}

#[derive(Default)]
struct Cache {
    last: Mutex<CertificateCensus>,
    /// Held during a count.
    running: tokio::sync::Mutex<()>,
}

impl CertificateCensus {
    /// Whether one of the mounts issues certificates.
    pub fn applies_to(mounts: &MountTable) -> bool {
        mounts.iter().any(|mount| Certificates::of(mount).is_some())
    }

    /// Adds the result of another tenant.
    pub fn include(&mut self, other: &Self) {
        self.issuers += other.issuers;
        self.leaves += other.leaves;
        self.issuing = Deadline::most_urgent(self.issuing, other.issuing);
        self.previous_root = Deadline::most_urgent(self.previous_root, other.previous_root);
    }

    /// The last result.
    pub fn last(app: &App) -> Self {
        *app.state::<Cache>().last.lock()
    }

    /// Counts, unless the last result is recent for its cost, or a count is running.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub async fn take(worker: &Worker) -> Result<Self, Refusal> {
        let cache = worker.app.state::<Cache>();
        let now = worker.app.barrier.now();
        let last = Self::last(&worker.app);
        let is_recent = last.next_at.is_some_and(|at| now < at && at <= now.plus_seconds(AGE_MAX_S));
        if is_recent {
            return Ok(last);
        }

        let Ok(_running) = cache.running.try_lock() else { return Ok(last) };
        let mounts: Vec<_> = worker.tables()?.mounts.iter().cloned().collect();

        // A scrape does not wait for a long count, and `doctor` makes only one.
        let own = Self::count(status::of_issuers(worker, &mounts, now, &mut HashSet::new())?);
        let issuing = Deadline::most_urgent(own.issuing, last.issuing);
        *cache.last.lock() = Self { issuing, previous_root: own.previous_root, ..last };

        let (all, read) = status::of_mounts(worker, &mounts, now).await?;
        let next_at = Some(now.plus_seconds(AGE_MAX_S.min(read / ROWS_PER_SECOND)));
        let census = crate::output::off_thread(move || Self { next_at, ..Self::count(all) }).await?;
        *cache.last.lock() = census;
        Ok(Self { next_at: Some(now.plus_seconds(AGE_MAX_S)), ..census })
    }

    fn count(all: Vec<Assessment>) -> Self {
        let mut census = Self::default();
        for (_, certificate, status, outage) in all {
            let count = if certificate.kind == Kind::Issuer { &mut census.issuers } else { &mut census.leaves };
            *count += u64::from(status.needs_attention());
            let (deadline, at) = match outage {
                Some(Outage::Issuing(at)) => (&mut census.issuing, at),
                Some(Outage::PreviousRoot) => (&mut census.previous_root, certificate.not_after),
                None if certificate.kind == Kind::Issuer && status.needs_attention() => {
                    (&mut census.issuing, certificate.not_after)
                }
                None => continue,
            };
            let own = Deadline { at_s: at.seconds(), is_due: status.needs_attention() };
            *deadline = Deadline::most_urgent(*deadline, Some(own));
        }

        census
    }
}

impl NodeState for Cache {}
