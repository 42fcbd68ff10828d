//! A parsed native API request: its action, its target, and the equivalent KV request that policies evaluate.
//!
//! Policies are written for Vault's paths, so a native read of a secret is decided as a read of `secret/data/…`.
//! `NativeRequest` implements `Call`, through which the enforcement point gets that path, operation and parameters,
//! decides, and only then runs `execute`.

use std::cell::RefCell;
use std::future::ready;
use std::sync::Arc;

use keyward_api::routes::secrets::READ_SECRET;
use keyward_core::audit::record::{AuditContext, LOCAL_PROVIDER};
use keyward_core::audit::references;
use keyward_core::authorization::resources::require_kv;
use keyward_core::authorization::secret::{
    Change, KvRequest, KvRoute, Lifecycle, List, Read, ReadMetadata, Reason, SecretOperation, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Call;
use keyward_core::request::access::ReadTarget;
use keyward_core::request::input::{self, Members};
use keyward_core::request::{Reply, Request};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::Tables;
use keyward_core::tables::mounts::{Mount, OWN_SCHEME};
use keyward_execute::rules;
use keyward_kv::{Scope, Status};
use keyward_model::event::EventKind;
use keyward_model::{Id, secret_uri};
use keyward_policy::{Operation, Parameters};
use keyward_rotation::schedules::Administer;
use keyward_secrets::reference::{DATA_PREFIX, Reference};
use keyward_secrets::store::{KV2, lookup};
use keyward_wire::fields::Params;
use serde_json::Value;

use crate::leases::role::RoleCall;
use crate::secrets::read_params::ReadParams;
use crate::secrets::route::{Action, Target};
use crate::secrets::{external, read, route, write};

/// A syntactically valid request.
#[derive(Debug)]
pub(super) struct NativeRequest {
    /// The requested action.
    pub(super) action: Action,
    /// The target secret or folder.
    pub location: SecretLocation,
    /// The request that policies evaluate.
    kv: KvEquivalent,
    /// A value fetched from an external store, held until it may be returned.
    pub(super) prefetched: RefCell<Option<keyward_kv::external::Value>>,
}

/// The location of a secret or folder.
#[derive(Debug)]
pub(super) struct SecretLocation {
    /// The mount; `None` if no KV v2 mount has that name, which is revealed only to authorized callers.
    pub mount: Option<Arc<Mount>>,
    /// The mount's name.
    pub(super) name: String,
    /// The path within the mount, as stored.
    pub(super) path: String,
    /// The id that the secret must have, if the request addressed it by id.
    pub(super) secret: Option<Id>,
}

/// The KV v2 request equivalent to a native request.
#[derive(Debug)]
struct KvEquivalent {
    /// For example, `secret/data/prod/db`.
    acl_path: String,
    /// The path within the mount, with a trailing slash for a folder.
    secret_path: String,
    route: KvRoute,
    action: keyward_cedar::Action,
}

impl SecretLocation {
    /// Whether the mount is of KV version 1, or the cubbyhole.
    pub(super) fn is_unversioned(&self) -> bool {
        self.mount.as_ref().is_some_and(|mount| !mount.has_uris())
    }

    /// The URI of `path` in this mount; `None` if the path cannot be written as a URI.
    pub(super) fn uri(&self, path: &str) -> Option<String> {
        secret_uri::of(self.mount.as_ref().map_or(OWN_SCHEME, |mount| mount.scheme()), &self.name, path)
    }

    /// The ARN of the secret, if it has a URI.
    pub(super) fn arn(&self, worker: &Worker) -> Option<String> {
        let uri = secret_uri::SecretUri::parse(&self.uri(&self.path)?, secret_uri::Form::Secret).ok()?;
        uri.to_arn(worker.app.barrier.tenant().name()).ok()
    }
}

impl NativeRequest {
    /// Whether the secret is in an external store.
    pub(super) fn is_external(&self) -> bool {
        self.location.mount.as_ref().is_some_and(|mount| mount.external_store().is_some())
    }

    /// Resolves the mount of a request and, for an id, its path. Fills in the audit context as each detail
    /// becomes known.
    ///
    /// # Errors
    /// The request is malformed; [`Refusal::Denied`] for an unknown id.
    pub(super) fn parse(
        worker: &Worker,
        request: &Request,
        (action, named): (Action, Target),
        audit_context: &mut AuditContext,
    ) -> Result<Self, Refusal> {
        let (route, rule_action) = route_of(&action, request)?;
        describe(&action, rule_action, audit_context);
        if matches!(&action, Action::Egress) {
            audit_context.verb = Some(if request.operation == Operation::Delete { "delete" } else { "write" });
        }

        let tables = worker.tables()?;
        let keys = worker.app.barrier.keyring()?;
        audit_context.is_by_path_or_id = !matches!(named, Target::Uri(_));

        let location = match named {
            Target::Id(id) => match locate(worker, &tables, id)? {
                Some(location) => location,
                // A grant replaces the policy decision. No grant covers an empty URI, so this fails like any other
                // mismatch.
                None if request.presents_grant => {
                    SecretLocation { mount: None, name: String::new(), path: String::new(), secret: Some(id) }
                }
                None => {
                    audit_context.kind = EventKind::SecretDeny;
                    return Err(Refusal::Denied);
                }
            },
            Target::Path { mount, path } => {
                secret_uri::check_mount(&mount)?;
                if !path.is_empty() && secret_uri::kv2(&mount, &path).is_none() {
                    return Err(Refusal::Problem(Problem::URI_TOO_LONG));
                }
                let found = tables.mounts.named(&mount).filter(|mount| mount.has_uris());
                SecretLocation { mount: found.cloned(), name: mount, path, secret: None }
            }
            Target::Folder { scheme, mount, path } => {
                let found = tables.mounts.named(&mount).filter(|mount| mount.has_uris() && mount.scheme() == scheme);
                SecretLocation { mount: found.cloned(), name: mount, path, secret: None }
            }
            Target::Resolved(mount, path) => {
                let name = mount.path.trim_end_matches('/').to_owned();
                SecretLocation { mount: Some(mount), name, path, secret: None }
            }
            Target::Uri(uri) => {
                let name = uri.mount();
                let path = uri.stored_path();
                let found =
                    tables.mounts.named(name).filter(|mount| mount.has_uris() && mount.scheme() == uri.scheme());
                let Some(mount) = found else {
                    audit_context.kind = EventKind::TenantViolation;
                    audit_context.resource_ref = Some(keys.references.resource_ref(&uri.base()));
                    return Err(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH));
                };
                SecretLocation { mount: Some(Arc::clone(mount)), name: name.to_owned(), path, secret: None }
            }
        };
        let mount = format!("{}/", location.name);
        let path = format!("{}{}", location.path, slash(&action, &location));
        let scheme = location.mount.as_ref().map_or(OWN_SCHEME, |mount| mount.scheme());
        if !location.name.is_empty() {
            audit_context.resource_ref = Some(references::reference(&keys, &format!("{scheme}://"), &mount, &path));
        }

        audit_context.provider = location.mount.as_ref().map_or(LOCAL_PROVIDER, |mount| mount.provider_name());
        let acl_path = match action {
            Action::Egress => rules::acl_path(&mount, &path),
            _ if location.is_unversioned() => format!("{mount}{path}"),
            _ => format!("{mount}{}/{path}", route.family),
        };
        let kv = KvEquivalent { acl_path, secret_path: path, route, action: rule_action };
        Ok(Self { action, location, kv, prefetched: RefCell::default() })
    }
}

/// Parses a native API request.
///
/// # Errors
/// See [`NativeRequest::parse`].
pub(super) fn read(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    audit_context: &mut AuditContext,
) -> Result<Box<dyn Call>, Refusal> {
    parse_canonical(worker, request, params, audit_context)
        .or_else(|refusal| parse_reference(worker, request, params, audit_context)?.ok_or(refusal))
}

/// Parses a read whose `uri` is the reference of a library; `None` for any other request.
fn parse_reference(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    audit_context: &mut AuditContext,
) -> Result<Option<Box<dyn Call>>, Refusal> {
    let is_read = request.operation == Operation::Update
        && request.path == READ_SECRET.declaration.path
        && request.query.is_empty();
    if !is_read {
        return Ok(None);
    }

    let Ok(body) = Members::of(params.body(), &["uri", "purpose"]) else { return Ok(None) };
    let text = body.get("uri").and_then(|uri| uri.string()).unwrap_or_default();
    let Some(reference) = Reference::resolve(worker, request, &text, keyward_cedar::Action::Read)? else {
        return Ok(None);
    };

    let purpose = input::purpose(body)?;
    if reference.mount.has_resources() {
        return Ok(Some(Box::new(RoleCall::resolved(
            worker,
            reference,
            keyward_cedar::Action::Read,
            purpose,
            audit_context,
        )?)));
    }

    let reference = reference.for_caller(worker, request, purpose.as_deref())?;
    let uri = Some(reference.uri());
    let Reference { mount, path, key, version } = reference;
    let parsed = (Action::Read(ReadParams { version, key, purpose, uri }), Target::Resolved(mount, path));
    let call = NativeRequest::parse(worker, request, parsed, audit_context)?;
    if let Some(mount) = call.location.mount.as_ref()
        && call.location.is_unversioned()
    {
        audit_context.set(EventKind::SecretPermit, "read", if mount.is_fixed() { "cubbyhole" } else { "kv1" });
    }
    Ok(Some(Box::new(call)))
}

fn parse_canonical(
    worker: &Worker,
    request: &Request,
    params: &Params<'_>,
    audit_context: &mut AuditContext,
) -> Result<Box<dyn Call>, Refusal> {
    audit_context.kind = EventKind::UriRejected;
    match route::read(request, params)? {
        (Action::Read(reading), Target::Uri(uri)) if uri.is_resource() => {
            Ok(Box::new(RoleCall::new(worker, &uri, keyward_cedar::Action::Read, reading.purpose, audit_context)?))
        }
        parsed => {
            if let Target::Uri(uri) = &parsed.1 {
                require_kv(uri)?;
            }
            let call = NativeRequest::parse(worker, request, parsed, audit_context)?;

            // A library may have written Vault's `data/` before the name.
            if call.location.path.starts_with(DATA_PREFIX)
                && !request.presents_grant
                && let Some(resolved) = parse_reference(worker, request, params, audit_context)?
            {
                return Ok(resolved);
            }
            Ok(Box::new(call))
        }
    }
}

impl Call for NativeRequest {
    fn path(&self) -> &str {
        &self.kv.acl_path
    }

    fn operation(&self) -> Operation {
        self.kv.route.verb
    }

    fn action(&self) -> keyward_cedar::Action {
        self.kv.action
    }

    fn secret(&self) -> (&str, Option<Id>) {
        (&self.kv.secret_path, self.location.secret)
    }

    fn read(&self) -> Option<Read> {
        let Action::Read(ReadParams { version: pick, key, .. }) = &self.action else { return None };
        Some(Read { version: pick.clone(), key: key.clone(), reason: Reason::Disclose })
    }

    fn change(&self, _: &Params<'_>) -> Option<Change> {
        write::change_of(&self.action)
    }

    fn keeps_controls(&self, params: &Params<'_>) -> bool {
        matches!(self.action, Action::Schedule) || self.change(params).is_some_and(|change| change.keeps_controls())
    }

    fn mount(&self) -> Option<&Arc<Mount>> {
        self.location.mount.as_ref()
    }

    fn parameters<'a>(&'a self, params: &'a Params<'a>) -> Box<dyn Parameters + 'a> {
        Box::new(KvParameters { call: self, params })
    }

    fn read_target(&self) -> Option<ReadTarget<'_>> {
        match &self.action {
            Action::Read(reading) => Some(reading.to_read_target(&self.location)),
            _ => None,
        }
    }

    fn check_exists<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a, ()> {
        match &self.action {
            Action::Read(_) if self.is_external() => Box::pin(external::prefetch(context, self)),
            Action::Read(reading) => Box::pin(ready(read::check_readable(context, reading))),
            _ => Box::pin(ready(Ok(()))),
        }
    }

    fn execute<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a> {
        Box::pin(super::act(context, self))
    }
}

/// Resolves a secret id to the location that policies are evaluated against.
fn locate(worker: &Worker, tables: &Tables, id: Id) -> Result<Option<SecretLocation>, Refusal> {
    #[expect(clippy::disallowed_methods, reason = "an unknown id is rejected like a forbidden one")]
    let found = lookup::locate(worker, id)?;
    Ok(found.and_then(|(mount, path)| {
        let mount = tables.mounts.by_id(mount).filter(|mount| mount.kind == KV2)?;
        let name = mount.path.strip_suffix('/')?;
        secret_uri::kv2(name, &path)?; // this API serves only secrets that have a URI
        Some(SecretLocation { mount: Some(Arc::clone(mount)), name: name.to_owned(), path, secret: Some(id) })
    }))
}

/// The KV route for ACL policies and the action for rules.
fn route_of(action: &Action, request: &Request) -> Result<(KvRoute, keyward_cedar::Action), Refusal> {
    fn of(operation: &impl SecretOperation) -> Option<(KvRoute, keyward_cedar::Action)> {
        Some((*operation.routes().first()?, operation.action()))
    }

    let found = match action {
        Action::Read(_) => of(&Read::new(VersionSelector::Current, Reason::Disclose)),
        Action::Show(_) => of(&ReadMetadata),
        Action::List { .. } => of(&List::Folder),
        Action::Schedule => of(&Administer),
        // Its ACL path is below `sys/`, not in a family of the mount's routes.
        Action::Egress => Some((KvRoute { verb: request.operation, family: "" }, keyward_cedar::Action::Administer)),
        _ => write::change_of(action).and_then(|change| of(&change)),
    };
    found.ok_or_else(|| Refusal::internal("native request has no equivalent KV request"))
}

/// Fills in the audit record.
fn describe(action: &Action, rule_action: keyward_cedar::Action, audit_context: &mut AuditContext) {
    let kind = match action {
        Action::Create(..) => EventKind::SecretCreated,
        Action::Show(_) => EventKind::MetadataRead,
        Action::List { .. } => EventKind::Listed,
        Action::Schedule => EventKind::MetadataChanged,
        Action::Egress => {
            audit_context.object = Some(rules::AUDIT_OBJECT);
            EventKind::SysConfig
        }
        Action::Write { status, .. } => {
            audit_context.version_status = Some(status.name());
            EventKind::VersionCreated
        }
        Action::Read(ReadParams { version: pick, .. }) => {
            match pick {
                VersionSelector::Current => {}
                VersionSelector::Number(number) => audit_context.version = Some(*number),
                VersionSelector::Alias(name) => audit_context.alias = Some(name.clone()),
            }
            EventKind::SecretPermit
        }
        Action::Lifecycle(change) => describe_lifecycle(change, audit_context),
    };

    // The same action as for a change of labels on Vault's paths.
    let is_label = matches!(action, Action::Lifecycle(Lifecycle::Describe(_)));
    audit_context.set(kind, if is_label { "write_metadata" } else { rule_action.name() }, "kv2");
}

fn describe_lifecycle(change: &Lifecycle, audit_context: &mut AuditContext) -> EventKind {
    let number = |scope: &Scope| if let Scope::Version(number) = scope { Some(*number) } else { None };
    let (kind, version, status) = match change {
        Lifecycle::SetAlias { name, version, .. } => {
            audit_context.alias = Some(name.clone());
            (EventKind::AliasMoved, Some(*version), (name == "current").then_some(Status::Current))
        }
        Lifecycle::RemoveAlias { name, .. } => {
            audit_context.alias = Some(name.clone());
            (EventKind::AliasMoved, None, None)
        }
        Lifecycle::Disable(number, ..) => (EventKind::VersionStatusChanged, Some(*number), Some(Status::Disabled)),
        Lifecycle::Enable(number) => (EventKind::VersionStatusChanged, Some(*number), None),
        Lifecycle::Destroy(number) => (EventKind::VersionDestroyed, Some(*number), Some(Status::Destroyed)),
        Lifecycle::Delete(scope) => (EventKind::SecretDeleted, number(scope), None),
        Lifecycle::Undelete(scope) => (EventKind::SecretUndeleted, number(scope), None),
        Lifecycle::SetOwner(_) => (EventKind::OwnerChanged, None, None),
        Lifecycle::Classify { .. } | Lifecycle::Describe(_) => (EventKind::MetadataChanged, None, None),
    };
    (audit_context.version, audit_context.version_status) = (version, status.map(Status::name));
    kind
}

/// The path suffix: a slash for a folder.
fn slash(action: &Action, location: &SecretLocation) -> &'static str {
    if matches!(action, Action::List { .. }) && !location.path.is_empty() { "/" } else { "" }
}

/// A request's parameters under their names in the Vault-compatible API.
struct KvParameters<'a> {
    call: &'a NativeRequest,
    params: &'a Params<'a>,
}

impl Parameters for KvParameters<'_> {
    fn each(&self, visit: &mut dyn FnMut(&str, &Value) -> bool) {
        let route = self.call.kv.route;
        let index = 0;
        let versioned = true;
        if let Some(read) = self.call.read() {
            KvRequest { operation: &read, route, index, versioned }.each(visit);
        } else if let Some(change) = self.call.change(self.params) {
            KvRequest { operation: &change, route, index, versioned }.each(visit);
        } else if matches!(self.call.action, Action::List { .. }) {
            KvRequest { operation: &List::Folder, route, index, versioned }.each(visit);
        } else if matches!(self.call.action, Action::Schedule) {
            KvRequest { operation: &Administer, route, index, versioned }.each(visit);
        } else if matches!(self.call.action, Action::Egress) {
            self.params.each(visit);
        }
    }
}
