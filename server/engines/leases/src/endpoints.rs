//! `sys/leases`: the leases of credentials and of tokens.

mod queue;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::error::Code;
use keyward_api::leases::LeaseLookup;
use keyward_cedar::Action;
use keyward_core::authorization::lease::LeaseAccess;
use keyward_core::error::Refusal;
use keyward_core::identity::lease_orders::Selector;
use keyward_core::identity::scopes::Scope::SecretsLease;
use keyward_core::identity::token::{self, Session};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, SYS_READ, Safeguard, ScopeRule};
use keyward_core::pipeline::listing;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;
use keyward_policy::{AclRequest, Operation};
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use crate::ids;
use crate::lease::Lease;
use crate::renew::RenewError;
use crate::revoke::{Mode, revoke_all};
use crate::rows;
use crate::status::Entry;

/// The lease endpoints. Those without `leases/` are Vault's older paths.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.leases.lookup",
        pattern: "leases/lookup",
        verb: "read",
        fields: &[Field::text("lease_id")],
        handler: Handler::Sync(lookup),
        ..QUERY
    },
    Endpoint {
        name: "sys.leases.list",
        pattern: "leases/lookup/**",
        verbs: &[Operation::List],
        handler: Handler::Async(|context, prefix| Box::pin(list(context, prefix))),
        ..QUERY
    },
    Endpoint { name: "sys.leases.renew", pattern: "leases/renew", ..RENEW },
    Endpoint { name: "sys.leases.renew.id", pattern: "leases/renew/**", ..RENEW },
    Endpoint { name: "sys.leases.revoke", pattern: "leases/revoke", ..REVOKE },
    Endpoint { name: "sys.leases.revoke.id", pattern: "leases/revoke/**", ..REVOKE },
    Endpoint { name: "sys.leases.revoke-prefix", pattern: "leases/revoke-prefix/**", ..REVOKE_PREFIX },
    Endpoint { name: "sys.leases.revoke-force", pattern: "leases/revoke-force/**", ..REVOKE_FORCE },
    Endpoint { name: "sys.renew", pattern: "renew", ..RENEW },
    Endpoint { name: "sys.renew.id", pattern: "renew/**", ..RENEW },
    Endpoint { name: "sys.revoke", pattern: "revoke", ..REVOKE },
    Endpoint { name: "sys.revoke.id", pattern: "revoke/**", ..REVOKE },
    Endpoint { name: "sys.revoke-prefix", pattern: "revoke-prefix/**", ..REVOKE_PREFIX },
    Endpoint { name: "sys.revoke-force", pattern: "revoke-force/**", ..REVOKE_FORCE },
    Endpoint {
        name: "sys.leases.count",
        pattern: "leases/count",
        handler: Handler::Async(|context, _| Box::pin(queue::count(context))),
        ..READ
    },
    Endpoint {
        name: "sys.leases",
        pattern: "leases",
        handler: Handler::Async(|context, _| Box::pin(queue::list(context))),
        ..READ
    },
];

const READ: Endpoint =
    Endpoint { scopes: ScopeRule::AnyOf(&[SecretsLease]), family: Some(RouteFamily::Leases), ..SYS_READ };
const QUERY: Endpoint = Endpoint { verbs: &[Operation::Update], audit: AuditSpec::system("lease"), ..READ };
const RENEW: Endpoint = Endpoint {
    effect: Effect::Neutral,
    fields: &[Field::text("lease_id"), Field::duration("increment")],
    scopes: ScopeRule::AnyOf(&[SecretsLease]),
    family: Some(RouteFamily::Leases),
    audit: AuditSpec::system("lease"),
    lease: Some(|worker, params, id| access(worker, params, id, Action::RenewLease)),
    handler: Handler::Async(|context, id| Box::pin(renew(context, id))),
    ..Endpoint::WRITE
};
const REVOKE: Endpoint = Endpoint {
    is_essential: true,
    fields: &[Field::text("lease_id"), Field::bool("sync")],
    audit: AuditSpec { object: Some("lease"), ..AuditSpec::new(EventKind::TokenRevoked, "revoke", "token") },
    lease: Some(|worker, params, id| access(worker, params, id, Action::RevokeLease)),
    handler: Handler::Async(|context, id| Box::pin(revoke(context, id))),
    ..RENEW
};
const REVOKE_PREFIX: Endpoint = Endpoint {
    verb: "revoke_prefix",
    fields: &[Field::bool("sync")],
    lease: None,
    handler: Handler::Async(|context, prefix| {
        Box::pin(async move { revoke_prefix(context, prefix, mode(context)?).await })
    }),
    ..REVOKE
};
const REVOKE_FORCE: Endpoint = Endpoint {
    effect: Effect::Widens(Safeguard::Policy),
    verb: "revoke_force",
    handler: Handler::Async(|context, prefix| Box::pin(revoke_prefix(context, prefix, Mode::Force))),
    ..REVOKE_PREFIX
};

/// The lease that a request names.
enum Found {
    Credential(Box<Lease>),
    Token(String, Arc<Session>),
}

/// An ID in the path takes precedence, because the policy check applied to it.
fn requested_id(params: &Params<'_>, in_path: &str) -> Result<String, Refusal> {
    let id = if in_path.is_empty() { params.text("lease_id")? } else { in_path.into() };
    if id.is_empty() { Err(Refusal::malformed("lease_id must be specified")) } else { Ok(id.into_owned()) }
}

fn is_native(id: &str) -> bool {
    id.starts_with("ls_") && !id.contains('/')
}

fn find_credential(worker: &Worker, id: &str) -> Result<Option<Lease>, Refusal> {
    if is_native(id) { rows::find_native(worker, id) } else { rows::find(worker, id) }
}

/// Finds the lease for the enforcement point, which applies the rules about its role.
fn access(worker: &Worker, params: &Params<'_>, in_path: &str, action: Action) -> Result<Option<LeaseAccess>, Refusal> {
    let Ok(id) = requested_id(params, in_path) else { return Ok(None) };
    find_credential(worker, &id)?.map(|lease| lease.access(worker, action)).transpose()
}

fn find(context: &Context<'_>, in_path: &str) -> Result<Option<Found>, Refusal> {
    let id = requested_id(context.params, in_path)?;
    if let Some(session) = tokens::find(context, &id)?
        && context.worker.session_by_key(&session.key)?.is_some()
    {
        return Ok(Some(Found::Token(id, session)));
    }
    let lease = find_credential(context.worker, &id)?;

    // A native ID is no secret, so it works only for the holder, and for callers who could list the other ID.
    if let Some(lease) = &lease
        && is_native(&id)
        && !lease.is_own(context)?
        && !may_name_by_native_id(context, in_path, &lease.id)?
    {
        return Err(Refusal::Denied);
    }

    Ok(lease.map(|lease| Found::Credential(Box::new(lease))))
}

/// Whether the caller could learn `id`, and no policy would reject this request if it had that ID.
fn may_name_by_native_id(context: &Context<'_>, in_path: &str, id: &str) -> Result<bool, Refusal> {
    let route = context.request.path.strip_suffix(in_path).unwrap_or(&context.request.path);
    let path = if in_path.is_empty() { route.to_owned() } else { format!("{route}{id}") };
    let body: Map<String, Value> = Map::from_iter([("lease_id".to_owned(), Value::from(id))]);
    let request = AclRequest { operation: Operation::Update, path: &path, parameters: Some(&body), wrap_ttl: None };
    let rights = context.rights()?;
    let is_rejected = rights.grants_or_denies(Operation::Update, &path) && !rights.acl(&request).allowed;
    Ok(!is_rejected && context.authorizer()?.may_list_lease(id)?)
}

fn lookup(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let now = context.worker.app.barrier.effective_now();
    let data = match find(context, "")?.ok_or(Refusal::malformed_as(Code::LEASE_NOT_FOUND, "invalid lease"))? {
        Found::Token(id, session) => tokens::describe(context, id, &session.token, now)?,
        Found::Credential(lease) => LeaseLookup {
            expire_time: Some(lease.expires.rfc3339()),
            holder: None,
            id: lease.id.clone(),
            issue_time: Some(lease.issued.rfc3339()),
            last_renewal: lease.renewed.map(Timestamp::rfc3339),
            path: lease.path().to_owned(),
            renewable: lease.renewable && lease.is_live(now),
            revoke_error: Entry::of(context.worker, &lease)?.and_then(|entry| entry.error),
            ttl: lease.ttl_s(now),
        },
    };
    Ok(ApiResponse::data(&json!(data)))
}

/// Any token may call this endpoint, so, as in Vault, it does not renew tokens.
async fn renew(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let increment_s = context.params.duration("increment")?.unwrap_or(0);
    let lease = match find(context, id)? {
        None => return Err(RenewError::NotFound.for_vault()),
        Some(Found::Token(_, session)) if !session.token.renewable => return Err(RenewError::NotRenewable.for_vault()),
        Some(Found::Token(..)) => return Err(Refusal::malformed("tokens cannot be renewed through this endpoint")),
        Some(Found::Credential(lease)) => lease,
    };
    let terms = crate::renew(context, &lease, increment_s).await.map_err(RenewError::for_vault)?;
    Ok(terms.add_to(ApiResponse::ok_empty()))
}

async fn revoke(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let mode = mode(context)?;
    // An expired token is revoked too, because the clock may be ahead.
    if let Some(session) = tokens::find(context, &requested_id(context.params, id)?)? {
        let end = |draft: &mut Draft<'_>| token::revoke_tree(draft, &session.key);
        let warnings = crate::irrevocable::of_owner(context.worker, &session.key, true);
        return context.write_with_response(end, |()| Ok(revoked(mode).and_warn(warnings.clone()))).await;
    }
    let Some(Found::Credential(lease)) = find(context, id)? else { return Ok(revoked(mode)) };
    let outcome = crate::revoke(context, &lease, mode).await?;
    outcome.unrevoked.as_ref().map_or(Ok(revoked(mode).and_warn(outcome.warnings())), |left| Err(left.for_vault()))
}

async fn revoke_prefix(context: &Context<'_>, prefix: &str, mode: Mode) -> Result<ApiResponse, Refusal> {
    let warnings = tokens::revoke_prefix(context, prefix).await?;

    // No credential has a lease below an auth method.
    if prefix.split('/').next() == Some("auth") {
        return Ok(revoked(mode).and_warn(warnings));
    }

    context.update_audit(|audit| audit.set(EventKind::SysConfig, "revoke_lease", "system"));
    let outcome = revoke_all(context, &Selector::Prefix(prefix.to_owned()), mode).await?;
    if let Some(left) = &outcome.unrevoked {
        if mode != Mode::Force {
            return Err(left.for_vault());
        }
        tracing::warn!(
            leases = left.count,
            error = left.cause,
            "leases were removed by force; their credentials may remain"
        );
    }
    Ok(revoked(mode).and_warn(outcome.warnings()))
}

fn mode(context: &Context<'_>) -> Result<Mode, Refusal> {
    Ok(if context.params.bool("sync")? == Some(false) { Mode::Queue } else { Mode::Sync })
}

fn revoked(mode: Mode) -> ApiResponse {
    ApiResponse::empty(if mode == Mode::Queue { 202 } else { 204 })
}

async fn list(context: &Context<'_>, folder: &str) -> Result<ApiResponse, Refusal> {
    let mut names = BTreeSet::new();
    let mut add = |id: &str| {
        names.extend(id.strip_prefix(folder).and_then(|rest| rest.split_inclusive('/').next()).map(str::to_owned));
    };
    tokens::list(context, folder, &mut add).await?;

    if !folder.starts_with("auth/") {
        ids::for_each(context.worker, add).await?;
    }
    listing::response(context, names.into_iter().collect())
}
