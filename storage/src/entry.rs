//! Log entries, as passed to the state machine.

use keyward_model::Command;

/// A position in the replicated log: the term and leader that wrote the entry, and its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Position {
    /// The leader's term.
    pub term: u64,
    /// The leader's node id.
    pub leader: u64,
    /// The log index: 0 or 1 for the first entry, then consecutive.
    pub index: u64,
}

/// One log entry to apply.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The entry's position in the log.
    pub position: Position,
    /// The entry's payload.
    pub content: Content<'a>,
}

/// The payload of a log entry.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// The empty first entry of a new leader.
    Blank,
    /// Commands, applied in order, each atomically.
    Commands(&'a [Command]),
    /// A new cluster membership, in an encoding that is opaque to this crate.
    Membership(&'a [u8]),
}
