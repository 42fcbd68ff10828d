//! The plain audit stream: a copy of this node's audit records for log shippers, one per line, appended to a file or
//! standard output. The audit files themselves are preallocated with zeros, so their size is meaningless.
//!
//! A dedicated thread tails the audit files, so no request waits for it. Only durable records are streamed. The
//! stream's position is saved next to the audit files; a target file also gives it, to the byte.

mod target;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use keyward_audit::Journal;
use keyward_audit::follow::{Follower, Next};
use serde::{Deserialize, Serialize};

use keyward_node::config::Config;
use keyward_node::files::write_private;
pub use target::STDOUT;
use target::Target;

/// Interval between polls for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between saves of the position. After a crash, standard output repeats the records since the last save.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between log messages while the stream cannot be written.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long shutdown waits for the stream to catch up.
const FINISH_MAX: Duration = Duration::from_secs(5);
/// Approximate bytes per write.
const CHUNK_BYTES: usize = 256 << 10;
/// The file, next to the audit files, that holds the stream's position.
const POSITION_FILE: &str = "stream.place";

/// The plain stream of a node.
#[derive(Debug)]
pub struct AuditStream {
    shared: Arc<Shared>,
    journal: Arc<Journal>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// State shared with the writer thread.
#[derive(Debug, Default)]
struct Shared {
    /// `seq` of the last record of the journal's stream that was written.
    written: AtomicU64,
    phase: Mutex<Phase>,
    changed: Condvar,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Phase {
    #[default]
    Running,
    Finishing,
    Ended,
}

/// The position of the last streamed record. The streams of one node sort in the order of its incarnations.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct StreamPosition {
    stream: String,
    seq: u64,
}

impl AuditStream {
    /// Starts the stream, if one is configured. It resumes at its last position; the first time, it starts with new
    /// records.
    ///
    /// # Errors
    /// The thread cannot be spawned. An unwritable file is not an error: it is logged and retried.
    pub fn start(config: &Config, journal: &Arc<Journal>) -> io::Result<Option<Self>> {
        let Some(path) = &config.audit.stream else { return Ok(None) };
        let shared = Arc::new(Shared::default());
        let dir = config.data.join("audit");
        let mut writer = Writer::new(dir, path, Arc::clone(journal), Arc::clone(&shared));
        let thread = std::thread::Builder::new().name("audit-stream".into()).spawn(move || writer.run())?;
        Ok(Some(Self { shared, journal: Arc::clone(journal), thread: Mutex::new(Some(thread)) }))
    }

    /// Returns the number of records not yet streamed.
    pub fn behind(&self) -> u64 {
        self.journal.head().0.saturating_sub(self.shared.written.load(Ordering::Relaxed))
    }

    /// Stops the stream once it has caught up, or after [`FINISH_MAX`]. The next start streams the rest.
    pub fn finish(&self) {
        self.shared.set(Phase::Finishing);
        let phase = self.shared.lock();
        let waited = self.shared.changed.wait_timeout_while(phase, FINISH_MAX, |phase| *phase != Phase::Ended);
        let ended = *waited.unwrap_or_else(PoisonError::into_inner).0 == Phase::Ended;
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        match thread {
            Some(thread) if ended => drop(thread.join()),
            // The thread is blocked in a write because the consumer is not reading.
            _ => tracing::warn!(behind = self.behind(), "the audit stream lacks records: the next start adds them"),
        }
    }
}

impl Drop for AuditStream {
    /// A start that failed leaves no thread behind.
    fn drop(&mut self) {
        self.shared.set(Phase::Finishing);
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, Phase> {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, phase: Phase) {
        *self.lock() = phase;
        self.changed.notify_all();
    }
}

/// The state of the writer thread.
struct Writer {
    dir: PathBuf,
    journal: Arc<Journal>,
    shared: Arc<Shared>,
    target: Target,
    /// Created once the position is known.
    follower: Option<Follower>,
    saved: Option<StreamPosition>,
    saved_at: Instant,
    /// Whether the last save succeeded.
    last_save_ok: bool,
    /// When a write error was last logged.
    error_logged_at: Option<Instant>,
    /// The last record before this start.
    first_head: u64,
}

impl Writer {
    fn new(dir: PathBuf, path: &Path, journal: Arc<Journal>, shared: Arc<Shared>) -> Self {
        let first_head = journal.head().0;
        shared.written.store(first_head, Ordering::Relaxed);
        let now = Instant::now();
        let target = Target::new(path);
        Self {
            dir,
            journal,
            shared,
            target,
            follower: None,
            saved: None,
            saved_at: now,
            last_save_ok: true,
            error_logged_at: None,
            first_head,
        }
    }

    fn run(&mut self) {
        loop {
            // Read the phase first, so that all records from before the shutdown are written.
            let phase = *self.shared.lock();
            let done = self.write_available();
            self.log_result(&done);
            if phase == Phase::Finishing {
                self.save_position();
                self.shared.set(Phase::Ended);
                return;
            }
            if self.saved_at.elapsed() >= SAVE_INTERVAL {
                self.save_position();
            }
            let phase = self.shared.lock();
            drop(self.shared.changed.wait_timeout_while(phase, POLL_INTERVAL, |phase| *phase == Phase::Running));
        }
    }

    /// Writes all available records.
    fn write_available(&mut self) -> io::Result<()> {
        self.target.open()?;
        if self.follower.is_none() {
            let follower = self.resume()?;
            let known = if follower.stream() == self.journal.stream() { follower.last() } else { 0 };
            self.shared.written.store(known, Ordering::Relaxed);
            self.follower = Some(follower);
        }
        let Some(follower) = &mut self.follower else { return Ok(()) };
        let is_current = |follower: &Follower| follower.stream() == self.journal.stream();
        self.target.flush()?;
        let head = self.journal.head().0;
        if is_current(follower) && follower.last() >= head {
            self.shared.written.store(follower.last(), Ordering::Relaxed);
            return Ok(());
        }
        // Sync first, so that a power failure cannot lose records that were already streamed.
        self.journal.sync().map_err(io::Error::other)?;
        loop {
            let until = if is_current(follower) { head } else { u64::MAX };
            let at_end = match follower.next(until)? {
                Next::Record { line, .. } => {
                    self.target.push(line);
                    false
                }
                Next::Missing(first, last) => {
                    tracing::error!(first, last, "the audit stream lacks records: their file was moved away too early");
                    false
                }
                Next::Damaged(path, at) => {
                    tracing::error!(path = %path.display(), at, "the audit stream lacks a record: it is damaged");
                    false
                }
                Next::Nothing => true,
            };
            if at_end || self.target.buffered() >= CHUNK_BYTES {
                self.target.flush()?;
                if is_current(follower) {
                    self.shared.written.store(follower.last(), Ordering::Relaxed);
                }
            }
            if at_end && is_current(follower) {
                return Ok(());
            }
            if at_end {
                // The stream of the previous incarnation is finished.
                *follower = Follower::after(&self.dir, self.journal.stream(), 0);
            }
        }
    }

    /// Finds the position to resume at, from the target file or the saved position.
    fn resume(&mut self) -> io::Result<Follower> {
        let saved: Option<StreamPosition> =
            std::fs::read(self.dir.join(POSITION_FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let own = |position: &StreamPosition| node_of(&position.stream) == node_of(self.journal.stream());
        let position = self.target.last()?.into_iter().chain(saved).filter(own).max();
        let mut position =
            position.unwrap_or_else(|| StreamPosition { stream: self.journal.stream().into(), seq: self.first_head });
        if position.stream == self.journal.stream() && position.seq > self.first_head {
            tracing::warn!(
                stream = position.seq,
                audit = self.first_head,
                "the audit stream has records that the audit does not: is the data directory an older copy?"
            );
            position.seq = self.first_head;
        }
        Ok(Follower::after(&self.dir, &position.stream, position.seq))
    }

    /// Syncs the target, then saves the position.
    fn save_position(&mut self) {
        self.saved_at = Instant::now();
        let Some(follower) = self.follower.as_ref().filter(|_| self.target.buffered() == 0) else { return };
        let position = StreamPosition { stream: follower.stream().to_owned(), seq: follower.last() };
        if self.saved.as_ref() == Some(&position) {
            return;
        }
        let saved = self.target.sync().and_then(|()| {
            let text = serde_json::to_vec(&position).map_err(io::Error::other)?;
            write_private(&self.dir.join(POSITION_FILE), &text)
        });
        match saved {
            Ok(()) => (self.saved, self.last_save_ok) = (Some(position), true),
            Err(error) => {
                if std::mem::take(&mut self.last_save_ok) {
                    tracing::warn!(error = %error, "cannot save the position of the audit stream: a crash may repeat records");
                }
            }
        }
    }

    fn log_result(&mut self, done: &io::Result<()>) {
        match done {
            Ok(()) => {
                if self.error_logged_at.take().is_some() {
                    tracing::info!("the audit stream is written again");
                }
            }
            Err(error) if self.error_logged_at.is_none_or(|last| last.elapsed() >= ERROR_LOG_INTERVAL) => {
                self.error_logged_at = Some(Instant::now());
                let behind = self.journal.head().0.saturating_sub(self.shared.written.load(Ordering::Relaxed));
                tracing::error!(error = %error, behind, "the audit stream cannot be written; requests go on, and it catches up later");
            }
            Err(_) => {}
        }
    }
}

/// Returns the node part of a stream name.
fn node_of(stream: &str) -> &str {
    stream.rsplit_once('-').map_or(stream, |(node, _)| node)
}

#[cfg(test)]
mod tests;
