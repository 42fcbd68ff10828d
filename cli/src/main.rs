//! `keyward`: one binary. This file reads the surroundings and ends with the exit code; everything between is `command`.

mod args;

mod program;

mod suggestions;

mod command;

mod dry_run;

mod headers;

mod rule;

mod env;

mod input;

mod output;

mod error;

mod bench;

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use clap::CommandFactory as _;

use crate::args::Cli;
use crate::command::Session;
use crate::env::Environment;
use crate::error::CliError;

/// Everything that is freed is wiped first: buffers of HTTP, TLS and JSON hold secrets, and none of them wipes by itself.
#[global_allocator]
static ALLOCATOR: keyward_crypto::memory::WipingAllocator = keyward_crypto::memory::WipingAllocator;

fn main() -> ExitCode {
    // One TLS provider for the whole process, chosen before anything can ask for it; a second call would be ours, too.
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let mut arguments = match text(std::env::args_os()) {
        Ok(arguments) => args::normalise(arguments),
        Err(error) => return end(&error),
    };
    let program = program::Program::adopt(&mut arguments);
    let cli = match args::parse(&arguments) {
        Ok(cli) => cli,
        Err(mut refusal) => {
            suggestions::explain(&mut refusal, &Cli::command(), &arguments);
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
    let environment = Environment::from_variables(std::env::vars_os()).of(program);
    match Session::new(environment, cli.global).and_then(|mut session| command::run(&mut session, cli.command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => end(&error),
    }
}

/// The arguments as text. What is no text is refused: with other characters in its place it would name another secret, or be
/// stored as another value.
fn text(arguments: impl Iterator<Item = OsString>) -> Result<Vec<String>, CliError> {
    let text = |(at, argument): (usize, OsString)| {
        // Not shown: it may be a secret.
        argument
            .into_string()
            .map_err(|_| CliError::Usage(format!("argument {at} is not UTF-8 text; nothing was done")))
    };
    arguments.enumerate().map(text).collect()
}

fn end(error: &CliError) -> ExitCode {
    std::io::stderr().write_all(error.explain().as_bytes()).ok();
    ExitCode::from(error.exit_code())
}
