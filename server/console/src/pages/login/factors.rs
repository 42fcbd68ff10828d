//! A person's own second factors: enrolment, step-up, recovery codes and removal.

use askama::Template;
use keyward_api::Hidden;
use keyward_api::error::Code;
use keyward_api::mfa::{self, Enrolment, MethodChoice, RecoveryCodes, Status};
use keyward_api::route::{self, Route};
use keyward_api::routes::mfa::{
    CONFIRM_MFA, ENROL_MFA, GET_MFA_STATUS, REMOVE_MFA, REPLACE_RECOVERY_CODES, VERIFY_MFA,
};
use serde::de::DeserializeOwned;

use super::attempt::issued_token;
use super::qr::Qr;
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::Link;

/// An unconfirmed TOTP key.
#[derive(Template)]
#[template(path = "login/key.html")]
pub(super) struct NewKey {
    qr: Option<Qr>,
    key: Hidden,
    /// The route that confirms it.
    action: &'static str,
}

impl NewKey {
    pub(super) fn new(Enrolment { url, secret, .. }: Enrolment, action: &'static str) -> Self {
        Self { qr: Qr::encode(url.expose()), key: secret, action }
    }
}

/// Recovery codes, which are shown once.
#[derive(Template)]
#[template(path = "login/recovery.html")]
pub(super) struct NewRecoveryCodes {
    codes: Vec<Hidden>,
    asked_at_login: Option<bool>,
    label: &'static str,
    next: Link,
}

impl NewRecoveryCodes {
    pub(super) fn new(codes: RecoveryCodes, label: &'static str, next: Link) -> Self {
        Self { codes: codes.recovery_codes, asked_at_login: codes.asked_at_login, label, next }
    }
}

#[derive(Template)]
#[template(path = "login/step-up.html")]
struct StepUp {
    status: Status,
}

/// The name of a method, or its id if it has none.
pub(super) fn label(name: &str, id: &str) -> String {
    if name.is_empty() { id } else { name }.to_owned()
}

/// A call with the form's code.
pub(super) fn with_code<Out>(context: &Context, route: &Route<mfa::Code, Out>) -> route::Call<Out> {
    route.with(&mfa::Code { code: Hidden::new(context.typed("code")) })
}

/// A call for a method; the server chooses if it is empty.
pub(super) fn with_method<Out>(route: &Route<MethodChoice, Out>, method: &str) -> route::Call<Out> {
    route.with(&MethodChoice { method: Some(method.to_owned()) })
}

pub(super) fn explain(failure: Failure) -> Failure {
    if !failure.is(Code::MFA_CODE_WRONG) {
        return failure;
    }
    Failure::new(failure.status, "The code is wrong or was already used.")
        .with_hint("Try again, or wait for the next one.")
}

/// Sends the form's code, and continues the session with the successor of a batch token.
async fn prove<Out: DeserializeOwned>(context: &Context, route: &Route<mfa::Code, Out>) -> Result<Out, Failure> {
    let call = with_code(context, route);
    let response = context.send(Call::to_route(&call.request)).await.map_err(explain)?;
    if let Some((session, token)) = context.session.as_ref().zip(issued_token(&keyward_api::parse(&response["auth"])?))
    {
        session.replace_token(context, token)?;
    }
    Ok(call.read(&response)?)
}

/// The content of the dialog that opens when a request needs a recent second factor.
pub(super) async fn step_up_form(context: &Context) -> Outcome {
    Reply::fragment(&StepUp { status: context.call(GET_MFA_STATUS.with(&())).await? })
}

pub(super) async fn step_up(context: &Context) -> Outcome {
    let verified = prove(context, &VERIFY_MFA).await?;
    // The dialog stays on its page, and ignores the redirect.
    let notice = match verified.used_recovery_code {
        true => format!("The recovery code was accepted. You have {} left.", verified.recovery_codes_left),
        false if context.param("from") == "account" => "The code was accepted.".to_owned(),
        false => String::new(),
    };
    Ok(Reply::done(Link::to("account"), notice))
}

pub(super) async fn enrol(context: &Context) -> Outcome {
    let enrolment = context.call(with_method(&ENROL_MFA, context.typed("app"))).await?;
    let action = if context.param("from") == "welcome" { "factor-confirm?from=welcome" } else { "factor-confirm" };
    Reply::fragment(&NewKey::new(enrolment, action))
}

pub(super) async fn confirm(context: &Context) -> Outcome {
    let next = if context.param("from") == "welcome" { "./" } else { "account" };
    Reply::fragment(&NewRecoveryCodes::new(prove(context, &CONFIRM_MFA).await?, "Done", Link::to(next)))
}

pub(super) async fn remove(context: &Context) -> Outcome {
    context.call(with_method(&REMOVE_MFA, context.param("app"))).await?;
    Ok(Reply::done(Link::to("account"), "The second factor is removed."))
}

pub(super) async fn replace_recovery_codes(context: &Context) -> Outcome {
    let codes = context.call(REPLACE_RECOVERY_CODES.with(&())).await?;
    Reply::fragment(&NewRecoveryCodes::new(codes, "Done", Link::to("account")))
}
