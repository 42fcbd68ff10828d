//! `unset`, `rename` and `undo`.

use std::collections::BTreeMap;

use clap::Args;
use keyward_api::variables::BulkEdit;

use super::{Writing, require_names};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::kv::update::{self, Changes};
use crate::shared::variables::Target;

/// Arguments of `undo`.
#[derive(Args)]
pub(crate) struct Undo {
    #[command(flatten)]
    target: Target,
    /// A variable's name in the project, `mount/path#KEY` or `mount/path` [default: the project's secret]
    name: Option<String>,
    #[command(flatten)]
    writing: Writing,
}

/// Arguments of `rename`.
#[derive(Args)]
pub(crate) struct Rename {
    #[command(flatten)]
    target: Target,
    /// Replace a different value of the new name
    #[arg(long, alias = "replace")]
    overwrite: bool,
    /// The present name
    old: String,
    /// The new name
    new: String,
    #[command(flatten)]
    writing: Writing,
}

/// Arguments of `unset`.
#[derive(Args)]
pub(crate) struct Unset {
    #[command(flatten)]
    target: Target,
    /// The names of the variables
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    writing: Writing,
}

/// Writes one version of each secret that holds one of the variables.
///
/// # Errors
/// A name is invalid or unknown, or a write is refused.
pub(crate) fn unset(session: &mut Session, arguments: &Unset) -> Result<(), CliError> {
    let force = arguments.writing.begin(session);
    require_names(arguments.names.iter())?;
    let mut project = arguments.target.open(session)?;

    let mut writes = BTreeMap::new();
    for name in &arguments.names {
        let Some(variable) = project.find(session, name)? else {
            // It may just have been removed, so suggesting a similar name could cost another variable.
            project.harm.push(missing(name));
            continue;
        };
        let (_, changes) = writes.entry(variable.secret.name()).or_insert((variable.secret, Changes::new()));
        changes.insert(variable.key, None);
    }
    if project.has_guessed() && !session.global.is_dry_run() {
        for (secret, changes) in writes.values() {
            let absent = update::absent(&project.client, secret, changes)?;
            project.harm.extend(absent.iter().map(String::as_str).map(missing));
        }
    }
    project.review(session, force)?;

    for (secret, changes) in writes.values() {
        update::store(session, &project.client, secret, changes, force)?;
    }
    Ok(())
}

fn missing(name: &str) -> String {
    format!("there is no stored variable `{name}`: `keyward get` lists them")
}

/// Gives a variable another name, in one version.
///
/// # Errors
/// There is no such variable, the new name has a different value, or the write is refused.
pub(crate) fn rename(session: &mut Session, arguments: &Rename) -> Result<(), CliError> {
    let Rename { target, overwrite, old, new, writing } = arguments;
    let force = writing.begin(session);
    require_names(std::iter::once(new))?;

    let mut project = target.open(session)?;
    let from = project.find(session, old)?.ok_or_else(|| CliError::Absent(project.absence(old), None))?;
    let to = project.place(session, new)?;
    project.review(session, force)?;
    from.copy_to(session, &project.client, &to, true, *overwrite, force)
}

/// Takes back the last change of a variable, or of the whole secret.
///
/// # Errors
/// There is none, or the write is refused.
pub(crate) fn undo(session: &mut Session, arguments: &Undo) -> Result<(), CliError> {
    let force = arguments.writing.begin(session);
    let (secret, variable) = arguments.target.with(force).subject(session, arguments.name.as_deref())?;
    let client = session.client()?.plain();

    match variable {
        Some(variable) => variable.undo(session, &client, force),
        None => update::edit_each(
            session,
            &client,
            &[(secret.versioned()?, BulkEdit { undo: true, ..BulkEdit::default() })],
            force,
        ),
    }
}
