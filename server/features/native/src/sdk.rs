//! `POST /v1/sdk/report`: a client says which versions it has cached, and how often it could not refresh them.

mod input;

use keyward_api::routes::sdk::REPORT_CLIENT_STATE;
use keyward_cedar::Action;
use keyward_core::authorization::lease::holder_of;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::{SecretsLease, SecretsRead, SecretsUse};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Engine, Guard, Handler, ScopeRule};
use keyward_core::request::input::invalid;
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_secrets::reference::{Reference, asks_to_resolve, secret_path};
use keyward_secrets::store::Readable;
use keyward_usage::Subject;
use keyward_usage::holders::{self, ClientReport, Hold, Owner};
use keyward_wire::response::ApiResponse;

use self::input::Input;

/// The API for client libraries, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "sdk",
    family: RouteFamily::Sdk,
    mount_point: MountPoint::Fixed("sdk/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sdk.report",
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::SysRead, "report", "sdk"),
    // Libraries report in the background, which must not use up the application's token.
    skips_token_use: Some(|_, _, _| true),
    handler: Handler::Async(|context, _| Box::pin(report(context))),
    ..Endpoint::READ.serving(&REPORT_CLIENT_STATE)
}];

async fn report(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    if caller.rights()?.is_denied(Operation::Update, REPORT_CLIENT_STATE.declaration.path) {
        return Err(Refusal::Denied);
    }

    if context.request.wrap_ttl.is_some() {
        return Err(invalid("a report cannot be wrapped"));
    }

    let Input { instance, sequence, client, versions, counts } = input::parse(context.input(&REPORT_CLIENT_STATE)?)?;
    let mut holds = Vec::with_capacity(versions.len());
    for (uri, version) in &versions {
        holds.extend(hold(context, uri, *version)?);
        // Rules may be evaluated for each version.
        tokio::task::coop::consume_budget().await;
    }

    let subject = Subject::of(context.worker, caller.session()).clone();
    let owner = owner(caller)?;

    // A report can let a rotation complete, so it has no effect without its record.
    context.audit_before_effect().await?;
    holders::accept(&context.worker.app, ClientReport { subject, owner, instance, sequence, client, holds }, counts);
    Ok(ApiResponse::empty(204))
}

/// `None` if the caller cannot have read the version.
fn hold(context: &Context<'_>, text: &str, version: u32) -> Result<Option<Hold>, Refusal> {
    let found = if asks_to_resolve(context.request) {
        Reference::resolve(context.worker, context.request, text, Action::Read)?.map(|found| (found.mount, found.path))
    } else {
        let uri = input::uri(text)?;
        let mount = context.worker.tables()?.mounts.named(uri.mount()).cloned();
        mount.filter(|mount| mount.accepts_scheme(&uri.scheme())).map(|mount| (mount, uri.stored_path()))
    };

    let Some((mount, path)) = found else { return Ok(None) };
    let caller = context.authorizer()?;
    let may_hold = |path: &str| Readable::new(caller, &mount, path).may_hold(version.into());
    let path = if asks_to_resolve(context.request) {
        secret_path(context.worker, caller.session(), &mount, &path, may_hold)?
    } else {
        path.as_str()
    };
    Ok(may_hold(path)?.then(|| Hold::new(mount.id, path, version)))
}

fn owner(caller: Authorizer<'_>) -> Result<Owner, Refusal> {
    let session = caller.session();
    let identity = caller.worker().identity(session)?;
    let policies = session.token.policies.iter().chain(identity.iter().flat_map(|identity| &identity.policies));
    Ok(Owner::new(policies.map(String::as_str), holder_of(session).group()))
}
