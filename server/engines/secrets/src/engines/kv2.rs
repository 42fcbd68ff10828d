//! KV version 2 on the wire: `config`, `data/`, `metadata/`, `delete/`, `undelete/`, `destroy/`, `subkeys/`, lists.
//!
//! This module parses requests and renders responses. The [`SecretStore`] does the rest.

mod aliases;
mod import;
mod keys;
mod lifetime;
pub(super) mod list;

use keyward_api::kv::{KEY_HEADER, UNCHANGED_WARNING};
use keyward_api::routes::secrets::{LIST_KV_ALIASES, MOVE_KV_ALIAS};
use keyward_approvals::changes;
use keyward_core::audit::record::LOCAL_PROVIDER;
use keyward_core::authorization::secret::{
    Authorization, Change, OperatorAuthorization, Read, ReadMetadata, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsAdmin, SecretsRead, SecretsReadMetadata};
use keyward_core::metrics::{ReadFailure, RouteFamily};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Handler, Safeguard, ScopeRule};
use keyward_core::tables::mounts;
use keyward_kv::render::{self, Detail};
use keyward_kv::{ConfigChange, LifecycleError, MetadataChange, subkeys};
use keyward_model::Table;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::unescape;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::{ApiResponse, ResponseBody};

use crate::engines::external;
use crate::engines::kv1::EXISTS;
use crate::store;
use crate::store::{ChangeError, ChangeOutcome, FoundVersion, SecretStore, Stance, VersionValue, approval, canonical};

/// The engine's name in mount rows.
pub const KIND: &str = store::KV2;

/// KV version 2.
#[expect(clippy::disallowed_methods, reason = "rules decide by the attributes")]
pub static ENGINE: Engine = Engine {
    kind: KIND,
    family: RouteFamily::Kv2Other,
    endpoints: &[ENDPOINTS],
    fallback: &OTHER,
    names_table: Some(Table::Secrets),
    attributes: Some(store::lookup::attributes),
    version_of: Some(store::lookup::version),
    importers: &[import::SECRET],
    ..Engine::SECRETS
};

pub(super) const READ: Endpoint =
    Endpoint { audit: AuditSpec::secret(EventKind::MetadataRead, "read_metadata", "kv2"), ..Endpoint::READ };
pub(super) const LIST: Endpoint = Endpoint {
    verbs: &[Operation::List, Operation::Scan],
    audit: AuditSpec::secret(EventKind::Listed, "list", "kv2"),
    ..Endpoint::READ
};
const WRITE: Endpoint = Endpoint {
    audit: AuditSpec::secret(EventKind::MetadataChanged, "write_metadata", "kv2"),
    handler: Handler::Async(|context, path| Box::pin(change(context, path))),
    ..Endpoint::WRITE
};

const fn audit_spec(kind: EventKind, action: &'static str) -> AuditSpec {
    AuditSpec::secret(kind, action, "kv2")
}

const ENDPOINTS: &[Endpoint] = &[
    READ_DATA,
    WRITE_DATA,
    PATCH_DATA,
    DELETE_DATA,
    Endpoint {
        name: "kv2.metadata.read",
        pattern: "metadata/**",
        audit: READ.audit.sampled(),
        fields: &[Field::group(METADATA), DESTROYED_BY],
        handler: Handler::Sync(read_metadata),
        ..READ
    },
    Endpoint {
        name: "kv2.metadata.list",
        pattern: "metadata/**",
        audit: LIST.audit.sampled(),
        fields: METADATA,
        handler: Handler::Async(|context, _| Box::pin(list::names(context))),
        ..LIST
    },
    WRITE_METADATA,
    PATCH_METADATA,
    DELETE_METADATA,
    Endpoint {
        name: "kv2.detailed-metadata.list",
        pattern: "detailed-metadata/**",
        fields: DETAILED_METADATA,
        handler: Handler::Async(|context, _| Box::pin(list::detailed(context))),
        ..LIST
    },
    READ_SUBKEYS,
    DELETE,
    UNDELETE,
    DESTROY,
    Endpoint {
        name: "kv2.aliases.read",
        audit: READ.audit.sampled(),
        handler: Handler::Sync(aliases::show),
        ..READ.serving(&LIST_KV_ALIASES)
    },
    Endpoint {
        name: "kv2.aliases.write",
        effect: Effect::Neutral,
        audit: audit_spec(EventKind::AliasMoved, "promote"),
        handler: Handler::Async(|context, path| Box::pin(aliases::set(context, path))),
        ..WRITE.serving(&MOVE_KV_ALIAS)
    },
    READ_CONFIG,
    WRITE_CONFIG,
];

// Mounts of external stores have these too.
pub(super) const READ_DATA: Endpoint = Endpoint {
    name: "kv2.data.read",
    pattern: "data/**",
    family: Some(RouteFamily::Kv2Read),
    audit: audit_spec(EventKind::SecretPermit, "read"),
    fields: DATA_READ,
    handler: Handler::Sync(read),
    ..READ
};
pub(super) const WRITE_DATA: Endpoint = Endpoint {
    name: "kv2.data.write",
    pattern: "data/**",
    effect: Effect::Destroys(Safeguard::Policy),
    family: Some(RouteFamily::Kv2Write),
    audit: audit_spec(EventKind::VersionCreated, "write"),
    existence_check: Some(EXISTS),
    fields: DATA,
    ..WRITE
};
pub(super) const PATCH_DATA: Endpoint =
    Endpoint { name: "kv2.data.patch", verbs: &[Operation::Patch], existence_check: None, ..WRITE_DATA };
pub(super) const DELETE_DATA: Endpoint = Endpoint {
    name: "kv2.data.delete",
    pattern: "data/**",
    effect: Effect::Neutral,
    verbs: &[Operation::Delete],
    audit: audit_spec(EventKind::SecretDeleted, "delete"),
    fields: DATA,
    handler: Handler::Async(|context, path| Box::pin(remove(context, path))),
    ..WRITE
};
pub(super) const WRITE_METADATA: Endpoint = Endpoint {
    name: "kv2.metadata.write",
    pattern: "metadata/**",
    effect: Effect::Destroys(Safeguard::Approval),
    existence_check: Some(EXISTS),
    fields: METADATA,
    ..WRITE
};
pub(super) const PATCH_METADATA: Endpoint =
    Endpoint { name: "kv2.metadata.patch", verbs: &[Operation::Patch], existence_check: None, ..WRITE_METADATA };
pub(super) const DELETE_METADATA: Endpoint = Endpoint {
    name: "kv2.metadata.delete",
    pattern: "metadata/**",
    effect: Effect::Destroys(Safeguard::Approval),
    verbs: &[Operation::Delete],
    audit: audit_spec(EventKind::VersionDestroyed, "destroy"),
    fields: METADATA,
    handler: Handler::Async(|context, path| Box::pin(remove(context, path))),
    ..WRITE
};
pub(super) const READ_SUBKEYS: Endpoint = Endpoint {
    name: "kv2.subkeys.read",
    pattern: "subkeys/**",
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsReadMetadata]),
    audit: audit_spec(EventKind::SecretPermit, "read"),
    fields: SUBKEYS,
    handler: Handler::Sync(read_subkeys),
    ..READ
};
pub(super) const DELETE: Endpoint = Endpoint {
    name: "kv2.delete",
    pattern: "delete/**",
    effect: Effect::Neutral,
    audit: audit_spec(EventKind::SecretDeleted, "delete"),
    fields: VERSIONS,
    ..WRITE
};
pub(super) const UNDELETE: Endpoint = Endpoint {
    name: "kv2.undelete",
    pattern: "undelete/**",
    effect: Effect::Neutral,
    audit: audit_spec(EventKind::SecretUndeleted, "undelete"),
    fields: VERSIONS,
    ..WRITE
};
pub(super) const DESTROY: Endpoint = Endpoint {
    name: "kv2.destroy",
    pattern: "destroy/**",
    effect: Effect::Destroys(Safeguard::Approval),
    audit: audit_spec(EventKind::VersionDestroyed, "destroy"),
    fields: VERSIONS,
    ..WRITE
};
pub(super) const READ_CONFIG: Endpoint = Endpoint {
    name: "kv2.config.read",
    pattern: "config",
    scopes: ScopeRule::AnyOf(&[SecretsAdmin]),
    fields: CONFIG,
    handler: Handler::Sync(show_config),
    ..READ
};
pub(super) const WRITE_CONFIG: Endpoint = Endpoint {
    name: "kv2.config.write",
    pattern: "config",
    effect: Effect::Destroys(Safeguard::Approval),
    scopes: ScopeRule::AnyOf(&[SecretsAdmin]),
    audit: AuditSpec { object: Some("kv config"), ..audit_spec(EventKind::SysConfig, "administer") },
    fields: CONFIG,
    handler: Handler::Async(|context, _| Box::pin(change_config(context))),
    ..WRITE
};

pub(super) const OTHER: Endpoint = Endpoint {
    name: "kv2.other",
    pattern: "**",
    verbs: &[],
    handler: Handler::Sync(|context, path| Ok(fallback(path, context.request.operation))),
    ..READ
};

/// The path parameter of every endpoint except `config`.
const PATH: Field = Field::captured("path");
/// Selects the version to read by alias. A Keyward extension.
const ALIAS: Field = Field::text("alias");
const DATA: &[Field] =
    &[PATH, Field::int("version"), Field::map("options").with_members(WRITE_OPTIONS), Field::map("data")];
const WRITE_OPTIONS: &[Field] = &[Field::int("cas")];
const DATA_READ: &[Field] = &[Field::group(DATA), ALIAS];
const SUBKEYS: &[Field] = &[PATH, Field::int("version"), Field::int("depth"), Field::bool("details"), ALIAS];
const VERSIONS: &[Field] = &[PATH, Field::ints("versions")];
pub(super) const METADATA: &[Field] = &[
    PATH,
    Field::bool("cas_required"),
    Field::bool("metadata_cas_required"),
    Field::int("max_versions"),
    Field::duration("delete_version_after").restricts(),
    Field::map("custom_metadata"),
    Field::int("metadata_cas"),
    Field::text("after"),
    Field::limit("limit"),
    Field::bool("exclude_deleted"),
];
/// Whether the response includes who destroyed a version. A Keyward extension.
const DESTROYED_BY: Field = Field::bool("destroyed_by");
const DETAILED_METADATA: &[Field] = &[PATH, Field::text("after"), Field::limit("limit")];
const CONFIG: &[Field] = &[
    Field::int("max_versions"),
    Field::bool("cas_required"),
    Field::bool("metadata_cas_required"),
    Field::signed_duration("delete_version_after").restricts(),
];

/// Responds to any operation on an unknown path with 404 and a hint.
fn fallback(rest: &str, operation: Operation) -> ApiResponse {
    let hint = match rest {
        "metadata" | "data" | "delete" | "undelete" | "destroy" => {
            "Non-listing operations on the root of a K/V v2 mount are not supported.".to_owned()
        }
        _ => {
            let verb = match operation {
                Operation::Patch => "patch",
                Operation::Read => "get",
                Operation::List => "list",
                Operation::Scan => "scan",
                Operation::Delete => "delete",
                _ => "put",
            };
            format!(
                "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use. \
                 If using the OpenBao CLI, use 'bao kv {verb}' for this operation."
            )
        }
    };

    let mut response = ApiResponse::raw(404, b"null".to_vec());
    if let ResponseBody::Envelope(envelope) = &mut response.form {
        envelope.data = None;
        envelope.warnings.push(hint);
    }

    response
}

/// Checks that a path can hold a secret. An empty path is not found, and a non-canonical one gets the fallback
/// response.
pub(super) fn key_path(context: &Context<'_>, path: &str) -> Result<Option<ApiResponse>, Refusal> {
    if path.is_empty() {
        return Err(Refusal::Absent);
    }
    if canonical(path).is_err() {
        return Ok(Some(fallback("", context.request.operation)));
    }
    Ok(None)
}

/// Returns the authorization for a read, and adds the alias to the audit record.
pub(super) fn authorized_read<'a>(context: &Context<'a>) -> Result<Authorization<'a, Read>, Refusal> {
    let authorization = context.authorization::<Read>()?;
    if let VersionSelector::Alias(name) = &authorization.operation().version {
        context.update_audit(|audit_context| audit_context.alias = Some(name.clone()));
    }
    Ok(authorization)
}

/// Returns the authorization for a change. If it names a single version, adds that number to the audit record.
pub(super) fn authorized_change<'a>(context: &Context<'a>) -> Result<Authorization<'a, Change>, Refusal> {
    let authorization = context.authorization::<Change>()?;
    if let Change::DeleteVersions(numbers) | Change::Undelete(numbers) | Change::Destroy(numbers) =
        authorization.operation()
        && let [number] = numbers[..]
    {
        context.update_audit(|audit_context| audit_context.version = u64::try_from(number).ok());
    }
    Ok(authorization)
}

/// Vault's routes do not report why a version is missing. A tool that copies a history expects a deleted version where
/// the metadata shows one.
fn missing_version(read: &Authorization<'_, Read>, refusal: Refusal) -> Result<FoundVersion, Refusal> {
    match refusal {
        Refusal::Problem(Problem::SECRET_VERSION_DISABLED) => SecretStore::disabled_as_deleted(read),
        Refusal::Problem(Problem::SECRET_NOT_FOUND | Problem::SECRET_VERSION_NOT_FOUND) => Err(Refusal::Absent),
        other => Err(other),
    }
}

fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let authorization = authorized_read(context)?;
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    let found = match context.request.headers.get(KEY_HEADER).and_then(|key| unescape(key.to_str().ok()?)) {
        Some(key) => SecretStore::read_version_for_key(&authorization, &key),
        None => SecretStore::read_version(&authorization),
    };
    let FoundVersion { record, version, value } = found.or_else(|refusal| missing_version(&authorization, refusal))?;
    let response = if let VersionValue::Live(value) = value {
        let mut out = Vec::with_capacity(value.expose().len() + 192);
        render::read(&mut out, value.expose(), &version, &record);
        ApiResponse::json(out)
    } else {
        context.worker.metrics.count_failed_read(LOCAL_PROVIDER, ReadFailure::NotFound);
        let mut out = Vec::with_capacity(192);
        render::gone(&mut out, &version, &record, context.worker.app.barrier.effective_now());
        ApiResponse::raw(404, out)
    };
    Ok(response)
}

fn read_subkeys(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    context.audit().borrow_mut().set_names_only();
    let authorization = authorized_read(context)?;
    let depth = context.params.int("depth")?.unwrap_or(0);
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    let FoundVersion { record, version, value } =
        SecretStore::inspect_version(&authorization).or_else(|refusal| missing_version(&authorization, refusal))?;
    let mut out = Vec::new();
    let response = if let VersionValue::Live(value) = value {
        let tree = subkeys::of(value.expose(), depth).map_err(Refusal::internal)?;
        render::subkeys(&mut out, Some(&tree), &version, &record);
        authorization.count_in_metrics(Some(record.attributes.classification));
        if context.params.bool("details")?.unwrap_or_default() {
            keys::add_details(&mut out, &authorization, &record, version.number)?;
        }
        ApiResponse::json(out)
    } else {
        render::subkeys(&mut out, None, &version, &record);
        ApiResponse::raw(404, out)
    };
    Ok(response)
}

fn read_metadata(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let destroyers = context.params.bool("destroyed_by")?.unwrap_or_default();
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    let record = SecretStore::record(&context.authorization::<ReadMetadata>()?)?.ok_or(Refusal::Absent)?;
    let mut out = Vec::with_capacity(512);
    let detail = if destroyers { Detail::WithDestroyedBy } else { Detail::Standard };
    render::metadata(&mut out, &record, detail, context.worker.app.barrier.effective_now());
    Ok(ApiResponse::json(out))
}

/// Every change of a secret that has a body.
async fn change(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let authorization = authorized_change(context)?;
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }

    match authorization.operation() {
        Change::DeleteVersions(_) | Change::Undelete(_) | Change::Destroy(_) => apply(context, &authorization).await,
        Change::UpdateMetadata(change, _) => change_metadata(context, &authorization, change).await,
        _ => write_data(context, &authorization).await,
    }
}

/// Writes and patches.
async fn write_data(context: &Context<'_>, authorization: &Authorization<'_, Change>) -> Result<ApiResponse, Refusal> {
    let stance = Stance::of_request(context, authorization).await?;

    let render = |applied| match applied {
        Ok(Some((version, is_unchanged))) => Ok(warn_if_unchanged(ApiResponse::json(version), is_unchanged)),
        Ok(None) => Err(Refusal::AbsentSilent),
        Err(metadata) => Ok(ApiResponse::raw(404, str::into_boxed_bytes(metadata).into_vec())),
    };

    let write = |draft: &mut Draft<'_>| match SecretStore::apply(draft, authorization, &stance) {
        // The record is freed now, while it is in the processor's cache, and not after the commit.
        Ok(ChangeOutcome { record, versions, is_unchanged, .. }) => Ok(Ok(record.map(|record| {
            let mut out = Vec::with_capacity(160);
            if let Some(version) = record.version(versions.last().copied().unwrap_or(record.current_number())) {
                render::version(&mut out, version, &record);
            }
            (out, is_unchanged)
        }))),
        Err(ChangeError::CurrentRemoved(metadata)) => Ok(Err(metadata)),
        Err(error) => Err(silent_if_missing(error)),
    };
    context.write_with_response(write, render).await
}

/// Says that a judged write has added no version.
pub(super) fn warn_if_unchanged(mut response: ApiResponse, is_unchanged: bool) -> ApiResponse {
    if is_unchanged {
        response.warn(UNCHANGED_WARNING.to_owned());
    }
    response
}

/// A patch of a secret that does not exist gets 404 with an empty body.
fn silent_if_missing(error: ChangeError) -> Refusal {
    if matches!(error, ChangeError::Missing) { Refusal::AbsentSilent } else { error.into() }
}

/// Applies a change in either kind of mount, and responds with 204, or with a warning if a write has changed nothing
/// or an undelete has left a version disabled.
pub(super) async fn apply(
    context: &Context<'_>,
    authorization: &Authorization<'_, Change>,
) -> Result<ApiResponse, Refusal> {
    if !authorization.mount().is_local() {
        return Box::pin(external::send(context, authorization)).await;
    }
    let stance = Stance::of_request(context, authorization).await?;

    let write = |draft: &mut Draft<'_>| {
        let ChangeOutcome { record, is_unchanged, .. } = SecretStore::apply(draft, authorization, &stance)?;
        let Change::Undelete(numbers) = authorization.operation() else {
            return Ok(is_unchanged.then(|| UNCHANGED_WARNING.to_owned()));
        };
        let disabled = record.and_then(|record| record.first_disabled(numbers, draft.now()));
        Ok(disabled.map(|number| LifecycleError::Disabled(number).to_string()))
    };
    context.write_with_response(write, |warning| Ok(ApiResponse::with_warnings(Vec::from_iter(warning)))).await
}

/// `DELETE` of `data/` and of `metadata/`.
async fn remove(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    if path.is_empty() {
        return Ok(ApiResponse::no_content());
    }
    if let Some(response) = key_path(context, path)? {
        return Ok(response);
    }
    apply(context, &authorized_change(context)?).await
}

async fn change_metadata(
    context: &Context<'_>,
    authorization: &Authorization<'_, Change>,
    change: &MetadataChange,
) -> Result<ApiResponse, Refusal> {
    let stance = Stance::of_request(context, authorization).await?;

    let warned = || {
        let warnings = change.warnings(&authorization.mount().kv.unwrap_or_default());
        ApiResponse::with_warnings(warnings.into_iter().map(str::to_owned).collect())
    };
    if change.is_empty() {
        return Ok(warned());
    }

    let write = |draft: &mut Draft<'_>| SecretStore::apply(draft, authorization, &stance).map_err(silent_if_missing);
    context.write_with_response(write, |_| Ok(warned())).await
}

fn show_config(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let mut out = Vec::new();
    render::config(&mut out, &context.mount()?.kv.unwrap_or_default());
    Ok(ApiResponse::json(out))
}

async fn change_config(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let change = ConfigChange::from_params(context.params)?;
    let id = context.mount()?.id;
    let limits_edited = approval::limits_edited(context.worker, context.mount()?, change.max_versions).await?;
    Box::pin(lifetime::check(context, change.delete_version_after)).await?;

    let decide = |draft: &mut Draft<'_>| {
        let Some(opened) = draft.get(Table::Mounts, &mounts::key_of(id))? else { return Err(Refusal::Absent) };
        let mut mount = mounts::decode(opened.body.expose())?;
        let before = mount.kv;
        mount.kv = Some(before.unwrap_or_default().with(change));

        gate_config(context, draft, &mount, before.unwrap_or_default().max_versions, limits_edited)?;
        if mount.kv == before { Ok(()) } else { mounts::put(draft, &mount) }
    };
    context.write_with_response(decide, |()| Ok(ApiResponse::no_content())).await
}

/// Requires an approval if the secrets of `mount` may retain fewer versions than with `max_versions_before`.
fn gate_config(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    mount: &mounts::Mount,
    max_versions_before: u32,
    limits_edited: bool,
) -> Result<(), Refusal> {
    #[expect(clippy::disallowed_methods, reason = "the caller may configure the mount")]
    let operator = OperatorAuthorization::assume(mount.id);
    // An empty mount has no versions to lose.
    match approval::of_config(mount, max_versions_before, mount.kv.unwrap_or_default().max_versions, limits_edited) {
        Some(change) if !SecretStore::is_empty(draft, operator)? => {
            changes::gate(draft, context.authorizer()?, &change)
        }
        _ => Ok(()),
    }
}
