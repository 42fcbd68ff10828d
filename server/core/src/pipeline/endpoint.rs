//! Declarations of endpoints and engines.
//!
//! An [`Endpoint`] is static data next to its handler. The enforcement point reads from it who may call the handler,
//! which node runs it, and whether it writes. An [`Engine`] groups the endpoints of a mount type.

use std::any::Any;
use std::fmt;
use std::future::ready;

use keyward_api::route::Declaration;
use keyward_cedar::Action;
use keyward_model::event::EventKind;
use keyward_model::{Id, SecretUri, Table};
use keyward_node::config::Listen;
use keyward_policy::{Operation, Parameters};
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;

use crate::audit::record::AuditContext;
use crate::authorization::lease::LeaseAccess;
use crate::authorization::secret;
use crate::error::Refusal;
use crate::identity::scopes::Scope;
use crate::identity::token::{Session, Token};
use crate::metrics::RouteFamily;
use crate::pipeline::certificates::Certificates;
use crate::pipeline::context::Context;
use crate::pipeline::credential::Credential;
use crate::pipeline::import::Importer;
use crate::pipeline::login::{Accounts, Claim, Refresh, Renew};
use crate::pipeline::provider::{ExternalStore, ProviderOf};
use crate::request::access::ReadTarget;
use crate::request::{Reply, Request};
use crate::runtime::due::MountDue;
use crate::runtime::job::Job;
use crate::runtime::worker::Worker;
use crate::tables::engine::{AttributesOf, EngineType, Login, MountPoint, VersionOf};
use crate::tables::mounts::Mount;
use crate::tables::resources::Resources;

/// The declaration of one endpoint.
#[derive(Clone, Copy)]
pub struct Endpoint {
    /// The endpoint's name, such as `kv2.data.read`.
    pub name: &'static str,
    /// The declaration of one of Keyward's own routes: see [`Endpoint::serving`]. Vault's routes have none.
    pub route: Option<&'static Declaration>,
    /// The path pattern, relative to the mount. `*` matches one segment and `**` any remainder; the handler receives
    /// the text that the last one matched.
    pub pattern: &'static str,
    /// The supported operations. If empty, the path exists but every operation is unsupported.
    pub verbs: &'static [Operation],
    /// The parameters. Once a request is permitted, the pipeline checks their types, refuses those that are unsupported
    /// or misspell a restriction, and warns of unknown ones.
    pub fields: &'static [Field],
    /// The authentication that the endpoint requires.
    pub guard: Guard,
    /// The node that handles the request.
    pub runs_on: RunsOn,
    /// Whether a read replica, too, must first have all previously acknowledged writes.
    pub never_stale: bool,
    /// Whether the handler may write. A request for response wrapping always writes.
    pub writes: bool,
    /// The worst that a request can do. An endpoint that `writes` must declare it.
    pub effect: Effect,
    /// The credential in its response, unless [`Endpoint::returned_credential`] derives it.
    pub credential: Option<&'static Credential>,
    /// The scopes that a token with scopes needs.
    pub scopes: ScopeRule,
    /// The label of its requests in metrics, if it is not [`Engine::family`].
    pub family: Option<RouteFamily>,
    /// The verb in its administrative records. If empty, the operation gives `read`, `list`, `write` or `delete`.
    pub verb: &'static str,
    /// The static fields of the audit record.
    pub audit: AuditSpec,
    /// Validates the parameters before a missing or invalid token is rejected.
    pub pre_auth_check: Option<PreAuthCheck>,
    /// Names the secret in the audit record of a caller who is rejected before the handler reads the body.
    pub first_secret: Option<FirstSecret>,
    /// For an endpoint that renews or revokes one lease: finds it, so that rules about its role apply.
    pub lease: Option<FindLease>,
    /// Returns whether a request is exempt from consuming a use of a limited-use token.
    pub skips_token_use: Option<fn(&Request, &Params<'_>, &Token) -> bool>,
    /// The existence check: the first write to a path needs `create`, later ones need `update`.
    pub existence_check: Option<ExistenceCheck>,
    /// Whether the handler does the existence check itself: see
    /// [`Permit::only_operation`](crate::pipeline::pep::Permit::only_operation).
    pub handler_checks_existence: bool,
    /// Whether a write may name a folder, with a slash at the end of its path.
    pub accepts_folder: bool,
    /// Whether a token that can only enrol a second factor may call it.
    pub accepts_enrolment_token: bool,
    /// See [`Endpoint::PUBLISHED`].
    pub is_published: bool,
    /// Whether every tenant has this route below `sys/`, even if the list of the tenants' paths lacks it.
    pub serves_every_tenant: bool,
    /// Whether it serves diagnosis or takes access away. It then works while audit sinks stop the server and on a node
    /// with weaker enforcement settings, and may write on a full disk.
    pub is_essential: bool,
    /// The handler.
    pub handler: Handler,
}

/// Rejects a request based on its parameters alone.
pub type PreAuthCheck = fn(&Worker, &Request, &Params<'_>) -> Result<(), Refusal>;
/// Returns the first secret or folder that a body names, and the action on it.
pub type FirstSecret = fn(&Params<'_>) -> Option<(SecretUri, Action)>;
/// Returns the lease that the parameters or the captured path name, exactly as the handler finds it; `None` if there is
/// none, or the request is malformed.
pub type FindLease = fn(&Worker, &Params<'_>, &str) -> Result<Option<LeaseAccess>, Refusal>;
/// Returns whether something exists at a path relative to a mount.
pub type ExistenceCheck = fn(&Worker, &Session, &Mount, &str) -> Result<bool, Refusal>;

/// The authentication that an endpoint requires.
#[derive(Clone, Copy)]
pub enum Guard {
    /// A token whose policies allow the request.
    Token,
    /// A valid token. The handler never runs without one, and decides what it may do.
    Authenticated,
    /// None. A valid token is passed on, and the handler may show it more.
    Anonymous,
    /// None; the handler authenticates the caller from login credentials.
    Login,
    /// None, and the endpoint is also available while the server is sealed.
    Public,
    /// Like `Public` if the function returns true for the listener configuration; otherwise like `Token`.
    PublicIf(fn(&Listen) -> bool),
}

/// The worst that a request to an endpoint can do. Routes to the same change declare the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The default, which a test accepts only for an endpoint that does not write.
    Undeclared,
    /// Nobody gains access that policies did not give, and no secret is lost.
    Neutral,
    /// A secret can reach another caller, node or system, or a safeguard can become weaker.
    Widens(Safeguard),
    /// A value or a key can be lost for good.
    Destroys(Safeguard),
    /// Both can happen.
    WidensAndDestroys(Safeguard),
}

/// The control that stands between one administrator and an [`Effect`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Safeguard {
    /// While approvals are on, the handler lets no request have the effect without `keyward_approvals::changes`.
    Approval,
    /// Like `Approval` for a new member or policy, while approvals guard memberships; otherwise like `Policy`.
    Membership,
    /// A review with states of its own, as for drafts of rules and emergencies. A handler that gives others access
    /// calls [`Worker::check_may_administer`].
    Review,
    /// The holders of the unseal or recovery keys take part.
    KeyShares,
    /// Only the caller's policies. The threat model must list the change.
    Policy,
}

/// The scopes that an endpoint needs.
#[derive(Clone, Copy, Debug)]
pub enum ScopeRule {
    /// The scope of its action on a secret. Without such an action it is closed to every token with scopes.
    OfAction,
    /// One of these.
    AnyOf(&'static [Scope]),
    /// None: it concerns only the token itself, only reports an error, or checks scopes in its handler.
    Open,
}

/// The node that handles a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunsOn {
    /// The receiving node, which reports its own state.
    ThisNode,
    /// The receiving node, once it has applied all previously acknowledged writes.
    AnyNode,
    /// Like `AnyNode`, even if the endpoint `writes`: its effects are in other systems. A handler that also needs a
    /// command returns [`Refusal::NotLeader`] before any effect, and the request moves to the leader.
    AnyNodeUnlessCommand,
    /// The leader, which has the best view of the cluster; the receiving node if there is no leader.
    PreferLeader,
    /// The leader.
    Leader,
    /// The leader, even if its state has not caught up with the log.
    LeaderEvenIfBehind,
}

/// The static fields of an endpoint's audit record.
#[derive(Clone, Copy, Debug)]
pub struct AuditSpec {
    /// The event kind on success.
    pub kind: EventKind,
    /// The requested action; may be empty.
    pub action: &'static str,
    /// The engine that handles the request.
    pub engine: &'static str,
    /// The type of object that an operator reads or changes.
    pub object: Option<&'static str>,
    /// Whether the text captured by [`Endpoint::pattern`] is the path of a secret.
    pub secret: bool,
    /// The action on a [declared resource](Engine::resources). The enforcement point also counts its reads and uses.
    pub resource: Option<ResourceAccess>,
    /// Whether sampling may leave out its grant uses, metadata reads and listings.
    pub may_be_sampled: bool,
}

/// The access of an endpoint to a declared resource.
#[derive(Clone, Copy, Debug)]
pub struct ResourceAccess {
    /// The action, as rules name it.
    pub action: Action,
    /// Finds the resource's name in the captured text.
    pub name: fn(&str) -> &str,
}

/// The handler of an endpoint.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Responds synchronously from state that this thread can read.
    Sync(for<'a> fn(&'a Context<'a>, &'a str) -> Result<ApiResponse, Refusal>),
    /// Responds asynchronously; may write or wait.
    Async(for<'a> fn(&'a Context<'a>, &'a str) -> Reply<'a>),
    /// A login: authenticates the caller, and returns a claim that is confirmed in the command that creates the token.
    Login(for<'a> fn(&'a Context<'a>, &'a str) -> Reply<'a, Claim<'a>>),
    /// A request to an API other than Vault's: it is parsed first, then policies are checked against the equivalent
    /// Vault request.
    Call(ParseCall),
}

/// Parses a request to an API other than Vault's. Fills in the audit context as soon as each field is known.
pub type ParseCall = fn(&Worker, &Request, &Params<'_>, &mut AuditContext) -> Result<Box<dyn Call>, Refusal>;

/// A parsed request to an API other than Vault's.
pub trait Call {
    /// The equivalent Vault API path, against which policies are checked.
    fn path(&self) -> &str;
    /// The operation on that path.
    fn operation(&self) -> Operation;
    /// The action, as rules name it.
    fn action(&self) -> Action;

    /// The path of its secret or folder below the mount, and the id by which the request named the secret.
    fn secret(&self) -> (&str, Option<Id>);

    /// The requested read, if any.
    fn read(&self) -> Option<secret::Read>;

    /// The requested change, if any.
    fn change(&self, params: &Params<'_>) -> Option<secret::Change>;

    /// Whether a rule with `keepControls` can permit it, if its action is `administer`.
    fn keeps_controls(&self, _: &Params<'_>) -> bool {
        false
    }

    /// The mount that handles the request.
    fn mount(&self) -> Option<&std::sync::Arc<Mount>>;
    /// The parameters, under their Vault API names.
    fn parameters<'a>(&'a self, params: &'a Params<'a>) -> Box<dyn Parameters + 'a>;
    /// The value that the request reads, if any.
    fn read_target(&self) -> Option<ReadTarget<'_>> {
        None
    }
    /// Checks that the requested value exists before a use of a grant is consumed, and fills in the audit record.
    ///
    /// # Errors
    /// The value does not exist.
    fn check_exists<'a>(&'a self, _: &'a Context<'a>) -> Reply<'a, ()> {
        Box::pin(ready(Ok(())))
    }
    /// Executes the request.
    fn execute<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a>;
}

impl Endpoint {
    /// Defaults for an endpoint that reads, and requires a token and a policy.
    pub const READ: Self = Self {
        name: "",
        route: None,
        pattern: "",
        verbs: &[Operation::Read],
        fields: Field::OPEN,
        guard: Guard::Token,
        runs_on: RunsOn::AnyNode,
        never_stale: false,
        writes: false,
        effect: Effect::Undeclared,
        credential: None,
        scopes: ScopeRule::OfAction,
        family: None,
        verb: "",
        audit: AuditSpec::new(EventKind::SysRead, "", ""),
        pre_auth_check: None,
        first_secret: None,
        lease: None,
        skips_token_use: None,
        existence_check: None,
        handler_checks_existence: false,
        accepts_folder: false,
        accepts_enrolment_token: false,
        is_published: false,
        serves_every_tenant: false,
        is_essential: false,
        handler: Handler::Sync(|_, _| Err(Refusal::UnsupportedPath)),
    };
    /// Defaults for an endpoint that writes on the leader, and requires a token and a policy.
    pub const WRITE: Self = Self { verbs: &[Operation::Update], runs_on: RunsOn::Leader, writes: true, ..Self::READ };

    /// Defaults for an endpoint that serves a mount's public data, such as a CRL, to everyone. A token is ignored, and
    /// a body is not parsed. Only changes have audit records, so that requests cannot fill the disk.
    pub const PUBLISHED: Self =
        Self { guard: Guard::Anonymous, scopes: ScopeRule::Open, is_published: true, ..Self::READ };

    /// The same, as a list with pages.
    #[must_use]
    pub const fn listing(self) -> Self {
        Self { verbs: &[Operation::List], fields: &super::listing::FIELDS, ..self }
    }

    /// The same, as an `action` on the role that its path names.
    #[must_use]
    pub const fn on_role(mut self, action: Action) -> Self {
        self.audit.resource = Some(ResourceAccess { action, name: |role| role });
        self
    }

    /// The verb in the record of a request; `None` unless the endpoint administers an object.
    pub fn administrative_verb(&self, operation: Operation) -> Option<&'static str> {
        let is_administrative =
            self.audit.object.is_some() && self.lease.is_none() && (self.writes || self.audit.action == "administer");
        is_administrative.then_some(match operation {
            _ if !self.verb.is_empty() => self.verb,
            Operation::Read => "read",
            Operation::List | Operation::Scan => "list",
            Operation::Delete => "delete",
            _ => "write",
        })
    }

    /// Matches a mount-relative path against the pattern and returns the text captured by the wildcard; `None` if it
    /// does not match.
    pub fn captures<'a>(&self, path: &'a str) -> Option<&'a str> {
        Self::capture(self.pattern, path)
    }

    fn capture<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
        let Some((before, after)) = keyward_wire::path::split_once(pattern, b'*') else {
            return (pattern == path).then_some("");
        };
        let rest = path.strip_prefix(before)?;
        match after.strip_prefix('*') {
            Some("") => Some(rest),
            Some(after) => rest.strip_suffix(after).filter(|part| !part.is_empty()),
            None if after.contains('*') => Self::capture(after, &rest[rest.find('/').filter(|end| *end > 0)?..]),
            None => rest.strip_suffix(after).filter(|part| !part.is_empty() && !part.contains('/')),
        }
    }
}

impl Effect {
    /// The safeguard of an effect that widens access or destroys.
    pub const fn safeguard(self) -> Option<Safeguard> {
        match self {
            Self::Undeclared | Self::Neutral => None,
            Self::Widens(safeguard) | Self::Destroys(safeguard) | Self::WidensAndDestroys(safeguard) => Some(safeguard),
        }
    }
}

impl Guard {
    /// Whether the token is ignored on this listener.
    pub fn is_public(self, listen: &Listen) -> bool {
        match self {
            Self::Public => true,
            Self::PublicIf(condition) => condition(listen),
            Self::Token | Self::Authenticated | Self::Anonymous | Self::Login => false,
        }
    }

    /// The error for an operation that the endpoint does not support.
    pub fn wrong_verb_error(self) -> Refusal {
        match self {
            Self::Token => Refusal::UnsupportedOperation,
            Self::Authenticated | Self::Anonymous | Self::Login => Refusal::UnsupportedOperationPublic,
            Self::Public | Self::PublicIf(_) => Refusal::UnknownVerb,
        }
    }

    /// The description shown in the endpoint table.
    pub fn description(self) -> &'static str {
        match self {
            Self::Token => "token and policy",
            Self::Authenticated => "token; the endpoint decides",
            Self::Anonymous => "nothing, once unsealed",
            Self::Login => "login",
            Self::Public => "nothing",
            Self::PublicIf(_) => "token and policy, or nothing if configured",
        }
    }
}

impl AuditSpec {
    /// The Cedar action that the endpoint performs on a secret, if any.
    pub fn secret_action(&self) -> Option<Action> {
        match self.action {
            _ if !self.secret => self.resource.map(|access| access.action),
            "write_metadata" => Some(Action::Write),
            name => Action::named(name),
        }
    }

    /// A record that names no secret.
    pub const fn new(kind: EventKind, action: &'static str, engine: &'static str) -> Self {
        Self { kind, action, engine, object: None, secret: false, resource: None, may_be_sampled: false }
    }

    /// A record of an operator's read.
    pub const fn system(object: &'static str) -> Self {
        Self { object: Some(object), ..Self::new(EventKind::SysRead, "administer", "system") }
    }

    /// A record of a question that ordinary clients ask, such as for the mount of a path or for their own rights.
    pub const fn lookup(object: &'static str) -> Self {
        Self { action: "lookup", ..Self::system(object) }
    }

    /// A record of an operator's change.
    pub const fn config(object: &'static str) -> Self {
        Self { object: Some(object), ..Self::new(EventKind::SysConfig, "administer", "system") }
    }

    /// A record about the secret at the captured path.
    pub const fn secret(kind: EventKind, action: &'static str, engine: &'static str) -> Self {
        Self { secret: true, ..Self::new(kind, action, engine) }
    }

    /// Allows sampling. Only for a response about one secret, or with nothing but names.
    #[must_use]
    pub const fn sampled(self) -> Self {
        Self { may_be_sampled: true, ..self }
    }
}

/// The fallback endpoint for paths that a mount does not have.
pub const UNSUPPORTED_PATH: Endpoint = Endpoint {
    name: "no such path",
    pattern: "**",
    verbs: &[],
    scopes: ScopeRule::Open,
    family: Some(RouteFamily::Unknown),
    ..Endpoint::READ
};

/// The declaration of a secrets engine or an auth method.
pub struct Engine {
    /// The engine's type name in the mount table.
    pub kind: &'static str,
    /// The label of its requests in metrics.
    pub family: RouteFamily,
    /// Where the engine can be mounted.
    pub mount_point: MountPoint,
    /// The endpoints, in groups. The first one that matches both path and operation is used.
    pub endpoints: &'static [&'static [Endpoint]],
    /// The endpoint for all other paths.
    pub fallback: &'static Endpoint,
    /// Returns true for mount-relative paths that wildcard patterns must not match.
    pub excludes_path: Option<fn(&str, Operation) -> bool>,
    /// The resources and actions of an engine that has no KV secrets.
    pub resources: Option<&'static Resources>,
    /// The certificates that it issues.
    pub certificates: Option<&'static Certificates>,
    /// The table that holds the names of the engine's secrets, if it has any.
    pub names_table: Option<Table>,
    /// Reads the attributes of a secret for rule evaluation. If `None`, every secret has the default attributes.
    pub attributes: Option<AttributesOf>,
    /// Resolves the version of a grant, if this server stores the versions.
    pub version_of: Option<VersionOf>,
    /// The provider of the engine's external store, if that store has versions.
    pub provider: Option<ProviderOf>,
    /// For an engine whose secrets are stored externally: how its mounts are configured.
    pub external_store: Option<&'static ExternalStore>,
    /// The importers for data from a Vault snapshot.
    pub importers: &'static [Importer],
    /// The tests of the outside services that its mounts call.
    pub probes: Option<super::probe::Probes>,
    /// Lists its client certificates, whose ends are deadlines.
    pub own_certificates: Option<super::probe::OwnCertificates>,
    /// The leader's jobs for the engine's mounts, which run for each tenant.
    pub jobs: &'static [Job],
    /// The time at which those jobs next have work in a mount. If `None`, they run while the tenant has such a mount.
    pub next_due: Option<MountDue>,
    /// Auth methods only: one entry for each login endpoint. The first is assumed for a caller whose login is unknown.
    pub login: &'static [Login],
    /// Auth methods only: returns the current token settings on renewal.
    pub renew: Option<Renew>,
    /// Auth methods only: runs before the command of a renewal.
    pub refresh: Option<Refresh>,
    /// Auth methods only: lists and looks up users or roles.
    pub accounts: Option<Accounts>,
    /// Auth methods only: whether failed logins temporarily lock a name, so that mounts have lockout settings.
    pub supports_lockout: bool,
}

impl Engine {
    /// Defaults for a secrets engine.
    pub const SECRETS: Self = Self {
        kind: "",
        family: RouteFamily::Unknown,
        mount_point: MountPoint::Secrets,
        endpoints: &[],
        fallback: &UNSUPPORTED_PATH,
        excludes_path: None,
        resources: None,
        certificates: None,
        names_table: None,
        attributes: None,
        version_of: None,
        provider: None,
        external_store: None,
        importers: &[],
        probes: None,
        own_certificates: None,
        jobs: &[],
        next_due: None,
        login: &[],
        renew: None,
        refresh: None,
        accounts: None,
        supports_lockout: false,
    };
    /// Defaults for an auth method.
    pub const AUTH: Self =
        Self { family: RouteFamily::Auth, mount_point: MountPoint::Auth, supports_lockout: true, ..Self::SECRETS };

    /// The engine of a mount; `None` if this release does not support it.
    pub fn of(mount: &Mount) -> Option<&'static Self> {
        let engine: &'static dyn Any = mount.engine?;
        engine.downcast_ref()
    }

    /// The endpoints, each with its label in metrics.
    pub fn families(&self) -> impl Iterator<Item = (&'static Endpoint, RouteFamily)> {
        self.endpoints.iter().copied().flatten().map(move |endpoint| (endpoint, endpoint.family.unwrap_or(self.family)))
    }

    /// Finds the endpoint for a mount-relative path. Also returns whether the operation is unsupported, and the text
    /// captured by the wildcard.
    pub fn find_endpoint<'a>(&self, path: &'a str, operation: Operation) -> (&'static Endpoint, bool, &'a str) {
        let mut path_match = None;
        let listing = matches!(operation, Operation::List | Operation::Scan);
        for endpoint in self.endpoints.iter().copied().flatten() {
            // Listing a public endpoint is an unsupported operation, not a different path.
            let is_public = listing && matches!(endpoint.guard, Guard::Public | Guard::PublicIf(_));
            let path = if is_public { path.trim_end_matches('/') } else { path };
            let Some(captured) = endpoint.captures(path) else { continue };
            if endpoint.pattern.contains('*')
                && self.excludes_path.is_some_and(|excludes_path| excludes_path(path, operation))
            {
                continue;
            }
            if endpoint.verbs.contains(&operation) {
                return (endpoint, false, captured);
            }
            path_match = path_match.or(Some((endpoint, true, captured)));
        }

        path_match.unwrap_or((self.fallback, false, path))
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// Defaults for an endpoint below `sys/` that reads.
pub const SYS_READ: Endpoint =
    Endpoint { audit: AuditSpec::new(EventKind::SysRead, "administer", "system"), ..Endpoint::READ };
/// Defaults for an endpoint below `sys/` that is called with POST and changes nothing.
pub const SYS_QUERY: Endpoint = Endpoint { verbs: &[Operation::Update], ..SYS_READ };
/// Defaults for an endpoint below `sys/` that writes.
pub const SYS_WRITE: Endpoint =
    Endpoint { audit: AuditSpec::new(EventKind::SysConfig, "administer", "system"), ..Endpoint::WRITE };

impl EngineType for Engine {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn logins(&self) -> &'static [Login] {
        self.login
    }

    fn role_key(&self) -> Option<&'static str> {
        self.accounts?.metadata_key
    }

    fn mount_point(&self) -> MountPoint {
        self.mount_point
    }

    fn resources(&self) -> Option<&'static Resources> {
        self.resources
    }

    fn names(&self) -> Option<Table> {
        self.names_table
    }

    fn external_store(&self) -> Option<&'static str> {
        self.external_store.map(|store| store.name)
    }

    fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    fn attributes(&self) -> Option<AttributesOf> {
        self.attributes
    }

    fn version_of(&self) -> Option<VersionOf> {
        self.version_of
    }

    fn credential_role<'a>(&self, path: &'a str, operation: Operation) -> Option<&'a str> {
        self.resources?;
        let (endpoint, wrong_verb, captured) = self.find_endpoint(path, operation);
        endpoint.credential?.role.filter(|_| !wrong_verb).map(|role| role(captured))
    }

    fn secret_action<'a>(&self, path: &'a str, operation: Operation) -> Option<(Action, &'a str)> {
        let (endpoint, wrong_verb, captured) = self.find_endpoint(path, operation);
        let name = endpoint.audit.resource.map_or(captured, |access| (access.name)(captured));
        Some((endpoint.audit.secret_action().filter(|_| !wrong_verb)?, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_captures_matching_part_of_path() {
        for (pattern, path, captured) in [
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
            ("roles/*/acme/**", "roles/web/acme/order/1", Some("order/1")),
            ("roles/*/acme/**", "roles/a/b/acme/orders", None),
        ] {
            let endpoint = Endpoint { pattern, ..Endpoint::READ };
            assert_eq!(endpoint.captures(path), captured, "{pattern} {path}");
        }
    }
}
