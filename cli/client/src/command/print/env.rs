//! `print env`: a project's variables, in the syntax of the program that reads them.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use keyward_agent::run::{Variable, resolve};
use keyward_api::mounts::MOUNT_LOOKUP;
use keyward_dotenv::{assignment, portable_assignment, powershell_assignment};
use keyward_model::credentials::{is_secret_text, may_be_random};
use keyward_platform::desktop::USES_POWERSHELL;
use keyward_platform::streams::is_device;
use keyward_sdk::Client;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::command::Session;
use crate::error::CliError;
use crate::shared::project::ENVIRONMENT_VARIABLE;
use crate::shared::variables::arguments::VariableArguments;
use crate::terminal::file;
use crate::terminal::output::{FormatName, Sink};

/// The longest setting that stays unmasked if the server does not tell the corrections of `kv classify`.
const SHORT_SETTING_BYTES: usize = 5;

/// Arguments of `print env`.
#[derive(Args)]
#[command(after_help = "Examples:\n  eval \"$(keyward print env)\"\n  \
                        keyward print env -for=powershell | Invoke-Expression\n  \
                        keyward print env -for=compose > .env\n  \
                        keyward print env -for=github -environment=prod")]
pub(crate) struct Arguments {
    /// The program that reads the variables [default: shell; on Windows, powershell]
    #[arg(long = "for", value_enum)]
    reader: Option<Reader>,
    #[command(flatten)]
    variables: VariableArguments,
    /// Why the secrets are read; rules may require it, and the audit log records it
    #[arg(long, value_name = "WORD")]
    purpose: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Reader {
    /// `eval` in a POSIX shell, or in direnv's .envrc
    #[value(alias = "direnv")]
    Shell,
    /// `Invoke-Expression` in PowerShell
    #[value(alias = "pwsh")]
    Powershell,
    /// Docker Compose, as .env or env_file
    Compose,
    /// The later steps of a job on GitHub, with the values masked in its log
    Github,
}

/// Prints nothing unless all secrets can be read.
pub(super) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    // KEYWARD_FORMAT does not count, because a shell that evaluates JSON would run the commands in its values.
    let is_document =
        matches!(session.global.format, Some(FormatName::Json | FormatName::Yaml)) || session.output.field().is_some();
    let is_powershell_usual = USES_POWERSHELL && !is_document && session.global.format != Some(FormatName::Env);
    let reader = arguments.reader.unwrap_or(if is_powershell_usual { Reader::Powershell } else { Reader::Shell });
    if is_document && reader != Reader::Shell {
        return Err(CliError::Usage("-for chooses the format: leave out -format and -field".into()));
    }
    let github_file = github_file(session, reader)?;

    let project = arguments.variables.load(session, &mut [])?;
    let client = session.client()?.plain();
    let mut variables = resolve(client.plain(), project, arguments.purpose.clone(), session)?;
    if let Some(path) = github_file {
        // A `run` in a later step would otherwise replace the values with those of the default environment.
        if let Some(name) = arguments.variables.environment.clone() {
            variables.push(Variable { name: ENVIRONMENT_VARIABLE.into(), value: name.into(), key: None });
        }
        return for_github(session, &client, &variables, &path);
    }

    file::make_output_private()?;
    if is_document {
        let members = variables.iter().map(|it| (it.name.clone(), Value::from(it.value.as_str())));
        session.output.document(&Value::Object(members.collect()))
    } else if reader == Reader::Compose {
        variables.iter().try_for_each(|variable| session.output.text(&compose_line(variable)))
    } else {
        for_shell(session, &variables, reader)
    }
}

fn for_shell(session: &mut Session, variables: &[Variable], reader: Reader) -> Result<(), CliError> {
    let is_powershell = reader == Reader::Powershell;
    let is_file = session.global.format == Some(FormatName::Env);
    let prefix = if is_powershell || is_file { "" } else { "export " };
    let mut outcome = Ok(());
    for Variable { name, value, .. } in variables {
        let line = match (is_powershell, is_file) {
            (true, _) => powershell_assignment(name, value),
            (false, true) => portable_assignment(name, value),
            (false, false) => assignment(name, value),
        };
        match line {
            Ok(line) => session.output.text(&Zeroizing::new([prefix, line.as_str()].concat()))?,
            Err(error) => {
                session.output.hint(&format!("error: skipped `{name}`: {error}"));
                outcome = Err(CliError::Quiet(2));
            }
        }
    }

    outcome
}

/// Compose's single quotes cannot hold every value, and its double quotes have other escapes than a shell's.
fn compose_line(variable: &Variable) -> Zeroizing<String> {
    if !variable.value.contains(['\'', '\\', '\r', '\n']) {
        return Zeroizing::new(format!("{}='{}'\n", variable.name, variable.value.as_str()));
    }

    let mut line = Zeroizing::new(format!("{}=\"", variable.name));
    line.reserve(2 * variable.value.len() + 2);
    for character in variable.value.chars() {
        match character {
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '"' | '\\' | '$' => line.extend(['\\', character]),
            // Compose has no other escape for it, and a shell that reads the file by mistake would run a command.
            '`' => line.push_str("\\0140"),
            _ => line.push(character),
        }
    }
    line.push_str("\"\n");
    line
}

/// The file from which GitHub's runner takes variables, if it is the reader.
fn github_file(session: &mut Session, reader: Reader) -> Result<Option<PathBuf>, CliError> {
    let path = std::env::var_os("GITHUB_ENV").filter(|path| !path.is_empty()).map(PathBuf::from);
    match (path, reader) {
        // Nothing would be masked, and the second line of a value could set any variable.
        (Some(path), _) if file::own_output(&path)?.is_some() => Err(CliError::Usage(
            "leave out `>> $GITHUB_ENV`: -for=github writes that file, and masks the values".into(),
        )),
        (Some(_), Reader::Github) if is_redirected(session)? => Err(CliError::Usage(
            "do not redirect the output of -for=github: it tells GitHub what to mask, and is not logged".into(),
        )),
        (Some(path), Reader::Github) => Ok(Some(path)),
        (None, Reader::Github) => {
            Err(CliError::Usage("-for=github works only in a job, where GITHUB_ENV is set".into()))
        }
        (Some(_), _) => {
            session.output.hint("note: GitHub masks these values only after `keyward print env -for=github`");
            Ok(None)
        }
        (None, _) => Ok(None),
    }
}

/// Whether the output goes to a file or to `/dev/null`, where no runner reads it.
fn is_redirected(session: &Session) -> Result<bool, CliError> {
    let stream = file::own_output(Path::new("-"))?;
    let is_file =
        stream.is_some_and(|stream| is_device(&stream) || stream.metadata().is_ok_and(|found| found.is_file()));
    Ok(is_file && session.output.out_sink() != Sink::Terminal)
}

/// The variables to mask. The runner drops each job output that contains a mask, so settings get none.
fn credentials<'a>(client: &Client, variables: &'a [Variable]) -> Vec<&'a Variable> {
    let keys: Vec<_> = variables.iter().filter_map(|it| it.key.as_deref()).collect();
    let response = client.get(MOUNT_LOOKUP.trim_matches('/'), &[("classes", &keys.join(","))]).ok().flatten();
    let corrections = response.as_ref().and_then(|response| response.body["data"]["is_credential"].as_object());

    let is_credential = |Variable { name, value, key }: &Variable| {
        let Some(key) = key else { return false };
        let is_unknown = corrections.is_none() && value.len() > SHORT_SETTING_BYTES;
        let is_json = value.starts_with(['{', '[']);
        let correction =
            corrections.into_iter().flatten().find(|(other, _)| other.to_uppercase() == key.to_uppercase());
        let correction = correction.map(|(_, is_credential)| is_credential.as_bool().unwrap_or(true));
        let is_secret = [key, name].iter().any(|word| is_secret_text(correction, key, word, value));
        is_unknown || is_json || is_secret || may_be_random(correction, value)
    };
    variables.iter().filter(|variable| is_credential(variable)).collect()
}

fn for_github(session: &mut Session, client: &Client, variables: &[Variable], path: &Path) -> Result<(), CliError> {
    let unwritable = CliError::unwritable(path);
    let mut file = File::options().append(true).open(path).map_err(unwritable)?;

    // The runner logs a command that follows an unfinished line, and compares each line of its log by itself.
    session.output.text("\n")?;
    let lines = credentials(client, variables).into_iter().flat_map(|it| it.value.split(['\r', '\n']));
    // A single character or the brackets of JSON hide nothing.
    for line in lines.map(str::trim).filter(|line| line.trim_matches(['{', '}', '[', ']', ',']).len() > 1) {
        session.output.text(&Zeroizing::new(format!("::add-mask::{}\n", line.replace('%', "%25"))))?;
    }

    for Variable { name, value, .. } in variables {
        // No value can contain its own digest.
        let end = hex::encode(Sha256::digest(value.as_bytes()));
        writeln!(file, "{name}<<{end}\n{}\n{end}", value.as_str()).map_err(unwritable)?;
    }
    Ok(())
}
