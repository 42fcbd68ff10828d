//! Schedules and the overdue report, below `/v1/rotations` and at `/v1/secrets/{id}/schedule`.

use std::sync::Arc;

use keyward_api::routes::rotations as routes;
use keyward_cedar::Action;
use keyward_core::audit::references;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsAdmin, SecretsReadMetadata};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, Safeguard, ScopeRule};
use keyward_core::request::input::{invalid, page_size};
use keyward_core::tables::mounts::Mount;
use keyward_model::SecretUri;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::Form;
use keyward_policy::Operation;
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

use crate::schedules::{self, NewSchedule, PageQuery};

/// Maximum size of a schedule's settings, in bytes.
const BODY_BYTES_MAX: usize = 64 << 10;
const INVALID_URI: &str = "`uri` must name a secret or key without a version, or a folder with a trailing slash";

/// The endpoints below `rotations`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "schedules.read",
        audit: AuditSpec::new(EventKind::MetadataRead, "read_metadata", "kv2"),
        handler: Handler::Async(|context, _| Box::pin(show(context))),
        ..READ.serving(&routes::GET_SCHEDULE)
    },
    Endpoint {
        name: "schedules.change",
        handler: Handler::Async(|context, _| Box::pin(set(context))),
        ..WRITE.serving(&routes::SET_SCHEDULE)
    },
    Endpoint {
        name: "schedules.remove",
        handler: Handler::Async(|context, _| Box::pin(remove(context))),
        ..WRITE.serving(&routes::REMOVE_SCHEDULE)
    },
    Endpoint {
        name: "schedules.list",
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..READ.serving(&routes::LIST_SCHEDULES)
    },
    Endpoint {
        name: "schedules.overdue",
        handler: Handler::Async(|context, _| Box::pin(overdue(context))),
        ..READ.serving(&routes::LIST_OVERDUE)
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::Listed, "list", "kv2"),
    ..Endpoint::READ
};
const WRITE: Endpoint = Endpoint {
    effect: Effect::Destroys(Safeguard::Approval),
    scopes: ScopeRule::AnyOf(&[SecretsAdmin]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::MetadataChanged, "administer", "kv2"),
    first_secret: Some(first_secret),
    ..Endpoint::WRITE
};

async fn show(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let (mount, path, key) = by_uri(context, &context.input(&routes::GET_SCHEDULE)?.uri)?;
    respond(&routes::GET_SCHEDULE, &schedules::show(caller, &mount, &path, key.as_deref()).await?)
}

async fn set(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    check_size(context)?;
    let request = context.input(&routes::SET_SCHEDULE)?;
    let (mount, path, key) = by_uri(context, &request.uri)?;

    let changes = request.merge.then(|| as_written(context)).transpose()?;
    let new = NewSchedule {
        key,
        is_preview: request.preview,
        changes,
        force: request.force.clone(),
        settings: request.into_settings(),
    };
    respond(&routes::SET_SCHEDULE, &schedules::set(context, &mount, &path, new).await?)
}

async fn remove(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let (mount, path, key) = by_uri(context, &context.input(&routes::REMOVE_SCHEDULE)?.uri)?;
    schedules::remove(context, &mount, &path, key.as_deref()).await?;
    respond(&routes::REMOVE_SCHEDULE, &())
}

/// Sets or removes the schedule of the secret that the request has named by its id.
pub async fn change_at(context: &Context<'_>, mount: &Arc<Mount>, path: &str) -> Result<ApiResponse, Refusal> {
    if context.request.operation == Operation::Delete {
        schedules::remove(context, mount, path, None).await?;
        return respond(&routes::REMOVE_SECRET_SCHEDULE, &());
    }

    check_size(context)?;
    let request = context.input(&routes::SET_SECRET_SCHEDULE)?;
    let changes = request.merge.then(|| as_written(context)).transpose()?;
    let new = NewSchedule {
        key: None,
        is_preview: request.preview,
        changes,
        force: request.force.clone(),
        settings: request.into_settings(),
    };
    respond(&routes::SET_SECRET_SCHEDULE, &schedules::set(context, mount, path, new).await?)
}

fn check_size(context: &Context<'_>) -> Result<(), Refusal> {
    if context.request.body.len() > BODY_BYTES_MAX { Err(Refusal::TooLarge) } else { Ok(()) }
}

/// The body of a merge, in which null removes a setting at any depth.
fn as_written(context: &Context<'_>) -> Result<Value, Refusal> {
    let text = context.params.body().map_or("{}", |body| body.raw().text());
    serde_json::from_str(text).map_err(|_| Refusal::Problem(Problem::MALFORMED_JSON))
}

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let query = context.input(&routes::LIST_SCHEDULES)?;
    let prefix = folder(context, query.prefix.as_deref())?;
    let page = PageQuery { prefix, owner: None, after: query.after.as_deref(), limit: page_size(query.limit)? };
    respond(&routes::LIST_SCHEDULES, &schedules::list(caller, &page).await?)
}

async fn overdue(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let caller = context.authorizer()?;
    let query = context.input(&routes::LIST_OVERDUE)?;
    let page = PageQuery {
        prefix: folder(context, query.prefix.as_deref())?,
        owner: query.owner.as_deref(),
        after: query.after.as_deref(),
        limit: page_size(query.limit)?,
    };
    respond(&routes::LIST_OVERDUE, &schedules::overdue(caller, &page, query.quick).await?)
}

/// Parses `prefix`, and names it in the audit record.
fn folder(context: &Context<'_>, prefix: Option<&str>) -> Result<Option<SecretUri>, Refusal> {
    let prefix = prefix.map(|text| SecretUri::parse(text, Form::Prefix)).transpose()?;
    if let Some(prefix) = &prefix {
        let keys = context.keys()?;
        context.update_audit(|audit| audit.set_secret(references::of_uri(&keys, &prefix.to_string())));
    }
    Ok(prefix)
}

/// The mount, the path and the key that a URI names. The path of a folder keeps its slash.
fn by_uri(context: &Context<'_>, text: &str) -> Result<(Arc<Mount>, String, Option<String>), Refusal> {
    if text.is_empty() {
        return Err(invalid(INVALID_URI));
    }

    let uri = parse(text)?;
    let keys = context.keys()?;
    let tables = context.worker.tables()?;
    let name = if uri.key().is_some() { uri.base() } else { uri.to_string() };
    context.update_audit(|audit| audit.set_secret(references::of_uri(&keys, &name)));
    let mount = tables.mounts.named(uri.mount());
    let mount = mount.filter(|_| tables.mounts.accepts_scheme(&uri.scheme(), uri.mount()));
    let path = uri.stored_path();
    let slash = if text.ends_with('/') && !path.is_empty() { "/" } else { "" };
    Ok((Arc::clone(mount.ok_or(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH))?), path + slash, uri.stored_key()))
}

fn parse(text: &str) -> Result<SecretUri, Refusal> {
    let uri = SecretUri::parse(text, if text.ends_with('/') { Form::Prefix } else { Form::Secret })?;
    if (uri.key().is_some() && text.ends_with('/')) || uri.selector().is_some() {
        Err(invalid(INVALID_URI))
    } else {
        Ok(uri)
    }
}

fn first_secret(params: &Params<'_>) -> Option<(SecretUri, Action)> {
    Some((parse(&params.string("uri").ok()??).ok()?, Action::Administer))
}
