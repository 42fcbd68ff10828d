//! The on-disk journal of one stream. Records are linked, written atomically and durable before `append` returns.
//!
//! Writes happen under a short lock and flushes outside it, so flushes from several threads overlap; each covers
//! everything written before it started. A background thread zero-fills the segment ahead of the records, so that a
//! flush never waits for file system metadata. The filled space is also a reserve for when the disk is full.

mod disk;

mod recover;

mod filler;

mod rescue;

mod shared_flush;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use keyward_model::{Id, Timestamp};
use keyward_platform::private;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::chain::{CHECKPOINT_BYTES_MAX, Chain, LINK_BYTES_MAX, Signer};
use crate::checkpoint::{AuditKey, CHECKPOINT_EVENTS, SignedHead};
use crate::record::Batch;
use crate::tlog::{self, Trees, Witness};
pub(crate) use recover::hash_of;
pub use recover::{Truncation, segments};

use disk::{Disk, Segment, sync_dir};
use shared_flush::{FLUSHERS, Queue};
pub use shared_flush::{Flushed, SLOW_FLUSH};

/// Default segment size in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// When a record counts as written. There is no default, so the weaker mode must be chosen explicitly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Flushed to disk. Survives power loss.
    Fsync,
    /// Handed to the kernel. Survives a process crash but not a machine crash.
    Kernel,
}

/// Journal options.
#[derive(Debug)]
pub struct Options {
    /// A segment is rotated before it would exceed this size in bytes. [`SEGMENT_BYTES`] is a good default.
    pub segment_bytes: u64,
    /// When a record counts as written.
    pub durability: Durability,
    /// Signs the checkpoints.
    pub key: AuditKey,
}

/// Error opening or appending to a journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The disk is full. No part of the batch was written; it can be retried once there is space.
    #[error("no space left for the audit journal: free some and requests will be served again")]
    Full,
    /// A write or flush failed and the state on disk is unknown. The journal rejects all further appends and the node
    /// must stop.
    #[error("the audit journal could not be flushed ({0}): the node must stop; check the disk, then start it again")]
    Fatal(Arc<io::Error>),
    /// A file or directory could not be created or opened. No part of the batch was written.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A complete line is not the expected record: it was modified, or does not link to its predecessor. A new
    /// incarnation starts a separate stream next to the damaged one.
    #[error(
        "{path}: audit record at byte {at} is damaged: keep the file as evidence, run `keyward audit verify`; to continue with a new stream, raise the incarnation: `keyward operator repair -data=DIR new-audit-stream`"
    )]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Offset of the line in bytes.
        at: u64,
    },
    /// Another process has this journal open.
    #[error("{0}: another server uses this data directory: stop it first, or name another directory with --data")]
    InUse(PathBuf),
}

/// The audit journal of one node incarnation. Any number of threads may append.
#[derive(Debug)]
pub struct Journal {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    node: Id,
    truncation: Option<Truncation>,
    opened_at: u64,
    unfinished: Vec<String>,
    trees: Mutex<tlog::OpenStreams>,
    witness: Mutex<()>,
    /// Held for as long as the journal is open.
    _lock: File,
}

/// A per-thread file handle for flushing a segment.
///
/// Linux reports a failed write-back once per open file. With a shared handle, one thread could see the failure and
/// another a false success. With separate handles, each sees the failure.
#[derive(Debug)]
pub(crate) struct Flusher {
    segment: Arc<Segment>,
    file: File,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    signer: Signer,
    segment_bytes: u64,
    durability: Durability,
    disk: Disk,
    state: Mutex<State>,
    /// Signalled when the filler has work.
    work: Condvar,
    /// Signalled when the filler finishes a chunk.
    filled: Condvar,
    queue: Queue,
    poisoned: AtomicBool,
    /// See [`Journal::is_refusing`].
    refusing: AtomicBool,
    /// See [`Journal::durable`].
    durable: AtomicU64,
}

#[derive(Debug)]
struct State {
    chain: Chain,
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: u64,
    /// End of the allocated space. At least `end`; the bytes in between are zeros.
    filled: u64,
    /// The filler is writing zeros starting at `filled`; no other thread may write there.
    filling: bool,
    /// The filler hit a full disk. It retries after the next append.
    no_space: bool,
    /// The preallocated next segment and its zero-filled length.
    next: Option<(Segment, u64)>,
    /// Closed segments to truncate, with their final lengths.
    closed: Vec<(Arc<Segment>, u64)>,
    /// The segment is lost and not saved yet, so a record in it would reach no file.
    is_detached: bool,
    stop: bool,
}

/// Returns the stream name for `node`'s `incarnation`.
pub fn stream_name(node: Id, incarnation: u64) -> String {
    format!("{node}-{incarnation:04}")
}

impl Journal {
    /// Opens the journal of `node`'s `incarnation` in `dir`, creating the directory (mode 0700) if needed.
    ///
    /// An existing stream is continued. An incomplete tail left by an unclean shutdown was never acknowledged; it is
    /// truncated and reported by [`Journal::truncation`].
    ///
    /// # Errors
    /// [`JournalError::Damaged`] if an earlier record was modified, [`JournalError::InUse`], `Full` or `Io`.
    pub fn open(dir: &Path, node: Id, incarnation: u64, options: Options) -> Result<Self, JournalError> {
        let failed = |source| io_error(dir, source);
        private::create_dir(dir).map_err(failed)?;

        let stream = stream_name(node, incarnation);
        let lock = disk::lock(dir, &stream)?;
        let recovered = recover::recover(dir, &stream)?;
        let shared = Arc::new(Shared {
            dir: dir.to_path_buf(),
            signer: Signer { stream, node: node.to_uuid(), key: options.key },
            segment_bytes: options.segment_bytes,
            durability: options.durability,
            disk: Disk::default(),
            state: Mutex::new(State {
                chain: recovered.chain,
                segment: Arc::new(recovered.segment),
                end: recovered.end,
                filled: recovered.end,
                filling: false,
                no_space: false,
                next: None,
                closed: Vec::new(),
                is_detached: false,
                stop: false,
            }),
            work: Condvar::new(),
            filled: Condvar::new(),
            queue: Queue::default(),
            poisoned: AtomicBool::new(false),
            refusing: AtomicBool::new(false),
            durable: AtomicU64::new(0),
        });

        let thread = |name: &str| std::thread::Builder::new().name(name.into());
        let filler = Arc::clone(&shared);
        let mut threads = vec![thread("audit-fill").spawn(move || filler.fill_ahead()).map_err(failed)?];
        for number in 0..FLUSHERS {
            let flusher = Arc::clone(&shared);
            threads.push(thread("audit-flush").spawn(move || flusher.run_flusher(number)).map_err(failed)?);
        }

        let truncation = recovered.truncation;
        let unfinished = recovered.unfinished;
        let opened_at = recovered.chain.seq;
        let trees = Mutex::default();
        let witness = Mutex::default();
        Ok(Self { shared, threads, node, truncation, opened_at, unfinished, trees, witness, _lock: lock })
    }

    /// Locks the Merkle trees of this node's streams. Appends never wait for this lock.
    pub fn trees(&self) -> Trees<'_> {
        Trees::new(self, self.trees.lock())
    }

    /// Locks the checkpoints that this node has cosigned for others.
    pub fn witness(&self) -> Witness<'_> {
        Witness::new(self, self.witness.lock())
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.shared.dir
    }

    pub(crate) fn key(&self) -> &AuditKey {
        &self.shared.signer.key
    }

    /// An empty batch for this journal.
    pub fn batch(&self) -> Batch {
        Batch::new(self.node)
    }

    /// Appends the whole batch in order and clears it. On return, the records are as durable as [`Options::durability`]
    /// requires.
    ///
    /// # Errors
    /// [`JournalError`]. The batch is left intact, to be retried or cleared. After `Fatal`, its records may or may not
    /// be in the stream, and all further appends fail.
    pub fn append(&self, batch: &mut Batch) -> Result<(), JournalError> {
        if batch.is_empty() {
            return Ok(());
        }
        let last = self.shared.write(batch)?;
        if self.shared.durability == Durability::Fsync {
            self.shared.flush(batch)?;
            self.shared.durable.fetch_max(last, Ordering::Release);
        }
        batch.clear();
        Ok(())
    }

    /// Like [`Journal::append`], but a background thread flushes once for all waiting callers. The batch is empty on
    /// return; its records are durable when the returned future resolves.
    ///
    /// # Errors
    /// See [`Journal::append`].
    pub fn append_shared(&self, batch: &mut Batch) -> Result<Flushed, JournalError> {
        if batch.is_empty() {
            return Ok(self.shared.no_ticket());
        }
        self.shared.write(batch)?;
        batch.clear();
        Ok(match self.shared.durability {
            Durability::Fsync => self.shared.ticket(),
            Durability::Kernel => self.shared.no_ticket(),
        })
    }

    /// Like [`Journal::append`], but does not flush. For records that can be recovered from the replicated log after
    /// power loss (see [`Journal::last_index`]).
    ///
    /// # Errors
    /// See [`Journal::append`].
    pub fn append_lazy(&self, batch: &mut Batch) -> Result<(), JournalError> {
        if !batch.is_empty() {
            self.shared.write(batch)?;
            batch.clear();
        }
        Ok(())
    }

    /// Makes everything appended so far durable, regardless of the durability mode.
    ///
    /// # Errors
    /// [`JournalError::Fatal`].
    pub fn sync(&self) -> Result<(), JournalError> {
        self.shared.sync(|segment| self.shared.sync_segment(segment))
    }

    /// Returns whether an append or a probe has failed since the last successful [`Journal::probe`].
    pub fn is_refusing(&self) -> bool {
        self.shared.refusing.load(Ordering::Relaxed)
    }

    /// Updates [`Journal::is_refusing`] without a record: a node that reports bad health gets no more requests.
    pub fn probe(&self) {
        let state = self.shared.state.lock();
        let is_short = state.no_space || state.is_detached;
        drop(state);
        if is_short || self.is_refusing() {
            self.shared.refusing.store(!self.shared.make_room(), Ordering::Relaxed);
        }
    }

    /// Returns `seq` of the last record that is known to be on the disk; 0 before the first flush.
    pub fn durable(&self) -> u64 {
        self.shared.durable.load(Ordering::Acquire)
    }

    /// Returns `seq` of the last record, the segment that is being written, and the size of its records in bytes.
    pub fn tail(&self) -> (u64, PathBuf, u64) {
        let state = self.shared.state.lock();
        (state.chain.seq, state.segment.path.clone(), state.end)
    }

    /// Closes the segment before it is full. It is final once the next one has a record.
    ///
    /// # Errors
    /// See [`Journal::append`]. On a full disk the segment stays open, because its unused space is the reserve.
    pub fn close_segment(&self) -> Result<(), JournalError> {
        let mut state = self.shared.state.lock();
        self.shared.filled.wait_while(&mut state, |state| state.filling);
        self.shared.check_poison()?;

        if state.no_space || state.is_detached {
            return Err(JournalError::Full);
        }
        if state.end == 0 { Ok(()) } else { self.shared.rotate(&mut state) }
    }

    /// Writes a checkpoint if one is due at `now`.
    ///
    /// Call this every few seconds. Appends write checkpoints automatically, but the last records before an idle period
    /// rely on this call.
    ///
    /// # Errors
    /// See [`Journal::append`].
    pub fn checkpoint(&self, now: Timestamp) -> Result<(), JournalError> {
        self.checkpoint_if(now, |chain| chain.checkpoint_due(now))
    }

    /// Writes a final checkpoint covering all remaining events, before shutdown.
    ///
    /// # Errors
    /// See [`Journal::append`].
    pub fn last_checkpoint(&self, now: Timestamp) -> Result<(), JournalError> {
        self.checkpoint_if(now, |chain| chain.tree.count() > 0)
    }

    fn checkpoint_if(&self, now: Timestamp, is_due: impl Fn(&Chain) -> bool) -> Result<(), JournalError> {
        let mut state = self.shared.lock_with_space(0, 0)?;
        let mut chain = state.chain;
        if !is_due(&chain) {
            return Ok(());
        }
        chain.latest = chain.latest.max(now);
        let mut lines = Vec::new();
        chain.checkpoint(&self.shared.signer, &mut lines);
        self.shared.write_lines(&mut state, &chain, &lines)?;
        drop(state);
        if self.shared.durability == Durability::Fsync { self.sync() } else { Ok(()) }
    }

    /// Returns the highest Raft index in this stream, or 0. After a crash, later entries of the replicated log must be
    /// recorded again.
    pub fn last_index(&self) -> u64 {
        self.shared.state.lock().chain.last_index
    }

    /// Returns the IDs of the records for [`Journal::last_index`] if they ended the stream when it was opened, in which
    /// case other records for that index may be missing. Empty if another record followed them.
    pub fn unfinished(&self) -> &[String] {
        &self.unfinished
    }

    /// The name of the stream: `<node>-<incarnation>`.
    pub fn stream(&self) -> &str {
        &self.shared.signer.stream
    }

    /// Returns the public key that verifies the stream's checkpoints.
    pub fn public_key(&self) -> [u8; 32] {
        self.shared.signer.key.public()
    }

    /// `seq` and hash of the last record; 0 and the genesis if there is none.
    pub fn head(&self) -> (u64, [u8; 32]) {
        let chain = self.shared.state.lock().chain;
        (chain.seq, chain.hash)
    }

    /// Flushes the stream and returns its signed head for external storage, or `None` if there are no records.
    ///
    /// # Errors
    /// [`JournalError::Fatal`].
    pub fn signed_head(&self) -> Result<Option<SignedHead>, JournalError> {
        let (chain, segment) = {
            let state = self.shared.state.lock();
            (state.chain, Arc::clone(&state.segment))
        };
        if chain.seq == 0 {
            return Ok(None);
        }

        // A head stored elsewhere must not be lost locally. Earlier segments were flushed on rotation.
        self.shared.sync_segment(&segment)?;

        let signer = &self.shared.signer;
        let text = String::from_utf8_lossy(&chain.signed(signer)).into_owned();
        let stream = signer.stream.clone();
        let key = signer.key.public();
        Ok(Some(SignedHead { stream, seq: chain.seq, hash: chain.hash, key, text }))
    }

    /// Returns the stored hash of record `seq`, or `None` if there is no such record or its segment was moved away.
    ///
    /// # Errors
    /// [`JournalError::Io`].
    pub fn hash_of(&self, seq: u64) -> Result<Option<[u8; 32]>, JournalError> {
        let dir = &self.shared.dir;
        hash_of(dir, self.stream(), seq).map_err(|source| io_error(dir, source))
    }

    /// `seq` of the last record when the journal was opened.
    pub const fn opened_at(&self) -> u64 {
        self.opened_at
    }

    /// Returns the tail that was truncated when the journal was opened, if any.
    pub const fn truncation(&self) -> Option<&Truncation> {
        self.truncation.as_ref()
    }
}

impl Drop for Journal {
    /// Flushes the segment and truncates its zero padding.
    fn drop(&mut self) {
        self.shared.state.lock().stop = true;
        self.shared.work.notify_all();
        self.shared.queue.stop();
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }

        if !self.shared.poisoned.load(Ordering::Acquire) {
            let state = self.shared.state.lock();
            let segment = Arc::clone(&state.segment);
            let end = state.end;
            drop(state);
            // If this fails, the segment is truncated when it is next opened.
            drop(segment.file.set_len(end).and_then(|()| segment.file.sync_all()));
        }
    }
}

impl Shared {
    /// Links the batch and writes it, all or nothing. Returns `seq` of the last record.
    fn write(&self, batch: &mut Batch) -> Result<u64, JournalError> {
        self.try_write(batch).inspect_err(|_| self.refusing.store(true, Ordering::Relaxed))
    }

    fn try_write(&self, batch: &mut Batch) -> Result<u64, JournalError> {
        let mut state = self.lock_with_space(batch.pieces.bytes.len(), batch.len())?;
        let segment = &state.segment;
        if self.durability == Durability::Fsync
            && !batch.flusher.as_ref().is_some_and(|flusher| Arc::ptr_eq(&flusher.segment, segment))
        {
            // Opened before the write, so that no failure of its write-back is missed.
            let file = File::open(&segment.path).map_err(|source| io_error(&segment.path, source))?;
            batch.flusher = Some(Flusher { segment: Arc::clone(segment), file });
        }

        let mut chain = state.chain;
        batch.lines.clear();
        chain.link_all(&self.signer, &batch.pieces, &mut batch.lines);
        self.write_lines(&mut state, &chain, &batch.lines).map(|()| chain.seq)
    }

    /// Locks the state once there is space for `records` records totalling `bytes` before linking: the filler is not
    /// writing to that range, and the segment has been rotated if it would exceed its size.
    fn lock_with_space(&self, bytes: usize, records: usize) -> Result<MutexGuard<'_, State>, JournalError> {
        let stream = self.signer.stream.len();
        let checkpoints = records / CHECKPOINT_EVENTS as usize + 2;
        let bytes_max = bytes + records * (LINK_BYTES_MAX + stream) + checkpoints * (CHECKPOINT_BYTES_MAX + 2 * stream);

        let mut state = self.state.lock();
        loop {
            self.check_poison()?;
            if state.is_detached {
                return Err(JournalError::Full);
            }

            let end = state.end + bytes_max as u64;
            let full = state.end > 0 && end > self.segment_bytes;
            if state.filling && (full || end > state.filled) {
                self.filled.wait(&mut state);
            } else if full {
                self.rotate(&mut state)?;
            } else {
                return Ok(state);
            }
        }
    }

    /// Writes linked lines at the end of the segment and advances the chain. On error, both are unchanged.
    fn write_lines(&self, state: &mut State, chain: &Chain, lines: &[u8]) -> Result<(), JournalError> {
        if let Err((written, source)) = self.disk.write_all_at(&state.segment.file, lines, state.end) {
            return Err(self.undo(state, written, source));
        }
        state.chain = *chain;
        state.end += lines.len() as u64;
        state.filled = state.filled.max(state.end);
        if !state.filling && self.wants_filling(state) {
            state.no_space = false;
            self.work.notify_one();
        }
        Ok(())
    }

    /// Rolls back the `written` bytes of a batch that did not fit, so that no partial record remains.
    fn undo(&self, state: &mut State, written: u64, source: io::Error) -> JournalError {
        if !disk::is_full(&source) {
            return self.poison(source);
        }

        let zeros = written.min(state.filled - state.end);
        let restored = (self.disk)
            .write_zeros(&state.segment.file, state.end, state.end + zeros)
            .map_err(|(_, error)| error)
            .and_then(|()| if written > zeros { state.segment.file.set_len(state.filled) } else { Ok(()) });
        if let Err(error) = restored {
            return self.poison(error);
        }

        // Otherwise power loss could leave a page of this batch among the pages of the next.
        let flushed = if written > 0 { self.sync_segment(&state.segment) } else { Ok(()) };
        flushed.err().unwrap_or(JournalError::Full)
    }

    fn write_checkpoint(&self, state: &mut State) -> Result<(), JournalError> {
        let mut chain = state.chain;
        let mut lines = Vec::new();
        chain.checkpoint(&self.signer, &mut lines);
        self.write_lines(state, &chain, &lines)
    }

    /// Closes the segment with a checkpoint, so that each segment can be verified on its own, and starts the next.
    fn rotate(&self, state: &mut State) -> Result<(), JournalError> {
        self.write_checkpoint(state)?;

        // Lazily appended records must be durable along with those that follow them. Flushing here in every mode also
        // means that later flushes (to sign a head, for example) can ignore this segment.
        self.sync_segment(&state.segment)?;

        let path = self.dir.join(recover::segment_name(&self.signer.stream, state.chain.seq + 1));
        let (segment, filled) = match state.next.take() {
            Some((prepared, filled)) => (prepared.rename(&path)?, filled),
            None => (Segment::create(&path)?, 0),
        };
        sync_dir(&self.dir).map_err(|error| self.poison(error))?;

        let old = std::mem::replace(&mut state.segment, Arc::new(segment));
        let end = state.end;
        state.closed.push((old, end));
        state.end = 0;
        state.filled = filled;
        self.work.notify_one();
        Ok(())
    }

    /// Flushes the segment that the batch was written to, using the thread's own file handle.
    fn flush(&self, batch: &Batch) -> Result<(), JournalError> {
        match &batch.flusher {
            Some(flusher) => self.disk.flush(&flusher.file).map_err(|error| self.poison(error)),
            None => Ok(()),
        }
    }

    /// Makes all records durable with `flush`. Earlier segments were flushed on rotation.
    fn sync(&self, flush: impl FnOnce(&Segment) -> Result<(), JournalError>) -> Result<(), JournalError> {
        let (last, segment) = {
            let state = self.state.lock();
            (state.chain.seq, Arc::clone(&state.segment))
        };
        flush(&segment)?;
        self.durable.fetch_max(last, Ordering::Release);
        Ok(())
    }

    /// Flushes a segment using its shared file handle, one caller at a time (see [`Flusher`]).
    fn sync_segment(&self, segment: &Segment) -> Result<(), JournalError> {
        let guard = segment.flushing.lock();
        self.check_poison()?;
        let flushed = self.disk.flush(&segment.file).map_err(|error| self.poison(error));
        drop(guard);
        flushed
    }

    fn poison(&self, error: io::Error) -> JournalError {
        self.poisoned.store(true, Ordering::Release);
        self.work.notify_all();
        self.queue.notify();
        JournalError::Fatal(Arc::new(error))
    }

    fn check_poison(&self) -> Result<(), JournalError> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(JournalError::Fatal(Arc::new(io::Error::other("an earlier flush failed"))));
        }
        Ok(())
    }
}

fn io_error(path: &Path, source: io::Error) -> JournalError {
    if disk::is_full(&source) { JournalError::Full } else { JournalError::Io { path: path.to_path_buf(), source } }
}

#[cfg(test)]
mod tests;
