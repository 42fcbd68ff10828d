//! The page of a person or machine, and the secrets that they can reach.

use askama::Template;
use keyward_api::directory::{Access, AccessQuery, Kind, LoginKey};
use keyward_api::routes::team::{
    CHANGE_MACHINE_BRANCH, GET_MACHINE, GET_PERSON, ROTATE_MACHINE, SHOW_ACCESS, SHOW_MACHINE_LINES,
};
use keyward_api::team::Member;
use serde_json::Value;

use super::members::{self, Badge};
use super::{ALLOW, directory};
use crate::context::Context;
use crate::pages::access::listing::{self, Named, text};
use crate::pages::access::{Denied, groups};
use crate::pages::manage::{Target, people};
use crate::pages::secret::optional;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link, Time};

const REACH: &str = SHOW_ACCESS.declaration.path;

#[derive(Template)]
#[template(path = "team/person.html")]
struct Person<'a> {
    reference: &'a str,
    badges: Vec<Badge>,
    /// Lists of related objects, with their labels.
    related: Vec<(&'static str, Vec<Named>)>,
    metadata: Vec<(String, String)>,
    /// The actions that are needed less often.
    links: Vec<(&'static str, Link)>,
}

#[derive(Template)]
#[template(path = "team/reach.html")]
struct Reach {
    access: Access,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let party = directory::resolve(context, context.param("name")).await?;
    let (title, tab, route) = match party.kind {
        Kind::Group => return Reply::redirect(Link::to("group").with("name", &party.name)),
        Kind::Person => ("People", "people", GET_PERSON),
        Kind::Machine => ("Machines", "machines", GET_MACHINE),
    };
    let read = route.at([&party.reference], &());
    let path = read.request.path();
    let [may_read, may_change, may_give] =
        context.permits([("read", &path), ("update", &path), ("update", ALLOW)]).await;

    // The directory has found a party: a name with its logins. If that has an entity, the entity adds groups and
    // policies, and its record as a member of the team adds its state, as far as the viewer may read them.
    let mut member = Member { blocked: party.disabled, ..Member::default() };
    let mut entity = Value::Null;
    if let Some(id) = &party.id {
        entity = listing::optional(context, "identity/entity/id", id).await?;
        if may_read {
            member = optional(context.call(read).await)?.unwrap_or(member);
        }
    }

    // The user of a person who moved to single sign-on has no password.
    let is_open = |login: &&String| {
        member.id.is_none() || member.logins.iter().any(|mount| login.starts_with(&format!("{mount} ")))
    };
    let mut view = Person {
        reference: &party.reference,
        badges: members::badges(&member, context.now()),
        related: vec![
            ("Groups", groups::by_ids(context, &entity["direct_group_ids"]).await?),
            ("Inherited groups", groups::by_ids(context, &entity["inherited_group_ids"]).await?),
            ("Own policies", listing::policies(&entity)),
            ("Logs in with", party.logins.iter().filter(is_open).filter_map(|name| login(name)).collect()),
        ],
        metadata: listing::settings(&entity["metadata"]),
        links: vec![("Test a request", Link::to("explain").with("principal", &party.reference))],
    };
    view.metadata.retain(|(key, value)| key != "kind" || value != party.kind.name());

    if let Some(id) = entity["id"].as_str() {
        let mut forms = Target::new("entity", "", &text(&entity["name"]))?.buttons(context).await;
        if party.kind == Kind::Person {
            view.related.push(("Second factor", vec![Named::plain(people::factors(context, id).await)]));
        } else {
            forms.retain(|(label, _)| *label != people::RESET_LABEL);
        }
        view.links.extend(forms);
    }

    let form = |id: &str| Link::form(party.kind.name(), id).with("name", &party.reference);

    for (methods, label, id, route) in [
        (&["approle"][..], "Replace the secret id", "rotate", &ROTATE_MACHINE.declaration),
        (&["approle", "jwt", "kubernetes"][..], "Show how it logs in", "lines", &SHOW_MACHINE_LINES.declaration),
        (&["jwt"][..], "Change the branch", "branch", &CHANGE_MACHINE_BRANCH.declaration),
    ] {
        let path = route.fill(&mut |_, _| party.reference.clone());
        let applies =
            party.kind == Kind::Machine && member.login_types.iter().any(|own| methods.contains(&own.as_str()));
        if applies && context.may("update", &path).await {
            view.links.push((label, form(id)));
        }
    }
    view.related.extend(
        member
            .approver_warning
            .as_ref()
            .map(|text| ("Needed as an approver", vec![Named::plain(crate::view::prose_text(text))])),
    );
    view.related.extend(member.login_until.clone().map(|end| ("Secret id ends", vec![Named::plain(end)])));
    if !member.secret_ids.is_empty() {
        view.related.push(("Secret ids last used", member.secret_id_uses().into_iter().map(Named::plain).collect()));
    }

    let is_person = party.kind == Kind::Person && !member.blocked;
    let has_provider = member.login_types.iter().any(|it| matches!(it.as_str(), "oidc" | "jwt" | "ldap"));
    let has_password = member.fallback.is_some() || (member.invited_until.is_none() && !has_provider);
    let may_remove = context.may("delete", &path).await;
    for (is_offered, label, id) in [
        (may_change && is_person && has_password, "Replace a lost password", "reset"),
        (may_change && is_person && has_provider && !has_password, "Add a fallback password", "fallback"),
        (may_change && is_person, "Move to single sign-on", "sso"),
        (may_change && !member.blocked, "Rename", "rename"),
        (may_remove, "Remove from the team", "remove"),
    ] {
        if is_offered {
            view.links.push((label, form(id)));
        }
    }

    // The shown name may also be another's, who must not get the access.
    let is_unique =
        directory::resolve(context, &party.name).await.is_ok_and(|found| found.reference == party.reference);
    let who = if is_unique { &party.name } else { &party.reference };
    let page = Page::new(party.name.as_str(), &view)?
        .within(tab)
        .below(title, Link::to(tab))
        .action_if(may_change && member.invited_until.is_some(), "Invite again", form("invite"))
        .action_if(may_change, "Change groups", form("edit"))
        .action_if(may_give, "Give access", Link::to("access").with("who", who));
    Ok(page.command(Command::new("access show").arg(who)).reply())
}

pub(super) async fn reach(context: &Context) -> Outcome {
    if !context.may("read", REACH).await {
        return Reply::fragment(&Denied { what: "this", capability: "read", path: REACH });
    }
    let access = context.call(SHOW_ACCESS.with(&AccessQuery { name: context.param("name").to_owned() })).await?;
    Reply::fragment(&Reach { access })
}

/// Links a login, such as `userpass user ann`, to its settings.
fn login(text: &str) -> Option<Named> {
    let LoginKey { method: mount, is_user, account: name } = LoginKey::parse(text)?;
    // A user of single sign-on has no settings of their own.
    let has_settings = !is_user || mount == "userpass";
    let page = if has_settings { Link::to("auth-account").with("name", name) } else { Link::to("auth-method") };
    Some(Named { name: format!("{}, as {name}", members::method(mount)), link: Some(page.with("mount", mount)) })
}
