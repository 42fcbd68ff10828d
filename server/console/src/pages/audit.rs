//! The search of the audit log, and the state of its chains.

mod chain;
mod export;
mod filters;
mod names;
mod records;
mod scan;

use askama::Template;
use keyward_api::routes::audit::{CHECK_AUDIT_CHAINS, RESOLVE_AUDIT_NAMES, SEARCH_AUDIT};

use self::filters::{ACTIONS, Filters, PERIODS};
use crate::context::Context;
use crate::reply::{Outcome, Page};
use crate::routes::Route;
use crate::view::{Command, Link};

pub(super) const ROUTES: &[Route] = &[
    Route::get("audit", &page),
    Route::get("audit-records", &records::fragment),
    Route::get("audit-export", &export::file),
    Route::get("audit-chain", &chain::fragment).of_cluster(),
];

const SEARCH: &str = SEARCH_AUDIT.declaration.path;
const CHAIN: &str = CHECK_AUDIT_CHAINS.declaration.path;
const RESOLVE: &str = RESOLVE_AUDIT_NAMES.declaration.path;

#[derive(Template)]
#[template(path = "audit/page.html")]
struct Search<'a> {
    search: &'a Filters<'a>,
    records: Link,
    may_search: bool,
    may_check: bool,
    has_cluster: bool,
}

fn member_name(name: Option<&str>) -> &str {
    name.unwrap_or("a former member")
}

async fn page(context: &Context) -> Outcome {
    let [may_search, may_check] = context.permits([("update", SEARCH), ("read", CHAIN)]).await;
    let search = Filters::read(context);
    let records = search.link("audit-records").with("after", context.param("after"));
    let has_cluster = context.tenant().is_empty();
    let page = Page::new("Audit", &Search { search: &search, records, may_search, may_check, has_cluster })?;
    let verify = has_cluster.then(|| Command::new("audit verify -cluster").arg("DIRECTORY"));
    Ok(verify.into_iter().fold(page.command(search.command()), Page::command).reply())
}
