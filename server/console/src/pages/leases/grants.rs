//! Grants. The API returns no handle after the issue, so no page can show one.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use futures_util::future::join_all;
use keyward_api::grants::{Grant, GrantSelector, RevokeGrantsRequest, Revoked};
use keyward_model::secret_uri::{Form, SecretUri};
use serde_json::json;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::paging::{self, Rows};
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

/// An administrator of grants has `update` and `sudo` here.
const ADMINISTRATION: &str = "sys/authz/grants";
/// The scheme of a folder that was typed without one.
const SCHEME: &str = "keyward+kv2://";

#[derive(Template)]
#[template(path = "leases/grants.html")]
struct Grants<'a> {
    prefix: &'a str,
    /// Whether those of all holders are listed.
    is_all: bool,
    rows: Vec<Grant>,
    /// The names of the entities among the holders, by subject.
    holders: BTreeMap<String, String>,
    next: Option<Link>,
}

impl Grants<'_> {
    fn holder(&self, grant: &Grant) -> &str {
        let name = grant.subject.as_ref().and_then(|subject| self.holders.get(subject));
        name.map_or("a token without an entity", String::as_str)
    }
}

pub(super) async fn list(context: &Context) -> Outcome {
    let (prefix, after) = (context.typed("prefix"), context.param("after"));
    let wanted = [("update", ADMINISTRATION), ("sudo", ADMINISTRATION), ("read", "identity/entity/id/*")];
    let [update, sudo, may_name] = context.permits(wanted).await;
    let grants = |all: &'static str| move || Call::get("grants").query("prefix", uri_prefix(prefix)).query("all", all);
    let all = if update && sudo { Some(paging::fill(context, grants("true"), "grants", after).await) } else { None };
    let (is_all, Rows::<Grant> { rows, next }) = match all {
        Some(page) if !page.as_ref().is_err_and(Failure::is_denied) => (true, page?),
        _ => (false, paging::fill(context, grants(""), "grants", after).await?),
    };
    let holders = if is_all { holders(context, &rows, may_name).await } else { BTreeMap::new() };
    let next = next.map(|after| context.link_with("after", &after));
    let command = Command::new(if is_all { "grant list -all" } else { "grant list" }).arg(prefix);
    Ok(Page::new("Grants", &Grants { prefix, is_all, rows, holders, next })?.command(command).reply())
}

async fn holders(context: &Context, grants: &[Grant], may_name: bool) -> BTreeMap<String, String> {
    let ids: BTreeSet<_> = grants.iter().filter_map(|grant| grant.subject.as_ref()?.strip_prefix("entity:")).collect();
    let lookups: Vec<_> = ids.into_iter().map(|id| holder(context, id, may_name)).collect();
    join_all(lookups).await.into_iter().collect()
}

/// The subject and the name of an entity.
async fn holder(context: &Context, id: &str, may_name: bool) -> (String, String) {
    let entity = if may_name { context.send(Call::get("identity/entity/id").segment(id)).await.ok() } else { None };
    let entity = &entity.unwrap_or_default()["data"];
    // A login names its entity `entity_…`; the alias says more.
    let chosen = entity["name"].as_str().filter(|name| !name.starts_with("entity_"));
    let name = chosen.or(entity["aliases"][0]["name"].as_str()).or(entity["name"].as_str());
    let subject = format!("entity:{id}");
    let name = name.unwrap_or(&subject).to_owned();
    (subject, name)
}

pub(super) async fn revoke(context: &Context) -> Outcome {
    context.send(Call::delete("grants").segment(context.param("id"))).await?;
    Ok(Reply::done(Link::to("grants").with("prefix", context.param("prefix")), "The grant is revoked."))
}

pub(super) async fn revoke_several(context: &Context) -> Outcome {
    let filled = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let selector = GrantSelector {
        subject: filled(context.param("subject")),
        resource_prefix: filled(&uri_prefix(context.typed("below"))),
        ..GrantSelector::default()
    };
    if selector == GrantSelector::default() {
        return Err(Failure::invalid("Choose a holder, or name a folder."));
    }
    let cascade = Some(!context.param("cascade").is_empty());
    let body = json!(RevokeGrantsRequest { selector, reason: filled(context.typed("reason")), cascade });
    match context.decode(Call::post("grants/revoke").body(body)).await? {
        Revoked { revoked: 0, leases: None } => {
            Err(Failure::invalid("No active grant matches, so nothing was revoked."))
        }
        Revoked { revoked, leases } => {
            let leases = leases.unwrap_or(0);
            Ok(Reply::done(Link::to("grants"), format!("Grants revoked: {revoked}. Leases ended: {leases}.")))
        }
    }
}

/// The beginning of a URI, from a path or a URI.
fn uri_prefix(typed: &str) -> String {
    if typed.is_empty() || typed.contains("://") {
        return typed.to_owned();
    }
    let mut uri = SCHEME.to_owned();
    keyward_model::secret_uri::escape(typed.trim_start_matches('/'), &mut uri);
    uri
}

fn uri(grant: &Grant) -> &str {
    grant.uri.as_deref().unwrap_or_default()
}

/// The page of a grant's secret. A database role has none.
fn secret_page(grant: &Grant) -> Option<Link> {
    let uri = SecretUri::parse(uri(grant), Form::Secret).ok().filter(|uri| !uri.is_resource())?;
    Some(Link::secret(format_args!("{}/{}", uri.mount(), uri.stored_path())))
}
