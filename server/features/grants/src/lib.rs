//! The grants API: `/v1/grants…`. Callers create, read and revoke their own grants; administrators can also read and
//! revoke those of others.

pub mod access;
mod cascade;
mod input;
pub mod output;

use std::borrow::Cow;

use keyward_api::grants::{DeniedGrant, GrantPage, IssuedGrant, IssuedGrants, Revoked};
use keyward_api::routes::grants::{
    GET_GRANT, ISSUE_GRANT, ISSUE_GRANTS, LIST_GRANTS, RENEW_GRANT, REVOKE_GRANT, REVOKE_GRANTS,
};
use keyward_core::authorization::lease::Requester;
use keyward_core::error::{NoDecision, Problem, Refusal};
use keyward_core::identity::scopes::Scope::{SecretsAdmin, SecretsLease, SecretsRead, SecretsUse};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, ScopeRule};
use keyward_core::pipeline::grants::issue::{GrantParams, Uses};
use keyward_core::pipeline::grants::{OpenedGrant, audit, issue, revoke, rows};
use keyward_core::request::input::{INVALID_AFTER, invalid, page_size};
use keyward_core::tables::engine::MountPoint;
use keyward_leases::Selector;
use keyward_model::event::{EventKind, EventOutcome, Ulid};
use keyward_policy::grant::{Grant, GrantStatus};
use keyward_policy::{AclRequest, Operation};
use keyward_wire::response::ApiResponse;

/// The ACL path that allows reading and revoking other callers' grants. Requires `sudo`.
const ADMIN_PATH: &str = "sys/authz/grants";

/// The grants API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "grants",
    family: RouteFamily::Grants,
    mount_point: MountPoint::Fixed("grants/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "grants.list", handler: Handler::Sync(|context, _| list(context)), ..READ.serving(&LIST_GRANTS) },
    Endpoint {
        name: "grants.create",
        first_secret: Some(input::first_secret),
        handler: Handler::Async(|context, _| Box::pin(create(context))),
        ..ISSUE.serving(&ISSUE_GRANT)
    },
    Endpoint {
        name: "grants.batch",
        first_secret: Some(input::first_secret),
        handler: Handler::Async(|context, _| Box::pin(batch(context))),
        ..ISSUE.serving(&ISSUE_GRANTS)
    },
    Endpoint {
        name: "grants.revoke",
        handler: Handler::Async(|context, _| Box::pin(revoke(context))),
        ..REVOKE.serving(&REVOKE_GRANTS)
    },
    Endpoint { name: "grants.read", handler: Handler::Sync(show), ..READ.serving(&GET_GRANT) },
    Endpoint {
        name: "grants.delete",
        handler: Handler::Async(|context, id| Box::pin(delete(context, id))),
        ..REVOKE.serving(&REVOKE_GRANT)
    },
    Endpoint {
        name: "grants.renew",
        handler: Handler::Async(|context, id| Box::pin(renew(context, id))),
        ..ISSUE.serving(&RENEW_GRANT)
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease, SecretsAdmin]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::SysRead, "read", "grants"),
    ..Endpoint::READ
};
const ISSUE: Endpoint = Endpoint {
    credential: Some(&credential::GRANT),
    effect: Effect::Neutral,
    scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsUse, SecretsLease]),
    audit: AuditSpec::new(EventKind::GrantIssued, "read", "grants"),
    guard: Guard::Authenticated,
    ..Endpoint::WRITE
};
const REVOKE: Endpoint = Endpoint {
    is_essential: true,
    effect: Effect::Neutral,
    scopes: READ.scopes,
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::GrantRevoked, "revoke", "grants"),
    ..Endpoint::WRITE
};

async fn create(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let body = context.input(&ISSUE_GRANT)?;
    input::check_binding(context, body.cnf.as_ref())?;
    let wanted = input::single(context, &body)?;
    let jti = input::jti(body.jti.as_deref())?;
    respond(&ISSUE_GRANT, &issue_one(context, wanted, jti.as_deref(), None).await?)
}

/// Issues one grant, audited in the request's own record. `renews` is the row key of the grant that it replaces.
async fn issue_one(
    context: &Context<'_>,
    wanted: GrantParams,
    jti: Option<&str>,
    renews: Option<&[u8; 32]>,
) -> Result<IssuedGrant, Refusal> {
    let mut audit_context = context.audit().borrow().clone();
    let authorized = issue::approve(context, wanted, &mut audit_context);
    context.update_audit(|own| own.copy_resource_from(audit_context));
    let issued = issue::write(context, vec![authorized?], jti, renews).await?;
    let keys = context.keys()?;
    let issued = issued.first().ok_or_else(|| Refusal::internal("the grant just written is missing"))?;
    Ok(output::issued(&keys, issued))
}

/// Issues a batch of grants, with one audit record per item. If the whole batch is rejected, the request's record names
/// no secret.
async fn batch(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let body = context.input(&ISSUE_GRANTS)?;
    input::check_binding(context, body.cnf.as_ref())?;
    let items = input::items(context, &body)?;
    let jti = input::jti(body.jti.as_deref())?;

    let mut authorized = Vec::new();
    let mut indexes = Vec::new();
    let mut denied = Vec::new();
    let mut missing = false;
    context.update_audit(|audit_context| {
        audit_context.details.get_or_insert_default().purpose_of_use = body.purpose.map(Cow::Owned)
    });
    let mut denial_records = Vec::new();

    for (index, (wanted, required)) in items.into_iter().enumerate() {
        let mut audit_context = context.audit().borrow().clone();
        match issue::approve(context, wanted, &mut audit_context) {
            Ok(one) => {
                authorized.push(one);
                indexes.push(index);
            }
            Err(refusal) if refusal.is_item_error() => {
                missing |= required;
                denied.push(refusal.for_item(index));
                denial_records.push(context.worker.record(
                    &audit_context,
                    EventOutcome::Deny,
                    Some(refusal.parts().code),
                ));
            }
            // The other items add their questions to the same batch.
            Err(Refusal::NoDecision(NoDecision::Pending)) => {}
            Err(refusal) => return Err(refusal),
        }
    }

    // Awaited together, so that they share one flush.
    for record in denial_records {
        record.await?;
    }

    // A question that is still open is no denial, so nothing is issued or refused until all are answered.
    context.request.check_answered()?;
    if missing || authorized.is_empty() {
        return Err(Refusal::Items(Problem::ACCESS_DENIED, denied));
    }

    let issued = issue::write(context, authorized, jti.as_deref(), None).await?;

    let keys = context.keys()?;
    let batch_id = issued.first().and_then(|issued| issued.grant.batch.clone()).unwrap_or_default();
    let grants: Vec<_> = indexes
        .into_iter()
        .zip(&issued)
        .map(|(index, issued)| IssuedGrant { index: Some(index), ..output::issued(&keys, issued) })
        .collect();
    let denied: Vec<_> =
        denied.iter().map(|item| DeniedGrant { index: item.index, code: item.problem.code.into() }).collect();
    respond(&ISSUE_GRANTS, &IssuedGrants { batch_id, grants, denied })
}

fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let query = context.input(&LIST_GRANTS)?;
    let limit = page_size(query.limit)?;
    let after = query.after.map(|id| output::cursor(&id).ok_or_else(|| invalid(INVALID_AFTER))).transpose()?;

    let all = query.all == Some(true);
    if all && !is_grant_admin(context)? {
        return Err(Refusal::Denied);
    }

    let holder = rows::holder(context.session()?);
    let holder = if all { None } else { Some(&holder) };
    let (found, last) = context.worker.grants_of(holder, after.as_deref(), limit)?;
    let next = last.map(|key| output::next(&key));

    let now = context.worker.app.barrier.effective_now();
    let prefix = query.prefix.unwrap_or_default();

    // The prefix is applied to the page that was read, so a page can be empty and still have a `next`.
    let matching = found.iter().filter(|(_, grant)| grant.uri.starts_with(&prefix));
    let grants = matching.map(|(_, grant)| output::describe(grant, now)).collect();
    respond(&LIST_GRANTS, &GrantPage { grants, next })
}

fn show(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    context.input(&GET_GRANT)?;
    let found = find_grant(context, id)?;
    respond(&GET_GRANT, &output::describe(&found.grant, context.worker.app.barrier.effective_now()))
}

async fn delete(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let cascades = context.input(&REVOKE_GRANT)?.cascade == Some(true);

    let found = find_grant(context, id);
    if let Ok(found) = &found {
        revoke::revoke_rows(context, &[found.key]).await?;
    }

    // The grant is revoked before its leases end, so that no further lease becomes active.
    if let Some(id) = parse_id(id)
        && cascades
        && matches!(found, Ok(_) | Err(Refusal::Problem(Problem::GRANT_NOT_FOUND)))
    {
        let session = context.session()?;
        let is_admin = is_grant_admin(context)?;
        let is_selected = |requester: &Requester| {
            requester.grant.as_ref().is_some_and(|grant| grant.id == id) && (is_admin || requester.is(session))
        };
        // A lease may outlive the row of its grant.
        if cascade::end_leases(context, &Selector::Grant(id), is_admin, is_selected).await? > 0 {
            return respond(&REVOKE_GRANT, &());
        }
    }

    found.and_then(|_| respond(&REVOKE_GRANT, &()))
}

async fn revoke(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let own = rows::holder(context.session()?);
    let request = context.input(&REVOKE_GRANTS)?;
    request.reason.as_deref().map_or(Ok(()), input::check_reason)?;

    let is_admin = is_grant_admin(context)?;
    let all = request.selector.tenant_all == Some(true);
    let mut selector = input::selector(context, request.selector, is_admin)?;
    let cascades = request.cascade.unwrap_or(all || selector.holder.is_some());

    // Any other caller's selector is limited to that caller's own grants.
    if !is_admin {
        if all || selector.holder.is_some_and(|holder| holder != own) {
            return Err(Refusal::Denied);
        }
        selector.holder = Some(own);
    }

    let revoked = revoke::revoke(context, &selector).await?;
    // Audit records hold no free text.
    if revoked > 0
        && let Some(reason) = request.reason
    {
        tracing::info!(request_id = %context.request.id.to_uuid(), revoked, ?reason, "grants were revoked");
    }

    // The grants are revoked before their leases end, so that no further lease becomes active.
    let leases = if cascades {
        let is_selected = |requester: &Requester| selector.matches_lease(requester);
        cascade::end_leases(context, &Selector::Grants(selector.clone()), is_admin, is_selected).await?
    } else {
        0
    };

    respond(&REVOKE_GRANTS, &Revoked { revoked, leases: (leases > 0).then_some(leases as u64) })
}

/// Replaces a renewable grant with a new one, authorized from scratch and within the old grant's limits.
async fn renew(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    context.input(&RENEW_GRANT)?;
    let found = find_grant(context, id)?;
    let grant: &Grant = &found.grant;
    let now = context.worker.app.barrier.effective_now();

    // An administrator finds any grant, but only its holder with the bound key may renew it.
    if !rows::is_holder(context.session()?, &grant.holder) || !context.permit.sender().satisfies_binding(grant) {
        return Err(Refusal::Problem(Problem::GRANT_SUBJECT_MISMATCH));
    }
    if !grant.renewable || grant.status(now) == GrantStatus::Revoked {
        return Err(Refusal::Problem(Problem::GRANT_NOT_RENEWABLE));
    }

    let wanted = GrantParams {
        uri: input::uri(&grant.uri)?,
        action: input::action(&grant.action)?,
        destination: grant.destination.clone(),
        purpose: grant.purpose.clone(),
        ttl_s: u32::try_from(grant.ttl_s()).ok(),
        uses: grant.max_uses.map_or(Uses::Unlimited, Uses::Count),
        workflow_run: grant.workflow_run.clone(),
        workflow_node: grant.workflow_node.clone(),
        batch: None,
        approval: None,
    };
    respond(&RENEW_GRANT, &issue_one(context, wanted, None, Some(&found.key)).await?)
}

/// Looks up a grant by id and adds it to the request's audit record. Callers other than its holder or an administrator
/// get "not found".
fn find_grant(context: &Context<'_>, id: &str) -> Result<std::sync::Arc<OpenedGrant>, Refusal> {
    let session = context.session()?;
    let found = parse_id(id).map(|id| context.worker.grant_by_id(id)).transpose()?.flatten();
    let found = match found {
        Some(found) if rows::is_holder(session, &found.grant.holder) || is_grant_admin(context)? => found,
        _ => return Err(Refusal::Problem(Problem::GRANT_NOT_FOUND)),
    };
    let keys = context.keys()?;
    context.update_audit(|audit_context| audit::add_grant(audit_context, &keys, &found.grant));
    Ok(found)
}

fn parse_id(id: &str) -> Option<Ulid> {
    id.strip_prefix("gr_").and_then(Ulid::parse)
}

/// Whether the caller may see and revoke the grants of others.
fn is_grant_admin(context: &Context<'_>) -> Result<bool, Refusal> {
    let rights = context.rights()?;
    let ask = AclRequest { operation: Operation::Update, path: ADMIN_PATH, parameters: None, wrap_ttl: None };
    let verdict = rights.decide(&ask);
    Ok(verdict.allowed && verdict.sudo && rights.has_scope(SecretsAdmin))
}
