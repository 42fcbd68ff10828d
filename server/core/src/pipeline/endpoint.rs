//! What an endpoint is: data that stands beside its handler, and from which the enforcement point learns who may call it,
//! where it runs, and whether it changes anything.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::future::ready;
use std::pin::Pin;

use keyward_cedar::{Action, Attributes};
use keyward_model::event::EventKind;
use keyward_model::{Id, SecretUri, Table};
use keyward_node::config::Listen;
use keyward_policy::{Operation, Parameters};
use keyward_wire::answer::Answer;
use keyward_wire::fields::Params;

use crate::audit::record::Facts;
use crate::authorization::secret;
use crate::error::Refusal;
use crate::identity::token::{Session, Token};
use crate::pipeline::context::Context;
use crate::pipeline::import::Importer;
use crate::pipeline::login::{Claim, Holders, Renew};
use crate::pipeline::provider::{Elsewhere, ProviderOf};
use crate::request::question::Wanted;
use crate::request::{Reply, Request};
use crate::runtime::worker::Worker;
use crate::tables::engine::{AttributesOf, EngineType, Stands};
use crate::tables::mounts::Mount;

/// One row of the table of endpoints.
#[derive(Clone, Copy)]
pub struct Endpoint {
    /// Its name: `kv2.data.read`.
    pub name: &'static str,
    /// The path below the mount. `*` is one segment, `**` any rest; the handler gets what it stands for.
    pub at: &'static str,
    /// The verbs that it takes. Without any the path exists, and each verb is the wrong one.
    pub verbs: &'static [Operation],
    /// Who may call it.
    pub guard: Guard,
    /// Which node answers.
    pub runs: Runs,
    /// Whether it may change something. A request that wants its answer wrapped always does.
    pub changes: bool,
    /// What its audit record says.
    pub told: Told,
    /// Looks at the parameters before the caller's token is looked at.
    pub before_token: Option<BeforeToken>,
    /// For the audit record of a caller who is refused before the handler reads the body.
    pub first_secret: Option<FirstSecret>,
    /// Whether a request takes no use of a token with limited uses.
    pub spares_use: Option<fn(&Request, &Params<'_>, &Token) -> bool>,
    /// Whether there is something at the path already: a first write needs `create`, a later one `update`.
    pub exists: Option<Exists>,
    /// The same where only the handler can find out: see [`Permit::only`](crate::pipeline::pep::Permit::only).
    pub looks: bool,
    /// The handler.
    pub act: Act,
}

/// Refuses a request by its parameters alone.
pub type BeforeToken = fn(&Worker, &Request, &Params<'_>) -> Result<(), Refusal>;
/// The first secret or folder that a body names, and the action on it.
pub type FirstSecret = fn(&Params<'_>) -> Option<(SecretUri, Action)>;
/// Whether there is something at a path below a mount.
pub type Exists = fn(&Worker, &Session, &Mount, &str) -> Result<bool, Refusal>;

/// Who may call an endpoint.
#[derive(Clone, Copy)]
pub enum Guard {
    /// A token whose policies permit it.
    Token,
    /// Anybody; the handler judges the token itself.
    Own,
    /// Anybody: the handler finds out who calls.
    Login,
    /// Anybody, also while the server is sealed.
    Nothing,
    /// The same where the configuration says so; else a token.
    NothingIf(fn(&Listen) -> bool),
}

/// Which node answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Runs {
    /// The one that was asked: it tells of itself.
    ThisNode,
    /// The one that was asked, with everything that was acknowledged before.
    ReadPoint,
    /// The leader, which knows most of the others. While nobody leads, the one that was asked.
    LeaderKnowsMost,
    /// The leader.
    Leader,
    /// The leader, whatever its state lacks.
    AnyLeader,
}

/// What the audit record of a request says.
#[derive(Clone, Copy, Debug)]
pub struct Told {
    /// What happens if all goes well.
    pub kind: EventKind,
    /// What was asked; may be empty.
    pub action: &'static str,
    /// The engine that answers.
    pub engine: &'static str,
    /// The kind of thing that an operator changes.
    pub object: Option<&'static str>,
    /// Whether what `at` captures is the path of a secret.
    pub secret: bool,
}

/// How an endpoint answers.
#[derive(Clone, Copy)]
pub enum Act {
    /// On the spot, from what this thread can read.
    Now(for<'a> fn(&'a Context<'a>, &'a str) -> Result<Answer, Refusal>),
    /// With writes, or after something was waited for.
    Later(for<'a> fn(&'a Context<'a>, &'a str) -> Reply<'a>),
    /// A log-in: who calls is found out first, and what comes back is confirmed in the command that makes the token.
    Login(for<'a> fn(&'a Context<'a>, &'a str) -> Reply<'a, Claim<'a>>),
    /// A request of another face than Vault's: it is understood first, then policies are asked what it means.
    Call(Read),
}

/// Understands a request of another face. What its record will say goes into the facts as soon as it is known.
pub type Read = fn(&Worker, &Request, &Params<'_>, &mut Facts) -> Result<Box<dyn Call>, Refusal>;

/// A request of another face than Vault's, understood.
pub trait Call {
    /// The path of Vault's face that means the same: policies decide about that.
    fn path(&self) -> &str;
    /// The operation there.
    fn operation(&self) -> Operation;
    /// The action, as rules name it.
    fn action(&self) -> Action;

    /// The path of its secret or folder below the mount, and the id by which the request named the secret.
    fn secret(&self) -> (&str, Option<Id>);

    /// The read that it asks for, if any.
    fn read(&self) -> Option<secret::Read>;

    /// The change that it asks for, if any.
    fn change(&self, params: &Params<'_>) -> Option<secret::Change>;

    /// The mount that answers.
    fn mount(&self) -> Option<&std::sync::Arc<Mount>>;
    /// The parameters under the names that they have there.
    fn parameters<'a>(&'a self, params: &'a Params<'a>) -> Box<dyn Parameters + 'a>;
    /// The value that it reads, if it reads one.
    fn wanted(&self) -> Option<Wanted<'_>> {
        None
    }
    /// Finds out whether what is asked for is there, before a use of a grant is taken for it, and notes what the record says.
    ///
    /// # Errors
    /// It is not.
    fn look<'a>(&'a self, _: &'a Context<'a>) -> Reply<'a, ()> {
        Box::pin(ready(Ok(())))
    }
    /// Answers.
    fn act<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a>;
}

impl Endpoint {
    /// A read by any verb's name, which a token needs a policy for.
    pub const READ: Self = Self {
        name: "",
        at: "",
        verbs: &[Operation::Read],
        guard: Guard::Token,
        runs: Runs::ReadPoint,
        changes: false,
        told: Told::new(EventKind::SysRead, "", ""),
        before_token: None,
        first_secret: None,
        spares_use: None,
        exists: None,
        looks: false,
        act: Act::Now(|_, _| Err(Refusal::UnsupportedPath)),
    };
    /// The same for a change.
    pub const WRITE: Self = Self { verbs: &[Operation::Update], runs: Runs::Leader, changes: true, ..Self::READ };

    /// What the wildcard of `at` stands for in a path below the mount; `None` if it is another path.
    pub fn captures<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, after)) = self.at.split_once('*') else { return (self.at == path).then_some("") };
        let rest = path.strip_prefix(before)?;
        match after.strip_prefix('*') {
            Some("") => Some(rest),
            Some(after) => rest.strip_suffix(after).filter(|part| !part.is_empty()),
            None => rest.strip_suffix(after).filter(|part| !part.is_empty() && !part.contains('/')),
        }
    }
}

impl Guard {
    /// Whether no token is looked at.
    pub fn is_open(self, listen: &Listen) -> bool {
        match self {
            Self::Nothing => true,
            Self::NothingIf(holds) => holds(listen),
            Self::Token | Self::Own | Self::Login => false,
        }
    }

    /// How a verb is refused that the endpoint does not take.
    pub fn wrong_verb(self) -> Refusal {
        match self {
            Self::Token => Refusal::UnsupportedOperation,
            Self::Own | Self::Login => Refusal::UnsupportedOperationOpen,
            Self::Nothing | Self::NothingIf(_) => Refusal::UnknownVerb,
        }
    }

    /// As the table of endpoints shows it.
    pub fn shown(self) -> &'static str {
        match self {
            Self::Token => "token and policy",
            Self::Own => "judged by the endpoint",
            Self::Login => "log-in",
            Self::Nothing => "nothing",
            Self::NothingIf(_) => "token and policy, or nothing if configured",
        }
    }
}

impl Told {
    /// What the schema of the rules calls what an endpoint does with a secret.
    pub(crate) fn secret_action(&self) -> Option<Action> {
        match self.action {
            _ if !self.secret => None,
            "write_metadata" => Some(Action::Write),
            name => Action::named(name),
        }
    }

    /// A record that names no secret.
    pub const fn new(kind: EventKind, action: &'static str, engine: &'static str) -> Self {
        Self { kind, action, engine, object: None, secret: false }
    }

    /// A record of what an operator reads.
    pub const fn system(object: &'static str) -> Self {
        Self { object: Some(object), ..Self::new(EventKind::SysRead, "administer", "system") }
    }

    /// A record of what an operator changes.
    pub const fn config(object: &'static str) -> Self {
        Self { object: Some(object), ..Self::new(EventKind::SysConfig, "administer", "system") }
    }

    /// A record about the secret at the captured path.
    pub const fn secret(kind: EventKind, action: &'static str, engine: &'static str) -> Self {
        Self { kind, action, engine, object: None, secret: true }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The mount has no such path.
pub const NO_PATH: Endpoint = Endpoint { name: "no such path", at: "**", verbs: &[], ..Endpoint::READ };

/// What answers below a mount: a secrets engine or a log-in method, as data.
pub struct Engine {
    /// Its name in the rows of mounts.
    pub kind: &'static str,
    /// Where it may stand.
    pub stands: Stands,
    /// Its endpoints, by family. Of those that take a path and a verb the first one counts.
    pub endpoints: &'static [&'static [Endpoint]],
    /// What answers at every other path.
    pub otherwise: &'static Endpoint,
    /// Paths below the mount that no wildcard stands for.
    pub refuses: Option<fn(&str, Operation) -> bool>,
    /// The table with the names of its secrets, where it has any.
    pub names: Option<Table>,
    /// What rules ask of the secret at a path below a mount; where there is none, every secret has the default ones.
    pub attributes: Option<AttributesOf>,
    /// Its external store, if that has versions.
    pub provider: Option<ProviderOf>,
    /// Where its secrets do not stand here: how a mount of it is told where they do.
    pub elsewhere: Option<&'static Elsewhere>,
    /// What it takes over from a snapshot of Vault.
    pub imports: &'static [Importer],
    /// Of a log-in method: what a token of it is renewed by.
    pub renew: Option<Renew>,
    /// Of a log-in method: those who log in.
    pub holders: Option<Holders>,
    /// Of a log-in method: whether wrong credentials lock a name for a while, so that mounts have settings for that.
    pub locks: bool,
    /// Of a log-in method: the format of the data that every member must know before it is enabled.
    pub format: u32,
}

impl Engine {
    /// A secrets engine without anything.
    pub const SECRETS: Self = Self {
        kind: "",
        stands: Stands::Secrets,
        endpoints: &[],
        otherwise: &NO_PATH,
        refuses: None,
        names: None,
        attributes: None,
        provider: None,
        elsewhere: None,
        imports: &[],
        renew: None,
        holders: None,
        locks: false,
        format: 1,
    };
    /// A log-in method without anything.
    pub const AUTH: Self = Self { stands: Stands::Auth, locks: true, format: 2, ..Self::SECRETS };

    /// The engine of a mount; `None` if this release does not know it.
    pub fn of(mount: &Mount) -> Option<&'static Self> {
        let engine: &'static dyn Any = mount.engine?;
        engine.downcast_ref()
    }

    /// The endpoint for a path below a mount, whether it does not take the verb, and what its wildcard stands for.
    pub(super) fn endpoint<'a>(&self, path: &'a str, operation: Operation) -> (&'static Endpoint, bool, &'a str) {
        let mut near = None;
        let listing = matches!(operation, Operation::List | Operation::Scan);
        for endpoint in self.endpoints.iter().copied().flatten() {
            // A list of what takes no token is the wrong verb, not another path.
            let is_open = listing && matches!(endpoint.guard, Guard::Nothing | Guard::NothingIf(_));
            let path = if is_open { path.trim_end_matches('/') } else { path };
            let Some(captured) = endpoint.captures(path) else { continue };
            if endpoint.at.contains('*') && self.refuses.is_some_and(|refuses| refuses(path, operation)) {
                continue;
            }
            if endpoint.verbs.contains(&operation) {
                return (endpoint, false, captured);
            }
            near = near.or(Some((endpoint, true, captured)));
        }
        near.unwrap_or((self.otherwise, false, path))
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// Defaults for an endpoint below `sys/` that reads.
pub const SYS_READ: Endpoint =
    Endpoint { told: Told::new(EventKind::SysRead, "administer", "system"), ..Endpoint::READ };
/// Defaults for an endpoint below `sys/` that is called with POST and changes nothing.
pub const SYS_QUERY: Endpoint = Endpoint { verbs: &[Operation::Update], ..SYS_READ };
/// Defaults for an endpoint below `sys/` that writes.
pub const SYS_WRITE: Endpoint =
    Endpoint { told: Told::new(EventKind::SysConfig, "administer", "system"), ..Endpoint::WRITE };

impl EngineType for Engine {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn stands(&self) -> Stands {
        self.stands
    }

    fn names(&self) -> Option<Table> {
        self.names
    }

    fn external_store(&self) -> Option<&'static str> {
        self.elsewhere.map(|store| store.name)
    }

    fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    fn attributes(&self) -> Option<AttributesOf> {
        self.attributes
    }

    fn secret_action<'a>(&self, path: &'a str, operation: Operation) -> Option<(Action, &'a str)> {
        let (endpoint, wrong_verb, captured) = self.endpoint(path, operation);
        Some((endpoint.told.secret_action().filter(|_| !wrong_verb)?, captured))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_captured_by_its_wildcard() {
        for (at, path, captured) in [
            ("config", "config", Some("")),
            ("config", "config/", None),
            ("data/**", "data/a/b", Some("a/b")),
            ("data/**", "data/", Some("")),
            ("data/**", "data", None),
            ("role/*", "role/web", Some("web")),
            ("role/*", "role/web/x", None),
            ("role/*", "role/", None),
            ("role/*/secret-id/lookup", "role/web/secret-id/lookup", Some("web")),
            ("role/*/secret-id", "role/secret-id", None),
            ("mounts/**/tune", "mounts/a/b/tune", Some("a/b")),
            ("mounts/**/tune", "mounts/tune", None),
        ] {
            let endpoint = Endpoint { at, ..Endpoint::READ };
            assert_eq!(endpoint.captures(path), captured, "{at} {path}");
        }
    }
}
