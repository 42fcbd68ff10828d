//! A person's own routes: status, step-up, recovery codes and removal. They need no policy, but a `deny` applies.

use keyward_api::Hidden;
use keyward_api::error::Code as ErrorCode;
use keyward_api::mfa::{self, MethodChoice, NOT_ENROLLED, RecoveryCodes, Status, Verified};
use keyward_api::route::Route;
use keyward_api::routes::mfa::{GET_MFA_STATUS, REMOVE_MFA, REPLACE_RECOVERY_CODES, VERIFY_MFA};
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::rows::{self, Rows};
use keyward_core::identity::token::{self, Session, Token, TokenKind, batch};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Guard, Handler, ScopeRule};
use keyward_core::rows::Applied;
use keyward_model::event::EventKind;
use keyward_model::{Secret, Timestamp};
use keyward_notifications::Notification;
use keyward_state::Draft;
use keyward_wire::response::{ApiResponse, ResponseBody};

use super::config::{Config, Method};
use super::factors::Factors;
use super::pending::{self, Pending};
use super::recovery::normalise;
use super::{attempt, notify, required};
use crate::identity::audit;

/// Seconds for which a second factor allows changes to a person's factors.
const RECENT_S: i64 = 300;

pub(super) const STATUS: Endpoint = Endpoint {
    name: "sys.mfa.status",
    scopes: ScopeRule::Open,
    guard: Guard::Authenticated,
    accepts_enrolment_token: true,
    audit: AuditSpec::system("second factor"),
    handler: Handler::Sync(|context, _| status(context)),
    ..Endpoint::READ.serving(&GET_MFA_STATUS)
};
pub(super) const VERIFY: Endpoint = Endpoint {
    name: "sys.mfa.verify",
    credential: Some(&credential::TOKEN),
    effect: Effect::Neutral,
    verb: "verify",
    scopes: ScopeRule::Open,
    // A person who must enrol in a further method first proves the one that she has.
    accepts_enrolment_token: true,
    handler: Handler::Async(|context, _| Box::pin(verify(context))),
    ..writes(EventKind::MfaVerified, "second factor").serving(&VERIFY_MFA)
};
pub(super) const RECOVERY_CODES: Endpoint = Endpoint {
    name: "sys.mfa.recovery-codes",
    credential: Some(&credential::SECOND_FACTOR),
    effect: Effect::Neutral,
    verb: "replace",
    handler: Handler::Async(|context, _| Box::pin(replace_recovery_codes(context))),
    ..writes(EventKind::MfaEnrolled, "recovery codes").serving(&REPLACE_RECOVERY_CODES)
};
pub(super) const REMOVE: Endpoint = Endpoint {
    name: "sys.mfa.remove",
    effect: Effect::Neutral,
    verb: "remove",
    handler: Handler::Async(|context, _| Box::pin(remove(context))),
    ..writes(EventKind::MfaRemoved, "second factor").serving(&REMOVE_MFA)
};

/// A batch token that replaces the caller's.
pub(super) type Successor = Option<(Token, Secret<String>)>;

/// Template for a route of a person that writes.
pub(super) const fn writes(kind: EventKind, object: &'static str) -> Endpoint {
    Endpoint { guard: Guard::Authenticated, audit: AuditSpec { kind, ..AuditSpec::config(object) }, ..Endpoint::WRITE }
}

/// The caller's session, unless a policy denies the route. For a token that can only enrol, the policies of its login count.
pub(super) fn caller<'a>(context: &'a Context<'_>) -> Result<&'a Session, Refusal> {
    let session = context.session()?;
    let rights = if session.token.enrols.is_some() {
        // The rights are those of the token that the login will get after the enrolment.
        let login = Pending::for_enrolment(&session.key).load(context)?.ok_or(Refusal::Unauthenticated)?;
        let barrier = &context.worker.app.barrier;
        let token = pending::future_token(&login, barrier.now(), barrier.entropy());
        context.worker.rights(&Session::new(session.key, token, Vec::new()))?
    } else {
        context.rights()?
    };

    if rights.is_denied(context.request.operation, &context.request.path) {
        return Err(Refusal::Denied);
    }
    Ok(session)
}

/// The entity of a token.
pub(super) fn entity(rows: &mut impl Rows, token: &Token) -> Result<Entity, Refusal> {
    let id = token.entity.or(token.enrols).ok_or(Refusal::malformed(
        "this token has no entity, and so cannot have a second factor: log in as a person, with userpass or OIDC",
    ))?;
    let entity = rows::resolve_entity(rows, id)?.filter(|entity| !entity.disabled);
    entity.ok_or(Refusal::Forbidden("permission denied".into()))
}

/// Fails unless the token may change `factors`: it comes from a login, and has recently proved one, if there is any.
pub(super) fn check_may_change(token: &Token, factors: &Factors, now: Timestamp) -> Result<(), Refusal> {
    // A child token is often handed to a program, which must not choose the person's factors.
    if token.login.is_none() {
        let text = "permission denied: only the token of a login can change second factors, not one that another token created";
        return Err(Refusal::Forbidden(text.into()));
    }

    if token.mfa_age_s(now).is_some_and(|age| age <= RECENT_S) {
        return Ok(());
    }

    // Without a recent proof, only a person who has no second factor at all may go on.
    if factors.has_only_external() {
        return Err(needs_external());
    }
    if !factors.active.is_empty() {
        return Err(Refusal::explained(Problem::STEP_UP_REQUIRED, "run `keyward mfa verify`, then try again"));
    }
    Ok(())
}

/// Like [`check_may_change`], for a new factor. With a first one, the thief of a token would lock the person out, so it
/// needs a bound token where administration does. An enrolment token has just shown the password.
pub(super) fn check_may_enrol(context: &Context<'_>, factors: &Factors, now: Timestamp) -> Result<(), Refusal> {
    let session = context.session()?;
    check_may_change(&session.token, factors, now)?;
    if factors.active.is_empty() && session.token.enrols.is_none() {
        context.worker.check_may_administer(session)?;
    }
    Ok(())
}

/// The refusal for a person who can prove no factor but that of her identity provider.
pub(super) fn needs_external() -> Refusal {
    let text = "permission denied: this needs the second factor of your identity provider; sign in there again with it and \
                log in, or ask an operator to reset your second factor";
    Refusal::Forbidden(text.into())
}

/// The normalised code of a request.
pub(super) fn code(given: &mfa::Code) -> Result<Hidden, Refusal> {
    Some(normalise(given.code.expose()))
        .filter(|code| !code.expose().is_empty())
        .ok_or(Refusal::malformed("missing code"))
}

/// The method that a request names, if any.
pub(super) fn named_method<'a>(choice: &MethodChoice, config: &'a Config) -> Result<Option<&'a Method>, Refusal> {
    choice.method.as_deref().filter(|name| !name.is_empty()).map(|name| config.require(name)).transpose()
}

/// The only one of `methods`; `None` if there is none.
pub(super) fn only<'a>(methods: impl Iterator<Item = &'a Method>) -> Result<Option<&'a Method>, Refusal> {
    let methods: Vec<_> = methods.collect();
    if methods.len() > 1 {
        let labels: Vec<_> = methods.iter().map(|method| method.label()).collect();
        return Err(Refusal::malformed(format!("name one of these methods: {}", labels.join(", "))));
    }
    Ok(methods.first().copied())
}

/// Records in the caller's token that it has just proved a second factor. A batch token cannot change, so it gets a
/// successor with the same end.
pub(super) fn step_up(draft: &mut Draft<'_>, session: &Session) -> Result<Successor, Refusal> {
    let now = draft.now();
    let mfa_at = Some(draft.wall_time());
    if session.token.kind == TokenKind::Batch {
        let mut token = Token { mfa_at, ..session.token.clone() };
        let text = batch::issue(draft, &mut token, &session.parent)?;
        return Ok(Some((token, text)));
    }

    // The stored token is changed, and not the session's copy, which would undo a concurrent revocation or renewal.
    let stored = token::get(draft, &session.key)?.filter(|(token, _)| !token.is_expired(now));
    let (token, group) = stored.ok_or(Refusal::Unauthenticated)?;
    token::put(draft, &session.key, &Token { mfa_at, ..token }, &group)?;
    Ok(None)
}

/// The response that has the successor as its `auth`, if there is one.
pub(super) fn successor_response(context: &Context<'_>, successor: Successor) -> Result<ApiResponse, Refusal> {
    let Some((token, text)) = successor else { return Ok(ApiResponse::ok_empty()) };
    context.worker.auth_response(
        context.session()?,
        &token,
        text.expose(),
        token.ttl_left_s(context.worker.app.barrier.effective_now()),
    )
}

/// Adds the route's message to a response that may have an `auth`.
pub(super) fn with_data<Out: serde::Serialize>(
    mut response: ApiResponse,
    _: &Route<mfa::Code, Out>,
    data: &Out,
) -> Result<ApiResponse, Refusal> {
    if let ResponseBody::Envelope(envelope) = &mut response.form {
        envelope.data = Some(serde_json::to_vec(data).map_err(Refusal::internal)?);
    }
    Ok(response)
}

/// The entity of a token with its factors. The request's audit record names it.
pub(super) fn factors(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    config: &Config,
    token: &Token,
) -> Result<(Entity, Factors), Refusal> {
    let entity = entity(draft, token)?;
    audit::entity(context, draft, &entity)?;
    let factors = Factors::get(draft, config, entity.id)?;
    Ok((entity, factors))
}

fn not_enrolled() -> Refusal {
    Refusal::malformed_as(ErrorCode::MFA_NOT_ENROLLED, format!("{NOT_ENROLLED}: run `keyward mfa enrol`"))
}

/// Fills in the factors of `entity`, without their keys.
pub(super) fn describe(context: &Context<'_>, entity: &Entity, status: &mut Status) -> Result<(), Refusal> {
    let config = Config::load(context)?;
    let state = &mut Applied::of(context.worker)?;
    let factors = Factors::get(state, &config, entity.id)?;
    status.asked_at_login =
        Some(required::is_asked(state, &context.worker.tables()?.mounts, &config, entity, &factors)?);
    status.entity_id = entity.id.to_uuid();
    status.recovery_codes_left = factors.recovery.left();
    status.locked_until = factors.locked_until(context.worker.app.barrier.now()).map(Timestamp::rfc3339);

    status.factors.extend(factors.active.iter().map(|factor| mfa::Factor {
        method_id: factor.method.to_uuid(),
        method_name: config.method(factor.method).map(|method| method.name.clone()).unwrap_or_default(),
        created_at: factor.created.rfc3339(),
    }));
    Ok(())
}

fn status(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let token = &caller(context)?.token;
    let mut status = Status {
        mfa_at: token.mfa_at.map(Timestamp::rfc3339),
        enrolment_required: token.enrols.is_some(),
        ..Status::default()
    };
    if token.entity.or(token.enrols).is_some() {
        let entity = entity(&mut Applied::of(context.worker)?, token)?;
        describe(context, &entity, &mut status)?;
    }

    respond(&GET_MFA_STATUS, &status)
}

async fn verify(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let given = context.input(&VERIFY_MFA)?;
    let session = caller(context)?;
    // The code is not tied to a method, so any of the person's factors may match it.
    let codes = [(None, code(&given)?)];
    let (verified, successor) = attempt::write(context, |draft, attempt| {
        let config = Config::cached(context, draft)?;
        let (entity, mut factors) = factors(context, draft, &config, &session.token)?;
        if factors.active.is_empty() {
            return Err(not_enrolled());
        }

        let used_recovery_code = attempt.check(draft, &config, (&entity, &mut factors), &codes)?;
        context.update_audit(|audit| audit.object = attempt::audit_object(used_recovery_code));
        let mfa_at = draft.wall_time().rfc3339();
        let recovery_codes_left = factors.recovery.left();
        Ok((Verified { mfa_at, used_recovery_code, recovery_codes_left }, step_up(draft, session)?))
    })
    .await?;
    with_data(successor_response(context, successor)?, &VERIFY_MFA, &verified)
}

async fn replace_recovery_codes(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let token = &caller(context)?.token;
    let codes = context.write(|draft| {
        let config = Config::get(draft)?;
        let (entity, mut factors) = factors(context, draft, &config, token)?;
        if factors.active.is_empty() {
            return Err(not_enrolled());
        }
        check_may_change(token, &factors, draft.wall_time())?;

        let codes = factors.recovery.replace(draft.entropy());
        factors.put(draft, entity.id)?;
        notify(draft, &entity, Notification::new("mfa.recovery_codes_replaced", "Recovery codes were replaced"))?;
        Ok(codes)
    });
    respond(&REPLACE_RECOVERY_CODES, &RecoveryCodes { recovery_codes: codes.await?, asked_at_login: None })
}

async fn remove(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let choice = context.input(&REMOVE_MFA)?;
    let token = &caller(context)?.token;
    let decide = |draft: &mut Draft<'_>| {
        let config = Config::get(draft)?;
        let (entity, factors) = factors(context, draft, &config, token)?;
        let method = match named_method(&choice, &config)? {
            Some(method) if factors.has(method.id) => Some(method),
            Some(_) => None,
            None => only(config.methods.iter().filter(|method| factors.has(method.id)))?,
        };
        let method = method.ok_or_else(not_enrolled)?;
        check_may_change(token, &factors, draft.wall_time())?;

        factors.retained(|other| other != method.id).put(draft, entity.id)?;
        let removed = Notification::new("mfa.removed", "A second factor was removed");
        notify(draft, &entity, removed.field("method", method.label()))
    };
    context.write_no_content(decide).await
}
