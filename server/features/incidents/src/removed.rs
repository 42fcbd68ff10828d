//! Remembers removed mounts whose certificates outlive them, in one row for each type of engine.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates};
use keyward_core::rows::{Applied, Records, works};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::blocks::Block;
use keyward_core::tables::mounts::{Mount, background_audit_context};
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use crate::record;

const REMOVED: Records<RemovedMounts> = Records::new(Table::Works);
/// The most origins in a row.
const HOLDERS_MAX: usize = 512;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedMounts {
    engine: String,
    /// The origins of those who asked for certificates, each with the last expiry.
    holders: Vec<(Id, Timestamp)>,
    /// The last expiry of the holders that did not fit. It counts for every principal.
    others_until: Option<Timestamp>,
}

impl RemovedMounts {
    pub(crate) fn all(worker: &Worker) -> Result<Vec<Self>, Refusal> {
        REMOVED.all(&mut Applied::of(worker)?, works::REMOVED_MOUNTS)
    }

    pub(crate) fn gap(&self, block: &Block, now: Timestamp) -> Option<String> {
        let own = self.holders.iter().filter(|(id, _)| block.covers(&[*id], Timestamp(0))).map(|(_, end)| *end);
        let end = own.chain(self.others_until).max().filter(|end| *end > now).map(record::time)?;
        Some(format!("it may have certificates of a removed `{}` mount, which work until {end}", self.engine))
    }

    fn merge(&mut self, other: &Self, now: Timestamp) {
        let mut ends = BTreeMap::<Id, Timestamp>::new();
        for &(id, end) in self.holders.iter().chain(&other.holders).filter(|(_, end)| *end > now) {
            let last = ends.entry(id).or_default();
            *last = end.max(*last);
        }
        self.holders = ends.into_iter().collect();
        self.holders.sort_by_key(|(_, end)| Reverse(*end));
        let dropped = self.holders.get(HOLDERS_MAX).map(|(_, end)| *end);
        self.others_until = self.others_until.max(other.others_until).max(dropped);
        self.holders.truncate(HOLDERS_MAX);
    }
}

/// Stores the facts that incidents need about a mount whose rows are about to be deleted.
///
/// # Errors
/// A row cannot be read, or the write fails.
pub async fn remember_mount(worker: &Worker, mount: &Mount) -> Result<(), Refusal> {
    let Some(engine) = mount.resources().map(|it| it.type_name) else { return Ok(()) };
    let Some(declared) = Certificates::of(mount) else { return Ok(()) };

    let now = worker.app.barrier.effective_now();
    let mut found = RemovedMounts { engine: engine.to_owned(), ..RemovedMounts::default() };
    let mut visit = |certificate: Certificate| {
        if let Some(requester) = certificate.requester.as_ref().filter(|_| certificate.is_live(now)) {
            found.holders.extend(requester.origins.iter().map(|id| (*id, certificate.not_after)));
        }
        if found.holders.len() > 2 * HOLDERS_MAX {
            found.merge(&RemovedMounts::default(), now);
        }
    };
    declared.each(worker, mount.id, &mut visit).await?;

    let key = [works::REMOVED_MOUNTS, engine.as_bytes()].concat();
    let decide = |draft: &mut Draft<'_>| -> Result<(), Refusal> {
        let known = REMOVED.get(draft, &key)?.unwrap_or_default();
        let mut merged = found.clone();
        merged.merge(&known, now);
        if merged == known { Ok(()) } else { record::put(draft, &key, &record::encode(&merged)?) }
    };
    let audit = RefCell::new(background_audit_context(worker));
    worker.write(&audit, decide).await.map(drop)
}
