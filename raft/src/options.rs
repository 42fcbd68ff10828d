//! Node configuration and startup errors.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use keyward_model::{Clock, Entropy};
use keyward_storage::StoreError;

use crate::fs::Fs;
use crate::link::Dialer;
use crate::log::{self, OpenError};

/// The configuration of a node.
pub struct Options {
    /// The log directory. It must be exclusive to this node and on the same disk as the state.
    pub dir: PathBuf,
    /// The node's ID, generated randomly once per data directory and never reused.
    pub node_id: u64,
    /// The behaviour when both the log and the state are empty.
    pub init_mode: InitMode,
    /// The file system of the log.
    pub fs: Arc<dyn Fs>,
    /// The source of segment epochs and election timeouts.
    pub entropy: Arc<dyn Entropy>,
    /// The clock that determines the age of log segments.
    pub clock: Arc<dyn Clock>,
    /// Size and age limits of the log.
    pub log: log::Options,
    /// Log size in bytes above which the state is made durable and the log is purged. If there are other members, a
    /// quarter of this is retained for lagging followers.
    pub log_bytes_max: u64,
    /// Heartbeat and election timing.
    pub timing: Timing,
    /// Opens connections to other nodes.
    pub dialer: Arc<dyn Dialer>,
    /// The address at which other nodes reach this one. It is written to the initial membership on bootstrap.
    pub address: String,
}

/// The startup behaviour of a node that has no data yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InitMode {
    /// Bootstrap a cluster with this node as its only voter.
    Bootstrap,
    /// Wait to be contacted by the leader of an existing cluster.
    Join,
    /// Fail to start, because a log must exist.
    RequireExisting,
}

/// Heartbeat and election timing on a fast network, in milliseconds. Slow links extend the timeouts.
///
/// Requires `heartbeat < election_min < election_max`.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Interval between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Minimum election timeout.
    pub election_min_ms: u64,
    /// Maximum election timeout, and the silence after which a leader is considered lost.
    pub election_max_ms: u64,
    /// The silence after which a leader is considered lost on any link, whatever its round trip. It is limited to the
    /// range from `election_max_ms` to ten seconds. If it is set, no leader is given up early.
    pub leader_timeout_ms: Option<u64>,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 60, election_min_ms: 250, election_max_ms: 500, leader_timeout_ms: None }
    }
}

/// An error starting a node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The state database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log and the state are inconsistent with each other.
    #[error("raft log and state database do not belong together: {what}; restore both from one backup")]
    Inconsistent {
        /// A description of the inconsistency.
        what: String,
    },
    /// The log and the state are empty, but must exist.
    #[error(
        "the raft log and the state are missing, but this node was a cluster member: it must not vote again. \
         Empty its data directory and join it as a new node, with a token from `keyward operator join-token -replace=NODE`"
    )]
    Empty,
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
    /// openraft failed to start.
    #[error("raft did not start: {0}")]
    Raft(String),
}
