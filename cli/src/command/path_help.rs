//! `path-help`: what a server says about its own paths.

use keyward_api::help::PathHelp;
use keyward_sdk::{Error, Refusal};

use super::{Session, trim};
use crate::error::CliError;
use crate::output::Format;

/// Which path.
#[derive(clap::Args, Debug)]
pub(crate) struct Arguments {
    /// The path below /v1/
    path: String,
}

/// Shows the help; for programs, the OpenAPI document that comes with it.
///
/// # Errors
/// Refused, or a server that describes no paths.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    let path = trim(&arguments.path);
    let answer = match session.client()?.get(path, &[("help", "1")]) {
        Err(Error::Refused(refusal)) if !is_about_help(&refusal) => return Err(CliError::Refused(refusal)),
        Err(Error::Refused(_)) => None,
        other => other?,
    };
    // A server that does not know the question answers what is at the path, and nobody asked for that.
    let Some((body, help)) = answer.as_ref().and_then(|answer| Some((&answer.body, answer.decode::<PathHelp>().help?)))
    else {
        return Err(CliError::Absent(
            format!("this server says nothing about `{path}`"),
            Some(format!("what your token may do there: `keyward token capabilities {path}`")),
        ));
    };
    match session.output.format() {
        Format::Table => session.output.text(&format!("{}\n", help.trim_end())),
        Format::Json | Format::Yaml => session.output.document(body.get("openapi").unwrap_or(body)),
    }
}

/// Whether a refusal may mean the question and not the path or the caller.
fn is_about_help(refusal: &Refusal) -> bool {
    let no_mount = refusal.errors.iter().any(|error| error.contains("no handler for route"));
    matches!(refusal.status, 400 | 404 | 405) && !no_mount
}
