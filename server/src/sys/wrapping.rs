//! `sys/wrapping/…`: response wrapping (wrap, lookup, unwrap and rewrap).
//!
//! A wrapped response is stored, and the caller gets a single-use wrapping token in its place. Unwrapping returns the
//! response and revokes the token, so the intended receiver notices if another has unwrapped it first.

use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::TokenKind;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, SYS_QUERY, SYS_WRITE, ScopeRule};
use keyward_core::pipeline::wrapping::{
    WrapParams, Wrapped, audit_receipt, decode, invalid_token_error, issue, requested_ttl,
};
use keyward_core::request::Request;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Secret, Table};
use keyward_planted::{Bug, is_active};
use keyward_policy::Operation;
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::json::Kind;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::json;

const FIELDS: &[Field] = &[Field::text("token")];

/// Response wrapping endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.wrapping.wrap",
        pattern: "wrapping/wrap",
        credential: Some(&credential::WRAPPED_RESPONSE),
        handler: Handler::Sync(wrap),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.wrapping.lookup",
        pattern: "wrapping/lookup",
        scopes: ScopeRule::Open,
        verbs: &[Operation::Read, Operation::Update],
        guard: Guard::Anonymous,
        // Its purpose is to tell whether somebody else has used the token.
        never_stale: true,
        audit: AuditSpec::new(EventKind::WrapRead, "", "wrapping"),
        pre_auth_check: Some(check),
        skips_token_use: Some(|_, _, _| true),
        fields: FIELDS,
        handler: Handler::Sync(lookup),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.wrapping.unwrap",
        pattern: "wrapping/unwrap",
        credential: Some(&credential::WRAPPED_RESPONSE),
        effect: Effect::Neutral,
        scopes: ScopeRule::Open,
        audit: AuditSpec::new(EventKind::WrapConsumed, "", "wrapping"),
        pre_auth_check: Some(check),
        // A wrapping token that unwraps itself is revoked by the same command, so no use is consumed first.
        skips_token_use: Some(|request, params, token| {
            let unwraps = request.operation == Operation::Update && is_own(request, params);
            unwraps && token.kind == TokenKind::Wrapping
        }),
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(unwrap(context))),
        ..SYS_WRITE
    },
    Endpoint {
        name: "sys.wrapping.rewrap",
        pattern: "wrapping/rewrap",
        credential: Some(&credential::WRAPPED_RESPONSE),
        effect: Effect::Neutral,
        audit: AuditSpec::new(EventKind::WrapIssued, "", "wrapping"),
        pre_auth_check: Some(check),
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(rewrap(context))),
        ..SYS_WRITE
    },
];

/// Echoes the body, which the request pipeline then wraps.
fn wrap(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    if context.request.wrap_ttl.is_none_or(|ttl| ttl == Duration::ZERO) {
        return Err(Refusal::malformed("endpoint requires response wrapping to be used"));
    }
    Ok(ApiResponse::json(context.body_text().unwrap_or_else(|| "{}".to_owned()).into_bytes()))
}

/// Returns whether the request targets the caller's own token.
pub fn is_own(request: &Request, params: &Params<'_>) -> bool {
    match params.verbatim("token") {
        Ok(Some(token)) => Some(token.as_ref()) == request.token(),
        _ => true,
    }
}

/// Checks that the target token (the `token` parameter, or else the caller's) is a wrapping token. Runs before the
/// caller is authenticated.
///
/// # Errors
/// Fails if the token is missing, invalid or not a wrapping token.
pub fn check(worker: &Worker, request: &Request, params: &Params<'_>) -> Result<(), Refusal> {
    let invalid = |why: &str| Refusal::Forbidden(format!("error validating wrapping token: {why}").into());
    let given = match params.get("token") {
        Some(Input::Json(raw)) if raw.kind() == Kind::Null => None,
        Some(Input::Json(raw)) if raw.kind() == Kind::String => Some(raw.string().unwrap_or_default().into_owned()),
        Some(Input::Query([one])) => Some(one.clone()),
        Some(_) => return Err(invalid("could not decode token in request body")),
        None => None,
    };

    let text = match given.map(Secret::new) {
        Some(text) if text.expose().is_empty() => return Err(invalid("empty token in request body")),
        Some(text) => text,
        None => Secret::new(request.token().ok_or_else(|| invalid("token is empty"))?.to_owned()),
    };
    let wraps = |text: &str| -> Result<bool, Refusal> {
        Ok(worker.session(text)?.is_some_and(|session| session.token.kind == TokenKind::Wrapping))
    };
    if wraps(text.expose())? {
        return Ok(());
    }

    // Its holder would otherwise think that it was stolen. The message depends only on the token's text.
    let presented = request.token() == Some(text.expose());
    if let Some(name) = token::tenant_of(text.expose()).filter(|name| !presented && *name != worker.app.tenant().name())
    {
        return Err(Refusal::malformed(format!(
            "this wrapping token belongs to the namespace {name}: send it as the request's token"
        )));
    }

    // A request with an idempotency key may be a retry and must get its earlier result. But if the caller is itself a
    // wrapping token, fail here to preserve its single use.
    let may_be_retry = request.idempotency_key.is_some() && !request.token().map(wraps).transpose()?.unwrap_or(false);
    if may_be_retry { Ok(()) } else { Err(invalid_token_error()) }
}

/// Returns the key of the target wrapping token: the one in the body, or else the caller's.
fn target_key(context: &Context<'_>) -> Result<[u8; 32], Refusal> {
    let keys = context.keys()?;
    let given =
        context.params.verbatim("token")?.filter(|token| !token.is_empty()).map(|it| Secret::new(it.into_owned()));
    let text = given.as_ref().map(|text| text.expose().as_str()).or(context.request.token());
    let text = text.ok_or_else(|| Refusal::Forbidden("error validating wrapping token: token is empty".into()))?;
    Ok(token::key_of(&keys, text))
}

fn content(context: &Context<'_>, key: &[u8; 32]) -> Result<Wrapped, Refusal> {
    // A wrapping token that targets itself is on its last use, so a lookup would no longer find it.
    let own = context.permit.session().filter(|own| own.key == *key).cloned();
    let session = match own {
        Some(own) => own,
        None => context.worker.session_by_key(key)?.ok_or_else(invalid_token_error)?,
    };
    if session.token.kind != TokenKind::Wrapping {
        return Err(invalid_token_error());
    }

    let opened =
        context.worker.app.barrier.read(context.reader(), Table::Wrapped, key)?.ok_or_else(invalid_token_error)?;
    decode(opened.body.expose())
}

fn lookup(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let key = target_key(context)?;
    let wrapped = content(context, &key)?;
    Ok(ApiResponse::data(&json!({
        "creation_path": wrapped.path,
        "creation_time": wrapped.created.rfc3339(),
        "creation_ttl": wrapped.ttl_s,
    })))
}

/// Returns the content and revokes the token in one command, so that exactly one caller receives it. If the request
/// asks for wrapping, the content is wrapped again.
async fn unwrap(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit_context| audit_context.set(EventKind::WrapConsumed, "", "wrapping"));
    let key = target_key(context)?;
    let found = content(context, &key)?;
    audit_receipt(context, &key, &found.path)?;

    let Some(ttl_nanos) = requested_ttl(context) else {
        found.check_region(context.worker, context.request)?;
        if is_active(Bug::UnwrapCheckThenDelete) {
            return context.write(|draft| token::revoke_one(draft, &key)).await.map(|()| raw(found));
        }
        return consume(context, key).await.map(raw);
    };

    let path = context.request.path.clone();
    let origin = found.find_origin(context.worker)?;
    let Wrapped { status, body, accessor_inside: inside, .. } = found;
    issue(context, WrapParams { status, body, path, ttl_nanos, wrapped_accessor: inside, origin }, Some(key)).await
}

async fn consume(context: &Context<'_>, key: [u8; 32]) -> Result<Wrapped, Refusal> {
    context
        .write(|draft| {
            let opened = draft.get(Table::Wrapped, &key)?.ok_or_else(invalid_token_error)?;
            token::revoke_one(draft, &key)?;
            decode(opened.body.expose())
        })
        .await
}

/// Returns the stored response verbatim, including its request id.
fn raw(wrapped: Wrapped) -> ApiResponse {
    ApiResponse::new(wrapped.status, ResponseBody::Bare(wrapped.body.into_bytes()))
}

async fn rewrap(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit_context| audit_context.set(EventKind::WrapIssued, "", "wrapping"));
    let key = target_key(context)?;
    let wrapped = content(context, &key)?;
    audit_receipt(context, &key, &wrapped.path)?;

    let nanos = requested_ttl(context).map_or(wrapped.ttl_nanos, |requested| requested.min(wrapped.ttl_nanos));
    let sealing = WrapParams {
        origin: wrapped.find_origin(context.worker)?,
        status: wrapped.status,
        body: wrapped.body,
        path: wrapped.path,
        ttl_nanos: nanos,
        wrapped_accessor: wrapped.accessor_inside,
    };
    issue(context, sealing, Some(key)).await
}

#[cfg(test)]
mod tests;
