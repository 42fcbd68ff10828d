//! The mounts, and the folders below them.

use askama::Template;
use keyward_model::OrderBy as _;

use super::listing::{self, Entry};
use super::mounts::{self, Mount, Mounts};
use super::places::{self, PolicyPath};
use super::{as_folder, environments, link_to, readers_link};
use crate::context::Context;
use crate::pages::team::ALLOW;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link};

#[derive(Template)]
#[template(path = "browse/mounts.html")]
struct Top<'a> {
    mounts: &'a [Mount],
    places: Vec<PolicyPath>,
    path: &'a str,
}

#[derive(Template)]
#[template(path = "browse/folder.html")]
struct Folder<'a> {
    path: &'a str,
    mount: &'a Mount,
    rows: Vec<Entry>,
    has_details: bool,
    first: Option<Link>,
    next: Option<Link>,
}

#[derive(Template)]
#[template(path = "browse/unlisted.html")]
struct Unlisted<'a> {
    path: &'a str,
    /// The path of the missing right.
    route: String,
    places: Vec<PolicyPath>,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let mut mounts = Mounts::read(context).await?;
    let path = as_folder(context.param("path"));

    // The name of a mount may have several segments.
    if path.is_empty() || mounts.0.iter().any(|mount| mount.path != path && mount.path.starts_with(&path)) {
        let top = Top { mounts: &mounts.0, places: places::below(context, &mounts, "").await, path: "" };
        let page = Page::new("Secrets", &top)?;
        return Ok(offer_access(context, page, "").await.command(mounts::command(context).await).reply());
    }

    mounts.add(context, &path).await;

    // Only somebody who sees all mounts knows that this one does not exist.
    if mounts.find(&path).is_none() && !context.may("read", "sys/mounts").await {
        return Reply::redirect(Link::to("borrow").with("path", &path));
    }

    let mount = mounts.require(&path)?;
    let folder = mount.relative(&path);
    let after = context.param("after");

    let mut trail = vec![(mount.path.trim_end_matches('/'), mount.path.as_str())];
    let mut end = mount.path.len();
    for segment in folder.split_terminator('/') {
        end += segment.len() + 1;
        trail.push((segment, &path[..end]));
    }

    let title = format!("{}/", trail.pop().unwrap_or_default().0);

    let mut page = match listing::list(context, mount, folder, after).await {
        Ok(listing) => {
            let next = context.next_page(listing.entries.last().filter(|_| listing.has_more).map(|last| &last.name));
            let first = (!after.is_empty()).then(|| link_to(&path));
            let rows = rows(context, mount, &path, listing.entries).await;
            let has_details = rows.iter().any(|row| row.details.is_some());
            let has_rows = !rows.is_empty();
            let page = Page::new(title, &Folder { path: &path, mount, rows, has_details, first, next })?;
            page.action_if(has_rows, "Compare environments", environments::link_from(&path))
        }
        Err(failure) if failure.is_denied() => {
            let places = places::below(context, &mounts, &path).await;
            let page = Page::new(title, &Unlisted { path: &path, route: mount.route("metadata", folder), places })?;
            page.action("Ask for access", Link::to("borrow").with("path", &path))
        }
        Err(failure) => return Err(failure),
    };
    page = page.below("Secrets", Link::to("secrets"));
    for (label, path) in trail {
        page = page.below(label, link_to(path));
    }

    // Capabilities are asked for a path, so a made-up name stands for the secrets of the folder.
    let undelete = mount.route("undelete", &format!("{folder}any"));
    if mount.has_local_metadata() && context.may("update", &undelete).await {
        page = page.action("Deleted secrets", Link::to("secrets-deleted").with("path", &path));
    }
    page = offer_access(context, page, &path).await;
    if !is_read_only(context, mount, &path).await {
        page = page.action("New secret", Link::to("secret-new").with("path", &path));
    }
    Ok(page.command(Command::new("kv list").arg(&path)).reply())
}

/// A right to create may cover only some names, so the top of a mount never counts as read-only.
async fn is_read_only(context: &Context, mount: &Mount, folder: &str) -> bool {
    let below = mount.relative(folder);
    let example = mount.route("data", &format!("{below}any"));
    !below.is_empty() && context.permits([("read", &example), ("create", &example)]).await == [true, false]
}

async fn offer_access(context: &Context, page: Page, path: &str) -> Page {
    page.action_if(context.may("update", ALLOW).await, "Give access", Link::to("access").with("path", path))
}

/// The rows of a page, folders first.
async fn rows(context: &Context, mount: &Mount, folder: &str, mut rows: Vec<Entry>) -> Vec<Entry> {
    rows.order_by_key(|row| !row.name.ends_with('/'));
    let mut wanted = Vec::new();
    for row in &mut rows {
        if mount.has_local_metadata() && !row.name.ends_with('/') && row.details.is_none() {
            let path = format!("{}{}", mount.relative(folder), row.name);
            wanted.push((mount.route("metadata", &path), &mut row.details));
        }
    }

    listing::fill_details(context, wanted).await;
    rows
}
