//! The properties of a secrets engine or auth method that mounts and authorization depend on.

use std::any::Any;
use std::fmt;

use keyward_cedar::{Action, Attributes};
use keyward_model::Table;
use keyward_model::secret_uri::Selector;
use keyward_policy::Operation;

use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;
/// The paths at which an engine can be mounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountPoint {
    /// Only at this fixed path.
    Fixed(&'static str),
    /// At any path, as a secrets engine.
    Secrets,
    /// At any path below `auth/`.
    Auth,
}

/// Looks up the rule attributes of the secret at a path below a mount.
pub type AttributesOf = fn(&Worker, &Mount, &str) -> Result<Attributes, Refusal>;

/// Looks up the number and the status of the version that a selector names now.
pub type VersionOf = fn(&Worker, &Mount, &str, Option<&Selector>) -> Result<Option<(u64, &'static str)>, Refusal>;

/// The engine behind a mount, without its handlers. [`Engine`](crate::pipeline::endpoint::Engine) implements it.
pub trait EngineType: Any + Sync + fmt::Debug {
    /// The engine's name in the mount table.
    fn kind(&self) -> &'static str;
    /// Where the engine can be mounted.
    fn mount_point(&self) -> MountPoint;
    /// The table that holds the names of its secrets, if it stores any.
    fn names(&self) -> Option<Table>;
    /// The name of the external store that holds its secrets, if there is one.
    fn external_store(&self) -> Option<&'static str>;
    /// Whether its secrets are versioned and come from a provider.
    fn has_provider(&self) -> bool;
    /// Looks up the attributes of a secret; without it every secret has the default ones.
    fn attributes(&self) -> Option<AttributesOf>;
    /// Looks up a version, whose change ends the permit of a remote decision point.
    fn version_of(&self) -> Option<VersionOf>;
    /// The action that `operation` on `path` below the mount performs, with the path of the secret.
    fn secret_action<'a>(&self, path: &'a str, operation: Operation) -> Option<(Action, &'a str)>;
}

impl PartialEq for dyn EngineType {
    fn eq(&self, other: &Self) -> bool {
        self.kind() == other.kind()
    }
}

/// The engines of this node.
#[derive(Debug, Default)]
pub struct EngineTypes(pub(crate) Vec<&'static dyn EngineType>);

impl EngineTypes {
    /// The engine with this name in the mount table.
    pub fn get(&self, kind: &str) -> Option<&'static dyn EngineType> {
        self.0.iter().copied().find(|engine| engine.kind() == kind)
    }
}

impl NodeState for EngineTypes {
    fn new(_: &App) -> Self {
        Self::default()
    }

    fn is_shared() -> bool {
        true
    }
}
