//! The rollout of key files: each member wraps the root key with its own new key file and hands the result to the leader.
//!
//! The key never leaves its node. The file is durable before its record is sent, and the key that it replaces stays beside it,
//! so the node starts after a crash at any step.

use std::sync::Arc;

use bytes::Bytes;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call;
use keyward_core::runtime::node_call::{NOT_LEADER, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_node::key_file;
use keyward_peers::rows;
use keyward_state::Draft;
use keyward_state::error::storage;
use keyward_state::seal::root::RootRotation;
use keyward_state::seal::{NewSeal, SealName, SealRecord, Seals};
use serde::{Deserialize, Serialize};

use crate::root_rotation::staged_key;

/// The record of a member's new key file.
#[derive(Serialize, Deserialize)]
struct Enrolment {
    #[serde(flatten)]
    record: SealRecord,
    /// The member's newest epoch, which tells whether the record wraps the present root key.
    #[serde(default)]
    epoch: u32,
}

/// Node call that submits the record of a member's new key file to the leader.
pub const ENROL: NodeCall = NodeCall {
    path: "/node/key-file",
    handler: |worker, peer, body| {
        Box::pin(async move { NodeResponse::status(accept(worker, peer, &body).await.map_or(NOT_LEADER, |()| 204)) })
    },
};

/// Enrols a new key file for this node if the rollout is waiting for one.
///
/// # Errors
/// The file cannot be written, or the leader did not accept the record. The call can be retried.
pub async fn enrol(worker: &Worker) -> Result<(), Refusal> {
    let app = Arc::clone(&worker.app);
    let node = worker.app.barrier.node();

    // A node that is catching up must not act on a rollout that has ended.
    node.read_point().await.map_err(|_| Refusal::NotLeader)?;
    let me = app.cluster.node();
    if !Seals::load(worker.reader())?.awaits(me) {
        return Ok(());
    }

    let record = tokio::task::spawn_blocking(move || new_record(&app)).await;
    let Some(record) = record.map_err(Refusal::internal)?? else { return Ok(()) };

    let leadership = *node.leadership().borrow();
    match leadership.leader {
        Some(leader) if !leadership.is_leader => {
            let body = serde_json::to_vec(&record).map_err(Refusal::internal)?;
            let response = node_call::call_leader(worker, leader, &ENROL, Bytes::from(body)).await;
            if response.is_none_or(|response| response.status != 204) {
                return Err(Refusal::NotLeader);
            }
        }
        _ => store(worker, me, &record).await?,
    }

    let path = worker.app.config.key_file();
    tracing::warn!("{}: this node has a new key file; copy it to a safe place", path.display());
    Ok(())
}

/// The ids of the members that depend on the cluster's seals. A node that was always alone has no row.
///
/// # Errors
/// A row cannot be read.
pub fn members(worker: &Worker, draft: &mut Draft<'_>) -> Result<Vec<Id>, Refusal> {
    let ids: Vec<Id> =
        rows::draft_nodes(draft)?.iter().filter(|(_, row)| !row.has_own_seal).map(|(_, row)| row.node).collect();
    Ok(if ids.is_empty() { vec![worker.app.cluster.node()] } else { ids })
}

/// Returns the audit context for a seal change that the server makes on its own.
pub fn server_audit_context(worker: &Worker, object: &'static str) -> AuditContext {
    AuditContext::for_system(&worker.app.barrier, EventKind::SysConfig, object)
}

/// Wraps the root key with a new key file. An existing file that is not enrolled counts as new: the operator provided
/// it, or an earlier attempt wrote it. Returns `None` if a rotation of the root key has enrolled one meanwhile.
fn new_record(app: &App) -> Result<Option<Enrolment>, Refusal> {
    let reader = app.store.reader().map_err(storage)?;
    let node = app.cluster.node();
    let _guard = staged_key::settle(&reader, &app.config.key_file(), node)?;

    let seals = Seals::load(&reader)?;
    let keys = app.barrier.keyring()?;
    let entropy = app.barrier.entropy();
    if !seals.awaits(node) {
        return Ok(None);
    }

    let mut key = key_file::ensure(&app.config, entropy).map_err(Refusal::unavailable)?;
    if seals.is_key_file_of(node, key.expose()) || staged_key::is_stale(&reader, key.expose())? {
        key = key_file::replace(&app.config, &key, entropy).map_err(Refusal::unavailable)?;
    }

    let (record, _) = NewSeal::KeyFile(key).wrap(&keys.root, keys.domain(), entropy)?;
    Ok(Some(Enrolment { record, epoch: keys.active_epoch() }))
}

async fn accept(worker: &Worker, peer: u64, body: &[u8]) -> Result<(), Refusal> {
    let member = rows::node(worker.reader(), peer)?.ok_or(Refusal::Denied)?;
    let sent = serde_json::from_slice::<Enrolment>(body).map_err(|_| Refusal::MalformedSilent)?;

    // A member may enrol its own key file, and no other kind of seal.
    if sent.record.name() != SealName::KeyFile {
        return Err(Refusal::MalformedSilent);
    }
    store(worker, member.node, &sent).await
}

async fn store(worker: &Worker, node: Id, Enrolment { record, epoch }: &Enrolment) -> Result<(), Refusal> {
    let facts = AuditContext { member: Some(node), ..server_audit_context(worker, "key file") }.into();
    let decide = |draft: &mut Draft<'_>| {
        let members = members(worker, draft)?;
        if !members.contains(&node) {
            return Err(Refusal::Denied);
        }

        // A record of the old root key would not unseal the node.
        if RootRotation::of_draft(draft)?.is_some_and(|rotation| *epoch < rotation.epoch) {
            return Err(Refusal::unavailable("the root key was rotated meanwhile"));
        }

        let owner = (!rows::draft_nodes(draft)?.is_empty()).then(|| node.to_uuid());
        Ok(Seals::edit(draft, |seals| {
            seals.enrol(node, SealRecord { node: owner, ..record.clone() });
            seals.finish_rollout(&members);
            Ok(())
        })?)
    };
    worker.write(&facts, decide).await.map(drop)
}
