//! The list of everything that plugs in.

use crate::pipeline::endpoint::Engine;
use crate::pipeline::router::Router;
use crate::runtime::app::App;
use crate::runtime::job::Job;
use crate::runtime::node_call::NodeCall;
use crate::runtime::state::NodeState;
use crate::runtime::workflow::Workflow;
use crate::tables::engine::{EngineType, EngineTypes, Stands};

/// All that plugs in, known to the rooms below by this list only.
#[derive(Debug)]
pub struct Registry {
    /// Secrets engines, log-in methods, and the system's own paths.
    pub engines: &'static [&'static Engine],
    /// The native face: what answers below `secrets`, `grants` and `policies`.
    pub native: &'static [&'static Engine],
    /// APIs beside `/v1`.
    pub routers: &'static [&'static Router],
    /// What the server does by itself.
    pub jobs: &'static [&'static [Job]],
    /// Work that takes several commands.
    pub workflows: &'static [&'static Workflow],
    /// Calls between nodes.
    pub calls: &'static [NodeCall],
}

/// The registry of a node.
struct Installed(&'static Registry);

impl NodeState for Installed {
    fn new(_: &App) -> Self {
        Self(&Registry { engines: &[], native: &[], routers: &[], jobs: &[], workflows: &[], calls: &[] })
    }
}

impl Registry {
    /// Makes this the registry of a new node. Until then the node has no endpoints.
    pub fn install(&'static self, app: &App) {
        app.set_state(Installed(self));
        app.set_state(EngineTypes(self.engines.iter().map(|engine| *engine as &dyn EngineType).collect()));
    }

    /// The registry of a node.
    pub fn of(app: &App) -> &'static Self {
        app.state::<Installed>().0
    }

    /// The engine with this name in the rows of mounts.
    pub fn engine(&self, kind: &str) -> Option<&'static Engine> {
        self.engines.iter().find(|engine| engine.kind == kind).copied()
    }

    /// The API beside `/v1` that answers at a path, as sent.
    pub fn router(&self, path: &str) -> Option<&'static Router> {
        self.routers.iter().find(|router| path.starts_with(router.at)).copied()
    }

    /// The part of the native face that answers at a path, and the path below it.
    pub fn native<'a>(&self, path: &'a str) -> Option<(&'static Engine, &'a str)> {
        self.native.iter().find_map(|engine| match engine.stands {
            Stands::Fixed(place) => {
                let below = path.strip_prefix(place.trim_end_matches('/'))?;
                (below.is_empty() || below.starts_with('/')).then(|| (*engine, below.trim_start_matches('/')))
            }
            Stands::Secrets | Stands::Auth => None,
        })
    }

    /// The engine that answers at a path whatever stands in the table of mounts, and the path below it.
    pub fn fixed<'a>(&self, path: &'a str) -> Option<(&'static Engine, &'a str)> {
        self.engines.iter().find_map(|engine| match engine.stands {
            Stands::Fixed(place) => path.strip_prefix(place).map(|rest| (*engine, rest)),
            Stands::Secrets | Stands::Auth => None,
        })
    }
}
