//! Has the server change some variables of a secret, and reports the result.

use std::collections::BTreeMap;

use keyward_api::SecretJson;
use keyward_api::bulk::OperationResult;
use keyward_api::error::Code;
use keyward_api::variables::{BulkEdit, EditedKeys, Existing, VariableEdit, VariableName};
use keyward_model::text::{printable, quoted};
use keyward_sdk::kv::{Engine, SecretPath};
use keyward_sdk::{Client, Error, Refusal};
use serde_json::{Value, json};

use super::fallback;
use super::folder::{self, Data, Version};
use super::operation;
use crate::error::{CliError, additions, rule};
use crate::session::Session;
use crate::shared::confirm::{Force, UNCHANGED};
use crate::shared::project;
use crate::terminal::input;
use crate::terminal::text::escaped;

/// The hexadecimal digits of a generated value.
pub(crate) const GENERATED_DIGITS: usize = 64;
/// How often a change is decided again because somebody else has written first.
const RETRIES_MAX: usize = 20;

/// The new value of each variable; `None` removes it.
pub(crate) type Changes = BTreeMap<String, Option<Value>>;

/// Either [`names`] or [`values`].
type Reader = fn(&Client, &SecretPath) -> Result<Version, Error>;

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
    let hint = format!("`keyward environments restore {name}` brings it back, and `keyward copy` starts anew");
    CliError::Absent(format!("the current version of {name} is deleted"), Some(hint))
}

/// Writes one version with these changes.
pub(crate) fn store(
    session: &mut Session,
    client: &Client,
    secret: &SecretPath,
    changes: &Changes,
    force: Force,
) -> Result<(), CliError> {
    edit_each(session, client, &[(secret.clone(), to_edit(changes))], force)
}

/// Makes one change in each secret, and reports it. A different value in any of them stops all.
pub(crate) fn edit_each(
    session: &mut Session,
    client: &Client,
    edits: &[(SecretPath, BulkEdit)],
    force: Force,
) -> Result<(), CliError> {
    for (secret, change) in edits.iter().skip(1).filter(|(_, change)| change.existing == Some(Existing::Refuse)) {
        let preview = BulkEdit { dry_run: true, ..change.clone() };
        if let Some(result) = edit(session, client, secret, preview, Force::GIVEN)? {
            check(&secret.name(), &result)?;
        }
    }

    for (index, (secret, change)) in edits.iter().enumerate() {
        let result = edit(session, client, secret, change.clone(), force).map_err(|error| match error {
            CliError::Usage(text) if index > 0 => {
                CliError::Usage(text.replace(UNCHANGED, "the earlier secrets are written, but not this one"))
            }
            error => error,
        });
        match result? {
            Some(result) => report(session, secret, &result)?,
            None => fallback::edit(session, client, secret, change)?,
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
    force: Force,
    decide: &dyn Fn(&Data) -> Result<Changes, CliError>,
) -> Result<(), CliError> {
    let mut retries = 0;
    loop {
        let current = read(client, secret)?;
        let number = current.number;
        let before = live(secret, current)?;
        let changes = decide(&before)?;
        if changes.is_empty() {
            return report(session, secret, &OperationResult::done());
        }

        let change =
            BulkEdit { expected_version: (secret.engine == Engine::V2).then_some(number), ..to_edit(&changes) };
        let result = match edit(session, client, secret, change, force)? {
            Some(result) => result,
            None => fallback::write(session, client, secret, number, &before, &changes)?,
        };
        if !Code::CAS_MISMATCH.matches(result.code.as_deref()) || retries == RETRIES_MAX {
            return report(session, secret, &result);
        }
        retries += 1;
    }
}

/// Sends the server's operation `edit`. `None` if the server is Vault or OpenBao.
pub(crate) fn edit(
    session: &mut Session,
    client: &Client,
    secret: &SecretPath,
    mut change: BulkEdit,
    force: Force,
) -> Result<Option<OperationResult>, CliError> {
    if !client.is_keyward()? {
        return Ok(None);
    }
    // Policies name Vault's path, and not that of the request.
    if session.global.output_policy {
        session.output.text(&format!("{}\n", rule::line("PUT", &secret.value(), &["read".to_owned()])))?;
        return Err(CliError::Quiet(0));
    }
    for (key, variable) in &mut change.variables {
        if let (Some(value), Some(placeholder)) = (&mut variable.value, input::placeholder(key)) {
            *value = SecretJson::of(&placeholder.as_str().into());
        }
    }

    change.uri = operation::name(client, secret)?;
    change.dry_run |= session.global.is_preview;
    let result = force.send(|force| operation::send(client, change.clone(), force));
    let result = result.map_err(|error| name_the_rights(error, secret))?;

    // In a copy, the source may be the deleted one.
    let is_deleted = matches!(
        result.code.as_deref().and_then(Code::parse),
        Some(Code::SECRET_VERSION_DELETED | Code::SECRET_VERSION_DESTROYED)
    );
    if is_deleted && !change.recreate {
        live(secret, subkeys(client, secret)?.unwrap_or_default())?;
    }
    Ok(Some(result))
}

/// Those of the keys to remove that the secret lacks, for a caller who cannot list its names.
pub(crate) fn absent(client: &Client, secret: &SecretPath, changes: &Changes) -> Result<Vec<String>, CliError> {
    if !client.is_keyward()? {
        return Ok(Vec::new());
    }
    let preview = BulkEdit { uri: operation::name(client, secret)?, dry_run: true, ..to_edit(changes) };
    let result = operation::send(client, preview, false);
    Ok(result.map_err(|error| name_the_rights(error, secret))?.keys.map(|keys| keys.absent).unwrap_or_default())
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

/// Reports the result of an edit in one line, or fails with its cause.
pub(crate) fn report(session: &mut Session, secret: &SecretPath, result: &OperationResult) -> Result<(), CliError> {
    require_done(session, &secret.name(), result)?;
    let none = EditedKeys::default();
    let keys = result.keys.as_ref().unwrap_or(&none);

    let is_preview = session.global.is_preview;
    let version = result.version.get().filter(|_| !is_preview);
    if !session.output.is_for_person() {
        let mut document = json!({ "secret": secret.name(), "version": version, "keys": by_verb(keys) });
        if is_preview {
            document["dry_run"] = true.into();
        }
        return session.output.document(&document);
    }

    let end = match version {
        Some(number) => format!(" (version {number})"),
        None if is_preview => " (dry run: nothing was written)".to_owned(),
        None => String::new(),
    };
    session.output.print_status(&format!("{}: {}{end}", printable(&secret.name()), summary(keys)))
}

/// The effect of these changes on the variables `before`.
pub(crate) fn effect(before: &Data, changes: &Changes) -> EditedKeys {
    let mut keys = EditedKeys::default();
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

/// The names of the changed variables, as in "added A, B; removed C".
pub(crate) fn summary(keys: &EditedKeys) -> String {
    let parts: Vec<_> = by_verb(keys).into_iter().map(|(verb, names)| format!("{verb} {}", names.join(", "))).collect();
    if parts.is_empty() { "nothing changed".into() } else { escaped(&parts.join("; ")).into_owned() }
}

/// The harm of adding `keys` to a secret, if `run` would refuse to start with one. A new secret counts only if a project
/// `is_mapping` it, since `setup` maps such keys by name.
pub(crate) fn reserved<'a>(
    session: &Session,
    client: &Client,
    secret: &SecretPath,
    keys: impl Iterator<Item = &'a String>,
    is_mapping: bool,
) -> Vec<String> {
    let is_mapped = |key: &str| project::nearest().is_some_and(|files| files.maps(key));
    let mut keys: Vec<_> = keys.filter(|key| keyward_dotenv::is_reserved(key) && !is_mapped(key)).collect();
    if keys.is_empty() || session.output.has_vault_words() || session.global.is_dry_run() {
        return Vec::new();
    }

    match names(client, secret).map(|current| current.data) {
        Ok(Some(present)) => keys.retain(|key| !present.contains_key(*key)),
        Ok(None) if !is_mapping => keys.clear(),
        Ok(None) | Err(_) => {}
    }
    let name = secret.name();
    let harm = |key: &String| {
        format!(
            "{key} decides what code runs, so `keyward run` would no longer start through `*`: first add \
             `{key}=SECRET#{key}` at the end of keyward.env, and write {name} as the line with `*` does"
        )
    };
    keys.into_iter().map(harm).collect()
}

/// The denial of a request to `bulk` names no path, which the author of an ACL policy needs.
fn name_the_rights(mut error: CliError, secret: &SecretPath) -> CliError {
    if !error.names_remedy()
        && let CliError::Refused(refusal) = &mut error
        && refusal.is_policy_denial()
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

fn to_edit(changes: &Changes) -> BulkEdit {
    BulkEdit::of(
        changes
            .iter()
            .map(|(key, value)| (key.clone(), value.as_ref().map_or_else(VariableEdit::remove, operation::set))),
    )
}

fn by_verb(keys: &EditedKeys) -> BTreeMap<&'static str, &Vec<String>> {
    let EditedKeys { added, changed, kept, removed, set, .. } = keys;
    let lists = [("added", added), ("changed", changed), ("kept", kept), ("removed", removed), ("set", set)];
    lists.into_iter().filter(|(_, names)| !names.is_empty()).collect()
}
