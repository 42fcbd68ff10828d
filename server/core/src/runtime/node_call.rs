//! Small RPCs from a node to the leader, on the link that also forwards requests.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Uri};
use http_body_util::{BodyExt as _, Limited};
use keyward_peers::leader_link::Sender;
use keyward_peers::rows;
use keyward_wire::answer::Body;
use tokio::time::timeout;

use crate::runtime::worker::Worker;

/// Round-trip timeout of a call.
const WAIT: Duration = Duration::from_secs(5);
/// Size limit of a request or response.
pub const BYTES_MAX: usize = 4096;

/// The status returned by a node that is not the leader.
pub const NOT_LEADER: u16 = 421;

/// An RPC in the registry.
pub struct NodeCall {
    /// Its path on the node port. Members use it across releases.
    pub path: &'static str,
    /// Handles a call from the member with this number, if this node is the leader.
    pub answer: for<'a> fn(&'a Worker, u64, Bytes) -> Telling<'a>,
}

/// The future of a response.
pub type Telling<'a> = Pin<Box<dyn Future<Output = Told> + 'a>>;

/// The response to a call.
#[derive(Debug)]
pub struct Told {
    /// An HTTP status.
    pub status: u16,
    /// As the call defines it; may be empty.
    pub body: Bytes,
}

impl Told {
    /// Creates a response without a body.
    pub fn status(status: u16) -> Self {
        Self { status, body: Bytes::new() }
    }
}

/// Calls the leader. Returns `None` if it is unreachable or times out.
pub async fn ask(worker: &Worker, leader: u64, call: &NodeCall, body: Bytes) -> Option<Told> {
    let mut sender = link(worker, leader).await?;
    let mut request = Request::new(Body::new(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::builder().scheme("https").authority("leader").path_and_query(call.path).build().ok()?;
    let told = async {
        let response = sender.send_request(request).await.ok()?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), BYTES_MAX).collect().await.ok()?.to_bytes();
        Some(Told { status, body })
    };
    timeout(WAIT, told).await.ok().flatten()
}

/// Returns this thread's link to the leader.
pub async fn link(worker: &Worker, leader: u64) -> Option<Sender> {
    let leads = || worker.app.barrier.node().leadership().borrow().leader == Some(leader);
    let place = || {
        let trust = worker.app.cluster.trust()?;
        Some((trust, rows::node(worker.reader(), leader).ok().flatten()?.node_address))
    };
    worker.leader_link.to(leader, leads, place).await
}

impl std::fmt::Debug for NodeCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeCall").field("path", &self.path).finish_non_exhaustive()
    }
}
