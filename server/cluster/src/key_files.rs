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
use keyward_state::seal::{NewSeal, SealName, SealRecord, Seals};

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
    let (app, node) = (Arc::clone(&worker.app), worker.app.barrier.node());
    // A node that is catching up must not act on a rollout that has ended.
    node.read_point().await.map_err(|_| Refusal::NotLeader)?;
    let (seals, me) = (Seals::load(worker.reader())?, app.cluster.node());
    if !seals.awaits(me) {
        return Ok(());
    }
    let record = tokio::task::spawn_blocking(move || new_record(&app, &seals)).await;
    let record = record.map_err(|error| Refusal::internal(error.to_string()))??;
    let leadership = *node.leadership().borrow();
    match leadership.leader.filter(|_| !leadership.is_leader) {
        None => store(worker, me, &record).await?,
        Some(leader) => {
            let body = serde_json::to_vec(&record).map_err(|error| Refusal::internal(error.to_string()))?;
            let response = node_call::call_leader(worker, leader, &ENROL, Bytes::from(body)).await;
            response.filter(|response| response.status == 204).ok_or(Refusal::NotLeader)?;
        }
    }
    let path = worker.app.config.key_file();
    tracing::warn!("{}: this node has a new key file; copy it to a safe place", path.display());
    Ok(())
}

/// The ids of all members. A node that was always alone has no row.
///
/// # Errors
/// A row cannot be read.
pub fn members(worker: &Worker, draft: &mut Draft<'_>) -> Result<Vec<Id>, Refusal> {
    let ids: Vec<Id> = rows::draft_nodes(draft)?.into_iter().map(|(_, row)| row.node).collect();
    Ok(if ids.is_empty() { vec![worker.app.cluster.node()] } else { ids })
}

/// Returns the audit context for a seal change that the server makes on its own.
pub fn server_audit_context(worker: &Worker, object: &'static str) -> AuditContext {
    let mut facts = AuditContext::for_server(&worker.app.barrier);
    facts.set(EventKind::SysConfig, "administer", "system");
    facts.object = Some(object);
    facts
}

/// Wraps the root key with a new key file. An existing file that is not enrolled counts as new: the operator provided
/// it, or an earlier attempt wrote it.
fn new_record(app: &App, seals: &Seals) -> Result<SealRecord, Refusal> {
    let (keys, entropy) = (app.barrier.keyring()?, app.barrier.entropy());
    let unusable = |error: key_file::KeyFileError| Refusal::Unavailable(error.to_string().into());
    let mut key = key_file::ensure(&app.config, entropy).map_err(unusable)?;
    if seals.is_key_file_of(app.cluster.node(), key.expose()) {
        key = key_file::replace(&app.config.key_file(), &key, entropy).map_err(unusable)?;
    }
    Ok(NewSeal::KeyFile(key).wrap(&keys.root, keys.domain(), entropy)?.0)
}

async fn accept(worker: &Worker, peer: u64, body: &[u8]) -> Result<(), Refusal> {
    let member = rows::node(worker.reader(), peer)?.ok_or(Refusal::Denied)?;
    let record = serde_json::from_slice::<SealRecord>(body).ok().filter(|record| record.name() == SealName::KeyFile);
    store(worker, member.node, &record.ok_or(Refusal::MalformedSilent)?).await
}

async fn store(worker: &Worker, node: Id, record: &SealRecord) -> Result<(), Refusal> {
    let facts = AuditContext { member: Some(node), ..server_audit_context(worker, "key file") }.into();
    let decide = |draft: &mut Draft<'_>| {
        let members = members(worker, draft)?;
        if !members.contains(&node) {
            return Err(Refusal::Denied);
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
