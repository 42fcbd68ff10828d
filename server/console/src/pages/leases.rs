//! Leases, and the queue of revocations. No page shows a credential.

mod folder;
mod grants;

use askama::Template;
use keyward_api::error::Warning;
use keyward_api::leases::{Lease, LeaseQuery, QueuedLease, RevocationCount, RevocationQueue};
use keyward_api::routes::leases::{LIST_LEASES, REVOKE_LEASE};
use serde_json::json;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::paging::{self, ROWS_MAX, Rows};
use crate::reply::{Outcome, Page, Reply};
use crate::routes::Route;
use crate::view::{Command, Link, Time};

pub(super) const ROUTES: &[Route] = &[
    Route::get("grants", &grants::list),
    Route::post("grant-revoke", &grants::revoke),
    Route::post("grants-revoke", &grants::revoke_several),
    Route::get("leases", &page),
    Route::get("leases-folder", &folder::fragment),
    Route::get("leases-own", &own),
    Route::get("leases-queue", &queue),
    Route::post("lease-revoke", &revoke),
];

#[derive(Template)]
#[template(path = "leases/page.html")]
struct Overview<'a> {
    prefix: &'a str,
    /// `None` if the person may not see the queue.
    queue: Option<Link>,
    folder: Link,
    own: Link,
}

#[derive(Template)]
#[template(path = "leases/own.html")]
struct OwnLeases {
    rows: Vec<Lease>,
    next: Option<Link>,
}

#[derive(Template)]
#[template(path = "leases/queue.html")]
struct Queue {
    rows: Vec<QueuedLease>,
    total: u64,
    warnings: Vec<String>,
}

async fn page(context: &Context) -> Outcome {
    let prefix = folder::prefix(context);
    let queue = context.may("sudo", "sys/leases").await;
    let overview = Overview {
        prefix: &prefix,
        queue: queue.then(|| Link::to("leases-queue")),
        folder: Link::to("leases-folder").with("prefix", &prefix).with("after", context.param("after")),
        own: Link::to("leases-own").with("after", context.param("own_after")),
    };
    let mut page = Page::new("Leases", &overview)?;
    if queue {
        page = page.command(Command::new("lease queue"));
    }

    for listed in folder::listable(context, &prefix).await {
        page = page.command(Command::new("lease list").arg(listed));
    }
    Ok(page.command(Command::new("read leases")).reply())
}

async fn own(context: &Context) -> Outcome {
    let call = |after, limit| LIST_LEASES.with(&LeaseQuery { after, limit, prefix: None });
    let Rows { rows, next } =
        paging::fill(context, context.param("after"), call, |page| (page.leases, page.next)).await?;
    Reply::fragment(&OwnLeases { rows, next: next.map(|after| Link::to("leases").with("own_after", after)) })
}

async fn queue(context: &Context) -> Outcome {
    let body = context.send(Call::get("sys/leases").query("type", "revoking").query("limit", ROWS_MAX)).await?;
    let rows = keyward_api::parse::<RevocationQueue>(&body["data"])?.leases;
    let mut warnings = keyward_api::parse::<Option<Vec<String>>>(&body["warnings"])?.unwrap_or_default();
    warnings.retain(|warning| !Warning::LeasesCut.matches(warning));
    let mut total = rows.len() as u64;
    if rows.len() == ROWS_MAX
        && let Ok(count) =
            context.data::<RevocationCount>(Call::get("sys/leases/count").query("type", "revoking")).await
    {
        total = count.lease_count;
    }
    Reply::fragment(&Queue { rows, total, warnings })
}

async fn revoke(context: &Context) -> Outcome {
    let id = context.param("id").trim_matches('/');
    if id.is_empty() {
        return Err(Failure::invalid("Name a lease or a folder of leases."));
    }

    let (warnings, notice) = match context.param("how") {
        "own" => revoke_own(context, id).await?,
        how => revoke_by_path(context, id, how).await?,
    };
    let notice =
        warnings.first().map_or_else(|| notice.to_owned(), |warning| format!("The lease has ended, but {warning}."));
    Ok(Reply::done(Link::to("leases").with("prefix", context.param("prefix")), notice))
}

/// Returns the warnings, and the notice for the case that there are none.
async fn revoke_own(context: &Context, id: &str) -> Result<(Vec<String>, &'static str), Failure> {
    let lease = context.call(REVOKE_LEASE.at([id], &())).await?;
    let notice = if lease.is_revoked() {
        "The lease is revoked, and its account is gone."
    } else {
        "The lease has ended, but its account still exists. The server keeps trying to remove it."
    };
    Ok((lease.warnings.unwrap_or_default(), notice))
}

/// Like [`revoke_own`], on Vault's paths.
async fn revoke_by_path(context: &Context, id: &str, how: &str) -> Result<(Vec<String>, &'static str), Failure> {
    let (call, notice) = match how {
        "prefix" => (
            Call::post("sys/leases/revoke-prefix").path(id).body(json!({ "sync": true })),
            "The leases of the folder are revoked.",
        ),
        "force" => (
            Call::post("sys/leases/revoke-force").path(id),
            "The lease is forgotten. If its credential still exists, remove it by hand.",
        ),
        _ => (Call::post("sys/leases/revoke").body(json!({ "lease_id": id, "sync": true })), "The lease is revoked."),
    };
    let response = context.send(call).await?;
    Ok((keyward_api::parse::<Option<Vec<String>>>(&response["warnings"])?.unwrap_or_default(), notice))
}
