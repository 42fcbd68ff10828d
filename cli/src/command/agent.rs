//! `agent`: a long-running client that accepts the configuration of Vault Agent and OpenBao Agent.

use std::path::PathBuf;

use keyward_agent::{Agent, CertFiles, Config};
use keyward_sdk::Client;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use super::Session;
use super::server::{systemd, vault};
use crate::error::{CliError, explain};

/// The flags of `vault agent`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "The configuration is that of Vault Agent:\n\n  vault { address = \"https://keyward.example:8200\" }\n  auto_auth {\n    method \"approle\" {\n      config = { role_id_file_path = \"role-id\", secret_id_file_path = \"secret-id\" }\n    }\n  }\n  template {\n    destination = \"/run/app/password\"\n    contents    = \"{{ with secret \\\"secret/app/db\\\" }}{{ .Data.data.password }}{{ end }}\"\n  }"
)]
pub(crate) struct Arguments {
    /// Configuration file in HCL or JSON, or a directory of .hcl and .json files; may be repeated
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// Exit once the token and all templates are written
    #[arg(long)]
    exit_after_auth: bool,
    /// trace, debug, info, warn or error [env: KEYWARD_LOG_LEVEL]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Accepted and ignored: the log is always text
    #[arg(long, value_name = "FORMAT", hide = true)]
    log_format: Option<String>,
}

/// Runs until a signal, or until the work of `exit_after_auth` is done.
///
/// # Errors
/// The configuration cannot be honoured, or it says to give up after a failure.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    let mut config = Config::read(&arguments.config, arguments.exit_after_auth)?;
    let level = session.env.choose(arguments.log_level.as_deref(), "--log-level", "LOG_LEVEL");
    vault::start_log(level.map(|found| found.value).or(config.log_level.take()).as_deref())?;
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // Not all of the server's hardening: the commands of templates may need `sudo`.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    for (name, found) in config.connection.drain(..) {
        session.env.fall_back(name, found);
    }
    let client = session.client_with(None)?.plain();
    let login_client = match config.cert_files() {
        Some(files) => cert_client(session, files)?,
        None => client.plain(),
    };
    Ok(Agent { config, client, login_client, explain, on_ready: systemd::notify_ready }.run()?)
}

/// The client for the method `cert`, whose files take precedence over the flags.
fn cert_client(session: &mut Session, files: &CertFiles) -> Result<Client, CliError> {
    let CertFiles { ca, certificate, key } = files;
    let global = &mut session.global;
    for (flag, own) in
        [(&mut global.ca_cert, ca), (&mut global.client_cert, certificate), (&mut global.client_key, key)]
    {
        *flag = own.clone().or(flag.take());
    }
    let client = session.client_with(None)?.plain();
    if client.target().identity.is_none() {
        return Err(CliError::Usage("the method `cert` needs `client_cert` and `client_key`".into()));
    }
    Ok(client)
}
