//! Audit records of writes.
//!
//! The record is part of the Raft command and durable with it, so it is appended to the audit file without a flush.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyward_audit::{Batch, Journal, JournalError};
use keyward_model::event::LogPlace;
use sha2::Digest as _;

use crate::error::failure::Failure;
/// Records of applied commands that may wait for the audit file, in bytes: those of all the commands that a leader may have
/// taken before it hears that it must not, and more.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The records of applied commands on their way into the audit file. Their intents are durable in the log, so they are
/// appended without a flush, and what a full disk does not take now is kept and appended later.
pub struct Outcomes {
    journal: Arc<Journal>,
    failure: Arc<Failure>,
    batch: Mutex<Batch>,
    late: AtomicBool,
    /// While the node starts: what is applied then goes into the file afterwards, behind what a crash kept from it.
    held: AtomicBool,
    /// What the file had before.
    known: Known,
}

/// How far the file is that a start finds. WHY: the state may be behind it, and then entries are applied again.
struct Known {
    /// The last entry that a record names.
    last: u64,
    /// The records of that entry, if others of it may be missing.
    there: Vec<String>,
}

impl Known {
    /// How many of the entry `index`'s records, given by their intents, are in the file already.
    fn of<'a>(&self, index: u64, intents: impl Iterator<Item = &'a [u8]>) -> usize {
        if index != self.last || self.there.is_empty() {
            return if index <= self.last { usize::MAX } else { 0 };
        }
        let is_there =
            |intent: &[u8]| keyward_audit::id_of(intent).is_some_and(|id| self.there.iter().any(|known| known == id));
        intents.enumerate().filter(|(_, intent)| is_there(intent)).last().map_or(0, |(at, _)| at + 1)
    }
}

impl Outcomes {
    /// None yet, and none taken before [`Outcomes::open`]. `failure` is told when the journal takes nothing any more.
    pub fn new(journal: Arc<Journal>, failure: Arc<Failure>) -> Self {
        let batch = Mutex::new(journal.batch());
        let known = Known { last: journal.last_index(), there: journal.unfinished().to_vec() };
        Self { journal, failure, batch, late: AtomicBool::new(false), held: AtomicBool::new(true), known }
    }

    /// What is told when the node must stop.
    pub fn failure(&self) -> &Arc<Failure> {
        &self.failure
    }

    /// The first entry that the file may lack something of.
    pub fn first_missing(&self) -> u64 {
        self.known.last + u64::from(self.known.there.is_empty())
    }

    /// Adds to `batch` what the file lacks of an entry that the state held before the start. `carried` is what each of its
    /// commands carries.
    pub fn make_good<'a>(&self, batch: &mut Batch, place: LogPlace, carried: impl Iterator<Item = &'a [u8]> + Clone) {
        let intents = carried.flat_map(keyward_audit::intents);
        let known = self.known.of(place.index, intents.clone());
        for intent in intents.skip(known) {
            if batch.push_intent(intent, place).is_err() {
                tracing::error!(index = place.index, "a command carries an audit record that cannot be read");
            }
        }
    }

    /// The file has everything that the state held before the start. What was applied since follows, and from now on outcomes
    /// are recorded as they come.
    pub fn open(&self) {
        // Who records has the batch, too.
        let mut batch = self.lock();
        if !batch.is_empty() {
            self.append(&mut batch);
        }
        // Last: until then the log keeps all intents.
        self.held.store(false, Ordering::Release);
    }

    /// Makes the records of everything applied so far durable, before the log lets go of their intents. False if some are
    /// not in the file yet.
    ///
    /// # Errors
    /// [`JournalError::Fatal`].
    pub fn make_durable(&self) -> Result<bool, JournalError> {
        if self.held.load(Ordering::Acquire) || !self.flush() {
            return Ok(false);
        }
        self.journal.sync().map(|()| true)
    }

    /// The journal that they go to.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Records the commands of one log entry, as far as the file does not have them from before a start.
    pub fn record<'a>(&self, place: LogPlace, carried: impl Iterator<Item = &'a [u8]> + Clone) {
        let mut batch = self.lock();
        self.make_good(&mut batch, place, carried);
        // What waits already is tried again by a job, all at once: not with each entry.
        if !self.held.load(Ordering::Acquire) && !self.is_late() {
            self.append(&mut batch);
        }
    }

    /// As long as it is held, nothing that holds commands is applied.
    pub(crate) fn hold(&self) -> MutexGuard<'_, Batch> {
        self.lock()
    }

    /// Whether there is room for the records of one more entry: those that wait have to get into the file at some time.
    pub fn has_room(&self) -> bool {
        !self.is_late() || self.lock().size() <= WAITING_BYTES_MAX || self.flush()
    }

    /// Tries again to write what waits. Whether everything so far is in the file; while it is not, the node takes no new writes.
    pub fn flush(&self) -> bool {
        if !self.is_late() {
            return true;
        }
        self.append(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether some were not in the file when it was last tried.
    pub fn is_late(&self) -> bool {
        self.late.load(Ordering::Acquire)
    }

    fn append(&self, batch: &mut Batch) -> bool {
        let appended = self.journal.append_lazy(batch);
        let was_late = self.late.swap(appended.is_err(), Ordering::AcqRel);
        match &appended {
            Err(JournalError::Fatal(error)) => self.failure.stop(&format!("the audit journal takes nothing: {error}")),
            Err(error) if !was_late => tracing::warn!(
                error = %error,
                "records of writes wait for the audit file: this node takes no writes meanwhile, and follows others only a little way"
            ),
            Ok(()) if was_late => tracing::info!("the records of writes that waited are in the audit file"),
            Ok(()) | Err(_) => {}
        }
        appended.is_ok()
    }
}

impl std::fmt::Debug for Outcomes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Outcomes").field("late", &self.late).finish_non_exhaustive()
    }
}
