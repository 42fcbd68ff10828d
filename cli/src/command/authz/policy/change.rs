//! `authz policy check`, `write`, `delete`, `activate` and `rollback`. The server reports the effect of a change before
//! it is applied.

use std::path::Path;

use clap::Args;
use keyward_api::policies::{ActiveVersion, Diagnostic, Draft, Validation, Warning};
use keyward_model::text::printable;
use keyward_sdk::{Client, Error, Response};
use serde_json::{Value, json};

use crate::command::{Session, secret};
use crate::error::CliError;
use crate::input;
use crate::output::Format;

/// The hint for rules that changed between validation and activation.
const AGAIN: &str = "run the command again to see the current effect of the change";

/// A file to check.
#[derive(Args, Debug)]
#[command(
    override_usage = "keyward authz policy check [OPTIONS] [NAME] <FILE>",
    after_help = "FILE may be `-` for standard input. NAME defaults to the file's name.\n\n\
                  Exit codes: 0 if the document is valid, 1 if it is not, otherwise as for other commands."
)]
pub(crate) struct Check {
    /// One list, because an optional first argument could not be followed by a flag
    #[arg(required = true, num_args = 1..=2, value_name = "FILE", hide = true)]
    words: Vec<String>,
}

/// Flags that skip confirmations.
#[derive(Args, Debug)]
pub(crate) struct Consent {
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    /// Proceed even if your own token loses permissions; implies -yes
    #[arg(long)]
    force: bool,
}

/// A document to write.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  keyward authz policy write payments.json           (as the document `payments`)\n  keyward authz policy rollback                      (undoes it)"
)]
#[command(allow_missing_positional = true)]
pub(crate) struct Write {
    #[command(flatten)]
    consent: Consent,
    /// Save it as a draft, to be applied with `activate`
    #[arg(long, conflicts_with_all = ["yes", "force"])]
    draft: bool,
    /// The document's name [default: the file's name]
    name: Option<String>,
    /// The file with its text, in Cedar or JSON; `-` for standard input
    file: String,
}

/// Arguments of `authz policy delete`.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    #[command(flatten)]
    consent: Consent,
    /// The document's name
    name: String,
}

/// A draft.
#[derive(Args, Debug)]
pub(crate) struct Activate {
    #[command(flatten)]
    consent: Consent,
    /// Its id (`pd_…`)
    id: String,
}

/// Arguments of `authz policy rollback`.
#[derive(Args, Debug)]
pub(crate) struct Rollback {
    #[command(flatten)]
    consent: Consent,
    /// Reason to record in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// The version (`pv_…`) [default: the previous version]
    version: Option<String>,
}

/// `authz policy check`.
pub(super) fn check(session: &mut Session, arguments: &Check) -> Result<(), CliError> {
    let (name, file) = match arguments.words.as_slice() {
        [name, file] => (name.clone(), file),
        [file] => (name_of(file), file),
        _ => return Err(CliError::Usage("give a file, or a name and a file".into())),
    };
    let changes = json!([document(&name, file)?]);
    let client = session.client()?.plain();
    let validated = validate(&client, &changes)?;
    if session.output.format() != Format::Table || session.output.field().is_some() {
        session.output.document(&validated.body)?;
        return if validated.decode::<Validation>().valid { Ok(()) } else { Err(CliError::Quiet(1)) };
    }
    report_validation(session, &validated, &[(&name, file)])?;
    session.output.print_status("it can be written; nothing was changed")
}

/// `authz policy write`.
pub(super) fn write(session: &mut Session, arguments: &Write) -> Result<(), CliError> {
    let file = &arguments.file;
    let name = &match &arguments.name {
        Some(name) => name.clone(),
        None if file == "-" => return Err(CliError::Usage("give the document's name before `-`".into())),
        None => name_of(file),
    };
    let changes = json!([document(name, file)?]);
    let client = session.client()?.plain();
    let validated = validate(&client, &changes)?;
    report_validation(session, &validated, &[(name, file)])?;
    if arguments.draft {
        let id = propose(&client, &changes, &validated)?;
        session.output.hint(&format!("activate it: `keyward authz policy activate {id}`"));
        return session.output.print_status(&format!("saved as draft {id}; nothing was changed"));
    }
    apply(session, &client, &arguments.consent, &changes, &validated)
}

/// `authz policy delete`.
pub(super) fn delete(session: &mut Session, arguments: &Delete) -> Result<(), CliError> {
    let changes = json!([{"name": arguments.name, "remove": true}]);
    let client = session.client()?.plain();
    let validated = validate(&client, &changes)?;
    report_validation(session, &validated, &[])?;
    apply(session, &client, &arguments.consent, &changes, &validated)
}

/// `authz policy activate`.
pub(super) fn activate(session: &mut Session, arguments: &Activate) -> Result<(), CliError> {
    let client = session.client()?.plain();
    let absent = || {
        let hint = "list them: `keyward authz policy list -drafts`";
        CliError::Absent(format!("there is no draft `{}`", arguments.id), Some(hint.into()))
    };
    let draft: Draft = match client.get(&format!("policies/drafts/{}", arguments.id), &[]) {
        Err(Error::Refused(refusal)) if refusal.status == 404 => return Err(absent()),
        draft => draft?.ok_or_else(absent)?.decode(),
    };
    let validated = validate(&client, &draft.changes)?;
    report_validation(session, &validated, &[])?;
    consent(session, &arguments.consent, &validated)?;
    let response = start(
        &client,
        &arguments.id,
        &arguments.consent,
        "a draft applies only to the version it was written for; write it again",
    )?;
    print_active_version(session, &response)
}

/// `authz policy rollback`.
pub(super) fn rollback(session: &mut Session, arguments: &Rollback) -> Result<(), CliError> {
    let client = session.client()?.plain();
    let to = arguments.version.as_deref().unwrap_or("the version before");
    let Consent { yes, force } = arguments.consent;
    if !(yes || force) {
        confirm(&format!("go back to {to}? (yes/no)"))?;
    }
    let mut body = json!({ "force": force });
    for (name, value) in [("to", &arguments.version), ("reason", &arguments.reason)] {
        if let Some(value) = value {
            body[name] = value.as_str().into();
        }
    }
    let response = client.post("policies/rollback", &body).map_err(|error| explain(error.into(), AGAIN))?;
    print_active_version(session, &response)
}

/// Builds a document for the server. CRLF becomes LF, which preserves line and column numbers.
fn document(name: &str, file: &str) -> Result<Value, CliError> {
    let text = input::document(file)?.replace("\r\n", "\n");
    let mut document = json!({"name": name, "text": text});
    let ending = Path::new(file).extension().and_then(|ending| ending.to_str()).map(str::to_ascii_lowercase);
    if let Some(language) = ending.filter(|ending| matches!(ending.as_str(), "json" | "cedar")) {
        document["language"] = language.into();
    }
    Ok(document)
}

/// Derives a document name from a file name: `payments` for `rules/payments.json`.
fn name_of(file: &str) -> String {
    let stem = Path::new(file).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-');
    let name: String = stem.to_ascii_lowercase().chars().map(|c| if fits(c) { c } else { '-' }).collect();
    let name = name.trim_start_matches(['.', '_', '-']);
    if name.is_empty() { "new".to_owned() } else { name.to_owned() }
}

fn validate(client: &Client, changes: &Value) -> Result<Response, CliError> {
    Ok(client.post("policies/validate", &json!({ "changes": changes }))?)
}

/// Prints the validation result: warnings, and the permissions gained and lost.
///
/// # Errors
/// The change is invalid; the error lists the locations.
fn report_validation(session: &mut Session, validated: &Response, files: &[(&str, &str)]) -> Result<(), CliError> {
    let validation: Validation = validated.decode();
    let format_location = |of: &Diagnostic| {
        let name = of.name.as_str();
        let file = files.iter().find(|(known, _)| *known == name).map_or(name, |(_, file)| *file);
        let numbers = of.line.into_iter().chain(of.column);
        numbers.fold(printable(if file == "-" { "standard input" } else { file }), |format_location, number| {
            format!("{format_location}:{number}")
        })
    };
    for reading in &validation.readings {
        session.output.hint(&format!(
            "note: `{}` is read as `{}`",
            printable(&reading.given),
            printable(&reading.read_as)
        ));
    }
    for warning in &validation.warnings {
        session.output.hint(&match warning {
            Warning::General(text) => format!("warning: {}", printable(text)),
            Warning::Located(warning) => format!("{}: warning: {}", format_location(warning), printable(&warning.text)),
        });
    }
    if !validation.valid {
        let lines: Vec<_> = validation
            .errors
            .iter()
            .map(|error| format!("{}: {}", format_location(error), printable(&error.text)))
            .collect();
        let lines = if lines.is_empty() { vec!["the server gave no details".into()] } else { lines };
        return Err(CliError::Server(format!("nothing was changed because of errors\n{}", lines.join("\n"))));
    }
    effects(session, &validation, &validated.body)
}

fn effects(session: &mut Session, validation: &Validation, body: &Value) -> Result<(), CliError> {
    let mut rows = Vec::new();
    for (effects, word) in [(&validation.effects.gains, "gains"), (&validation.effects.loses, "loses")] {
        for effect in effects {
            let text = |text: &Option<String>| printable(text.as_deref().unwrap_or("-"));
            let resource = secret::format_server_uri(effect.resource.as_deref().unwrap_or("-"));
            rows.push(vec![text(&effect.subject), word.to_owned(), text(&effect.action), resource, text(&effect.why)]);
        }
    }
    if rows.is_empty() {
        return session.output.print_status("no permissions change");
    }
    if session.output.format() == Format::Table && session.output.field().is_none() {
        return session.output.rows(body, &["Who", "", "Right", "Secret", "Why"], &rows);
    }
    rows.iter().for_each(|row| session.output.hint(&row.join("  ")));
    Ok(())
}

fn apply(
    session: &mut Session,
    client: &Client,
    given: &Consent,
    changes: &Value,
    validated: &Response,
) -> Result<(), CliError> {
    consent(session, given, validated)?;
    let id = propose(client, changes, validated)?;
    let response = start(client, &id, given, AGAIN).inspect_err(|_| {
        // Withdraw the unused draft. If that fails too, `list -drafts` shows it.
        client.post(&format!("policies/drafts/{id}/withdraw"), &json!({})).ok();
    })?;
    print_active_version(session, &response)
}

/// Obtains confirmation for the change.
fn consent(session: &mut Session, given: &Consent, validated: &Response) -> Result<(), CliError> {
    if validated.decode::<Validation>().loses_own && !given.force {
        session.output.hint("your own token would lose permissions");
        return Err(CliError::Usage("nothing was changed; pass -force to proceed anyway".into()));
    }
    if given.yes || given.force { Ok(()) } else { confirm("activate it? (yes/no)") }
}

fn confirm(question: &str) -> Result<(), CliError> {
    if !input::is_interactive() {
        return Err(CliError::Usage("nothing was changed: no terminal to confirm; pass -yes".into()));
    }
    if input::agreed(question, "yes")? { Ok(()) } else { Err(CliError::Usage("nothing was changed".into())) }
}

/// Creates a draft of the validated changes, based on the version they were validated against.
fn propose(client: &Client, changes: &Value, validated: &Response) -> Result<String, CliError> {
    let body = json!({"changes": changes, "base_version": validated.decode::<Validation>().base_version});
    let response = client.post("policies/drafts", &body).map_err(|error| explain(error.into(), AGAIN))?;
    response.decode::<Draft>().id.ok_or_else(|| CliError::Unexpected("the draft has no id".into()))
}

fn start(client: &Client, id: &str, given: &Consent, conflict_hint: &str) -> Result<Response, CliError> {
    let path = format!("policies/drafts/{id}/activate");
    client.post(&path, &json!({"force": given.force})).map_err(|error| explain(error.into(), conflict_hint))
}

fn explain(error: CliError, conflict_hint: &str) -> CliError {
    match error {
        CliError::Refused(refusal) if refusal.is("POLICY_VERSION_CONFLICT") => CliError::Absent(
            "the rules were changed concurrently; nothing was changed".into(),
            Some(conflict_hint.to_owned()),
        ),
        CliError::Refused(refusal) if refusal.is("POLICY_NEEDS_FORCE") => CliError::Absent(
            "your own token would lose permissions; nothing was changed".into(),
            Some("pass -force to proceed anyway".into()),
        ),
        CliError::Refused(refusal) if refusal.is("POLICY_NOT_FOUND") => CliError::Absent(
            "there is no such version to go back to; nothing was changed".into(),
            Some("list them: `keyward authz policy list -history`".into()),
        ),
        other => other,
    }
}

fn print_active_version(session: &mut Session, response: &Response) -> Result<(), CliError> {
    let version = printable(response.decode::<ActiveVersion>().version.as_deref().unwrap_or("null"));
    session.output.hint("undo it: `keyward authz policy rollback`");
    session.output.print_status(&format!("version {version} is in force"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_name_from_file() {
        for (file, name) in [
            ("rules/payments.json", "payments"),
            ("My Rules.cedar", "my-rules"),
            ("-", "new"),
            (".x", "x"),
            ("é.json", "new"),
        ] {
            assert_eq!(name_of(file), name);
        }
    }
}
