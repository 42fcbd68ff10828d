//! The leader gives a member the new root key, over the node link and never through the log.
//!
//! The member offers a one-time public key, and receives the root key in an envelope to it. It keeps the key in memory
//! until the rotation is applied, and responds with the record of its next key file.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{self, BYTES_MAX, NodeCall, NodeResponse};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::RootKey;
use keyward_model::Id;
use keyward_peers::unseal::envelope::{self, Binding, Envelope, Recipient};
use keyward_state::seal::{self, SealRecord};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::staged_key;
use crate::{key_services, replicas};

/// Time for one call, in which the member may catch up, flush files or call a key service.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Status of a response whose body is the reason of a refusal.
const REFUSED: u16 = 409;
pub(super) const NO_RESPONSE: &str = "does not respond";
/// Delay before a silent member is asked again, since a busy one may miss the timeout of the connection.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Node call that returns a one-time public key, if the member opens the key-service record in the request, if any.
pub const OFFER: NodeCall = NodeCall {
    path: "/node/root-key/offer",
    handler: |worker, peer, body| Box::pin(async move { respond(offer(worker, peer, &body).await) }),
};

/// Node call that delivers the envelope.
pub const DELIVER: NodeCall = NodeCall {
    path: "/node/root-key/deliver",
    handler: |worker, peer, body| Box::pin(async move { respond(receive(worker, peer, &body).await) }),
};

/// Node call that returns once the member uses the new root key, also after a restart.
pub const CONFIRM: NodeCall = NodeCall {
    path: "/node/root-key/confirm",
    handler: |worker, peer, _| Box::pin(async move { respond(confirm(worker, peer).await) }),
};

/// The one-time key that this node offered last. The lock orders the calls of successive attempts.
#[derive(Default)]
struct Offer(Mutex<Option<Recipient>>);

/// One attempt at a rotation, as each side sees it in its own state.
struct Attempt {
    domain: Id,
    leader: u64,
    member: u64,
    /// The revision of the seal records, which every attempt advances.
    seals: u64,
}

impl NodeState for Offer {}

impl Attempt {
    fn load(worker: &Worker, leader: u64, member: u64) -> Result<Self, Refusal> {
        let seals = seal::generation(worker.reader())?.ok_or(Refusal::Sealed)?.seals;
        Ok(Self { domain: worker.app.barrier.keyring()?.domain(), leader, member, seals })
    }
}

impl Binding for Attempt {
    fn info(&self) -> Vec<u8> {
        let numbers = [self.leader, self.member, self.seals].map(u64::to_be_bytes);
        [b"keyward root rotation 1".as_slice(), &self.domain.0, numbers.as_flattened()].concat()
    }
}

/// Requests a one-time public key, which also shows that `member` can take part. It must open one of the `relied_on`
/// records of key services, unless there are none. An error completes a sentence that begins with the member's name.
pub(super) async fn request_key(worker: &Worker, member: u64, relied_on: &[SealRecord]) -> Result<Vec<u8>, String> {
    let mut offer = call(worker, member, &OFFER, &relied_on.first()).await;
    if offer.as_ref().is_err_and(|reason| reason == NO_RESPONSE) {
        tokio::time::sleep(RETRY_DELAY).await;
        offer = call(worker, member, &OFFER, &relied_on.first()).await;
    }

    for record in relied_on.iter().skip(1) {
        if offer.is_err() {
            offer = call(worker, member, &OFFER, &record).await;
        }
    }
    offer
}

/// Gives `root` to `member`. Returns the record of its next key file, if the installation has key files.
pub(super) async fn give(
    worker: &Worker,
    member: u64,
    root: &RootKey,
    relied_on: &[SealRecord],
) -> Result<Option<SealRecord>, String> {
    let attempt = Attempt::load(worker, worker.app.cluster.number(), member)
        .map_err(|error| format!("was not asked: {error}"))?;
    let public = request_key(worker, member, relied_on).await?;
    let Envelope { encapsulated, sealed } =
        envelope::seal(root, &public, &attempt).map_err(|_| "offered an invalid key".to_owned())?;
    let record: Option<SealRecord> = call(worker, member, &DELIVER, &(encapsulated, sealed)).await?;

    // The record becomes a seal. A member may add its own key file, and no other kind.
    if !record.iter().all(seal::restore::is_key_file) {
        return Err("sent an invalid record".to_owned());
    }
    Ok(record)
}

/// Waits until `member` has applied the rotation.
pub(super) async fn request_confirmation(worker: &Worker, member: u64) -> Result<(), String> {
    call(worker, member, &CONFIRM, &()).await
}

async fn call<T: DeserializeOwned>(
    worker: &Worker,
    member: u64,
    call: &NodeCall,
    body: &impl Serialize,
) -> Result<T, String> {
    let body = serde_json::to_vec(body).map_err(|error| format!("was not asked: {error}"))?;
    let response = node_call::call_member(worker, member, call, body.into(), (CALL_TIMEOUT, BYTES_MAX)).await;
    match response.ok_or(NO_RESPONSE)? {
        NodeResponse { status: 200, body } => {
            serde_json::from_slice(&body).map_err(|_| "sent an invalid response".to_owned())
        }
        NodeResponse { status: REFUSED, body } => Err(String::from_utf8_lossy(&body).into_owned()),
        NodeResponse { status, .. } => Err(format!("responds with status {status}")),
    }
}

fn respond(result: Result<impl Serialize, Refusal>) -> NodeResponse {
    let reason = match result {
        Ok(value) => return NodeResponse::json(&value),
        Err(Refusal::Sealed) => "is sealed".to_owned(),
        Err(Refusal::NotLeader) => "has not caught up with the leader".to_owned(),
        Err(refusal) => format!("failed: {refusal}"),
    };
    NodeResponse { status: REFUSED, body: Bytes::from(reason) }
}

/// Checks that `peer` is the leader, and that this node is unsealed with all that the leader has committed.
async fn follow(worker: &Worker, peer: u64) -> Result<(), Refusal> {
    let barrier = &worker.app.barrier;
    barrier.node().read_point().await.map_err(|_| Refusal::NotLeader)?;
    if barrier.node().leadership().borrow().leader != Some(peer) {
        return Err(Refusal::NotLeader);
    }
    if barrier.is_sealed() {
        return Err(Refusal::Sealed);
    }
    Ok(())
}

async fn offer(worker: &Worker, peer: u64, body: &[u8]) -> Result<Vec<u8>, Refusal> {
    let mut offer = worker.app.state::<Offer>().0.lock().await;
    follow(worker, peer).await?;

    // The member shows first that its key service works. Otherwise it could not unseal after the rotation.
    let relied_on = serde_json::from_slice::<Option<SealRecord>>(body).map_err(|_| Refusal::MalformedSilent)?;
    if replicas::seal::is_kept(worker)? {
        replicas::seal::check(&worker.app).await?;
    } else if let Some(record) = relied_on {
        let domain = worker.app.barrier.keyring()?.domain();
        key_services::unwrap(&worker.app, &record, domain).await?;
    }

    let recipient = Recipient::generate().map_err(Refusal::internal)?;
    Ok(offer.insert(recipient).public().to_vec())
}

async fn receive(worker: &Worker, peer: u64, body: &[u8]) -> Result<Option<SealRecord>, Refusal> {
    let app = &worker.app;
    let (encapsulated, sealed) = serde_json::from_slice(body).map_err(|_| Refusal::MalformedSilent)?;
    let mut offer = app.state::<Offer>().0.lock().await;
    follow(worker, peer).await?;

    // The offered key is used once, so a repeated envelope cannot be opened.
    let recipient = offer.take().ok_or_else(|| Refusal::malformed("it has restarted"))?;
    let attempt = Attempt::load(worker, peer, app.cluster.number())?;
    let root = recipient.open(&Envelope { encapsulated, sealed }, &attempt);
    let root = Arc::new(root.map_err(|error| Refusal::malformed(error.to_string()))?);

    let record = if replicas::seal::is_kept(worker)? {
        replicas::seal::stage(app, &root).await?;
        None
    } else {
        staged_key::wrap(app, &root).await?
    };

    app.barrier.key_slot().expect_root(root);
    tracing::info!("this node was given the next root key");
    Ok(record)
}

async fn confirm(worker: &Worker, peer: u64) -> Result<(), Refusal> {
    follow(worker, peer).await?;
    staged_key::finish(&worker.app).await?;
    if worker.app.cluster.own_seal.exists() {
        replicas::seal::promote(worker).await?;
    }
    Ok(())
}
