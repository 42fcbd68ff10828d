//! Notices when this node has lost contact with its cluster. Its streams would then send heartbeats but no changes.

use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::{clock, enforcement};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The time between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time without a leader that streams outlast, on a fast network. An election takes less.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(4);

/// One check for all streams of the node, started by the first.
struct Contact {
    lost: watch::Sender<()>,
    started: Once,
}

impl Default for Contact {
    fn default() -> Self {
        Self { lost: watch::Sender::new(()), started: Once::new() }
    }
}

impl NodeState for Contact {
    fn is_shared() -> bool {
        true
    }
}

/// Returns a receiver that is notified when the contact is lost.
pub(super) fn lost(worker: &Rc<Worker>) -> watch::Receiver<()> {
    let contact = worker.app.state::<Contact>();
    contact.started.call_once(|| drop(tokio::task::spawn_local(check(worker.for_default()))));
    contact.lost.subscribe()
}

async fn check(worker: Rc<Worker>) {
    let node = worker.app.barrier.node();
    let lost = &worker.app.state::<Contact>().lost;
    loop {
        sleep(CHECK_INTERVAL).await;
        if lost.receiver_count() == 0 {
            continue;
        }

        // The leader decides about the streams when their clients connect again.
        if enforcement::is_weaker(&worker) || clock::is_wrong(&worker.app) {
            lost.send_replace(());
            continue;
        }

        // A read point also proves that this node has applied what the leader has committed.
        let is_current = async {
            while node.read_point().await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        if timeout(LEADER_SILENCE_MAX + 2 * node.margin(), is_current).await.is_err() {
            tracing::warn!("this node cannot reach a leader, so it ends its event streams");
            lost.send_replace(());
        }
    }
}
