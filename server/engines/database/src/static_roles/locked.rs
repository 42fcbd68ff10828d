//! Exclusive access to a static role, so that only one task of the leader changes its users at a time.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::runtime::events::mark_secret_path;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Id, Timestamp};
use keyward_sql::{Database, ErrorKind};
use keyward_state::Draft;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::link;
use super::state::{Delay, STATIC_ROLES, StaticRole};
use crate::pool;

/// The reason why a step did not succeed.
#[derive(Debug)]
pub enum Halt {
    /// It is too early, for this reason.
    Wait(String),
    /// The call to the database failed.
    Database(keyward_sql::Error),
    /// The server failed, or the role or its connection does not allow the step.
    Refused(Refusal),
}

/// The right to work on the role of a name, which need not exist.
pub(super) struct Lock {
    _guard: OwnedMutexGuard<()>,
}

/// A static role that no other task works on.
pub struct Locked<'a> {
    pub(super) worker: &'a Worker,
    pub(super) mount: Id,
    /// The role as this task last read or wrote it. A rotation object may have changed it since.
    pub(super) role: StaticRole,
    audit: &'a RefCell<AuditContext>,
    _lock: Lock,
}

type RoleMutex = tokio::sync::Mutex<()>;

#[derive(Default)]
struct Locks(Mutex<HashMap<(Id, String), Weak<RoleMutex>>>);

impl NodeState for Locks {}

impl Lock {
    /// Waits for the task that has the lock, whose calls all have timeouts.
    pub(super) async fn acquire(worker: &Worker, mount: Id, name: &str) -> Self {
        let mutex = {
            let mut locks = worker.app.state::<Locks>().0.lock();
            locks.retain(|_, mutex| mutex.strong_count() > 0);
            let entry = locks.entry((mount, name.to_owned())).or_default();
            let mutex = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&mutex);
            mutex
        };
        Self { _guard: mutex.lock_owned().await }
    }
}

impl<'a> Locked<'a> {
    /// Locks and reads a role. Its commands are recorded like `audit`, with kinds of their own.
    ///
    /// # Errors
    /// The row cannot be read.
    pub async fn open(
        worker: &'a Worker,
        mount: Id,
        name: &str,
        audit: &'a RefCell<AuditContext>,
    ) -> Result<Option<Self>, Refusal> {
        let lock = Lock::acquire(worker, mount, name).await;
        let found = STATIC_ROLES.parsed(worker, mount, name)?;
        Ok(found.map(|role| Self::new(worker, mount, StaticRole::clone(&role), audit, lock)))
    }

    /// Like [`Locked::open`], and makes `audit` the record of a rotation of this role.
    pub(super) async fn for_server(
        worker: &'a Worker,
        mount: Id,
        name: &str,
        audit: &'a RefCell<AuditContext>,
    ) -> Result<Option<Self>, Refusal> {
        let tables = worker.tables()?;
        let Some(found) = tables.mounts.by_id(mount) else { return Ok(None) };
        let keys = worker.app.barrier.keyring()?;
        audit.borrow_mut().set(EventKind::SysConfig, "rotate", crate::KIND);
        audit.borrow_mut().set_secret(found.references(&keys, name, None));
        Self::open(worker, mount, name, audit).await
    }

    pub(super) fn new(
        worker: &'a Worker,
        mount: Id,
        role: StaticRole,
        audit: &'a RefCell<AuditContext>,
        lock: Lock,
    ) -> Self {
        Self { worker, mount, role, audit, _lock: lock }
    }

    pub(super) fn into_lock(self) -> Lock {
        let Self { _lock: lock, .. } = self;
        lock
    }

    pub(super) fn now(&self) -> Timestamp {
        self.worker.app.barrier.effective_now()
    }

    pub(super) async fn database(&self) -> Result<Database, Refusal> {
        link::open(self.worker, self.mount, &self.role.settings).await
    }

    /// Changes the stored role in one command.
    pub(super) async fn update<T>(
        &mut self,
        kind: EventKind,
        mut change: impl FnMut(&mut StaticRole, Timestamp) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mount = self.mount;
        let decide = |draft: &mut Draft<'_>, mut role: StaticRole| {
            let result = change(&mut role, draft.now())?;
            role.put(draft, mount)?;
            Ok((result, role))
        };
        let (result, role) = self.write(kind, decide).await?;
        self.role = role;
        Ok(result)
    }

    /// Runs `decide` on the newest row of the role.
    pub(super) async fn write<T>(
        &self,
        kind: EventKind,
        mut decide: impl FnMut(&mut Draft<'_>, StaticRole) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let audit = RefCell::new(AuditContext { kind, object: Some(super::OBJECT), ..self.audit.borrow().clone() });
        let decide = |draft: &mut Draft<'_>| {
            let stored = STATIC_ROLES.get(draft, self.mount, &self.role.name)?;
            let role = stored.filter(|role| role.id == self.role.id).ok_or_else(changed_meanwhile)?;

            // Watchers learn of the role's own rotation as they do of a promotion by a rotation object.
            if kind == EventKind::RotationPromoted && role.current.is_some() {
                let version = role.next.as_ref().map(|next| next.credential.version);
                let alias = Some("current".into());
                let moved = AuditContext { kind: EventKind::AliasMoved, version, alias, ..audit.borrow().clone() };
                audit.borrow_mut().add_record(moved);
                mark_secret_path(draft, self.mount, &role.name)?;
            }

            let was_readable = role.current.is_some();
            let result = decide(draft, role)?;
            if was_readable && !STATIC_ROLES.exists(draft, self.mount, &self.role.name)? {
                self.announce_removal(draft, &audit)?;
            }
            Ok(result)
        };
        let written = self.worker.write(&audit, decide).await;
        self.audit.borrow_mut().progress.has_effect |= audit.borrow().progress.has_effect;
        Ok(written?.0)
    }

    /// Adds the record from which watchers learn that the role's credentials are gone.
    fn announce_removal(&self, draft: &mut Draft<'_>, audit: &RefCell<AuditContext>) -> Result<(), Refusal> {
        let tables = self.worker.tables()?;
        let keys = self.worker.app.barrier.keyring()?;
        let Some(mount) = tables.mounts.by_id(self.mount) else { return Ok(()) };
        let mut deleted = AuditContext { object: None, ..audit.borrow().clone() };
        deleted.set(EventKind::SecretDeleted, "delete", crate::KIND);
        deleted.set_secret(mount.references(&keys, &self.role.name, None));
        audit.borrow_mut().add_record(deleted);
        mark_secret_path(draft, self.mount, &self.role.name)
    }

    /// Stores why a step did not succeed, unless the role says so already.
    pub(super) async fn note(&mut self, halt: &Halt) {
        let delay = Some(Delay { cause: halt.to_string(), is_failure: !matches!(halt, Halt::Wait(_)) });
        if delay == self.role.delay {
            return;
        }

        let kind = if matches!(halt, Halt::Wait(_)) { EventKind::SysConfig } else { EventKind::RotationFailed };
        let store = |role: &mut StaticRole, _| {
            role.delay.clone_from(&delay);
            Ok(())
        };
        if let Err(refusal) = self.update(kind, store).await {
            tracing::debug!(error = %refusal, "cannot store why a static role is delayed");
        }
    }
}

/// The error for a step whose role is no longer as the step found it.
pub(super) fn changed_meanwhile() -> Refusal {
    Refusal::Unavailable("the static role was changed meanwhile; try again".into())
}

impl Halt {
    /// Whether the database has refused this very statement, so that sending it again is useless.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Database(error) if matches!(error.kind, ErrorKind::Rejected | ErrorKind::Invalid))
    }

    /// The error of a request. `context` precedes the database's message.
    pub(super) fn into_refusal(self, context: &str) -> Refusal {
        match self {
            Self::Wait(cause) => Refusal::unavailable(format!("{context}: {cause}")),
            Self::Database(error) => {
                pool::refusal(keyward_sql::Error { message: format!("{context}: {error}"), ..error })
            }
            Self::Refused(refusal) => refusal,
        }
    }
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<keyward_sql::Error> for Halt {
    fn from(error: keyward_sql::Error) -> Self {
        Self::Database(error)
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait(cause) => f.write_str(cause),
            Self::Database(error) => write!(f, "{error}"),
            Self::Refused(refusal) => write!(f, "{refusal}"),
        }
    }
}
