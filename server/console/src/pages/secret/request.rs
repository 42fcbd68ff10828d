//! The card on which a person asks to borrow access to a secret or folder.
//!
//! Borrowed access starts when it is approved, and ends by itself. The card also replaces a page on which the person
//! has no right.

use askama::Template;
use keyward_api::approvals::{InboxQuery, Request};
use keyward_api::routes::approvals::LIST_INBOX;
use keyward_api::routes::team::BORROW_ACCESS;
use keyward_api::team::{BorrowRequest, Level};
use keyward_model::secret_uri::covers;

use super::place::{SecretAddress, optional};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::approvals::{is_own, own_rejected, rejection};
use crate::paging::ROWS_MAX;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

/// The capabilities, each on its family of paths, of which one makes the page of a secret useful.
const RIGHTS: [(&str, &str); 12] = [
    ("read", "metadata"),
    ("update", "metadata"),
    ("delete", "metadata"),
    ("read", "subkeys"),
    ("read", "data"),
    ("create", "data"),
    ("update", "data"),
    ("patch", "data"),
    ("delete", "data"),
    ("update", "aliases"),
    ("update", "delete"),
    ("update", "undelete"),
];

#[derive(Template)]
#[template(path = "secret/request.html")]
struct Card<'a> {
    /// Empty if the person types one, as for a mount that she cannot see.
    path: &'a str,
    /// The person's open requests that include the path.
    requests: Vec<Request>,
    /// Her latest request that includes the path, if it was rejected and none is open.
    rejected: Option<Request>,
    wants_write: bool,
    /// Set if the card stands in for a page: the link that opens that page all the same.
    anyway: Option<Link>,
}

impl<'a> Card<'a> {
    async fn load(context: &Context, path: &'a str) -> Result<Self, Failure> {
        let query = InboxQuery { kind: Some("borrow".into()), limit: Some(ROWS_MAX), ..InboxQuery::default() };
        let open = optional(context.call(LIST_INBOX.with(&query)).await)?;

        let mut requests = Vec::new();
        for request in open.unwrap_or_default().requests {
            if includes(&request, path) && is_own(context, &request).await != Some(false) {
                requests.push(request);
            }
        }

        let mut rejected = None;
        if requests.is_empty() {
            rejected = own_rejected(context, "borrow").await.into_iter().find(|request| includes(request, path));
        }
        Ok(Self { path, requests, rejected, wants_write: context.has("write"), anyway: None })
    }

    /// The folders above the path, the nearest first. A whole mount is offered only if nothing else is above it.
    fn folders(&self) -> Vec<&str> {
        let ends = self.path.trim_end_matches('/').rmatch_indices('/');
        let mut folders: Vec<_> = ends.map(|(end, _)| &self.path[..=end]).collect();
        if folders.len() > 1 {
            folders.pop();
        }
        folders
    }

    fn page(&self) -> Outcome {
        let (title, path) = if self.path.is_empty() { ("Borrow access", "PATH") } else { (self.path, self.path) };
        let page = Page::new(title, self)?.within("secrets").below("Secrets", Link::to("secrets"));
        Ok(page.command(Command::new("access request").flag("until", "4h").arg(path)).reply())
    }
}

fn includes(request: &Request, path: &str) -> bool {
    request.details.iter().any(|detail| detail.name == "path" && covers(&detail.value, path))
}

/// The card as the whole page, if the person has no right on any of these secrets. It is about the path of the page.
pub(crate) async fn instead_of(context: &Context, paths: &[String]) -> Result<Option<Reply>, Failure> {
    // A rule can permit a read with a purpose or a ticket, which no capability shows.
    if context.has("anyway") {
        return Ok(None);
    }

    for path in paths {
        let Ok(place) = SecretAddress::find(context, path).await else { continue };
        if place.permits(context, RIGHTS).await.contains(&true) {
            return Ok(None);
        }
    }

    let card = Card::load(context, context.param("path").trim_start_matches('/')).await?;
    Card { anyway: Some(context.link_with("anyway", "1")), ..card }.page().map(Some)
}

pub(super) async fn page(context: &Context) -> Outcome {
    Card::load(context, context.param("path")).await?.page()
}

pub(super) async fn panel(context: &Context) -> Outcome {
    Reply::fragment(&Card::load(context, context.param("path")).await?)
}

pub(super) async fn ask(context: &Context) -> Outcome {
    let level = Level::named(context.param("level")).ok_or_else(|| Failure::invalid("Choose what you need to do."))?;
    let request = BorrowRequest {
        level,
        path: context.typed("place").to_owned(),
        until: context.typed("until").to_owned(),
        purpose: None,
        reason: Some(context.typed("reason").to_owned()),
    };

    let made = context.call(BORROW_ACCESS.with(&request)).await?;

    // The server may have corrected a typed path.
    let stored = made.detail("path").unwrap_or_default();
    let shown = if !context.has("path") { stored } else { context.param("path") };
    Ok(Reply::done(Link::to("borrow").with("path", shown), "Your request is sent."))
}
