//! The properties of a secrets engine or auth method that mounts and authorization depend on.

use std::any::Any;
use std::fmt;

use keyward_cedar::{Action, Attributes};
use keyward_model::Table;
use keyward_model::secret_uri::Selector;
use keyward_policy::Operation;

use crate::error::Refusal;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;
use crate::tables::resources::Resources;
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

/// One way to log in at an auth method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Login {
    /// The pattern of the endpoint that issues the token. A method with several logins uses no wildcards.
    pub pattern: &'static str,
    /// How the caller proves who they are.
    pub form: LoginForm,
}

/// The form of a login, which decides whether its caller is a person.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginForm {
    /// A person gives a name and a password.
    Password,
    /// A person signs in at an identity provider.
    Browser,
    /// A program presents a credential.
    Machine,
}

impl Login {
    /// A program's login at the usual path.
    pub const MACHINE: Self = Self { pattern: "login", form: LoginForm::Machine };
}

impl LoginForm {
    /// Whether the caller is a `user` in rules, can enrol a second factor, and can approve.
    pub const fn is_person(self) -> bool {
        !matches!(self, Self::Machine)
    }
}

impl Mount {
    /// The logins that its auth method declares.
    pub fn logins(&self) -> &'static [Login] {
        self.engine.map(|engine| engine.logins()).unwrap_or_default()
    }

    /// Whether people can log in here.
    pub fn admits_people(&self) -> bool {
        self.logins().iter().any(|login| login.form.is_person())
    }

    /// Whether a login at the request path `path` is a person's. Only its end counts, since a mount can move.
    pub fn is_person_login(&self, path: &str) -> bool {
        let logins = self.logins();
        let login = logins.iter().find(|login| path.ends_with(login.pattern)).or(logins.first());
        login.is_some_and(|login| login.form.is_person())
    }

    /// Whether a caller is taken for a person if only their alias here is known.
    pub fn assumes_person(&self) -> bool {
        self.logins().first().is_some_and(|login| login.form.is_person())
    }
}

/// Looks up the rule attributes of the secret at a path below a mount.
pub type AttributesOf = fn(&Worker, &Mount, &str) -> Result<Attributes, Refusal>;

/// Looks up the number and the status of the version that a selector names now.
pub type VersionOf = fn(&Worker, &Mount, &str, Option<&Selector>) -> Result<Option<(u64, &'static str)>, Refusal>;

/// The engine behind a mount, without its handlers. [`Engine`](crate::pipeline::endpoint::Engine) implements it.
pub trait EngineType: Any + Sync + fmt::Debug {
    /// The engine's name in the mount table.
    fn kind(&self) -> &'static str;
    /// The logins of an auth method.
    fn logins(&self) -> &'static [Login];
    /// The key of a token's metadata that names the role of its login.
    fn role_key(&self) -> Option<&'static str>;
    /// Where the engine can be mounted.
    fn mount_point(&self) -> MountPoint;
    /// The table that holds the names of its secrets, if it stores any.
    fn names(&self) -> Option<Table>;
    /// Its resources, unless it has KV secrets.
    fn resources(&self) -> Option<&'static Resources>;
    /// The name of the external store that holds its secrets, if there is one.
    fn external_store(&self) -> Option<&'static str>;
    /// Whether its secrets are versioned and come from a provider.
    fn has_provider(&self) -> bool;
    /// Looks up the attributes of a secret; without it every secret has the default ones.
    fn attributes(&self) -> Option<AttributesOf>;
    /// Looks up a version, whose change ends the permit of a remote decision point.
    fn version_of(&self) -> Option<VersionOf>;
    /// The [role](crate::pipeline::credential::Credential::role) of the credential that such a request returns.
    fn credential_role<'a>(&self, path: &'a str, operation: Operation) -> Option<&'a str>;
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
    fn is_shared() -> bool {
        true
    }
}
