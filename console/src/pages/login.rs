//! Logging in and out.

use askama::Template;
use serde_json::json;

use crate::call::Call;
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::routes::Route;
use crate::session::Session;
use crate::view::Link;

pub(super) const ROUTES: &[Route] = &[
    Route::get("login", |context| Box::pin(form(context))).public(),
    Route::post("login", |context| Box::pin(log_in(context))).public(),
    Route::post("logout", |context| Box::pin(log_out(context))),
    Route::get("session", |context| Box::pin(session(context))),
];

#[derive(Template)]
#[template(path = "login/form.html")]
struct Form;

async fn form(_: &Context) -> Outcome {
    Ok(Page::new("Log in", &Form)?.reply())
}

async fn log_in(context: &Context) -> Outcome {
    let token = context.typed("token");
    let body = context.send_as(Some(token), Call::get("auth/token/lookup-self")).await?;
    Session::start(context, token, body["data"]["display_name"].as_str().unwrap_or_default().to_owned())?;
    Ok(Reply::done(Link::to("today"), ""))
}

async fn log_out(context: &Context) -> Outcome {
    Session::end(context);
    Ok(Reply::done(Link::to("login"), "You are logged out."))
}

/// Lets a page continue after its person logged in again in another tab.
async fn session(context: &Context) -> Outcome {
    Ok(Reply::Json(json!(context.session.as_ref().map(|session| [&session.name, &session.csrf_token]))))
}
