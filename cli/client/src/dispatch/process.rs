//! Parses the arguments and the environment, runs a command, and sets the exit code.

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use clap::CommandFactory as _;

use super::args::{self, Cli};
use super::suggestions;
use crate::command;
use crate::edition::Edition;
use crate::error::CliError;
use crate::session::Session;
use crate::session::env::Environment;
use crate::terminal::{program, vault_words};

/// Runs the program with the arguments and the environment of this process.
pub fn main<E: Edition>() -> ExitCode {
    // `keyward run` waits for this process before it starts the program, so no arguments are parsed.
    if let Some(started) = keyward_agent::run::Companion::start_if_intermediate() {
        return started.map_or_else(|error| end(&command::run::not_reported(error)), |()| ExitCode::SUCCESS);
    }

    // Install the process-wide TLS provider before its first use. An error only means that it is already installed.
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();

    // Building this takes longer than most requests, so it is done once.
    let root = Cli::<E>::command();
    let mut arguments = match text(std::env::args_os()) {
        Ok(arguments) => args::normalise(&root, arguments),
        Err(error) => return end(&error),
    };
    if let [_, first, _, program, rest @ ..] = arguments.as_slice()
        && first == keyward_agent::run::PASS_SOCKETS
    {
        return end(&command::run::not_started(program, &keyward_agent::run::pass_sockets(program, rest)));
    }

    let program = program::Program::adopt(&mut arguments);
    let cli = match args::parse::<E>(root, &arguments) {
        Ok(cli) => cli,
        Err(mut refusal) => {
            suggestions::explain(&mut refusal, &Cli::<E>::command(), &arguments);
            let code = match (refusal.use_stderr(), arguments.get(1).map(String::as_str)) {
                (false, _) => 0,
                (true, Some("audit")) => command::audit::USAGE,
                (true, Some("doctor")) => command::doctor::USAGE,
                (true, _) => 1,
            };
            refusal.print().ok();
            return ExitCode::from(code);
        }
    };

    let environment =
        Environment::from_variables(std::env::vars_os()).of(program).reading_servers_with(E::local_server);
    let run = |mut session: Session| super::run(&mut session, cli.command);
    match Session::new(environment, cli.global).and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if program != program::Program::Keyward => {
            std::io::stderr().write_all(vault_words::explain(&error).as_bytes()).ok();
            ExitCode::from(error.exit_code())
        }
        Err(error) => end(&error),
    }
}

/// Converts the arguments to strings. Invalid UTF-8 is rejected, because a lossy conversion would name another secret
/// or store another value.
fn text(arguments: impl Iterator<Item = OsString>) -> Result<Vec<String>, CliError> {
    let text = |(at, argument): (usize, OsString)| {
        // Not shown: it may be a secret.
        argument
            .into_string()
            .map_err(|_| CliError::Usage(format!("argument {at} is not UTF-8 text; nothing was done")))
    };
    arguments.enumerate().map(text).collect()
}

/// Prints the error, and returns its exit code.
pub fn end(error: &CliError) -> ExitCode {
    std::io::stderr().write_all(error.explain().as_bytes()).ok();
    ExitCode::from(error.exit_code())
}
