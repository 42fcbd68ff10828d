//! `destroy`: erases one value of a variable from every version that holds it.

use clap::Args;
use keyward_api::error::Code;
use keyward_api::kv::VersionMetadata;
use keyward_api::parse;
use keyward_api::variables::BulkErase;
use keyward_sdk::kv::SecretPath;
use serde_json::json;

use super::{Writing, environments};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::kv::{operation, update};
use crate::shared::project::lines;
use crate::shared::typos;
use crate::shared::variables::Target;
use crate::terminal::text::escaped;

/// Arguments of `destroy`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward destroy -dry-run -version=2 STRIPE_KEY\n  keyward destroy -version=2 STRIPE_KEY"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// The value that it had in this version, which `history` shows [default: its present value, which needs
    /// -force=erases]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Its name in the project, or `mount/path#KEY`
    name: String,
    #[command(flatten)]
    writing: Writing,
}

/// Erases the value, and names what went with it.
///
/// # Errors
/// No version has the value, or the server refuses.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    let force = arguments.writing.begin(session);
    let dry_run = arguments.writing.dry_run;
    let variable = arguments.target.variable(session, &arguments.name)?;
    variable.require_current()?;
    let secret = variable.secret.clone().versioned()?;

    let client = session.client()?.plain();
    let uri = operation::name(&client, &secret)?;
    // Only present values can be compared, so this comes first. Printing a request must print that of the erasure.
    let elsewhere = if arguments.version.is_none() && !session.global.is_dry_run() {
        environments::with_same_value(&client, &uri, &variable.key)
    } else {
        Vec::new()
    };
    let erase = BulkErase { uri, key: variable.key.clone(), version: arguments.version, dry_run };
    let mut own = variable.findings.clone();
    let projects = lines::using(session, &[secret.name()], &mut own);
    let result = operation::judged(session, own, &force, |dry_run, accepted| {
        operation::send_accepting(&client, BulkErase { dry_run, ..erase.clone() }, &projects, accepted)
    })?;
    // Other versions may still hold the value, so a destroyed one is no success.
    if let Some(number) = arguments.version
        && result.code.as_deref().and_then(Code::parse) == Some(Code::SECRET_KEY_NOT_FOUND)
        && is_destroyed(session, &secret, number)
    {
        let message = format!("version {number} of {} is already destroyed", escaped(&secret.name()));
        let hint = "if another version still has the value, name that one: `keyward history` lists the changes";
        return Err(CliError::Absent(message, Some(hint.into())));
    }
    update::require_done(session, &variable.name(), &result)?;
    let findings = operation::findings_in(&result);
    let erasure = result.erasure.ok_or_else(|| CliError::missing_field("erasure"))?;

    if !session.output.is_for_person() {
        let report = json!({
            "secret": secret.name(),
            "erasure": erasure,
            "elsewhere": elsewhere,
            "findings": findings,
            "dry_run": dry_run,
            "needs_approval": result.needs_approval,
        });
        return session.output.document(&report);
    }
    let verb = if dry_run { "would destroy" } else { "destroyed" };
    session.output.print_status(&format!("{verb} one value of {}", variable.name()))?;

    if result.needs_approval {
        session.output.hint("note: without -dry-run, this waits for the approval of a second person");
    }
    session.output.hint("note: other environments and secrets keep any copy of this value");

    for (label, names) in erasure.effects(&variable.key, &elsewhere) {
        session.output.print_status(&format!("  {label}: {}", escaped(&names)))?;
    }
    Ok(())
}

/// False also if the caller may not read the secret's metadata.
fn is_destroyed(session: &Session, secret: &SecretPath, number: u64) -> bool {
    let Some(metadata) = typos::read_quietly(session, &secret.below("metadata")) else { return false };
    let version = metadata["versions"].get(number.to_string());
    version.is_some_and(|version| parse::<VersionMetadata>(version).is_ok_and(|state| state.destroyed))
}
