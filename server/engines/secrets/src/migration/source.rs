//! Access to the external store of a migration, on the server's own behalf.

use std::cell::RefCell;
use std::sync::Arc;

use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{
    Authorization, Change, List, OperatorAuthorization, Read, ReadMetadata, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::registry::Registry;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_kv::SecretRecord;
use keyward_model::SecretBytes;
use keyward_model::event::EventKind;
use keyward_providers::Fault;
use keyward_providers::kv::Metadata;

use crate::store::{SecretStore, Stance};

/// The external store that a mount uses, or used before the switch.
pub(super) struct Source<'a> {
    /// The current thread's worker.
    pub worker: &'a Worker,
    /// The mount, with the external store's engine.
    pub mount: Arc<Mount>,
    /// Authorises access to the store and to the local rows.
    pub operator: OperatorAuthorization,
    /// Reads are not audited, since their results are not disclosed to any caller.
    unrecorded: RefCell<AuditContext>,
}

impl<'a> Source<'a> {
    /// The store behind a mount, as a mount of `kind`.
    ///
    /// # Errors
    /// The engine `kind` has no external store.
    pub(super) fn of(worker: &'a Worker, mount: &Mount, kind: &str) -> Result<Self, Refusal> {
        let engine = Registry::of(&worker.app).engine(kind);
        let engine = engine.filter(|engine| engine.provider.is_some() || engine.external_store.is_some());
        let engine = engine.ok_or(Refusal::Problem(Problem::PROVIDER_NOT_SUPPORTED))?;
        let mount = Arc::new(Mount { kind: kind.to_owned().into(), engine: Some(engine), ..mount.clone() });
        let unrecorded = RefCell::new(AuditContext::for_server(&worker.app.barrier));
        Ok(Self { worker, operator: super::operator(mount.id), mount, unrecorded })
    }

    /// False for KV version 1.
    pub(super) fn has_versions(&self) -> bool {
        self.mount.has_uris()
    }

    fn authorize<'s, O>(&'s self, path: &'s str, operation: O) -> Result<Authorization<'s, O>, Refusal> {
        self.operator.authorize(self.worker, &self.mount, path, operation, &self.unrecorded)
    }

    /// The names in a folder, sorted. Subfolders end with a slash.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn list(&self, folder: &str) -> Result<Vec<String>, Refusal> {
        let mut names = SecretStore::list(&self.authorize(folder, List::Folder)?).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// The metadata of a secret, if it exists.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn metadata(&self, path: &str) -> Result<Option<Metadata>, Refusal> {
        unless_absent(SecretStore::metadata(&self.authorize(path, ReadMetadata)?).await)
    }

    /// The value of a version, if it is readable.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn read(&self, path: &str, version: u64) -> Result<Option<SecretBytes>, Refusal> {
        self.read_selected(path, VersionSelector::Number(version)).await
    }

    /// The value of a KV version 1 secret, if it exists.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn read_entry(&self, path: &str) -> Result<Option<SecretBytes>, Refusal> {
        self.read_selected(path, VersionSelector::Current).await
    }

    /// The settings of the store's engine, as JSON text.
    ///
    /// # Errors
    /// The store returns an error.
    pub(super) async fn config(&self) -> Result<Box<str>, Refusal> {
        SecretStore::external_config(&self.authorize("", ReadMetadata)?).await
    }

    async fn read_selected(&self, path: &str, version: VersionSelector) -> Result<Option<SecretBytes>, Refusal> {
        let read = self.authorize(path, Read::new(version, Reason::Copy))?;
        Ok(unless_absent(SecretStore::read(&read).await)?.map(|value| value.data))
    }

    /// The local record of a secret, if there is one.
    ///
    /// # Errors
    /// It cannot be read.
    pub(super) fn local_record(&self, path: &str) -> Result<Option<SecretRecord>, Refusal> {
        SecretStore::migrated_record(self.worker, self.operator, path)
    }

    /// Changes a secret in the store and audits the outcome. No event is emitted, since watchers saw the change when it
    /// was made locally.
    ///
    /// # Errors
    /// The store returns an error, or the audit record cannot be written.
    pub(super) async fn change(&self, path: &str, change: Change) -> Result<(), Refusal> {
        let mut audit_context = AuditContext::for_server(&self.worker.app.barrier);
        let kind = match change.action() {
            Action::Delete => EventKind::SecretDeleted,
            Action::Destroy => EventKind::VersionDestroyed,
            Action::Administer => EventKind::SysConfig,
            _ => EventKind::VersionCreated,
        };
        audit_context.set(kind, change.action().name(), if self.has_versions() { "kv2" } else { "kv1" });
        audit_context.set_secret(self.mount.references(&*self.worker.app.barrier.keyring()?, path, None));

        let audit_context = RefCell::new(audit_context);
        let authorization = self.operator.authorize(self.worker, &self.mount, path, change, &audit_context)?;
        authorization.record(SecretStore::send(&authorization, &Stance::Unjudged).await).await.map(drop)
    }
}

/// Whether the store's policies deny a request. Credentials that it rejects are another matter.
pub(super) fn is_denied(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Store(fault) if **fault == Fault::DENIED)
}

/// Whether the store asks for a pause, so that the same requests will succeed later.
pub(super) fn is_busy(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Store(fault) if keyward_providers::is_busy(fault))
}

/// Maps a missing, deleted or destroyed secret or version to `None`.
pub(crate) fn unless_absent<T>(found: Result<T, Refusal>) -> Result<Option<T>, Refusal> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(Refusal::Store(fault)) if matches!(*fault, Fault::Absent | Fault::Deleted(_) | Fault::Destroyed(_)) => {
            Ok(None)
        }
        Err(refusal) => Err(refusal),
    }
}
