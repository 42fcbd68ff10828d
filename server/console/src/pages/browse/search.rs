//! The search for secrets by their name, or by that of a variable.

use askama::Template;
use keyward_api::bulk::{SearchPage, SearchRequest};
use keyward_api::routes::secrets::SEARCH_SECRETS;
use keyward_model::OrderBy as _;

use super::listing::PAGE_NAMES;
use super::mounts::{self, Mount, Mounts};
use super::open::{Target, probe, typed_path};
use super::{link_to, readers_link, split_name};
use crate::call::Failure;
use crate::context::Context;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link};

/// Requests for one page of results. Each examines a bounded number of secrets.
const SEARCH_CALLS_MAX: usize = 12;

#[derive(Template)]
#[template(path = "browse/search.html")]
struct Search<'a> {
    query: &'a str,
    secrets: Link,
    /// The same search among the names of variables, on the first page.
    variables: Option<Link>,
    is_by_key: bool,
    principals: Option<Link>,
}

#[derive(Template)]
#[template(path = "browse/found.html")]
struct Results {
    path: String,
    /// The part of a variable's name that was sought; empty in a search for secrets.
    variable: String,
    found: Vec<String>,
    /// Mounts that could not be searched.
    unavailable: Vec<String>,
    next: Option<Link>,
}

/// The mount that a query begins with, and the part of a name to look for.
fn split<'a>(mounts: &'a Mounts, query: &'a str) -> (Option<&'a Mount>, &'a str) {
    let mount = mounts.find(query).filter(|mount| query.starts_with(&mount.path));
    (mount, mount.map_or(query, |mount| mount.relative(query)).trim_matches('*'))
}

pub(super) async fn page(context: &Context) -> Outcome {
    let query = typed_path(context.typed("q"));
    if query.is_empty() {
        return Reply::redirect(Link::to("secrets"));
    }

    let mounts = Mounts::read(context).await?;
    let (mount, name) = split(&mounts, &query);
    let after = context.param("after");
    let by = context.param("by");
    let is_first = by.is_empty() && after.is_empty();
    if let Some(mount) = mount
        && is_first
        && !query.ends_with('*')
        && (query.ends_with('/') || probe(context, mount, mount.relative(&query)).await == Target::Secret)
    {
        return Reply::redirect(link_to(&query));
    }

    let search = Search {
        query: &query,
        secrets: Link::to("search-secrets").with("q", &query).with("after", after).with("by", by),
        variables: (is_first && !name.is_empty() && !name.contains('/'))
            .then(|| Link::to("search-secrets").with("q", &query).with("by", "key").with("brief", true)),
        is_by_key: !by.is_empty(),
        principals: (is_first && mount.is_none()).then(|| Link::to("search-principals").with("q", &query)),
    };

    let command = match (name, mount) {
        ("", None) => mounts::command(context).await,
        _ if !by.is_empty() && !name.is_empty() => Command::new("kv search").flag("key", name),
        (_, None) => Command::new("kv search").arg(name),
        (_, Some(mount)) => command_in(mount, name),
    };
    Ok(Page::new("Search", &search)?.command(command).reply())
}

/// The command for a search in one mount. `kv search` cannot name a mount that has no URI.
fn command_in(mount: &Mount, name: &str) -> Command {
    match (name, mount.uri()) {
        ("", Some(_)) => Command::new("kv search ''").arg(&mount.path),
        (_, Some(_)) => Command::new("kv search").arg(name).arg(&mount.path),
        (_, None) if !name.is_empty() => Command::new("kv search").arg(name),
        (_, None) => Command::new("kv list").arg(&mount.path),
    }
}

pub(super) async fn results(context: &Context) -> Outcome {
    let mounts = Mounts::read(context).await?;
    let query = context.param("q");
    let (mount, name) = split(&mounts, query);

    let mut after = context.param("after").to_owned();
    let path = if query.contains('/') { query.trim_end_matches('*').to_owned() } else { String::new() };
    let variable = if !context.has("by") { String::new() } else { name.to_owned() };

    let mut results = Results { path, variable, found: Vec::new(), unavailable: Vec::new(), next: None };
    for _ in 0..SEARCH_CALLS_MAX {
        let page = ask(context, mount, name, &after, PAGE_NAMES - results.found.len()).await?;

        // A mount without a URI is searched together with the others.
        let paths = page.secrets.into_iter().map(|secret| secret.path);
        results.found.extend(paths.filter(|path| mount.is_none_or(|mount| path.starts_with(&mount.path))));
        results.unavailable.extend(page.unavailable);
        after = page.next.unwrap_or_default();

        // Every search includes variables, so it opens only the first values. The next page has the others.
        if after.is_empty() || results.found.len() >= PAGE_NAMES || context.has("brief") {
            break;
        }
    }

    results.found.order_by(|a, b| split_name(a).cmp(&split_name(b)));
    let next = Link::to("search").with("q", query).with("after", &after).with("by", context.param("by"));
    results.next = (!after.is_empty()).then_some(next);
    Reply::fragment(&results)
}

pub(super) async fn ask(
    context: &Context,
    mount: Option<&Mount>,
    name: &str,
    after: &str,
    limit: usize,
) -> Result<SearchPage, Failure> {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let is_by_key = context.has("by");
    let request = SearchRequest {
        prefix: mount.and_then(Mount::uri),
        name: if is_by_key { None } else { given(name) },
        key: if is_by_key { given(name) } else { None },
        limit: Some(limit),
        after: given(after),
        ..SearchRequest::default()
    };
    context.call(SEARCH_SECRETS.with(&request)).await
}
