//! The names in rules: binds them to entities when a document is written, and finds those that match nobody.

use std::collections::BTreeSet;

use keyward_auth::external::{issuers, may_name_with, registered_sessions};
use keyward_cedar::{Bindings, Compiled, Document, ID_PREFIX, Mention, Name, RuleDiagnostic};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::names::{self, Directory, Login, Party};
use keyward_core::pipeline::subject;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::text::without_mark;
use serde_json::Value;
use tokio::task::yield_now;

/// The most names that are reported at once.
const REPORTED_MAX: usize = 100;

/// The meanings of the names in a document.
#[derive(Default)]
pub(crate) struct Readings {
    pub(crate) bindings: Bindings,
    /// Each bound name, with the party that it means.
    pub(crate) shown: Vec<(String, String)>,
    /// The messages about ambiguous names in permits.
    pub(crate) errors: Vec<String>,
}

/// A sentence for each name in the active rules that matches nobody.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub async fn unmatched_names(worker: &Worker) -> Result<Vec<String>, Refusal> {
    let tables = worker.tables()?;
    let directory = Directory::load(worker).await?;
    let is_known_id = |mention: &Mention| match &mention.name {
        Name::Id(id) => directory.members.contains_key(id) || directory.groups.contains_key(id),
        _ => false,
    };

    let mut all = Vec::new();
    for (document, loaded) in &tables.rules.documents {
        if all.len() >= REPORTED_MAX {
            break;
        }
        let Some(rules) = &loaded.rules else { continue };
        tokio::task::coop::consume_budget().await;

        // This saves several reads for each access entry.
        let binds_no_name = rules.bindings().iter().all(|(given, _)| given.starts_with(ID_PREFIX));
        if binds_no_name && rules.mentions(worker.app.tenant().name()).iter().all(is_known_id) {
            continue;
        }
        all.extend(unmatched(worker, rules).await?.iter().map(|it| format!("in the rules `{document}`, {}", it.text)));
    }
    Ok(all)
}

/// Binds each user and workload of a JSON document to the entity that it means.
pub(crate) async fn bind(worker: &Worker, document: &Document) -> Result<Readings, Refusal> {
    let tables = worker.tables()?;
    let mut readings = Readings::default();

    let earlier = tables.rules.bindings(&document.name);
    let stored = tables.rules.documents.get(&document.name).and_then(|loaded| loaded.rules.as_ref());
    let mentions = stored.map(|rules| rules.mentions(tables.rules.tenant.name())).unwrap_or_default();

    let mut unbound = BTreeSet::new();
    for mention in mentions.iter().filter(|mention| !mention.restricts) {
        if let Name::Caller(kind, name) = &mention.name {
            unbound.insert(format!("{}:{name}", kind.name()));
        }
    }

    let policies: Value = serde_json::from_str(without_mark(&document.text)).unwrap_or_default();
    for policy in items(&policies) {
        for given in items(&policy["principal"]).iter().chain(items(&policy["principals"])).filter_map(Value::as_str) {
            let Some(("user" | "workload", name)) = given.split_once(':') else { continue };
            yield_now().await;

            // An edit of another line must not hand a leaver's rights to a newcomer with the same name.
            if let Some(id) = earlier.get(given) {
                readings.bindings.insert(given.to_owned(), *id);
            }

            if readings.bindings.contains_key(given) || is_external(worker, name)? {
                continue;
            }
            if let Some(entity) = rows::entity_named(&mut Applied::of(worker)?, name)? {
                readings.bindings.insert(given.to_owned(), entity.id);
                continue;
            }

            // A stored permit that matches nobody may have been a leaver's.
            if name.starts_with("token:") || unbound.contains(given) {
                continue;
            }

            match names::find(worker, given)?.as_slice() {
                [party @ Party { id: Some(id), .. }] => {
                    readings.bindings.insert(given.to_owned(), *id);
                    let logins: Vec<_> = party.logins.iter().map(Login::name).collect();
                    readings.shown.push((given.to_owned(), format!("{} ({})", party.reference(), logins.join(", "))));
                }
                // A denial needs no choice: it matches everybody who logs in under the name.
                several @ [_, _, ..] if policy["effect"] == "allow" => {
                    readings.errors.push(format!("`{given}`: {}", names::ambiguity(several)));
                }
                _ => {}
            }
        }
    }

    Ok(readings)
}

/// The names in a document that match nobody.
pub(crate) async fn unmatched(worker: &Worker, rules: &Compiled) -> Result<Vec<RuleDiagnostic>, Refusal> {
    faults(worker, rules, rules.mentions(worker.app.tenant().name())).await
}

/// Like [`unmatched`], for the names that a rule restricts.
pub(crate) async fn unmatched_denials(worker: &Worker, rules: &Compiled) -> Result<Vec<RuleDiagnostic>, Refusal> {
    let restricted = rules.restricted(worker.app.tenant().name());
    let mut mentions = rules.mentions(worker.app.tenant().name());
    mentions.retain(|mention| restricted.contains(&mention.name));
    let mut found = faults(worker, rules, mentions).await?;

    for (line, column, name) in rules.restricted_environments(worker.app.tenant().name()) {
        let start = format!("service:{name}:");
        let directory = Directory::load(worker).await?;
        let has_entity = directory.members.values().any(|member| member.entity.name.starts_with(&start));
        if !has_entity && !may_name_with(worker, &start)? {
            let text = format!("`env:{name}` matches nobody, since no program is named `{start}…`: correct the name");
            found.push(RuleDiagnostic { line, column, text });
        }
    }
    Ok(found)
}

async fn faults(
    worker: &Worker,
    rules: &Compiled,
    mentions: BTreeSet<Mention>,
) -> Result<Vec<RuleDiagnostic>, Refusal> {
    let mut found = Vec::new();
    for mention in mentions {
        yield_now().await;
        if found.len() < REPORTED_MAX
            && let Some(text) = fault(worker, &mention, rules.bindings())?
        {
            found.push(RuleDiagnostic { line: mention.line, column: mention.column, text });
        }
    }
    Ok(found)
}

/// Whether a caller without a login can have this name: one with an access token or an SVID.
pub(crate) fn is_external(worker: &Worker, name: &str) -> Result<bool, Refusal> {
    let has_prefix =
        issuers(worker)?.iter().any(|issuer| !issuer.prefix.is_empty() && name.starts_with(&issuer.prefix));
    Ok(has_prefix || !registered_sessions(worker, name)?.is_empty())
}

fn fault(worker: &Worker, mention: &Mention, bindings: &Bindings) -> Result<Option<String>, Refusal> {
    let (name, given) = match &mention.name {
        Name::Id(id) => {
            let bound = bindings.iter().find(|(given, own)| *own == id && !given.starts_with(ID_PREFIX));
            if let Some(party) = names::of_id(worker, *id)? {
                let Some((_, name)) = bound.and_then(|(given, _)| given.split_once(':')) else { return Ok(None) };
                let namesake = rows::entity_named(&mut Applied::of(worker)?, name)?;
                let is_taken = !mention.restricts && namesake.is_some_and(|entity| Some(entity.id) != party.id);
                if !is_taken {
                    return Ok(None);
                }
                return Ok(Some(format!("`{name}` still means {}, not the entity that now has this name", party.name)));
            }

            return Ok(Some(match bound {
                Some((given, _)) => {
                    format!(
                        "`{given}` meant somebody who was deleted, and gives nobody else their rights: name a successor by `id:`"
                    )
                }
                None => format!("`{ID_PREFIX}{id}` matches nobody: no entity or group has this id"),
            }));
        }
        Name::Group(name) => {
            let exists = match name.strip_prefix("policy:") {
                Some(policy) => policy == "root" || worker.tables()?.policies.contains_key(policy),
                None => rows::group_named(&mut Applied::of(worker)?, name)?.is_some(),
            };
            if exists {
                return Ok(None);
            }
            return Ok(Some(format!("the principal `{name}` does not exist: correct the name, or create it")));
        }
        Name::Caller(kind, name) => (name, format!("{}:{name}", kind.name())),
    };
    if bindings.contains_key(&given) || is_own_name(worker, name)? {
        return Ok(None);
    }

    let parties = names::find(worker, &given)?;

    // The name of a login counts only where a rule restricts it.
    if mention.restricts && is_login_name(worker, &parties, name)? {
        return Ok(None);
    }

    Ok(Some(match parties.first() {
        Some(_) if parties.len() > 1 => format!("`{given}` matches nobody, and {}", names::ambiguity(&parties)),
        Some(party) if party.id.is_some() => {
            format!("`{given}` matches nobody: in a JSON rule, write {}", party.describe())
        }
        Some(party) => format!("`{given}` matches nobody, since {} has no entity", party.describe()),
        None => format!("the principal `{name}` does not exist, so `{given}` matches nobody"),
    }))
}

/// Whether one of the parties logs in with this name.
fn is_login_name(worker: &Worker, parties: &[Party], name: &str) -> Result<bool, Refusal> {
    for party in parties {
        for session in subject::sessions(worker, party)? {
            if worker.principal(&session)?.login_names.iter().any(|login| login == name) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether rules know a caller by exactly this name.
fn is_own_name(worker: &Worker, name: &str) -> Result<bool, Refusal> {
    if let Some(accessor) = name.strip_prefix("token:") {
        return Ok(worker.session_by_accessor(accessor)?.is_some());
    }
    Ok(rows::entity_named(&mut Applied::of(worker)?, name)?.is_some() || is_external(worker, name)?)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
