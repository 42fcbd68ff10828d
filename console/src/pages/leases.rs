//! Grants and leases.

use askama::Template;

use crate::call::Call;
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::routes::Route;
use crate::view::{Command, Link, Time};

pub(super) const ROUTES: &[Route] = &[
    Route::get("leases", |context| Box::pin(list(context))),
    Route::post("lease-revoke", |context| Box::pin(revoke(context))),
];

#[derive(Template)]
#[template(path = "leases/list.html")]
struct List {
    rows: Vec<(String, Time)>,
}

async fn list(context: &Context) -> Outcome {
    let body = context.send(Call::get("leases")).await?;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let leases = body["leases"].as_array().into_iter().flatten();
    let rows = leases.map(|lease| (text(&lease["id"]), Time::relative(&text(&lease["expires_at"])))).collect();
    Ok(Page::new("Leases", &List { rows })?.command(Command::new("lease list")).reply())
}

async fn revoke(context: &Context) -> Outcome {
    context.send(Call::post("leases").segment(context.param("id")).path("revoke")).await?;
    Ok(Reply::done(Link::to("leases"), "The lease is revoked."))
}
