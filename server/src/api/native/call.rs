//! A request of the native face, understood: what is to be done, where, and what policies are asked.

use std::cell::RefCell;
use std::future::ready;
use std::sync::Arc;

use keyward_core::audit::record::{Facts, HERE};
use keyward_core::audit::references;
use keyward_core::authorization::secret::{
    Change, KvRequest, KvRoute, Lifecycle, List, Read, ReadMetadata, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Call;
use keyward_core::request::question::Wanted;
use keyward_core::request::{Reply, Request};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::Tables;
use keyward_core::tables::mounts::{Mount, OWN_SCHEME};
use keyward_kv::{Scope, Status};
use keyward_model::event::EventKind;
use keyward_model::{Id, secret_uri};
use keyward_policy::{Operation, Parameters};
use keyward_secrets::store::{KV2, lookup};
use keyward_wire::fields::Params;
use serde_json::Value;

use crate::api::native::reading::Reading;
use crate::api::native::route::{Action, Named};
use crate::api::native::{elsewhere, read, route, write};

/// A call, checked as far as text goes.
#[derive(Debug)]
pub(super) struct Understood {
    /// What is to be done.
    pub(super) action: Action,
    /// Where.
    pub place: Place,
    /// What policies decide about.
    asked: Asked,
    /// The value that another store gave, until it may be told.
    pub(super) held: RefCell<Option<keyward_providers::kv::Value>>,
}

/// The place of a secret, or of a folder.
#[derive(Debug)]
pub(super) struct Place {
    /// The mount; `None` if there is no KV v2 mount of that name, which only a permitted caller is told.
    pub mount: Option<Arc<Mount>>,
    /// The mount's name.
    pub(super) name: String,
    /// The path below it, as the store has it.
    pub(super) path: String,
    /// The id that the secret must have, where the request named it by its id.
    pub(super) secret: Option<Id>,
}

/// The request on a KV version 2 route that a call equals.
#[derive(Debug)]
struct Asked {
    /// As in `secret/data/prod/db`.
    acl_path: String,
    /// The path below the mount; that of a folder with its slash.
    secret_path: String,
    route: KvRoute,
    action: keyward_cedar::Action,
}

impl Place {
    /// The URI of what is at a path of its mount; `None` if no URI covers that.
    pub(super) fn uri(&self, path: &str) -> Option<String> {
        secret_uri::of(self.mount.as_ref().map_or(OWN_SCHEME, |mount| mount.scheme()), &self.name, path)
    }
}

impl Understood {
    /// Whether its secret stands in another store.
    pub(super) fn is_elsewhere(&self) -> bool {
        self.place.mount.as_ref().is_some_and(|mount| mount.external_store().is_some())
    }

    /// Understands a request: text first, then the table of mounts, and for an id the path it stands for. What the
    /// record will say goes into `facts` as soon as it is known.
    ///
    /// # Errors
    /// A problem of the text; [`Refusal::Denied`] for an id that stands for nothing.
    fn parse(worker: &Worker, request: &Request, params: &Params<'_>, facts: &mut Facts) -> Result<Self, Refusal> {
        facts.kind = EventKind::UriRejected;
        let (action, named) = route::read(request, params)?;
        let (route, rule_action) = route_of(&action, params)?;
        describe(&action, rule_action, facts);
        let tables = worker.tables()?;
        let keys = worker.app.barrier.keyring()?;
        let place = match named {
            Named::Id(id) => match place_of(worker, &tables, id)? {
                Some(place) => place,
                // A grant replaces the decision. It covers no empty URI, so it is refused as for any other secret.
                None if request.presents_grant => {
                    Place { mount: None, name: String::new(), path: String::new(), secret: Some(id) }
                }
                None => {
                    facts.kind = EventKind::SecretDeny;
                    return Err(Refusal::Denied);
                }
            },
            Named::Path { mount, path } => {
                secret_uri::check_mount(&mount)?;
                if !path.is_empty() && secret_uri::kv2(&mount, &path).is_none() {
                    return Err(Refusal::Problem(Problem::URI_TOO_LONG));
                }
                let found = tables.mounts.get(&format!("{mount}/")).filter(|mount| mount.has_uris());
                Place { mount: found.cloned(), name: mount, path, secret: None }
            }
            Named::Folder { scheme, mount, path } => {
                let found = tables.mounts.get(&format!("{mount}/"));
                let found = found.filter(|mount| mount.has_uris() && mount.scheme() == scheme);
                Place { mount: found.cloned(), name: mount, path, secret: None }
            }
            Named::Uri(uri) => {
                let (name, path) = (uri.mount(), uri.stored_path());
                let found = tables.mounts.get(&format!("{name}/"));
                let found = found.filter(|mount| mount.has_uris() && mount.scheme() == uri.scheme());
                let Some(mount) = found else {
                    facts.kind = EventKind::TenantViolation;
                    facts.resource_ref = Some(keys.references.resource_ref(&uri.base()));
                    return Err(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH));
                };
                Place { mount: Some(Arc::clone(mount)), name: name.to_owned(), path, secret: None }
            }
        };
        let (mount, path) = (format!("{}/", place.name), format!("{}{}", place.path, slash(&action, &place)));
        let scheme = place.mount.as_ref().map_or(OWN_SCHEME, |mount| mount.scheme());
        if !place.name.is_empty() {
            facts.resource_ref = Some(references::reference(&keys, &format!("{scheme}://"), &mount, &path));
        }
        facts.provider = place.mount.as_ref().map_or(HERE, |mount| mount.keeper());
        let asked = Asked {
            acl_path: format!("{mount}{}/{path}", route.family),
            secret_path: path,
            route,
            action: rule_action,
        };
        Ok(Self { action, place, asked, held: RefCell::default() })
    }
}

/// Understands a request of this face.
///
/// # Errors
/// As [`Understood::parse`].
pub(super) fn read(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    facts: &mut Facts,
) -> Result<Box<dyn Call>, Refusal> {
    Ok(Box::new(Understood::parse(worker, request, params, facts)?))
}

impl Call for Understood {
    fn path(&self) -> &str {
        &self.asked.acl_path
    }

    fn operation(&self) -> Operation {
        self.asked.route.verb
    }

    fn action(&self) -> keyward_cedar::Action {
        self.asked.action
    }

    fn secret(&self) -> (&str, Option<Id>) {
        (&self.asked.secret_path, self.place.secret)
    }

    fn read(&self) -> Option<Read> {
        let Action::Read(Reading { pick, key, .. }) = &self.action else { return None };
        Some(Read { version: pick.clone(), key: key.clone(), reason: Reason::Disclose })
    }

    fn change(&self, params: &Params<'_>) -> Option<Change> {
        write::change_of(&self.action, params)
    }

    fn mount(&self) -> Option<&Arc<Mount>> {
        self.place.mount.as_ref()
    }

    fn parameters<'a>(&'a self, params: &'a Params<'a>) -> Box<dyn Parameters + 'a> {
        Box::new(KvParameters { call: self, params })
    }

    fn wanted(&self) -> Option<Wanted<'_>> {
        match &self.action {
            Action::Read(reading) => Some(reading.wanted(&self.place)),
            _ => None,
        }
    }

    fn look<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a, ()> {
        match &self.action {
            Action::Read(_) if self.is_elsewhere() => Box::pin(elsewhere::look(context, self)),
            Action::Read(reading) => Box::pin(ready(read::look(context, reading))),
            _ => Box::pin(ready(Ok(()))),
        }
    }

    fn act<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a> {
        Box::pin(super::act(context, self))
    }
}

/// The place of the secret with an id. Policies decide about that.
fn place_of(worker: &Worker, tables: &Tables, id: Id) -> Result<Option<Place>, Refusal> {
    #[expect(clippy::disallowed_methods, reason = "an unknown id is refused like one that the caller may not use")]
    let found = lookup::locate(worker, id)?;
    Ok(found.and_then(|(mount, path)| {
        let mount = tables.mounts.iter().find(|known| known.id == mount && known.kind == KV2)?;
        let name = mount.path.strip_suffix('/')?;
        secret_uri::kv2(name, &path)?; // this API has only secrets with a URI
        Some(Place { mount: Some(Arc::clone(mount)), name: name.to_owned(), path, secret: Some(id) })
    }))
}

/// The KV route that policies decide about, and the action that rules do.
fn route_of(action: &Action, params: &Params<'_>) -> Result<(KvRoute, keyward_cedar::Action), Refusal> {
    fn of(operation: &impl SecretOperation) -> Option<(KvRoute, keyward_cedar::Action)> {
        Some((*operation.routes().first()?, operation.action()))
    }
    let found = match action {
        Action::Read(_) => of(&Read::new(VersionSelector::Current, Reason::Disclose)),
        Action::Show(_) => of(&ReadMetadata),
        Action::List { .. } => of(&List::Folder),
        _ => write::change_of(action, params).and_then(|change| of(&change)),
    };
    found.ok_or_else(|| Refusal::internal("a call equals no KV request"))
}

/// Fills in the audit record.
fn describe(action: &Action, rule_action: keyward_cedar::Action, facts: &mut Facts) {
    let kind = match action {
        Action::Create(..) => EventKind::SecretCreated,
        Action::Show(_) => EventKind::MetadataRead,
        Action::List { .. } => EventKind::Listed,
        Action::Write { status, .. } => {
            facts.version_status = Some(status.name());
            EventKind::VersionCreated
        }
        Action::Read(Reading { pick, .. }) => {
            match pick {
                VersionSelector::Current => {}
                VersionSelector::Number(number) => facts.version = Some(*number),
                VersionSelector::Alias(name) => facts.alias = Some(name.clone()),
            }
            EventKind::SecretPermit
        }
        Action::Lifecycle(change) => describe_lifecycle(change, facts),
    };
    facts.set(kind, rule_action.name(), "kv2");
}

fn describe_lifecycle(change: &Lifecycle, facts: &mut Facts) -> EventKind {
    let number = |scope: &Scope| if let Scope::Version(number) = scope { Some(*number) } else { None };
    let (kind, version, status) = match change {
        Lifecycle::SetAlias { name, version, .. } => {
            facts.alias = Some(name.clone());
            (EventKind::AliasMoved, Some(*version), (name == "current").then_some(Status::Current))
        }
        Lifecycle::RemoveAlias { name, .. } => {
            facts.alias = Some(name.clone());
            (EventKind::AliasMoved, None, None)
        }
        Lifecycle::Disable(number, _) => (EventKind::VersionStatusChanged, Some(*number), Some(Status::Disabled)),
        Lifecycle::Enable(number) => (EventKind::VersionStatusChanged, Some(*number), None),
        Lifecycle::Destroy(number) => (EventKind::VersionDestroyed, Some(*number), Some(Status::Destroyed)),
        Lifecycle::Delete(scope) => (EventKind::SecretDeleted, number(scope), None),
        Lifecycle::Undelete(scope) => (EventKind::SecretUndeleted, number(scope), None),
        Lifecycle::SetOwner(_) => (EventKind::OwnerChanged, None, None),
        Lifecycle::Classify { .. } => (EventKind::MetadataChanged, None, None),
    };
    (facts.version, facts.version_status) = (version, status.map(Status::name));
    kind
}

/// How the path ends: that of a folder with a slash.
fn slash(action: &Action, place: &Place) -> &'static str {
    if matches!(action, Action::List { .. }) && !place.path.is_empty() { "/" } else { "" }
}

/// The parameters of a call under the names that they have on the compatible face.
struct KvParameters<'a> {
    call: &'a Understood,
    params: &'a Params<'a>,
}

impl Parameters for KvParameters<'_> {
    fn each(&self, visit: &mut dyn FnMut(&str, &Value) -> bool) {
        let (route, index, versioned) = (self.call.asked.route, 0, true);
        if let Some(read) = self.call.read() {
            KvRequest { operation: &read, route, index, versioned }.each(visit);
        } else if let Some(change) = self.call.change(self.params) {
            KvRequest { operation: &change, route, index, versioned }.each(visit);
        } else if matches!(self.call.action, Action::List { .. }) {
            KvRequest { operation: &List::Folder, route, index, versioned }.each(visit);
        }
    }
}
