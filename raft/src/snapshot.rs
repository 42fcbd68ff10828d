//! Snapshot data: either the live database or a file received from another node.

use std::path::PathBuf;

use keyward_storage::Store;

/// The data behind a snapshot.
#[derive(Clone, Debug)]
pub enum SnapshotData {
    /// This node's database, which has applied at least the snapshot's entries. [`Store::snapshot_into`] writes it to a
    /// file.
    Live(Store),
    /// A whole state in a file.
    File(PathBuf),
}
