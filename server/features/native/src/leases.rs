//! The leases API: `/v1/leases…`. Callers get database accounts, and read, renew and revoke their own leases.

mod engines;
mod output;
pub(super) mod role;

use std::sync::Arc;

use keyward_api::leases::{self as api, LeasePage, RevokedLease};
use keyward_api::routes::leases as routes;
use keyward_cedar::Action;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::SecretsLease;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, ScopeRule};
use keyward_core::request::input::{INVALID_AFTER, invalid, page_size};
use keyward_core::tables::engine::MountPoint;
use keyward_leases::{Lease, Mode, RenewError, State};
use keyward_model::event::{EventKind, Ulid};
use keyward_wire::response::ApiResponse;

/// The leases API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "leases",
    family: RouteFamily::Leases,
    mount_point: MountPoint::Fixed("leases/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "leases.list",
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..READ.serving(&routes::LIST_LEASES)
    },
    Endpoint {
        name: "leases.issue",
        credential: Some(&credential::LEASE),
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsLease]),
        family: Some(RouteFamily::Credentials),
        handler: Handler::Call(role::parse_issue),
        ..Endpoint::WRITE.serving(&routes::ISSUE_LEASE)
    },
    Endpoint { name: "leases.read", handler: Handler::Sync(show), ..READ.serving(&routes::GET_LEASE) },
    Endpoint {
        name: "leases.renew",
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::LeaseRenewed, "renew_lease", "database"),
        handler: Handler::Async(|context, id| Box::pin(renew(context, id))),
        ..Endpoint::WRITE.serving(&routes::RENEW_LEASE)
    },
    Endpoint {
        name: "leases.revoke",
        is_essential: true,
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsLease]),
        guard: Guard::Authenticated,
        audit: AuditSpec::new(EventKind::LeaseRevoked, "revoke_lease", "database"),
        handler: Handler::Async(|context, id| Box::pin(revoke(context, id))),
        ..Endpoint::WRITE.serving(&routes::REVOKE_LEASE)
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsLease]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::SysRead, "read", "leases"),
    ..Endpoint::READ
};

const NOT_FOUND: Refusal = Refusal::Problem(Problem::LEASE_NOT_FOUND);

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = context.input(&routes::LIST_LEASES)?;
    let limit = page_size(query.limit)?;
    let cursor = |text| Ulid::parse(text).ok_or_else(|| invalid(INVALID_AFTER));
    let after = query.after.as_deref().map(cursor).transpose()?;
    let mounts = Arc::clone(&context.worker.tables()?.mounts);
    let prefix = query.prefix.as_deref();

    let is_listed = |lease: &Lease| {
        !matches!(lease.state, State::Pending { .. })
            && prefix.is_none_or(|prefix| output::uri(&mounts, lease).is_some_and(|uri| uri.starts_with(prefix)))
            && lease.is_own(context).unwrap_or(false)
    };
    let (found, next) = keyward_leases::select(context.worker, after, limit, is_listed).await?;
    let now = context.worker.app.barrier.effective_now();
    let leases: Vec<_> = found.iter().map(|lease| output::lease(&mounts, lease, now)).collect();
    let next = next.map(|id| String::from_utf8_lossy(&id.text()).into_owned());
    respond(&routes::LIST_LEASES, &LeasePage { leases, next })
}

fn show(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    context.input(&routes::GET_LEASE)?;
    let (lease, true) = find(context, id)? else { return Err(NOT_FOUND) };
    respond(&routes::GET_LEASE, &describe(context, &lease)?)
}

async fn renew(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let ttl_s = ttl_seconds(context.input(&routes::RENEW_LEASE)?.ttl_seconds)?;
    let (lease, true) = find(context, id)? else { return Err(NOT_FOUND) };
    authorize(context, &lease, Action::RenewLease, true)?;

    let now = context.worker.app.barrier.effective_now();
    let is_shortened = ttl_s > 0 && now.plus_seconds(ttl_s) <= lease.max_expires;

    // Expiry times are rounded to seconds.
    if lease.is_live(now) && lease.renewable && lease.expires.plus_seconds(1) > lease.max_expires && !is_shortened {
        return Err(Refusal::Problem(Problem::LEASE_MAX_TTL));
    }

    let terms = keyward_leases::renew(context, &lease, ttl_s).await.map_err(RenewError::for_native)?;
    respond(&routes::RENEW_LEASE, &describe(context, &terms.lease)?)
}

/// Responds with 202 if the lease has ended but its account still exists.
async fn revoke(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    context.input(&routes::REVOKE_LEASE)?;

    let (lease, is_own) = find(context, id)?;
    match authorize(context, &lease, Action::RevokeLease, is_own) {
        Err(refusal) if !is_own && refusal.is_denial() => return Err(NOT_FOUND),
        result => result?,
    }

    let outcome = keyward_leases::revoke(context, &lease, Mode::Sync).await?;
    let (status, state) = match outcome.unrevoked {
        None => (200, "revoked"),
        Some(_) => (202, "revoking"),
    };
    let body = RevokedLease {
        lease_id: lease.name(),
        state: state.into(),
        valid_until: outcome.valid_until.map(|until| until.rfc3339()),
        warnings: outcome.valid_until.map(|_| outcome.warnings()),
    };
    Ok(ApiResponse { status, ..respond(&routes::REVOKE_LEASE, &body)? })
}

/// Looks up a lease, and whether it is the caller's.
fn find(context: &Context<'_>, id: &str) -> Result<(Lease, bool), Refusal> {
    let lease = keyward_leases::find_native(context.worker, id)?.ok_or(NOT_FOUND)?;
    let is_own = lease.is_own(context)?;
    Ok((lease, is_own))
}

fn authorize(context: &Context<'_>, lease: &Lease, action: Action, is_own: bool) -> Result<(), Refusal> {
    let access = lease.access(context.worker, action)?;
    context.authorizer()?.authorize_lease(&access, &lease.id, is_own, context.permit.sender())
}

fn describe(context: &Context<'_>, lease: &Lease) -> Result<api::Lease, Refusal> {
    let now = context.worker.app.barrier.effective_now();
    Ok(output::lease(&context.worker.tables()?.mounts, lease, now))
}

/// Parses the requested TTL; 0 if there is none.
fn ttl_seconds(given: Option<u64>) -> Result<i64, Refusal> {
    let Some(given) = given else { return Ok(0) };
    let seconds = u32::try_from(given).ok().filter(|seconds| *seconds > 0);
    seconds.map(i64::from).ok_or_else(|| invalid("`ttl_seconds` must be a number from 1 to 4294967295"))
}
