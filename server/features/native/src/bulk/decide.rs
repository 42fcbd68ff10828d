//! Authorizes all operations of a batch before the first one runs. The store repeats state-dependent checks, because
//! earlier operations may change the state.
//!
//! An operation may consist of several actions, as a move reads, writes and deletes. Each gets its own authorization
//! and audit context. A precheck tries one of the store's later checks now, so that a denial refuses the batch before
//! anything is written.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use keyward_cedar::Action;
use keyward_core::audit::record::{AuditContext, ExtraRecords};
use keyward_core::authorization::secret::{
    Authorization, Authorizer, Change, KeySource, Read, ReadMetadata, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::access::AccessRequest;
use keyward_core::request::input::{signed, whole_value};
use keyward_core::tables::mounts::Mount;
use keyward_kv::keys::to_secret;
use keyward_kv::to_stored;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::secret_uri::escaped;
use keyward_model::{SecretBytes, SecretUri};
use keyward_rotation::{Scope, Start};
use keyward_secrets::store::{Arrival, Intent, Judge, Projects, ReadNames, Rehearsal, SecretStore, Stance, is_kv1};

use super::edit::AuthorizedEdit;
use super::erase::AuthorizedErase;
use super::history::AuthorizedDiff;
use super::input::edit::{Edit, SecretName, Whole};
use super::input::preview::Preview;
use super::input::{Batch, Copy, Erase, Operation};

/// The audit contexts of one operation, one per action on a secret.
pub(super) struct Records {
    actions: [RefCell<AuditContext>; 5],
    /// One for each source of an edit.
    sources: Vec<RefCell<AuditContext>>,
}

/// An authorized operation.
pub(super) enum Authorized<'a> {
    /// `read_metadata`.
    Metadata(Authorization<'a, ReadMetadata>),
    /// A change to one secret.
    Change(Authorization<'a, Change>, Stance),
    /// `edit`.
    Edit(Box<AuthorizedEdit<'a>>),
    /// `history`, of one variable or of all.
    History(Authorization<'a, ReadMetadata>, Option<&'a str>),
    /// `names`.
    Names(Authorization<'a, ReadNames>),
    /// `diff`.
    Diff(Box<AuthorizedDiff<'a>>),
    /// `erase`.
    Erase(Box<AuthorizedErase<'a>>),
    /// `rotate`.
    Rotate(Box<Start<'a>>),
    /// `copy` and `move`.
    Copy(Box<AuthorizedCopy<'a>>),
}

/// The authorizations for the parts of a copy.
pub(super) struct AuthorizedCopy<'a> {
    /// The request.
    pub(super) copy: &'a Copy,
    /// Reads the source's requested or current version.
    pub(super) read: Authorization<'a, Read>,
    /// Writes the destination. The values are authorized once they are known.
    pub(super) write: Authorization<'a, Change>,
    /// Reads the source's metadata, to copy all versions or the labels.
    pub(super) metadata: Option<Authorization<'a, ReadMetadata>>,
    /// Deletes the source of a move.
    pub(super) delete: Option<Authorization<'a, Change>>,
    /// Reads the destination, if the caller may, to detect an existing copy.
    pub(super) compare: Option<Authorization<'a, Read>>,
    /// Judges the write.
    pub(super) judge: Rc<Judge>,
    /// The stance of the deletion.
    pub(super) deletion: Stance,
}

impl Records {
    /// Creates the audit contexts for one operation of the request.
    pub(super) fn of(context: &Context<'_>, operation: &Operation) -> Self {
        let own =
            AuditContext { extra_records: ExtraRecords::default(), object: None, ..context.audit().borrow().clone() };
        let sources = operation.edit().into_iter().flat_map(Edit::sources).map(|_| RefCell::new(own.clone()));
        Self { actions: std::array::from_fn(|_| RefCell::new(own.clone())), sources: sources.collect() }
    }

    /// Whether a lasting change has been made.
    pub(super) fn has_written(&self) -> bool {
        self.actions.iter().any(|audit_context| audit_context.borrow().progress.has_effect)
    }
}

impl Authorized<'_> {
    /// Returns true if the operation changes a secret.
    pub(super) fn is_change(&self) -> bool {
        !matches!(self, Self::Metadata(_) | Self::History(..) | Self::Names(_) | Self::Diff(_))
    }

    /// Whether this server stores all secrets of the operation.
    pub(super) fn is_local(&self) -> bool {
        match self {
            Self::Metadata(metadata) | Self::History(metadata, _) => metadata.mount().is_local(),
            Self::Names(secret) => secret.mount().is_local(),
            Self::Diff(diff) => diff.secrets.iter().all(|secret| secret.mount().is_local()),
            Self::Erase(erase) => erase.destroy.mount().is_local(),
            Self::Edit(edit) => edit.is_local(),
            Self::Change(change, _) => change.mount().is_local(),
            Self::Rotate(start) => start.scope().mount.is_local(),
            Self::Copy(copy) => copy.read.mount().is_local() && copy.write.mount().is_local(),
        }
    }
}

/// Maximum bytes of values that a batch decrypts in advance for parameter rules. Later copies are checked when they
/// run.
const PRECHECK_BYTES_MAX: usize = 4 << 20;

/// Authorizes the operations of one batch.
pub(super) struct BatchAuthorizer<'c, 'a> {
    context: &'c Context<'a>,
    authorizer: Authorizer<'a>,
    batch: &'a Batch,
    projects: Option<Rc<Projects>>,
    prechecked_bytes: Cell<usize>,
}

impl<'c, 'a> BatchAuthorizer<'c, 'a> {
    /// Creates the authorizer for a batch.
    ///
    /// # Errors
    /// The request has no token.
    pub(super) async fn new(context: &'c Context<'a>, batch: &'a Batch) -> Result<Self, Refusal> {
        let authorizer = context.authorizer()?.with_purpose(batch.purpose.as_deref());
        let projects = Projects::load(authorizer, &batch.projects).await?;
        Ok(Self { context, authorizer, batch, projects, prechecked_bytes: Cell::new(0) })
    }

    /// Authorizes one operation. `is_repeated` means that an earlier attempt ran it and may have created the secret.
    ///
    /// # Errors
    /// The operation is denied (and already audited), or no decision can be made.
    pub(super) async fn decide(
        &self,
        operation: &'a Operation,
        records: &'a Records,
        is_repeated: bool,
    ) -> Result<Authorized<'a>, Refusal> {
        let [audit_context, source, ..] = &records.actions;
        let numbers = |numbers: &[u64]| numbers.iter().copied().map(signed).collect();
        let mut arrivals = BTreeMap::new();
        let (kind, uri, change) = match operation {
            Operation::Copy(copy) => return Ok(Authorized::Copy(Box::new(self.copy(copy, records).await?))),
            Operation::Edit(edit) => {
                return Ok(Authorized::Edit(Box::new(Box::pin(self.edit(edit, records, is_repeated)).await?)));
            }
            Operation::History { secret, key } => {
                let metadata =
                    self.authorize_named(EventKind::MetadataRead, secret, ReadMetadata, audit_context).await?;
                return Ok(Authorized::History(Self::check_versioned(metadata)?, key.as_deref()));
            }
            Operation::Names(secret) => {
                return Box::pin(self.names(secret, audit_context)).await.map(Authorized::Names);
            }
            Operation::Diff(secrets) => {
                return Ok(Authorized::Diff(Box::new(Box::pin(self.diff(secrets, records)).await?)));
            }
            Operation::Erase(erase) => {
                return Ok(Authorized::Erase(Box::new(Box::pin(self.erase(erase, records)).await?)));
            }
            Operation::Preview(preview) => return Box::pin(self.preview(preview, audit_context)).await,
            Operation::Rotate { uri, request } => {
                audit_context.borrow_mut().set(EventKind::RotationStarted, "rotate", "rotations");
                let scope = Scope::of_uri(self.authorizer.with_record(audit_context), uri);
                let start = scope.and_then(|scope| Start::authorize(scope, request));
                return Ok(Authorized::Rotate(Box::new(self.audit_rejection(audit_context, start).await?)));
            }
            Operation::ReadMetadata { uri } => {
                return self
                    .authorize(EventKind::MetadataRead, uri, ReadMetadata, audit_context)
                    .await
                    .and_then(Self::check_versioned)
                    .map(Authorized::Metadata);
            }
            Operation::Set { uri, value, expected } => {
                let cas = expected.map(signed);
                let change = match uri.stored_key() {
                    Some(key) => Change::set_key(key, to_secret(crate::raw(value)), KeySource::Given, cas),
                    None => Change::write(to_stored(whole_value(crate::raw(value)).expose()), cas),
                };
                (EventKind::VersionCreated, uri, change)
            }
            Operation::Rollback { uri, key, version } => {
                let read = Read::new(VersionSelector::Number(*version), Reason::Copy);
                let read = Self::check_versioned(self.authorize(EventKind::SecretPermit, uri, read, source).await?)?;
                let (value, needs) = match Box::pin(earlier_value(&read, key)).await {
                    Err(refusal) if refusal.is_denial() => return Err(self.reject(source, refusal).await),
                    Err(refusal) if refusal.problem() == Problem::SECRET_NOT_FOUND => {
                        let why = "the secret does not have that version, or does not exist";
                        return Err(Refusal::explained(Problem::SECRET_NOT_FOUND, why));
                    }
                    Err(refusal @ Refusal::Store(_)) => return Err(Refusal::Problem(refusal.problem())),
                    found => found?,
                };
                arrivals.insert(key.clone(), Arrival { source: None, key: key.clone(), needs });
                (EventKind::VersionCreated, uri, Change::set_key(key.clone(), value, KeySource::RolledBack, None))
            }
            Operation::Delete { uri, versions: None } => (EventKind::SecretDeleted, uri, Change::DeleteCurrent),
            Operation::Delete { uri, versions: Some(versions) } => {
                (EventKind::SecretDeleted, uri, Change::DeleteVersions(numbers(versions)))
            }
            Operation::Undelete { uri, versions } => {
                (EventKind::SecretUndeleted, uri, Change::Undelete(numbers(versions)))
            }
            Operation::Destroy { uri, versions } => {
                (EventKind::VersionDestroyed, uri, Change::Destroy(numbers(versions)))
            }
        };

        let mut change = self.authorize(kind, uri, change, audit_context).await?;
        // In KV version 1, a dry run shows what the same change does on Vault's paths.
        let is_unversioned = matches!(change.operation(), Change::Write { .. } | Change::DeleteCurrent);
        if !(self.batch.is_dry_run && is_unversioned) {
            change = Self::check_versioned(change)?;
        }
        if !is_repeated {
            self.precheck(&change, SecretStore::check_existence(&change).await).await?;
        }
        let stance = self.judge(&change)?.of(Intent { arrivals, ..Intent::of_stated(change.operation()) });
        Ok(Authorized::Change(change, stance))
    }

    /// The warnings about projects that the operations so far could not be checked against.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.projects.as_deref().map(Projects::warnings).unwrap_or_default()
    }

    fn judge(&self, change: &Authorization<'_, Change>) -> Result<Rc<Judge>, Refusal> {
        let judge = Judge::new(change, self.batch.force.clone())?;
        if let Some(projects) = &self.projects {
            judge.protect(projects);
        }
        Ok(judge)
    }

    async fn preview(
        &self,
        preview: &Preview,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Authorized<'a>, Refusal> {
        let tables = self.context.worker.tables()?;
        let (kind, change) =
            preview.change(tables.mounts.resolve(&preview.secret.path).is_some_and(|(mount, _)| is_kv1(mount)));
        let mut change = self.authorize_named(kind, &preview.secret, change, audit_context).await?;
        if matches!(change.operation(), Change::Lifecycle(_)) {
            change = Self::check_versioned(change)?;
        }
        self.precheck(&change, SecretStore::check_existence(&change).await).await?;

        let intent = if preview.is_stated { Intent::of_stated(change.operation()) } else { Intent::default() };
        let stance = self.judge(&change)?.of(intent);
        Ok(Authorized::Change(change, stance))
    }

    async fn edit(
        &self,
        edit: &'a Edit,
        records: &'a Records,
        is_repeated: bool,
    ) -> Result<AuthorizedEdit<'a>, Refusal> {
        let [write, removal, whole, compare, _] = &records.actions;
        let names = edit.variables.keys().chain(edit.renamed().map(|source| &source.key));
        let change = Change::set_keys_later(names.map(String::as_str));
        let write = self.authorize_named(EventKind::VersionCreated, &edit.secret, change, write).await?;
        if !is_repeated {
            self.precheck(&write, SecretStore::check_existence(&write).await).await?;
        }

        let keys = self.context.keys()?;
        let mut reads = BTreeMap::new();
        for ((name, source), record) in edit.sources().zip(&records.sources) {
            let read = Read { version: source.version.clone(), key: Some(source.key.clone()), reason: Reason::Copy };
            let mut read = self.authorize_named(EventKind::SecretPermit, &source.secret, read, record).await?;
            if source.version != VersionSelector::Current {
                read = Self::check_versioned(read)?;
            }

            let pointer = format!("#{}", escaped(&source.key));
            record.borrow_mut().set_secret(read.mount().references(&keys, read.path(), Some(&pointer)));
            SecretStore::audit_only_key(&read, &source.key)?;
            reads.insert(name, read);
        }

        let removal = match edit.moved_in().next() {
            Some(source) => {
                let change = Change::set_keys_later(edit.moved_in().map(|source| source.key.as_str()));
                let removal = self.authorize_named(EventKind::VersionCreated, &source.secret, change, removal).await?;
                Some((self.judge(&removal)?, removal))
            }
            None => None,
        };

        let whole = match &edit.whole {
            Some(kind) => {
                let source = if let Whole::Copy(from) = kind { &**from } else { &edit.secret };
                let read = Read::new(VersionSelector::Current, Reason::Copy);
                let read = self.authorize_named(EventKind::SecretPermit, source, read, whole).await?;
                // The values of an undo stay in their secret.
                if matches!(kind, Whole::Undo) {
                    whole.borrow_mut().set_names_only();
                }
                Some(read)
            }
            None => None,
        };
        let compare = if edit.existing.is_some() || whole.is_some() { self.comparison(&write, compare)? } else { None };
        let judge = self.judge(&write)?;
        Ok(AuthorizedEdit { edit, caller: self.authorizer, write, judge, reads, whole, compare, removal })
    }

    async fn names(
        &self,
        secret: &SecretName,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, ReadNames>, Refusal> {
        let operation = ReadNames::of(self.authorizer, &secret.path)?;
        audit_context.borrow_mut().set_names_only();
        self.authorize_named(EventKind::MetadataRead, secret, operation, audit_context).await
    }

    async fn diff(&self, secrets: &[SecretName; 2], records: &'a Records) -> Result<AuthorizedDiff<'a>, Refusal> {
        let [first, second, first_read, second_read, _] = &records.actions;
        let first = self.names(&secrets[0], first).await?;
        let second = self.names(&secrets[1], second).await?;
        let reads = self.comparison(&first, first_read)?.zip(self.comparison(&second, second_read)?);
        Ok(AuthorizedDiff { secrets: [first, second], reads: reads.map(Into::into) })
    }

    async fn erase(&self, erase: &'a Erase, records: &'a Records) -> Result<AuthorizedErase<'a>, Refusal> {
        let [destroy, read, removal, ..] = &records.actions;
        let change = Change::Destroy(erase.version.map(signed).into_iter().collect());
        let destroy = self.authorize_named(EventKind::VersionDestroyed, &erase.secret, change, destroy).await?;
        let destroy = Self::check_versioned(destroy)?;

        read.borrow_mut().set_names_only();
        let version = erase.version.map_or(VersionSelector::Current, VersionSelector::Number);
        let operation = Read::new(version, Reason::Copy);
        let read = self.authorize_named(EventKind::SecretPermit, &erase.secret, operation, read).await?;

        removal.borrow_mut().set(EventKind::VersionCreated, Action::Write.name(), "kv2");
        removal.borrow_mut().provider = destroy.mount().provider_name();
        Ok(AuthorizedErase { erase, caller: self.authorizer, judge: self.judge(&destroy)?, read, destroy, removal })
    }

    /// The read by which the values of a secret are compared, if the caller may make it.
    fn comparison<O>(
        &self,
        secret: &Authorization<'_, O>,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Option<Authorization<'a, Read>>, Refusal> {
        let mount = secret.mount();
        if !self.authorizer.may_read(mount, secret.path(), None)? {
            return Ok(None);
        }

        let engine = if is_kv1(mount) { "kv1" } else { "kv2" };
        audit_context.borrow_mut().set(EventKind::SecretPermit, Action::Read.name(), engine);
        audit_context.borrow_mut().provider = mount.provider_name();
        audit_context.borrow_mut().set_names_only();
        let read = Read::new(VersionSelector::Current, Reason::Copy);
        self.authorizer.with_record(audit_context).authorize(mount, secret.path(), read).map(Some)
    }

    async fn copy(&self, copy: &'a Copy, records: &'a Records) -> Result<AuthorizedCopy<'a>, Refusal> {
        let [read, write, metadata, delete, compare] = &records.actions;
        let from = &copy.from;
        let to = &copy.to;
        let tables = self.context.worker.tables()?;
        let is_external = |uri: &SecretUri| tables.mounts.named(uri.mount()).is_some_and(|mount| !mount.is_local());
        let from_kv1 = self.kv1_mount(from)?.is_some();
        let to_kv1 = self.kv1_mount(to)?.is_some();

        // Neither keeps the attributes of the source.
        let reason = if is_external(to) || to_kv1 { Reason::Export } else { Reason::Copy };
        let read = self.authorize(EventKind::SecretPermit, from, Read::new(copy.version.clone(), reason), read).await?;
        let write =
            self.authorize(EventKind::VersionCreated, to, Change::add_later(copy.expected.map(signed)), write).await?;
        if let Some(why) = kv1_obstacle(copy, (from_kv1, to_kv1), is_external(from) || is_external(to)) {
            return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, why));
        }

        let metadata = if (copy.custom_metadata || copy.all_versions) && !from_kv1 {
            Some(self.authorize(EventKind::MetadataRead, from, ReadMetadata, metadata).await?)
        } else {
            None
        };

        let delete = if copy.is_move {
            let change = if from_kv1 { Change::DeleteCurrent } else { Change::DeleteAll };
            Some(self.authorize(EventKind::SecretDeleted, from, change, delete).await?)
        } else {
            None
        };
        let current = Read::new(VersionSelector::Current, Reason::Copy);
        let compare = self.authorize_unrecorded(EventKind::SecretPermit, to, current, compare).ok();

        // An existing copy needs no `update` capability, and `expected_version` prevents any change.
        if !(write.is_create_only() && copy.expected == Some(0) && compare.is_some()) {
            self.precheck(&write, SecretStore::check_existence(&write).await).await?;
        }

        let judge = self.judge(&write)?;
        let deletion = match &delete {
            Some(delete) => self.judge(delete)?.of(Intent::of_move(delete, &write)?),
            None => Stance::Unjudged,
        };
        let authorized = AuthorizedCopy { copy, read, write, metadata, delete, compare, judge, deletion };
        self.precheck_value(&authorized, &authorized.read).await?;
        self.precheck_history(&authorized).await?;
        Ok(authorized)
    }

    /// Checks a source value against the destination's parameter rules, if any.
    async fn precheck_value(
        &self,
        authorized: &AuthorizedCopy<'_>,
        read: &Authorization<'_, Read>,
    ) -> Result<(), Refusal> {
        if self.prechecked_bytes.get() > PRECHECK_BYTES_MAX || !SecretStore::has_parameter_rules(&authorized.write)? {
            return Ok(());
        }
        let AuthorizedCopy { copy, write, .. } = authorized;
        // A source that cannot be read yet is reported when the operation runs.
        let Ok(Some(value)) = SecretStore::read_unless_gone(read).await else { return Ok(()) };
        self.prechecked_bytes.set(self.prechecked_bytes.get() + value.expose().len());
        self.precheck(write, write.reauthorize(Change::write(value, copy.expected.map(signed))).map(drop)).await
    }

    /// Checks the parts of a copy that depend on the source's current versions and labels.
    async fn precheck_history(&self, authorized: &AuthorizedCopy<'_>) -> Result<(), Refusal> {
        let AuthorizedCopy { copy, read, write, metadata: Some(metadata), delete, .. } = authorized else {
            return Ok(());
        };
        let Ok(history) = SecretStore::history(metadata).await else { return Ok(()) };
        if copy.all_versions {
            let others = || history.readable.iter().copied().filter(|number| *number != history.current);
            match SecretStore::authorize_versions(read, others()) {
                Ok(pinned) => {
                    // An external store does not get pending versions.
                    let last = if write.mount().is_local() { u64::MAX } else { history.current };
                    for (_, version) in pinned.range(..=last) {
                        self.precheck_value(authorized, version).await?;
                    }
                }
                Err(refusal) => self.precheck(read, Err(refusal)).await?,
            }

            // An external store gets one write for each version.
            if !write.mount().is_local() && others().any(|number| number < history.current) {
                self.precheck(write, write.check_existence(true)).await?;
            }
        }

        if copy.custom_metadata {
            let checked = SecretStore::check_labels(write, &history.labels, copy.expected == Some(0)).await;
            self.precheck(write, checked).await?;
        }

        if let Some(delete) = delete.as_ref()
            && !history.undeleted.is_empty()
        {
            let numbers = Change::DeleteVersions(history.undeleted.iter().copied().map(signed).collect());
            self.precheck(delete, delete.reauthorize(numbers).map(drop)).await?;
        }

        Ok(())
    }

    async fn authorize<O: SecretOperation>(
        &self,
        kind: EventKind,
        uri: &SecretUri,
        operation: O,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, O>, Refusal> {
        self.audit_rejection(audit_context, self.authorize_unrecorded(kind, uri, operation, audit_context)).await
    }

    async fn audit_rejection<T>(
        &self,
        audit: &RefCell<AuditContext>,
        decided: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        match decided {
            Err(refusal) if refusal.is_item_error() => Err(self.reject(audit, refusal).await),
            decided => decided,
        }
    }

    /// Like [`BatchAuthorizer::authorize`]. A path outside the KV mounts is denied, which does not tell what is mounted.
    async fn authorize_named<O: SecretOperation>(
        &self,
        kind: EventKind,
        secret: &SecretName,
        operation: O,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, O>, Refusal> {
        if let Some(uri) = &secret.uri {
            return self.authorize(kind, uri, operation, audit_context).await;
        }

        let tables = self.context.worker.tables()?;
        let found = tables.mounts.resolve(&secret.path);
        let found = found.filter(|(mount, path)| SecretStore::is_kv(mount) && !path.is_empty());
        let engine = if found.is_some_and(|(mount, _)| is_kv1(mount)) { "kv1" } else { "kv2" };
        audit_context.borrow_mut().set(kind, operation.action().name(), engine);
        let Some((mount, path)) = found else { return Err(self.reject(audit_context, Refusal::Denied).await) };

        audit_context.borrow_mut().provider = mount.provider_name();
        self.audit_rejection(
            audit_context,
            self.authorizer.with_record(audit_context).authorize(mount, path, operation),
        )
        .await
    }

    fn authorize_unrecorded<O: SecretOperation>(
        &self,
        kind: EventKind,
        uri: &SecretUri,
        operation: O,
        audit_context: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, O>, Refusal> {
        let authorizer = self.authorizer.with_record(audit_context);
        let kv1 = self.kv1_mount(uri)?;
        audit_context.borrow_mut().set(kind, operation.action().name(), if kv1.is_some() { "kv1" } else { "kv2" });
        let Some(mount) = kv1 else { return authorizer.authorize_uri(uri, operation) };
        audit_context.borrow_mut().provider = mount.provider_name();
        authorizer.authorize(&mount, &uri.stored_path(), operation)
    }

    /// The mount that a URI names, if it is KV version 1.
    fn kv1_mount(&self, uri: &SecretUri) -> Result<Option<Arc<Mount>>, Refusal> {
        let tables = self.context.worker.tables()?;
        let mount = tables.mounts.named(uri.mount());
        Ok(mount.filter(|mount| is_kv1(mount) && mount.scheme() == uri.scheme()).cloned())
    }

    /// Refuses an operation that needs versions in KV version 1. A caller without the right is not told what is mounted.
    fn check_versioned<O>(authorization: Authorization<'a, O>) -> Result<Authorization<'a, O>, Refusal> {
        let why = "the mount is KV version 1, where a batch can only copy, move and edit";
        if is_kv1(authorization.mount()) {
            return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, why));
        }
        Ok(authorization)
    }

    /// Rejects the operation if a precheck was denied. Other failures are left to the operation itself.
    async fn precheck<O>(
        &self,
        authorization: &Authorization<'_, O>,
        checked: Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        match checked {
            Err(refusal) if refusal.is_denial() => Err(self.reject(authorization.audit(), refusal).await),
            _ => Ok(()),
        }
    }

    /// Audits a rejection, and stores the batch's first one so that it can be explained later.
    async fn reject(&self, audit_context: &RefCell<AuditContext>, refusal: Refusal) -> Refusal {
        let context = self.context;
        let worker = self.context.worker;
        if context.audit().borrow().denial.is_none() {
            let question = audit_context.borrow().denied_access.clone();
            let question = question.map(|question| AccessRequest {
                purpose: self.batch.purpose.as_deref(),
                ..AccessRequest::clone(&question)
            });
            let action = audit_context.borrow().action;
            let refused = worker.cache_denial(self.authorizer.session(), context.request, action, question.as_ref());
            context.update_audit(|audit_context| audit_context.denial = Some(refused));
        }

        let recorded = worker.record(&audit_context.borrow(), EventOutcome::Deny, Some(refusal.parts().code));
        recorded.await.err().unwrap_or(refusal)
    }
}

/// The value of `key` in the version of `read`, and the variables there to which it refers.
async fn earlier_value(read: &Authorization<'_, Read>, key: &str) -> Result<(SecretBytes, Vec<String>), Refusal> {
    let version = Rehearsal::default().open(read, true).await?;
    Ok((version.value(key)?, version.needs(read, key).await?))
}

/// Why a copy from or to KV version 1 is not possible as it was asked for.
fn kv1_obstacle(copy: &Copy, (from_kv1, to_kv1): (bool, bool), is_external: bool) -> Option<&'static str> {
    if from_kv1 && copy.version != VersionSelector::Current {
        Some("the source is in KV version 1, which has no versions")
    } else if from_kv1 && copy.is_move && is_external {
        Some(
            "KV version 1 cannot undo a deletion, and with an external store a move is not one step: copy, then delete",
        )
    } else if to_kv1 && copy.expected.is_some_and(|expected| expected > 0) {
        Some("the destination is in KV version 1, which has no versions: `expected_version` must be 0 or null")
    } else if to_kv1 && !from_kv1 && (copy.all_versions || copy.custom_metadata) {
        Some(
            "the destination is in KV version 1, which keeps no versions and no metadata: copy only the current version",
        )
    } else {
        None
    }
}
