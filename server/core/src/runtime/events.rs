//! Recent changes for watchers, in log order.
//!
//! Each node sees every applied command on the writer thread ([`Events::on_applied`]) and buffers those with a
//! watchable audit event. A change has the same [`LogPosition`] on all nodes, so a watcher can resume on any of them.
//! The secret's path is encrypted in the command and decrypted for the first watcher ([`change`]).

pub mod change;

mod place;

use std::collections::{HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyward_model::{Change, Command, Outcome, Table};
use keyward_storage::Position;
use tokio::sync::watch;

use self::change::{Heard, Rows};
pub use self::place::{Place, tell_place};

/// Size of the buffer in bytes: roughly ten thousand changes.
const BYTES_MAX: usize = 8 << 20;
/// Most log entries scanned for changes at startup.
const RECALLED_MAX: u64 = 8192;
/// Entries per read; each may be a megabyte.
const RECALLED_PER_LOOK: u64 = 64;
/// Streams of one subject at once, on one node.
pub const STREAMS_MAX: usize = 5;
/// The audit event that makes watchers recheck their token.
const ENDS_TOKENS: &[u8] = b"TOKEN_REVOKED";

/// This node's recent changes and open streams.
#[derive(Debug)]
pub struct Events {
    memory: Mutex<Memory>,
    /// Notified on each change. Becomes true when the node stops.
    bell: watch::Sender<bool>,
    streams: Mutex<HashMap<Vec<u8>, usize>>,
}

#[derive(Debug, Default)]
struct Memory {
    changes: VecDeque<Arc<Heard>>,
    bytes: usize,
    /// All changes after this position are buffered; `None` before the first entry.
    after: Option<Place>,
    /// The end of the last applied entry.
    last: Option<Place>,
}

/// The changes after a position.
#[derive(Debug)]
pub struct News {
    /// The changes, in order.
    pub changes: Vec<Arc<Heard>>,
    /// The position to resume from.
    pub upto: Place,
    /// Whether changes may be missing because they are no longer buffered.
    pub gap: bool,
}

impl Default for Events {
    fn default() -> Self {
        Self { memory: Mutex::default(), bell: watch::Sender::new(false), streams: Mutex::default() }
    }
}

impl Events {
    /// Buffers the changes of one applied log entry.
    pub fn hear(&self, index: u64, commands: &[(Command, Outcome)]) {
        let done = commands.iter().map(|(command, outcome)| (command, *outcome == Outcome::Done));
        let (changes, ends_tokens) = heard(index, done);
        let rings = ends_tokens || commands.iter().any(|(command, _)| changes_policies(command)) || !changes.is_empty();
        self.memory().add(index, changes);
        if rings {
            self.bell.send_modify(|_| {});
        }
    }

    /// Fills the buffer at startup with the newest log entries up to index `applied`. The log has no command outcomes,
    /// so a command that was retried may be reported twice.
    ///
    /// # Errors
    /// The error of `read`, which returns the commands of a range of entries.
    pub fn recall<E>(
        &self,
        held: u64,
        mut read: impl FnMut(RangeInclusive<u64>) -> Result<Vec<(Position, Vec<Command>)>, E>,
    ) -> Result<(), E> {
        let (mut pieces, mut after, mut bytes) = (Vec::new(), held, 0);
        while after > 0 && held - after < RECALLED_MAX && bytes < BYTES_MAX {
            let entries = read(after.saturating_sub(RECALLED_PER_LOOK) + 1..=after)?;
            let Some((first, _)) = entries.first() else { break };
            after = first.index.saturating_sub(1);
            bytes += entries.iter().flat_map(|(_, commands)| commands).map(Command::size_hint).sum::<usize>();
            let changes = entries
                .iter()
                .flat_map(|(at, commands)| heard(at.index, commands.iter().map(|command| (command, true))).0);
            pieces.push(changes.collect::<Vec<_>>());
        }
        let mut memory = self.memory();
        let since = std::mem::take(&mut *memory);
        (memory.after, memory.last) = (Some(Place::end_of(after)), since.last.max(Some(Place::end_of(held))));
        pieces.into_iter().rev().flatten().map(Arc::new).chain(since.changes).for_each(|change| memory.put(change));
        Ok(())
    }

    /// Resets the buffer after a snapshot that includes all entries up to `index`.
    pub fn skip_to(&self, index: u64) {
        let place = Some(Place::end_of(index));
        *self.memory() = Memory { after: place, last: place, ..Memory::default() };
        self.bell.send_modify(|_| {});
    }

    /// Drops all changes when the node is sealed, and wakes the watchers.
    pub fn clear(&self) {
        let mut memory = self.memory();
        let last = memory.last;
        *memory = Memory { after: last, last, ..Memory::default() };
        drop(memory);
        self.bell.send_modify(|_| {});
    }

    /// Returns the position for a watcher that wants only future changes.
    pub fn now(&self) -> Place {
        self.memory().last.unwrap_or_default()
    }

    /// Returns up to `limit` changes after `position`.
    pub fn after(&self, place: Place, limit: usize) -> News {
        let memory = self.memory();
        let last = memory.last.unwrap_or_default();
        if memory.after.is_some_and(|after| place < after) || place > last {
            return News { changes: Vec::new(), upto: last, gap: true };
        }
        let from = memory.changes.partition_point(|change| change.place <= place);
        let changes: Vec<_> = memory.changes.range(from..).take(limit).cloned().collect();
        let upto = changes.last().filter(|_| changes.len() == limit).map_or(last, |change| change.place);
        News { changes, upto, gap: false }
    }

    /// Returns a receiver that is notified on each change and becomes true when the node stops.
    pub fn bell(&self) -> watch::Receiver<bool> {
        self.bell.subscribe()
    }

    /// Ends all streams: the node stops.
    pub fn stop(&self) {
        self.bell.send_replace(true);
    }

    /// Reserves a stream for `subject`. Returns `false` if it is at its limit.
    pub fn admit(&self, subject: &[u8]) -> bool {
        let mut streams = self.streams();
        let count = streams.entry(subject.to_vec()).or_default();
        let is_free = *count < STREAMS_MAX;
        *count += usize::from(is_free);
        is_free
    }

    /// Releases a stream of `subject`.
    pub fn leave(&self, subject: &[u8]) {
        let mut streams = self.streams();
        let left = streams.get_mut(subject).map_or(0, |count| {
            *count = count.saturating_sub(1);
            *count
        });
        if left == 0 {
            streams.remove(subject);
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn streams(&self) -> MutexGuard<'_, HashMap<Vec<u8>, usize>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    fn add(&mut self, index: u64, changes: Vec<Heard>) {
        self.after = self.after.or_else(|| index.checked_sub(1).map(Place::end_of));
        self.last = Some(Place::end_of(index));
        changes.into_iter().for_each(|change| self.put(Arc::new(change)));
    }

    fn put(&mut self, change: Arc<Heard>) {
        self.bytes += change.bytes();
        self.changes.push_back(change);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.changes.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.after = Some(oldest.place);
        }
    }
}

/// A changed ACL policy may end a stream.
fn changes_policies(command: &Command) -> bool {
    command.changes.iter().any(|change| matches!(change, Change::Put { table: Table::Policies, .. }))
}

/// Returns the watchable changes of an entry, and whether a token was revoked. Each command is paired with whether it
/// took effect.
fn heard<'a>(index: u64, commands: impl Iterator<Item = (&'a Command, bool)>) -> (Vec<Heard>, bool) {
    let (mut changes, mut ends_tokens, mut nth) = (Vec::new(), false, 0);
    for (command, is_done) in commands {
        let mut rows = None;
        for record in keyward_audit::intents(&command.intent) {
            // Count every record, so that positions match on nodes that run other releases.
            nth += 1;
            let Some(event) = keyward_audit::event_of(record).filter(|_| is_done) else { continue };
            ends_tokens |= event == ENDS_TOKENS;
            if change::is_watched(event) {
                let rows = rows.get_or_insert_with(|| Arc::new(Rows::of(command)));
                changes.push(Heard::new(Place { index, nth }, record, Arc::clone(rows)));
            }
        }
    }
    (changes, ends_tokens)
}

#[cfg(test)]
mod tests;
