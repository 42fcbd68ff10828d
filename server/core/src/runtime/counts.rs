//! Puts the counted reads and denials of requests into their audit records, from which a feature builds an index.
//!
//! An entry names a path and a caller, so it is encrypted with its tenant's key. The records of one flush share one
//! ciphertext, since an encryption costs far more than an entry.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use foldhash::fast::RandomState;
use futures_util::future::LocalBoxFuture;
use keyward_audit::Batch;
use keyward_crypto::Keyring;
use keyward_model::{Id, Row, SecretBytes, Table};
use keyward_state::keys::Keys;
use keyward_state::tenant::Tenant;

use crate::audit::recorder::CarriedCounts;
use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The row key that the ciphertext is bound to. No row has it.
const KEY: &[u8] = b"audit/counts/1";
/// Most bytes of entries in one record.
const CARRIED_BYTES_MAX: usize = 2048;
/// Entries are padded with zeros to a multiple of this, which hides the exact length of a path.
const BLOCK_BYTES: usize = 64;
/// Entries wait for a record of their request for once to twice this time. A cancelled request has none.
const WAIT: Duration = Duration::from_secs(1);

/// The functions of the feature that keeps the index.
#[derive(Clone, Copy, Debug)]
pub struct CountsIndex {
    /// Makes a ciphertext durable that no record carries. Blocks.
    pub store: fn(&App, &str) -> io::Result<()>,
    /// Notes that a count of this moment is missing.
    pub add_loss: fn(&App),
    /// Indexes the audit log, and returns `seq` of the last record that retention may remove. Blocks.
    pub catch_up: fn(&App) -> u64,
    /// Takes over the index of the member with this number, which is about to be removed.
    pub take_over: for<'a> fn(&'a Worker, u64) -> LocalBoxFuture<'a, ()>,
    /// Whether this node has handed its index over.
    pub is_handed_over: fn(&App) -> bool,
}

impl CountsIndex {
    /// Installs the functions on a new node, before its first request.
    pub fn install(self, app: &App) {
        app.set_state(self);
    }
}

impl Default for CountsIndex {
    fn default() -> Self {
        Self {
            store: |_, _| Ok(()),
            add_loss: |_| {},
            catch_up: |_| u64::MAX,
            take_over: |_, _| Box::pin(async {}),
            is_handed_over: |_| false,
        }
    }
}

impl NodeState for CountsIndex {
    fn is_shared() -> bool {
        true
    }
}

/// Splits the member `sealed_counts` into its tenant and its ciphertext.
pub fn split(member: &str) -> (Id, &str) {
    let of_guest = member.split_once('.').and_then(|(tenant, sealed)| Some((Id::from_uuid(tenant)?, sealed)));
    of_guest.unwrap_or((Tenant::DEFAULT.id(), member))
}

/// Decrypts entries, with their padding; `None` if they are damaged.
pub fn open(keyring: &Keyring, sealed: &[u8]) -> Option<SecretBytes> {
    let body = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let row = Row { key: KEY.to_vec(), rev: 0, group: Vec::new(), due: None, head: None, body };
    keyring.open_row(Table::Config, &row).ok()
}

/// The entries of one thread that are not written yet.
pub(crate) struct PendingCounts {
    app: Arc<App>,
    by_request: RefCell<HashMap<Id, Entries, RandomState>>,
    /// The entries of the latest records of the batch, and the index of the last of these.
    carried: RefCell<Option<(Entries, usize)>>,
    has_timer: Cell<bool>,
    /// Locked while settling entries are written.
    storing: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
struct Entries {
    /// Held so that a seal cannot lose a read that is being answered.
    keys: Arc<Keys>,
    bytes: Vec<u8>,
    /// The length of the caller with which `bytes` begin; 0 if another caller follows.
    caller_len: usize,
    has_waited: bool,
    /// Whether the request waits for them to be stored.
    is_settling: bool,
}

impl PendingCounts {
    pub(crate) fn new(app: Arc<App>) -> Rc<Self> {
        Rc::new(Self {
            app,
            by_request: RefCell::default(),
            carried: RefCell::default(),
            has_timer: Cell::new(false),
            storing: tokio::sync::Mutex::new(()),
        })
    }

    pub(crate) fn add(self: &Rc<Self>, request: Id, keys: Arc<Keys>, bytes: Vec<u8>, caller_len: usize) {
        let new = Entries { keys, bytes, caller_len, has_waited: false, is_settling: false };
        let mut by_request = self.by_request.borrow_mut();
        match by_request.get_mut(&request) {
            Some(known) if known.is_of_same_tenant(&new) => known.append(&new),
            Some(_) => new.store_or_lose(&self.app),
            None => drop(by_request.insert(request, new)),
        }
        if !self.has_timer.replace(true) {
            tokio::task::spawn_local(store_abandoned(Rc::downgrade(self)));
        }
    }

    /// Whether a request has entries that no record has carried.
    pub(crate) fn has_pending(&self, request: Id) -> bool {
        self.by_request.borrow().contains_key(&request)
    }

    /// Drops the entries of a request that has disclosed nothing, and begins again.
    pub(crate) fn discard(&self, request: Id) {
        self.by_request.borrow_mut().remove(&request);
    }

    /// Stores the entries of a request whose record was part of a command, was left out by sampling, or had no room.
    /// After [`Refusal::AuditUnavailable`], the next record of the request can still carry them.
    pub(crate) async fn settle(self: &Rc<Self>, request: Id) -> Result<(), Refusal> {
        match self.by_request.borrow_mut().get_mut(&request) {
            Some(entries) => entries.is_settling = true,
            None => return Ok(()),
        }
        // Other requests depend on the task, so it must outlive this one.
        match tokio::task::spawn_local(Rc::clone(self).store_settling(request)).await {
            Ok(true) => self.check_not_handed_over(),
            _ => Err(Refusal::AuditUnavailable),
        }
    }

    /// Returns whether the entries are stored. All waiting requests of a tenant share one ciphertext and one flush.
    async fn store_settling(self: Rc<Self>, request: Id) -> bool {
        let _turn = self.storing.lock().await;
        let Some(own) = self.by_request.borrow_mut().remove(&request) else { return true };
        let is_waiting = |_: &Id, other: &mut Entries| other.is_settling && other.is_of_same_tenant(&own);
        let others: Vec<_> = self.by_request.borrow_mut().extract_if(is_waiting).collect();
        let mut all = own.clone();
        others.iter().for_each(|(_, other)| all.append(other));

        let app = Arc::clone(&self.app);
        let is_stored = matches!(tokio::task::spawn_blocking(move || all.store(&app)).await, Ok(Ok(())));
        if !is_stored {
            for (request, entries) in others.into_iter().chain([(request, own)]) {
                self.add(request, entries.keys, entries.bytes, entries.caller_len);
            }
        }

        is_stored
    }
}

impl CarriedCounts for PendingCounts {
    fn carry(&self, request: Id, batch: &mut Batch) -> bool {
        let Some(new) = self.by_request.borrow_mut().remove(&request) else { return false };
        if new.bytes.len() > CARRIED_BYTES_MAX {
            self.by_request.borrow_mut().insert(request, new);
            return false;
        }

        if let Some((earlier, record)) = &mut *self.carried.borrow_mut()
            && earlier.is_of_same_tenant(&new)
            && earlier.bytes.len() + new.bytes.len() <= CARRIED_BYTES_MAX
        {
            earlier.append(&new);
            *record = batch.len() - 1;
            return true;
        }

        self.seal_into(batch);
        self.carried.replace(Some((new, batch.len() - 1)));
        true
    }

    fn seal_into(&self, batch: &mut Batch) {
        if let Some((entries, record)) = self.carried.take() {
            batch.add_sealed_counts(record, &entries.seal(&self.app));
        }
    }

    fn check_not_handed_over(&self) -> Result<(), Refusal> {
        if (self.app.state::<CountsIndex>().is_handed_over)(&self.app) { Err(Refusal::NotLeader) } else { Ok(()) }
    }
}

impl Drop for PendingCounts {
    fn drop(&mut self) {
        self.by_request.take().into_values().for_each(|entries| entries.store_or_lose(&self.app));
    }
}

async fn store_abandoned(pending: Weak<PendingCounts>) {
    loop {
        tokio::time::sleep(WAIT).await;
        let Some(pending) = pending.upgrade() else { return };
        let mut by_request = pending.by_request.borrow_mut();
        let is_due = |_: &Id, it: &mut Entries| !it.is_settling && std::mem::replace(&mut it.has_waited, true);
        let due: Vec<_> = by_request.extract_if(is_due).collect();
        if !due.is_empty() {
            // One thread for all, because a crowd of clients may give up at once.
            let app = Arc::clone(&pending.app);
            tokio::task::spawn_blocking(move || due.into_iter().for_each(|(_, entries)| entries.store_or_lose(&app)));
        }
        if by_request.is_empty() {
            return pending.has_timer.set(false);
        }
    }
}

impl Entries {
    fn is_of_same_tenant(&self, other: &Self) -> bool {
        self.keys.tenant.id() == other.keys.tenant.id()
    }

    fn append(&mut self, new: &Self) {
        if self.bytes[..self.caller_len] != new.bytes[..new.caller_len] {
            self.caller_len = 0;
        }
        // Each growth copies and wipes the buffer.
        self.bytes.reserve(CARRIED_BYTES_MAX.saturating_sub(self.bytes.len()));
        self.bytes.extend_from_slice(&new.bytes[self.caller_len..]);
    }

    fn seal(mut self, app: &App) -> String {
        self.bytes.resize(self.bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        let plain = SecretBytes::new(self.bytes);
        let sealed = self.keys.seal_row(Table::Config, KEY, 0, b"", None, None, plain.expose(), app.barrier.entropy());
        let text = URL_SAFE_NO_PAD.encode(sealed);
        if self.keys.tenant.is_default() { text } else { format!("{}.{text}", self.keys.tenant.id().to_uuid()) }
    }

    fn store_or_lose(self, app: &App) {
        if self.store(app).is_err() {
            (app.state::<CountsIndex>().add_loss)(app);
        }
    }

    fn store(self, app: &App) -> io::Result<()> {
        (app.state::<CountsIndex>().store)(app, &self.seal(app))
    }
}
