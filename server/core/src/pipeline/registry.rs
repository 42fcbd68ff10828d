//! The registry of plugins: engines, APIs, jobs, workflows and node calls.

use std::rc::Rc;
use std::sync::Arc;

use keyward_model::{Id, Table, Timestamp};
use keyward_state::draft::open;
use keyward_state::error::storage;
use tokio::task::JoinHandle;

use crate::authorization::secret::{Authorizer, VersionSelector};
use crate::error::Refusal;
use crate::identity::external;
use crate::pipeline::author::{Author, Reissue};
use crate::pipeline::endpoint::Engine;
use crate::pipeline::login::LoginMfa;
use crate::pipeline::revocations::RevocationKind;
use crate::pipeline::router::Router;
use crate::request::Reply;
use crate::runtime::app::App;
use crate::runtime::due::{AT_ONCE, Due, TenantJob, TenantRows, earliest};
use crate::runtime::job::{self, Job, Stop};
use crate::runtime::node_call::NodeCall;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::runtime::workflow::{Runner, Workflow};
use crate::tables::engine::{EngineType, EngineTypes, MountPoint};
use crate::tables::mounts::{self, Mount};

/// Takes a mount and a role, and returns the reason why the role's former password must keep working, if there is one.
pub type RoleCopies = for<'a> fn(&'a Worker, Id, &'a str) -> Reply<'a, Option<String>>;

/// Takes a certificate and the encoded names of the authorities above it. Returns the paths of the roles and workloads
/// at which its holder could log in; for an authority's certificate, those that may trust what it signs.
pub type CertificateLogins = fn(&Worker, &[u8], &[Vec<u8>]) -> Result<Vec<String>, Refusal>;

/// Takes a caller who may read a version of the secret or role at a path. Returns the time until which an offline copy
/// of it may be used, if one is permitted.
pub type OfflinePermit = fn(Authorizer<'_>, &Arc<Mount>, &str, &VersionSelector) -> Result<Option<Timestamp>, Refusal>;

/// Takes the caller, a folder, a test for the authors who leave, and their successor. Makes the successor the author
/// of their egress rules there.
pub type EgressHandOver =
    for<'a> fn(Authorizer<'a>, (&'a Mount, &'a str), &'a dyn Fn(&Author) -> bool, &'a Author) -> Reply<'a, ()>;

/// All plugins. The core knows them only through this list.
pub struct Registry {
    /// Secrets engines, auth methods, and the system backend.
    pub engines: &'static [&'static Engine],
    /// The engines of the native API, under `secrets`, `grants` and `policies`.
    pub native: &'static [&'static Engine],
    /// Asks logins for their second factor.
    pub login_mfa: Option<LoginMfa>,
    /// Verifies access tokens and SVIDs.
    pub external: Option<external::Verify>,
    /// Finds the present rights of an author who had such a credential.
    pub reissue: Option<Reissue>,
    /// Finds out whether a secret has a copy of a role's former password.
    pub role_copies: Option<RoleCopies>,
    /// Finds the logins that would accept a new certificate.
    pub certificate_logins: Option<CertificateLogins>,
    /// Decides whether a value may be kept for an outage.
    pub offline_permit: Option<OfflinePermit>,
    /// Hands egress rules over in an offboarding.
    pub egress_hand_over: Option<EgressHandOver>,
    /// APIs outside `/v1`.
    pub routers: &'static [&'static Router],
    /// Background jobs that run once on each node.
    pub jobs: &'static [&'static [Job]],
    /// Background jobs of the leader that run for each tenant.
    pub tenant_jobs: &'static [&'static [TenantJob]],
    /// Operations that span several commands, for each tenant.
    pub workflows: &'static [&'static Workflow],
    /// Calls between nodes.
    pub calls: &'static [NodeCall],
    /// The blocks and revocations that a restore to an earlier time applies again.
    pub revocations: &'static [&'static [RevocationKind]],
}

/// The registry of a node.
struct Installed(&'static Registry);

impl Default for Installed {
    fn default() -> Self {
        Self(&Registry {
            engines: &[],
            native: &[],
            login_mfa: None,
            external: None,
            reissue: None,
            role_copies: None,
            certificate_logins: None,
            egress_hand_over: None,
            offline_permit: None,
            routers: &[],
            jobs: &[],
            tenant_jobs: &[],
            workflows: &[],
            calls: &[],
            revocations: &[],
        })
    }
}

impl NodeState for Installed {
    fn is_shared() -> bool {
        true
    }
}

impl Registry {
    /// Installs this registry on a new node. Until then the node has no endpoints.
    pub fn install(&'static self, app: &App) {
        app.set_state(Installed(self));
        app.set_state(external::Installed(self.external));
        app.set_state(EngineTypes(self.engines.iter().map(|engine| *engine as &dyn EngineType).collect()));
    }

    /// The registry of a node.
    pub fn of(app: &App) -> &'static Self {
        app.state::<Installed>().0
    }

    /// Starts the jobs and workflows of the worker's tenant, each in its own task.
    pub fn start_tenant_jobs(&self, worker: &Rc<Worker>, stop: &Stop) -> Vec<JoinHandle<()>> {
        let workflows = self
            .workflows
            .iter()
            .map(|workflow| job::spawn(Runner::new(workflow).run(Rc::clone(worker), stop.clone())));
        let of_engines = self.engines.iter().flat_map(|engine| engine.jobs).map(|job| job.run);
        let jobs = self.tenant_jobs.iter().copied().flatten().map(|job| job.run).chain(of_engines);
        workflows.chain(jobs.map(|run| job::spawn(run(Rc::clone(worker), stop.clone())))).collect()
    }

    /// The time at which a job, a workflow or an engine next has work for a tenant.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn next_due(&self, rows: &TenantRows<'_>) -> Due {
        let stored = rows.reader.scan(Table::Mounts, None, usize::MAX).map_err(storage)?;
        let of_engines = stored.iter().map(|row| -> Due {
            let mount = mounts::decode(open(rows.keys, Table::Mounts, row)?.body.expose())?;
            let Some(engine) = self.engine(&mount.kind).filter(|engine| !engine.jobs.is_empty()) else {
                return Ok(None);
            };
            engine.next_due.map_or(Ok(Some(AT_ONCE)), |next_due| next_due(rows, mount.id))
        });
        let of_jobs = self.tenant_jobs.iter().copied().flatten().map(|job| (job.next_due)(rows));
        earliest(self.workflows.iter().map(|workflow| (workflow.next_due)(rows)).chain(of_jobs).chain(of_engines))
    }

    /// Returns the engine with this type name.
    pub fn engine(&self, kind: &str) -> Option<&'static Engine> {
        self.engines.iter().find(|engine| engine.kind == kind).copied()
    }

    /// Returns the API outside `/v1` that serves a raw request path.
    pub fn router(&self, path: &str) -> Option<&'static Router> {
        self.routers.iter().find(|router| path.starts_with(router.prefix)).copied()
    }

    /// Returns the native API engine that serves a path, and the path relative to it.
    pub fn native<'a>(&self, path: &'a str) -> Option<(&'static Engine, &'a str)> {
        self.native.iter().find_map(|engine| match engine.mount_point {
            MountPoint::Fixed(prefix) => {
                let relative_path = path.strip_prefix(prefix.trim_end_matches('/'))?;
                (relative_path.is_empty() || relative_path.starts_with('/'))
                    .then(|| (*engine, relative_path.trim_start_matches('/')))
            }
            MountPoint::Secrets | MountPoint::Auth => None,
        })
    }

    /// Returns the engine with a fixed path that serves `path` regardless of the mount table, and the path relative to
    /// it.
    pub fn fixed<'a>(&self, path: &'a str) -> Option<(&'static Engine, &'a str)> {
        self.engines.iter().find_map(|engine| match engine.mount_point {
            MountPoint::Fixed(prefix) => path.strip_prefix(prefix).map(|rest| (*engine, rest)),
            MountPoint::Secrets | MountPoint::Auth => None,
        })
    }
}
