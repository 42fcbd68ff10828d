//! Giving access to a folder, secret or role, and removing it.
//!
//! An entry gives one person, machine or group a level of access to one path: read, write, rotate or use.

use askama::Template;
use keyward_api::directory::{Matches, Party, PartyQuery};
use keyward_api::route;
use keyward_api::routes::team::{ALLOW_ACCESS, LIST_ACCESS_ENTRIES, REMOVE_ACCESS, SEARCH_DIRECTORY};
use keyward_api::team::{Entries, EntryChange, EntryQuery, EntryRemoval, EntryResult, Level, NEVER};

use super::{ENTRIES, directory};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::Denied;
use crate::pages::browse::link_to;
use crate::pages::manage::form::{Receipt, SUGGESTIONS_MAX};
use crate::pages::secret::needs;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

const REMOVE: &str = REMOVE_ACCESS.declaration.path;
/// The entries on a page.
const ENTRIES_MAX: usize = 100;

#[derive(Template)]
#[template(path = "team/give.html")]
struct Give<'a> {
    who: &'a str,
    path: &'a str,
    wants_write: bool,
    parties: Vec<Party>,
    entries: Link,
    action: Link,
}

#[derive(Template)]
#[template(path = "team/entries.html")]
struct List {
    found: Entries,
    /// `None` if the person may not remove an entry.
    action: Option<Link>,
    next: Option<Link>,
    /// Whether earlier pages have entries.
    is_continued: bool,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let path = context.typed("path");
    let mut known = Matches::default();
    if directory::may_search(context).await {
        let query = PartyQuery { limit: Some(SUGGESTIONS_MAX), ..PartyQuery::default() };
        known = context.call(SEARCH_DIRECTORY.with(&query)).await?;
    }

    let view = Give {
        who: context.typed("who"),
        path,
        wants_write: context.has("write"),
        parties: known.parties,
        entries: with_selection(context, "access-entries").with("after", context.param("after")),
        action: with_selection(context, "access-allow"),
    };
    let mut page = Page::new("Give access", &view)?;
    if !path.is_empty() {
        page = page.below(path.trim_end_matches('/'), link_to(path));
    }
    Ok(page.command(Command::new("access allow NAME read").arg(if path.is_empty() { "PATH" } else { path })).reply())
}

pub(super) async fn list(context: &Context) -> Outcome {
    let [may_list, may_remove] = context.permits([("read", ENTRIES), ("update", REMOVE)]).await;
    if !may_list {
        return Reply::fragment(&Denied { what: "the given access", capability: "read", path: ENTRIES });
    }
    let query = EntryQuery {
        who: context.given("who"),
        path: context.given("path"),
        limit: Some(ENTRIES_MAX),
        after: Some(context.param("after").to_owned()),
    };
    let found = context.call(LIST_ACCESS_ENTRIES.with(&query)).await?;

    let action = may_remove.then(|| with_selection(context, "access-remove"));
    let next = found.next.as_ref().map(|after| with_selection(context, "access").with("after", after));
    Reply::fragment(&List { found, action, next, is_continued: context.has("after") })
}

pub(super) async fn allow(context: &Context) -> Outcome {
    change(context, ALLOW_ACCESS.with(&typed_entry(context)?), "Given").await
}

pub(super) async fn remove(context: &Context) -> Outcome {
    let EntryChange { who, level, path, until, purpose, reason, .. } = typed_entry(context)?;
    let removal = EntryRemoval { who, level, path, until, purpose, reason, document: context.given("document") };
    change(context, REMOVE_ACCESS.with(&removal), "Removed").await
}

fn typed_entry(context: &Context) -> Result<EntryChange, Failure> {
    Ok(EntryChange {
        who: context.typed("holder").to_owned(),
        level: Level::named(context.param("level"))
            .ok_or_else(|| Failure::invalid("Choose names, read, write, rotate or use."))?,
        path: context.param("place").to_owned(),
        until: context.given("until").or_else(|| context.has("endless").then(|| NEVER.to_owned())),
        purpose: context.given("purpose"),
        offline: context.given("offline"),
        reason: context.given("reason"),
    })
}

async fn change(context: &Context, call: route::Call<EntryResult>, verb: &str) -> Outcome {
    let path = call.request.route.path;
    let sent = context.call(call).await;
    let EntryResult { entry, pending, absent, still_allowed, notes } =
        sent.map_err(|failure| needs(failure, "update", path))?;
    if pending.is_some() {
        let failure = Failure::conflict("Nothing has changed yet: a second person must approve this.");
        return Err(failure.with_hint("The request waits under Approvals. Once it is approved, repeat this."));
    }

    let next = match context.param("from") {
        "person" => directory::page_of(context.typed("who")),
        _ => with_selection(context, "access"),
    };

    // Other policies and rules decide too, so this does not say that the holder can or cannot read.
    let verb = if absent { "There was no such entry" } else { verb };
    let rest = if still_allowed { " They still have this access by other means." } else { "" };
    let notice = format!("{verb}: {} access to {} for {}.{rest}", entry.level.name(), entry.path, entry.who);
    let mut receipt = Receipt::new(notice, next);
    receipt.warnings = notes;
    receipt.reply()
}

/// A link that keeps the name and path with which the page was opened.
fn with_selection(context: &Context, page: &str) -> Link {
    ["who", "path", "from"].into_iter().fold(Link::to(page), |link, name| link.with(name, context.typed(name)))
}
