//! Fatal errors, which stop the node.

use tokio::sync::watch;
/// That the node cannot go on: what it promised to keep would be at risk. Whoever waits for it stops the process.
#[derive(Debug)]
pub struct Failure(watch::Sender<bool>);

impl Default for Failure {
    fn default() -> Self {
        Self(watch::channel(false).0)
    }
}

impl Failure {
    /// The node must stop, for this reason.
    pub fn stop(&self, why: &str) {
        tracing::error!(error = %why, "the node stops: it cannot go on without risking what it acknowledged");
        self.0.send_replace(true);
    }

    /// Becomes true when the node must stop.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Whether it did.
    pub fn happened(&self) -> bool {
        *self.0.borrow()
    }
}
