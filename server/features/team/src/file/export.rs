//! Writes the server's team as a file, sorted, so that two exports differ only where the team does.

use std::collections::{BTreeMap, HashMap};

use keyward_api::offline::age;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::passes_on;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_model::Id;
use tokio::task::coop::consume_budget;

use super::roster::{Known, Roster};
use super::text::LAST_LINE;
use crate::access::listed::StoredEntry;
use crate::access::until;
use crate::machines::settings;
use crate::members::roles::Role;
use crate::steps::Steps;

/// A longer list gets a line for each item.
const LINE_BYTES: usize = 100;

pub(super) async fn text(steps: &Steps<'_>, roster: &Roster) -> Result<String, Refusal> {
    let usual_provider = steps.method(&["oidc", "ldap"], None).ok().flatten().map(|mount| mount.id);
    let mut people = Vec::new();
    let mut machines = Vec::new();
    let mut roles = BTreeMap::<Role, Vec<String>>::new();
    let mut members = HashMap::<Id, Vec<String>>::new();
    for known in &roster.parties {
        consume_budget().await;
        match known.party.kind {
            _ if !known.is_managed || known.is_unlisted => {}
            Kind::Machine => machines.push(assignment(&known.party.name, &machine(steps, roster, known)?)),
            _ => people.push(assignment(&known.party.name, &person(roster, known, usual_provider))),
        }

        let name = string(&roster.reference(known));
        let policies = roster.entity(known.id).map(|entity| entity.policies.as_slice()).unwrap_or_default();
        for role in Role::ALL.into_iter().filter(|role| role.is_among(policies)) {
            roles.entry(role).or_default().push(name.clone());
        }
        for group in roster.directory.parents(known.id) {
            members.entry(*group).or_default().push(name.clone());
        }
    }

    let mut entries = HashMap::<Id, Vec<String>>::new();
    for ((holder, ..), same) in roster.own_entries() {
        consume_budget().await;
        entries.entry(holder).or_default().extend(same.first().copied().map(entry));
    }

    let mut groups = Vec::new();
    let mut access = Vec::new();
    for known in &roster.parties {
        if roster.is_internal_group(known.id) {
            groups.push(list(&known.party.name, &members.remove(&known.id).unwrap_or_default()));
        }
        access.extend(entries.get(&known.id).map(|own| list(&roster.reference(known), own)));
    }

    let roles = roles.iter().map(|(role, holders)| list(role.name(), holders)).collect();
    let mut text = String::new();
    for (name, lines) in
        [("people", people), ("machines", machines), ("roles", roles), ("groups", groups), ("access", access)]
    {
        text += &format!("[{name}]\n{}\n", lines.concat());
    }
    Ok(text + LAST_LINE + "\n")
}

fn person(roster: &Roster, known: &Known, usual_provider: Option<Id>) -> String {
    let aliases = roster.directory.members.get(&known.id).map(|member| member.aliases.as_slice()).unwrap_or_default();
    let at_provider = aliases.iter().filter(|alias| alias.is_at_provider()).find_map(|alias| {
        let login = known.party.logins.iter().find(|login| login.mount.id == alias.place.mount)?;
        // The last name is the address that was added, before and after the first login.
        Some((alias.login_names().last()?, &login.mount))
    });

    let mount = match at_provider {
        Some((_, mount)) => Some(mount).filter(|mount| Some(mount.id) != usual_provider),
        None => known.party.logins.first().map(|it| &it.mount).filter(|mount| auth_mount_name(mount) != "userpass"),
    };
    let sso = at_provider.map(|(name, _)| string(name));
    table([("sso", sso), ("mount", mount.map(|mount| string(auth_mount_name(mount))))])
}

fn machine(steps: &Steps<'_>, roster: &Roster, known: &Known) -> Result<String, Refusal> {
    let worker = steps.context.worker;
    let login = settings::of(worker, &known.party)?.unwrap_or_default();
    let binds = roster.binds(known.id);

    let text = |value: Option<String>| value.as_deref().map(string);
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    let is_number = |id: &str| id.parse::<i64>().is_ok_and(|number| number.to_string() == id);
    Ok(table([
        ("github", text(login.github)),
        ("gitlab", text(login.gitlab)),
        ("kubernetes", text(login.kubernetes)),
        ("id", login.id.map(|id| if is_number(&id) { id } else { string(&id) })),
        ("branch", text(login.branch)),
        ("pull_requests", flag(login.pull_requests)),
        ("issuer", text(login.issuer)),
        ("issuer_ca", text(login.issuer_ca)),
        ("mount", text(login.mount)),
        ("bind", flag(binds)),
        ("passes_on", flag(passes_on::is_set(worker, known.id)?)),
    ]))
}

fn entry(entry: &StoredEntry) -> String {
    let purposes = &entry.terms.purposes;
    table([
        (entry.level.name(), Some(string(&entry.path))),
        ("until", entry.terms.until.map(until::text)),
        ("purpose", (!purposes.is_empty()).then(|| string(&purposes.join(",")))),
        ("offline", entry.terms.offline_s.map(|seconds| string(&age(seconds)))),
    ])
}

/// An inline table of the fields that have a value.
fn table<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    let given: Vec<_> = fields.into_iter().filter_map(|(name, value)| Some(format!("{name} = {}", value?))).collect();
    if given.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", given.join(", ")) }
}

fn list(name: &str, items: &[String]) -> String {
    let short = assignment(name, &format!("[{}]", items.join(", ")));
    if short.len() <= LINE_BYTES || items.is_empty() {
        return short;
    }
    assignment(name, &format!("[\n  {},\n]", items.join(",\n  ")))
}

fn assignment(name: &str, value: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    format!("{} = {value}\n", if is_bare { name.to_owned() } else { string(name) })
}

/// A string on one line. TOML has the escapes of JSON, and needs one more.
fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\x7f', "\\u007f")
}
