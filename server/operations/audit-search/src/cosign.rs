//! Signs this node's trees and collects the cosignatures of the other members, on request and at an interval.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_api::audit::Proofs;
use keyward_api::audit::search::Cause;
use keyward_audit::Journal;
use keyward_audit::tlog::{Note, Progress, TreeId, TrustedKey, WitnessResponse};
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_peers::rows;
use tokio::sync::Mutex;

use crate::health::TreeHealth;
use crate::members;

/// Time between two looks at the stream.
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);
/// New records that are worth an update of their own, while they are in the page cache.
const UPDATE_RECORDS: u64 = 4096;
/// Looks between two cosigned checkpoints. Each of these leaves a few hashes on the disk for good.
const COSIGN_LOOKS: u64 = 6;

/// The job that extends the trees of every node, sealed or not, and has them cosigned.
pub const JOB: Job = Job { name: "audit tree", run: |worker, stop| Box::pin(run(worker, stop)) };

/// Asks another member to cosign a checkpoint.
pub const COSIGN: NodeCall = NodeCall {
    path: "/node/audit-cosign",
    handler: |worker, peer, body| Box::pin(async move { NodeResponse::json(&answer(worker, peer, body).await) }),
};

/// The last note of each tree that all witnesses have cosigned. The lock makes witnesses see sizes in order.
#[derive(Default)]
struct Notes(Mutex<BTreeMap<TreeId, CosignedNote>>);

struct CosignedNote {
    note: Note,
    keys: Vec<String>,
    witnesses: Vec<u64>,
}

impl NodeState for Notes {
    fn is_shared() -> bool {
        true
    }
}

/// Runs `work` on a thread for blocking work.
pub(crate) async fn with_journal<T: Send + 'static>(
    worker: &Worker,
    work: impl FnOnce(&Journal) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let journal = Arc::clone(worker.app.journal());
    tokio::task::spawn_blocking(move || work(&journal)).await.map_err(io::Error::other)?
}

/// Adds a limited number of new records to the trees.
pub(crate) async fn update(worker: &Worker) -> io::Result<Progress> {
    let progress = with_journal(worker, |journal| Ok(journal.trees().update())).await?;
    if !progress.errors.is_empty() {
        TreeHealth::note_failure(&worker.app);
    }
    Ok(progress)
}

/// Returns the head of a tree with the cosignatures that are available. Adds their keys to `out`, and the members
/// that gave none.
pub(crate) async fn checkpoint(worker: &Worker, tree: &TreeId, out: &mut Proofs) -> io::Result<Note> {
    let app = &worker.app;
    let mut others = rows::nodes(worker.reader()).map_err(|error| io::Error::other(error.to_string()))?;
    others.retain(|(number, _)| *number != app.cluster.number());

    let witnesses: Vec<u64> = others.iter().map(|(number, _)| *number).collect();
    let mut notes = app.state::<Notes>().0.lock().await;
    let id = tree.clone();
    let mut note = with_journal(worker, move |journal| journal.trees().sign(&id)).await?;
    if let Some(known) = notes.get(tree).filter(|it| it.note.checkpoint == note.checkpoint && it.witnesses == witnesses)
    {
        out.keys.extend_from_slice(&known.keys);
        return Ok(known.note.clone());
    }

    let mut keys = vec![note.checkpoint.verifier_key(&app.journal().public_key())];
    let responses = join_all(witnesses.iter().map(|member| ask(worker, *member, &note))).await;
    for ((_, row), response) in others.iter().zip(responses) {
        let absent = |why: &str| format!("node `{}` has not cosigned: {why}", row.name);
        match response {
            Ok(WitnessResponse::Cosigned(line, public)) => {
                match note.add_cosignature(&line, &TrustedKey { public, node: Some(row.node.to_uuid()) }) {
                    Some(key) => keys.push(key),
                    None => out.absent_witnesses.push(absent("its signature is invalid")),
                }
            }
            Ok(WitnessResponse::Refused(why)) => {
                TreeHealth::note_refusal(app);
                out.refusals.push(format!("node `{}` refuses the checkpoint of {}: {why}", row.name, tree.stream));
            }
            Ok(WitnessResponse::Conflict(_)) => out.absent_witnesses.push(absent(Cause::Busy.phrase())),
            Err(why) => out.absent_witnesses.push(absent(&why)),
        }
    }

    out.keys.extend_from_slice(&keys);
    if keys.len() > witnesses.len() {
        notes.insert(tree.clone(), CosignedNote { note: note.clone(), keys, witnesses });
    }
    Ok(note)
}

/// The first request learns the size that the witness has.
async fn ask(worker: &Worker, member: u64, note: &Note) -> Result<WitnessResponse, String> {
    // Otherwise a copy of a data directory could make witnesses refuse the real node.
    if !worker.app.cluster.has_incarnation() {
        return Err("the cluster has not yet confirmed the start of the signing node".to_owned());
    }

    let mut old = 0;
    for _ in 0..3 {
        let signed = note.clone();
        let request = with_journal(worker, move |journal| journal.trees().consistency(old, &signed)).await;
        let request = request.inspect_err(|_| TreeHealth::note_failure(&worker.app));
        let request = (worker.app.journal().public_key(), request.map_err(|error| error.to_string())?.to_string());
        let response: Result<WitnessResponse, Cause> = members::ask(worker, member, &COSIGN, &request).await;
        match response.map_err(Cause::phrase)? {
            WitnessResponse::Conflict(size) if size > note.checkpoint.size => {
                return Ok(WitnessResponse::Refused(format!("it has cosigned a larger tree, of {size} records")));
            }
            WitnessResponse::Conflict(size) => old = size,
            response => return Ok(response),
        }
    }

    Ok(WitnessResponse::Conflict(old))
}

async fn answer(worker: &Worker, peer: u64, body: Bytes) -> Result<WitnessResponse, Cause> {
    let row = rows::node(worker.reader(), peer).ok().flatten().ok_or(Cause::NoAnswer)?;
    let (public, request): ([u8; 32], String) = serde_json::from_slice(&body).map_err(|_| Cause::NoAnswer)?;
    let node = row.node.to_uuid();
    let now = worker.app.barrier.now();
    let response = with_journal(worker, move |journal| journal.witness().cosign(&node, public, &request, now)).await;
    match &response {
        Ok(WitnessResponse::Refused(reason)) => {
            TreeHealth::note_refusal(&worker.app);
            tracing::error!(node = %row.name, %reason, "a node's audit checkpoint was refused: compare its files");
        }
        Err(error) => {
            TreeHealth::note_failure(&worker.app);
            tracing::warn!(error = %error, "an audit checkpoint could not be cosigned");
        }
        Ok(_) => {}
    }

    response.map_err(|_| Cause::Unreadable)
}

async fn run(worker: Rc<Worker>, mut stop: Stop) {
    let work = async {
        let mut updated = 0;
        let mut logged = Vec::new();
        for look in 1..u64::MAX {
            tokio::time::sleep(UPDATE_INTERVAL).await;
            let head = worker.app.journal().head().0;
            let cosigns = look.is_multiple_of(COSIGN_LOOKS);
            if !worker.is_initialised() || (!cosigns && head < updated + UPDATE_RECORDS) {
                continue;
            }

            updated = head;
            let problems = round(&worker, cosigns).await.unwrap_or_else(|error| {
                TreeHealth::note_failure(&worker.app);
                vec![error.to_string()]
            });
            if cosigns && problems != logged {
                problems.iter().for_each(|error| tracing::warn!(%error, "audit records cannot be proved"));
                logged = problems;
            }
        }
    };
    tokio::select! {
        () = work => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Returns the problems.
async fn round(worker: &Worker, cosigns: bool) -> io::Result<Vec<String>> {
    let errors = loop {
        let progress = update(worker).await?;
        if !progress.is_behind {
            break progress.errors;
        }
    };

    let mut out = Proofs::default();
    if cosigns && !worker.app.barrier.node().is_alone() {
        for tree in with_journal(worker, |journal| Ok(journal.trees().ids())).await? {
            checkpoint(worker, &tree, &mut out).await?;
        }
    }

    Ok([errors, out.refusals].concat())
}
