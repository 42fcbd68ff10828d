//! Groups.

use askama::Template;
use serde_json::Value;

use super::Denied;
use super::listing::{self, Listing, Named, ROWS, items, text, texts};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::manage::Target;
use crate::pages::team::{ALLOW, directory};
use crate::reply::{Outcome, Page};
use crate::view::{Command, Link};

pub(super) const GROUPS: &str = "identity/group/name";

#[derive(Template)]
#[template(path = "access/groups.html")]
struct List<'a> {
    filter: &'a str,
    rows: Vec<Row>,
    next: Option<Link>,
}

struct Row {
    named: Named,
    is_external: bool,
    /// `None` if the group may not be read.
    members: Option<usize>,
    policies: Vec<Named>,
}

#[derive(Template)]
#[template(path = "access/group.html")]
struct Group<'a> {
    name: &'a str,
    reference: String,
    is_external: bool,
    may_edit: bool,
    metadata: Vec<(String, String)>,
    /// Lists of related objects, with their labels.
    related: Vec<(&'static str, Vec<Named>)>,
    /// The names and ids of one page of members.
    members: Vec<(String, String)>,
    count: usize,
    next: Option<Link>,
}

pub(super) async fn list(context: &Context) -> Outcome {
    let command = Command::new("list").arg(GROUPS);
    if !context.may("list", &format!("{GROUPS}/")).await {
        return Denied { what: "this list", capability: "list", path: GROUPS }.page("Groups", command);
    }

    let page = Listing::read(context, GROUPS).await?;
    let details = page.details(context, GROUPS).await?;
    let mut rows = Vec::new();
    for (name, group) in page.names.iter().zip(&details) {
        let members = items(&group["member_entity_ids"]).count() + items(&group["member_group_ids"]).count();
        rows.push(Row {
            named: Named::on("group", name),
            is_external: group["type"] == "external",
            members: group.is_object().then_some(members),
            policies: listing::policies(group),
        });
    }

    let page = Page::new("Groups", &List { filter: context.typed("q"), rows, next: page.next })?.command(command);
    Ok(Target::new("group", "", "")?.offer(context, page).await.reply())
}

pub(super) async fn show(context: &Context) -> Outcome {
    let name = context.param("name");
    let path = format!("{GROUPS}/{name}");
    let group: Value = context.data(Call::get(&path)).await?;
    let listed = Listing::of(context, texts(&group["member_entity_ids"]));
    let names = directory::names(context, listed.names.clone()).await;
    let mut members: Vec<_> = listed.names.into_iter().map(|id| (names.get(&id).unwrap_or(&id).clone(), id)).collect();
    members.sort_unstable();

    let [may_edit, may_give] = context.permits([("update", &path), ("update", ALLOW)]).await;
    let view = Group {
        name,
        reference: format!("id:{}", text(&group["id"])),
        is_external: group["type"] == "external",
        may_edit,
        metadata: listing::settings(&group["metadata"]),
        related: vec![
            ("Policies", listing::policies(&group)),
            ("Name at the provider", Vec::from_iter(group["alias"]["name"].as_str().map(Named::plain))),
            ("Member of", by_ids(context, &group["parent_group_ids"]).await?),
            ("Subgroups", by_ids(context, &group["member_group_ids"]).await?),
        ],
        members,
        count: items(&group["member_entity_ids"]).count(),
        next: listed.next,
    };

    let principal = format!("group:{name}");
    let mut page = Page::new(name, &view)?.below("Groups", Link::to("groups"));
    page = page.action("Test a request", Link::to("explain").with("principal", &principal));
    page = Target::new("group", "", name)?.offer(context, page).await;
    page = page.action_if(may_give, "Give access", Link::to("access").with("who", &principal));
    Ok(page.command(Command::new("access show").arg(principal)).reply())
}

/// Looks up the names of the first groups. An id that may not be read stands for itself.
pub(crate) async fn by_ids(context: &Context, ids: &Value) -> Result<Vec<Named>, Failure> {
    let ids = texts(ids);
    let first = Listing { names: ids.iter().take(ROWS).cloned().collect(), next: None };
    let details = first.details(context, "identity/group/id").await?;
    let mut all = Vec::new();
    for (id, group) in ids.iter().zip(&details) {
        all.push(group["name"].as_str().map_or_else(|| Named::plain(id), |name| Named::on("group", name)));
    }
    all.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    all.extend((ids.len() > ROWS).then(|| Named::plain(format!("and {} more", ids.len() - ROWS))));
    Ok(all)
}
