//! `sys/wrapping/…`: wraps what is sent, and takes out what was wrapped.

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

/// The family.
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
        // A wrapping token that takes out its own content goes with it, in the same command.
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

/// Gives the body back, for the PEP to wrap.
fn wrap(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    if context.request.wrap_ttl.is_none_or(|ttl| ttl == Duration::ZERO) {
        return Err(Refusal::malformed("endpoint requires response wrapping to be used"));
    }
    Ok(Answer::json(context.body_text().unwrap_or_else(|| "{}".to_owned()).into_bytes()))
}

/// Whether the token that is meant is the caller's own.
pub fn is_own(request: &Request, params: &Params<'_>) -> bool {
    match params.string("token") {
        Ok(Some(token)) => Some(token.as_ref()) == request.token(),
        _ => true,
    }
}

/// Whether the token that is meant, in the parameters or the caller's, wraps something: looked at before the caller's token.
///
/// # Errors
/// It does not, or is none.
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
    // One with an id may have done it before, and shall hear that; but a wrapping token that calls keeps its one use.
    let repeats = request.callers_id.is_some() && !request.token().map(wraps).transpose()?.unwrap_or(false);
    if repeats { Ok(()) } else { Err(not_valid()) }
}

/// The wrapping token that is meant: of the body, else the one that was presented.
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
    // A wrapping token that calls for itself is on its last use, when nobody else finds it any more.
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

/// Takes the content out and ends the token, in one command: exactly one caller gets it. Where the request wants that wrapped,
/// it goes into another wrapping.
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

/// The kept answer as it was, down to its request id.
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
