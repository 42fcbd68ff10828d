//! Routing: finds the endpoint of a request.

use std::sync::Arc;

use keyward_model::event::EventKind;

use crate::audit::record::Facts;
use crate::error::Refusal;
use crate::pipeline::endpoint::{Act, Endpoint, Engine, Runs};
use crate::pipeline::registry::Registry;
use crate::request::{Face, Request};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The result of routing a request. A request that may be forwarded is routed twice: before that is decided, and again
/// on the node that handles it, whose mount table is up to date by then.
#[derive(Clone, Debug)]
pub struct Route {
    /// The endpoint.
    pub endpoint: &'static Endpoint,
    /// Whether the endpoint does not support the request's operation.
    pub wrong_verb: bool,
    /// The mount that handles the request, if it is in the mount table.
    pub mount: Option<Arc<Mount>>,
    /// The generation of the mount table; `None` if it could not be read.
    pub mounts_generation: Option<u64>,
    /// The offset in the request path where the mount-relative part starts.
    pub rest: usize,
    /// The range of the request path that the endpoint's wildcard captured.
    captured: (usize, usize),
    /// Whether the request may write.
    pub changes: bool,
    /// The node that handles the request.
    pub runs: Runs,
}

/// The endpoint for paths outside every mount.
const NOWHERE: Endpoint = Endpoint {
    name: "no mount",
    at: "**",
    verbs: &[],
    act: Act::Now(|context, _| Err(Refusal::NoRoute(context.request.path.clone()))),
    ..Endpoint::READ
};
/// The endpoint for a mount whose type was added in a later release.
const NO_ENGINE: Endpoint = Endpoint {
    name: "unknown engine",
    at: "**",
    verbs: &[],
    act: Act::Now(|_, _| {
        Err(Refusal::Unavailable(
            "this node runs an older release of keyward, which does not support the type of this mount: upgrade it, or use \
             another node"
                .into(),
        ))
    }),
    ..Endpoint::READ
};

impl Route {
    /// Finds the endpoint of a request. This never fails: unknown paths and unsupported operations are rejected by
    /// endpoints too, after the policy check.
    pub fn find(worker: &Worker, request: &Request) -> Self {
        let registry = Registry::of(&worker.app);
        if request.face == Face::Native {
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
                let (endpoint, wrong_verb, captured) = engine.endpoint(rest, request.operation);
                (endpoint, wrong_verb, span(path, captured), path.len() - rest.len())
            }
            None => (if mount.is_some() { &NO_ENGINE } else { &NOWHERE }, false, (0, 0), 0),
        };
        Self { mount, mounts_generation, rest, captured, ..Self::to(worker, request, endpoint, wrong_verb) }
    }

    fn native(worker: &Worker, registry: &Registry, request: &Request) -> Self {
        let (endpoint, wrong_verb, captured) = match registry.native(&request.path) {
            Some((engine, below)) => engine.endpoint(below, request.operation),
            None => (&NOWHERE, false, ""),
        };
        let mounts_generation = worker.tables().ok().map(|tables| tables.mounts_generation);
        let captured = span(&request.path, captured);
        Self { mounts_generation, captured, ..Self::to(worker, request, endpoint, wrong_verb) }
    }

    fn to(worker: &Worker, request: &Request, endpoint: &'static Endpoint, wrong_verb: bool) -> Self {
        let nobody_leads = || worker.app.barrier.node().leadership().borrow().leader.is_none();
        let runs = match endpoint.runs {
            Runs::LeaderKnowsMost if nobody_leads() => Runs::ThisNode,
            Runs::Leader if wrong_verb => Runs::ReadPoint,
            // Reads contact the leader anyway, and it tracks which sender proofs have been used.
            Runs::ReadPoint if request.evidence.is_some() => Runs::Leader,
            runs => runs,
        };
        let changes = (endpoint.changes && !wrong_verb) || request.wrap_ttl.is_some() || worker.counts_a_use(request);
        let (mount, mounts_generation) = (None, None);
        Self { endpoint, wrong_verb, mount, mounts_generation, rest: 0, captured: (0, 0), changes, runs }
    }

    /// The part of the request path that the endpoint's wildcard captured.
    pub fn captured<'a>(&self, request: &'a Request) -> &'a str {
        request.path.get(self.captured.0..self.captured.1).unwrap_or_default()
    }

    /// Whether only this node can handle the request.
    pub fn is_local(&self) -> bool {
        self.runs == Runs::ThisNode
    }

    /// Whether only the leader can handle the request.
    pub fn needs_leader(&self) -> bool {
        match self.runs {
            Runs::ThisNode => false,
            Runs::ReadPoint => self.changes,
            Runs::LeaderKnowsMost | Runs::Leader | Runs::AnyLeader => true,
        }
    }

    /// Sets the audit fields that the endpoint declares. A request with an unsupported verb is recorded as a plain read.
    pub fn describe(&self, facts: &mut Facts) {
        let told = &self.endpoint.told;
        if self.wrong_verb {
            return facts.set(EventKind::SysRead, "", told.engine);
        }
        facts.set(told.kind, told.action, told.engine);
        facts.object = told.object;
        if let Some(mount) = &self.mount {
            facts.provider = mount.keeper();
        }
    }
}

/// Returns the range of `part` within `whole`, of which it must be a subslice.
fn span(whole: &str, part: &str) -> (usize, usize) {
    if part.is_empty() {
        return (0, 0);
    }
    let begin = part.as_ptr() as usize - whole.as_ptr() as usize;
    (begin, begin + part.len())
}
