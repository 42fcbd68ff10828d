//! `sys/tenants`: the operator's view of tenants. Nothing here shows a tenant's data.
//!
//! A tenant is a separate set of mounts, policies and tokens in the same cluster, encrypted with a key of its own. The
//! operator works in the tenant `default`.

pub mod deletion;
pub(crate) mod gauges;
mod invitation;
pub mod namespaces;
pub mod scheduler;
mod settings;

use std::collections::BTreeMap;

use keyward_api::envelope::ListQuery;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::route::Route;
use keyward_api::routes::tenants as routes;
use keyward_api::tenants::{self as api, Leases, Limits, ListedTenant, Page, Usage};
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, Safeguard};
use keyward_core::pipeline::listing;
use keyward_core::pipeline::tenancy::is_reserved_name;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts;
use keyward_crypto::Keyring;
use keyward_leases::Selector;
use keyward_model::{Id, Table};
use keyward_secrets::store::SecretStore;
use keyward_state::Draft;
use keyward_state::error::storage;
use keyward_state::tenant::counts::Counts;
use keyward_state::tenant::directory::{self, Record, Status};
use keyward_state::tenant::size::{self, Size};
use keyward_state::tenant::{TENANT_NAME_BYTES_MAX, Tenant};
use keyward_storage::Reader;
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;

use self::settings::Changes;
use crate::sys::initialise::put_first_rows;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.tenants.list",
        runs_on: RunsOn::Leader,
        handler: Handler::Async(|context, _| Box::pin(list(context, &routes::LIST_TENANTS))),
        ..READ.serving(&routes::LIST_TENANTS)
    },
    Endpoint {
        name: "sys.tenants",
        runs_on: RunsOn::Leader,
        handler: Handler::Async(|context, _| Box::pin(list(context, &routes::GET_TENANTS))),
        ..READ.serving(&routes::GET_TENANTS)
    },
    Endpoint { name: "sys.tenants.read", handler: Handler::Sync(read), ..READ.serving(&routes::GET_TENANT) },
    Endpoint {
        name: "sys.tenants.create",
        credential: Some(&invitation::CREDENTIAL),
        effect: Effect::Neutral,
        verb: "create",
        handler: Handler::Async(|context, name| Box::pin(create(context, name))),
        ..WRITE.serving(&routes::CREATE_TENANT)
    },
    Endpoint {
        name: "sys.tenants.delete",
        effect: Effect::Destroys(Safeguard::Approval),
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..WRITE.serving(&routes::DELETE_TENANT)
    },
    Endpoint {
        name: "sys.tenants.tune",
        effect: Effect::Neutral,
        verb: "tune",
        handler: Handler::Async(|context, name| Box::pin(tune(context, name))),
        ..WRITE.serving(&routes::TUNE_TENANT)
    },
    Endpoint {
        name: "sys.tenants.suspend",
        effect: Effect::Neutral,
        verb: "suspend",
        handler: Handler::Async(|context, name| {
            Box::pin(set_status(context, &routes::SUSPEND_TENANT, name, Status::Suspended))
        }),
        ..WRITE.serving(&routes::SUSPEND_TENANT)
    },
    Endpoint {
        name: "sys.tenants.resume",
        effect: Effect::Widens(Safeguard::Approval),
        verb: "resume",
        handler: Handler::Async(|context, name| {
            Box::pin(set_status(context, &routes::RESUME_TENANT, name, Status::Active))
        }),
        ..WRITE.serving(&routes::RESUME_TENANT)
    },
    Endpoint {
        name: "sys.tenants.revoke-leases",
        effect: Effect::Neutral,
        verb: "revoke_leases",
        handler: Handler::Async(|context, name| Box::pin(revoke_leases(context, name))),
        ..WRITE.serving(&routes::REVOKE_TENANT_LEASES)
    },
    Endpoint {
        name: "sys.tenants.invite",
        credential: Some(&invitation::CREDENTIAL),
        effect: Effect::Widens(Safeguard::Policy),
        verb: "invite",
        handler: Handler::Async(|context, name| Box::pin(invite(context, name))),
        ..WRITE.serving(&routes::INVITE_TENANT)
    },
];

const READ: Endpoint = Endpoint { audit: AuditSpec::system("tenant"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config("tenant"), ..Endpoint::WRITE };

async fn list(context: &Context<'_>, route: &Route<ListQuery, Page>) -> Result<ApiResponse, Refusal> {
    gauges::refresh(context.worker).await;
    let (keys, key_info) = page(context, "", |record| {
        let attention = gauges::attention(&context.worker.app, record.tenant.id());
        ListedTenant {
            attention: attention.map(|subjects| subjects.into_iter().map(str::to_owned).collect()),
            ..summary(record)
        }
    })?;
    respond(route, &Page { keys, key_info })
}

/// A page of the tenants' names, each with `suffix`, and their descriptions by those names.
fn page<T>(
    context: &Context<'_>,
    suffix: &str,
    describe: impl Fn(&Record) -> T,
) -> Result<(Vec<String>, BTreeMap<String, T>), Refusal> {
    let keys = context.keys()?;
    let mut names: Vec<_> = directory::names(&keys, context.reader())?.into_iter().map(|name| name + suffix).collect();
    names.sort_unstable();

    let names = listing::page(context, names)?;
    let mut info = BTreeMap::new();
    for name in &names {
        if let Some(record) = directory::by_name(&keys, context.reader(), name.trim_end_matches('/'))? {
            info.insert(name.clone(), describe(&record));
        }
    }

    if names.is_empty() { Err(Refusal::Absent) } else { Ok((names, info)) }
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    note_in_audit(context, name);
    respond(&routes::GET_TENANT, &describe(context, &stored(context, name)?)?)
}

async fn create(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let (settings, wrap_ttl) = context.input(&routes::CREATE_TENANT)?.into_parts();
    require_sudo(context, name)?;
    let changes = Changes::check(settings)?;
    let store = |draft: &mut Draft<'_>| {
        if directory::find(draft, name)?.is_some() {
            return Err(Refusal::malformed(format!("the tenant {} exists already", quote(name))));
        }
        add(draft, name, &changes)
    };
    respond(&routes::CREATE_TENANT, &with_invitation(context, wrap_ttl.as_deref(), store).await?)
}

async fn invite(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let request = context.input(&routes::INVITE_TENANT)?;
    require_sudo(context, name)?;
    let store = |draft: &mut Draft<'_>| existing(draft, name).and_then(|earlier| invitation::renew(draft, &earlier));
    respond(&routes::INVITE_TENANT, &with_invitation(context, request.wrap_ttl.as_deref(), store).await?)
}

async fn tune(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let settings = context.input(&routes::TUNE_TENANT)?;
    require_sudo(context, name)?;
    let changes = Changes::check(settings)?;
    let measured = if changes.limits_bytes() { Some(measure(context, name, &changes).await?) } else { None };
    let tune = |draft: &mut Draft<'_>| {
        let record = edit(draft, name, &changes)?;
        if let Some((id, initial)) = measured {
            if id != record.tenant.id() {
                return Err(Refusal::unavailable("the tenant was replaced meanwhile; try again"));
            }
            draft.in_tenant(&record, |draft| size::set_initial(draft, initial))?;
        }
        Ok(record)
    };
    let record = context.write(tune).await?;
    respond(&routes::TUNE_TENANT, &describe(context, &record)?)
}

/// Begins to count a tenant's bytes, and returns its id and the bytes from before.
async fn measure(context: &Context<'_>, name: &str, changes: &Changes) -> Result<(Id, i64), Refusal> {
    let begin = |draft: &mut Draft<'_>| {
        let mut record = existing(draft, name)?;
        // An invalid request must not begin the count.
        changes.apply(&mut record.settings.clone())?;
        if record.settings.bytes_max.is_none() {
            record.settings.bytes_max = Some(0);
            directory::put(draft, &record)?;
        }
        Ok(record)
    };

    let record = context.write_step(begin).await?;
    let store = context.worker.app.store.clone();
    let keys = record.keys(&*context.keys()?);
    let tenant = record.tenant;
    let initial = tokio::task::spawn_blocking(move || -> Result<i64, Refusal> {
        size::measure(&keys, &store.reader().map_err(storage)?.with_scope(tenant.scope()), SecretStore::blobs_of)
    });
    Ok((tenant.id(), initial.await.map_err(Refusal::internal)??))
}

/// Orders the revocation. The tenant's job carries it out, and repeats it for a system that is down.
async fn revoke_leases(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    require_sudo(context, name)?;
    let order = |draft: &mut Draft<'_>| {
        let record = existing(draft, name)?;
        if record.settings.status != Status::Suspended {
            return Err(Refusal::malformed(format!(
                "the tenant {} is active, and could get new leases at once: suspend it first",
                quote(name)
            )));
        }
        draft.in_tenant(&record, |draft| keyward_leases::revoke_selected(draft, Selector::All))?;
        Ok(record)
    };
    respond(&routes::REVOKE_TENANT_LEASES, &describe(context, &context.write(order).await?)?)
}

async fn set_status(
    context: &Context<'_>,
    route: &Route<(), api::Tenant, 1>,
    name: &str,
    status: Status,
) -> Result<ApiResponse, Refusal> {
    require_sudo(context, name)?;
    let object = if status == Status::Active { "resumed tenant" } else { "suspended tenant" };
    context.update_audit(|audit| audit.object = Some(object));

    let set = |draft: &mut Draft<'_>| {
        let mut record = existing(draft, name)?;
        if status == Status::Active && record.settings.status != status {
            let change = Change::new("tenant", format!("resume the tenant {}", quote(name)));
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        record.settings.status = status;
        directory::put(draft, &record)?;
        Ok(record)
    };
    respond(route, &describe(context, &context.write(set).await?)?)
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let force = context.input(&routes::DELETE_TENANT)?.force;
    require_sudo(context, name)?;
    // A tenant whose rows are damaged must stay deletable.
    let found = match harm_of_deletion(context, name) {
        Err(_) if force.covers(HarmKind::InUse) => None,
        found => found?,
    };
    let warning = found.as_ref().filter(|_| force.is_all()).map(|found| format!("{}; this was forced", found.text));
    Refusal::unless_accepted(&force, Vec::from_iter(found))?;

    // The account of a dropped lease stays valid.
    let record = begin_deletion(context, name, force.covers(HarmKind::Exposes)).await?.ok_or(Refusal::Absent)?;
    let tenant = describe(context, &record)?;
    let mut warnings = Vec::from_iter(warning);
    let count = tenant.leases.active + tenant.leases.revoking;
    if force.is_all() && count > 0 {
        warnings.push(format!(
            "of the tenant's leases ({count}), any that cannot be revoked is dropped, and its account stays valid; \
             this was forced"
        ));
    }
    Ok(respond(&routes::DELETE_TENANT, &tenant)?.and_warn(warnings))
}

/// Visits the record, keys and rows of each tenant, and loads none of them.
pub(super) async fn each(
    worker: &Worker,
    mut visit: impl FnMut(&Record, &Keyring, &Reader) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let ids = directory::ids(worker.reader())?;
    for id in ids {
        tokio::task::yield_now().await;
        let cluster = worker.app.barrier.keyring()?;
        let Some(record) = directory::by_id(&cluster, worker.reader(), id)? else { continue };
        visit(&record, &record.keys(&cluster), &worker.reader().with_scope(record.tenant.scope()))?;
    }
    Ok(())
}

/// The numbers of a tenant. They are 0 unless it exists and has one of these statuses.
fn counts(context: &Context<'_>, name: &str, statuses: &[Status]) -> Result<Counts, Refusal> {
    let cluster = context.keys()?;
    let found = directory::by_name(&cluster, context.reader(), name)?;
    let Some(record) = found.filter(|it| statuses.contains(&it.settings.status)) else { return Ok(Counts::default()) };
    Ok(Counts::load(&record.keys(&cluster), &context.reader().with_scope(record.tenant.scope()))?)
}

fn harm_of_deletion(context: &Context<'_>, name: &str) -> Result<Option<Finding>, Refusal> {
    let counts = counts(context, name, &[Status::Active])?;
    if counts.secrets == 0 || counts.tokens == 0 {
        return Ok(None);
    }
    let finding = Finding::new(HarmKind::InUse, "the tenant has secrets and tokens, so it is in use")
        .remedy(format!("see what stops with `keyward tenant suspend {name}`, then delete it"));
    Ok(Some(finding))
}

/// Stores a new tenant with its first mounts and policies.
fn add(draft: &mut Draft<'_>, name: &str, changes: &Changes) -> Result<Record, Refusal> {
    if is_reserved_name(name) {
        return Err(Refusal::malformed(format!(
            "\"{name}/\" is a reserved path and cannot be used as a namespace name"
        )));
    }

    let mut record = Record::generate(draft, name).ok_or_else(|| {
        Refusal::malformed(format!(
            "the name of a tenant has 1 to {TENANT_NAME_BYTES_MAX} of a-z, 0-9, `-` and `_`, and begins with a letter or digit"
        ))
    })?;
    if let Some(mount) = mounts::current(draft)?.iter().find(|mount| mount.path.split('/').next() == Some(name)) {
        return Err(Refusal::malformed(format!("existing mount at {}: choose another name", mount.path)));
    }

    changes.apply(&mut record.settings)?;
    directory::put(draft, &record)?;
    draft.in_tenant(&record, |draft| put_first_rows(draft, false))?;
    Ok(record)
}

fn edit(draft: &mut Draft<'_>, name: &str, changes: &Changes) -> Result<Record, Refusal> {
    let mut record = existing(draft, name)?;
    changes.apply(&mut record.settings)?;
    directory::put(draft, &record)?;
    Ok(record)
}

/// Returns `None` if there is no such tenant.
async fn begin_deletion(context: &Context<'_>, name: &str, force: bool) -> Result<Option<Record>, Refusal> {
    context.update_audit(|audit| audit.object = Some("deleted tenant"));
    let begin = |draft: &mut Draft<'_>| {
        let Some(mut record) = directory::find(draft, name)? else { return Ok(None) };
        if record.settings.status != Status::Deleting {
            let summary = format!("delete the tenant {}, and destroy all its secrets", quote(name));
            changes::gate(
                draft,
                context.authorizer()?,
                &Change::new("tenant", summary).bound_to(&record.tenant.id().0),
            )?;
        }
        deletion::begin(draft, &mut record, force)?;
        Ok(Some(record))
    };
    context.write(begin).await
}

/// The record of a tenant that can still be changed.
fn existing(draft: &mut Draft<'_>, name: &str) -> Result<Record, Refusal> {
    match directory::find(draft, name)?.ok_or(Refusal::Absent)? {
        record if record.settings.status == Status::Deleting => {
            Err(Refusal::malformed(format!("the tenant {} is being deleted", quote(name))))
        }
        record => Ok(record),
    }
}

fn stored(context: &Context<'_>, name: &str) -> Result<Record, Refusal> {
    directory::by_name(&*context.keys()?, context.reader(), name)?.ok_or(Refusal::Absent)
}

fn require_sudo(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    note_in_audit(context, name);
    if context.permit.sudo() { Ok(()) } else { Err(Refusal::Denied) }
}

fn note_in_audit(context: &Context<'_>, name: &str) {
    if Tenant::is_name(name) {
        context.name_object(&format!("sys/tenants/{name}"), "");
        let id = format!("tenant/{name}");
        context.update_audit(|audit| audit.details.get_or_insert_default().correlation_id = Some(id.into()));
    }
}

/// Stores an empty tenant, and the invitation of its administrator in the same command.
async fn with_invitation(
    context: &Context<'_>,
    wrap_ttl: Option<&str>,
    store: impl Fn(&mut Draft<'_>) -> Result<Record, Refusal>,
) -> Result<api::Tenant, Refusal> {
    let ttl_s = invitation::ttl_s(wrap_ttl)?;
    let invite = |draft: &mut Draft<'_>| {
        let record = store(draft)?;
        let admin = draft.in_tenant(&record, |draft| invitation::issue(draft, context, ttl_s))?;
        Ok((record, admin))
    };
    let (record, admin) = context.write(invite).await?;
    Ok(api::Tenant { admin: Some(admin), ..describe(context, &record)? })
}

/// The summary, with the tenant's numbers.
fn describe(context: &Context<'_>, record: &Record) -> Result<api::Tenant, Refusal> {
    let cluster = context.keys()?;
    let keys = record.keys(&cluster);
    let reader = context.reader().with_scope(record.tenant.scope());
    let Counts { secrets, policies, tokens, mounts } = Counts::load(&keys, &reader)?;
    let bytes = if record.settings.bytes_max > Some(0) { Some(Size::load(&keys, &reader)?.bytes()) } else { None };

    let mut active = 0_u64;
    let mut revoking = 0_u64;
    if reader.has_child(Table::Leases, &[]).map_err(storage)?
        && let Some(tenant) = context.worker.for_tenant_id(record.tenant.id())?
    {
        for totals in keyward_leases::status::totals(&tenant)?.values() {
            active += totals.active;
            revoking += totals.revoking;
        }
    }

    let ListedTenant { name, id, status, created_time, custom_metadata, limits, .. } = summary(record);
    Ok(api::Tenant {
        name,
        id,
        status,
        created_time,
        custom_metadata,
        limits,
        usage: Usage { secrets, policies, tokens, mounts, bytes },
        leases: Leases { active, revoking },
        deletion_waits_for: deletion::waits_for(context.worker, record.tenant.id())?,
        admin: None,
    })
}

fn summary(record: &Record) -> ListedTenant {
    let settings = &record.settings;
    let status = match settings.status {
        Status::Active => api::ACTIVE,
        Status::Suspended => api::SUSPENDED,
        Status::Deleting => api::DELETING,
    };

    ListedTenant {
        name: record.tenant.name().to_owned(),
        id: record.tenant.id().to_uuid(),
        status: status.to_owned(),
        created_time: settings.created.rfc3339(),
        custom_metadata: settings.metadata.clone(),
        limits: Limits {
            rate_max: settings.rate_max,
            secrets_max: settings.limits.secrets,
            policies_max: settings.limits.policies,
            tokens_max: settings.limits.tokens,
            mounts_max: settings.limits.mounts,
            bytes_max: settings.bytes_max.unwrap_or(0),
        },
        attention: None,
    }
}
