//! Accepts a person's invitation. The token is in the link's fragment, and only choosing a password uses it up.

use askama::Template;
use keyward_api::connection::ConnectionQuery;
use keyward_api::routes::mfa::GET_MFA_STATUS;
use keyward_api::routes::team::{ACCEPT_INVITATION, GET_CONNECTION, GET_INVITATION};
use keyward_api::team::{Acceptance, Invitee, PASSWORD_CHARS_MIN};
use keyward_api::{Hidden, route};
use keyward_model::text::quoted;

use super::attempt::{Attempt, Choice, Method};
use super::credentials::{self, suffix};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};

#[derive(Template)]
#[template(path = "login/invitation.html")]
struct Invitation {
    /// `None` until the script has sent the token.
    name: Option<String>,
}

#[derive(Template)]
#[template(path = "login/welcome.html")]
struct Welcome {
    /// The arguments of `keyward login`, and its link relative to this page.
    arguments: String,
    page: String,
    has_factor: bool,
}

pub(super) async fn show(_: &Context) -> Outcome {
    Ok(Page::new("You are invited", &Invitation { name: None })?.reply())
}

pub(super) async fn check(context: &Context) -> Outcome {
    let invitee = send(context, GET_INVITATION.with(&())).await?;
    Reply::fragment(&Invitation { name: Some(invitee.name) })
}

pub(super) async fn accept(context: &Context) -> Outcome {
    let password = context.param("password");
    if password != context.param("repeated") {
        return Err(Failure::invalid("The two passwords differ."));
    }
    let invitee = send(context, ACCEPT_INVITATION.with(&Acceptance { password: Hidden::new(password) })).await?;
    let choice = Choice::new(Method::Userpass, &invitee.mount, "").in_tenant(suffix(context.typed("token")));
    let attempt = Attempt::new(choice, "welcome");
    // The invitation is used up, so a failed login must not lead back to it.
    let by_hand = Reply::done(attempt.again(), format!("Your password is set. Log in as {}.", invitee.name));
    Ok(credentials::password(context, attempt, &invitee.name).await.unwrap_or(by_hand))
}

/// Shows the first commands, and offers a second factor unless the login has required one.
pub(super) async fn welcome(context: &Context) -> Outcome {
    let status = context.call(GET_MFA_STATUS.with(&())).await?;
    let connection = context.call(GET_CONNECTION.with(&ConnectionQuery::default())).await?;
    let token = context.own_token().await?;

    let mut words = vec!["-method=userpass".to_owned()];
    if let Some(choice) = Choice::last(context).filter(|choice| choice.mount != choice.method.name()) {
        words.push(format!("-path={}", quoted(&choice.mount)));
    }
    if !context.tenant().is_empty() {
        words.push(format!("-namespace={}", quoted(context.tenant())));
    }
    words.push(format!("username={}", quoted(token["meta"]["username"].as_str().unwrap_or("NAME"))));

    let welcome =
        Welcome { arguments: words.join(" "), page: connection.login_page(), has_factor: !status.factors.is_empty() };
    Ok(Page::new("Welcome", &welcome)?.reply())
}

async fn send(context: &Context, call: route::Call<Invitee>) -> Result<Invitee, Failure> {
    let token = token_of_link(context)?;
    match context.send_as(Some(token), Call::to_route(&call.request).in_tenant(suffix(token))?).await {
        Err(failure) if failure.is_denied() => {
            Err(Failure::invalid("This invitation was used or replaced, has expired, or is incomplete.")
                .with_hint("If you have not chosen a password with it, tell the sender."))
        }
        response => Ok(call.read(&response?)?),
    }
}

/// The token that the script has taken from the fragment of the link.
pub(super) fn token_of_link(context: &Context) -> Result<&str, Failure> {
    let token = Some(context.typed("token")).filter(|token| !token.is_empty());
    token.ok_or_else(|| Failure::invalid("The link is incomplete: the part after # is missing."))
}
