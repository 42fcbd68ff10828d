//! Checkpoints, which copy the write-ahead log into the database.

use rusqlite::{Connection, ErrorCode};

use crate::StoreError;

/// The mode of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Copies as much as readers allow, without blocking.
    Passive,
    /// Copies everything, so that the next transaction starts the log over. Incomplete while a reader uses the log.
    Restart,
    /// Copies everything and truncates the log, which removes erased data from it. Incomplete while a reader uses the
    /// log.
    Truncate,
}

/// The result of a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// Whether the checkpoint finished. If not, a reader or another checkpoint blocked it, or the disk is full; retry
    /// later.
    pub complete: bool,
    /// Pages in the log.
    pub pages: u64,
    /// Pages of the log that are now in the database.
    pub moved: u64,
}

impl Checkpoint {
    /// The result of a checkpoint that could not run.
    pub(crate) const NONE: Self = Self { complete: false, pages: 0, moved: 0 };
}

/// Returns the status of the log without copying anything.
pub(crate) fn status(connection: &Connection) -> Result<Checkpoint, StoreError> {
    query(connection, LOOK)
}

/// Runs one checkpoint.
pub(crate) fn run(connection: &Connection, kind: Kind) -> Result<Checkpoint, StoreError> {
    let text = match kind {
        Kind::Passive => PASSIVE,
        Kind::Restart => RESTART,
        Kind::Truncate => TRUNCATE,
    };
    query(connection, text)
}

fn query(connection: &Connection, text: &str) -> Result<Checkpoint, StoreError> {
    let result = connection.prepare_cached(text).and_then(|mut statement| {
        statement.query_row([], |row| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?, row.get::<_, i64>(2)?)))
    });
    match result {
        Ok((busy, pages, moved)) => Ok(Checkpoint {
            complete: busy == 0 && pages == moved,
            pages: u64::try_from(pages).unwrap_or(0),
            moved: u64::try_from(moved).unwrap_or(0),
        }),
        Err(e) if e.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => Ok(Checkpoint::NONE),
        Err(e) => match StoreError::doing("checkpointing the write-ahead log", &e) {
            // The partial copy is ignored, and the log still holds every page.
            StoreError::DiskFull => Ok(Checkpoint::NONE),
            other => Err(other),
        },
    }
}

const LOOK: &str = "-- storage::checkpoint::look\nPRAGMA wal_checkpoint(NOOP)";
const PASSIVE: &str = "-- storage::checkpoint::passive\nPRAGMA wal_checkpoint(PASSIVE)";
const RESTART: &str = "-- storage::checkpoint::restart\nPRAGMA wal_checkpoint(RESTART)";
const TRUNCATE: &str = "-- storage::checkpoint::truncate\nPRAGMA wal_checkpoint(TRUNCATE)";
