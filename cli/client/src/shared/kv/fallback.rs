//! Changes variables in Vault or OpenBao, which lack Keyward's operations and its comparison.

use keyward_api::SecretData;
use keyward_api::bulk::OperationResult;
use keyward_api::error::Code;
use keyward_api::kv::WriteOptions;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::variables::{BulkEdit, Existing};
use keyward_model::text::listed;
use keyward_model::{Entropy as _, OsEntropy};
use keyward_sdk::kv::{self, Engine, SecretPath};
use keyward_sdk::{Client, Reference, Refusal};
use serde_json::Value;
use zeroize::Zeroizing;

use super::folder::{self, Data};
use super::given::patch_on_server;
use super::operation;
use super::update::{self, Changes, Decision, GENERATED_DIGITS, Reader};
use super::variable::Variable;
use crate::error::CliError;
use crate::session::Session;
use crate::shared::confirm::Force;
use crate::shared::project::lines;
use crate::terminal::input;

/// Sets, generates and removes variables as the server's `edit` does, and reports the results.
pub(crate) fn edit_each(
    session: &mut Session,
    client: &Client,
    edits: &[(SecretPath, BulkEdit)],
    mut own: Vec<Finding>,
    force: &Force,
) -> Result<(), CliError> {
    // Only Keyward creates a deleted secret anew.
    if edits.iter().any(|(_, edit)| edit.recreate || edit.undo) {
        return operation::require_keyward(client);
    }

    for (secret, edit) in edits.iter().filter(|(_, edit)| edit.existing == Some(Existing::Confirm)) {
        let current = update::live(secret, reader(edit)(client, secret)?)?;
        own.extend(decide(secret, edit, &current)?.1);
    }
    force.confirm(own)?;

    for (secret, edit) in edits {
        update::apply(session, client, secret, reader(edit), force, &|current| decide(secret, edit, current))?;
    }
    Ok(())
}

/// The harm of replacing the whole secret, which has the variables `before`. If only their names are known, no emptied
/// value is found.
pub(crate) fn losses(secret: &SecretPath, before: &Data, after: &Data, remedy: &str) -> Option<Finding> {
    let is_emptied = |key: &String, old: &Value| {
        after.get(key).and_then(Value::as_str).is_some_and(|text| text.trim().is_empty())
            && old.as_str().is_some_and(|text| !text.trim().is_empty())
    };
    let dropped: Vec<_> = before.keys().filter(|key| !after.contains_key(*key)).cloned().collect();
    let emptied: Vec<_> = before.iter().filter(|(key, old)| is_emptied(key, old)).map(|(key, _)| key.clone()).collect();

    let lists = [("drop", dropped), ("empty", emptied)].into_iter().filter(|(_, keys)| !keys.is_empty());
    let parts: Vec<_> = lists.map(|(verb, keys)| format!("{verb} {}", listed(keys))).collect();
    let name = secret.name();
    let text = format!("this would {} in {name}", parts.join(" and "));
    (!parts.is_empty()).then(|| Finding::new(HarmKind::Drops, text).secret(name).remedy(remedy))
}

/// Values are read only if the edit compares them.
fn reader(edit: &BulkEdit) -> Reader {
    let has_values = edit.variables.values().any(|change| change.value.is_some());
    if has_values && (edit.exact || edit.existing.is_some()) { update::values } else { update::names }
}

fn decide(secret: &SecretPath, edit: &BulkEdit, current: &Data) -> Result<Decision, CliError> {
    let others = current.keys().filter(|key| edit.exact && !edit.variables.contains_key(*key));
    let mut changes: Changes = others.map(|key| (key.clone(), None)).collect();
    let mut findings = Vec::new();

    let existing = edit.existing.or(edit.exact.then_some(Existing::Replace));
    for (key, change) in &edit.variables {
        let value = match &change.value {
            Some(json) => {
                let too_deep = |_| CliError::Usage("a value is nested too deeply".into());
                Some(serde_json::from_str(json.expose().get()).map_err(too_deep)?)
            }
            None if change.generate.is_some() => Some(random_text()),
            None if change.remove => None,
            None => return Err(CliError::missing_field("keyward_version")),
        };
        match existing.filter(|_| change.overwrite != Some(true)).zip(current.get(key)) {
            Some((_, old)) if Some(old) == value.as_ref() => continue,
            Some((Existing::Keep, _)) => continue,
            Some((Existing::Confirm | Existing::Refuse, _)) => {
                let text = format!("this would replace the value of {} in {}", listed([key.clone()]), secret.name());
                let finding = Finding::new(HarmKind::Drops, text).secret(secret.name()).variable(key.clone());
                findings.push(finding.remedy("-replace takes the new value, and -keep the present one"));
            }
            Some((Existing::Replace, _)) | None => {}
        }
        changes.insert(key.clone(), value);
    }
    Ok((changes, findings))
}

/// Writes the changes onto version `number`, which has the variables `before`. The result is that of the server's `edit`.
pub(crate) fn write(
    session: &Session,
    client: &Client,
    secret: &SecretPath,
    number: u64,
    before: &Data,
    changes: &Changes,
) -> Result<OperationResult, CliError> {
    let keys = update::effect(before, changes);
    if keys.absent.len() == changes.len() || session.global.is_preview {
        return Ok(OperationResult { keys: Some(keys), ..OperationResult::done() });
    }

    let response = match patch_or_put(client, secret, number, changes) {
        Err(CliError::Refused(refusal)) if refusal.is_any(&[Code::CAS_MISMATCH, Code::CAS_REQUIRED]) => {
            let detail = "somebody else has written first; try again".to_owned();
            return Ok(OperationResult {
                code: Some(Code::CAS_MISMATCH.to_string()),
                detail,
                ..OperationResult::default()
            });
        }
        response => response?,
    };
    let mut warnings: Vec<String> = keyward_api::parse(&response["warnings"]).unwrap_or_default();
    if lines::may_stop_a_start(&update::to_edit(changes).into()) && lines::maps(session, secret.name()) {
        warnings.push(lines::NO_CHECK.to_owned());
    }
    Ok(OperationResult {
        version: response["data"]["version"].as_u64().into(),
        warnings,
        keys: Some(keys),
        ..OperationResult::done()
    })
}

fn random_text() -> Value {
    let mut bytes = Zeroizing::new([0; GENERATED_DIGITS / 2]);
    OsEntropy.fill(bytes.as_mut_slice());
    Value::from(hex::encode(bytes.as_slice()))
}

/// A move within a secret is one write. Between secrets, the source is removed last.
pub(crate) fn copy(
    session: &mut Session,
    client: &Client,
    from: &Variable,
    to: &Variable,
    is_move: bool,
    overwrites: bool,
    force: &Force,
) -> Result<(), CliError> {
    let value = read(client, from)?;
    let is_rename = is_move && from.secret == to.secret;
    let removal = |current: &Data| match current.get(&from.key) == Some(&value) {
        true => Ok(Changes::from([(from.key.clone(), None)])),
        false => Err(CliError::Absent(format!("somebody has changed {} meanwhile", from.name()), None)),
    };
    update::apply(session, client, &to.secret, update::values, force, &|current| {
        let mut changes = if is_rename { removal(current)? } else { Changes::new() };
        match current.get(&to.key) {
            Some(old) if *old == value => {}
            Some(_) if !overwrites => return Err(to.has_another_value()),
            _ => changes.extend([(to.key.clone(), Some(value.clone()))]),
        }
        Ok((changes, Vec::new()))
    })?;

    if !is_move || is_rename {
        return Ok(());
    }
    update::apply(session, client, &from.secret, update::values, force, &|current| Ok((removal(current)?, Vec::new())))
        .inspect_err(|_| session.output.hint(&format!("{} was copied, but not removed", from.name())))
}

/// Writes the value of the last version that had another one.
pub(crate) fn undo(session: &Session, client: &Client, variable: &Variable) -> Result<OperationResult, CliError> {
    let Variable { secret, key, .. } = variable;
    let current = update::values(client, secret)?;
    let number = current.number;
    let now = update::live(secret, current)?;

    for earlier in (1..number).rev() {
        // Skipping it could bring back a value from before the last one.
        let Some(mut data) = folder::read(client, secret, earlier)?.data else {
            let message =
                format!("the last value of {} is unknown: version {earlier} is gone or disabled", variable.name());
            return Err(CliError::Absent(message, Some("choose a version with `kv rollback -version=N`".into())));
        };

        let value = data.remove(key);
        if value.is_some() && value.as_ref() != now.get(key) {
            if had_before(client, variable, earlier, value.as_ref(), now.get(key))? {
                let message = format!("the last change of {} may have been an undo", variable.name());
                return Err(CliError::Absent(message, Some("choose a version with `kv rollback -version=N`".into())));
            }
            let result = write(session, client, secret, number, &now, &[(key.clone(), value)].into())?;
            return Ok(OperationResult { restored: [(key.clone(), earlier)].into(), ..result });
        }
    }
    Err(CliError::Absent(format!("{} has no earlier value", variable.name()), None))
}

/// Whether the value `last` of version `number` had replaced the `present` one. Vault records no undo.
fn had_before(
    client: &Client,
    variable: &Variable,
    number: u64,
    last: Option<&Value>,
    present: Option<&Value>,
) -> Result<bool, CliError> {
    for earlier in (1..number).rev() {
        let Some(data) = folder::read(client, &variable.secret, earlier)?.data else { break };
        let value = data.get(&variable.key);
        if value != last {
            return Ok(value.is_some() && value == present);
        }
    }
    Ok(false)
}

fn patch_or_put(client: &Client, secret: &SecretPath, number: u64, changes: &Changes) -> Result<Value, CliError> {
    // A patch needs none of the other values, but it would merge an object and drop a null.
    if number > 0 && !changes.values().flatten().any(|value| value.is_object() || value.is_null()) {
        let mut patch = input::redact_in_dry_run(merged(Data::new(), changes));
        patch.extend(changes.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| (key.clone(), Value::Null)));
        match patch_on_server(client, secret, &patch, Some(number)) {
            Err(CliError::Refused(Refusal { status: 403 | 405, .. })) => {}
            result => return result,
        }
    }

    let data = merged(update::values(client, secret)?.data.unwrap_or_default(), changes);
    let data = SecretData::new(input::redact_in_dry_run(data));
    let options = WriteOptions { cas: (secret.engine == Engine::V2).then_some(number) };
    Ok(kv::write(client, secret.engine, &secret.value(), &data, Some(options))?.body)
}

fn merged(mut data: Data, changes: &Changes) -> Data {
    data.retain(|key, _| !changes.contains_key(key));
    data.extend(changes.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))));
    data
}

fn read(client: &Client, variable: &Variable) -> Result<Value, CliError> {
    let Variable { secret, key, selector, .. } = variable;
    let reference = Reference { scheme: None, name: secret.name(), key: Some(key.clone()), selector: selector.clone() };
    let body = reference.read_at(client, secret)?.map(|response| response.body).unwrap_or_default();

    let data = if secret.engine == Engine::V2 { &body["data"]["data"] } else { &body["data"] };
    data.get(key).cloned().ok_or_else(|| secret.absent(None).into())
}
