//! Routing: finds the endpoint of a request.

use std::sync::Arc;

use keyward_api::routes::secrets::READ_SECRET;
use keyward_model::event::EventKind;
use keyward_policy::Operation;

use crate::audit::record::AuditContext;
use crate::error::Refusal;
use crate::metrics::RouteFamily;
use crate::pipeline::endpoint::{Endpoint, Engine, Guard, Handler, RunsOn, ScopeRule};
use crate::pipeline::registry::Registry;
use crate::pipeline::tenancy;
use crate::request::{Api, Request};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The result of routing a request. A request that may be forwarded is routed twice: before that is decided, and again
/// on the node that handles it, whose mount table is up to date by then.
#[derive(Clone)]
pub struct Route {
    /// The endpoint.
    pub endpoint: &'static Endpoint,
    /// The request's label in metrics.
    pub family: RouteFamily,
    /// Whether the endpoint does not support the request's operation.
    pub wrong_verb: bool,
    /// The mount that handles the request, if it is in the mount table.
    pub mount: Option<Arc<Mount>>,
    engine: Option<&'static Engine>,
    /// The generation of the mount table; `None` if it could not be read.
    pub mounts_generation: Option<u64>,
    /// The offset in the request path where the mount-relative part starts.
    pub relative_start: usize,
    /// The range of the request path that the endpoint's wildcard captured. It is small because a request's future holds
    /// many routes.
    captured: (u32, u32),
    /// Whether the request may write.
    pub writes: bool,
    /// The node that handles the request.
    pub runs_on: RunsOn,
}

/// The endpoint for paths outside every mount.
const NO_MOUNT: Endpoint = Endpoint {
    name: "no mount",
    pattern: "**",
    verbs: &[],
    scopes: ScopeRule::Open,
    handler: Handler::Sync(|context, _| Err(Refusal::NoRoute(context.request.path.clone()))),
    ..Endpoint::READ
};
/// The endpoint for a mount whose type was added in a later release.
const NO_ENGINE: Endpoint = Endpoint {
    name: "unknown engine",
    pattern: "**",
    verbs: &[],
    scopes: ScopeRule::Open,
    handler: Handler::Sync(|_, _| {
        Err(Refusal::unavailable(
            "this node runs an older release of keyward, which does not support the type of this mount: upgrade it, or use \
             another node",
        ))
    }),
    ..Endpoint::READ
};

impl Route {
    /// Finds the endpoint of a request. This never fails: unknown paths and unsupported operations are rejected by
    /// endpoints too, after the policy check.
    pub fn find(worker: &Worker, request: &Request) -> Self {
        let registry = Registry::of(&worker.app);
        if request.api == Api::Native {
            return Self::native(worker, registry, request);
        }

        let path = request.path.as_str();
        let tables = worker.tables().ok();
        let mounts_generation = tables.as_ref().map(|tables| tables.mounts_generation);
        let resolved = tables.as_ref().and_then(|tables| tables.mounts.resolve(path));
        let (mount, found) = match resolved {
            Some((mount, rest)) => (Some(Arc::clone(mount)), Engine::of(mount).map(|engine| (engine, rest))),
            None => (None, registry.fixed(path)),
        };

        let (endpoint, wrong_verb, captured, rest) = match found {
            Some((engine, rest)) => {
                let (endpoint, wrong_verb, captured) = engine.find_endpoint(rest, request.operation);
                if worker.app.tenant().is_default() || tenancy::is_for_tenants(path, endpoint) {
                    (endpoint, wrong_verb, span(path, captured), path.len() - rest.len())
                } else {
                    (&tenancy::CLUSTER_ONLY, false, (0, 0), 0)
                }
            }
            None => (if mount.is_some() { &NO_ENGINE } else { &NO_MOUNT }, false, (0, 0), 0),
        };

        Self {
            mount,
            mounts_generation,
            relative_start: rest,
            captured,
            ..Self::for_endpoint(worker, request, found.map(|(engine, _)| engine), endpoint, wrong_verb)
        }
    }

    /// The guard of the endpoint at a decoded path of Vault's API; `None` if no engine serves it.
    pub fn guard_at(worker: &Worker, path: &str, operation: Operation) -> Option<Guard> {
        let tables = worker.tables().ok();
        let (engine, rest) = match tables.as_ref().and_then(|tables| tables.mounts.resolve(path)) {
            Some((mount, rest)) => (Engine::of(mount)?, rest),
            None => Registry::of(&worker.app).fixed(path)?,
        };
        Some(engine.find_endpoint(rest, operation).0.guard)
    }

    fn native(worker: &Worker, registry: &Registry, request: &Request) -> Self {
        // A read in an emergency is a write, and no ACL policy decides it.
        let is_emergency = request.path == READ_SECRET.declaration.path && request.break_glass_header().is_some();
        let path = if is_emergency { "break-glass/read" } else { request.path.as_str() };
        let found = registry.native(path);
        let (endpoint, wrong_verb, captured) = match found {
            Some((engine, relative_path)) => engine.find_endpoint(relative_path, request.operation),
            None => (&NO_MOUNT, false, ""),
        };

        let mounts_generation = worker.tables().ok().map(|tables| tables.mounts_generation);
        let captured = if is_emergency { (0, 0) } else { span(&request.path, captured) };
        Self {
            mounts_generation,
            captured,
            ..Self::for_endpoint(worker, request, found.map(|(engine, _)| engine), endpoint, wrong_verb)
        }
    }

    fn for_endpoint(
        worker: &Worker,
        request: &Request,
        engine: Option<&'static Engine>,
        endpoint: &'static Endpoint,
        wrong_verb: bool,
    ) -> Self {
        let family = endpoint.family.or(engine.map(|engine| engine.family)).unwrap_or(RouteFamily::Unknown);
        request.endpoint.set(Some((endpoint.name, family)));

        let no_leader = || worker.app.barrier.node().leadership().borrow().leader.is_none();
        let runs_on = match endpoint.runs_on {
            RunsOn::PreferLeader if no_leader() => RunsOn::ThisNode,
            RunsOn::Leader if wrong_verb => RunsOn::AnyNode,
            // Reads contact the leader anyway, and it tracks which sender proofs have been used.
            RunsOn::AnyNode if request.dpop.is_some() => RunsOn::Leader,
            RunsOn::AnyNodeUnlessCommand if request.dpop.is_some() || request.idempotency_key.is_some() => {
                RunsOn::Leader
            }
            runs_on => runs_on,
        };

        let writes =
            (endpoint.writes && !wrong_verb) || request.wrap_ttl.is_some() || worker.consumes_grant_use(request);

        let mount = None;
        let mounts_generation = None;
        Self {
            endpoint,
            family,
            wrong_verb,
            mount,
            engine,
            mounts_generation,
            relative_start: 0,
            captured: (0, 0),
            writes,
            runs_on,
        }
    }

    /// The `mount_type` of a response: [`Mount::type_name`] without an allocation, or the type of a fixed engine.
    pub fn mount_type(&self) -> &'static str {
        let engine_kind = self.engine.map_or("", |engine| engine.kind);
        let Some(mount) = &self.mount else { return engine_kind };
        match mount.resources() {
            Some(resources) => resources.type_name,
            None if mount.type_name() == "kv" => "kv",
            None => engine_kind,
        }
    }

    /// The part of the request path that the endpoint's wildcard captured.
    pub fn captured<'a>(&self, request: &'a Request) -> &'a str {
        request.path.get(self.captured.0 as usize..self.captured.1 as usize).unwrap_or_default()
    }

    /// Whether only this node can handle the request.
    pub fn is_local(&self) -> bool {
        self.runs_on == RunsOn::ThisNode
    }

    /// Whether only the leader can handle the request.
    pub fn needs_leader(&self) -> bool {
        match self.runs_on {
            RunsOn::ThisNode | RunsOn::AnyNodeUnlessCommand => false,
            RunsOn::AnyNode => self.writes,
            RunsOn::PreferLeader | RunsOn::Leader | RunsOn::LeaderEvenIfBehind => true,
        }
    }

    /// Sets the audit fields that the endpoint declares. A request with an unsupported verb is recorded as a plain read.
    pub fn fill_audit(&self, audit: &mut AuditContext) {
        let spec = &self.endpoint.audit;
        if self.wrong_verb {
            return audit.set(EventKind::SysRead, "", spec.engine);
        }
        audit.set(spec.kind, spec.action, spec.engine);
        audit.object = spec.object;
        if let Some(mount) = &self.mount {
            audit.provider = mount.provider_name();
        }
    }

    /// Adds the verb and the object of an administrative request to its record. The object is the path up to the end of
    /// the wildcard, unless the handler names another.
    pub(super) fn name_object(&self, worker: &Worker, request: &Request, audit: &mut AuditContext) {
        let Some(verb) = self.endpoint.administrative_verb(request.operation).filter(|_| !self.wrong_verb) else {
            return;
        };

        audit.verb = Some(verb);
        if matches!(self.endpoint.handler, Handler::Call(_)) {
            return; // it has the reference of a secret, whose name must not outlast it
        }

        let Ok(keys) = worker.app.barrier.keyring() else { return };
        let folder = request.path.get(..self.captured.0 as usize).unwrap_or_default();
        let name = self.captured(request);
        let path = match &self.mount {
            _ if name.is_empty() => request.path.clone(),
            // The names of accounts ignore case, unlike those of token roles.
            Some(mount) if Engine::of(mount).is_some_and(|engine| engine.accounts.is_some()) => {
                format!("{folder}{}", name.to_lowercase())
            }
            _ => format!("{folder}{name}"),
        };
        audit.set_object(&keys, &path, "");
    }
}

/// Returns the range of `part` within `whole`, of which it must be a subslice.
fn span(whole: &str, part: &str) -> (u32, u32) {
    if part.is_empty() {
        return (0, 0);
    }
    let begin = part.as_ptr() as usize - whole.as_ptr() as usize;
    let offset = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    (offset(begin), offset(begin + part.len()))
}
