//! `exec`: the server makes a call with a secret that the caller does not see.

mod calls;
mod http;
mod options;
mod show;

use clap::Subcommand;
use keyward_api::error::Code;
use keyward_api::execute::{Answer, DryRun};
use keyward_sdk::Fault;

use super::Session;
use crate::error::{CliError, lower, server_hints};

/// The `exec` subcommands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Send an HTTP request that contains a secret or is signed with one
    Http(http::Http),
    /// Run a registered SQL statement with a database account
    Sql(calls::Sql),
    /// Bind to an LDAP directory, and search it
    Ldap(calls::Ldap),
    /// Run a registered command over SSH
    Ssh(calls::Ssh),
}

/// Runs an `exec` subcommand.
///
/// # Errors
/// The arguments are invalid, the call is refused or breaks off, or the target reports a failure.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    let (options, call) = match command {
        Command::Http(http) => (&http.options, http.call()?),
        Command::Sql(sql) => (&sql.options, sql.call()),
        Command::Ldap(ldap) => (&ldap.options, ldap.call()?),
        Command::Ssh(ssh) => (&ssh.options, ssh.call()?),
    };

    let client = session.client()?;
    if client.wrap_ttl().is_some() {
        return Err(CliError::Usage("the response of a call cannot be wrapped; nothing was sent".into()));
    }

    let (mut request, client) = options.request(session, client, call)?;
    if let Command::Http(http) = command {
        http.complete(&mut request)?;
    }
    show::check_field(session, request.dry_run)?;

    let response = client.post("execute", &request).map_err(|error| explain(error.into()))?;
    if request.dry_run {
        return show::dry_run(session, &response.body, &response.parse::<DryRun>()?);
    }
    let answer = response.parse::<Answer>()?;

    // A missing status would read as 0, which means success.
    if answer.execution_id.is_empty() || response.body["status"].is_null() {
        return Err(CliError::Unexpected("it is not the result of a call".into()));
    }
    show::answer(session, &request, &response.body, &answer)
}

/// Tells a failure of the target from one of the server, and says if the call may have been made.
fn explain(error: CliError) -> CliError {
    let refusal = match error {
        CliError::Refused(refusal) => refusal,
        CliError::Unreachable(unreachable) if matches!(unreachable.fault, Fault::Timeout | Fault::Other(_)) => {
            let hint = "the call may have been made; `keyward audit search -action=use` shows its outcome";
            return CliError::Absent(unreachable.to_string(), Some(hint.into()));
        }
        other => return other,
    };
    let Some(code) = refusal.code().filter(|code| code.is_about_egress()) else { return CliError::Refused(refusal) };

    let mut hints = server_hints(&refusal);
    if code == Code::EGRESS_NOT_ALLOWED {
        hints.push("see the rules: `keyward egress list SECRET`".into());
    }
    CliError::Absent(format!("{} ({code})", lower(&refusal.errors.join("; "))), Some(hints.join("\n")))
}
