//! `sys/leases`: token leases, organised by the path that issued them.
//!
//! A token's lease has no row of its own. Its ID is the token's path and row key, so it adds no cost to a login. In
//! exchange, listing and prefix revocation scan all tokens, one page at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::{Session, Token};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Handler};
use keyward_core::pipeline::listing;
use keyward_core::tables::mounts::MountTable;
use keyward_model::event::EventKind;
use keyward_model::{Table, Timestamp};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use crate::token::tidy;

/// Number of tokens read before yielding to other requests, and the maximum that one command revokes.
const PAGE_ROWS: usize = 128;

/// The lease endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.leases.lookup", pattern: "leases/lookup", handler: Handler::Sync(lookup), ..QUERY },
    Endpoint {
        name: "sys.leases.list",
        pattern: "leases/lookup/**",
        verbs: &[Operation::List],
        handler: Handler::Async(|context, prefix| Box::pin(list(context, prefix))),
        ..QUERY
    },
    Endpoint { name: "sys.leases.renew", pattern: "leases/renew", handler: Handler::Sync(renew), ..QUERY },
    Endpoint { name: "sys.leases.renew.id", pattern: "leases/renew/**", handler: Handler::Sync(renew), ..QUERY },
    Endpoint { name: "sys.leases.revoke", pattern: "leases/revoke", ..REVOKE },
    Endpoint { name: "sys.leases.revoke.id", pattern: "leases/revoke/**", ..REVOKE },
    Endpoint { name: "sys.leases.revoke-prefix", pattern: "leases/revoke-prefix/**", ..REVOKE_PREFIX },
    Endpoint { name: "sys.leases.revoke-force", pattern: "leases/revoke-force/**", ..REVOKE_PREFIX },
    // Vault's older path, which node-vault uses.
    Endpoint { name: "sys.revoke-prefix", pattern: "revoke-prefix/**", ..REVOKE_PREFIX },
    Endpoint {
        name: "sys.leases.tidy",
        pattern: "leases/tidy",
        handler: Handler::Async(|context, _| Box::pin(tidy(context))),
        ..keyward_core::pipeline::endpoint::SYS_WRITE
    },
    Endpoint {
        name: "sys.leases.count",
        pattern: "leases/count",
        handler: Handler::Sync(|context, _| irrevocable(context, &json!({ "counts": {}, "lease_count": 0 }))),
        ..keyward_core::pipeline::endpoint::SYS_READ
    },
    Endpoint {
        name: "sys.leases",
        pattern: "leases",
        handler: Handler::Sync(|context, _| irrevocable(context, &json!({ "lease_count": 0, "leases": [] }))),
        ..keyward_core::pipeline::endpoint::SYS_READ
    },
];

const QUERY: Endpoint = Endpoint { audit: AuditSpec::system("lease"), ..keyward_core::pipeline::endpoint::SYS_QUERY };
const REVOKE: Endpoint = Endpoint {
    audit: AuditSpec { object: Some("lease"), ..AuditSpec::new(EventKind::TokenRevoked, "revoke", "token") },
    handler: Handler::Async(|context, id| Box::pin(revoke(context, id))),
    ..Endpoint::WRITE
};
const REVOKE_PREFIX: Endpoint =
    Endpoint { handler: Handler::Async(|context, prefix| Box::pin(revoke_prefix(context, prefix))), ..REVOKE };

struct Lease {
    id: String,
    token: [u8; 32],
}

/// Returns a token's lease ID, or `None` for root tokens from init or root generation, which have no lease.
///
/// A prefix must match every token of a user or an auth method, so the ID uses the mount's current path and the user's
/// canonical name.
fn lease_id(mounts: &MountTable, key: &[u8; 32], token: &Token) -> Option<String> {
    token.issued?;
    let mut path = token.path.trim_end_matches('/').to_owned();
    if let Some(login) = &token.login
        && let Some(mount) = mounts.iter().find(|mount| mount.id == login.mount)
    {
        let rest = match path.rsplit_once("/login/") {
            Some((_, name)) if name.eq_ignore_ascii_case(&login.alias) => format!("login/{}", login.alias),
            _ => path.strip_prefix(&mount.path).unwrap_or("login").to_owned(),
        };
        path = format!("{}{rest}", mount.path);
    }
    Some(format!("{path}/h{}", hex::encode(key)))
}

/// Finds the lease ID and valid token that the request names. An ID in the path takes precedence, because the policy
/// check applied to it.
fn find(context: &Context<'_>, in_path: &str) -> Result<Option<(String, Arc<Session>)>, Refusal> {
    let id = if in_path.is_empty() { context.params.string("lease_id")?.unwrap_or_default() } else { in_path.into() };
    if id.is_empty() {
        return Err(Refusal::malformed("lease_id must be specified"));
    }
    let key = id.rsplit_once("/h").and_then(|(_, key)| <[u8; 32]>::try_from(hex::decode(key).ok()?).ok());
    let Some(session) = key.map(|key| context.worker.session_by_key(&key)).transpose()?.flatten() else {
        return Ok(None);
    };
    let actual = lease_id(&context.worker.tables()?.mounts, &session.key, &session.token);
    Ok(actual.filter(|actual| *actual == id).map(|id| (id, session)))
}

fn lookup(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let (id, session) = find(context, "")?.ok_or(Refusal::malformed("invalid lease"))?;
    let token = &session.token;
    Ok(ApiResponse::data(&json!({
        "expire_time": token.expires.map(Timestamp::rfc3339),
        "id": id,
        "issue_time": token.issued.map(Timestamp::rfc3339),
        "last_renewal": token.renewed.map(Timestamp::rfc3339),
        "path": token.path,
        "renewable": token.renewable,
        "ttl": token.ttl_left_s(context.worker.app.barrier.effective_now()),
    })))
}

/// Always fails. Any token may call this endpoint, so, as in Vault, it does not renew tokens.
fn renew(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    Err(Refusal::malformed(match find(context, id)? {
        None => "lease not found",
        Some((_, session)) if !session.token.renewable => "lease is not renewable",
        Some(_) => "tokens cannot be renewed through this endpoint",
    }))
}

async fn revoke(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let status = revoked_status(context)?;
    let Some((_, session)) = find(context, id)? else { return Ok(ApiResponse::empty(status)) };
    context
        .write_with_response(|draft| token::revoke_tree(draft, &session.key), |()| Ok(ApiResponse::empty(status)))
        .await
}

async fn revoke_prefix(context: &Context<'_>, prefix: &str) -> Result<ApiResponse, Refusal> {
    let (status, folder, mut after) = (revoked_status(context)?, format!("{prefix}/"), None);
    while let Some(mut leases) = next_page(context, &mut after).await? {
        leases.retain(|lease| lease.id == prefix || lease.id.starts_with(&folder));
        if !leases.is_empty() {
            let end =
                |draft: &mut Draft<'_>| leases.iter().try_for_each(|lease| token::revoke_tree(draft, &lease.token));
            context.write_step(end).await?;
        }
    }
    Ok(ApiResponse::empty(status))
}

/// Revocation always completes before the response; `sync` only selects the status that the client expects.
fn revoked_status(context: &Context<'_>) -> Result<u16, Refusal> {
    Ok(if context.params.bool("sync")? == Some(false) { 202 } else { 204 })
}

async fn list(context: &Context<'_>, folder: &str) -> Result<ApiResponse, Refusal> {
    let (mut names, mut after) = (BTreeSet::new(), None);
    while let Some(leases) = next_page(context, &mut after).await? {
        let below = leases.iter().filter_map(|lease| lease.id.strip_prefix(folder)?.split_inclusive('/').next());
        names.extend(below.map(str::to_owned));
    }
    listing::response(context, names.into_iter().collect())
}

/// Returns the leases in the next page of token rows, or `None` after the last row.
async fn next_page(context: &Context<'_>, after: &mut Option<Vec<u8>>) -> Result<Option<Vec<Lease>>, Refusal> {
    tokio::task::yield_now().await;
    let rows = context.reader().scan(Table::Tokens, after.as_deref(), PAGE_ROWS).map_err(storage)?;
    let Some(last) = rows.last() else { return Ok(None) };
    *after = Some(last.key.clone());
    let (keys, tables, now) = (context.keys()?, context.worker.tables()?, context.worker.app.barrier.effective_now());
    let mut leases = Vec::new();
    for row in &rows {
        let key =
            <[u8; 32]>::try_from(row.key.as_slice()).map_err(|_| Refusal::internal("a token's key is too short"))?;
        let token = token::decode(&open(&keys, Table::Tokens, row)?)?;
        if !token.is_expired(now) {
            leases.extend(lease_id(&tables.mounts, &key, &token).map(|id| Lease { id, token: key }));
        }
    }
    Ok(Some(leases))
}

/// The revocation of a token depends on no other system, so no lease is irrevocable.
fn irrevocable(context: &Context<'_>, none: &Value) -> Result<ApiResponse, Refusal> {
    let is_requested = context.params.string("type")?.is_some_and(|kind| kind.eq_ignore_ascii_case("irrevocable"));
    if is_requested { Ok(ApiResponse::data(none)) } else { Err(Refusal::Absent) }
}
