//! Leases, and the queue of revocations. No page shows a credential.

mod grants;

use askama::Template;
use futures_util::future::join_all;
use keyward_api::leases::Lease;
use serde::Deserialize;
use serde_json::json;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::paging::{self, ROWS_MAX, Rows, strictly};
use crate::reply::{Outcome, Page, Reply};
use crate::routes::Route;
use crate::view::{Command, Link, Time};

/// Levels that the list descends by itself while a folder holds only one other.
const DESCENTS_MAX: usize = 3;

pub(super) const ROUTES: &[Route] = &[
    Route::get("grants", |context| Box::pin(grants::list(context))),
    Route::post("grant-revoke", |context| Box::pin(grants::revoke(context))),
    Route::post("grants-revoke", |context| Box::pin(grants::revoke_several(context))),
    Route::get("leases", |context| Box::pin(page(context))),
    Route::get("leases-folder", |context| Box::pin(folder(context))),
    Route::get("leases-own", |context| Box::pin(own(context))),
    Route::get("leases-queue", |context| Box::pin(queue(context))),
    Route::post("lease-revoke", |context| Box::pin(revoke(context))),
];

#[derive(Template)]
#[template(path = "leases/page.html")]
struct Overview<'a> {
    prefix: &'a str,
    /// The fragments, if the person may see them.
    queue: Option<Link>,
    folder: Option<Link>,
    own: Link,
}

#[derive(Template)]
#[template(path = "leases/folder.html")]
struct Folder {
    /// Empty, or with a slash at its end.
    prefix: String,
    trail: Vec<(String, Link)>,
    folders: Vec<(String, Link)>,
    leases: Vec<Listed>,
    next: Option<Link>,
}

/// The result of `sys/leases/lookup`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Listed {
    id: String,
    issue_time: Option<String>,
    expire_time: Option<String>,
    revoke_error: Option<String>,
}

#[derive(Template)]
#[template(path = "leases/own.html")]
struct Own {
    rows: Vec<Lease>,
    next: Option<Link>,
}

#[derive(Template)]
#[template(path = "leases/queue.html")]
struct Queue {
    rows: Vec<Queued>,
    total: u64,
    warnings: Vec<String>,
}

/// A lease that has ended, and whose credential still exists.
#[derive(Deserialize)]
struct Queued {
    lease_id: String,
    ended: String,
    attempts: u64,
    error: String,
    next_try: Option<String>,
}

fn folder_of(context: &Context) -> String {
    let prefix = context.typed("prefix").trim_matches('/');
    if prefix.is_empty() { String::new() } else { format!("{prefix}/") }
}

async fn page(context: &Context) -> Outcome {
    let prefix = folder_of(context);
    let lookup = format!("sys/leases/lookup/{prefix}");
    let [queue, list, sudo] = context.permits([("sudo", "sys/leases"), ("list", &lookup), ("sudo", &lookup)]).await;
    let folder = Link::to("leases-folder").with("prefix", &prefix).with("after", context.param("after"));
    let overview = Overview {
        prefix: &prefix,
        queue: queue.then(|| Link::to("leases-queue")),
        folder: (list && sudo).then_some(folder),
        own: Link::to("leases-own").with("after", context.param("own_after")),
    };
    let page = Page::new("Leases", &overview)?.command(Command::new("lease list").arg(&prefix));
    Ok(page.command(Command::new("lease queue")).reply())
}

async fn folder(context: &Context) -> Outcome {
    let (mut prefix, after) = (folder_of(context), context.param("after"));
    let mut names = names_in(context, &prefix, after).await?;
    for _ in 0..DESCENTS_MAX {
        match names.as_slice() {
            [only] if only.ends_with('/') && after.is_empty() => prefix.push_str(only),
            _ => break,
        }
        names = names_in(context, &prefix, "").await?;
    }
    let link = |prefix: &str| Link::to("leases").with("prefix", prefix);
    let has_more = names.len() > ROWS_MAX;
    names.truncate(ROWS_MAX);
    let next = names.last().filter(|_| has_more).map(|last| link(&prefix).with("after", last));
    let (folders, leases): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.ends_with('/'));
    let [may_look_up] = context.permits([("update", "sys/leases/lookup")]).await;
    let look_up = async |id: String| {
        let call = Call::ask("sys/leases/lookup").body(json!({ "lease_id": id }));
        // A lease that has just ended is listed without its times.
        let found = if may_look_up { context.data::<Listed>(call).await.ok() } else { None };
        Listed { id, ..found.unwrap_or_default() }
    };
    let lookups: Vec<_> = leases.iter().map(|name| look_up(format!("{prefix}{name}"))).collect();
    let leases = join_all(lookups).await;
    let folders = folders.into_iter().map(|name| (name.clone(), link(&format!("{prefix}{name}")))).collect();
    let (mut trail, mut above) = (Vec::new(), String::new());
    for name in prefix.split_terminator('/') {
        above = format!("{above}{name}/");
        trail.push((name.to_owned(), link(&above)));
    }
    Reply::fragment(&Folder { prefix, trail, folders, leases, next })
}

/// The names of one page, and one more if another page follows.
async fn names_in(context: &Context, prefix: &str, after: &str) -> Result<Vec<String>, Failure> {
    let call = Call::list("sys/leases/lookup").path(prefix).query("limit", ROWS_MAX + 1).query("after", after);
    match context.send(call).await {
        Ok(body) => strictly(&body["data"]["keys"]),
        Err(failure) if failure.is_absent() => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

async fn own(context: &Context) -> Outcome {
    let Rows { rows, next } = paging::fill(context, || Call::get("leases"), "leases", context.param("after")).await?;
    Reply::fragment(&Own { rows, next: next.map(|after| Link::to("leases").with("own_after", after)) })
}

async fn queue(context: &Context) -> Outcome {
    let body = context.send(Call::get("sys/leases").query("type", "revoking").query("limit", ROWS_MAX)).await?;
    let rows: Vec<Queued> = strictly(&body["data"]["leases"])?;
    let mut warnings: Vec<String> = keyward_api::decode(&body["warnings"]);
    warnings.retain(|warning| !warning.contains("limit=none"));
    let mut total = rows.len() as u64;
    if rows.len() == ROWS_MAX
        && let Ok(count) = context.send(Call::get("sys/leases/count").query("type", "revoking")).await
    {
        total = count["data"]["lease_count"].as_u64().unwrap_or(total);
    }
    Reply::fragment(&Queue { rows, total, warnings })
}

async fn revoke(context: &Context) -> Outcome {
    let id = context.param("id").trim_matches('/');
    if id.is_empty() {
        return Err(Failure::invalid("Name a lease or a folder of leases."));
    }
    let notice = match context.param("how") {
        "own" => match context.send(Call::post("leases").segment(id).path("revoke")).await?["state"].as_str() {
            Some("revoked") => "The lease is revoked, and its account is gone.",
            _ => "The lease has ended, but its account still exists. The server keeps trying to remove it.",
        },
        "prefix" => {
            context.send(Call::post("sys/leases/revoke-prefix").path(id).body(json!({ "sync": true }))).await?;
            "The leases of the folder are revoked."
        }
        "force" => {
            context.send(Call::post("sys/leases/revoke-force").path(id)).await?;
            "The lease is forgotten. If its credential still exists, remove it by hand."
        }
        _ => {
            context.send(Call::post("sys/leases/revoke").body(json!({ "lease_id": id, "sync": true }))).await?;
            "The lease is revoked."
        }
    };
    Ok(Reply::done(Link::to("leases").with("prefix", context.param("prefix")), notice))
}

/// The last part of a lease's id, shortened.
fn short(id: &str) -> String {
    let name = id.rsplit('/').next().unwrap_or(id);
    name.char_indices().nth(24).map_or_else(|| name.to_owned(), |(end, _)| format!("{}…", &name[..end]))
}
