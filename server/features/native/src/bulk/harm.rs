//! The harm that the operations of a batch would do.
//!
//! Rules name paths, so they do not follow a secret that moves. An entry is a rule that gives a holder a level of access
//! to a path, as `keyward access list` shows it.

use std::collections::BTreeMap;

use keyward_api::team::Level;
use keyward_api::variables::Existing;
use keyward_cedar::{Action, Name, RuleScope};
use keyward_core::authorization::secret::{Authorization, Change, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::names;
use keyward_core::pipeline::team::{ENTRY_PREFIX, allow_command};
use keyward_core::request::access::AccessRequest;
use keyward_model::secret_uri::unescape;
use keyward_model::text::{listed, quoted};
use keyward_policy::{Capabilities, Operation};
use keyward_secrets::store::{Arrival, Harm};

use super::decide::Authorized;
use super::edit::AuthorizedEdit;
use super::input::edit::{Verb, Whole};

/// Adds the harm of one operation.
pub(super) async fn examine(harm: &mut Harm, operation: &Authorized<'_>) -> Result<(), Refusal> {
    match operation {
        // A writer who names the version that it replaces knows its keys.
        Authorized::Change(change) if matches!(change.operation(), Change::Write { cas: Some(1..), .. }) => Ok(()),
        Authorized::Change(change) => harm.note_change(change).await,
        Authorized::Edit(edit) if !edit.edit.is_dry_run => {
            let is_empty =
                |verb: &Verb| matches!(verb, Verb::Set(value) if Harm::is_empty(value.expose().get().as_bytes()));
            let empty =
                edit.edit.variables.iter().filter(|(_, it)| it.existing == Existing::Replace && is_empty(&it.verb));
            let empty: Vec<_> = empty.map(|(name, _)| name.clone()).collect();
            harm.note_placeholder(&edit.write).await?;
            if let (Some(Whole::Undo), Some(read), None) = (&edit.edit.whole, &edit.whole, edit.edit.expected) {
                harm.note_undo(read).await?;
            }
            note_moves(harm, edit).await?;
            note_sources(harm, edit).await?;

            let variables = &edit.edit.variables;
            let removed =
                variables.iter().filter(|(_, it)| matches!(it.verb, Verb::Remove)).map(|(name, _)| name.as_str());
            let renamed =
                edit.edit.renamed().map(|source| source.key.as_str()).filter(|key| !variables.contains_key(*key));
            harm.note_referred(&edit.write, &removed.chain(renamed).collect(), &|key| edit.edit.replaces(key)).await?;
            if let Some(removal) = &edit.removal {
                harm.note_referred(removal, &edit.edit.moved_in().map(|it| it.key.as_str()).collect(), &|_| false)
                    .await?;
            }
            harm.note_emptied(&edit.write, &empty).await
        }
        Authorized::Erase(erase) if !erase.erase.is_dry_run => match erase.examine(harm).await {
            // The operation fails in the same way, and reports that as its own result.
            Err(refusal) if refusal.problem() == Problem::SECRET_KEY_NOT_FOUND => Ok(()),
            examined => examined,
        },
        Authorized::Copy(copy) => {
            harm.note_placeholder(&copy.write).await?;
            if copy.copy.expected.is_none() && copy.copy.version == VersionSelector::Current {
                harm.note_replacement(&copy.read, &copy.write).await?;
            }
            let Some(source) = &copy.delete else { return Ok(()) };
            note_rules(harm, source, &copy.write)?;
            harm.note_use(source, "use `keyward kv copy`, give them the new path, and then `keyward kv delete`").await
        }
        _ => Ok(()),
    }
}

/// Notes the use of the secrets in which variables lose their names.
async fn note_moves(harm: &mut Harm, edit: &AuthorizedEdit<'_>) -> Result<(), Refusal> {
    for (secret, is_same) in [(Some(&edit.write), true), (edit.removal.as_ref(), false)] {
        let moved = edit.edit.variables.iter().find_map(|(name, variable)| match &variable.verb {
            Verb::Move(source) if source.is_same_secret == is_same => Some((name, source)),
            _ => None,
        });
        let Some((secret, (name, source))) = secret.zip(moved) else { continue };
        let from = quoted(&format!("{}#{}", source.secret.path, source.key));
        let to = quoted(&format!("{}#{name}", edit.edit.secret.path));
        let flag = if edit.edit.variables[name].existing == Existing::Replace { " -overwrite" } else { "" };
        let advice =
            format!("use `keyward kv copy{flag} {from} {to}`, give them the new name, and then `keyward unset`");
        harm.note_use(secret, &advice).await?;
    }
    Ok(())
}

/// Notes the stored values that would arrive without a variable that they refer to.
async fn note_sources(harm: &mut Harm, edit: &AuthorizedEdit<'_>) -> Result<(), Refusal> {
    let variables = &edit.edit.variables;
    let is_written = |key: &str| variables.get(key).is_some_and(|it| !matches!(it.verb, Verb::Remove));
    let mut copied = BTreeMap::<_, Vec<_>>::new();
    for (name, source) in edit.edit.sources() {
        let Some((variable, read)) = variables.get(name).zip(edit.reads.get(name)) else { continue };
        let arrival = Arrival { read, name, replaces: variable.existing == Existing::Replace };
        if matches!(variable.verb, Verb::Undo(_)) || source.version != VersionSelector::Current {
            harm.note_restored(arrival, &edit.write, &is_written).await?;
        } else if !source.is_same_secret {
            copied.entry(&source.secret.path).or_default().push(arrival);
        }
    }
    for arrivals in copied.values() {
        harm.note_copied(arrivals, &edit.write, &is_written).await?;
    }
    Ok(())
}

/// Notes the entries and denials that cover the source of a move, and have no equal at its destination.
fn note_rules(
    harm: &mut Harm,
    source: &Authorization<'_, Change>,
    destination: &Authorization<'_, Change>,
) -> Result<(), Refusal> {
    let Some(caller) = destination.authorizer() else { return Ok(()) };
    let lapsing = |action: Action, is_wanted: fn(&RuleScope) -> bool| -> Result<Vec<RuleScope>, Refusal> {
        let at_destination = rules_at(destination, action)?;
        let mut rules = rules_at(source, action)?;
        rules.retain(|rule| is_wanted(rule) && !at_destination.iter().any(|other| replaces(other, rule)));
        Ok(rules)
    };

    let mut findings = Vec::new();
    // Every level includes the metadata.
    for entry in lapsing(Action::ReadMetadata, |rule| rule.id.starts_with(ENTRY_PREFIX) && !rule.forbids)? {
        findings.extend(describe(&entry, destination)?);
    }

    let mut denials: Vec<_> =
        lapsing(Action::Read, |rule| rule.forbids)?.iter().map(|rule| rule.id.to_string()).collect();
    let [from, to] =
        [source, destination].map(|it| AccessRequest::for_secret(it.mount(), it.path(), Action::Read).acl.1);
    for (name, policy) in source.worker().tables()?.policies.iter() {
        let denied = || policy.rules.iter().filter(|rule| rule.capabilities.contains(Capabilities::DENY));
        if denied().any(|rule| covers(&rule.path, &from)) && !denied().any(|rule| covers(&rule.path, &to)) {
            denials.push(name.to_string());
        }
    }
    if !denials.is_empty() {
        findings.push(format!("a denial would stop applying: first repeat it for the new path in {}", listed(denials)));
    }

    // Who has access is shown only to those who may view rules.
    if !findings.is_empty() && !caller.rights()?.allows(Operation::Read, "sys/authz/policies") {
        findings = vec!["access or a denial for the old path does not cover the new one: ask an administrator".into()];
    }
    for finding in findings {
        harm.note(finding);
    }
    Ok(())
}

fn rules_at(secret: &Authorization<'_, Change>, action: Action) -> Result<Vec<RuleScope>, Refusal> {
    let worker = secret.worker();
    let now = worker.app.barrier.effective_now();
    let mut rules = worker.rules_about(&AccessRequest::for_secret(secret.mount(), secret.path(), action))?;
    rules.retain(|rule| rule.until.is_none_or(|end| now < end));
    Ok(rules)
}

fn replaces(other: &RuleScope, rule: &RuleScope) -> bool {
    other.forbids == rule.forbids
        && other.names == rule.names
        && rule.actions.iter().all(|action| other.actions.contains(action))
}

/// Whether a pattern of an ACL policy matches a path.
fn covers(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for part in pattern.split('/') {
        let Some(segment) = segments.next() else { return false };
        if let Some(start) = part.strip_suffix('*') {
            return segment.starts_with(start);
        }
        if part != "+" && part != segment {
            return false;
        }
    }
    segments.next().is_none()
}

/// `None` if the entry's holder is gone.
fn describe(entry: &RuleScope, destination: &Authorization<'_, Change>) -> Result<Option<String>, Refusal> {
    let ([Name::Id(id)], [uri]) = (entry.names.as_slice(), entry.uris.as_slice()) else { return Ok(None) };
    let Some(holder) = names::of_id(destination.worker(), *id)? else { return Ok(None) };
    let path = uri.split_once("://").and_then(|(_, path)| unescape(path)).unwrap_or_default();
    let levels = [
        (Action::Write, Level::Write),
        (Action::Rotate, Level::Rotate),
        (Action::Use, Level::Use),
        (Action::Read, Level::Read),
    ];
    let level = levels.into_iter().find(|(action, _)| entry.actions.contains(action));
    let level = level.map_or(Level::Names, |(_, level)| level);

    let finding = format!("the entry `{} {} {path}` does not cover the new path", holder.name, level.name());
    // The new folder may have other secrets, so no command is suggested that opens it.
    if path.ends_with('/') {
        return Ok(Some(format!("{finding}: first give that access with `keyward access allow`")));
    }

    let command = allow_command(&holder.name, level, &format!("{}{}", destination.mount().path, destination.path()));
    let until = entry.until.map(|end| format!(" -until={}", end.rfc3339())).unwrap_or_default();
    let purpose =
        if entry.purposes.is_empty() { String::new() } else { format!(" -purpose={}", entry.purposes.join(",")) };
    Ok(Some(format!("{finding}: first run `{command}{until}{purpose}`")))
}
