//! The barrier: what stands between plaintext and the replicated rows.
//!
//! Reads open rows; writes decide, seal and propose. Deciding happens under one lock, on the newest state there is:
//! the rows of the state, with the rows of commands still under way laid over them. Since the order in which
//! commands are enqueued under that lock is their order in the log, each command can name the state sum that it will
//! find, and apply needs neither keys nor judgement. A command that finds another state changes nothing; then the
//! overlay is dropped and the decision made anew.

use std::cell::OnceCell;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyward_crypto::Keyring;
use keyward_model::{Change, Clock, Command, Entropy, Id, Outcome, StateSum, Table, Timestamp, VersionBlob};
use keyward_raft::Node;
use keyward_storage::{Reader, Store};
use tokio::sync::Notify;

use crate::draft::{Draft, Opened, open};
use crate::error::{StateError, integrity, storage, submit};
use crate::generations::Generations;
use crate::keys::{KeySlot, Keys};
use crate::pipeline::{Pipeline, Seen, UnderWay, came_true};
use crate::seal::{self, OpenedKeys};
use crate::thread_reader::ThreadReader;

/// How often a decision is made anew before the caller is told to come back.
const ATTEMPTS_MAX: usize = 8;

/// Sealed reads and writes over the replicated state.
pub struct Barrier {
    node: Node,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    keys: Arc<KeySlot>,
    /// The second at which the keys last went, or the barrier was made.
    sealed_s: AtomicI64,
    pipeline: Mutex<Pipeline>,
    pub(crate) drained: Notify,
    generations: Arc<Generations>,
}

/// How far stamps are followed before this node's clock, in seconds: as far as clocks of members may differ when they join.
const AHEAD_MAX_S: i64 = 300;

/// Proof that a command with its audit intent is committed and applied. Only [`Barrier::write`] makes one.
#[derive(Debug)]
pub struct Committed(());

impl Barrier {
    /// A barrier over a running node, with the place where its observer finds the keys.
    pub fn new(
        node: Node,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        generations: Arc<Generations>,
        keys: Arc<KeySlot>,
    ) -> Self {
        let sealed_s = AtomicI64::new(clock.now().seconds());
        Self { node, clock, entropy, keys, sealed_s, pipeline: Mutex::default(), drained: Notify::new(), generations }
    }

    /// The node below.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The clock, for what goes on by itself.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// The time. Rows that have a time are judged by [`Barrier::judged_at`].
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// The source of randomness.
    pub fn entropy(&self) -> &dyn Entropy {
        &*self.entropy
    }

    /// The keyring, while unsealed.
    ///
    /// # Errors
    /// [`StateError::Sealed`].
    pub fn keyring(&self) -> Result<Arc<Keys>, StateError> {
        self.keys.load().ok_or(StateError::Sealed)
    }

    /// Whether the keys are absent.
    pub fn is_sealed(&self) -> bool {
        self.keys.is_empty()
    }

    /// Since when they are absent, to the second: since the start, or since they were taken away.
    pub fn sealed_since(&self) -> Option<Timestamp> {
        self.is_sealed().then(|| Timestamp(0).plus_seconds(self.sealed_s.load(Ordering::Acquire)))
    }

    /// Puts the keys in place: the node can open and seal from now on. Should the keyring have been rotated since they were
    /// opened, the one that stands in `store` takes their place.
    ///
    /// # Errors
    /// The state cannot be read, or its keyring does not open: nothing is in place then.
    pub fn unseal(&self, opened: OpenedKeys, store: &Store) -> Result<(), StateError> {
        self.keys.fill(opened);
        let followed = self.follow(store);
        if followed.is_err() {
            self.keys.clear();
        }
        self.generations.all();
        followed
    }

    /// Opens the keyring that stands in `store`, where the node is unsealed and there is one.
    fn follow(&self, store: &Store) -> Result<(), StateError> {
        match seal::keyring_row(&store.reader().map_err(storage)?)? {
            Some(sealed) => self.keys.follow(&sealed).map_err(integrity),
            None => Ok(()),
        }
    }

    /// Takes the keys away. Requests under way finish with the copy they hold, which is wiped with the last of them.
    pub fn seal(&self) {
        if !self.is_sealed() {
            self.sealed_s.store(self.now().seconds(), Ordering::Release);
        }
        self.keys.clear();
        self.generations.all();
    }

    /// Counters for those who keep opened copies.
    pub fn generations(&self) -> &Arc<Generations> {
        &self.generations
    }

    /// Reads and opens one row as it is in the state.
    ///
    /// # Errors
    /// Sealed, or the row does not open.
    pub fn read(&self, reader: &Reader, table: Table, key: &[u8]) -> Result<Option<Opened>, StateError> {
        let keyring = self.keyring()?;
        reader.row(table, key).map_err(storage)?.map(|row| open(&keyring, table, &row)).transpose()
    }

    /// Decides and writes. `decide` sees the newest state through the [`Draft`] and says what to change; it runs again
    /// if the state moved under it. `intent` is the audit record that travels with the command, made once it is decided what
    /// to change: it may say the number of a new version.
    ///
    /// Without a change nothing is proposed, and the second part is `None`. Such an answer, and a refusal, wait for the
    /// commands under way that `decide` saw: nobody is told what a crash could undo, or a read could contradict.
    ///
    /// # Errors
    /// What `decide` refuses; sealed; no leader; the disk is full; or an outcome that is not known.
    pub async fn write<T, E: From<StateError>>(
        self: &Arc<Self>,
        thread: &ThreadReader,
        request: Id,
        intent: &dyn Fn() -> Vec<u8>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<(T, Option<Committed>), E> {
        for _ in 0..ATTEMPTS_MAX {
            let keyring = self.keyring()?;
            let (decided, under_way) = match self.propose(&keyring, thread, request, intent, &mut decide)? {
                Proposal::NotYet => {
                    self.while_leading(self.until_drained()).await?;
                    continue;
                }
                Proposal::Nothing(decided, seen) => {
                    if self.while_leading(came_true(seen)).await? {
                        return decided.map(|decided| (decided, None));
                    }
                    continue;
                }
                Proposal::UnderWay(decided, under_way) => (decided, under_way),
            };
            match under_way.land().await {
                Ok(Outcome::Done) => return Ok((decided, Some(Committed(())))),
                Ok(Outcome::Stale) => {}
                Err(error) => return Err(submit(&error).into()),
            }
        }
        Err(StateError::Busy("the state changed too often while this was decided; try again".into()).into())
    }

    /// The synchronous half of a write: everything under the lock, nothing awaited.
    fn propose<T, E: From<StateError>>(
        self: &Arc<Self>,
        keyring: &Keyring,
        thread: &ThreadReader,
        request: Id,
        intent: &dyn Fn() -> Vec<u8>,
        decide: &mut impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<Proposal<T, E>, E> {
        let Some(mut pipeline) = self.settled_pipeline() else { return Ok(Proposal::NotYet) };
        let (before, at) = self.prepare(&mut pipeline, thread)?;
        let mut draft = Draft {
            keyring,
            entropy: &*self.entropy,
            thread,
            reader: OnceCell::new(),
            next_blob: pipeline.next_blob.unwrap_or(1),
            pipeline: &pipeline,
            touched: Vec::new(),
            changes: Vec::new(),
            bytes: 0,
            bytes_max: self.node.command_bytes_max(),
            sum: before,
            generations: &self.generations,
            node: self.node.id(),
            at,
        };
        let decided = decide(&mut draft);
        let Draft { touched, changes, sum, next_blob, .. } = draft;
        let decided = match decided {
            Ok(decided) if !changes.is_empty() => decided,
            nothing => return Ok(Proposal::Nothing(nothing, pipeline.newest_under_way())),
        };
        let added = changes.iter().filter_map(|change| match change {
            Change::AddVersion { id, blob } => Some((*id, blob.clone())),
            _ => None,
        });
        let added: Vec<(u64, VersionBlob)> = added.collect();
        let command = Command { request, at, before, signature: keyring.sign_sum(sum), changes, intent: intent() };
        let ticket = self.node.enqueue_for(thread.arrivals(), command, sum).map_err(|error| submit(&error))?;
        let cargo = pipeline.enqueued(touched, added, sum, next_blob);
        drop(pipeline);
        Ok(Proposal::UnderWay(decided, UnderWay::new(Arc::clone(self), ticket, cargo)))
    }

    /// How many commands are under way, and how many rows of `table` they touch.
    pub fn under_way(&self, table: Table) -> (usize, usize) {
        let pipeline = self.lock();
        (pipeline.in_flight, pipeline.overlay.count(table))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Pipeline> {
        // A panic aborts the process in release builds; in tests the state under the lock is still consistent enough.
        self.pipeline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The pipeline, unless commands that missed their state, or are of another term, are still under way.
    fn settled_pipeline(&self) -> Option<MutexGuard<'_, Pipeline>> {
        let mut pipeline = self.lock();
        // Another node may have led in between.
        let term = self.node.settled_term().unwrap_or_default();
        pipeline.stale |= std::mem::replace(&mut pipeline.term, term) != term;
        if pipeline.stale {
            if pipeline.in_flight > 0 {
                return None;
            }
            pipeline.forget();
        }
        Some(pipeline)
    }

    /// Waits for commands under way. They may wait for space here, while another node leads and has gone on.
    async fn while_leading<T>(&self, landing: impl Future<Output = T>) -> Result<T, StateError> {
        let mut leadership = self.node.leadership();
        tokio::select! {
            biased;
            landed = landing => Ok(landed),
            _ = leadership.wait_for(|now| !now.leads) => Err(StateError::NotLeader),
        }
    }

    async fn until_drained(&self) {
        let notified = self.drained.notified();
        let draining = {
            let pipeline = self.lock();
            pipeline.stale && pipeline.in_flight > 0
        };
        if draining {
            notified.await;
        }
    }

    /// The moment by which rows are judged that have a time: whether a token has ended, whether a version's deletion is due.
    /// This node's clock, or the newest stamp of the state where that lies ahead: what had ended when the newest write was
    /// decided has ended for whoever reads that write. By more than [`AHEAD_MAX_S`] no stamp is followed. So what takes effect
    /// at once must not lean on its stamp: it says that it is done (`Deletion::Done`, `Token::REVOKED`, a row that is gone).
    pub fn judged_at(&self) -> Timestamp {
        following(self.generations.newest(), self.clock.now())
    }

    fn prepare(&self, pipeline: &mut Pipeline, thread: &ThreadReader) -> Result<(StateSum, Timestamp), StateError> {
        let before = match pipeline.sum {
            Some(sum) => sum,
            None => {
                let sum = thread.reader().meta().map_err(storage)?.sum;
                // An entry may be applied and not counted yet: no thread shall decide on the state before it.
                self.generations.advance();
                *pipeline.sum.insert(sum)
            }
        };
        if pipeline.next_blob.is_none() {
            pipeline.next_blob = Some(thread.reader().meta().map_err(storage)?.last_version + 1);
        }
        pipeline.last = following(pipeline.last.max(self.generations.newest()), self.clock.now());
        Ok((before, pipeline.last))
    }
}

impl std::fmt::Debug for Barrier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Barrier").field("sealed", &self.is_sealed()).finish_non_exhaustive()
    }
}

/// What became of the synchronous half of a write.
enum Proposal<T, E> {
    /// Commands that missed their state are still under way: wait for them.
    NotYet,
    /// Refused, or nothing to change; with what was under way when that was decided.
    Nothing(Result<T, E>, Option<Seen>),
    /// Decided and enqueued.
    UnderWay(T, UnderWay),
}

/// The time after a stamp, by a node's clock: not before the stamp, so that time does not go back within the log, unless the
/// stamp lies ahead by more than [`AHEAD_MAX_S`]. Then time goes back to that: a clock that was wrong by a year must not be
/// right for a year, and what is made meanwhile would live for a year too long.
fn following(stamp: Timestamp, clock: Timestamp) -> Timestamp {
    clock.max(stamp.min(clock.plus_seconds(AHEAD_MAX_S)))
}
