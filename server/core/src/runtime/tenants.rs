//! The tenants that are in use on this node. Each has an [`App`] of its own, which is loaded on demand and dropped when
//! it is idle, so that an unused tenant costs no memory.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use keyward_model::event::EventKind;
use keyward_model::{Id, Table, Timestamp};
use keyward_node::config::Config;
use keyward_state::error::storage;
use keyward_state::idempotency::IdempotencyCounts;
use keyward_state::tenant::Tenant;
use keyward_state::tenant::directory::{self, Record, Settings, Status};
use keyward_state::tenant::size::Allowance;
use keyward_storage::Reader;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::audit::record::AuditContext;
use crate::error::{Problem, Refusal};
use crate::runtime::app::App;
use crate::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// Time without a request after which a tenant's keys and caches are dropped.
const TENANT_IDLE_S: i64 = 300;
/// Time for which a denial or a failed login keeps its tenant loaded, so that it can be explained.
pub(crate) const TENANT_DENIAL_KEPT_S: i64 = 3600;

/// The job that unloads idle and deleted tenants.
pub const JOB: Job = Job {
    name: "idle tenants",
    run: |worker, stop| Box::pin(repeat(worker, stop, "idle tenants", (RunsOn::EveryNode, JOB_INTERVAL), unload_idle)),
};

/// The loaded tenants of a node, without `default`.
#[derive(Default)]
pub(super) struct LoadedTenants {
    apps: RwLock<Apps>,
    /// The tenants whose rows or record changed since [`App::take_changed_tenants`].
    changed: Mutex<BTreeSet<Id>>,
    /// The same since [`App::take_unmeasured_tenants`].
    unmeasured: Mutex<BTreeSet<Id>>,
    /// The node's configuration without the settings that apply only to `default`.
    config: OnceLock<Arc<Config>>,
}

#[derive(Default)]
struct Apps {
    by_id: HashMap<Id, Arc<App>>,
    ids: HashMap<Box<str>, Id>,
}

/// The parts of an [`App`] that only a tenant other than `default` has.
pub(super) struct TenantRuntime {
    pub(super) default: Arc<App>,
    /// Its settings, or `None` if it was deleted, with the generation of the directory that they were read at.
    settings: ArcSwapOption<(u64, Option<Arc<Settings>>)>,
    /// The time of its last request, in Unix seconds.
    used_s: AtomicI64,
}

impl LoadedTenants {
    pub(super) fn get(&self, id: Id) -> Option<Arc<App>> {
        self.read().by_id.get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<App>> {
        self.read().by_id.values().cloned().collect()
    }

    pub(super) fn note_change(&self, id: Id) {
        self.changed.lock().insert(id);
        self.unmeasured.lock().insert(id);
    }

    /// Drops the keys and caches of all tenants.
    pub(super) fn seal(&self) {
        let apps = std::mem::take(&mut *self.write());
        apps.by_id.values().for_each(|app| app.retire());
    }

    fn named(&self, name: &str) -> Option<Arc<App>> {
        let apps = self.read();
        apps.by_id.get(apps.ids.get(name)?).cloned()
    }

    /// Returns the tenant's application, and creates it if there is none.
    fn load(&self, worker: &Worker, record: &Record) -> Result<Arc<App>, Refusal> {
        let default = worker.default_app();
        let tenant = record.tenant;

        // The observer waits for this lock, so a command is either in the state that is read here or reported to the
        // new application. A seal waits, too.
        let mut apps = self.write();
        if let Some(app) = apps.by_id.get(&tenant.id()) {
            return Ok(Arc::clone(app));
        }

        let barrier = default.barrier.for_tenant(record)?;
        let counts = IdempotencyCounts::load(&worker.reader().with_scope(tenant.scope())).map_err(storage)?;
        *barrier.generations().idempotency_counts() = counts;

        let config = self.config.get_or_init(|| {
            let mut config = Config::clone(&default.config);
            config.enforcement.tenant_allowed_mounts = None;
            Arc::new(config)
        });

        let guest =
            TenantRuntime { default: Arc::clone(default), settings: ArcSwapOption::empty(), used_s: AtomicI64::new(0) };
        let app = Arc::new(default.for_guest(guest, barrier, Arc::clone(config)));
        apps.ids.insert(tenant.name().into(), tenant.id());
        apps.by_id.insert(tenant.id(), Arc::clone(&app));
        Ok(app)
    }

    /// Removes a tenant if `should` holds once no request can get it any more.
    fn unload(&self, app: &Arc<App>, should: impl FnOnce() -> bool) {
        let mut apps = self.write();
        let tenant = app.tenant();
        if !apps.by_id.get(&tenant.id()).is_some_and(|loaded| Arc::ptr_eq(loaded, app)) || !should() {
            return;
        }
        apps.by_id.remove(&tenant.id());
        if apps.ids.get(tenant.name()) == Some(&tenant.id()) {
            apps.ids.remove(tenant.name());
        }
        drop(apps);
        app.retire();
    }

    fn read(&self) -> RwLockReadGuard<'_, Apps> {
        self.apps.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Apps> {
        self.apps.write()
    }
}

impl App {
    /// The tenant that this view of the node serves.
    pub fn tenant(&self) -> &Tenant {
        self.barrier.tenant()
    }

    /// Whether a claim or an `X-Tenant-Id` means this tenant. The configuration can give `default` a second name.
    pub fn is_tenant_named(&self, name: &str) -> bool {
        let tenant = self.tenant();
        name == tenant.name() || (tenant.is_default() && self.config.enforcement.tenant_id.as_deref() == Some(name))
    }

    /// The application of the tenant `default`.
    pub fn default_tenant(&self) -> &Self {
        self.guest.as_ref().map_or(self, |guest| &guest.default)
    }

    /// The applications of the tenants that are in use, without `default`.
    pub fn loaded_tenants(&self) -> Vec<Arc<Self>> {
        self.tenants.all()
    }

    /// The application of a tenant, if it is in use.
    pub fn loaded_tenant(&self, id: Id) -> Option<Arc<Self>> {
        self.tenants.get(id)
    }

    /// Returns the tenants that have changed since the last call.
    pub fn take_changed_tenants(&self) -> BTreeSet<Id> {
        std::mem::take(&mut *self.tenants.changed.lock())
    }

    /// Like [`App::take_changed_tenants`], with a list of its own for the metrics.
    pub fn take_unmeasured_tenants(&self) -> BTreeSet<Id> {
        std::mem::take(&mut *self.tenants.unmeasured.lock())
    }

    /// Lets the loaded tenants save what they hold in memory. Blocks.
    pub fn save_tenants(&self) {
        self.loaded_tenants().iter().for_each(|app| app.save());
    }

    /// Reloads what the observer maintains, after a snapshot replaced the state.
    pub(super) fn on_snapshot(&self, reader: &Reader) -> Result<(), Refusal> {
        let counts = IdempotencyCounts::load(&reader.with_scope(self.tenant().scope())).map_err(storage)?;
        *self.barrier.generations().idempotency_counts() = counts;
        self.states.each().for_each(NodeState::on_snapshot);
        self.barrier.generations().invalidate_all();
        Ok(())
    }

    fn save(&self) {
        self.states.each().for_each(|state| state.on_unload(self));
    }

    /// Ends the application of a tenant. The observer no longer updates its caches, so it must not read again.
    fn retire(&self) {
        self.barrier.drop_tenant_keys();
        self.barrier.generations().invalidate_all();
        self.states.each().for_each(NodeState::on_seal);
    }

    /// Whether only the list of loaded tenants and the caller refer to it, and it has had no request for long.
    fn is_idle(self: &Arc<Self>, now: Timestamp) -> bool {
        let used_s = self.guest.as_ref().map_or(i64::MAX, |guest| guest.used_s.load(Ordering::Relaxed));
        now.seconds().abs_diff(used_s) >= TENANT_IDLE_S.unsigned_abs() && Arc::strong_count(self) == 2
    }
}

impl Worker {
    /// Returns this thread's worker for a request to the tenant with this name; `None` if there is none.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub fn for_tenant(&self, name: &str) -> Result<Option<Rc<Self>>, Refusal> {
        if name == Tenant::DEFAULT.name() {
            return Ok(Some(self.for_default()));
        }

        let worker = match self.if_exists(self.app.tenants.named(name))? {
            Some(worker) => Some(worker),
            None if Tenant::is_name(name) => {
                self.load_tenant(directory::by_name(&*self.app.barrier.cluster_keyring()?, self.reader(), name)?)?
            }
            None => None,
        };
        if let Some(guest) = worker.as_ref().and_then(|worker| worker.app.guest.as_ref()) {
            let now_s = self.app.barrier.now().seconds();
            // Most requests only read, so that threads do not contend for the value.
            if guest.used_s.load(Ordering::Relaxed) != now_s {
                guest.used_s.store(now_s, Ordering::Relaxed);
            }
        }

        Ok(worker)
    }

    /// Like [`Worker::for_tenant`], for the server's own work, which does not keep the tenant loaded afterwards.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub fn for_tenant_id(&self, id: Id) -> Result<Option<Rc<Self>>, Refusal> {
        if id == Tenant::DEFAULT.id() {
            return Ok(Some(self.for_default()));
        }
        match self.if_exists(self.app.tenants.get(id))? {
            Some(worker) => Ok(Some(worker)),
            None => self.load_tenant(directory::by_id(&*self.app.barrier.cluster_keyring()?, self.reader(), id)?),
        }
    }

    /// Returns this thread's worker for the tenant `default`.
    pub fn for_default(&self) -> Rc<Self> {
        self.for_app(Arc::clone(self.default_app()))
    }

    /// The current settings of this worker's tenant; `None` for `default`, and for a tenant that was deleted.
    ///
    /// # Errors
    /// The node is sealed, or the row cannot be read.
    pub fn tenant_settings(&self) -> Result<Option<Arc<Settings>>, Refusal> {
        let Some(guest) = &self.app.guest else { return Ok(None) };
        // Read first: a concurrent change then makes the settings stale, never wrongly current.
        let generation = guest.default.barrier.generations().of(Table::Tenants);
        if let Some((_, settings)) = guest.settings.load().as_deref().filter(|(at, _)| *at == generation) {
            return Ok(settings.clone());
        }
        let record = directory::by_id(&*self.app.barrier.cluster_keyring()?, self.reader(), self.app.tenant().id())?;
        let settings = record.map(|record| Arc::new(record.settings));
        guest.settings.store(Some(Arc::new((generation, settings.clone()))));
        Ok(settings)
    }

    /// Checks that this worker's tenant serves requests.
    ///
    /// # Errors
    /// It is suspended or deleted.
    pub fn ensure_tenant_active(&self) -> Result<(), Refusal> {
        if self.app.guest.is_none() {
            return Ok(());
        }
        match self.tenant_settings()?.map(|settings| settings.status) {
            Some(Status::Active) => Ok(()),
            Some(Status::Suspended) => Err(Refusal::Problem(Problem::TENANT_SUSPENDED)),
            Some(Status::Deleting) | None => Err(Refusal::Unauthenticated),
        }
    }

    pub(super) fn default_app(&self) -> &Arc<App> {
        self.app.guest.as_ref().map_or(&self.app, |guest| &guest.default)
    }

    /// The worker of a loaded tenant, unless that was deleted. It is then unloaded.
    fn if_exists(&self, app: Option<Arc<App>>) -> Result<Option<Rc<Self>>, Refusal> {
        let Some(worker) = app.map(|app| self.for_app(app)) else { return Ok(None) };
        if worker.tenant_settings()?.is_none() {
            self.app.tenants.unload(&worker.app, || true);
            return Ok(None);
        }
        Ok(Some(worker))
    }

    fn load_tenant(&self, record: Option<Record>) -> Result<Option<Rc<Self>>, Refusal> {
        record.map(|record| Ok(self.for_app(self.app.tenants.load(self, &record)?))).transpose()
    }
}

/// Unloads the tenants that were deleted or are idle.
///
/// # Errors
/// A row cannot be read.
pub async fn unload_idle(worker: &Worker) -> Result<(), Refusal> {
    let tenants = &worker.app.tenants;
    let now = worker.app.barrier.now();
    if worker.app.barrier.is_sealed() {
        tenants.seal();
        return Ok(());
    }

    let mut idle = Vec::new();
    for app in tenants.all() {
        let exists = worker.if_exists(Some(Arc::clone(&app)))?.is_some();
        if exists && app.is_idle(now) && !app.states.each().any(|state| state.is_in_use(&app)) {
            idle.push(app);
        }
    }
    if idle.is_empty() {
        return Ok(());
    }

    // Saved while they are still loaded, so that the next application of a tenant finds the files complete.
    let saved = tokio::task::spawn_blocking(move || {
        idle.iter().for_each(|app| app.save());
        idle
    });
    for app in saved.await.map_err(Refusal::internal)? {
        tenants.unload(&app, || app.is_idle(now));
    }
    Ok(())
}

/// How far the command with this record may take its tenant's size. A full tenant must still be able to end an access
/// and to make room, and its applications must still log in and read.
pub(super) fn allowance(audit: &AuditContext) -> Allowance {
    use EventKind as Kind;
    if audit.source.is_none() && audit.token.is_none() {
        return Allowance::Unlimited; // the server's own work
    }

    match audit.kind {
        Kind::TokenRevoked
        | Kind::TokenRenewed
        | Kind::LeaseRenewed
        | Kind::LeaseRevoked
        | Kind::LeaseRevokeFailed
        | Kind::GrantRevoked
        | Kind::GrantSuspended
        | Kind::SecretDeleted
        | Kind::VersionDestroyed
        | Kind::BreakGlassClosed
        | Kind::BreakGlassRejected
        | Kind::ApprovalRejected
        | Kind::ApprovalWithdrawn
        | Kind::AuthFailure
        | Kind::BindingDrift => Allowance::Unlimited,
        Kind::AuthSuccess
        | Kind::MfaRequired
        | Kind::MfaVerified
        | Kind::MfaEnrolled
        | Kind::SecretPermit
        | Kind::GrantIssued
        | Kind::GrantUsed
        | Kind::EgressIntent
        | Kind::LeaseIssued
        | Kind::ApprovalRequested
        | Kind::ApprovalGiven
        | Kind::BreakGlassRequested
        | Kind::BreakGlassApproved
        | Kind::BreakGlassRead
        | Kind::VersionStatusChanged
        | Kind::RotationPromoted
        | Kind::RotationCompleted
        | Kind::RotationRolledBack
        | Kind::RotationAborted => Allowance::Reserve,
        // An earlier item of the same request does not make room for a value.
        Kind::SecretCreated | Kind::VersionCreated | Kind::BulkItem | Kind::Bulk => Allowance::Limit,
        _ if audit.verb == Some("delete") || audit.action == Some("revoke_lease") => Allowance::Unlimited,
        _ if audit.progress.has_effect || audit.verb == Some("disable") => Allowance::Reserve,
        _ => Allowance::Limit,
    }
}
