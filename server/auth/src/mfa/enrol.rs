//! Enrolment: a person gets a key, and confirms with one code that her app has it.

use keyward_api::mfa::{Enrolment, RecoveryCodes};
use keyward_api::routes::mfa::{CONFIRM_MFA, ENROL_MFA};
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::token::{self, Session};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Handler};
use keyward_core::pipeline::login::Issued;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_notifications::Notification;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::config::{Config, Method};
use super::factors::{Factor, Factors, Unconfirmed};
use super::login::{ENROLMENT_WAIT_S, audit_login, missing_method};
use super::pending::{self, Pending};
use super::{attempt, notify, own, required};

/// Most characters of the account's name in an authenticator app.
const ACCOUNT_CHARS_MAX: usize = 64;

pub(super) const ENROL: Endpoint = Endpoint {
    name: "sys.mfa.enrol",
    credential: Some(&credential::SECOND_FACTOR),
    effect: Effect::Neutral,
    verb: "enrol",
    accepts_enrolment_token: true,
    handler: Handler::Async(|context, _| Box::pin(enrol(context))),
    ..own::writes(EventKind::SysConfig, "unconfirmed second factor").serving(&ENROL_MFA)
};
pub(super) const CONFIRM: Endpoint = Endpoint {
    name: "sys.mfa.confirm",
    credential: Some(&credential::SECOND_FACTOR),
    effect: Effect::Neutral,
    verb: "confirm",
    accepts_enrolment_token: true,
    handler: Handler::Async(|context, _| Box::pin(confirm(context))),
    ..own::writes(EventKind::MfaEnrolled, "second factor").serving(&CONFIRM_MFA)
};

async fn enrol(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let choice = context.input(&ENROL_MFA)?;
    let session = own::caller(context)?;
    let tables = context.worker.tables()?;
    let token = &session.token;
    let is_person = context.worker.is_person(session)?;
    let data = context.write(|draft| {
        let mut config = Config::get(draft)?;
        let (entity, mut factors) = own::factors(context, draft, &config, token)?;
        own::check_may_enrol(context, &factors, draft.wall_time())?;

        let login = token.login.as_ref().ok_or(Refusal::Denied)?;
        let mount = tables.mounts.by_id(login.mount).ok_or_else(not_a_person)?;

        // The thief of a machine's credential could otherwise give it a second factor.
        if !is_person {
            return Err(not_a_person());
        }

        if config.methods.is_empty() {
            config.methods.push(Method::built_in(Id::random(draft.entropy())));
            config.put(draft)?;
        }

        let method = match own::named_method(&choice, &config)? {
            Some(method) => method,
            None => obvious_method(draft, &config, mount, &entity, &factors)?,
        };
        factors.check_room(method.id)?;

        let key = method.generate_key(draft.entropy());
        let expires = draft.now().plus_seconds(ENROLMENT_WAIT_S);
        let account: String = login.alias.chars().take(ACCOUNT_CHARS_MAX).collect();
        let data = Enrolment {
            method_id: method.id.to_uuid(),
            url: key.url(&method.issuer, &account),
            secret: key.secret.clone(),
            expires_at: expires.rfc3339(),
        };

        let factor = Factor { method: method.id, key, created: draft.now() };
        factors.unconfirmed = Some(Unconfirmed { factor, token: session.key, expires });
        factors.put(draft, entity.id)?;
        Ok(data)
    });
    respond(&ENROL_MFA, &data.await?)
}

fn not_a_person() -> Refusal {
    Refusal::Forbidden(
        "permission denied: only a person's login can enrol; an operator can generate a key for others".into(),
    )
}

/// The method that a login still lacks; else that of the factor to replace; else the only one.
fn obvious_method<'a>(
    draft: &mut Draft<'_>,
    config: &'a Config,
    mount: &Mount,
    entity: &Entity,
    factors: &Factors,
) -> Result<&'a Method, Refusal> {
    let missing = missing_method(&config.enforced(draft, mount, entity)?, factors);
    if let Some(method) = missing.and_then(|method| config.method(method)) {
        return Ok(method);
    }
    if let Some(method) = own::only(config.methods.iter().filter(|method| factors.has(method.id)))? {
        return Ok(method);
    }
    let configured = own::only(config.methods.iter().filter(|method| !method.is_built_in))?;
    configured.or(config.methods.first()).ok_or(Refusal::internal("there is no MFA method"))
}

async fn confirm(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let given = context.input(&CONFIRM_MFA)?;
    let session = own::caller(context)?;
    let code = own::code(&given)?;
    let tables = context.worker.tables()?;
    let confirmed = context.write(|draft| {
        let config = Config::get(draft)?;
        let now = draft.now();

        // Only the token that began the enrolment has passed `check_may_change`.
        let (entity, mut factors) = own::factors(context, draft, &config, &session.token)?;
        let unconfirmed = factors.unconfirmed.take().filter(|begun| begun.token == session.key && now < begun.expires);
        let Unconfirmed { mut factor, .. } = unconfirmed.ok_or(Refusal::malformed(
            "this token has begun no enrolment, or the enrolment has ended: run `keyward mfa enrol`",
        ))?;

        // Not counted: the caller was given this key.
        if !factor.key.accept(&code, draft.wall_time()) {
            return Err(attempt::wrong_code());
        }

        let method = config.method(factor.method).ok_or(Refusal::internal("an enrolment outlived its method"))?;
        let title = if factors.has(method.id) { "A second factor was replaced" } else { "A second factor was set up" };
        factors.activate(factor)?;
        factors.is_asked = true;

        let is_asked = required::is_asked(draft, &tables.mounts, &config, &entity, &factors)?;
        let codes = factors.recovery.replace(draft.entropy());
        factors.put(draft, entity.id)?;
        notify(draft, &entity, Notification::new("mfa.enrolled", title).field("method", method.label()))?;

        let issued = complete_login(context, draft, session, &config, &entity, method.id)?;
        let successor = if issued.is_none() { own::step_up(draft, session)? } else { None };
        Ok((codes, is_asked, issued, successor))
    });

    let (codes, is_asked, issued, successor) = confirmed.await?;
    let response = match issued {
        Some(issued) => issued.response(),
        None => own::successor_response(context, successor)?,
    };
    own::with_data(response, &CONFIRM_MFA, &RecoveryCodes { recovery_codes: codes, asked_at_login: Some(is_asked) })
}

/// Completes the login of a token that could only enrol, if `method` meets all its enforcements. Otherwise the person
/// would have to wait for the next code to log in.
fn complete_login(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    session: &Session,
    config: &Config,
    entity: &Entity,
    method: Id,
) -> Result<Option<Issued>, Refusal> {
    if session.token.enrols.is_none() {
        return Ok(None);
    }

    let pending = Pending::for_enrolment(&session.key);
    let login = pending.get(draft)?.ok_or(Refusal::Unauthenticated)?;
    let mount = pending::check_again(context, draft, &login)?;
    if !config.enforced(draft, &mount, entity)?.iter().all(|(_, enforcement)| enforcement.methods.contains(&method)) {
        return Ok(None);
    }

    // An enrolment token that was revoked since this request was authenticated must not become a real one.
    let now = draft.now();
    if token::get(draft, &session.key)?.is_none_or(|(token, _)| token.is_expired(now)) {
        return Err(Refusal::Unauthenticated);
    }
    token::revoke_one(draft, &session.key)?;

    // The request's own record stays that of the enrolment, and the login gets a further one.
    let enrolment = context.audit().borrow().clone();
    audit_login(context, &login)?;
    let issued = pending.complete(context, draft, login, context.request.token().unwrap_or_default(), &mount)?;
    let login = context.audit().replace(enrolment);
    let login = AuditContext { kind: EventKind::AuthSuccess, action: Some("login"), object: None, ..login };
    context.add_audit_record(login);
    Ok(Some(issued))
}
