//! Lets a follower cancel a call that it forwarded. It cannot reset its request while the upload waits for the target.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;

use keyward_model::Id;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::runtime::app::App;
use crate::runtime::node_call::{NodeCall, NodeResponse};
use crate::runtime::state::NodeState;

/// Says that the caller of a relayed request is gone. The body is the id of the request, as a UUID.
pub const CANCEL: NodeCall = NodeCall {
    path: "/node/relay/cancel",
    handler: |worker, _, body| {
        let id = str::from_utf8(&body).ok().and_then(Id::from_uuid);
        if let Some(signal) = id.and_then(|id| open(&worker.app).get(&id).cloned()) {
            signal.notify_one();
        }
        Box::pin(ready(NodeResponse::status(204)))
    },
};

/// The open calls of a node, by request.
#[derive(Default)]
struct OpenCalls(Mutex<HashMap<Id, Arc<Notify>>>);

impl NodeState for OpenCalls {}

fn open(app: &App) -> MutexGuard<'_, HashMap<Id, Arc<Notify>>> {
    app.state::<OpenCalls>().0.lock()
}

/// The signal that cancels one call.
pub struct Cancellation {
    app: Arc<App>,
    request: Id,
    signal: Arc<Notify>,
}

impl Cancellation {
    /// Registers the call until the signal is dropped.
    pub fn new(app: &Arc<App>, request: Id) -> Self {
        let signal = Arc::new(Notify::new());
        open(app).insert(request, Arc::clone(&signal));
        Self { app: Arc::clone(app), request, signal }
    }

    /// Cancels the call.
    pub fn cancel(&self) {
        self.signal.notify_one();
    }

    /// Returns when the call is cancelled.
    pub async fn wait(&self) {
        self.signal.notified().await;
    }
}

impl Drop for Cancellation {
    fn drop(&mut self) {
        open(&self.app).remove(&self.request);
    }
}
