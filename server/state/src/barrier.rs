//! The barrier: the encryption layer between plaintext and the replicated rows.
//!
//! Reads decrypt rows. Writes compute their changes, encrypt them and propose them to Raft. Changes are computed under
//! one lock against the newest state: the applied rows, overlaid with the rows of in-flight commands. Commands enter
//! the log in the order they are enqueued under that lock, so each can name the state sum it expects, and applying it
//! needs neither keys nor business logic. A command that finds a different sum changes nothing; the overlay is then
//! dropped and the write is retried.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use keyward_model::{Change, Clock, Command, Entropy, Id, Outcome, StateSum, Table, TimeBudget, Timestamp};
use keyward_planted::{Bug, is_active};
use keyward_raft::{Node, SubmitError};
use keyward_storage::{Reader, Store};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::draft::{Draft, Opened, open};
use crate::error::{StateError, integrity, storage, submit};
use crate::format;
use crate::generations::Generations;
use crate::keys::{KeySlot, Keys, TenantKeySlot};
use crate::pipeline::{AddedBlobs, CommandCompletion, InFlight, Pipeline, was_applied};
use crate::seal::root::{ROTATION, RootRotation};
use crate::seal::{self, OpenedKeys};
use crate::tenant::directory::Record;
use crate::tenant::size::Allowance;
use crate::tenant::{Tenant, counts};
use crate::thread_reader::ThreadReader;

/// Maximum attempts at a write before the caller is asked to retry.
const ATTEMPTS_MAX: usize = 8;
/// How long a thread blocks for the lock. A plain write holds it for much less.
const LOCK_BLOCK_MAX: Duration = Duration::from_micros(500);
/// The interval at which a task then tries again, while its thread serves other requests.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Encrypted reads and writes over the rows of one tenant.
pub struct Barrier {
    pub(crate) shared: Arc<Shared>,
    tenant: Tenant,
    /// `None` for the tenant `default`, whose keys are those of the cluster.
    tenant_keys: Option<TenantKeySlot>,
    generations: Arc<Generations>,
}

/// The parts that the barriers of all tenants on a node share.
pub(crate) struct Shared {
    node: Node,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    keys: Arc<KeySlot>,
    /// When the barrier was last sealed, or else created, in Unix seconds.
    sealed_s: AtomicI64,
    pipeline: Mutex<Pipeline>,
    /// Set from a failed attempt to lock `pipeline` until the next successful one. It is only a hint.
    is_held_long: AtomicBool,
    pub(crate) drained: Notify,
}

/// Maximum seconds by which a log timestamp may move time ahead of this node's clock. Equals the clock skew allowed
/// when a member joins.
pub const AHEAD_MAX_S: i64 = 300;

/// Proof that a command and its audit intent are committed and applied. Only [`Barrier::write`] creates one.
#[derive(Debug)]
pub struct Committed(());

impl Barrier {
    /// Creates a barrier over a running node. `keys` is the slot shared with the node's observer.
    pub fn new(
        node: Node,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        generations: Arc<Generations>,
        keys: Arc<KeySlot>,
    ) -> Self {
        let sealed_s = AtomicI64::new(clock.now().seconds());
        let pipeline = Mutex::default();
        let is_held_long = AtomicBool::new(false);
        let shared = Shared { node, clock, entropy, keys, sealed_s, pipeline, is_held_long, drained: Notify::new() };
        Self { shared: Arc::new(shared), tenant: Tenant::DEFAULT, tenant_keys: None, generations }
    }

    /// Creates the barrier of another tenant. Its owner must keep its generations up to date.
    ///
    /// # Errors
    /// [`StateError::Sealed`].
    pub fn for_tenant(&self, record: &Record) -> Result<Self, StateError> {
        let cluster = self.cluster_keyring()?;
        Ok(Self {
            shared: Arc::clone(&self.shared),
            tenant: record.tenant,
            tenant_keys: Some(TenantKeySlot::new(&cluster, record.keys(&cluster))),
            generations: Arc::new(self.generations.for_tenant()),
        })
    }

    /// The tenant whose rows this barrier reads and writes.
    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Drops the keys of a tenant other than `default`. Its barrier can then neither read nor write.
    pub fn drop_tenant_keys(&self) {
        if let Some(keys) = &self.tenant_keys {
            keys.clear();
        }
    }

    /// The underlying Raft node.
    pub fn node(&self) -> &Node {
        &self.shared.node
    }

    /// The clock, for background tasks.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.shared.clock
    }

    /// A budget of `length` on this node's clock, which starts now.
    pub fn budget(&self, length: Duration) -> TimeBudget {
        TimeBudget::start(self.clock(), length)
    }

    /// Returns the local time, for comparisons with outside clocks. For expiry of rows, use [`Barrier::effective_now`].
    pub fn now(&self) -> Timestamp {
        self.shared.clock.now()
    }

    /// The source of randomness.
    pub fn entropy(&self) -> &dyn Entropy {
        &*self.shared.entropy
    }

    /// The tenant's keyring, while unsealed.
    ///
    /// # Errors
    /// [`StateError::Sealed`], or the tenant's keys were dropped.
    pub fn keyring(&self) -> Result<Arc<Keys>, StateError> {
        let cluster = self.cluster_keyring()?;
        match &self.tenant_keys {
            Some(keys) => keys.load(&cluster),
            None => Ok(cluster),
        }
    }

    /// The keyring of the tenant `default`, which also protects the records of the whole cluster.
    ///
    /// # Errors
    /// [`StateError::Sealed`].
    pub fn cluster_keyring(&self) -> Result<Arc<Keys>, StateError> {
        self.shared.keys.load().ok_or(StateError::Sealed)
    }

    /// Returns whether the barrier is sealed.
    pub fn is_sealed(&self) -> bool {
        self.shared.keys.is_empty()
    }

    /// Returns when the barrier was sealed, to the second: at startup or at the last seal. `None` while unsealed.
    pub fn sealed_since(&self) -> Option<Timestamp> {
        self.is_sealed().then(|| Timestamp(0).plus_seconds(self.shared.sealed_s.load(Ordering::Acquire)))
    }

    /// Installs the keys, so that the node can encrypt and decrypt. If the keyring was rotated since the keys were
    /// unwrapped, the keyring in `store` is loaded instead.
    ///
    /// # Errors
    /// The state cannot be read or its keyring cannot be decrypted. The barrier is then left sealed.
    pub fn unseal(&self, opened: OpenedKeys, store: &Store) -> Result<(), StateError> {
        self.shared.keys.fill(opened);
        let reloaded = self.reload_keyring(store);
        if reloaded.is_err() {
            self.shared.keys.clear();
        }
        self.generations.invalidate_all();
        reloaded
    }

    /// Loads the keyring from `store`, if the node is unsealed and a keyring is stored.
    fn reload_keyring(&self, store: &Store) -> Result<(), StateError> {
        match seal::keyring_row(&store.reader().map_err(storage)?)? {
            Some(sealed) => self.shared.keys.reload(&sealed).map_err(integrity),
            None => Ok(()),
        }
    }

    /// Drops the keys. In-flight requests finish with their own reference; the keys are zeroized when the last one
    /// ends.
    pub fn seal(&self) {
        if self.shared.keys.take_outdated() || !self.is_sealed() {
            self.shared.sealed_s.store(self.now().seconds(), Ordering::Release);
        }
        self.shared.keys.clear();
        self.generations.invalidate_all();
    }

    /// The slot of the keys, for a rotation of the root key.
    pub fn key_slot(&self) -> &KeySlot {
        &self.shared.keys
    }

    /// The generation counters that invalidate caches of decrypted rows.
    pub fn generations(&self) -> &Arc<Generations> {
        &self.generations
    }

    /// Reads and decrypts one row of the applied state.
    ///
    /// # Errors
    /// The barrier is sealed, or the row cannot be decrypted.
    pub fn read(&self, reader: &Reader, table: Table, key: &[u8]) -> Result<Option<Opened>, StateError> {
        let keyring = self.keyring()?;
        reader.row(table, key).map_err(storage)?.map(|row| open(&keyring, table, &row)).transpose()
    }

    /// Runs a write transaction. `decide` reads the newest state and records its changes through the [`Draft`]; it runs
    /// again if the state changed concurrently. `intent` builds the audit record that is replicated with the command.
    /// It is called after `decide`, so it can include the number of a new version.
    ///
    /// If there are no changes, nothing is proposed and the second element is `None`. That result, like an error from
    /// `decide`, is returned only after the in-flight commands that `decide` saw have completed, so that no caller
    /// observes state that a crash could undo or a read could contradict.
    ///
    /// # Errors
    /// Any error from `decide`; the barrier is sealed; this node is not the leader; the disk is full; or the outcome is
    /// unknown.
    pub async fn write<T, E: From<StateError>>(
        self: &Arc<Self>,
        thread: &ThreadReader,
        request: Id,
        intent: &dyn Fn() -> Vec<u8>,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<(T, Option<Committed>), E> {
        for _ in 0..ATTEMPTS_MAX {
            if self.is_sealed() {
                return Err(StateError::Sealed.into());
            }

            let (decided, in_flight) = match self.propose(self.lock().await, thread, request, intent, &mut decide)? {
                Proposal::RotatingRoot(newest) => {
                    self.while_leading(was_applied(newest)).await?;
                    continue;
                }
                Proposal::Draining => {
                    self.while_leading(self.until_drained()).await?;
                    continue;
                }
                Proposal::NoChange(decided, newest) => {
                    // The result may rest on commands in flight. If they were not applied, it is decided again.
                    if newest.is_none() || self.while_leading(was_applied(newest)).await? {
                        return decided.map(|decided| (decided, None));
                    }
                    continue;
                }
                Proposal::Enqueued(decided, in_flight) => (decided, in_flight),
            };

            match in_flight.wait().await {
                Ok(Outcome::Done) => return Ok((decided, Some(Committed(())))),
                // A stale command changed nothing, so it is safe to decide again.
                Ok(Outcome::Stale) => {}
                Err(SubmitError::Unknown) if is_active(Bug::AckWithoutMajority) => {
                    return Ok((decided, Some(Committed(()))));
                }
                Err(error) => return Err(submit(&error).into()),
            }
        }

        Err(StateError::Busy("too many concurrent changes conflicted with this write; try again".into()).into())
    }

    /// The synchronous half of a write: everything done under the lock.
    fn propose<T, E: From<StateError>>(
        self: &Arc<Self>,
        mut pipeline: MutexGuard<'_, Pipeline>,
        thread: &ThreadReader,
        request: Id,
        intent: &dyn Fn() -> Vec<u8>,
        decide: &mut impl FnMut(&mut Draft<'_>) -> Result<T, E>,
    ) -> Result<Proposal<T, E>, E> {
        if !self.settle(&mut pipeline) {
            return Ok(Proposal::Draining);
        }
        // A command that follows a new root key in the log must not use an epoch that the old one opens.
        if pipeline.overlay.get(Table::Config, ROTATION).is_some() {
            return Ok(Proposal::RotatingRoot(pipeline.newest_in_flight()));
        }

        let (before, at) = self.prepare(&mut pipeline, thread)?;
        let keyring = &self.cluster_keyring()?;
        let mut draft = Draft {
            keyring: self.tenant_keys.as_ref().map_or_else(|| Ok(Arc::clone(keyring)), |keys| keys.load(keyring))?,
            cluster_keyring: keyring,
            entropy: &*self.shared.entropy,
            thread,
            reader: OnceCell::new(),
            next_blob: pipeline.next_blob.unwrap_or(1),
            pipeline: &pipeline,
            touched: Vec::new(),
            positions: HashMap::default(),
            changes: Vec::new(),
            new_rows: Vec::new(),
            bytes: 0,
            bytes_max: self.shared.node.command_bytes_max(),
            growth: 0,
            allowance: Allowance::Limit,
            is_urgent: false,
            sum: before,
            generations: (self.tenant.scope(), &self.generations),
            node: self.shared.node.id(),
            at,
            clock: &*self.shared.clock,
        };

        let mut decided = decide(&mut draft);
        if !self.tenant.is_default() {
            decided = decided.and_then(|decided| Ok(counts::settle(&mut draft, 0).map(|()| decided)?));
        }

        // Any command may hold data of the floor's format, so members that do not know it must stop before they read it.
        if !pipeline.has_floor && decided.is_ok() && draft.has_changes() {
            format::raise(&mut draft, format::FLOOR)?;
        }

        let Draft { touched, changes, new_rows, sum, next_blob, is_urgent, .. } = draft;
        let decided = match decided {
            Ok(decided) if !changes.is_empty() => decided,
            nothing => return Ok(Proposal::NoChange(nothing, pipeline.newest_in_flight())),
        };

        let added = changes.iter().filter_map(|change| match change {
            Change::AddVersion { id, blob } => Some((*id, blob.clone())),
            _ => None,
        });
        let added: AddedBlobs = added.collect();

        // The command is enqueued under the lock, so that it follows the command whose sum it expects.
        let command = Command { request, at, before, signature: keyring.sign_sum(sum), changes, intent: intent() };
        let ticket = self.shared.node.enqueue_for(thread.arrivals(), command, sum, new_rows, is_urgent);
        let ticket = ticket.map_err(|error| submit(&error))?;

        let reservation = pipeline.enqueued(touched, added, sum, next_blob);
        pipeline.has_floor = true;
        drop(pipeline);

        thread.release_soon(self);
        Ok(Proposal::Enqueued(decided, InFlight::new(Arc::clone(self), ticket, reservation)))
    }

    /// Returns the number of in-flight commands, and the number of rows of `table` that they change.
    pub fn in_flight(&self, table: Table) -> (usize, usize) {
        let pipeline = self.lock_blocking();
        (pipeline.in_flight, pipeline.overlay.count(table))
    }

    /// Locks the pipeline. While another thread decides a long write, this one goes on serving its reads.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, Pipeline> {
        loop {
            if let Some(pipeline) = self.try_lock() {
                return pipeline;
            }
            // Boxed, so that the timer does not enlarge the future of every write.
            Box::pin(tokio::time::sleep(LOCK_RETRY_INTERVAL)).await;
        }
    }

    /// While the lock changes hands, a repeated attempt queues like a new one, or new writes could overtake it forever.
    /// While one write keeps the lock, no attempt blocks, or the waits of many writes would add up on a thread.
    fn try_lock(&self) -> Option<MutexGuard<'_, Pipeline>> {
        let Shared { pipeline, is_held_long, .. } = &*self.shared;
        let guard = if is_held_long.load(Ordering::Relaxed) {
            pipeline.try_lock()
        } else {
            pipeline.try_lock_for(LOCK_BLOCK_MAX)
        };
        is_held_long.store(guard.is_none(), Ordering::Relaxed);
        guard
    }

    /// Like [`Barrier::lock`], for a caller that cannot await.
    pub(crate) fn lock_blocking(&self) -> MutexGuard<'_, Pipeline> {
        self.shared.pipeline.lock()
    }

    /// Resets a stale pipeline. Returns `false` while stale commands, or commands of another term, are still in flight.
    fn settle(&self, pipeline: &mut Pipeline) -> bool {
        // Another node may have been leader in between.
        let term = self.shared.node.settled_term().unwrap_or_default();
        pipeline.stale |= std::mem::replace(&mut pipeline.term, term) != term;
        if pipeline.stale {
            if pipeline.in_flight > 0 {
                return false;
            }
            pipeline.reset();
        }
        true
    }

    /// Waits for in-flight commands, failing if leadership is lost: they may be blocked on disk space here while a new
    /// leader has moved on.
    async fn while_leading<T>(&self, completion: impl Future<Output = T>) -> Result<T, StateError> {
        let mut leadership = self.shared.node.leadership();
        tokio::select! {
            biased;
            output = completion => Ok(output),
            _ = leadership.wait_for(|now| !now.is_leader) => Err(StateError::NotLeader),
        }
    }

    async fn until_drained(&self) {
        let notified = self.shared.drained.notified();
        let draining = {
            let pipeline = self.lock().await;
            pipeline.stale && pipeline.in_flight > 0
        };
        if draining {
            notified.await;
        }
    }

    /// Returns the time used for expiry checks, such as whether a token has expired or a version's deletion is due.
    ///
    /// This is the node's clock, or the newest timestamp in the state if that is later, so anything that had expired
    /// when the newest write was prepared has also expired for readers of that write. The result is at most
    /// [`AHEAD_MAX_S`] ahead of the clock. A change that takes effect immediately therefore must not rely on its
    /// timestamp, and is marked explicitly instead (`Deletion::Done`, `Token::REVOKED`, a removed row).
    pub fn effective_now(&self) -> Timestamp {
        clamp_time(self.generations.newest(), self.shared.clock.now())
    }

    fn prepare(&self, pipeline: &mut Pipeline, thread: &ThreadReader) -> Result<(StateSum, Timestamp), StateError> {
        let before = match pipeline.sum {
            Some(sum) => sum,
            None => {
                let sum = thread.reader().meta().map_err(storage)?.sum;
                // An entry may be applied but not yet counted: make sure that no thread prepares a write on the earlier
                // state.
                self.generations.advance();
                self.follow_root_rotation(thread.reader())?;
                *pipeline.sum.insert(sum)
            }
        };
        if pipeline.next_blob.is_none() {
            pipeline.next_blob = Some(thread.reader().meta().map_err(storage)?.last_version + 1);
        }
        pipeline.last = clamp_time(pipeline.last.max(self.generations.newest()), self.shared.clock.now());
        Ok((before, pipeline.last))
    }

    /// Loads the keyring of a root key rotation that is applied, but has not reached the observer yet.
    fn follow_root_rotation(&self, reader: &Reader) -> Result<(), StateError> {
        let epoch = self.cluster_keyring()?.active_epoch();
        if RootRotation::load(reader)?.is_none_or(|rotation| rotation.epoch <= epoch) {
            return Ok(());
        }
        let sealed = seal::keyring_row(reader)?.ok_or(StateError::Sealed)?;
        self.shared.keys.reload(&sealed).map_err(|_| StateError::Sealed)
    }
}

/// The result of the synchronous half of a write.
enum Proposal<T, E> {
    /// Stale commands are still in flight and must complete first.
    Draining,
    /// A rotation of the root key is in flight and must complete first. Holds the newest in-flight command.
    RotatingRoot(Option<CommandCompletion>),
    /// `decide` failed or changed nothing. Holds the newest command that was in flight at the time.
    NoChange(Result<T, E>, Option<CommandCompletion>),
    /// The command was enqueued.
    Enqueued(T, InFlight),
}

/// Returns the later of `stamp` and `clock`, so that time does not go backwards within the log, but at most
/// [`AHEAD_MAX_S`] after `clock`. Without that cap, a clock that was once a year fast would determine the time for a
/// year, and everything created meanwhile would live a year too long.
fn clamp_time(stamp: Timestamp, clock: Timestamp) -> Timestamp {
    clock.max(stamp.min(clock.plus_seconds(AHEAD_MAX_S)))
}
