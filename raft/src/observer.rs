//! Callbacks for state machine events.

use std::io;

use keyward_model::{Command, Outcome};
use keyward_storage::{Position, Store};

/// Receives state machine events on the thread that applies entries.
pub trait Observer: Send + Sync {
    /// Called with the commands of one applied entry and their outcomes, in log order, after the commit and before any
    /// waiter is notified. Also called during startup for entries that the state lacked.
    fn applied(&self, position: Position, commands: &[(Command, Outcome)]);

    /// Returns whether [`Observer::applied`] has capacity for one more entry. While this is `false`, nothing is
    /// applied, the committed entries stay in the log, and the call is retried periodically. Called on the same thread
    /// as [`Observer::applied`].
    fn has_room(&self) -> bool {
        true
    }

    /// Called before the log is purged. Must make all data derived from the applied entries durable before returning.
    /// Called on the same thread as [`Observer::applied`].
    ///
    /// # Errors
    /// The data is not durable. Nothing is purged, and the call is retried after more entries are applied.
    fn before_purge(&self) -> io::Result<()> {
        Ok(())
    }

    /// Called before a snapshot from the leader replaces the state.
    ///
    /// # Errors
    /// The node must stop instead.
    fn before_replace(&self, _store: &Store) -> io::Result<()> {
        Ok(())
    }

    /// Called after a snapshot from the leader has replaced the state. Readers of `store` see it from their next lookup
    /// on, and anything cached from the old state is invalid. Called on the same thread as [`Observer::applied`], which
    /// continues with the entries after the snapshot.
    fn replaced(&self, store: &Store);

    /// Called on a fatal error, before any waiter is notified. The process must stop.
    fn failed(&self, error: &str);
}
