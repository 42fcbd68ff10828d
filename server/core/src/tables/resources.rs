//! The resources that an engine declares: things with a name, such as roles or keys, that are not KV secrets.
//!
//! For rules a resource is the secret `<scheme>://<mount>/<name>`. For ACL policies each action equals some of Vault's
//! routes. Every control learns of an engine from this declaration and from the actions of its endpoints.

use keyward_api::engines as api;
pub use keyward_cedar::Action;
use keyward_model::{Id, SecretBytes, SecretUri, Timestamp};
use keyward_policy::Operation;

use crate::error::Refusal;
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::app::App;
use crate::runtime::worker::Worker;
use crate::tables::engine::EngineTypes;
use crate::tables::mounts::{Mount, MountTable};

/// The option by which an [uncovered](Mount::is_uncovered) mount opts in to all rules.
pub const RULES_OPTION: &str = "rules";

/// The declaration of an engine's resources.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    /// The mount's type, as Vault's API shows it.
    pub type_name: &'static str,
    /// The scheme of their URIs on this server, such as `keyward+db`.
    pub scheme: &'static str,
    /// The name of one in messages, such as `database role`.
    pub noun: &'static str,
    /// The actions with their routes, the usual one first. A question that names no action means the first.
    pub actions: &'static [(Action, &'static [AclRoute])],
    /// The whole paths of routes that name no resource. For rules, the last segment takes the place of the name.
    pub fixed_routes: &'static [&'static str],
    /// The ACL patterns below the mount that [manage](super::management) it. None may reveal a stored value.
    pub management_routes: &'static [&'static str],
    /// The folder, with its slash, that lists the resources which issue leases.
    pub leased_folder: Option<&'static str>,
    /// The folder that lists the resources which have a value with versions.
    pub stored_folder: Option<&'static str>,
    /// Whether the native API, grants and outgoing calls serve their values, and reads take `version` and `alias`.
    pub serves_values: bool,
    /// Whether a release had the engine without rules, so that a mount from that time must opt in.
    pub predates_rules: bool,
    /// Lists all names in a mount, sorted.
    pub names: fn(&Worker, Id) -> Result<Vec<String>, Refusal>,
    /// Lists the resources of the stored folder.
    pub standings: Standings,
    /// Lists those of them that rotate by schedule.
    pub scheduled: Standings,
    /// Set if they have passwords, which incidents look for.
    pub password: Option<Password>,
}

/// The password of a version of the resource with a name, as a JSON object. It checks no right.
pub type Password = fn(&Worker, Id, &str, u64) -> Result<Option<SecretBytes>, Refusal>;

/// Lists resources of a mount, sorted by name.
pub type Standings = fn(&Worker, Id) -> Result<Vec<(String, Standing)>, Refusal>;

/// A verb on a family of paths below a mount, such as `update` on `data/<path>`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AclRoute {
    /// The required capability.
    pub verb: Operation,
    /// The segments before the name, such as `data`; or a path with `*` for the name. KV version 1 ignores it.
    pub family: &'static str,
}

/// The versions and the schedule of a resource, for reports and metrics. It contains no value.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The id under which the engine counts its reads; `None` if the enforcement point counts them by name.
    pub id: Option<Id>,
    /// The current version.
    pub current: Option<u64>,
    /// The other versions that may still work.
    pub in_use: Vec<u64>,
    /// When the current version was made.
    pub rotated: Option<Timestamp>,
    /// When it last left a host, where its sessions and passwords may remain.
    pub moved: Option<Timestamp>,
    /// When the next rotation is or was due; `None` without a schedule.
    pub due: Option<Timestamp>,
    /// Whether that time has passed.
    pub is_overdue: bool,
    /// Whether the last step has failed. The server keeps retrying it.
    pub is_failed: bool,
    /// The end of an overlap, if it still waits for the clients of the old version.
    pub waits_since: Option<Timestamp>,
    /// Why it is behind, if that is known.
    pub cause: Option<String>,
}

impl AclRoute {
    /// Creates a route.
    pub const fn new(verb: Operation, family: &'static str) -> Self {
        Self { verb, family }
    }

    /// The path for `name` in a mount, which has no slash at its end.
    pub fn path(self, mount: &str, name: &str) -> String {
        match self.family.split_once('*') {
            Some((before, after)) => [mount, "/", before, name, after].concat(),
            None => [mount, "/", self.family, "/", name].concat(),
        }
    }
}

impl Resources {
    /// Defaults for roles that have no stored value.
    pub const ROLES: Self = Self {
        type_name: "",
        scheme: "",
        noun: "",
        actions: &[],
        fixed_routes: &[],
        management_routes: &[],
        leased_folder: Some("roles/"),
        stored_folder: None,
        serves_values: false,
        predates_rules: false,
        names: |_, _| Ok(Vec::new()),
        standings: |_, _| Ok(Vec::new()),
        scheduled: |_, _| Ok(Vec::new()),
        password: None,
    };

    /// The declaration for a URI's engine, whether or not its mount exists; `None` for a KV secret.
    pub fn of_uri(app: &App, uri: &SecretUri) -> Option<&'static Self> {
        let engine = uri.engine().filter(|_| uri.is_resource())?;
        Self::find(app, |resources| resources.scheme.split_once('+').is_some_and(|(_, own)| own == engine))
    }

    /// The first declaration in the registry that matches.
    pub fn find(app: &App, matches: impl Fn(&Self) -> bool) -> Option<&'static Self> {
        app.state::<EngineTypes>().0.iter().filter_map(|engine| engine.resources()).find(|it| matches(it))
    }

    /// The routes below the mount that perform an action.
    pub fn routes(&self, action: Action) -> &'static [AclRoute] {
        self.actions.iter().find(|(own, _)| *own == action).map(|(_, routes)| *routes).unwrap_or_default()
    }

    /// Whether the action exists for these resources.
    pub fn has_action(&self, action: Action) -> bool {
        match action {
            Action::RevokeLease => self.leased_folder.is_some(),
            Action::Use if self.serves_values => true,
            _ => !self.routes(action).is_empty(),
        }
    }

    /// The folders in which a `read` shows the settings of a resource.
    pub fn folders(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.leased_folder.into_iter().chain(self.stored_folder)
    }

    /// The folder of a resource that issues leases, or of another.
    pub fn folder(&self, is_leased: bool) -> &'static str {
        self.leased_folder.filter(|_| is_leased).or(self.stored_folder).or(self.leased_folder).unwrap_or_default()
    }

    /// The declaration as the API shows it.
    pub fn describe(&self) -> api::Resources {
        let mut routes = Vec::new();
        for (action, of_action) in self.actions {
            routes.extend(of_action.iter().map(|route| api::Route {
                action: action.name().to_owned(),
                capability: route.verb.capability().unwrap_or_default().to_string(),
                path: route.path("", if *action == Action::List { "" } else { "*" }).split_off(1),
            }));
        }
        let folders = [(self.leased_folder, Action::IssueLease), (self.stored_folder, Action::Read)].into_iter();
        let folders = folders.filter_map(|(folder, action)| Some((folder?.to_owned(), action.name().to_owned())));
        api::Resources { scheme: self.scheme.into(), noun: self.noun.into(), routes, folders: folders.collect() }
    }
}

impl<'a> AccessRequest<'a> {
    /// Gives an access the purpose in the request's header, if its engine takes purposes.
    #[must_use]
    pub(crate) fn with_purpose_in(self, mounts: &MountTable, request: &'a Request) -> Self {
        let applies =
            request.purpose_header().is_some() && mounts.named(&self.mount).is_some_and(|mount| mount.takes_purposes());
        if applies { self.with_purpose_of(request) } else { self }
    }
}

impl Mount {
    /// The resources that its engine declares; `None` for KV secrets, and in a row that was just read.
    pub fn resources(&self) -> Option<&'static Resources> {
        self.engine?.resources()
    }

    /// Whether it is a secrets engine that declares resources. Other mounts declare only the roles of credentials.
    pub fn has_resources(&self) -> bool {
        self.resources().is_some() && !self.is_auth() && !self.is_fixed()
    }

    /// Whether the native API, grants and outgoing calls serve its values.
    pub fn serves_values(&self) -> bool {
        self.has_uris() || self.resources().is_some_and(|resources| resources.serves_values)
    }

    /// Whether a caller can state a purpose here. Elsewhere, stored rules rely on requests having none.
    pub fn takes_purposes(&self) -> bool {
        self.resources().is_none_or(|resources| resources.serves_values)
    }

    /// Whether a question about rights can name its secrets or resources with this scheme.
    pub fn is_named_by(&self, scheme: &str) -> bool {
        (self.has_uris() || self.resources().is_some()) && scheme == self.scheme()
    }

    /// Whether only the rules that name its engine apply: no wildcard, guard, scope or remote decision.
    pub fn is_uncovered(&self) -> bool {
        self.resources().is_some_and(|resources| resources.predates_rules) && !self.has_all_rules()
    }

    /// Whether it was made with all rules, or has opted in to them.
    pub fn has_all_rules(&self) -> bool {
        // A leader of an earlier release may have stored only the option.
        let option = || self.options.as_ref().and_then(|options| options.get(RULES_OPTION));
        self.all_rules || option().is_some_and(|value| value == "all")
    }
}
