//! The plain stream: every record of this node's audit once more, one a line, in a file that only grows or on standard output,
//! for whatever ships logs. The audit files themselves are filled with zeros ahead of the records, and their size says nothing.
//!
//! A thread of its own reads the audit files behind those who write them, so that no request waits for it. What is not on
//! the disk there is not in the stream either. Where the stream stands is kept beside the audit files; a file says it
//! itself, to the byte.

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

/// How often the stream looks for new records.
const EVERY: Duration = Duration::from_millis(200);
/// How often it is kept where the stream stands: after a crash, standard output gets again what it got since.
const KEEP_EVERY: Duration = Duration::from_secs(5);
/// How often the log says that the stream cannot be written.
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);
/// How long a stop waits for the stream to have everything.
const FINISH_MAX: Duration = Duration::from_secs(5);
/// What is written at a time, in bytes, give or take a record.
const PIECE_BYTES: usize = 256 << 10;
/// Beside the audit files: where the stream stands.
const PLACE: &str = "stream.place";

/// The plain stream of a node.
#[derive(Debug)]
pub struct AuditStream {
    shared: Arc<Shared>,
    journal: Arc<Journal>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// What the thread and the others know.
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

/// A record's place: the last one that the stream has. Streams of one node sort as its incarnations do.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Place {
    stream: String,
    seq: u64,
}

impl AuditStream {
    /// Starts the stream that the configuration names, if it names one. It goes on where it ended; the first time, with what
    /// is recorded from now on.
    ///
    /// # Errors
    /// There is no thread to be had. A file that cannot be written is none: the log says so, and it is tried again.
    pub fn start(config: &Config, journal: &Arc<Journal>) -> io::Result<Option<Self>> {
        let Some(path) = &config.audit.stream else { return Ok(None) };
        let shared = Arc::new(Shared::default());
        let folder = config.data.join("audit");
        let mut writer = Writer::new(folder, path, Arc::clone(journal), Arc::clone(&shared));
        let thread = std::thread::Builder::new().name("audit-stream".into()).spawn(move || writer.run())?;
        Ok(Some(Self { shared, journal: Arc::clone(journal), thread: Mutex::new(Some(thread)) }))
    }

    /// How many records the stream does not have yet.
    pub fn behind(&self) -> u64 {
        self.journal.head().0.saturating_sub(self.shared.written.load(Ordering::Relaxed))
    }

    /// Ends the stream when it has every record, or has not got there in [`FINISH_MAX`]: the next start goes on.
    pub fn finish(&self) {
        self.shared.set(Phase::Finishing);
        let phase = self.shared.lock();
        let waited = self.shared.changed.wait_timeout_while(phase, FINISH_MAX, |phase| *phase != Phase::Ended);
        let ended = *waited.unwrap_or_else(PoisonError::into_inner).0 == Phase::Ended;
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        match thread {
            Some(thread) if ended => drop(thread.join()),
            // It hangs in a write: whoever should read does not.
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

/// What the thread works with.
struct Writer {
    folder: PathBuf,
    journal: Arc<Journal>,
    shared: Arc<Shared>,
    target: Target,
    /// Made when it is known where the stream stands.
    follower: Option<Follower>,
    kept: Option<Place>,
    kept_at: Instant,
    /// The last try to keep it went well.
    keeps: bool,
    /// When the log last said that nothing can be written.
    complained: Option<Instant>,
    /// The last record before this start.
    first_head: u64,
}

impl Writer {
    fn new(folder: PathBuf, path: &Path, journal: Arc<Journal>, shared: Arc<Shared>) -> Self {
        let first_head = journal.head().0;
        shared.written.store(first_head, Ordering::Relaxed);
        let now = Instant::now();
        let target = Target::new(path);
        Self {
            folder,
            journal,
            shared,
            target,
            follower: None,
            kept: None,
            kept_at: now,
            keeps: true,
            complained: None,
            first_head,
        }
    }

    fn run(&mut self) {
        loop {
            // Looked at before the records: what was there when the stop began is written.
            let phase = *self.shared.lock();
            let done = self.turn();
            self.tell(&done);
            if phase == Phase::Finishing {
                self.keep();
                self.shared.set(Phase::Ended);
                return;
            }
            if self.kept_at.elapsed() >= KEEP_EVERY {
                self.keep();
            }
            let phase = self.shared.lock();
            drop(self.shared.changed.wait_timeout_while(phase, EVERY, |phase| *phase == Phase::Running));
        }
    }

    /// Writes every record that is there now.
    fn turn(&mut self) -> io::Result<()> {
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
        // A power cut must not take from the audit what the stream told already.
        self.journal.sync().map_err(io::Error::other)?;
        loop {
            let until = if is_current(follower) { head } else { u64::MAX };
            let nothing = match follower.next(until)? {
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
            if nothing || self.target.waiting() >= PIECE_BYTES {
                self.target.flush()?;
                if is_current(follower) {
                    self.shared.written.store(follower.last(), Ordering::Relaxed);
                }
            }
            if nothing && is_current(follower) {
                return Ok(());
            }
            if nothing {
                // The node's stream before this incarnation has come to its end.
                *follower = Follower::after(&self.folder, self.journal.stream(), 0);
            }
        }
    }

    /// Finds where the stream stands: by the file itself, or where that says nothing, by what was kept.
    fn resume(&mut self) -> io::Result<Follower> {
        let kept: Option<Place> =
            std::fs::read(self.folder.join(PLACE)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let own = |place: &Place| node_of(&place.stream) == node_of(self.journal.stream());
        let place = self.target.last()?.into_iter().chain(kept).filter(own).max();
        let mut place = place.unwrap_or_else(|| Place { stream: self.journal.stream().into(), seq: self.first_head });
        if place.stream == self.journal.stream() && place.seq > self.first_head {
            tracing::warn!(
                stream = place.seq,
                audit = self.first_head,
                "the audit stream has records that the audit does not: is the data folder an older copy?"
            );
            place.seq = self.first_head;
        }
        Ok(Follower::after(&self.folder, &place.stream, place.seq))
    }

    /// Keeps where the stream stands, once what it has is on the disk.
    fn keep(&mut self) {
        self.kept_at = Instant::now();
        let Some(follower) = self.follower.as_ref().filter(|_| self.target.waiting() == 0) else { return };
        let place = Place { stream: follower.stream().to_owned(), seq: follower.last() };
        if self.kept.as_ref() == Some(&place) {
            return;
        }
        let kept = self.target.sync().and_then(|()| {
            let text = serde_json::to_vec(&place).map_err(io::Error::other)?;
            write_private(&self.folder.join(PLACE), &text)
        });
        match kept {
            Ok(()) => (self.kept, self.keeps) = (Some(place), true),
            Err(error) => {
                if std::mem::take(&mut self.keeps) {
                    tracing::warn!(error = %error, "it cannot be kept where the audit stream stands: a crash may repeat records");
                }
            }
        }
    }

    fn tell(&mut self, done: &io::Result<()>) {
        match done {
            Ok(()) => {
                if self.complained.take().is_some() {
                    tracing::info!("the audit stream is written again");
                }
            }
            Err(error) if self.complained.is_none_or(|last| last.elapsed() >= COMPLAIN_EVERY) => {
                self.complained = Some(Instant::now());
                let behind = self.journal.head().0.saturating_sub(self.shared.written.load(Ordering::Relaxed));
                tracing::error!(error = %error, behind, "the audit stream cannot be written; requests go on, and it catches up later");
            }
            Err(_) => {}
        }
    }
}

/// The node that a stream is of.
fn node_of(stream: &str) -> &str {
    stream.rsplit_once('-').map_or(stream, |(node, _)| node)
}

#[cfg(test)]
mod tests;
