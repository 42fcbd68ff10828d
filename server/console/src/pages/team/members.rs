//! The lists of people and of machines.

use askama::Template;
use keyward_api::deadlines::CREDENTIAL_WARNING_S;
use keyward_api::directory::{Kind, Party, PartyQuery};
use keyward_api::route::Route;
use keyward_api::routes::team::{LIST_MACHINES, LIST_PEOPLE, SEARCH_DIRECTORY};
use keyward_api::team::{Member, MemberQuery, Members, SecondFactor};
use keyward_model::Timestamp;

use super::directory::{self, ENTITIES, SEARCH, page_of};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::listing::{Listing, Named, ROWS};
use crate::pages::manage::Target;
use crate::reply::{Outcome, Page};
use crate::view::{Command, Link};

#[derive(Template)]
#[template(path = "team/members.html")]
struct List<'a> {
    page: &'a str,
    filter: &'a str,
    rows: Vec<Row>,
    next: Option<Link>,
}

struct Row {
    name: String,
    link: Link,
    badges: Vec<Badge>,
    groups: Vec<Named>,
    logins: String,
}

/// A tone and a text.
pub(super) type Badge = (&'static str, &'static str);

impl Row {
    fn of_member(member: Member, now: Timestamp) -> Self {
        let methods = member.logins.iter().map(|mount| method(mount).to_owned());
        let doubles = member.doubles.iter().map(|name| format!("may also be {name}"));
        Self {
            link: page_of(member.id.as_ref().unwrap_or(&member.name)),
            badges: badges(&member, now),
            groups: groups(&member.groups),
            logins: methods.chain(doubles).collect::<Vec<_>>().join(", "),
            name: member.label.unwrap_or(member.name),
        }
    }

    fn of_party(party: Party) -> Self {
        Self {
            link: page_of(&party.reference),
            badges: Vec::from_iter(party.disabled.then_some(("bad", "blocked"))),
            groups: groups(&party.groups),
            logins: party
                .logins
                .iter()
                .filter_map(|login| login.split(' ').next())
                .map(method)
                .collect::<Vec<_>>()
                .join(", "),
            name: party.label.unwrap_or(party.name),
        }
    }
}

pub(super) async fn people(context: &Context) -> Outcome {
    let page = Page::new("People", &list(context, Kind::Person, &LIST_PEOPLE).await?)?;
    let page = Target::new("sso", "", "")?.offer(context, page.command(Command::new("people list"))).await;
    Ok(Target::new("person", "", "")?.offer(context, page).await.reply())
}

pub(super) async fn machines(context: &Context) -> Outcome {
    let page = Page::new("Machines", &list(context, Kind::Machine, &LIST_MACHINES).await?)?;
    Ok(Target::new("machine", "", "")?.offer(context, page.command(Command::new("machine list"))).await.reply())
}

pub(super) fn badges(member: &Member, now: Timestamp) -> Vec<Badge> {
    let end = member.invited_until.as_deref().and_then(Timestamp::parse_rfc3339);
    let invitation = end.map(|end| if now < end { ("warn", "invited") } else { ("bad", "invitation ended") });
    let all = [
        member.admin.then_some(("info", "administrator")),
        member.auditor.then_some(("info", "auditor")),
        member.planner.then_some(("info", "planner")),
        member.blocked.then_some(("bad", "blocked")),
        invitation,
    ];
    let factor = member.second_factor.map(|it| (if it == SecondFactor::Asked { "ok" } else { "warn" }, it.text()));

    let login_end = member.login_until.as_deref().and_then(Timestamp::parse_rfc3339);
    let ends_soon = login_end.is_some_and(|end| end <= now.plus_seconds(CREDENTIAL_WARNING_S));
    let has_ended = login_end.is_some_and(|end| end <= now);
    let secret_id = [
        member.login_deleted.then_some(("bad", "role deleted")),
        member.login_ended.then_some(("bad", "no valid secret id")),
        has_ended.then_some(("bad", "new secret id not deployed")),
        (ends_soon && !has_ended).then_some(("warn", "secret id ends soon")),
    ];
    let logins = [
        member.fallback.map(|it| ("info", it.text())),
        (!member.unused_logins.is_empty()).then_some(("info", "single sign-on never used")),
        (!member.doubles.is_empty()).then_some(("warn", "likely listed twice")),
    ];
    all.into_iter().chain(secret_id).chain(logins).flatten().chain(factor).collect()
}

/// The words for the login method at a path.
pub(super) fn method(mount: &str) -> &str {
    match mount {
        "userpass" => "password",
        "oidc" => "single sign-on",
        other => other,
    }
}

fn groups(names: &[String]) -> Vec<Named> {
    names.iter().map(|name| Named::on("group", name)).collect()
}

/// Uses the first source that fits: the team's members, which have the most detail but no filter; the search of the
/// directory; or, for somebody who may not search, the entities.
async fn list<'a>(context: &'a Context, kind: Kind, route: &Route<MemberQuery, Members>) -> Result<List<'a>, Failure> {
    let filter = context.typed("q");
    let after = Some(context.param("after").to_owned());
    let mut list = List { page: &context.path, filter, rows: Vec::new(), next: None };
    let [may_list, may_search] = context.permits([("read", route.declaration.path), ("read", SEARCH)]).await;
    if may_list && filter.is_empty() {
        let found = context.call(route.with(&MemberQuery { after })).await?;
        list.rows = found.members.into_iter().map(|member| Row::of_member(member, context.now())).collect();
        list.next = context.next_page(found.next);
    } else if may_search || kind == Kind::Machine {
        let query =
            PartyQuery { kind: Some(kind), q: context.given("q"), after, limit: Some(ROWS), ..PartyQuery::default() };
        let found = context.call(SEARCH_DIRECTORY.with(&query)).await?;
        list.rows = found.parties.into_iter().map(Row::of_party).collect();
        list.next = context.next_page(found.next);
    } else {
        let found = Listing::read(context, ENTITIES).await?;
        let entities = found.details(context, ENTITIES).await?;
        for (name, entity) in found.names.into_iter().zip(&entities) {
            let unread = || Row::of_member(Member { name, ..Member::default() }, context.now());
            list.rows.push(directory::from_entity(entity).map_or_else(unread, Row::of_party));
        }
        list.next = found.next;
    }

    Ok(list)
}
