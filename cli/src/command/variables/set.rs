//! `set`: stores variables where `run` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clap::Args;
use keyward_api::rotations::{Alphabet, Generator};
use keyward_api::variables::{BulkEdit, Existing, VariableEdit};
use serde_json::Value;

use super::{Conflicts, Writing, require_names};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::kv::folder::Data;
use crate::shared::kv::update::{self, GENERATED_DIGITS};
use crate::shared::kv::{given, operation};
use crate::shared::variables::Target;
use crate::terminal::input;

/// Arguments of `set`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward set STRIPE_KEY\n  keyward set -environment=staging PORT=8080 DEBUG=false\n  \
                        keyward set -generate SESSION_KEY\n  keyward set -keep @.env"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Give each NAME a random value of 64 hexadecimal digits
    #[arg(long)]
    generate: bool,
    /// `NAME` (asks for the value), `NAME=VALUE`, `NAME=-` (standard input), `NAME=@file`, or `@.env`
    #[arg(required = true)]
    variables: Vec<String>,
    #[command(flatten)]
    conflicts: Conflicts,
    #[command(flatten)]
    writing: Writing,
}

/// Writes one version of each secret that holds one of the variables.
///
/// # Errors
/// The input is invalid, or a write is refused. The secrets that were written before it have been named.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    let force = arguments.writing.begin(session);
    let mut project = arguments.target.open(session)?;
    let (values, imported) = arguments.values(session)?;
    let choice = arguments.conflicts.choice();
    let existing = choice.or((!imported.is_empty()).then_some(Existing::Refuse));

    let mut writes = BTreeMap::new();
    for (name, value) in values {
        let variable = project.place(session, &name)?;
        // A prefix in the mapping makes a reserved key harmless.
        let keys = std::iter::once(&variable.key).filter(|key| **key == name);
        let harm = update::reserved(session, &project.client, &variable.secret, keys, !project.is_named);
        project.harm.extend(harm);

        let length = u32::try_from(GENERATED_DIGITS).ok();
        let generator = Generator { alphabet: Some(Alphabet::Hex), length, ..Generator::default() };
        let change = if arguments.generate { VariableEdit::generate(generator) } else { operation::set(&value) };
        // To name a variable is to mean its change.
        let overwrite = (existing == Some(Existing::Refuse) && !imported.contains(&name)).then_some(true);

        let empty = BulkEdit { existing, ..BulkEdit::default() };
        let (_, edit) = writes.entry(variable.secret.name()).or_insert((variable.secret, empty));
        edit.variables.insert(variable.key, VariableEdit { overwrite, ..change });
    }
    for (secret, _) in writes.values() {
        project.note_write(session, secret, false);
    }
    project.review(session, force)?;

    // Only now, so that nobody types a value that has no place.
    if let [name] = arguments.variables.as_slice()
        && !(arguments.generate || has_value(name))
    {
        let value = arguments.ask(name)?;
        for change in writes.values_mut().flat_map(|(_, edit)| edit.variables.values_mut()) {
            change.value = operation::set(&value).value;
        }
    }

    // The server may refuse an empty value, and no other secret must have changed by then.
    let is_empty = |change: &VariableEdit| change.value.as_ref().is_some_and(|value| value.expose().get() == r#""""#);
    let (mut edits, others): (Vec<_>, Vec<_>) =
        writes.into_values().partition(|(_, edit)| edit.variables.values().any(is_empty));
    edits.extend(others);
    update::edit_each(session, &project.client, &edits, force)
}

impl Arguments {
    /// The value of each name; null for one that is to be generated or asked for. Also the names whose values come
    /// from a file of several.
    fn values(&self, session: &mut Session) -> Result<(Data, BTreeSet<String>), CliError> {
        let bare: Vec<_> = self.variables.iter().filter(|text| !has_value(text)).collect();
        if self.generate && bare.len() < self.variables.len() {
            return Err(CliError::Usage("-generate takes names without values".into()));
        }
        // In `set NAME VALUE`, the value must not become a name, which is not kept secret.
        if !self.generate && !bare.is_empty() && self.variables.len() > 1 {
            return Err(CliError::Usage("write `NAME=VALUE`, or one NAME alone to be asked for its value".into()));
        }

        let mut values = Data::new();
        let mut imported = BTreeSet::new();
        // One at a time, because a repeated name would otherwise become a list.
        for argument in self.variables.iter().filter(|text| has_value(text)) {
            let mut given = given::values(session, std::slice::from_ref(argument))?;
            if argument.ends_with("=-") && !given.empty.is_empty() {
                return Err(no_value());
            }
            given::drop_line_end(&mut given.members, argument);
            if argument.starts_with('@') || argument == "-" {
                imported.extend(given.members.keys().cloned());
            } else {
                imported.retain(|name| !given.members.contains_key(name));
            }
            values.extend(given.members);
        }
        require_names(values.keys().chain(bare.iter().copied()))?;

        values.extend(bare.into_iter().map(|name| (name.clone(), Value::Null)));
        Ok((values, imported))
    }

    fn ask(&self, name: &str) -> Result<Value, CliError> {
        if Path::new(name).is_file() {
            self.writing
                .force
                .confirm(&format!("this would set a variable called {name}; `@{name}` reads that file"))?;
        }
        let text = input::hidden_value(name)?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(no_value()),
            text => Ok(text.into()),
        }
    }
}

fn has_value(argument: &str) -> bool {
    argument.contains('=') || argument.starts_with('@') || argument == "-"
}

fn no_value() -> CliError {
    CliError::Usage("no value was given, and nothing was stored; `NAME=` stores an empty one".into())
}
