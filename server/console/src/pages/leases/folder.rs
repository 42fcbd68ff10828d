//! The leases of all holders, by the path that issued them.

use askama::Template;
use futures_util::future::join_all;
use keyward_api::leases::LeaseLookup;
use serde_json::json;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::access::listing;
use crate::paging::ROWS_MAX;
use crate::reply::{Outcome, Reply};
use crate::view::{Link, Time};

/// Levels that the list descends by itself while a folder holds only one other.
const DESCENTS_MAX: usize = 3;
/// The length of the end of an id that a row shows.
const ENDING_BYTES: usize = 6;

#[derive(Template)]
#[template(path = "leases/folder.html")]
struct Folder {
    /// Empty, or with a slash at its end.
    prefix: String,
    trail: Vec<(String, Link)>,
    folders: Vec<(String, Link)>,
    leases: Vec<LeaseLookup>,
    next: Option<Link>,
}

fn title(lease: &LeaseLookup) -> String {
    lease.holder.as_ref().map_or_else(|| crate::view::lease(&lease.id), |holder| format!("Login of {holder}"))
}

/// The end of the id, which tells the leases of one holder apart.
fn ending(lease: &LeaseLookup) -> &str {
    lease.id.get(lease.id.len().saturating_sub(ENDING_BYTES)..).unwrap_or_default()
}

#[derive(Template)]
#[template(path = "leases/denied.html")]
struct Denied<'a> {
    prefix: &'a str,
}

/// The requested folder: empty, or with a slash at its end.
pub(super) fn prefix(context: &Context) -> String {
    let prefix = context.typed("prefix").trim_matches('/');
    if prefix.is_empty() { String::new() } else { format!("{prefix}/") }
}

pub(super) async fn fragment(context: &Context) -> Outcome {
    let mut prefix = prefix(context);
    let after = context.param("after");
    let mut names = listable(context, &prefix).await;
    if names.is_empty() {
        return Reply::fragment(&Denied { prefix: &prefix });
    }

    if names.contains(&prefix) {
        names = names_in(context, &prefix, after).await?;
    }

    for _ in 0..DESCENTS_MAX {
        match names.as_slice() {
            [only]
                if only.ends_with('/') && after.is_empty() && may_list(context, &format!("{prefix}{only}")).await =>
            {
                prefix.push_str(only);
            }
            _ => break,
        }
        names = names_in(context, &prefix, "").await?;
    }

    let link = |prefix: &str| Link::to("leases").with("prefix", prefix);
    let has_more = names.len() > ROWS_MAX;
    names.truncate(ROWS_MAX);

    let next = if has_more { names.last().map(|last| link(&prefix).with("after", last)) } else { None };
    let (folders, leases): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.ends_with('/'));
    let may_look_up = context.may("update", "sys/leases/lookup").await;
    let look_up = async |id: String| {
        let call = Call::ask("sys/leases/lookup").body(json!({ "lease_id": id }));
        // A lease that has just ended is listed without its times.
        let found = if may_look_up { context.data::<LeaseLookup>(call).await.ok() } else { None };
        LeaseLookup { id, ..found.unwrap_or_default() }
    };
    let lookups: Vec<_> = leases.iter().map(|name| look_up(format!("{prefix}{name}"))).collect();
    let leases = join_all(lookups).await;
    let folders = folders.into_iter().map(|name| (name.clone(), link(&format!("{prefix}{name}")))).collect();

    let mut trail = Vec::new();
    let mut above = String::new();
    for name in prefix.split_terminator('/') {
        above = format!("{above}{name}/");
        trail.push((name.to_owned(), link(&above)));
    }

    Reply::fragment(&Folder { prefix, trail, folders, leases, next })
}

/// The names of one page, and one more if another page follows.
async fn names_in(context: &Context, prefix: &str, after: &str) -> Result<Vec<String>, Failure> {
    listing::names(context, &format!("sys/leases/lookup/{prefix}"), after, Some(ROWS_MAX + 1)).await
}

/// The folder itself if the person may list it; otherwise, for the top folder, those in it that the person may list.
pub(super) async fn listable(context: &Context, prefix: &str) -> Vec<String> {
    if may_list(context, prefix).await {
        vec![prefix.to_owned()]
    } else if prefix.is_empty() {
        permitted_tops(context).await
    } else {
        Vec::new()
    }
}

async fn may_list(context: &Context, prefix: &str) -> bool {
    let path = format!("sys/leases/lookup/{prefix}");
    context.permits([("list", &path), ("sudo", &path)]).await == [true; 2]
}

/// The mounts with leases that the person may list. Even an administrator with `*` may not list the top folder, since the
/// default policy has a more specific path for it.
async fn permitted_tops(context: &Context) -> Vec<String> {
    let table = context.visible_mounts("secret").await.unwrap_or_default();
    let mounts = table.as_object().into_iter().flatten();
    let mut candidates = vec!["auth/".to_owned()];
    candidates.extend(
        mounts.filter(|(_, mount)| mount["type"] == "database" || mount["type"] == "aws").map(|(path, _)| path.clone()),
    );
    candidates.truncate(ROWS_MAX);

    let mut tops = Vec::new();
    for top in candidates {
        if may_list(context, &top).await {
            tops.push(top);
        }
    }

    tops
}
