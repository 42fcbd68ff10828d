//! Small calls of a node to the one that leads, on the link that also passes requests on.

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

/// Time for a call, its way back included.
const WAIT: Duration = Duration::from_secs(5);
/// Bytes of a question or an answer.
pub const BYTES_MAX: usize = 4096;

/// The status of a node that was taken for the leader and is not.
pub const NOT_LEADER: u16 = 421;

/// One call: a line in the registry.
pub struct NodeCall {
    /// Its path on the node port. Members use it across releases.
    pub path: &'static str,
    /// Answers the member with this number, if this node leads.
    pub answer: for<'a> fn(&'a Worker, u64, Bytes) -> Telling<'a>,
}

/// An answer that is being worked out.
pub type Telling<'a> = Pin<Box<dyn Future<Output = Told> + 'a>>;

/// What comes back.
#[derive(Debug)]
pub struct Told {
    /// An HTTP status.
    pub status: u16,
    /// As the call defines it; may be empty.
    pub body: Bytes,
}

impl Told {
    /// An answer without a body.
    pub fn status(status: u16) -> Self {
        Self { status, body: Bytes::new() }
    }
}

/// Asks the node that leads. `None`: it could not be reached, or did not answer in time.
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

/// This thread's link to the node that leads.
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
