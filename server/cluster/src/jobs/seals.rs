//! Finishes changes of seals: enrols this node's key file, ends the rollout, and removes previous shares.

use std::rc::Rc;
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::runtime::job::{EVERY, On, Stop, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_state::Draft;
use keyward_state::seal::{SealName, Seals};
use tokio::time::Instant;

use crate::key_files;
use crate::rekey::state::Rekeying;

/// How long previous shares are retained. Only time as the unsealed leader counts, since the operator needs that time
/// to repeat the rekey.
const PREVIOUS_KEPT: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Memory {
    /// The wrapped root key of the previous shares, and since when this node has been leader with it.
    previous: Option<(String, Instant)>,
    /// Why the last enrolment failed. Each cause is logged once.
    failure: Option<Refusal>,
}

/// Runs until the server stops.
pub(super) async fn run(worker: Rc<Worker>, stop: Stop) {
    let mut memory = Memory::default();
    repeat(worker, stop, "seals", (On::EveryNode, EVERY), async |worker| turn(worker, &mut memory).await).await;
}

async fn turn(worker: &Worker, memory: &mut Memory) -> Result<(), Refusal> {
    let app = &worker.app;
    drop(app.state::<Rekeying>().lock(&app.barrier).await); // wipes the shares of a rekey that is out of date
    let seen = memory.previous.take();
    if app.barrier.is_sealed() || app.cluster.restore().is_some() {
        return Ok(());
    }
    let seals = Seals::load(worker.reader())?;
    if seals.awaits(app.cluster.node()) {
        let failure = key_files::enrol(worker).await.err();
        if let Some(refusal) = failure.as_ref().filter(|_| failure != memory.failure) {
            tracing::error!(?refusal, "this node has no new key file yet; its present seals still open it");
        }
        memory.failure = failure;
    }
    if !app.barrier.node().leads() {
        return Ok(());
    }
    let previous = seals.get(SealName::Previous);
    memory.previous = previous.map(|record| {
        seen.filter(|(wrapped, _)| *wrapped == record.wrapped).unwrap_or((record.wrapped.clone(), Instant::now()))
    });
    let kept = memory.previous.as_ref().map(|seen| seen.1.elapsed()).unwrap_or_default();
    // Held until the write, so that no rekey is authorised in between.
    let rekey = app.state::<Rekeying>().lock(&app.barrier).await;
    let authorised_by = rekey.as_ref().filter(|rekey| rekey.verification.is_some()).map(|rekey| rekey.change.with);
    let expired = previous.filter(|_| previous_ends(kept, authorised_by));
    if expired.is_none() && !seals.has_rollout() {
        return Ok(());
    }
    let decide = |draft: &mut Draft<'_>| {
        let members = key_files::members(worker, draft)?;
        Ok(Seals::edit(draft, |seals| {
            seals.finish_rollout(&members); // the last awaited member may have been removed
            if let Some(record) = expired {
                seals.expire_previous(record);
            }
            Ok(())
        })?)
    };
    worker.write(&key_files::facts(worker, "seal").into(), decide).await.map(drop)
}

/// Whether the previous shares expire now. They outlast a rekey that they authorised, because until it is verified they
/// may be the only keys anyone holds.
fn previous_ends(kept: Duration, authorised_by: Option<SealName>) -> bool {
    kept >= PREVIOUS_KEPT && authorised_by != Some(SealName::Previous)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_shares_outlast_the_rekey_that_they_authorised() {
        assert!(!previous_ends(PREVIOUS_KEPT / 2, None));
        assert!(previous_ends(PREVIOUS_KEPT, None));
        assert!(previous_ends(PREVIOUS_KEPT, Some(SealName::Recovery)));
        assert!(!previous_ends(PREVIOUS_KEPT * 2, Some(SealName::Previous)));
    }
}
