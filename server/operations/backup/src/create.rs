//! Online backups of this node.
//!
//! A thread reads a pinned snapshot of the state. Writers are not blocked, but SQLite's write-ahead log grows until the
//! read ends, so the backup is cancelled if its receiver stalls or the log grows too large.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use bytes::Bytes;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::format;
use crate::format::{BackupError, Summary};

/// Maximum number of concurrent backups per node.
pub const CONCURRENT_BACKUPS_MAX: usize = 3;
/// Timeout for the receiver to accept one part.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Interval between limit checks while the receiver stalls.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// While clients are writing, the thread sleeps this multiple of the time it worked, up to [`SLEEP_MAX`] per part.
const SLEEP_FACTOR: u32 = 2;
const SLEEP_MAX: Duration = Duration::from_millis(20);
/// Write-ahead log growth at which throttling stops, and at which the backup is cancelled.
const WAL_UNTHROTTLED_BYTES: u64 = 2 << 30;
const WAL_BYTES_MAX: u64 = 8 << 30;
/// Once the write-ahead log has grown by this much, as much must stay free above the reserve.
const MARGIN_BYTES: u64 = 64 << 20;

/// A backup in progress. Dropping it cancels the backup.
#[derive(Debug)]
pub struct Download {
    parts: mpsc::Receiver<Bytes>,
    outcome: Option<oneshot::Receiver<Result<Summary, BackupError>>>,
    summary: Option<Summary>,
    thread: Thread,
}

/// Starts a backup of everything that this node has applied. The caller writes the audit record.
///
/// # Errors
/// The node is sealed, or [`CONCURRENT_BACKUPS_MAX`] backups are already running.
pub fn stream(app: &Arc<App>) -> Result<Download, Refusal> {
    let permit = Arc::clone(&app.state::<BackupPermits>().0).try_acquire_owned().map_err(|_| {
        Refusal::unavailable(format!("this node is making {CONCURRENT_BACKUPS_MAX} backups already; try again later"))
    })?;
    app.barrier.keyring()?;

    let (sender, parts) = mpsc::channel(1);
    let (outcome_sender, outcome) = oneshot::channel();
    let out = ThrottledWriter {
        app: Arc::clone(app),
        sender,
        buffer: Vec::new(),
        since: Instant::now(),
        applied: app.barrier.node().status().applied,
        wal_before: app.store.wal_bytes(),
    };

    let work = move || {
        let written = write(out);
        drop(permit);
        match &written {
            Ok(done) => tracing::info!(bytes = done.bytes, index = done.manifest.index, "a backup was made"),
            Err(error) => tracing::warn!(error = %error, "a backup failed"),
        }
        drop(outcome_sender.send(written));
    };
    let spawned = thread::Builder::new().name("backup".into()).spawn(work);
    let thread = spawned.map_err(|error| Refusal::internal(format!("backup thread: {error}")))?.thread().clone();
    Ok(Download { parts, outcome: Some(outcome), summary: None, thread })
}

/// Writes a backup of the present state. Blocks.
fn write(out: ThrottledWriter) -> Result<Summary, BackupError> {
    let app = Arc::clone(&out.app);
    let failed = |refusal: Refusal| cancelled(&refusal.to_string());
    let reader = app.store.reader()?;
    reader.pin()?;
    let keys = app.barrier.keyring().map_err(|error| failed(error.into()))?;
    let format = keyward_state::format::load(&keys, &reader).map_err(|error| failed(error.into()))?;
    format::write(&reader, &keys, format, app.barrier.now(), out)
}

impl Download {
    /// Returns the next part of the file (about 1 MiB), or `None` when it is complete.
    ///
    /// # Errors
    /// The backup failed or was cancelled. The bytes returned so far are not a valid backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BackupError> {
        if let Some(part) = self.parts.recv().await {
            self.thread.unpark();
            return Ok(Some(part));
        }

        if let Some(outcome) = self.outcome.take() {
            self.summary = Some(outcome.await.map_err(io::Error::other)??);
        }
        if self.summary.is_none() {
            return Err(cancelled("it failed earlier").into());
        }
        Ok(None)
    }

    /// Returns the summary once the backup is complete.
    pub fn summary(&self) -> Option<&Summary> {
        self.summary.as_ref()
    }
}

/// Writer that sends its buffer on each flush and sleeps in between to leave CPU and disk to clients.
struct ThrottledWriter {
    app: Arc<App>,
    sender: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
    /// Start of work on the current part.
    since: Instant,
    /// The last applied entry at the previous flush.
    applied: Option<u64>,
    wal_before: u64,
}

impl ThrottledWriter {
    /// Returns the growth of the write-ahead log, or an error if the backup must be cancelled.
    fn check(&self) -> io::Result<u64> {
        let grown = self.app.store.wal_bytes().saturating_sub(self.wal_before);
        if self.app.barrier.is_sealed() {
            return Err(cancelled("the node was sealed or is stopping"));
        }
        if grown > WAL_BYTES_MAX || (grown > MARGIN_BYTES && !self.app.barrier.node().has_room(MARGIN_BYTES)?) {
            return Err(cancelled(&format!(
                "writes since its start take {} MiB of disk; free space, or use a faster destination",
                grown >> 20
            )));
        }
        Ok(grown)
    }
}

impl Write for ThrottledWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.buffer.write(data)
    }

    #[expect(clippy::disallowed_methods, reason = "the sleep throttles the backup thread")]
    fn flush(&mut self) -> io::Result<()> {
        let worked = self.since.elapsed();
        let waiting = Instant::now();
        let mut part = Bytes::copy_from_slice(&self.buffer);
        self.buffer.clear();

        let grown = loop {
            let grown = self.check()?;
            match self.sender.try_send(part) {
                Ok(()) => break grown,
                Err(TrySendError::Closed(_)) => return Err(cancelled("its receiver disconnected")),
                Err(_) if waiting.elapsed() > STALL_MAX => return Err(cancelled("its receiver stalled")),
                Err(TrySendError::Full(back)) => part = back,
            }
            thread::park_timeout(CHECK_INTERVAL);
        };

        let applied = self.app.barrier.node().status().applied;
        if std::mem::replace(&mut self.applied, applied) != applied && grown < WAL_UNTHROTTLED_BYTES {
            thread::sleep((worked * SLEEP_FACTOR).min(SLEEP_MAX));
        }
        self.since = Instant::now();
        Ok(())
    }
}

fn cancelled(why: &str) -> io::Error {
    io::Error::other(format!("the backup was cancelled: {why}"))
}

/// Limits the number of concurrent backups.
struct BackupPermits(Arc<Semaphore>);

impl Default for BackupPermits {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CONCURRENT_BACKUPS_MAX)))
    }
}

impl NodeState for BackupPermits {}
