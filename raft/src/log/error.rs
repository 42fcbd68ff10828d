//! Errors from opening a log.

use std::io;
use std::path::PathBuf;

/// An error opening a log. Each message names the file, the problem and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O operation failed.
    #[error("cannot {doing} `{}`: {error}", path.display())]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        error: io::Error,
    },
    /// Durable data is corrupt.
    #[error(
        "the raft log is damaged: `{}` at offset {offset}: {what}\n\
         nothing was changed; restore this node from a backup, or remove it from the cluster and rejoin it",
        path.display()
    )]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The offset in the segment.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// The log is intact but ends too early, or its horizon file is missing.
    #[error(
        "the raft log in `{}` has lost acknowledged entries: {what}\n\
         nothing was changed; restore this node from a backup, or remove it from the cluster and rejoin it",
        dir.display()
    )]
    Lost {
        /// The log directory.
        dir: PathBuf,
        /// A description of the missing data.
        what: String,
    },
    /// The configured segment size is out of range.
    #[error("a log segment must have between {min} and {max} bytes, not {given}")]
    SegmentBytes {
        /// The configured size.
        given: u64,
        /// The minimum size.
        min: u64,
        /// The maximum size.
        max: u64,
    },
}
