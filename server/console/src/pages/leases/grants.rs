//! Grants. The API returns no handle after the issue, so no page can show one.
//!
//! A grant permits its holder a limited use of a secret, and its handle is the secret text that the holder presents.
//! These pages list and revoke grants: an administrator's page has everybody's, and any other only the person's own.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use keyward_api::grants::{Grant, GrantQuery, GrantSelector, RevocationQuery, RevokeGrantsRequest, Revoked};
use keyward_api::routes::grants::{LIST_GRANTS, REVOKE_GRANT, REVOKE_GRANTS};
use keyward_model::secret_uri::{Form, SecretUri};

use crate::call::Failure;
use crate::context::Context;
use crate::pages::team::directory;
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
        let name = self.holders.get(&grant.subject);
        name.map_or("a token without an entity", String::as_str)
    }
}

pub(super) async fn list(context: &Context) -> Outcome {
    let prefix = context.typed("prefix");
    let wanted = [("update", ADMINISTRATION), ("sudo", ADMINISTRATION)];
    let [update, sudo] = context.permits(wanted).await;
    let all = if update && sudo { Some(page(context, prefix, true).await) } else { None };
    let (is_all, Rows { rows, next }) = match all {
        Some(page) if !page.as_ref().is_err_and(Failure::is_denied) => (true, page?),
        _ => (false, page(context, prefix, false).await?),
    };

    let holders = if is_all { holders(context, &rows).await } else { BTreeMap::new() };
    let next = context.next_page(next);
    let command = Command::new(if is_all { "grant list -all" } else { "grant list" }).arg(prefix);
    Ok(Page::new("Grants", &Grants { prefix, is_all, rows, holders, next })?.command(command).reply())
}

async fn page(context: &Context, prefix: &str, is_all: bool) -> Result<Rows<Grant>, Failure> {
    let call = |after, limit| {
        LIST_GRANTS.with(&GrantQuery { after, limit, prefix: Some(uri_prefix(prefix)), all: is_all.then_some(true) })
    };
    paging::fill(context, context.param("after"), call, |page| (page.grants, page.next)).await
}

async fn holders(context: &Context, grants: &[Grant]) -> BTreeMap<String, String> {
    let ids: BTreeSet<_> = grants.iter().filter_map(|grant| grant.subject.strip_prefix("entity:")).collect();
    let ids: Vec<String> = ids.into_iter().map(str::to_owned).collect();
    let names = directory::names(context, ids.clone()).await;
    ids.iter().map(|id| (format!("entity:{id}"), names.get(id).unwrap_or(id).clone())).collect()
}

pub(super) async fn revoke(context: &Context) -> Outcome {
    context.call(REVOKE_GRANT.at([context.param("id")], &RevocationQuery::default())).await?;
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

    let cascade = Some(context.has("cascade"));
    let body = RevokeGrantsRequest { selector, reason: filled(context.typed("reason")), cascade };
    match context.call(REVOKE_GRANTS.with(&body)).await? {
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

/// The page of a grant's secret. A database role has none.
fn secret_page(grant: &Grant) -> Option<Link> {
    let uri = SecretUri::parse(&grant.summary.uri, Form::Secret).ok().filter(|uri| !uri.is_resource())?;
    Some(Link::secret(format_args!("{}/{}", uri.mount(), uri.stored_path())))
}
