//! A person's own second factors: enrolment, step-up, recovery codes and removal.

use askama::Template;
use http::StatusCode;
use keyward_api::Hidden;
use keyward_api::error::Code;
use keyward_api::mfa::{self, Enrolment, RecoveryCodes, Status, Verified};
use serde_json::{Value, json};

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
    pub(super) fn new(response: &Value, action: &'static str) -> Result<Self, Failure> {
        let Enrolment { url, secret, .. } = keyward_api::parse(&response["data"])?;
        let key = secret.ok_or_else(|| Failure::new(StatusCode::BAD_GATEWAY, "The server returned no key."))?;
        Ok(Self { qr: url.and_then(|url| Qr::encode(url.expose())), key, action })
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
    pub(super) fn new(response: &Value, label: &'static str, next: Link) -> Result<Self, Failure> {
        let RecoveryCodes { recovery_codes: codes, asked_at_login } = keyward_api::parse(&response["data"])?;
        Ok(Self { codes, asked_at_login, label, next })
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
pub(super) fn with_code(context: &Context, path: &str) -> Call {
    Call::post(path).body(json!({ "code": context.typed("code") }))
}

/// A call for a method; the server chooses if it is empty.
pub(super) fn with_method(path: &str, method: &str) -> Call {
    Call::post(path).body(json!({ "method": method }))
}

pub(super) fn explain(failure: Failure) -> Failure {
    if !failure.is(Code::MFA_CODE_WRONG) {
        return failure;
    }
    Failure::new(failure.status, "The code is wrong or was already used.")
        .with_hint("Try again, or wait for the next one.")
}

/// Sends the form's code, and continues the session with the successor of a batch token.
async fn prove(context: &Context, path: &str) -> Result<Value, Failure> {
    let response = context.send(with_code(context, path)).await.map_err(explain)?;
    if let Some((session, token)) = context.session.as_ref().zip(issued_token(&keyward_api::parse(&response["auth"])?))
    {
        session.replace_token(context, token)?;
    }
    Ok(response)
}

/// The content of the dialog that opens when a request needs a recent second factor.
pub(super) async fn step_up_form(context: &Context) -> Outcome {
    Reply::fragment(&StepUp { status: context.data(Call::get(mfa::STATUS)).await? })
}

pub(super) async fn step_up(context: &Context) -> Outcome {
    let verified: Verified = keyward_api::parse(&prove(context, mfa::VERIFY).await?["data"])?;
    // The dialog stays on its page, and ignores the redirect.
    let notice = match verified.used_recovery_code {
        true => format!("The recovery code was accepted. You have {} left.", verified.recovery_codes_left),
        false if context.param("from") == "account" => "The code was accepted.".to_owned(),
        false => String::new(),
    };
    Ok(Reply::done(Link::to("account"), notice))
}

pub(super) async fn enrol(context: &Context) -> Outcome {
    let response = context.send(with_method(mfa::ENROL, context.typed("app"))).await?;
    let action = if context.param("from") == "welcome" { "factor-confirm?from=welcome" } else { "factor-confirm" };
    Reply::fragment(&NewKey::new(&response, action)?)
}

pub(super) async fn confirm(context: &Context) -> Outcome {
    let next = if context.param("from") == "welcome" { "./" } else { "account" };
    Reply::fragment(&NewRecoveryCodes::new(&prove(context, mfa::CONFIRM).await?, "Done", Link::to(next))?)
}

pub(super) async fn remove(context: &Context) -> Outcome {
    context.send(with_method(mfa::REMOVE, context.param("app"))).await?;
    Ok(Reply::done(Link::to("account"), "The second factor is removed."))
}

pub(super) async fn replace_recovery_codes(context: &Context) -> Outcome {
    let response = context.send(Call::post(mfa::RECOVERY_CODES).body(json!({}))).await?;
    Reply::fragment(&NewRecoveryCodes::new(&response, "Done", Link::to("account"))?)
}
