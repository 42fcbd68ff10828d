//! The list of ACL policies, and the page of one.

use askama::Template;
use serde_json::Value;

use super::Denied;
use super::editor::{Editor, fingerprint};
use super::listing::{self, Listing, Named};
use super::outline::{self, Rule};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page};
use crate::view::{Command, Link};

pub(super) const FOLDER: &str = "sys/policies/acl";
/// Paths shown in a row of the list.
const PATHS_SHOWN: usize = 3;
const EXAMPLE: &str = "path \"secret/data/app/*\" {\n  capabilities = [\"read\"]\n}\n";

/// A policy, its first paths, and the number of its others.
type Row = (Named, Vec<(String, Rule)>, usize);

#[derive(Template)]
#[template(path = "access/policies.html")]
struct List<'a> {
    filter: &'a str,
    rows: Vec<Row>,
    next: Option<Link>,
}

pub(super) async fn list(context: &Context) -> Outcome {
    let command = Command::new("policy list");
    let may_list = context.may("list", "sys/policies/acl/").await;
    if !may_list {
        return Denied { what: "the policies", capability: "list", path: FOLDER }.page("Policies", command);
    }

    let page = Listing::read(context, FOLDER).await?;
    let details = page.details(context, FOLDER).await?;
    let rows = page.names.iter().zip(&details).map(|(name, policy)| {
        let paths = policy["policy"].as_str().and_then(|text| outline::read(text, context.now())).unwrap_or_default();
        let more = paths.len().saturating_sub(PATHS_SHOWN);
        (Named::on("policy", name), paths.into_iter().take(PATHS_SHOWN).collect(), more)
    });
    let list = List { filter: context.typed("q"), rows: rows.collect(), next: page.next.clone() };
    Ok(Page::new("Policies", &list)?.action("New policy", Link::to("policy")).command(command).reply())
}

/// The `data` of a policy, if it exists.
pub(super) async fn read(context: &Context, name: &str) -> Result<Option<Value>, Failure> {
    match context.data(Call::get(FOLDER).path(name)).await {
        Err(failure) if failure.is_absent() => Ok(None),
        result => result.map(Some),
    }
}

pub(super) async fn show(context: &Context) -> Outcome {
    let name = context.typed("name").to_lowercase();
    let mut editor =
        Editor { kind: "policy", name: &name, text: EXAMPLE, opened: fingerprint(None::<&str>), ..Editor::default() };

    let write = Command::new("policy write").arg(if name.is_empty() { "NAME" } else { &name }).arg("FILE");
    if name.is_empty() {
        return Ok(Page::new("New policy", &editor)?.below("Policies", Link::to("policies")).command(write).reply());
    }

    let path = format!("{FOLDER}/{name}");
    let command = Command::new("policy read").arg(&name);
    let [may_read, may_write, may_delete] =
        context.permits([("read", &path), ("update", &path), ("delete", &path)]).await;
    if !may_read {
        return Denied { what: "this policy", capability: "read", path: &path }.page(&name, command);
    }
    let Some(mut policy) = read(context, &name).await? else {
        return Err(Failure::absent(format!("There is no policy \"{name}\"."))
            .with_hint("A token may have it nevertheless, and gets no rights from it."));
    };

    let text = listing::text(&policy["policy"].take());
    policy["name"].take();
    editor.read_only = match name.as_str() {
        "root" => "This policy is built in. It has no text, and permits everything.".into(),
        "response-wrapping" => "This policy is built in, and cannot be changed.".into(),
        _ if !may_write => format!("To change it, you need update on {path}."),
        _ => String::new(),
    };

    let editor = Editor {
        text: &text,
        opened: fingerprint(Some(text.as_str())),
        may_delete: may_delete && name != "default",
        facts: listing::settings(&policy),
        holders: Some(Link::to("policy-holders").with("name", &name)),
        ..editor
    };
    let page = Page::new(&name, &editor)?.below("Policies", Link::to("policies"));
    let page = page.action("Test a request", Link::to("explain").with("principal", format!("policy:{name}")));
    Ok(page.command(command).command(write).reply())
}
