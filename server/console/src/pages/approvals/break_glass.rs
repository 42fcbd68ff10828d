//! Emergency access: its request, read, close and review.
//!
//! Breaking glass gives a person a limited number of reads of named secrets, for a limited time and a stated reason. An
//! access may first wait for approval, and is reviewed after it has closed. The API enforces all of this.

use askama::Template;
use keyward_api::break_glass::{
    self as api, Access, MINUTES_DEFAULT, MINUTES_MAX, REASON_CHARS_MIN, Rotation, SECRETS_MAX, State, TEXT_CHARS_MAX,
    USES_DEFAULT, USES_MAX,
};
use keyward_api::conditions::BREAK_GLASS_HEADER;
use keyward_api::reads::ReadRequest;
use keyward_api::routes::break_glass::{
    CLOSE_EMERGENCY_ACCESS, GET_EMERGENCY_ACCESS, LIST_EMERGENCY_ACCESSES, REQUEST_EMERGENCY_ACCESS,
    REVIEW_EMERGENCY_ACCESS,
};
use keyward_api::routes::secrets::READ_SECRET;
use keyward_api::{Null, SecretData, parse_text};
use keyward_model::secret_uri::{Form, SecretUri};
use keyward_model::text::pasted;

use super::wording::{self, visible};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

#[derive(Template)]
#[template(path = "approvals/break-glass.html")]
struct Accesses<'a> {
    /// The secret that the form starts with.
    path: &'a str,
    is_all: bool,
    /// Whether the page shows one access, by its id.
    is_single: bool,
    accesses: Vec<Access>,
    next: Option<Link>,
}

#[derive(Template)]
#[template(path = "approvals/value.html")]
struct Revealed<'a> {
    data: &'a SecretData,
    uses_remaining: u64,
    window_end: Time,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let id = context.typed("id");
    let path = context.param("path");
    let is_all = context.has("all");
    if !id.is_empty() {
        let accesses = vec![context.call(GET_EMERGENCY_ACCESS.at([id], &())).await?];
        let page = Page::new("Emergency access", &Accesses { path, is_all, is_single: true, accesses, next: None })?;
        let page = page.below("Break-glass", Link::to("break-glass"));
        return Ok(page.command(Command::new("break-glass show").arg(id)).reply());
    }

    let query = api::EmergencyQuery { after: context.given("after"), open: (!is_all).then_some(true), own: None };
    let list = context.call(LIST_EMERGENCY_ACCESSES.with(&query)).await?;
    let next = context.next_page(list.next);
    let page = Page::new("Break-glass", &Accesses { path, is_all, is_single: false, accesses: list.accesses, next })?;
    let request =
        Command::new("break-glass request -reason=TEXT").arg(if path.is_empty() { "MOUNT/NAME" } else { path });
    let list = Command::new(if is_all { "break-glass list -all" } else { "break-glass list" });
    Ok(page.command(list).command(request).reply())
}

pub(super) async fn request(context: &Context) -> Outcome {
    let number = |name: &str| {
        let invalid = |_| Failure::invalid("The minutes and the reads are whole numbers.");
        context.typed(name).parse::<u32>().map(Some).map_err(invalid)
    };

    let body = api::Request {
        uris: context.param("secrets").lines().map(pasted).filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        reason: context.typed("reason").to_owned(),
        duration_minutes: number("minutes")?,
        max_uses_per_secret: number("uses")?,
        ticket: context.given("ticket").map(api::TicketReference::Text),
        ..api::Request::default()
    };
    let access = context.call(REQUEST_EMERGENCY_ACCESS.with(&body)).await?;
    let is_active = access.state == State::Active;
    Ok(done(&access, if is_active { "You can read now." } else { "Your request is sent, and waits for approval." }))
}

pub(super) async fn read(context: &Context) -> Outcome {
    let id = context.param("id");

    // Without the header this would be an ordinary read.
    if id.is_empty() {
        return Err(Failure::invalid("Name the emergency access."));
    }

    let call = READ_SECRET.with(&ReadRequest::of(context.param("uri"), None));
    let read = call.read(&context.send(Call::to_route(&call.request).header(BREAK_GLASS_HEADER, id)?).await?)?;
    let Some((data, after)) = read.data.zip(read.break_glass) else {
        return Err(Failure::invalid("The response has no value."));
    };

    let members = data.into_iter().map(|(name, json)| Ok((name, parse_text(json.expose().get(), Null::Absent)?)));
    let data = SecretData::new(members.collect::<Result<_, Failure>>()?);
    let window_end = Time::relative(after.window_end.as_deref().unwrap_or_default());
    Reply::fragment(&Revealed { data: &data, uses_remaining: after.uses_remaining.into(), window_end })
}

pub(super) async fn close(context: &Context) -> Outcome {
    let call = CLOSE_EMERGENCY_ACCESS.at([context.param("id")], &api::Comment::default());
    Ok(done(&context.call(call).await?, "The access is closed."))
}

pub(super) async fn review(context: &Context) -> Outcome {
    let outcome =
        keyward_api::parse(&context.param("outcome").into()).map_err(|_| Failure::invalid("Choose the outcome."))?;

    let body = api::ReviewRequest { outcome, notes: context.given("notes") };
    let call = REVIEW_EMERGENCY_ACCESS.at([context.param("id")], &body);
    Ok(done(&context.call(call).await?, "Your review is recorded."))
}

fn done(access: &Access, notice: &str) -> Reply {
    Reply::done(Link::to("break-glass").with("id", &access.id), notice)
}

/// The path of a URI, with its mount.
fn path_of(uri: &str) -> String {
    let parsed = SecretUri::parse(uri, Form::Secret);
    parsed.map_or_else(|_| uri.to_owned(), |uri| format!("{}/{}", uri.mount(), uri.stored_path()))
}

/// The step that an access's `deadline` is for.
fn deadline_label(access: &Access) -> &'static str {
    match access.state {
        State::Pending => "Lapses",
        State::Active if access.window_start.is_none() => "First read by",
        State::Active => "Window ends",
        _ => "Review due",
    }
}
