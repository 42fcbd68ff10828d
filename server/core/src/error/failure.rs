//! Fatal errors, which stop the node.

use tokio::sync::watch;
/// Signals that the node must stop because acknowledged data is at risk. The watcher stops the process.
#[derive(Debug)]
pub struct Failure(watch::Sender<bool>);

impl Default for Failure {
    fn default() -> Self {
        Self(watch::channel(false).0)
    }
}

impl Failure {
    /// Logs the reason and signals the node to stop.
    pub fn stop(&self, reason: &str) {
        tracing::error!(error = %reason, "the node stops: it cannot go on without risking what it acknowledged");
        self.0.send_replace(true);
    }

    /// Becomes true when the node must stop.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Returns whether a fatal error occurred.
    pub fn happened(&self) -> bool {
        *self.0.borrow()
    }
}
