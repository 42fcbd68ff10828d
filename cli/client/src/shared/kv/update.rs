//! Has the server change some variables of a secret.

use std::collections::BTreeMap;

use keyward_api::SecretJson;
use keyward_api::bulk::OperationResult;
use keyward_api::bulk_operations::BulkRequest;
use keyward_api::error::Code;
use keyward_api::outcome::{Accepted, Finding, Outcome};
use keyward_api::projects::ProjectLines;
use keyward_api::variables::{BulkEdit, VariableEdit, VariableName};
use keyward_model::text::quoted;
use keyward_sdk::kv::{Engine, SecretPath};
use keyward_sdk::{Client, Error, Refusal};
use serde_json::Value;

use super::fallback;
use super::folder::{self, Data, Version};
use super::operation::{self, BATCH};
use super::outcome::report;
use crate::error::{CliError, additions, rule};
use crate::session::Session;
use crate::shared::confirm::Force;
use crate::shared::project::lines;
use crate::terminal::input;
use crate::terminal::text::escaped;

/// The hexadecimal digits of a generated value.
pub(crate) const GENERATED_DIGITS: usize = 64;
/// How often a change is decided again because somebody else has written first.
const RETRIES_MAX: usize = 20;

/// The new value of each variable; `None` removes it.
pub(crate) type Changes = BTreeMap<String, Option<Value>>;

/// Changes, and the harm that only the command line can see in them.
pub(crate) type Decision = (Changes, Vec<Finding>);

/// Either [`names`] or [`values`].
pub(crate) type Reader = fn(&Client, &SecretPath) -> Result<Version, Error>;

/// The current version without its values. `None` if the server or the caller's rights do not allow that.
pub(crate) fn subkeys(client: &Client, secret: &SecretPath) -> Result<Option<Version>, Error> {
    match request_subkeys(client, secret) {
        Err(Error::Refused(Refusal { status: 403..=405, .. })) => Ok(None),
        current => current,
    }
}

/// `None` in KV version 1.
fn request_subkeys(client: &Client, secret: &SecretPath) -> Result<Option<Version>, Error> {
    if secret.engine == Engine::V1 {
        return Ok(None);
    }

    let response = client.get(&secret.below("subkeys"), &[])?;
    let data = response.map(|mut response| response.body["data"].take()).unwrap_or_default();
    let number = data["metadata"]["version"].as_u64().unwrap_or_default();
    Ok(Some(Version { number, data: data["subkeys"].as_object().cloned() }))
}

/// The current version, with its values only if its names cannot be had without them.
pub(crate) fn names(client: &Client, secret: &SecretPath) -> Result<Version, Error> {
    let refusal = match request_subkeys(client, secret) {
        Err(Error::Refused(refusal)) if matches!(refusal.status, 403..=405) => refusal,
        current => return current?.map_or_else(|| values(client, secret), Ok),
    };

    match values(client, secret) {
        // A caller who lacks only a purpose for the names must not be told to ask for the values.
        Err(Error::Refused(Refusal { status: 403, .. })) if !additions(&refusal).is_empty() => {
            Err(Error::Refused(refusal))
        }
        current => current,
    }
}

/// Like [`names`], also for a caller who has only the level `names`.
pub(crate) fn keys(client: &Client, secret: &SecretPath) -> Result<Version, Error> {
    let denial = match names(client, secret) {
        Err(denial @ Error::Refused(Refusal { status: 403, .. })) if !input::is_dry_run() => denial,
        current => return current,
    };
    let Ok(result) = operation::names(client, secret) else { return Err(denial) };
    let names = result.names.ok_or(denial)?.into_iter().map(|name| (name.key, Value::Null));
    Ok(Version { number: result.version.get().copied().unwrap_or_default(), data: Some(names.collect()) })
}

/// The variables of the current version, with the last change of each.
pub(crate) fn list(client: &Client, secret: &SecretPath) -> Result<Vec<VariableName>, CliError> {
    if !client.is_keyward()? {
        let data = names(client, secret)?.data.ok_or_else(|| secret.absent(None))?;
        return Ok(data.into_iter().map(|(key, _)| VariableName { key, changed: None }).collect());
    }

    let result = operation::names(client, secret)?;
    check(&secret.name(), &result)?;
    if result.deleted {
        return Err(deleted(secret));
    }
    result.names.ok_or_else(|| CliError::missing_field("names"))
}

/// The current version.
pub(crate) fn values(client: &Client, secret: &SecretPath) -> Result<Version, Error> {
    folder::read(client, secret, 0)
}

/// The variables of the current version. A write after a deleted one would bring the secret back without them.
pub(crate) fn live(secret: &SecretPath, Version { number, data }: Version) -> Result<Data, CliError> {
    if data.is_none() && number > 0 {
        return Err(deleted(secret));
    }
    Ok(data.unwrap_or_default())
}

fn deleted(secret: &SecretPath) -> CliError {
    let name = quoted(&secret.name());
    let hint = format!("`keyward environments restore {name}` brings it back, and `keyward set` or `copy` starts anew");
    CliError::Absent(format!("the current version of {name} is deleted"), Some(hint))
}

/// Makes one change in each secret, and reports it. All are judged before the first is written, together with the
/// command's `own` findings.
pub(crate) fn edit_each(
    session: &mut Session,
    client: &Client,
    edits: &[(SecretPath, BulkEdit)],
    mut own: Vec<Finding>,
    force: &Force,
) -> Result<(), CliError> {
    if !client.is_keyward()? {
        return fallback::edit_each(session, client, edits, own, force);
    }
    print_policy(session, edits)?;
    let projects = projects_of(session, edits, &mut own);
    if let [(secret, _)] = edits {
        let result = operation::judged(session, own, force, |is_dry, accepted| {
            send_one(client, edits, &projects, is_dry, accepted)
        })?;
        return report(session, secret, &result);
    }

    // A batch is refused whole for its harm, but any other failure would come after the earlier writes.
    let is_preview = session.global.is_preview;
    if is_preview || !session.global.is_dry_run() {
        for batch in edits.chunks(BATCH) {
            for ((secret, _), result) in batch.iter().zip(send(client, batch, &projects, true, &Accepted::NONE)?) {
                check(&secret.name(), &result)?;
                if is_preview {
                    report(session, secret, &result)?;
                }
                own.extend(operation::findings_in(&result));
            }
        }
    }
    force.confirm(own)?;
    if is_preview {
        return Ok(());
    }

    for batch in edits.chunks(BATCH) {
        for ((secret, _), result) in
            batch.iter().zip(force.send(|accepted| send(client, batch, &projects, false, accepted))?)
        {
            report(session, secret, &result)?;
        }
    }
    Ok(())
}

/// Writes the changes that `decide` makes of the current variables, with check-and-set.
pub(crate) fn apply(
    session: &mut Session,
    client: &Client,
    secret: &SecretPath,
    read: Reader,
    force: &Force,
    decide: &dyn Fn(&Data) -> Result<Decision, CliError>,
) -> Result<(), CliError> {
    let mut retries = 0;
    loop {
        let current = read(client, secret)?;
        let number = current.number;
        let before = live(secret, current)?;
        let (changes, own) = decide(&before)?;
        if changes.is_empty() {
            return report(session, secret, &OperationResult::done());
        }

        let change =
            BulkEdit { expected_version: (secret.engine == Engine::V2).then_some(number), ..to_edit(&changes) };
        let result = match edit(session, client, secret, change, own, force)? {
            Some(result) => result,
            None => fallback::write(session, client, secret, number, &before, &changes)?,
        };
        if !Code::CAS_MISMATCH.matches(result.code.as_deref()) || retries == RETRIES_MAX {
            return report(session, secret, &result);
        }
        retries += 1;
    }
}

/// Sends the server's operation `edit`. `None` if the server is Vault or OpenBao; the command's `own` findings are
/// accepted then, and the caller makes the change.
pub(crate) fn edit(
    session: &mut Session,
    client: &Client,
    secret: &SecretPath,
    change: BulkEdit,
    mut own: Vec<Finding>,
    force: &Force,
) -> Result<Option<OperationResult>, CliError> {
    if !client.is_keyward()? {
        return force.confirm(own).map(|()| None);
    }
    let edits = [(secret.clone(), change)];
    print_policy(session, &edits)?;
    let projects = projects_of(session, &edits, &mut own);
    operation::judged(session, own, force, |is_dry, accepted| send_one(client, &edits, &projects, is_dry, accepted))
        .map(Some)
}

/// Ends a command with `-output-policy`. Policies name Vault's path, and not that of the request.
fn print_policy(session: &mut Session, edits: &[(SecretPath, BulkEdit)]) -> Result<(), CliError> {
    if !session.global.output_policy {
        return Ok(());
    }
    for (secret, _) in edits {
        session.output.text(&format!("{}\n", rule::line("PUT", &secret.value(), &["read".to_owned()])))?;
    }
    Err(CliError::Quiet(0))
}

/// The projects that must still start after these edits. A move also changes its source.
fn projects_of(session: &mut Session, edits: &[(SecretPath, BulkEdit)], own: &mut Vec<Finding>) -> Vec<ProjectLines> {
    let variables = edits.iter().flat_map(|(_, edit)| edit.variables.values());
    let sources = variables.filter_map(|variable| variable.move_from.as_ref()?.uri.clone());
    let secrets: Vec<_> = edits.iter().map(|(secret, _)| secret.name()).chain(sources).collect();
    lines::using(session, &secrets, own)
}

fn send_one(
    client: &Client,
    edits: &[(SecretPath, BulkEdit)],
    projects: &[ProjectLines],
    dry_run: bool,
    accepted: &Accepted,
) -> Result<OperationResult, CliError> {
    send(client, edits, projects, dry_run, accepted)?.pop().ok_or_else(|| CliError::missing_field("results"))
}

/// Sends the edits as one batch, and returns a result for each.
fn send(
    client: &Client,
    edits: &[(SecretPath, BulkEdit)],
    projects: &[ProjectLines],
    dry_run: bool,
    accepted: &Accepted,
) -> Result<Vec<OperationResult>, CliError> {
    let mut operations = Vec::with_capacity(edits.len());
    for (secret, change) in edits {
        let mut change = BulkEdit { uri: operation::name(client, secret)?, dry_run, ..change.clone() };
        for (key, variable) in &mut change.variables {
            if let (Some(value), Some(placeholder)) = (&mut variable.value, input::placeholder(key)) {
                *value = SecretJson::of(&placeholder.as_str().into());
            }
        }
        operations.push(change);
    }

    let request = BulkRequest { force: accepted.clone(), projects: projects.to_vec(), ..BulkRequest::of(operations) };
    let results = operation::post(client, request).map_err(|error| name_the_rights(error.into(), edits))?.results;
    if results.len() != edits.len() {
        return Err(CliError::missing_field("results"));
    }

    // In a copy, the source may be the deleted one.
    let is_deleted = |result: &OperationResult| {
        let code = result.code.as_deref().and_then(Code::parse);
        matches!(code, Some(Code::SECRET_VERSION_DELETED | Code::SECRET_VERSION_DESTROYED))
    };
    for ((secret, change), result) in edits.iter().zip(&results) {
        if is_deleted(result) && !change.recreate {
            live(secret, subkeys(client, secret)?.unwrap_or_default())?;
        }
    }
    Ok(results)
}

/// Prints the warnings of an operation on `name`, and fails unless it was done.
pub(crate) fn require_done(session: &mut Session, name: &str, result: &OperationResult) -> Result<(), CliError> {
    session.output.warn(&result.warnings);
    check(name, result)
}

/// Fails unless the operation on `name` was done.
pub(crate) fn check(name: &str, result: &OperationResult) -> Result<(), CliError> {
    if result.is_done() {
        return Ok(());
    }

    let cause = if result.detail.is_empty() { crate::error::lower(&result.title) } else { result.detail.clone() };
    let hint = match result.code.as_deref().and_then(Code::parse) {
        Some(Code::SECRET_KEY_NOT_FOUND) => {
            Some("`keyward history` lists the changes, and `keyward unset` removes a variable".into())
        }
        Some(Code::KEY_EXISTS) => {
            Some("nothing was changed; -replace takes the new values, and -keep the present ones".into())
        }
        _ => None,
    };
    Err(CliError::Absent(escaped(&format!("{name}: {cause}")).into_owned(), hint))
}

/// The effect of these changes on the variables `before`.
pub(crate) fn effect(before: &Data, changes: &Changes) -> Outcome {
    let mut keys = Outcome::default();
    for (key, value) in changes {
        let list = match (value, before.contains_key(key)) {
            (None, true) => &mut keys.removed,
            (None, false) => &mut keys.absent,
            (Some(_), true) => &mut keys.changed,
            (Some(_), false) => &mut keys.added,
        };
        list.push(key.clone());
    }
    keys
}

/// The denial of a request to `bulk` names no path, which the author of an ACL policy needs.
fn name_the_rights(mut error: CliError, edits: &[(SecretPath, BulkEdit)]) -> CliError {
    if !error.names_remedy()
        && let CliError::Refused(refusal) = &mut error
        && refusal.is_policy_denial()
        && let Some((secret, _)) = edits.get(refusal.details.items.first().map_or(0, |(index, _)| *index))
    {
        refusal.details.hint.get_or_insert_with(|| {
            format!(
                "this needs `patch` on `{}`, or `read` and `update`; a new secret needs `create`, and a source `read`",
                secret.value()
            )
        });
    }
    error
}

/// The edit that makes these changes.
pub(crate) fn to_edit(changes: &Changes) -> BulkEdit {
    BulkEdit::of(
        changes
            .iter()
            .map(|(key, value)| (key.clone(), value.as_ref().map_or_else(VariableEdit::remove, operation::set))),
    )
}
