//! `sys/wrapping/…`: response wrapping (wrap, lookup, unwrap and rewrap).

use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::TokenKind;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Guard, SYS_QUERY, SYS_WRITE, Told};
use keyward_core::pipeline::wrapping::{Sealing, Wrapped, asked, decode, issue, not_valid};
use keyward_core::request::Request;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Secret, Table};
use keyward_policy::Operation;
use keyward_wire::answer::{Answer, Form};
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::json::Kind;
use serde_json::json;

const FIELDS: [Field; 1] = [Field::text("token")];

/// Response wrapping endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.wrapping.wrap", at: "wrapping/wrap", act: Act::Now(wrap), ..SYS_QUERY },
    Endpoint {
        name: "sys.wrapping.lookup",
        at: "wrapping/lookup",
        verbs: &[Operation::Read, Operation::Update],
        guard: Guard::Own,
        told: Told::new(EventKind::WrapRead, "", "wrapping"),
        before_token: Some(check),
        spares_use: Some(|_, _, _| true),
        act: Act::Now(lookup),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.wrapping.unwrap",
        at: "wrapping/unwrap",
        told: Told::new(EventKind::WrapConsumed, "", "wrapping"),
        before_token: Some(check),
        // A wrapping token that unwraps itself is revoked by the same command, so no use is consumed first.
        spares_use: Some(|request, params, token| {
            let unwraps = request.operation == Operation::Update && is_own(request, params);
            unwraps && token.kind == TokenKind::Wrapping
        }),
        act: Act::Later(|context, _| Box::pin(unwrap(context))),
        ..SYS_WRITE
    },
    Endpoint {
        name: "sys.wrapping.rewrap",
        at: "wrapping/rewrap",
        told: Told::new(EventKind::WrapIssued, "", "wrapping"),
        before_token: Some(check),
        act: Act::Later(|context, _| Box::pin(rewrap(context))),
        ..SYS_WRITE
    },
];

/// Echoes the body, which the request pipeline then wraps.
fn wrap(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    if context.request.wrap_ttl.is_none_or(|ttl| ttl == Duration::ZERO) {
        return Err(Refusal::malformed("endpoint requires response wrapping to be used"));
    }
    Ok(Answer::json(context.body_text().unwrap_or_else(|| "{}".to_owned()).into_bytes()))
}

/// Returns whether the request targets the caller's own token.
pub fn is_own(request: &Request, params: &Params<'_>) -> bool {
    match params.string("token") {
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
    let faulty = |why: &str| Refusal::Forbidden(format!("error validating wrapping token: {why}").into());
    let given = match params.get("token") {
        Some(Input::Json(raw)) if raw.kind() == Kind::Null => None,
        Some(Input::Json(raw)) if raw.kind() == Kind::String => Some(raw.string().unwrap_or_default().into_owned()),
        Some(Input::Query([one])) => Some(one.clone()),
        Some(_) => return Err(faulty("could not decode token in request body")),
        None => None,
    };
    let text = match given.map(Secret::new) {
        Some(text) if text.expose().is_empty() => return Err(faulty("empty token in request body")),
        Some(text) => text,
        None => Secret::new(request.token().ok_or_else(|| faulty("token is empty"))?.to_owned()),
    };
    let wraps = |text: &str| -> Result<bool, Refusal> {
        Ok(worker.session(text)?.is_some_and(|session| session.token.kind == TokenKind::Wrapping))
    };
    if wraps(text.expose())? {
        return Ok(());
    }
    // A request with an idempotency key may be a retry and must get its earlier result. But if the caller is itself a
    // wrapping token, fail here to preserve its single use.
    let repeats = request.callers_id.is_some() && !request.token().map(wraps).transpose()?.unwrap_or(false);
    if repeats { Ok(()) } else { Err(not_valid()) }
}

/// Returns the target wrapping token: the one in the body, or else the caller's.
fn meant(context: &Context<'_>) -> Result<Secret<String>, Refusal> {
    let given = context.params.string("token")?.filter(|token| !token.is_empty());
    let text = match given {
        Some(token) => token.into_owned(),
        None => context
            .request
            .token()
            .ok_or_else(|| Refusal::Forbidden("error validating wrapping token: token is empty".into()))?
            .to_owned(),
    };
    Ok(Secret::new(text))
}

fn content(context: &Context<'_>, key: &[u8; 32]) -> Result<Wrapped, Refusal> {
    // A wrapping token that targets itself is on its last use, so a lookup would no longer find it.
    let own = context.permit.session().filter(|own| own.key == *key).cloned();
    let session = match own {
        Some(own) => own,
        None => context.worker.session_by_key(key)?.ok_or_else(not_valid)?,
    };
    if session.token.kind != TokenKind::Wrapping {
        return Err(not_valid());
    }
    let opened = context.worker.app.barrier.read(context.reader(), Table::Wrapped, key)?.ok_or_else(not_valid)?;
    decode(opened.body.expose())
}

fn lookup(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    context.params.check(&FIELDS)?;
    let key = token::key_of(&*context.keys()?, meant(context)?.expose());
    let wrapped = content(context, &key)?;
    let answer = Answer::data(&json!({
        "creation_path": wrapped.path,
        "creation_time": wrapped.created.rfc3339(),
        "creation_ttl": wrapped.ttl_s,
    }));
    Ok(context.with_parameter_warnings(answer, &FIELDS))
}

/// Returns the content and revokes the token in one command, so that exactly one caller receives it. If the request
/// asks for wrapping, the content is wrapped again.
async fn unwrap(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::WrapConsumed, "", "wrapping"));
    let keys = context.keys()?;
    let key = token::key_of(&keys, meant(context)?.expose());
    let found = content(context, &key)?;
    let Some(nanos) = asked(context) else { return raw(consume(context, key).await?) };
    let path = context.request.path.clone();
    let Wrapped { status, body, accessor_inside: inside, .. } = found;
    issue(context, Sealing { status, body, path, nanos, inside }, Some(key)).await
}

async fn consume(context: &Context<'_>, key: [u8; 32]) -> Result<Wrapped, Refusal> {
    context
        .write(|draft| {
            let opened = draft.get(Table::Wrapped, &key)?.ok_or_else(not_valid)?;
            token::revoke_one(draft, &key)?;
            decode(opened.body.expose())
        })
        .await
}

/// Returns the stored response verbatim, including its request id.
fn raw(wrapped: Wrapped) -> Result<Answer, Refusal> {
    Ok(Answer::new(wrapped.status, Form::Bare(wrapped.body.into_bytes())))
}

async fn rewrap(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::WrapIssued, "", "wrapping"));
    let key = token::key_of(&*context.keys()?, meant(context)?.expose());
    let wrapped = content(context, &key)?;
    let nanos = asked(context).map_or(wrapped.ttl_nanos, |asked| asked.min(wrapped.ttl_nanos));
    let sealing = Sealing {
        status: wrapped.status,
        body: wrapped.body,
        path: wrapped.path,
        nanos,
        inside: wrapped.accessor_inside,
    };
    issue(context, sealing, Some(key)).await
}

#[cfg(test)]
mod tests;
