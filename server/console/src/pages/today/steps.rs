//! The first steps, which an administrator sees until the team is set up.

use askama::Template;
use keyward_api::mounts::MountTable;
use keyward_api::routes::team::{LIST_ACCESS_ENTRIES, LIST_MACHINES, LIST_PEOPLE};
use keyward_api::team::{EntryQuery, MemberQuery};

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::cookies::Cookie;
use crate::pages::access::listing;
use crate::pages::approvals::own_entity;
use crate::pages::browse::mounts::Mounts;
use crate::pages::secret::place::SecretAddress;
use crate::pages::team::{ENTRIES, MACHINES, PEOPLE, directory};
use crate::reply::{Outcome, Reply};
use crate::view::Link;

/// Holds the tenant whose steps this browser hides.
const HIDDEN: Cookie = Cookie { name: "keyward-steps", same_site: "Strict" };
const HIDDEN_S: i64 = 365 * 86_400;

#[derive(Template)]
#[template(path = "today/steps.html")]
struct Steps {
    steps: Vec<Step>,
}

struct Step {
    is_done: bool,
    label: &'static str,
    advice: &'static str,
    link: Link,
}

pub(super) async fn are_offered(context: &Context) -> bool {
    let rights = [("update", PEOPLE), ("read", PEOPLE), ("read", MACHINES), ("read", ENTRIES)];
    HIDDEN.read::<String>(context).as_deref() != Some(context.tenant()) && context.permits(rights).await == [true; 4]
}

pub(super) async fn hide(context: &Context) -> Outcome {
    HIDDEN.set_lasting(context, &context.tenant(), HIDDEN_S)?;
    Reply::redirect(Link::to("today"))
}

pub(super) async fn fragment(context: &Context) -> Outcome {
    match find(context).await {
        Ok(steps) if steps.iter().any(|step| !step.is_done) => Reply::fragment(&Steps { steps }),
        Err(failure) if !failure.is_denied() => Err(failure),
        _ => Ok(Reply::Fragment(String::new())),
    }
}

async fn find(context: &Context) -> Result<Vec<Step>, Failure> {
    let people = context.call(LIST_PEOPLE.with(&MemberQuery::default())).await?;
    // A team that fills more than a page is set up, and the other lists would be long too.
    if people.next.is_some() {
        return Ok(Vec::new());
    }

    let mounts = Mounts::read(context).await?;
    let machines = context.call(LIST_MACHINES.with(&MemberQuery::default())).await?;
    let has_access = has_access(context).await?;
    let has_own_login = context.session.as_ref().is_some_and(|session| session.is_own_token);
    let add_person = Link::form("person", "new");
    let mut steps = vec![
        towards_secret(context, &mounts).await,
        Step {
            is_done: has_own_login || people.members.iter().any(|person| person.admin),
            label: "Add yourself as an administrator",
            advice: "Then nobody needs the root token for daily work.",
            link: add_person.clone(),
        },
        Step {
            is_done: people.members.len() > 1,
            label: "Add your colleagues",
            advice: "Put them into groups, such as developers.",
            link: add_person,
        },
        Step {
            is_done: !machines.members.is_empty(),
            label: "Add a CI job or another machine",
            advice: "You get the lines with which it logs in.",
            link: Link::to("machines"),
        },
        Step {
            is_done: has_access,
            label: "Give access",
            advice: "Say who may read or write each folder. Administrators need this too.",
            link: Link::to("access"),
        },
    ];

    // An administrator without access to any mount cannot tell whether it has a secret.
    if mounts.first_path().is_none() {
        let all: MountTable = context.data(Call::get("sys/mounts")).await?;
        if all.0.iter().any(|(_, mount)| mount.kind.as_deref() == Some("kv")) {
            steps.remove(0);
        }
    }

    Ok(steps)
}

/// The next step towards the first secret: a new server has no mount, and an administrator has no access to one.
async fn towards_secret(context: &Context, mounts: &Mounts) -> Step {
    let Some(mount) = mounts.first_path() else {
        let advice = "Secrets are kept in a mount. Most teams need one, named secret.";
        return Step { is_done: false, label: "Enable a mount", advice, link: Link::to("mounts#enable") };
    };

    let folder = format!("{mount}dev/");
    let is_done = !mounts.are_empty(context).await;
    if is_done || may_store(context, &folder).await {
        let advice = "Use a folder for each environment, as in secret/dev/shop.";
        return Step { is_done, label: "Store a secret", advice, link: Link::to("secret-new").with("path", folder) };
    }

    let own = own_entity(context).await.into_iter().collect();
    let name = directory::names(context, own).await.into_values().next().unwrap_or_default();
    Step {
        is_done,
        label: "Give yourself access to a folder",
        advice: "An administrator has none at first. Then you can store a secret there.",
        link: Link::to("access").with("who", name).with("path", folder).with("write", true),
    }
}

async fn may_store(context: &Context, folder: &str) -> bool {
    let Ok(example) = SecretAddress::find(context, &format!("{folder}shop")).await else { return false };
    context.may("create", &example.api("data")).await
}

/// A team that writes its own policies needs no entries.
async fn has_access(context: &Context) -> Result<bool, Failure> {
    let policies = listing::names(context, "sys/policies/acl", "", None).await?;
    let is_provided = |name: &String| {
        matches!(name.as_str(), "default" | "root" | "keyward-admin") || name.starts_with("own-password")
    };
    if !policies.iter().all(is_provided) {
        return Ok(true);
    }
    let query = EntryQuery { limit: Some(1), ..EntryQuery::default() };
    Ok(!context.call(LIST_ACCESS_ENTRIES.with(&query)).await?.entries.is_empty())
}
