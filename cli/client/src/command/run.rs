//! `run`: starts a program with secrets in its environment or in files, or with a proxy that uses them.

mod uses;

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use keyward_agent::run::{ApprovedRead, Companion, Exit, Mapping, Options, Project, Reporter};
use keyward_platform::process::{Signal, exit_status, reload_signal};
use keyward_platform::support::Part;
use keyward_sdk::{Client, Reference};

use self::uses::UseArguments;
use super::Session;
use crate::error::CliError;
use crate::session::Purpose;
use crate::shared::flags::duration;
use crate::shared::grants::approved;
use crate::shared::shell::Shell;
use crate::shared::variables::arguments::VariableArguments;
use crate::terminal::input;

/// The program and its secrets.
#[derive(Args)]
#[command(
    after_help = "Mappings:\n  DB_PASSWORD=secret/app/db#password    one key of a secret\n  DB_*=secret/app/db                    all its keys, in capitals: DB_USER, DB_PASSWORD\n  *=secret/dev/shop?names=exact         all its keys, under their own names\n  TLS_KEY=file:secret/app/tls#key       the path of a file in memory that holds the value\n  URL:=https://${HOST}/api              a value, which may refer to other variables\n\nExamples:\n  keyward run -override PORT:=3001 -- npm start\n  keyward run -env 'DB_PASSWORD=secret/app/db#password' -- ./server\n  keyward run -env-file=prod.env -watch -- ./server\n  keyward run -use 'GIT_TOKEN=secret/ci/git#token' -- git push"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    variables: VariableArguments,
    #[command(flatten)]
    uses: UseArguments,
    /// Restart the program when a value changes
    #[arg(long)]
    watch: bool,
    /// Delay a changed value by a random time up to this, so that replicas do not restart together
    #[arg(long, value_name = "DURATION", requires = "watch", value_parser = duration)]
    spread: Option<Duration>,
    /// Send HUP, USR1 or USR2 instead of a restart when only files change
    #[arg(long, value_name = "SIGNAL", requires = "watch", value_parser = reload_signal)]
    signal: Option<Signal>,
    /// How long the program may take to stop for a restart before it is killed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    kill_after: Duration,
    /// Leave the variables of the token or the login in the program's environment
    #[arg(long)]
    keep_token: bool,
    /// Revoke the leases of dynamic credentials when the program has ended
    #[arg(long)]
    revoke: bool,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Reads all secrets, then runs the program until it ends.
///
/// # Errors
/// A mapping or a secret cannot be read, and the program is not started; or the program's own exit code.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    if Companion::is_this_process() {
        return accompany(session);
    }
    let mut named = arguments.uses.parse()?;
    if !named.is_empty() {
        Part::Proxy.require().map_err(|reason| CliError::Usage(reason.into()))?;
    }
    let Project { mappings, mut composition, environment, .. } = arguments.variables.load(session, &mut named)?;
    arguments.variables.pass_on(session, &mut composition);

    let has_files = mappings.iter().any(Mapping::is_file);
    if arguments.signal.is_some() && !has_files {
        return Err(CliError::Usage(
            "-signal needs a `file:` mapping: the environment of a running program cannot be changed".into(),
        ));
    }

    // The proxy of -use needs the server for every request.
    if named.is_empty() && !mappings.is_empty() {
        session.offline = session.find_offline_copy().map(|copy| copy.checked_for(&mappings));
    }

    let connected = session.client();
    let outage = session.login_outage().filter(|_| session.offline.is_some());
    let client = if outage.is_some() { session.client_with(None)? } else { connected? };
    let (client, uses) = arguments.uses.resolve(session, client.plain(), named)?;
    let login = if outage.is_some() { session.prepare_login()? } else { session.take_login() };
    let options = Options {
        program: arguments.command[0].clone(),
        arguments: arguments.command[1..].to_vec(),
        watch: arguments.watch,
        spread: arguments.spread,
        signal: arguments.signal,
        kill_after: arguments.kill_after,
        keep_token: arguments.keep_token,
        has_login: login.is_some(),
        revoke: arguments.revoke,
        purpose: session.global.purpose.clone(),
        uses,
        composition,
        offline: session.offline.clone(),
        outage,
    };

    let exit = keyward_agent::run::run(client, login, mappings, &options, session);
    if exit.is_err()
        && let Some(name) = environment
    {
        session.output.hint(&format!("keyward: cannot run the program in the environment `{name}`"));
    }

    match exit? {
        Exit::Code(code) => Err(CliError::Quiet(exit_status(code))),
        Exit::NotStarted(error) => Err(not_started(&options.program, &error)),
    }
}

/// Reports the versions of a program that an earlier process of this command has started.
fn accompany(session: &mut Session) -> Result<(), CliError> {
    let mut companion = Companion::receive().map_err(not_reported)?;
    session.global.address = Some(companion.addresses.clone());
    session.choose_server(Ok(None), Purpose::Cluster);
    if let Some(signer) = companion.signer() {
        session.use_key(signer);
    }

    session.offline = companion.offline_copy();
    let client = session.client_with(companion.token.take().map(|token| token.0))?.with_patience(None);
    let mut login = if companion.has_login { session.prepare_login()? } else { None };
    if let Some(login) = &mut login {
        login.issued = companion.issued.take();
    }
    companion.run(&client, login, session);
    Ok(())
}

/// The failure of a process that is there to report versions.
pub(crate) fn not_reported(error: impl std::fmt::Display) -> CliError {
    CliError::Local(format!("cannot report versions: {error}"))
}

/// Holds the files of `run -use`, which starts this command.
///
/// # Errors
/// A file cannot be created.
pub(crate) fn hold_files() -> Result<(), CliError> {
    keyward_agent::run::hold_files()
        .map_err(|error| keyward_sdk::Error::Local(format!("cannot hold files: {error}")).into())
}

impl Reporter for Session {
    fn report(&mut self, text: &str) {
        self.output.hint(&format!("keyward: {text}"));
    }

    fn describe(&self, error: &keyward_sdk::Error) -> String {
        CliError::from(error.clone()).first_line()
    }

    fn approved(&self, client: &Client, secret: &Reference) -> Option<ApprovedRead> {
        approved::find(self, client, secret)
    }

    fn release_terminal(&mut self) {
        input::disable_prompts();
    }
}

/// Reports a program that does not start, with the exit codes of a shell.
pub(crate) fn not_started(program: &str, error: &io::Error) -> CliError {
    io::stderr().write_all(CliError::file(Path::new(program), "cannot start", error).explain().as_bytes()).ok();
    if let Some(advice) = Shell::USUAL.advice(program) {
        writeln!(io::stderr(), "  {advice}").ok();
    }
    CliError::Quiet(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}
