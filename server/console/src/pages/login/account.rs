//! The person's own page, and the life of the session.

use askama::Template;
use http::StatusCode;
use keyward_api::mfa::Status;
use keyward_api::routes::mfa::GET_MFA_STATUS;
use keyward_model::Timestamp;
use serde::Deserialize;
use serde_json::json;

use super::factors::label;
use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::listing::items;
use crate::pages::manage::people::password_login;
use crate::reply::{Outcome, Page, Reply};
use crate::routes::{CSRF_HEADER, session_ended};
use crate::session::Session;
use crate::view::{Command, Link, Time};

/// Fewer recovery codes than this get a warning.
const FEW_RECOVERY_CODES: u64 = 3;
const FACTORS_PATH: &str = GET_MFA_STATUS.declaration.path;

#[derive(Template)]
#[template(path = "login/account.html")]
struct Account<'a> {
    session: &'a Session,
    session_ends: Time,
    is_renewed: bool,
    is_batch: bool,
    is_root: bool,
    /// `None` if the person may not look it up.
    token: Option<Token>,
    factors: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    /// The API path that created it.
    path: String,
    #[serde(rename = "type")]
    kind: String,
    entity_id: String,
    policies: Vec<String>,
    identity_policies: Vec<String>,
    issue_time: String,
    expire_time: Option<String>,
}

/// Turns a denial into `None`.
fn unless_denied<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.status == StatusCode::FORBIDDEN => Ok(None),
        result => result.map(Some),
    }
}

pub(super) async fn show(context: &Context) -> Outcome {
    let session = context.session.as_ref().ok_or_else(session_ended)?;
    let token = unless_denied(context.own_token().await)?;
    let factors = unless_denied(context.call(GET_MFA_STATUS.with(&())).await)?;
    let has_password = token.as_ref().is_some_and(|token| password_login(token).is_some());

    let account = Account {
        session,
        session_ends: Time::relative(&Timestamp(0).plus_seconds(session.ends_at).rfc3339()),
        is_renewed: session.renew_in_s(context).is_some(),
        is_batch: token.as_ref().is_some_and(|token| token["type"] == "batch"),
        is_root: token.as_ref().is_some_and(|token| items(&token["policies"]).any(|policy| policy == "root")),
        token: token.as_ref().map(keyward_api::parse).transpose()?,
        factors,
    };
    let page = Page::new("Your account", &account)?.action_if(
        has_password,
        "Change password",
        Link::form("account", "password"),
    );
    Ok(page.command(Command::new("token lookup")).command(Command::new("mfa status")).reply())
}

/// Lets a page continue after its person logged in again in another tab.
pub(super) async fn session(context: &Context) -> Outcome {
    Ok(Reply::Json(json!(context.session.as_ref().map(|session| [session.person(), session.csrf_token.clone()]))))
}

pub(super) async fn renew(context: &Context) -> Outcome {
    let session = context.session.as_ref().ok_or_else(session_ended)?;
    Ok(Reply::Json(json!(session.renew(context).await?)))
}

pub(super) async fn log_out(context: &Context) -> Outcome {
    let is_revoked = match &context.session {
        Some(session) if !session.has_csrf_token(context.header(CSRF_HEADER)) => return Err(session_ended()),
        Some(session) => session.revoke(context).await,
        None => !Session::is_unreadable(context),
    };
    Session::end(context);
    Ok(match is_revoked {
        true => Reply::done(Link::to("login"), "You are logged out."),
        false => Reply::done(Link::to("login").with("logout", "unrevoked"), ""),
    })
}
