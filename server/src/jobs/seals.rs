//! Finishes changes of seals: enrols this node's key file, ends the rollout, and removes previous shares.

use std::rc::Rc;
use std::time::Duration;

use keyward_state::Draft;
use keyward_state::seal::{SealName, Seals};
use tokio::time::Instant;

use super::EVERY;
use crate::cluster::key_files;
use crate::core::app::Worker;
use crate::core::job::{On, Stop, repeat};
use crate::core::refusal::Refusal;

/// How long previous shares are kept. Only time in which this node leads unsealed counts: the operator needs it to repeat the
/// rekey.
const PREVIOUS_KEPT: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Memory {
    /// The wrapped root key of the previous shares, and since when this node has led with it.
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
    drop(app.rekeying.lock(&app.barrier).await); // wipes the shares of a rekey that is out of date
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
    let expired = previous.filter(|_| memory.previous.as_ref().is_some_and(|seen| seen.1.elapsed() >= PREVIOUS_KEPT));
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
